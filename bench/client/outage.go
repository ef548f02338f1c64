package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// The time between two writes to one node, which is the resolution of a gap.
const step = 5 * time.Millisecond

// Writes that were lost with the leader would otherwise pile up on the connection.
const giveUp = 500 * time.Millisecond

const recoveryLimit = time.Minute

// outage writes to each node until standard input ends, and returns the longest time without an accepted write.
// It prints one line when the warm-up is over.
//
// A write does not wait for the earlier ones, so one that is lost with the leader delays no other.
func outage(nodes []string) map[string]any {
	var lock sync.Mutex
	last, longest := time.Now(), time.Duration(0)
	accepted := func() {
		lock.Lock()
		defer lock.Unlock()
		last, longest = time.Now(), max(longest, time.Since(last))
	}
	for _, node := range nodes {
		go keepWriting(node, accepted)
	}

	time.Sleep(*warmup)
	lock.Lock()
	longest = 0
	lock.Unlock()
	fmt.Println("measuring")
	_, _ = io.Copy(io.Discard, os.Stdin)

	// A gap that is still open counts with its whole length.
	for ended := time.Now(); ; time.Sleep(step) {
		lock.Lock()
		gap, recovered := longest, last.After(ended)
		lock.Unlock()
		if recovered || time.Since(ended) > recoveryLimit {
			return map[string]any{"gap_seconds": gap.Seconds(), "recovered": recovered}
		}
	}
}

func keepWriting(node string, accepted func()) {
	to, broken := connect(node), new(atomic.Bool)
	for range time.Tick(step) {
		// ZooKeeper hangs up during an election, and its client would then wait for a second.
		if *protocol == "zookeeper" && broken.Load() {
			go to.close()
			to, broken = connect(node), new(atomic.Bool)
		}
		go func(to store, broken *atomic.Bool) {
			ctx, cancel := context.WithTimeout(context.Background(), giveUp)
			defer cancel()
			if to.put(ctx, key(0), "1") == nil {
				accepted()
			} else {
				broken.Store(true)
			}
		}(to, broken)
	}
}
