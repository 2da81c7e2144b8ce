package cluster

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// seedSessions stores sessions of 1 KiB each.
func (cl *cluster) seedSessions(total int) {
	cl.t.Helper()
	clients := shortOrLong(16, 128)
	data := make([]byte, 1<<10)
	for i := range data {
		data[i] = byte(i*7 + i>>5) // only partly compressible
	}
	var wg sync.WaitGroup
	for k := range clients {
		c := cl.nodes[k%len(cl.nodes)].Dial("s")
		wg.Go(func() {
			for i := k; i < total; i += clients {
				commit := harness.Params("id", fmt.Sprint("filler", i), "data", data, "ttl_ms",
					3_600_000)
				_, err := c.Call(cl.t.Context(), "session.commit", commit)
				for start := time.Now(); err != nil && time.Since(start) < waitTimeout; {
					// The commit is idempotent.
					_, err = c.Call(cl.t.Context(), "session.commit", commit)
				}
				if err != nil {
					cl.t.Errorf("session %d: %v", i, err)
					return
				}
			}
		})
	}
	wg.Wait()
	if cl.t.Failed() {
		cl.t.FailNow()
	}
}

// startLatencyProbe continuously writes sessions of all groups through each node. stop returns the
// maximum latency. A failed write fails the test.
func (cl *cluster) startLatencyProbe(nodes ...*node) (stop func() time.Duration) {
	const pause = 2 * time.Millisecond
	ctx, cancel := context.WithCancel(cl.t.Context())
	maxLatency := make([]time.Duration, len(nodes))
	var clients sync.WaitGroup
	for i, n := range nodes {
		c := n.Dial("s")
		clients.Go(func() {
			for seq := 0; ctx.Err() == nil; seq++ {
				start := time.Now()
				_, err := c.Call(cl.t.Context(), "session.commit", harness.Params("id",
					fmt.Sprint("probe", seq%(4*numGroups)), "data", "x", "ttl_ms", 3_600_000))
				if err != nil {
					cl.t.Errorf("a write on %s: %v", n, err)
					return // the connection cannot be used again
				}
				maxLatency[i] = max(maxLatency[i], time.Since(start))
				c.Idle(ctx, pause)
			}
		})
	}
	return func() time.Duration {
		cancel()
		clients.Wait()
		return slices.Max(maxLatency)
	}
}

// startHostProbe measures how long the host delays a process that wakes up and syncs one byte. A
// hypervisor can pause the entire machine, and all nodes share one disk. stop returns the maximum.
func startHostProbe(t *testing.T) (stop func() time.Duration) {
	t.Helper()
	const pause = 20 * time.Millisecond
	f, err := os.OpenFile(filepath.Join(harness.NewDir(t), "probe"), os.O_CREATE|os.O_WRONLY|syscall.O_DSYNC, 0o600)
	harness.Must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var maxDelay time.Duration
	var probe sync.WaitGroup
	probe.Go(func() {
		defer f.Close()
		for ctx.Err() == nil && err == nil {
			due := time.Now().Add(pause)
			<-time.After(pause)
			_, err = f.WriteAt([]byte{1}, 0)
			maxDelay = max(maxDelay, time.Since(due))
		}
	})
	return func() time.Duration {
		cancel()
		probe.Wait()
		harness.Must(t, err)
		return maxDelay
	}
}

// parallelUnlessLong marks the test as parallel, except in long mode, where latency bounds are
// tight.
func parallelUnlessLong(t *testing.T) {
	if !longMode {
		t.Parallel()
	}
}

// awaitReady waits until /readyz returns 200.
func (n *node) awaitReady() {
	n.cluster.t.Helper()
	harness.Eventually(n.cluster.t, shortOrLong(waitTimeout, 5*time.Minute), "/readyz returns 200", func() (bool, string) {
		n.MustBeRunning()
		status, body := n.TryAdminGet("/readyz")
		return status == http.StatusOK, body
	})
}

// checkReady asserts that /readyz returns 200 on all nodes.
func checkReady(nodes ...*node) {
	for _, n := range nodes {
		n.cluster.t.Helper()
		n.checkProbe("/readyz", http.StatusOK)
	}
}

// checkProbe asserts the status of a health endpoint.
func (n *node) checkProbe(path string, want int) {
	n.cluster.t.Helper()
	if status, body := n.TryAdminGet(path); status != want {
		n.cluster.t.Errorf("%s of %s = %d %s, want %d", path, n, status, body, want)
	}
}

// An empty node receives all sessions and its share of leadership while clients write through the
// other nodes.
func TestJoin_DoesNotStallClients(t *testing.T) {
	check.Slow(t)
	parallelUnlessLong(t)
	cl := startCluster(t, config{})
	numSessions, n := shortOrLong(10_000, 1_000_000), cl.nodes[2]
	cl.seedSessions(numSessions)
	n.mustStop()
	harness.Must(t, os.RemoveAll(n.dataDir()))
	syscall.Sync() // flush pending I/O, because the nodes share a disk
	if longMode {
		// The joining server would have a host of its own. Here, it must not take CPU time from
		// the leaders, whose writes slow down while they collect the garbage of the transfer.
		n.priority = nil
	}
	stopProbe := cl.startLatencyProbe(cl.nodesExcept(n)...)
	stopHostProbe := startHostProbe(t)
	start := time.Now()
	n.start()
	n.awaitReady()
	harness.Eventually(t, waitTimeout, "the node leads its share of groups", func() (bool, string) {
		led := n.Metric("coatcheck_cluster_groups_led")
		return led >= numGroups/3, fmt.Sprint(led)
	})
	maxLatency, pause := stopProbe(), stopHostProbe()
	t.Logf("join took %v; max write latency %v, max delay of the host %v",
		time.Since(start).Round(ms), maxLatency.Round(ms), pause.Round(ms))
	if limit := shortOrLong(maxUnaffectedStall, 500*ms) + pause; maxLatency > limit {
		t.Errorf("write latency exceeds %v", limit)
	}
	n.checkSessionCount(numSessions)
}

// checkSessionCount asserts that the node stores at least numSessions sessions.
func (n *node) checkSessionCount(numSessions int) {
	t := n.cluster.t
	t.Helper()
	if got := toInt64(harness.Field(t, n.MustCall("server.status"), "sessions")); got < int64(numSessions) {
		t.Errorf("%s has %d sessions, want at least %d", n, got, numSessions)
	}
}

// A node with a corrupt byte in its journal starts, logs the corruption and recovers from its
// peers.
func TestCorruptJournal_RecoversFromPeers(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	const numSessions = 1000
	cl := startCluster(t, config{})
	cl.seedSessions(numSessions)
	n := cl.nodes[0]
	n.mustStop()
	n.corruptJournal()
	for range 2 { // the second start reads the new files
		n.start()
		cl.awaitBalanced(waitTimeout, cl.nodes...)
		n.checkSessionCount(numSessions)
		n.Kill()
	}
	if got := strings.Count(n.Log(), "journal is corrupt"); got != 1 {
		t.Errorf("corruption was logged %d times, want once:\n%s", got, n.Tail())
	}
	_, err := os.Stat(filepath.Join(n.dataDir(), "quarantine", firstSegment))
	harness.Must(t, err)
}

// checkNoFailures asserts that every operation since the given time succeeded or found the lock
// busy, except on the excluded nodes.
func (w *workload) checkNoFailures(since time.Duration, excluded ...*node) {
	w.t.Helper()
	for _, s := range w.sessions {
		s.mu.Lock()
		for _, op := range s.history {
			isExcluded := slices.Contains(excluded, w.cluster.nodes[op.node])
			if op.completed >= since && !isExcluded && op.outcome != stored && op.outcome != busy {
				w.t.Errorf("operation failed on a healthy node: %s, %+v", op.outcome, op)
			}
		}
		s.mu.Unlock()
	}
}

// acquireLocks acquires enough locks for every node to lead some of them.
func acquireLocks(c *harness.Client) (names []string) {
	for i := range 24 {
		names = append(names, randomHex())
		lock := []any{"name", names[i], "token", "mine"}
		if i%2 == 0 {
			lock = append(lock, "bound", true, "lease_ms", 30_000)
		}
		c.MustCall("lock.acquire", lock...)
	}
	return names
}

// checkLocksHeld asserts that no other client can acquire the locks.
func checkLocksHeld(t testing.TB, c *harness.Client, names []string) {
	t.Helper()
	for _, name := range names {
		c.MustFail(client.Busy, "wait_timeout", "lock.acquire", "name", name, "token", "another's")
	}
}
