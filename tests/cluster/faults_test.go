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

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// Bounds on unavailability. On an idle machine, keys led by a failed node stall for about 1 s and
// other keys for at most 200 ms. The bounds allow for delayed heartbeats under tenfold overload.
const (
	failoverTimeout    = 10 * time.Second
	maxUnaffectedStall = 4500 * time.Millisecond // below the timeout for an unresponsive leader
	recoveryTimeout    = 30 * time.Second        // until leadership is balanced again
)

// runFault injects a fault into one node under load. Only keys led by that node may stall, and
// durability and mutual exclusion must hold. It returns the longest stall of each affected key.
func (cl *cluster) runFault(n *node, fault string, inject func(w *workload)) (stalls []time.Duration) {
	cl.t.Helper()
	// These clients connect to the other nodes, so the fault does not orphan their locks.
	var affected, unaffected []*session
	for len(affected) < 8 || len(unaffected) < 8 {
		s := cl.newSessions(1, cl.nodesExcept(n)...)[0]
		if s.leader == n && len(affected) < 8 {
			affected = append(affected, s)
		} else if s.leader != n && len(unaffected) < 8 {
			unaffected = append(unaffected, s)
		}
	}
	w := cl.startWorkload(slices.Concat(withMaxStall(failoverTimeout, "the failed node", affected),
		withMaxStall(maxUnaffectedStall, "other nodes", unaffected), cl.newSessions(8, cl.nodes...))...)
	from := w.now()
	w.runFault(fmt.Sprint(n, " ", fault), func() {
		inject(w)
		cl.awaitBalanced(recoveryTimeout, cl.nodes...)
	})
	for _, s := range affected {
		stalls = append(stalls, s.longestStall(from, w.now()))
	}
	w.verify()
	return stalls
}

// Nodes are killed and restarted, with or without their data. Others are paused, as a virtual
// machine can be, and must not acknowledge requests from stale state when they resume.
func TestNodeFailure_KillAndPause(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	random := newRand()
	cl := startCluster(t, config{netns: true, php: true})
	var stalls []time.Duration
	for range shortOrLong(1, 6) {
		for _, wipeDisk := range []bool{false, true} {
			n := cl.nodes[random.IntN(3)]
			fault := fmt.Sprint("is killed, wipeDisk=", wipeDisk)
			stalls = append(stalls, cl.runFault(n, fault, func(w *workload) {
				n.Kill()
				w.awaitProgress(n)
				if wipeDisk {
					harness.Must(t, os.RemoveAll(n.dataDir()))
				}
				n.start()
			})...)
		}
	}
	slices.Sort(stalls)
	t.Logf("median failover time: %v", median(stalls).Round(ms))
	// Short mode has too few samples, and shares the machine with other suites.
	if limit := 2500 * ms; longMode && median(stalls) > limit {
		t.Errorf("median failover time exceeds %v", limit)
	}
	for _, pause := range shortOrLong([]time.Duration{1, 3}, []time.Duration{1, 3, 7, 40}) {
		n := cl.nodes[random.IntN(3)]
		cl.runFault(n, fmt.Sprintf("is paused for %d s", pause), func(w *workload) {
			n.Pause(t)
			w.runFor(pause * time.Second)
			n.Resume()
		})
	}
}

func TestNodeFailure_AllNodes(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	cl := startCluster(t, config{netns: true, php: true})
	w := cl.startWorkload(withMaxStall(recoveryTimeout, "all nodes", cl.newSessions(16, cl.nodes...))...)
	for range shortOrLong(1, 10) {
		w.runFault("all nodes are killed", func() {
			for _, n := range cl.nodes {
				n.Signal(syscall.SIGKILL)
			}
			for _, n := range cl.nodes {
				n.Wait()
				n.start()
			}
			cl.awaitBalanced(recoveryTimeout, cl.nodes...)
		})
	}
	w.verify()
}

// Right after a restart, leadership has just moved and replicas are still catching up.
func TestNodeFailure_AfterPeerRestart(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	cl := startCluster(t, config{netns: true, php: true})
	w := cl.startWorkload(cl.newSessions(16, cl.nodes...)...)
	for i, n := range cl.nodes {
		next := cl.nodes[(i+1)%3]
		n.mustStop()
		n.start()
		n.callWithRetry("server.ping")
		next.Kill()
		next.start()
		cl.awaitBalanced(waitTimeout, cl.nodes...)
	}
	w.awaitProgress()
	w.verify()
}

// A node is killed as soon as it gains leadership of a group: first in a failover, then after its
// own restart. The other two nodes must serve all keys.
func TestNodeFailure_AfterLeaderChange(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	cl := startCluster(t, config{netns: true, php: true})
	// Store more data than a new leader can transfer before it is killed.
	cl.seedSessions(shortOrLong(10_000, 100_000))
	w := cl.startWorkload(withMaxStall(2*failoverTimeout, "all nodes", cl.newSessions(16, cl.nodes...))...)
	for i := range shortOrLong(1, 6) {
		old := cl.nodes[i%3]
		w.runFault("a leader and its successor are killed", func() {
			next := cl.killLeader(old)
			next.Kill()
			old.start()
			w.awaitProgress(next)
			next.start()
			next.awaitMetricAbove(groupsLedMetric, 0)
			next.Kill()
			w.awaitProgress(next)
			next.start()
			cl.awaitBalanced(recoveryTimeout, cl.nodes...)
		})
	}
	w.verify()
}

// killLeader kills a node and returns the first node that takes over one of its groups.
func (cl *cluster) killLeader(old *node) (next *node) {
	cl.t.Helper()
	led := make(map[*node]float64)
	for _, n := range cl.nodesExcept(old) {
		led[n] = n.Metric(groupsLedMetric)
	}
	old.Kill()
	harness.Eventually(cl.t, waitTimeout, "another node takes over", func() (bool, string) {
		for next = range led {
			if next.Metric(groupsLedMetric) > led[next] {
				return true, ""
			}
		}
		return false, fmt.Sprint("groups led before the kill: ", led)
	})
	return next
}

// A node is killed while a rejoining node is still receiving snapshots, which leaves a single
// up-to-date replica. The two live nodes must serve all keys.
func TestNodeFailure_DuringSnapshotTransfer(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	cl := startCluster(t, config{netns: true, php: true})
	rejoined, killed, upToDate := cl.nodes[0], cl.nodes[1], cl.nodes[2]
	// A group has no quorum until its snapshot is installed, so the bound includes the transfer.
	w := cl.startWorkload(withMaxStall(waitTimeout, "all nodes", cl.newSessions(16, cl.nodes...))...)
	rejoined.mustStop()
	// Short mode repeats its writes to force log compaction. Otherwise no snapshot would be needed.
	numSessions, size, repeats := shortOrLong(8, 768), shortOrLong(2<<20, 512<<10), shortOrLong(4, 1)
	data := make([]byte, size)
	rand.Read(data) // incompressible
	for i := range numSessions * repeats {
		upToDate.callWithRetry("session.commit", "id", fmt.Sprint("missed", i%numSessions), "data", data,
			"ttl_ms", 3_600_000)
	}
	const storedBytes = "coatcheck_memory_bytes"
	endThrottle := rejoined.throttle(numSessions * size / 5) // the transfer takes at least 5 s
	rejoined.start()
	rejoined.awaitMetricAbove(storedBytes, float64(numSessions*size/10))
	w.runFault("a node is killed during a snapshot transfer", func() {
		killed.Kill()
		received := int(rejoined.Metric(storedBytes))
		t.Logf("%s had received %d of %d MiB", rejoined, received>>20, numSessions*size>>20)
		if received >= numSessions*size {
			t.Error("the snapshot transfer completed before the kill")
		}
		endThrottle()
	}, killed)
	for i := range numSessions {
		opened := rejoined.callWithRetry("session.open", "id", fmt.Sprint("missed", i))
		if fmt.Sprintf("%s", harness.Field(t, opened, "data")) != string(data) {
			t.Fatalf("session %d of %d is lost or corrupt", i, numSessions)
		}
	}
	rejoined.awaitMetricAbove("coatcheck_cluster_snapshots_installed_total", 0)
	killed.start()
	cl.awaitBalanced(waitTimeout, cl.nodes...)
	w.awaitProgress()
	w.verify()
}

// The other nodes take over from a node with a full disk, which recovers once space is freed.
func TestDiskFull_FailsOverAndRecovers(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	cl := startCluster(t, config{beforeStart: func(n *node) {
		if n.index == 1 {
			n.mountSmallDisk(24 << 20)
		}
	}})
	w := cl.startWorkload(withMaxStall(failoverTimeout, "all nodes", cl.newSessions(16, cl.nodes...))...)
	ballast := filepath.Join(cl.nodes[1].dataDir(), "ballast")
	w.runFault("a disk is full", func() {
		err := os.WriteFile(ballast, make([]byte, 24<<20), 0o600)
		if !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("the disk is not full: %v", err)
		}
		w.runFor(shortOrLong(5*time.Second, 30*time.Second))
	})
	harness.Must(t, os.Remove(ballast))
	cl.awaitBalanced(waitTimeout, cl.nodes...)
	w.awaitProgress()
	w.verify()
}

// A flood fills the disks of all servers, which then restart. Even the removal of expired sessions
// needs space in the log of a quorum.
func TestDiskFull_AllServersRecoverAfterExpiry(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	const diskBytes = 8 << 20
	cl := startCluster(t, config{beforeStart: func(n *node) {
		n.Env = append(n.Env, "COATCHECK_MEMORY_LIMIT=0")
		n.mountSmallDisk(diskBytes)
	}})
	first := cl.nodes[0]
	first.callWithRetry("session.import", "id", "stays", "data", []byte("kept"), "ttl_ms", 3_600_000)
	data := make([]byte, 32<<10)
	var err error
	for i := 0; err == nil; i++ {
		_, err = first.Call("session.import", "id", fmt.Sprint("bot", i), "data", data, "ttl_ms", 20_000)
	}
	// Writes fail as soon as two disks are full, so the third may have room until it gets its ballast.
	harness.Eventually(t, waitTimeout, "the disks of a quorum are full", func() (bool, string) {
		full := 0
		for _, n := range cl.nodes {
			if strings.Contains(n.Log(), "no space left on device") {
				full++
			}
		}
		return full > len(cl.nodes)/2, fmt.Sprintf("%d are full, and the flood ended with: %v", full, err)
	})
	for _, n := range cl.nodes {
		n.Kill()
		err := os.WriteFile(filepath.Join(n.dataDir(), "ballast"), make([]byte, diskBytes), 0o600)
		if !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("the disk is not full: %v", err)
		}
	}
	for _, n := range cl.nodes {
		n.start()
	}
	for _, n := range cl.nodes {
		// If a server's reserve did not fit, the ballast has taken a quarter of its disk.
		ballast, err := os.Stat(filepath.Join(n.dataDir(), "ballast"))
		harness.Must(t, err)
		const maxUsedBytes = diskBytes * 3 / 8 // less than the flood's sessions take
		n.awaitMetricAbove("coatcheck_journal_disk_free_bytes", float64(diskBytes-maxUsedBytes-ballast.Size()))
	}
	cl.awaitBalanced(waitTimeout, cl.nodes...)
	first.callWithRetry("session.commit", "id", "new", "data", data, "ttl_ms", 3_600_000)
	if got := harness.Field(t, first.callWithRetry("session.open", "id", "stays"), "data"); fmt.Sprintf("%s", got) != "kept" {
		t.Errorf("the session holds %q", got)
	}
}

// Every fsync on one node takes 3 s while another node restarts, so the quorum temporarily depends
// on the slow disk. Before and after the restart, all nodes must serve all keys.
func TestSlowDisk_DuringPeerRestart(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	cl := startCluster(t, config{})
	w := cl.startWorkload(withMaxStall(recoveryTimeout, "all nodes", cl.newSessions(16, cl.nodes...))...)
	for i := range shortOrLong(1, 3) {
		slow, restarted := cl.nodes[i], cl.nodes[(i+1)%3]
		var strace *harness.Process
		w.runFault(fmt.Sprint(slow, " is slow"), func() { strace = slow.delayFsync(3 * time.Second) })
		w.runFault(fmt.Sprint(restarted, " restarts"), func() {
			restarted.mustStop()
			restarted.start()
			restarted.awaitMetricAbove(groupsLedMetric, 0)
			w.runFor(shortOrLong(0, 15*time.Second))
		})
		strace.Stop()
	}
	w.verify()
}

// delayFsync delays each fsync of the daemon, until the returned process exits. It returns
// after the first delayed call.
func (n *node) delayFsync(delay time.Duration) *harness.Process {
	t := n.cluster.t
	t.Helper()
	// The daemon waits for strace at every system call, so strace needs the daemon's priority.
	command := append(priorityCommand(), check.RequireProgram(t, "strace"),
		"-f", "-p", fmt.Sprint(n.PID()), "-e", "signal=none", "-e", "trace=fsync,fdatasync",
		"-e", fmt.Sprintf("inject=fsync,fdatasync:delay_enter=%dms", delay.Milliseconds()))
	p := harness.StartProcess(t, n.Path("strace.log"), exec.Command(command[0], command[1:]...))
	harness.Eventually(t, waitTimeout, "an fsync is delayed", func() (bool, string) {
		n.MustBeRunning()
		if !p.Running() {
			check.SkipUnlessCI(t, "strace cannot attach to the daemon: "+p.Tail())
		}
		return strings.Contains(p.Log(), "(DELAYED)"), p.Tail()
	})
	return p
}

// Links fail between nodes that remain reachable through others. Every node must still serve every
// key by relaying requests. Then a node is killed.
func TestPartition_Partial(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	for size, links := range map[int][][2]int{
		3: {{0, 1}},
		5: {{0, 2}, {1, 3}, {2, 4}, {3, 0}, {4, 1}}, // the remaining links form a ring
	} {
		t.Run(fmt.Sprint(size, " nodes"), func(t *testing.T) {
			t.Parallel()
			cl := startCluster(t, config{servers: size, netns: true, php: true})
			w := cl.startWorkload(withMaxStall(failoverTimeout, "all nodes", cl.newSessions(24, cl.nodes...))...)
			w.runFault("partial partition", func() {
				for _, link := range links {
					partition([]*node{cl.nodes[link[0]]}, []*node{cl.nodes[link[1]]}, true, true)
				}
				w.runFor(shortOrLong(8*time.Second, 30*time.Second))
			})
			killed := cl.nodes[newRand().IntN(len(cl.nodes))]
			killed.Kill()
			w.runFor(2 * time.Second)
			cl.heal()
			w.awaitProgress(killed) // recovery must not depend on the killed node's data
			killed.start()
			cl.awaitBalanced(waitTimeout, cl.nodes...)
			w.awaitProgress()
			w.verify()
		})
	}
}

func TestPartition_Minority(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	type testCase struct {
		size, minoritySize int
		oneWay             bool
		duration           time.Duration
	}
	cases := []testCase{{3, 1, false, 5 * time.Second}, {5, 2, true, 5 * time.Second}}
	if longMode {
		cases = append(cases, testCase{3, 1, true, 5 * time.Second},
			testCase{5, 2, false, 5 * time.Second})
		for _, tc := range cases[:4] {
			tc.duration = time.Minute
			cases = append(cases, tc)
		}
	}
	random := newRand()
	for _, tc := range cases {
		dropInbound := !tc.oneWay || random.IntN(2) == 0
		dropOutbound := !tc.oneWay || !dropInbound
		name := fmt.Sprintf("%d of %d for %v, dropInbound=%v, dropOutbound=%v", tc.minoritySize, tc.size, tc.duration, dropInbound, dropOutbound)
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cl := startCluster(t, config{servers: tc.size, netns: true, php: true})
			minority, majority := cl.nodes[:tc.minoritySize], cl.nodes[tc.minoritySize:]
			const limit = 15 * time.Second
			maxStall := limit
			if tc.minoritySize > 1 { // a group may have lost two of its three voters
				maxStall += tc.duration
			}
			majoritySessions := withMaxStall(maxStall, "the majority side", cl.newSessions(12, majority...))
			// Every group has a quorum on one of the two sides.
			sharedSessions := withMaxStall(limit, "both sides", cl.newSessions(12, cl.nodes...))
			w := cl.startWorkload(append(sharedSessions, majoritySessions...)...)
			w.runFault("minority partition", func() {
				partition(minority, majority, dropInbound, dropOutbound)
				w.runFor(tc.duration)
				cl.heal()
				cl.awaitBalanced(recoveryTimeout, cl.nodes...)
			})
			w.verify()
		})
	}
}
