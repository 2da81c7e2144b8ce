package cluster

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/harness"
)

// How long a key may stand still. On a quiet machine, the keys of a host that failed wait for about
// a second and other keys for at most a fifth. On a machine with ten times its load, hosts hear
// from each other late.
const (
	takeover   = 10 * time.Second
	standstill = 4500 * time.Millisecond // shorter than the wait for a leader that has failed
	healing    = 30 * time.Second        // until all hosts have their places again
)

// endure lets something happen to a host under load. The host's keys may stand still for a while,
// and all other keys not. No acknowledged write may be lost, and no lock may have two holders.
// It returns how long each key of the host stood still.
func (g *team) endure(h *host, what string, strike func(c *load)) (gaps []time.Duration) {
	g.t.Helper()
	// The clients of these keys are on other hosts, so no client of h holds a lock.
	var of, others []*session
	for len(of) < 8 || len(others) < 8 {
		s := g.sessions(1, g.but(h)...)[0]
		if s.owner == h && len(of) < 8 {
			of = append(of, s)
		} else if s.owner != h && len(others) < 8 {
			others = append(others, s)
		}
	}
	c := g.invite(slices.Concat(within(takeover, "this host", of),
		within(standstill, "others", others), g.sessions(8, g.hosts...))...)
	from := c.now()
	c.endure(fmt.Sprint(h, " ", what), func() {
		strike(c)
		g.awaitPlaces(healing, g.hosts...)
	})
	for _, s := range of {
		gaps = append(gaps, s.gap(from, c.now()))
	}
	c.judge()
	return gaps
}

// TestAHostFails: hosts are killed, and come back with their data or without it. Others stop for a
// while, as virtual machines can, and then may not acknowledge anything because of their outdated
// state.
func TestAHostFails(t *testing.T) {
	t.Parallel()
	random := chance()
	g := form(t, plan{apart: true, php: true})
	var gaps []time.Duration
	for range either(1, 6) {
		for _, forgets := range []bool{false, true} {
			h := g.hosts[random.IntN(3)]
			what := fmt.Sprint("is killed; its disk is lost: ", forgets)
			gaps = append(gaps, g.endure(h, what, func(c *load) {
				h.Kill()
				c.awaitAll(h)
				if forgets {
					harness.Must(t, os.RemoveAll(h.data()))
				}
				h.start()
			})...)
		}
	}
	slices.Sort(gaps)
	t.Logf("the keys of a killed host were back after %v at the median", middle(gaps).Round(ms))
	// The short form has too few kills for a median, and shares the machine with other suites.
	if limit := 2500 * ms; longForm && middle(gaps) > limit {
		t.Errorf("the limit is %v", limit)
	}
	for _, pause := range either([]time.Duration{1, 3}, []time.Duration{1, 3, 7, 40}) {
		h := g.hosts[random.IntN(3)]
		g.endure(h, fmt.Sprintf("stops for %d s", pause), func(c *load) {
			h.Pause(t)
			c.meanwhile(pause * time.Second)
			h.Resume()
		})
	}
}

// TestAllHostsAreKilled kills all hosts at once under load, and starts them again.
func TestAllHostsAreKilled(t *testing.T) {
	t.Parallel()
	g := form(t, plan{apart: true, php: true})
	c := g.invite(within(healing, "all hosts", g.sessions(16, g.hosts...))...)
	for range either(1, 10) {
		c.endure("all hosts are killed", func() {
			for _, h := range g.hosts {
				h.Signal(syscall.SIGKILL)
			}
			for _, h := range g.hosts {
				h.Wait()
				h.start()
			}
			g.awaitPlaces(healing, g.hosts...)
		})
	}
	c.judge()
}

// TestAHostIsKilledRightAfterAnotherCameBack: at that time leaders have just moved, and copies are
// still being made.
func TestAHostIsKilledRightAfterAnotherCameBack(t *testing.T) {
	t.Parallel()
	g := form(t, plan{apart: true, php: true})
	c := g.invite(g.sessions(16, g.hosts...)...)
	for i, h := range g.hosts {
		next := g.hosts[(i+1)%3]
		h.leave()
		h.start()
		h.insist("server.ping")
		next.Kill()
		next.start()
		g.awaitPlaces(patience, g.hosts...)
	}
	c.awaitAll()
	c.judge()
}

// TestAKillFollowsALeaderChange kills a host as soon as it has taken over its first group: from a
// dead host, and then after its own return. The two other hosts must serve all keys without it.
func TestAKillFollowsALeaderChange(t *testing.T) {
	t.Parallel()
	g := form(t, plan{apart: true, php: true})
	g.fill(either(10_000, 100_000)) // a new leader has no time to copy these to another host
	c := g.invite(within(2*takeover, "all hosts", g.sessions(16, g.hosts...))...)
	for i := range either(1, 6) {
		old := g.hosts[i%3]
		c.endure("a leader and its successor are killed", func() {
			next := g.killLeader(old)
			next.Kill()
			old.start()
			c.awaitAll(next)
			next.start()
			next.awaitAbove(groupsLed, 0)
			next.Kill()
			c.awaitAll(next)
			next.start()
			g.awaitPlaces(healing, g.hosts...)
		})
	}
	c.judge()
}

// killLeader kills a host, and returns the first other host that then leads more groups.
func (g *team) killLeader(old *host) (next *host) {
	g.t.Helper()
	led := make(map[*host]float64)
	for _, h := range g.but(old) {
		led[h] = h.Metric(groupsLed)
	}
	old.Kill()
	harness.Eventually(g.t, patience, "another host takes over", func() (bool, string) {
		for next = range led {
			if next.Metric(groupsLed) > led[next] {
				return true, ""
			}
		}
		return false, fmt.Sprint("the hosts lead at most ", led)
	})
	return next
}

// TestAKillInterruptsACopy kills a host while a returned host still copies the sessions that it has
// missed. Only one live host has them then. The two live hosts must serve all keys.
func TestAKillInterruptsACopy(t *testing.T) {
	t.Parallel()
	g := form(t, plan{apart: true, php: true})
	returned, killed, complete := g.hosts[0], g.hosts[1], g.hosts[2]
	// A group has no majority until its copy is complete, so the limit includes the whole copy.
	c := g.invite(within(patience, "all hosts", g.sessions(16, g.hosts...))...)
	returned.leave()
	// The short form repeats its writes. Otherwise the leaders would still have them in their logs,
	// and no copy would be needed.
	n, size, repeats := either(8, 768), either(2<<20, 512<<10), either(4, 1)
	data := make([]byte, size)
	rand.Read(data) // the store cannot compress it
	for i := range n * repeats {
		complete.insist("session.commit", "id", fmt.Sprint("missed", i%n), "data", data,
			"ttl_ms", 3_600_000)
	}
	const storedBytes = "coatcheck_memory_bytes"
	endThrottle := returned.throttle(n * size / 5) // the copy takes at least five seconds
	returned.start()
	returned.awaitAbove(storedBytes, float64(n*size/10))
	c.endure("a host is killed during a copy", func() {
		killed.Kill()
		has := int(returned.Metric(storedBytes))
		t.Logf("%s had copied %d of %d MiB", returned, has>>20, n*size>>20)
		if has >= n*size {
			t.Error("the copy was complete before the kill")
		}
		endThrottle()
	}, killed)
	for i := range n {
		opened := returned.insist("session.open", "id", fmt.Sprint("missed", i))
		if fmt.Sprintf("%s", harness.Field(t, opened, "data")) != string(data) {
			t.Fatalf("session %d of %d is lost or damaged", i, n)
		}
	}
	returned.awaitAbove("coatcheck_cluster_snapshots_installed_total", 0)
	killed.start()
	g.awaitPlaces(patience, g.hosts...)
	c.awaitAll()
	c.judge()
}

// TestADiskIsFull fills the disk of one host. The other hosts decide instead of it. It takes part
// again when its disk has room.
func TestADiskIsFull(t *testing.T) {
	t.Parallel()
	g := form(t, plan{before: func(h *host) {
		if h.index != 1 {
			return
		}
		if err := syscall.Mount("tmpfs", h.data(), "tmpfs", 0, "size=24m"); err != nil {
			harness.Missing(t, fmt.Sprint("a small file system cannot be had: ", err))
		}
		t.Cleanup(func() { syscall.Unmount(h.data(), syscall.MNT_DETACH) })
	}})
	c := g.invite(within(takeover, "all hosts", g.sessions(16, g.hosts...))...)
	ballast := filepath.Join(g.hosts[1].data(), "ballast")
	c.endure("a disk is full", func() {
		err := os.WriteFile(ballast, make([]byte, 24<<20), 0o600)
		if !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("the disk is not full: %v", err)
		}
		c.meanwhile(either(5*time.Second, 30*time.Second))
	})
	harness.Must(t, os.Remove(ballast))
	g.awaitPlaces(patience, g.hosts...)
	c.awaitAll()
	c.judge()
}

// TestADiskIsSlow makes each fsync of one host take 3 s, and restarts another host. During the
// restart the majority needs the slow disk. Before and after it, all hosts must serve all keys.
func TestADiskIsSlow(t *testing.T) {
	t.Parallel()
	for _, policy := range []string{"always", "everysec"} {
		t.Run(policy, func(t *testing.T) {
			t.Parallel()
			g := form(t, plan{fsync: policy})
			c := g.invite(within(healing, "all hosts", g.sessions(16, g.hosts...))...)
			for i := range either(1, 3) {
				slow, restarted := g.hosts[i], g.hosts[(i+1)%3]
				var strace *harness.Process
				c.endure(fmt.Sprint(slow, " is slow"), func() { strace = slow.delayFsync() })
				c.endure(fmt.Sprint(restarted, " restarts"), func() {
					restarted.leave()
					restarted.start()
					restarted.awaitAbove(groupsLed, 0)
					c.meanwhile(either(0, 15*time.Second))
				})
				strace.Stop()
			}
			c.judge()
		})
	}
}

// delayFsync delays each fsync of the daemon by 3 s, until the returned process ends. It returns
// after the first delayed call.
func (h *host) delayFsync() *harness.Process {
	t := h.team.t
	t.Helper()
	p := harness.StartProcess(t, h.Path("strace.log"), exec.Command(harness.Find(t, "strace"),
		"-f", "-p", fmt.Sprint(h.PID()), "-e", "signal=none", "-e", "trace=fsync,fdatasync",
		"-e", "inject=fsync,fdatasync:delay_enter=3s"))
	harness.Eventually(t, patience, "an fsync is delayed", func() (bool, string) {
		h.MustRun()
		if !p.Running() {
			harness.Missing(t, "strace cannot attach to the daemon: "+p.Tail())
		}
		return strings.Contains(p.Log(), "(DELAYED)"), p.Tail()
	})
	return p
}

// TestALinkIsCut cuts the connection between two live hosts that other hosts can still reach. All
// hosts must serve every key, because questions take the way through another host. Then a host is
// killed.
func TestALinkIsCut(t *testing.T) {
	t.Parallel()
	for size, links := range map[int][][2]int{
		3: {{0, 1}},
		5: {{0, 2}, {1, 3}, {2, 4}, {3, 0}, {4, 1}}, // the hosts are a ring
	} {
		t.Run(fmt.Sprint(size, " hosts"), func(t *testing.T) {
			t.Parallel()
			g := form(t, plan{size: size, apart: true, php: true})
			c := g.invite(within(takeover, "all hosts", g.sessions(24, g.hosts...))...)
			c.endure("a link is cut", func() {
				for _, link := range links {
					cut([]*host{g.hosts[link[0]]}, []*host{g.hosts[link[1]]}, true, true)
				}
				c.meanwhile(either(8*time.Second, 30*time.Second))
			})
			killed := g.hosts[chance().IntN(len(g.hosts))]
			killed.Kill()
			c.meanwhile(2 * time.Second)
			g.heal()
			c.awaitAll(killed) // its disk must not be needed
			killed.start()
			g.awaitPlaces(patience, g.hosts...)
			c.awaitAll()
			c.judge()
		})
	}
}

// TestAMinorityIsCutOff cuts off a minority from the other hosts for a while.
func TestAMinorityIsCutOff(t *testing.T) {
	t.Parallel()
	type cutting struct {
		size, off int
		oneWay    bool
		long      time.Duration
	}
	list := []cutting{{3, 1, false, 5 * time.Second}, {5, 2, true, 5 * time.Second}}
	if longForm {
		list = append(list, cutting{3, 1, true, 5 * time.Second},
			cutting{5, 2, false, 5 * time.Second})
		for _, x := range list[:4] {
			x.long = time.Minute
			list = append(list, x)
		}
	}
	random := chance()
	for _, x := range list {
		deaf := !x.oneWay || random.IntN(2) == 0
		mute := !x.oneWay || !deaf
		name := fmt.Sprintf("%d of %d for %v, deaf %v, mute %v", x.off, x.size, x.long, deaf, mute)
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := form(t, plan{size: x.size, apart: true, php: true})
			minority, majority := g.hosts[:x.off], g.hosts[x.off:]
			const limit = 15 * time.Second
			most := limit
			if x.off > 1 { // a group may have lost two of its three voters
				most += x.long
			}
			rest := within(most, "the majority's clients", g.sessions(12, majority...))
			c := g.invite(append(g.sessions(12, g.hosts...), rest...)...)
			from := c.now()
			c.endure("a minority is cut off", func() {
				cut(minority, majority, deaf, mute)
				c.meanwhile(x.long)
				g.heal()
				g.awaitPlaces(healing, g.hosts...)
			})
			var gaps []time.Duration
			for _, s := range rest {
				gaps = append(gaps, s.gap(from, c.now()))
			}
			slices.Sort(gaps)
			if middle(gaps) >= limit {
				t.Errorf("half of the keys stood still for %v or longer", middle(gaps))
			}
			c.judge()
		})
	}
}
