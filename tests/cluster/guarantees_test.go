package cluster

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// Each lock kind is checked for multiple winners, stale releases and grants without a quorum.
// Standalone daemons are the control: they must show all three anomalies, and a cluster none.
func TestLock_HasSingleWinner(t *testing.T) {
	t.Parallel()
	for mode, want := range map[string]lockCounts{
		"local": {winners: 4, staleReleases: 1, grantsWithoutQuorum: 3},
		"raft":  {winners: 1},
	} {
		t.Run(mode, func(t *testing.T) {
			cl := startCluster(t, config{servers: 4, standalone: mode == "local"})
			got := make([]lockCounts, len(lockKinds))
			for i, kind := range lockKinds {
				got[i].winners = kind.countGrants(cl.nodes, slices.Repeat([]string{randomHex()}, 32)...)
				got[i].staleReleases = kind.staleReleases(cl)
			}
			for _, n := range cl.nodes[1:] {
				n.Kill()
			}
			for i, kind := range lockKinds {
				got[i].grantsWithoutQuorum = kind.countGrants(cl.nodes[:1], "a", "b", "c")
				if got[i] != want {
					t.Errorf("%s: %+v, want %+v", kind.acquire, got[i], want)
				}
			}
		})
	}
}

type lockCounts struct {
	winners             int // grants of one lock to 32 clients on four nodes
	staleReleases       int // releases accepted from a former holder
	grantsWithoutQuorum int // grants, out of three, by an isolated node
}

// lockKind holds the method and parameter names of a locking API.
type lockKind struct{ acquire, release, key, token, lease string }

var lockKinds = []lockKind{
	{"kv.setnx", "kv.del_if_eq", "key", "value", "ttl_ms"},
	{"lock.acquire", "lock.release", "name", "token", "lease_ms"},
}

// tryAcquire makes one attempt to acquire a lock. Contention is not an error.
func (k lockKind) tryAcquire(n *node, name, token string, lease time.Duration) (granted bool, err error) {
	resp, err := n.Call(k.acquire, k.key, name, k.token, token, k.lease, lease.Milliseconds())
	if classifyError(err, unexpected) == busy {
		return false, nil
	}
	return err == nil && resp != false, err
}

// countGrants requests all locks concurrently, round-robin across nodes, and counts the grants.
func (k lockKind) countGrants(nodes []*node, names ...string) int {
	var n atomic.Int64
	var clients sync.WaitGroup
	for i, name := range names {
		clients.Go(func() {
			if granted, _ := k.tryAcquire(nodes[i%len(nodes)], name, randomHex(), time.Hour); granted {
				n.Add(1)
			}
		})
	}
	clients.Wait()
	return int(n.Load())
}

// staleReleases passes a lock from one client to the next. It counts the nodes that then accept a
// release by the first client.
func (k lockKind) staleReleases(cl *cluster) (accepted int) {
	name := randomHex()
	succeeds := func(n *node, method, token string) bool {
		return n.MustCall(method, k.key, name, k.token, token) != false
	}
	succeeds(cl.nodes[0], k.acquire, "first")
	succeeds(cl.nodes[1], k.release, "first")
	succeeds(cl.nodes[2], k.acquire, "next")
	for _, n := range cl.nodes {
		if succeeds(n, k.release, "first") {
			accepted++
		}
	}
	if !succeeds(cl.nodes[2], k.release, "next") || succeeds(cl.nodes[3], k.release, "next") {
		cl.t.Errorf("%s: the holder's token does not release the lock exactly once", k.release)
	}
	return accepted
}

// Concurrent requests for one session go to random nodes, and every increment must be applied at
// every session size. Indeterminate results are tolerated only if overload caused an election.
func TestSession_NeedsNoStickyRouting(t *testing.T) {
	t.Parallel()
	cl := startCluster(t, config{php: true})
	elections := func() float64 { return cl.sumMetric("coatcheck_cluster_elections_total") }
	for size, requests := range map[int]int{ // payload size in bytes to request count
		0: shortOrLong(250, 1000), 540: shortOrLong(100, 1000), 20 << 10: shortOrLong(100, 1000),
		2 << 20: shortOrLong(10, 1000),
	} {
		id, before := randomHex(), elections()
		request := func(n *node) *harness.Response {
			return n.pool.Get(id, "cluster_count.php", "ini[coatcheck.lock_wait]=60",
				"ini[coatcheck.lock_lease]=30", fmt.Sprint("size=", size))
		}
		var sent atomic.Int64
		var failed sync.Map
		var clients sync.WaitGroup
		for range 5 {
			clients.Go(func() {
				for seq := sent.Add(1); seq <= int64(requests); seq = sent.Add(1) {
					p := request(cl.nodes[rand.IntN(3)])
					if !p.Completed() || p.Warning() != "" || p.Fields["intact"] != true {
						failed.Store(seq, p)
					}
				}
			})
		}
		clients.Wait()
		indeterminate, stable := 0, elections() == before
		failed.Range(func(_, p any) bool {
			indeterminate++
			if stable || p.(*harness.Response).Fields["intact"] != true {
				t.Errorf("%d bytes: %s", size, p)
			}
			return true
		})
		last := request(cl.nodes[0]).MustBeOK(t)
		if got := last.Number("n"); got > requests+1 || got < requests+1-indeterminate || last.Fields["intact"] != true {
			t.Errorf("%d bytes: wrong final state after %d requests (%d indeterminate): %s",
				size, requests, indeterminate, last)
		}
	}
}

// A node with the wrong secret cannot join, read or write, and does not disturb the cluster. See
// also the tests of sidecar/internal/cluster/transport.
func TestJoin_RejectsWrongSecret(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	cl := startCluster(t, config{spares: 1})
	members, intruder := cl.nodes[:3], cl.nodes[3]
	members[0].MustCall("kv.set", "key", "known", "value", "7")
	intruder.secretFile = intruder.Path("secret")
	harness.Must(t, os.WriteFile(intruder.secretFile,
		[]byte("wrong-cluster-secret-0123456789abcdef0123\n"), 0o600))
	intruder.start()
	harness.Eventually(t, waitTimeout, "the join is rejected", func() (bool, string) {
		intruder.MustBeRunning()
		_, err := intruder.Call("server.ping")
		return err == nil && strings.Contains(intruder.Log(), "failed to join node"),
			intruder.Tail()
	})
	c := intruder.Dial("s")
	for _, method := range []string{"kv.get", "kv.getdel"} {
		resp, err := c.Call(t.Context(), method, harness.Params("key", "known"))
		if err == nil || classifyError(err, unexpected) != unavailable {
			t.Errorf("%s on the rejected node = %v, %v; want unavailable", method, resp, err)
		}
	}
	for _, n := range members {
		if n.Metric("coatcheck_cluster_members") != 3 || n.MustCall("kv.get", "key", "known") == nil {
			t.Errorf("%s has %v members, or lost a value", n, n.Metric("coatcheck_cluster_members"))
		}
	}
}
