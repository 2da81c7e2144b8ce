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

	"github.com/coatcheck/coatcheck/tests/harness"
)

// TestALockHasOneWinner looks for the three bugs of the specification, with each kind of lock.
// Daemons that each decide locally must show all three, which proves that the checks can see them.
// A cluster must show none.
func TestALockHasOneWinner(t *testing.T) {
	t.Parallel()
	for decision, want := range map[string]lockCounts{
		"local": {winners: 4, staleReleases: 1, grantsAlone: 3},
		"raft":  {winners: 1},
	} {
		t.Run(decision, func(t *testing.T) {
			g := form(t, plan{size: 4, alone: decision == "local"})
			seen := make([]lockCounts, len(lockKinds))
			for i, kind := range lockKinds {
				seen[i].winners = kind.grants(g.hosts, slices.Repeat([]string{randomHex()}, 32)...)
				seen[i].staleReleases = kind.staleReleases(g)
			}
			for _, h := range g.hosts[1:] {
				h.Kill()
			}
			for i, kind := range lockKinds {
				seen[i].grantsAlone = kind.grants(g.hosts[:1], "a", "b", "c")
				if seen[i] != want {
					t.Errorf("%s: %+v, want %+v", kind.take, seen[i], want)
				}
			}
		})
	}
}

type lockCounts struct {
	winners       int // of 32 clients on four hosts that compete for one lock
	staleReleases int // that succeed although another client has the lock
	grantsAlone   int // of three locks, by a host that reaches no other host
}

// lockKind has the names of the methods and parameters for one kind of lock.
type lockKind struct{ take, release, key, token, lease string }

var lockKinds = []lockKind{
	{"kv.setnx", "kv.del_if_eq", "key", "value", "ttl_ms"},
	{"lock.acquire", "lock.release", "name", "token", "lease_ms"},
}

// try asks for a lock once. A busy lock is no error.
func (k lockKind) try(h *host, name, token string, lease time.Duration) (granted bool, err error) {
	answer, err := h.Call(k.take, k.key, name, k.token, token, k.lease, lease.Milliseconds())
	if failure(err, odd) == busy {
		return false, nil
	}
	return err == nil && answer != false, err
}

// grants asks for all locks at once, on the hosts in turn, and counts the grants.
func (k lockKind) grants(hosts []*host, names ...string) int {
	var n atomic.Int64
	var clients sync.WaitGroup
	for i, name := range names {
		clients.Go(func() {
			if granted, _ := k.try(hosts[i%len(hosts)], name, randomHex(), time.Hour); granted {
				n.Add(1)
			}
		})
	}
	clients.Wait()
	return int(n.Load())
}

// staleReleases passes a lock from one client to the next. It counts the hosts that then accept a
// release by the first client.
func (k lockKind) staleReleases(g *team) (n int) {
	name := randomHex()
	done := func(h *host, method, token string) bool {
		return h.Ask(method, k.key, name, k.token, token) != false
	}
	done(g.hosts[0], k.take, "first")
	done(g.hosts[1], k.release, "first")
	done(g.hosts[2], k.take, "next")
	for _, h := range g.hosts {
		if done(h, k.release, "first") {
			n++
		}
	}
	if !done(g.hosts[2], k.release, "next") || done(g.hosts[3], k.release, "next") {
		g.t.Errorf("%s: the holder's token does not release the lock exactly once", k.release)
	}
	return n
}

// TestRequestsOfAVisitorMayGoToAnyHost sends each request to the php-fpm of a random host, several
// at a time. Each one must count, whatever the size of the session is. Only when a group changes
// its leader, because the machine is overloaded, may a request say that it perhaps did not count.
func TestRequestsOfAVisitorMayGoToAnyHost(t *testing.T) {
	t.Parallel()
	g := form(t, plan{php: true})
	elections := func() (sum float64) {
		for _, h := range g.hosts {
			sum += h.Metric("coatcheck_cluster_elections_total")
		}
		return sum
	}
	for size, requests := range map[int]int{ // bytes in the session besides its counter
		0: either(250, 1000), 540: either(100, 1000), 20 << 10: either(100, 1000),
		2 << 20: either(10, 1000),
	} {
		id, before := randomHex(), elections()
		visit := func(h *host) *harness.Page {
			return h.pool.Get(id, "cluster_count.php", "ini[coatcheck.lock_wait]=60",
				"ini[coatcheck.lock_lease]=30", fmt.Sprint("size=", size))
		}
		var sent atomic.Int64
		var failed sync.Map
		var clients sync.WaitGroup
		for range 5 {
			clients.Go(func() {
				for n := sent.Add(1); n <= int64(requests); n = sent.Add(1) {
					p := visit(g.hosts[rand.IntN(3)])
					if !p.Ended() || p.Warning() != "" || p.Facts["whole"] != true {
						failed.Store(n, p)
					}
				}
			})
		}
		clients.Wait()
		doubtful, stable := 0, elections() == before
		failed.Range(func(_, p any) bool {
			doubtful++
			if stable || p.(*harness.Page).Facts["whole"] != true {
				t.Errorf("%d bytes: %s", size, p)
			}
			return true
		})
		last := visit(g.hosts[0]).MustBeOK(t)
		if n := last.Number("n"); n > requests+1 || n < requests+1-doubtful || last.Facts["whole"] != true {
			t.Errorf("%d bytes, after %d requests, %d of them doubtful, and one more: %s",
				size, requests, doubtful, last)
		}
	}
}

// TestAStrangerStaysOutside: a host with another secret can't join, read or write. The cluster
// continues to work. sidecar/internal/cluster/transport has more such tests.
func TestAStrangerStaysOutside(t *testing.T) {
	t.Parallel()
	g := form(t, plan{absent: 1})
	inside, stranger := g.hosts[:2], g.hosts[2]
	inside[0].Ask("kv.set", "key", "known", "value", "7")
	stranger.secret = stranger.Path("secret")
	harness.Must(t, os.WriteFile(stranger.secret,
		[]byte("another secret, which is long enough as well\n"), 0o600))
	stranger.start()
	harness.Eventually(t, patience, "the stranger is turned away", func() (bool, string) {
		stranger.MustRun()
		_, err := stranger.Call("server.ping")
		return err == nil && strings.Contains(stranger.Log(), "a host cannot be joined"),
			stranger.Tail()
	})
	c := stranger.Dial("s")
	for _, method := range []string{"kv.get", "kv.getdel"} {
		answer, err := c.Call(t.Context(), method, harness.P("key", "known"))
		if err == nil || failure(err, odd) != notDone {
			t.Errorf("%s by a stranger: %v, %v", method, answer, err)
		}
	}
	for _, h := range inside {
		if h.Metric("coatcheck_cluster_members") != 2 || h.Ask("kv.get", "key", "known") == nil {
			t.Errorf("%s has %v members, or lost a value", h, h.Metric("coatcheck_cluster_members"))
		}
	}
}
