// A load for bench/compare, from the usual Go client of etcd or of ZooKeeper, with its default settings.
//
// Each client sends a request, waits for the response, and sends the next one. With -rate, requests instead arrive at
// random times, whether or not earlier ones were answered. The program prints one line when the warm-up is over, so
// that the caller can read the servers' CPU time, and its result as JSON when the window closes.
//
// The workload "fill" creates the keys that the others need, and "outage" measures a failover (outage.go).
// "kubernetes" acts as a control plane, with the keys of "fill-pods" (kubernetes.go). coordination.go has
// locks, sessions, watches and lists, and http.go has JSON over HTTP.
package main

import (
	"context"
	"encoding/json"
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
)

const (
	rangeRows = 1000
	// The keys that "fill" creates in one transaction.
	fillKeys = 100
)

var (
	endpoints   = flag.String("endpoints", "", "URLs of the nodes, separated by commas")
	protocol    = flag.String("protocol", "etcd", "etcd or zookeeper")
	workload    = flag.String("workload", "put", "such as put, get, lock or list-keys")
	gateway     = flag.Bool("gateway", false, "send HTTP requests to the JSON gateway of etcd")
	caFile      = flag.String("ca-file", "", "the CA of the nodes, for TLS")
	user        = flag.String("user", "", "NAME:PASSWORD, for authentication")
	clients     = flag.Int("clients", 64, "concurrent clients")
	connections = flag.Int("connections", 64, "connections that they share, to the nodes in turn")
	rate        = flag.Float64("rate", 0, "requests per second of all clients together; 0 means as fast as they can")
	keys        = flag.Int("keys", 100_000, "keys in the store")
	valueBytes  = flag.Int("value-bytes", 256, "size of the written values")
	warmup      = flag.Duration("warmup", time.Second, "time before the measurement")
	window      = flag.Duration("window", 4*time.Second, "time of the measurement")
)

func key(number int) string {
	return fmt.Sprintf("k%09d", number)
}

func randomValue() string {
	letters := make([]byte, *valueBytes)
	for i := range letters {
		letters[i] = byte('a' + rand.IntN(26))
	}
	return string(letters)
}

// request returns the function that one client calls again and again.
func request(to store, client int) func() error {
	value := randomValue()
	switch *workload {
	case "put":
		return func() error { return to.put(context.Background(), key(rand.IntN(*keys)), value) }
	case "swap":
		return to.swapper(key(client), value)
	case "get":
		return func() error { return to.read(rand.IntN(*keys), 1) }
	case "range":
		return func() error { return to.read(rand.IntN(*keys-rangeRows+1), rangeRows) }
	}
	log.Fatalf("unknown workload %q", *workload)
	return nil
}

func fill(to store) {
	value := randomValue()
	for first := 0; first < *keys; first += fillKeys {
		if err := to.create(first, min(fillKeys, *keys-first), value); err != nil {
			log.Fatal(err)
		}
	}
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
	if min(*clients, *connections, *keys) < 1 || *valueBytes < 0 {
		log.Fatal("-clients, -connections and -keys must be at least 1, and -value-bytes at least 0")
	}
	if *workload == "range" && *keys < rangeRows {
		log.Fatalf("a range has %d rows, so -keys must be at least that", rangeRows)
	}

	nodes := strings.Split(*endpoints, ",")
	switch *workload {
	case "fill":
		fill(connect(nodes[0]))
	case "fill-pods":
		fillPods(connect(nodes[0]).(etcd))
	case "kubernetes":
		report(kubernetes(nodes))
	case "outage":
		report(outage(nodes))
	case "put", "swap", "get", "range":
		report(load(nodes))
	case "http-put", "http-get":
		report(httpLoad(nodes))
	case "fill-shuffled":
		fillShuffled(connect(nodes[0]).(etcd))
	case "add-user":
		name, password, _ := strings.Cut(*user, ":")
		// The first login is possible only afterwards.
		*user = ""
		addUser(connect(nodes[0]).(etcd), name, password)
	case "fan-out":
		report(fanOut(nodes[0], nodes))
	case "notify-follower":
		report(fanOut(nodes[0], nodes[1:]))
	case "read-back":
		report(readBack(nodes[0], nodes[1]))
	case "sessions":
		report(idleSessions(nodes))
	default:
		report(coordinate(nodes))
	}
}

func report(result map[string]any) {
	if err := json.NewEncoder(os.Stdout).Encode(result); err != nil {
		log.Fatal(err)
	}
}

func load(nodes []string) map[string]any {
	pool := make([]store, *connections)
	for i := range pool {
		pool[i] = connect(nodes[i%len(nodes)])
	}
	senders := make([]func() error, *clients)
	for client := range senders {
		senders[client] = request(pool[client%len(pool)], client)
	}
	return measure(senders, func() {})
}

// measure calls the senders until the window closes. The time of `drain` after that counts as part of the window.
func measure(senders []func() error, drain func()) map[string]any {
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

	// Each sender stops at this lock.
	lock.Lock()
	drain()
	took := time.Since(began)
	if len(latencies) == 0 {
		log.Fatalf("no request succeeded: %v", firstError.Load())
	}
	result := summary(took, latencies)
	result["errors"], result["first_error"] = failed.Load(), firstError.Load()
	return result
}

func summary(took time.Duration, latencies []time.Duration) map[string]any {
	slices.Sort(latencies)
	return map[string]any{
		"seconds":   took.Seconds(),
		"requests":  len(latencies),
		"median_us": latencies[len(latencies)/2].Microseconds(),
		"p99_us":    latencies[len(latencies)*99/100].Microseconds(),
		"errors":    0,
	}
}
