// A load from etcd's own Go client with its default settings, for bench/compare.
//
// Each client sends a request, waits for the response, and sends the next one. The program prints one line when the
// warm-up is over, so that the caller can read the servers' CPU time, and its result as JSON when the window closes.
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
	"strings"
	"sync/atomic"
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

	var done, failed atomic.Int64
	var firstError atomic.Value
	for client := range *clients {
		send := request(context.Background(), pool[client%len(pool)], client)
		go func() {
			for {
				if err := send(); err != nil {
					failed.Add(1)
					firstError.CompareAndSwap(nil, err.Error())
				} else {
					done.Add(1)
				}
			}
		}()
	}

	time.Sleep(*warmup)
	began, doneBefore := time.Now(), done.Load()
	fmt.Println("measuring")
	time.Sleep(*window)
	result := map[string]any{
		"seconds":     time.Since(began).Seconds(),
		"requests":    done.Load() - doneBefore,
		"errors":      failed.Load(),
		"first_error": firstError.Load(),
	}
	if err := json.NewEncoder(os.Stdout).Encode(result); err != nil {
		log.Fatal(err)
	}
}
