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
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/harness"
)

// fill stores sessions of 1 KiB.
func (g *team) fill(n int) {
	g.t.Helper()
	clients := either(16, 128)
	data := make([]byte, 1<<10)
	for i := range data {
		data[i] = byte(i*7 + i>>5) // only partly compressible
	}
	var all sync.WaitGroup
	for k := range clients {
		c := g.hosts[k%len(g.hosts)].Dial("s")
		all.Go(func() {
			for i := k; i < n; i += clients {
				commit := harness.P("id", fmt.Sprint("filler", i), "data", data, "ttl_ms",
					3_600_000)
				_, err := c.Call(g.t.Context(), "session.commit", commit)
				for began := time.Now(); err != nil && time.Since(began) < patience; {
					// to commit it twice does no harm
					_, err = c.Call(g.t.Context(), "session.commit", commit)
				}
				if err != nil {
					g.t.Errorf("session %d: %v", i, err)
					return
				}
			}
		})
	}
	all.Wait()
	if g.t.Failed() {
		g.t.FailNow()
	}
}

// probe writes sessions of all groups on the given hosts, one after another. The returned function
// ends it and returns the longest time that an answer took. A failed write fails the test.
func (g *team) probe(hosts ...*host) (end func() time.Duration) {
	const pause = 2 * time.Millisecond
	ctx, cancel := context.WithCancel(g.t.Context())
	longest := make([]time.Duration, len(hosts))
	var clients sync.WaitGroup
	for i, h := range hosts {
		c := h.Dial("s")
		clients.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				began := time.Now()
				_, err := c.Call(g.t.Context(), "session.commit", harness.P("id",
					fmt.Sprint("probe", n%(4*groups)), "data", "x", "ttl_ms", 3_600_000))
				if err != nil {
					g.t.Errorf("a write on %s: %v", h, err)
					return // the connection cannot be used again
				}
				longest[i] = max(longest[i], time.Since(began))
				c.Idle(ctx, pause)
			}
		})
	}
	return func() time.Duration {
		cancel()
		clients.Wait()
		return slices.Max(longest)
	}
}

// machinePause returns a function that tells by how much a timer of this process was late, at most.
// A virtual machine can stop all its processes for 100 ms.
func machinePause(t *testing.T) (longest func() time.Duration) {
	var late atomic.Int64
	go func() {
		for t.Context().Err() == nil {
			due := time.Now().Add(2 * ms)
			<-time.After(time.Until(due))
			late.Store(max(late.Load(), int64(time.Since(due))))
		}
	}()
	return func() time.Duration { return time.Duration(late.Load()) }
}

// timed lets a test run beside others, except in its long form, which checks short time limits.
func timed(t *testing.T) {
	if !longForm {
		t.Parallel()
	}
}

// awaitReady waits until /readyz is 200.
func (h *host) awaitReady() {
	h.team.t.Helper()
	harness.Eventually(h.team.t, either(patience, 5*time.Minute), "/readyz is 200", func() (bool, string) {
		h.MustRun()
		status, body := h.TryPage("/readyz")
		return status == http.StatusOK, body
	})
}

// TestAJoinStopsNoClient: a new host copies all sessions and takes its share of the leads, while
// clients of the other hosts write.
func TestAJoinStopsNoClient(t *testing.T) {
	timed(t)
	g := form(t, plan{})
	n, h := either(10_000, 1_000_000), g.hosts[2]
	g.fill(n)
	h.leave()
	harness.Must(t, os.RemoveAll(h.data()))
	syscall.Sync() // the hosts share a disk, which is still busy with that
	answered, stood, began := g.probe(g.but(h)...), machinePause(t), time.Now()
	h.start()
	h.awaitReady()
	harness.Eventually(t, patience, "the host leads its share", func() (bool, string) {
		led := h.Metric("coatcheck_cluster_groups_led")
		return led >= groups/3, fmt.Sprint(led)
	})
	longest, pause := answered(), stood()
	t.Logf("the join took %v, the slowest answer %v, and the longest pause of the machine %v",
		time.Since(began).Round(ms), longest.Round(ms), pause.Round(ms))
	if limit := either(standstill, 100*ms) + pause; longest > limit {
		t.Errorf("the limit is %v", limit)
	}
	h.mustHave(n)
}

// mustHave fails the test if the host has fewer than n sessions.
func (h *host) mustHave(n int) {
	t := h.team.t
	t.Helper()
	if has := fence(harness.Field(t, h.Ask("server.status"), "sessions")); has < int64(n) {
		t.Errorf("%s has %d sessions of at least %d", h, has, n)
	}
}

// TestADamagedJournalHeals changes a byte in the middle of a host's journal. The daemon starts,
// says so, and copies the data from the other hosts.
func TestADamagedJournalHeals(t *testing.T) {
	t.Parallel()
	const n = 1000
	g := form(t, plan{})
	g.fill(n)
	h := g.hosts[0]
	h.leave()
	segment := filepath.Join(h.data(), "journal-0000000000000001")
	b, err := os.ReadFile(segment)
	harness.Must(t, err)
	b[len(b)/2]++
	harness.Must(t, os.WriteFile(segment, b, 0o600))
	for range 2 { // the second start reads the new files
		h.start()
		g.awaitPlaces(patience, g.hosts...)
		h.mustHave(n)
		h.Kill()
	}
	if said := strings.Count(h.Log(), "journal is corrupt"); said != 1 {
		t.Errorf("the log names the damage %d times:\n%s", said, h.Tail())
	}
	_, err = os.Stat(segment + ".lost")
	harness.Must(t, err)
}

// mustServe fails the test if visits on hosts other than this one had no success. Others may have
// had the lock during the whole wait.
func (c *load) mustServe(since time.Duration, without *host) {
	c.t.Helper()
	for _, s := range c.sessions {
		s.mu.Lock()
		for _, v := range s.visits {
			if v.over >= since && v.host != without.index && v.what != stored && v.what != busy {
				c.t.Errorf("a visit on a host that stayed: %s, %+v", v.what, v)
			}
		}
		s.mu.Unlock()
	}
}

// takeLocks takes locks. There are enough for each host to lead some.
func takeLocks(c *harness.Client) (names []string) {
	for i := range 24 {
		names = append(names, randomHex())
		lock := []any{"name", names[i], "token", "mine"}
		if i%2 == 0 {
			lock = append(lock, "bound", true, "lease_ms", 30_000)
		}
		c.Ask("lock.acquire", lock...)
	}
	return names
}

// mustHold fails the test if another can take one of the locks.
func mustHold(t testing.TB, c *harness.Client, names []string) {
	t.Helper()
	for _, name := range names {
		c.Fails(client.Busy, "wait_timeout", "lock.acquire", "name", name, "token", "another's")
	}
}
