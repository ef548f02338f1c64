package main

// Locks, sessions, watches and lists. The lists need the keys of "fill-shuffled".

import (
	"context"
	"fmt"
	"log"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

const (
	keyPrefix = "/keys/"
	// A prime, so that its multiples visit all keys, far from their order.
	stride = 7919
	// There is one pod for so many keys.
	keysPerPod = 20
	// The sessions that one client keeps, their TTL, and the longest pause between their starts.
	sessionsEach = 20
	sessionTTL   = 10 * time.Second
	sessionPause = 300 * time.Millisecond
	// The TTL of the leases that must not end during a run, in seconds.
	longTTL = 600
)

var (
	background = context.Background()
	// The key of this run, which no earlier one has left behind, and its path in ZooKeeper.
	ownKey  = fmt.Sprint("run-", rand.Int64())
	ownPath = "/" + ownKey
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// A coordinator is a store with the workloads that both protocols have. Each method returns one step of a client.
type coordinator interface {
	lock() func()
	register() func()
	// follow calls `changed` after each change of ownKey, which exists.
	follow(changed func())
	// keepSession starts a session with one key, and keeps it alive.
	keepSession()
}

func (s etcd) lock() func() {
	locks := v3lockpb.NewLockClient(s.client.ActiveConnection())
	request := &v3lockpb.LockRequest{Name: []byte(ownKey), Lease: int64(must(s.client.Grant(background, longTTL)).ID)}
	return func() {
		held := must(locks.Lock(background, request))
		must(locks.Unlock(background, &v3lockpb.UnlockRequest{Key: held.Key}))
	}
}

func (s zooKeeper) lock() func() {
	lock := zk.NewLock(s.connection, ownPath, zk.WorldACL(zk.PermAll))
	return func() {
		check(lock.Lock())
		check(lock.Unlock())
	}
}

func (s etcd) register() func() {
	return func() {
		lease := must(s.client.Grant(background, longTTL)).ID
		must(s.client.Put(background, fmt.Sprint(ownKey, lease), "v", clientv3.WithLease(lease)))
		must(s.client.Revoke(background, lease))
	}
}

// A session of ZooKeeper is a connection.
func (s zooKeeper) register() func() {
	return func() {
		session := connectZooKeeper(s.address, sessionTimeout)
		session.createEphemeral()
		session.close()
	}
}

func (s zooKeeper) createEphemeral() {
	must(s.connection.Create(ownPath, nil, zk.FlagEphemeralSequential, zk.WorldACL(zk.PermAll)))
}

func (s etcd) follow(changed func()) {
	responses := s.client.Watch(background, ownKey, clientv3.WithCreatedNotify())
	<-responses
	go func() {
		for response := range responses {
			check(response.Err())
			for range response.Events {
				changed()
			}
		}
	}()
}

// A watch of this client fires once, and has no value. So the client reads the key, which also sets the next watch.
func (s zooKeeper) follow(changed func()) {
	next := func() <-chan zk.Event {
		_, _, event, err := s.connection.GetW(ownPath)
		return must(event, err)
	}
	must(s.connection.Sync(ownPath))
	event := next()
	go func() {
		for {
			check((<-event).Err)
			event = next()
			changed()
		}
	}()
}

func (s etcd) keepSession() {
	session := must(concurrency.NewSession(s.client, concurrency.WithTTL(int(sessionTTL.Seconds()))))
	must(s.client.Put(background, fmt.Sprint(ownKey, session.Lease()), "v", clientv3.WithLease(session.Lease())))
	go func() {
		<-session.Done()
		log.Fatal("a session has ended")
	}()
}

func (s zooKeeper) keepSession() {
	connectZooKeeper(s.address, sessionTTL).createEphemeral()
}

// mutex is the lock that etcd's client builds from transactions and watches.
func (s etcd) mutex() func() {
	mutex := concurrency.NewMutex(must(concurrency.NewSession(s.client, concurrency.WithTTL(longTTL))), ownKey)
	return func() {
		check(mutex.Lock(background))
		check(mutex.Unlock(background))
	}
}

func (s etcd) renew() func() {
	lease := must(s.client.Grant(background, longTTL)).ID
	return func() { must(s.client.KeepAliveOnce(background, lease)) }
}

// list fails unless it gets so many rows.
func (s etcd) list(start, end string, rows int, options ...clientv3.OpOption) func() {
	options = append(options, clientv3.WithRange(end))
	return func() {
		if got := len(must(s.client.Get(background, start, options...)).Kvs); got != rows {
			log.Fatalf("%d rows came instead of %d", got, rows)
		}
	}
}

// replay watches the pods from the first revision until it has all of them.
func (s etcd) replay() func() {
	return func() {
		watching, stop := context.WithCancel(background)
		defer stop()
		responses := s.client.Watch(watching, podPrefix, clientv3.WithPrefix(), clientv3.WithRev(1))
		for seen := 0; seen < *keys/keysPerPod; {
			response := <-responses
			seen += len(must(response.Events, response.Err()))
		}
	}
}

func fillShuffled(to etcd) {
	fill := func(name func(int) string, count int, value string) {
		for first := 0; first < count; first += fillKeys {
			var puts []clientv3.Op
			for number := first; number < min(first+fillKeys, count); number++ {
				puts = append(puts, clientv3.OpPut(name(number*stride%count), value))
			}
			must(to.client.Txn(background).Then(puts...).Commit())
		}
	}
	fill(func(number int) string { return keyPrefix + key(number) }, *keys, randomValue())
	fill(podKey, *keys/keysPerPod, pod)
}

// coordinationStep returns the function that one client calls again and again.
func coordinationStep(to store) func() {
	switch *workload {
	case "lock":
		return to.lock()
	case "register":
		return to.register()
	}

	s, isEtcd := to.(etcd)
	if !isEtcd {
		log.Fatalf("ZooKeeper has no workload %q", *workload)
	}
	keysEnd, podsEnd := clientv3.GetPrefixRangeEnd(keyPrefix), clientv3.GetPrefixRangeEnd(podPrefix)
	switch *workload {
	case "mutex":
		return s.mutex()
	case "renew":
		return s.renew()
	case "replay":
		return s.replay()
	case "count":
		return s.list(keyPrefix, keysEnd, 0, clientv3.WithCountOnly())
	case "page":
		return s.list(keyPrefix, keysEnd, pageRows, clientv3.WithLimit(pageRows))
	case "list-tenth":
		return s.list(keyPrefix, keyPrefix+key(*keys/10), *keys/10)
	case "list-keys":
		return s.list(keyPrefix, keysEnd, *keys)
	case "list-pods":
		return s.list(podPrefix, podsEnd, *keys/keysPerPod)
	case "list-pod-names":
		return s.list(podPrefix, podsEnd, *keys/keysPerPod, clientv3.WithKeysOnly())
	}
	log.Fatalf("unknown workload %q", *workload)
	return nil
}

// eachClient calls `work` for all clients at once, each with a connection of its own.
func eachClient(nodes []string, work func(client int, to store)) {
	var all sync.WaitGroup
	for client := range *clients {
		all.Go(func() { work(client, connect(nodes[client%len(nodes)])) })
	}
	all.Wait()
}

// repeat runs the steps until the window closes, and lets each finish, because a step can take much of a window.
func repeat(steps []func()) map[string]any {
	var lock sync.Mutex
	var latencies []time.Duration
	run := func(window time.Duration) {
		var all sync.WaitGroup
		end := time.Now().Add(window)
		for _, step := range steps {
			all.Go(func() {
				for began := time.Now(); began.Before(end); began = time.Now() {
					step()
					took := time.Since(began)
					lock.Lock()
					latencies = append(latencies, took)
					lock.Unlock()
				}
			})
		}
		all.Wait()
	}

	run(*warmup)
	latencies = nil
	began := time.Now()
	fmt.Println("measuring")
	run(*window)
	return summary(time.Since(began), latencies)
}

func coordinate(nodes []string) map[string]any {
	steps := make([]func(), *clients)
	eachClient(nodes, func(client int, to store) { steps[client] = coordinationStep(to) })
	return repeat(steps)
}

// fanOut measures the time from a write at the leader until each client has seen it at one of the nodes.
func fanOut(leader string, nodes []string) map[string]any {
	writer := connect(leader)
	if s, isZooKeeper := writer.(zooKeeper); isZooKeeper {
		must(s.connection.Create(ownPath, nil, 0, zk.WorldACL(zk.PermAll)))
	}
	var seen sync.WaitGroup
	eachClient(nodes, func(_ int, to store) { to.follow(seen.Done) })

	return repeat([]func(){func() {
		seen.Add(*clients)
		check(writer.put(background, ownKey, "v"))
		seen.Wait()
	}})
}

// readBack measures a write at the leader, followed by a linearizable read at a follower.
func readBack(leader, follower string) map[string]any {
	writer, reader := connect(leader), connect(follower)
	return repeat([]func(){func() {
		check(writer.put(background, key(0), "v"))
		check(reader.read(0, 1))
	}})
}

// idleSessions keeps sessions alive, and does nothing else.
func idleSessions(nodes []string) map[string]any {
	eachClient(nodes, func(_ int, to store) {
		for range sessionsEach {
			to.keepSession()
			time.Sleep(rand.N(sessionPause))
		}
	})
	return repeat([]func(){func() { time.Sleep(100 * time.Millisecond) }})
}
