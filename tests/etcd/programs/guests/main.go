// Clients of etcd that stay connected while the members behind ENDPOINTS are replaced: writers, a watcher,
// and the holder of a lock.
//
// Each line on standard input names what has just happened to the members. The program waits until writes
// succeed again, prints how long none did, and checks that all other keys, leases, users and roles are as they
// were. At the end of the input, it checks that no write of its own was lost, and that the watcher saw each once.
package main

import (
	"bufio"
	"context"
	"crypto/sha256"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

const (
	// All other keys come before those of the guests.
	prefix  = "~guests/"
	writers = 10
	pause   = 10 * time.Millisecond
	// A call without a reply is repeated after this time.
	waitTime = 5 * time.Second
	// A restart must take less than two thirds of this, because a session renews its lease after one third.
	lockSeconds = 120
	pageKeys    = 10_000
)

// What the writers have seen. They hold the lock only while they look at it.
var (
	mutex sync.Mutex
	// The revisions of all writes that succeeded.
	written = map[int64]bool{}
	last    time.Time
	longest time.Duration
)

// The revision of the last write that the watcher has seen.
var watched atomic.Int64

func main() {
	log.SetFlags(log.Lshortfile)
	ctx := context.Background()
	root := connect("root")
	// By default, gRPC waits so long after a long outage that the holder could miss the whole time of one set of
	// members. Two restarts would then count as one, and end its session, on etcd too.
	holder := connect("guest", grpc.WithConnectParams(grpc.ConnectParams{
		Backoff:           backoff.Config{BaseDelay: time.Second, Multiplier: 1, MaxDelay: time.Second},
		MinConnectTimeout: waitTime,
	}))
	session := must(concurrency.NewSession(holder, concurrency.WithTTL(lockSeconds)))
	lock := concurrency.NewMutex(session, prefix+"lock")
	if err := lock.Lock(ctx); err != nil {
		log.Fatalln(err)
	}

	began := must(root.Get(ctx, prefix))
	seen := make(chan int64)
	go watch(ctx, began.Header.Revision, seen)

	stop := make(chan struct{})
	var running sync.WaitGroup
	last = time.Now()
	for number := range writers {
		running.Go(func() { write(ctx, fmt.Sprint(prefix, "write/", number), stop) })
	}

	before := others(ctx, root)
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		paused := pauseOfWrites()
		now := others(ctx, root)
		awaitWatcher(must(root.Get(ctx, prefix)).Header.Revision)
		if session.Ctx().Err() != nil {
			log.Fatalln("the holder has given its lease up. No write succeeded for", paused)
		}
		if now != before {
			log.Fatalln("the data has changed:", before, now)
		}
		fmt.Printf("%s: no write for %d ms\n", input.Text(), paused.Milliseconds())
	}

	close(stop)
	running.Wait()
	for len(written) > 0 {
		select {
		case revision := <-seen:
			delete(written, revision)
		case <-time.After(waitTime):
			log.Fatalln("the watcher missed", len(written), "writes")
		}
	}
	if session.Ctx().Err() != nil {
		log.Fatalln("the holder has given its lease up")
	}
	held := must(root.Get(ctx, lock.Key()))
	if held.Count != 1 {
		log.Fatalln("the lock is gone")
	}
}

func connect(user string, options ...grpc.DialOption) *clientv3.Client {
	return must(clientv3.New(clientv3.Config{
		Endpoints:   strings.Split(os.Getenv("ENDPOINTS"), ","),
		Username:    user,
		Password:    user,
		DialOptions: options,
		// The client logs each failed attempt, and there are many.
		Logger: zap.NewNop(),
	}))
}

// write puts one value after the other. An error leaves open whether the value was written.
func write(ctx context.Context, key string, stop chan struct{}) {
	client := connect("guest")
	for number := 0; ; number++ {
		select {
		case <-stop:
			return
		case <-time.After(pause):
		}
		attempt, cancel := context.WithTimeout(ctx, waitTime)
		reply, err := client.Put(attempt, key, fmt.Sprint(number))
		cancel()
		if err != nil {
			continue
		}
		mutex.Lock()
		written[reply.Header.Revision] = true
		longest = max(longest, time.Since(last))
		last = time.Now()
		mutex.Unlock()
	}
}

// pauseOfWrites waits for the next write, and returns the longest time without one since the last call.
func pauseOfWrites() time.Duration {
	for asked := time.Now(); ; time.Sleep(pause) {
		mutex.Lock()
		if last.After(asked) {
			defer mutex.Unlock()
			defer func() { longest = 0 }()
			return longest
		}
		mutex.Unlock()
	}
}

// awaitWatcher returns once the watcher has reached the revision. It reconnects and logs in later than the first
// writer, and could otherwise miss the whole time of one set of members.
func awaitWatcher(revision int64) {
	for began := time.Now(); watched.Load() < revision; time.Sleep(pause) {
		if time.Since(began) > lockSeconds*time.Second/2 {
			log.Fatalln("the watcher stays at revision", watched.Load(), "of", revision)
		}
	}
}

// watch reports the revisions of all writes after the given one. The versions of a key have no gap, and none comes
// twice. A watch ends if its token is one of the replaced members. The next one goes on at the same place.
func watch(ctx context.Context, revision int64, seen chan int64) {
	client := connect("guest")
	versions := map[string]int64{}
	var revisions []int64
	var events clientv3.WatchChan
	for {
		if events == nil {
			events = client.Watch(ctx, prefix+"write", clientv3.WithPrefix(), clientv3.WithRev(revision+1))
		}
		// The main goroutine reads only at the end.
		var out chan int64
		var next int64
		if len(revisions) > 0 {
			out, next = seen, revisions[0]
		}
		select {
		case out <- next:
			revisions = revisions[1:]
		case some, open := <-events:
			if some.CompactRevision != 0 {
				log.Fatalln("the history is compacted at", some.CompactRevision)
			}
			if !open || some.Err() != nil {
				log.Println("the watch begins again after", revision, "because of", some.Err())
				time.Sleep(pause)
				events = nil
				continue
			}
			for _, event := range some.Events {
				key := string(event.Kv.Key)
				versions[key]++
				if event.Kv.Version != versions[key] {
					log.Fatalln(key, "has version", event.Kv.Version, "after", versions[key]-1)
				}
				revision = event.Kv.ModRevision
				revisions = append(revisions, revision)
				watched.Store(revision)
			}
		}
	}
}

// others describes everything that does not belong to the guests.
func others(ctx context.Context, client *clientv3.Client) string {
	hash, count := sha256.New(), 0
	for next := "\x00"; ; {
		page := must(client.Get(ctx, next, clientv3.WithRange(prefix), clientv3.WithLimit(pageKeys)))
		for _, kv := range page.Kvs {
			fmt.Fprintf(hash, "%q %q %d %d %d %d\n", kv.Key, kv.Value, kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease)
			next = string(kv.Key) + "\x00"
		}
		count += len(page.Kvs)
		if !page.More {
			break
		}
	}
	users := must(client.UserList(ctx))
	roles := must(client.RoleList(ctx))
	leases := must(client.Leases(ctx))
	return fmt.Sprintf("%d keys %x, users %v, roles %v, %d leases", count, hash.Sum(nil), users.Users, roles.Roles, len(leases.Leases))
}

// must returns the value, or ends the program after an error and names the line of the caller.
func must[T any](value T, err error) T {
	if err != nil {
		log.Output(2, err.Error())
		os.Exit(1)
	}
	return value
}
