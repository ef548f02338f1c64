// A load from etcd's own Go client with its default settings, for bench/compare.
//
// Each client sends a request, waits for the response, and sends the next one. With -rate, requests instead arrive at
// random times, whether or not earlier ones were answered. The program prints one line when the warm-up is over, so
// that the caller can read the servers' CPU time, and its result as JSON when the window closes.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const rangeRows = 1000

var (
	endpoints   = flag.String("endpoints", "", "URLs of the nodes, separated by commas")
	workload    = flag.String("workload", "put", "put, swap, get or range")
	clients     = flag.Int("clients", 64, "concurrent clients")
	connections = flag.Int("connections", 64, "connections that they share, to the nodes in turn")
	rate        = flag.Float64("rate", 0, "requests per second of all clients together; 0 means as fast as they can")
	keys        = flag.Int("keys", 100_000, "keys in the store, named as bellwether-load names them")
	valueBytes  = flag.Int("value-bytes", 256, "size of the written values")
	warmup      = flag.Duration("warmup", time.Second, "time before the measurement")
	window      = flag.Duration("window", 4*time.Second, "time of the measurement")
)

func key(number int) string {
	return fmt.Sprintf("k%09d", number)
}

// request returns the function that one client calls again and again.
func request(ctx context.Context, kv clientv3.KV, client int) func() error {
	letters := make([]byte, *valueBytes)
	for i := range letters {
		letters[i] = byte('a' + rand.IntN(26))
	}
	value := string(letters)

	switch *workload {
	case "put":
		return func() error {
			_, err := kv.Put(ctx, key(rand.IntN(*keys)), value)
			return err
		}
	case "swap":
		// Each client has its own key, so only its first comparison fails.
		own, seen := key(client), int64(0)
		return func() error {
			unchanged := clientv3.Compare(clientv3.ModRevision(own), "=", seen)
			response, err := kv.Txn(ctx).If(unchanged).Then(clientv3.OpPut(own, value)).Else(clientv3.OpGet(own)).Commit()
			switch {
			case err != nil:
				return err
			case response.Succeeded:
				seen = response.Header.Revision
			case seen != 0:
				return errors.New("a compare-and-swap failed without a competing write")
			default:
				seen = response.Responses[0].GetResponseRange().Kvs[0].ModRevision
			}
			return nil
		}
	case "get":
		return func() error { return read(ctx, kv, 1, key(rand.IntN(*keys))) }
	case "range":
		return func() error {
			first := rand.IntN(*keys - rangeRows + 1)
			return read(ctx, kv, rangeRows, key(first), clientv3.WithRange(key(first+rangeRows)))
		}
	}
	log.Fatalf("unknown workload %q", *workload)
	return nil
}

func read(ctx context.Context, kv clientv3.KV, rows int, key string, options ...clientv3.OpOption) error {
	response, err := kv.Get(ctx, key, options...)
	if err == nil && len(response.Kvs) != rows {
		return fmt.Errorf("%d rows came instead of %d", len(response.Kvs), rows)
	}
	return err
}

// arrive calls `start` with the scheduled times of a Poisson process, and never returns.
func arrive(start func(due time.Time)) {
	for due := time.Now(); ; {
		due = due.Add(time.Duration(rand.ExpFloat64() / *rate * float64(time.Second)))
		// Go's own timers can be a millisecond late, which would count as latency.
		for left := time.Until(due); left > 0; left = time.Until(due) {
			pause := syscall.NsecToTimespec(int64(left))
			_ = syscall.Nanosleep(&pause, nil)
		}
		start(due)
	}
}

func main() {
	flag.Parse()
	nodes := strings.Split(*endpoints, ",")
	pool := make([]*clientv3.Client, *connections)
	for i := range pool {
		var err error
		pool[i], err = clientv3.New(clientv3.Config{Endpoints: []string{nodes[i%len(nodes)]}, Logger: zap.NewNop()})
		if err != nil {
			log.Fatal(err)
		}
	}

	var failed atomic.Int64
	var firstError atomic.Value
	var lock sync.Mutex
	var latencies []time.Duration
	timed := func(send func() error, due time.Time) {
		if err := send(); err != nil {
			failed.Add(1)
			firstError.CompareAndSwap(nil, err.Error())
			return
		}
		lock.Lock()
		latencies = append(latencies, time.Since(due))
		lock.Unlock()
	}

	senders := make([]func() error, *clients)
	for client := range senders {
		senders[client] = request(context.Background(), pool[client%len(pool)], client)
	}
	if *rate > 0 {
		go arrive(func(due time.Time) { go timed(senders[rand.IntN(len(senders))], due) })
	} else {
		for _, send := range senders {
			go func() {
				for {
					timed(send, time.Now())
				}
			}()
		}
	}

	time.Sleep(*warmup)
	lock.Lock()
	latencies = latencies[:0]
	lock.Unlock()
	began := time.Now()
	fmt.Println("measuring")
	time.Sleep(*window)

	lock.Lock()
	seconds := time.Since(began).Seconds()
	if len(latencies) == 0 {
		log.Fatalf("no request succeeded: %v", firstError.Load())
	}
	slices.Sort(latencies)
	result := map[string]any{
		"seconds":     seconds,
		"requests":    len(latencies),
		"median_us":   latencies[len(latencies)/2].Microseconds(),
		"p99_us":      latencies[len(latencies)*99/100].Microseconds(),
		"errors":      failed.Load(),
		"first_error": firstError.Load(),
	}
	if err := json.NewEncoder(os.Stdout).Encode(result); err != nil {
		log.Fatal(err)
	}
}
