// Package cachecheck reads and writes cached keys from php-fpm workers, and checks with porcupine
// that the history of each key is linearizable, reads from the near cache included.
package cachecheck

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// Workers is the number of workers that each pool needs: two readers and two writers.
const Workers = 4

const (
	bucket       = "bucket=cachecheck"
	pollDuration = 150 * time.Millisecond // of one request of a reader
)

// Config describes a workload.
type Config struct {
	Pools []*harness.Pool
	Keys  []string

	// WriteInterval is the mean time between background writes of each key.
	WriteInterval time.Duration

	// TTL applies to the values of the first key.
	TTL time.Duration
}

// Workload is a set of running readers and writers.
type Workload struct {
	t       testing.TB
	config  Config
	stop    func()
	counter atomic.Int64 // makes values unique

	writing sync.Mutex // held during each background write

	mu       sync.Mutex
	history  []operation
	hits     int // including those that the readers left out of the history
	progress map[*harness.Pool]*progress
}

// progress counts the completed requests of the reader that polls all keys through a pool.
type progress struct {
	requests int
	warm     int // the last request in which most keys were hits
}

// Start starts two readers per pool and a background writer.
func Start(t testing.TB, config Config) *Workload {
	w := &Workload{t: t, config: config, progress: make(map[*harness.Pool]*progress)}
	ctx, cancel := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	w.stop = func() {
		cancel()
		clients.Wait()
	}
	t.Cleanup(w.stop)
	repeat := func(step func()) {
		clients.Go(func() {
			for ctx.Err() == nil {
				step()
			}
		})
	}
	for _, pool := range config.Pools {
		w.progress[pool] = new(progress)
	}
	for _, pool := range config.Pools {
		repeat(func() { w.recordProgress(pool, w.poll(pool, config.Keys...)) })
		// This reader is not held up by other keys, nor do they make it notice a lost connection.
		repeat(func() { w.poll(pool, pick(config.Keys)) })
	}
	repeat(func() {
		select {
		case <-ctx.Done():
		case <-time.After(rand.N(2 * config.WriteInterval / time.Duration(len(config.Keys)))):
			w.writeRandomKey()
		}
	})
	return w
}

func pick[T any](items []T) T { return items[rand.IntN(len(items))] }

// request runs a script and records its operations.
func (w *Workload) request(pool *harness.Pool, script string, query ...string) []operation {
	resp := pool.Get("", script, append(query, bucket)...)
	var report struct {
		Operations []operation
		Hits       int
	}
	if err := json.Unmarshal([]byte(resp.Body), &report); err != nil || !resp.Completed() {
		w.t.Errorf("%s failed: %v: %s", script, err, resp)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.history = append(w.history, report.Operations...)
	w.hits += report.Hits
	return report.Operations
}

func (w *Workload) poll(pool *harness.Pool, keys ...string) []operation {
	return w.request(pool, "cache_read.php", "keys="+strings.Join(keys, ","), fmt.Sprint("ms=", pollDuration.Milliseconds()))
}

func (w *Workload) recordProgress(pool *harness.Pool, reads []operation) {
	cached := make(map[string]bool)
	for _, op := range reads {
		if op.Hit {
			cached[op.Key] = true
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	p := w.progress[pool]
	p.requests++
	if 2*len(cached) > len(w.config.Keys) {
		p.warm = p.requests
	}
}

// swap reports whether it has replaced the key's value.
func (w *Workload) swap(pool *harness.Pool, key string) bool {
	var ttl time.Duration
	if key == w.config.Keys[0] {
		ttl = w.config.TTL
	}
	return includesWrite(w.request(pool, "cache_write.php", "key="+key, fmt.Sprint("value=v", w.counter.Add(1)),
		fmt.Sprint("ttl_ms=", ttl.Milliseconds())))
}

func includesWrite(operations []operation) bool {
	return slices.ContainsFunc(operations, func(op operation) bool { return op.Kind != kindRead && op.Outcome == outcomeOK })
}

func (w *Workload) writeRandomKey() {
	const swapsPerDelete = 5
	w.writing.Lock()
	defer w.writing.Unlock()
	pool, key := pick(w.config.Pools), pick(w.config.Keys)
	if rand.IntN(swapsPerDelete+1) == 0 {
		w.request(pool, "cache_write.php", "key="+key)
		return
	}
	w.swap(pool, key)
}

// BetweenWrites calls f while no background write is in flight.
func (w *Workload) BetweenWrites(f func()) {
	w.writing.Lock()
	defer w.writing.Unlock()
	f()
}

// WriteAll replaces the value of every key through the pool.
func (w *Workload) WriteAll(pool *harness.Pool) {
	w.t.Helper()
	for _, key := range w.config.Keys {
		harness.Eventually(w.t, harness.Timeout, "a write succeeds", func() (bool, string) { return w.swap(pool, key), key })
	}
}

// Flush empties the bucket through the pool.
func (w *Workload) Flush(pool *harness.Pool) {
	w.t.Helper()
	harness.Eventually(w.t, harness.Timeout, "a flush succeeds", func() (bool, string) {
		operations := w.request(pool, "cache_write.php")
		return includesWrite(operations), fmt.Sprintf("%+v", operations)
	})
}

// AwaitExpiry writes the key that has a TTL, and polls it through the pool until it is absent. It
// repeats this until the value was a hit before that.
func (w *Workload) AwaitExpiry(pool *harness.Pool) {
	w.t.Helper()
	key := w.config.Keys[0]
	var wasCached bool
	harness.Eventually(w.t, harness.Timeout, "a cached value expires", func() (bool, string) {
		for _, op := range w.poll(pool, key) {
			switch {
			case op.Value != "":
				wasCached = wasCached || op.Hit
			case wasCached:
				return true, ""
			default:
				return false, fmt.Sprint("written again: ", w.swap(pool, key))
			}
		}
		return false, fmt.Sprint("cached: ", wasCached)
	})
}

// AwaitHits waits until each pool has served most keys from shared memory, in a request that began
// after the call.
func (w *Workload) AwaitHits(pools ...*harness.Pool) {
	w.t.Helper()
	began := make(map[*harness.Pool]int)
	for _, pool := range pools {
		began[pool] = w.progressOf(pool).requests + 1
	}
	for _, pool := range pools {
		what := fmt.Sprintf("pool %d reads from shared memory", slices.Index(w.config.Pools, pool))
		harness.Eventually(w.t, harness.Timeout, what, func() (bool, string) {
			p := w.progressOf(pool)
			return p.warm > began[pool], fmt.Sprintf("%+v", p)
		})
	}
}

func (w *Workload) progressOf(pool *harness.Pool) progress {
	w.mu.Lock()
	defer w.mu.Unlock()
	return *w.progress[pool]
}

// Verify stops the workload and checks its history, which must include at least minHits hits.
func (w *Workload) Verify(minHits int) {
	w.t.Helper()
	w.stop()
	slices.SortFunc(w.history, func(a, b operation) int { return cmp.Compare(a.Call, b.Call) })
	var hits, writes, unknown int
	for _, op := range w.history {
		switch {
		case op.Hit:
			hits++
		case op.Kind != kindRead && op.Outcome == outcomeOK:
			writes++
		case op.Kind != kindRead && op.Outcome == outcomeUnknown:
			unknown++
		}
	}
	w.t.Logf("%d operations: %d hits, which stand for %d; %d writes, and %d with an unknown outcome",
		len(w.history), hits, w.hits, writes, unknown)
	if hits < minHits {
		w.t.Errorf("the history has %d hits, want at least %d", hits, minHits)
	}
	for _, key := range w.config.Keys {
		if result, end := checkKey(w.history, key, harness.Timeout); result != porcupine.Ok {
			w.t.Errorf("the history of key %s is not linearizable (%s):\n%s", key, result, w.describe(key, end))
		}
	}
}

// describe lists the last writes of a key before a time, and its operations around that time.
func (w *Workload) describe(key string, at time.Duration) string {
	const margin = 12
	var writes, before, after []string
	for _, op := range w.history {
		if op.Key != key && op.Key != "" {
			continue
		}
		line := fmt.Sprintf("%+v", op)
		if op.Call > at {
			after = append(after, line)
			continue
		}
		before = append(before, line)
		if op.Kind != kindRead {
			writes = append(writes, line)
		}
	}
	return strings.Join(slices.Concat(
		writes[max(0, len(writes)-margin/3):], []string{"..."}, before[max(0, len(before)-margin):],
		[]string{"(the longest linearization ends here)"}, after[:min(len(after), margin)],
	), "\n")
}
