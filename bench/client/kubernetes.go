package main

// The requests of kube-apiserver: conditional updates of pods and of node leases, under watches, lists and compaction.

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// A running pod of our chart, as kube-apiserver 1.34 stored it.
//
//go:embed pod.pb
var pod string

const (
	podPrefix   = "/registry/pods/"
	leasePrefix = "/registry/leases/"
	leaseBytes  = 500
	// One update in so many renews the lease of a node.
	leaseShare = 4
	// The page size of Kubernetes' clients.
	pageRows = 500
	// The pods that "fill-pods" creates in one transaction.
	fillPodsAtOnce = 20
	day            = 24 * 60 * 60
)

func podKey(number int) string {
	return podPrefix + "default/" + key(number)
}

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}

// fillPods also grants a lease, as kube-apiserver does for events.
func fillPods(to etcd) {
	must(to.client.Grant(context.Background(), day))
	for first := 0; first < *keys; first += fillPodsAtOnce {
		var puts []clientv3.Op
		for number := first; number < min(first+fillPodsAtOnce, *keys); number++ {
			puts = append(puts, clientv3.OpPut(podKey(number), pod))
		}
		must(to.client.Txn(context.Background()).Then(puts...).Commit())
	}
}

// A watcher follows one kind of object, like the cache of an API server.
type watcher struct {
	// The revision of its last event.
	seen atomic.Int64
}

func (w *watcher) follow(from etcd, prefix string, after int64) {
	options := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(after + 1)}
	for response := range from.client.Watch(context.Background(), prefix, options...) {
		if err := response.Err(); err != nil {
			log.Fatal(err)
		}
		if count := len(response.Events); count > 0 {
			w.seen.Store(response.Events[count-1].Kv.ModRevision)
		}
	}
}

// A controlPlane has one API server on each node.
type controlPlane struct {
	servers  []etcd
	watchers []*watcher
	// The revision of each key at the start.
	revisions map[string]int64
}

func startControlPlane(nodes []string) *controlPlane {
	plane := &controlPlane{revisions: map[string]int64{}}
	for _, node := range nodes {
		plane.servers = append(plane.servers, connect(node).(etcd))
	}

	client := plane.servers[0].client
	all := must(client.Get(context.Background(), "/registry/", clientv3.WithPrefix(), clientv3.WithKeysOnly()))
	for _, row := range all.Kvs {
		plane.revisions[string(row.Key)] = row.ModRevision
	}

	for _, server := range plane.servers {
		for _, prefix := range []string{podPrefix, leasePrefix} {
			follower := &watcher{}
			follower.seen.Store(all.Header.Revision)
			plane.watchers = append(plane.watchers, follower)
			go follower.follow(server, prefix, all.Header.Revision)
		}
	}
	go plane.listAndCompact(all.Header.Revision)
	return plane
}

// watched returns the revision that all watchers have reached.
func (p *controlPlane) watched() int64 {
	lowest := p.watchers[0].seen.Load()
	for _, follower := range p.watchers {
		lowest = min(lowest, follower.seen.Load())
	}
	return lowest
}

// listAndCompact never returns.
func (p *controlPlane) listAndCompact(compacted int64) {
	page := []clientv3.OpOption{clientv3.WithRange(clientv3.GetPrefixRangeEnd(podPrefix)), clientv3.WithLimit(pageRows)}
	for range time.Tick(time.Second) {
		client := p.servers[rand.IntN(len(p.servers))].client
		must(client.Get(context.Background(), podKey(rand.IntN(*keys-pageRows+1)), page...))
		if revision := p.watched(); revision > compacted {
			must(client.Compact(context.Background(), revision))
			compacted = revision
		}
	}
}

// updater returns the function that one writer calls again and again. Nobody else writes its keys.
func (p *controlPlane) updater(writer int) func() error {
	client := p.servers[writer%len(p.servers)].client
	lease, turn := fmt.Sprintf("%skube-node-lease/node-%d", leasePrefix, writer), 0
	written := map[string]int64{}
	return func() error {
		name, value := podKey(rand.IntN(*keys / *clients)**clients+writer), pod
		if turn++; turn%leaseShare == 0 {
			name, value = lease, pod[:leaseBytes]
		}
		revision := max(written[name], p.revisions[name])

		unchanged := clientv3.Compare(clientv3.ModRevision(name), "=", revision)
		txn := client.Txn(context.Background()).If(unchanged)
		response, err := txn.Then(clientv3.OpPut(name, value)).Else(clientv3.OpGet(name)).Commit()
		if err != nil {
			return err
		}
		if !response.Succeeded {
			return errors.New("an update failed without a competing write")
		}
		written[name] = response.Header.Revision
		return nil
	}
}

// drain returns when all watchers have the events up to now.
func (p *controlPlane) drain() {
	last := []clientv3.Op{clientv3.OpPut(podPrefix+"last", ""), clientv3.OpPut(leasePrefix+"last", "")}
	revision := must(p.servers[0].client.Txn(context.Background()).Then(last...).Commit()).Header.Revision
	for p.watched() < revision {
		time.Sleep(time.Millisecond)
	}
}

func kubernetes(nodes []string) map[string]any {
	if *keys < max(pageRows, *clients) || *rate > 0 {
		log.Fatalf("this workload takes no -rate, and needs -keys of at least %d", max(pageRows, *clients))
	}
	plane := startControlPlane(nodes)
	senders := make([]func() error, *clients)
	for writer := range senders {
		senders[writer] = plane.updater(writer)
	}
	return measure(senders, plane.drain)
}
