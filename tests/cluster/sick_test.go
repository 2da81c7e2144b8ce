package cluster

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/cachecheck"
	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const defaultProbation = 30 * time.Second

// serverFault starts a failure of a server, and returns the function that ends it.
type serverFault func(n *node) (repair func())

var serverFaults = map[string]serverFault{
	"killed": func(n *node) func() {
		n.Kill()
		return n.start
	},
	"paused": func(n *node) func() {
		n.Pause(n.cluster.t)
		return n.Resume
	},
	"cut off": func(n *node) func() {
		partition([]*node{n}, n.cluster.nodesExcept(n), true, true)
		return n.heal
	},
	"congested":        func(n *node) func() { return n.congest(1500 * ms) },
	"mildly congested": func(n *node) func() { return n.congest(300 * ms) },
}

// congest fills the node's link with a download, as a backup does. Packets then wait in a queue of
// the given length, but few are lost.
func (n *node) congest(queue time.Duration) (undo func()) {
	t := n.cluster.t
	bridge, port := n.cluster.bridge, fmt.Sprintf("dev port%d root", n.index)
	if _, err := bridge.tryRun(fmt.Sprintf("tc qdisc add %s tbf rate 8mbit burst 16k latency %dms", port, queue.Milliseconds())); err != nil {
		check.SkipUnlessCI(t, "traffic shaping is unavailable: "+err.Error())
	}
	l, err := openSocketInNetns(n, net.Listen, n.address+":0")
	harness.Must(t, err)
	var conns []net.Conn
	var copies sync.WaitGroup
	for range 8 {
		sender, err := openSocketInNetns(n.cluster.agents[0], net.Dial, l.Addr().String())
		harness.Must(t, err)
		receiver, err := l.Accept()
		harness.Must(t, err)
		conns = append(conns, sender, receiver)
	}
	for pair := range slices.Chunk(conns, 2) {
		copies.Go(func() {
			for chunk, err := make([]byte, 64<<10), error(nil); err == nil; {
				_, err = pair[0].Write(chunk)
			}
		})
		copies.Go(func() { _, _ = io.Copy(io.Discard, pair[1]) }) // ends when the connection is closed
	}
	return func() {
		for _, c := range conns {
			_ = c.(*net.TCPConn).SetLinger(0) // discards the unsent data
			c.Close()
		}
		l.Close()
		copies.Wait()
		bridge.run("tc qdisc del " + port)
	}
}

// A server fails for 3 s in every 9. Only the first failure may cost the site a failover.
func TestProbation_SickServerStallsTheSiteOnce(t *testing.T) {
	check.Slow(t)
	for name, fault := range serverFaults {
		t.Run(name, func(t *testing.T) {
			if name != "mildly congested" { // each fault takes a minute, and this one is the hardest to detect
				check.Exhaustive(t)
			}
			cl := startCluster(t, config{
				agents: 2, netns: true, php: true, probation: defaultProbation,
				// A stall of the host's disk would put the healthy servers on probation too.
				beforeStart: func(n *node) { n.mountSmallDisk(256 << 20) },
			})
			sick, healthy := cl.servers[0], cl.servers[1:]
			w := cl.startSite(failoverTimeout)
			lapse := func() {
				repair := fault(sick)
				w.runFor(3 * time.Second)
				repair()
				w.runFor(6 * time.Second)
			}
			w.runFault("the first failure", lapse)
			countElections := func() float64 {
				const metric = "coatcheck_cluster_elections_total"
				return healthy[0].Metric(metric) + healthy[1].Metric(metric)
			}
			elections := countElections()
			w.runWithoutFailures("three more failures", func() {
				for range 3 {
					lapse()
					if led := sick.Metric(groupsLedMetric); led != 0 {
						t.Errorf("the sick server leads %v groups", led)
					}
				}
			})
			if more := countElections() - elections; more != 0 {
				t.Errorf("the later failures caused %v elections", more)
			}
			cl.awaitBalanced(defaultProbation+recoveryTimeout, cl.nodes...)
			w.verify()
		})
	}
}

// An agent with a near cache is paused for 400 ms in every 2 s.
func TestProbation_StutteringAgentStopsDelayingWrites(t *testing.T) {
	check.Slow(t)
	const (
		pause            = 400 * ms
		maxPauses        = 20
		probationsMetric = "coatcheck_cluster_near_cache_probations_total"
		waitMetric       = "coatcheck_cluster_invalidation_wait_seconds"
	)
	cl := startCluster(t, config{agents: 2, probation: defaultProbation, beforeStart: func(n *node) {
		n.Env = append(n.Env, "COATCHECK_CLUSTER_NAME="+n.name)
	}})
	stuttering, writer := cl.agents[0], cl.agents[1]
	for _, n := range cl.agents {
		n.pool = harness.StartPool(t, n.Dir, harness.PoolConfig{Workers: cachecheck.Workers, Ini: n.SessionIni()})
	}
	pools := []*harness.Pool{stuttering.pool, writer.pool}
	w := cachecheck.Start(t, cachecheck.Config{Pools: pools, Keys: cl.keysOfEachLeader(1), WriteInterval: time.Hour, TTL: time.Hour})
	w.WriteAll(writer.pool)
	w.AwaitHits(pools...)
	// Each server notices the agent by itself, and a flush involves all of them.
	flushDuringPause := func() time.Duration {
		stuttering.Pause(t)
		resumed := make(chan struct{})
		time.AfterFunc(pause, func() {
			stuttering.Resume()
			close(resumed)
		})
		start := time.Now()
		w.Flush(writer.pool)
		latency := time.Since(start).Round(ms)
		<-resumed
		w.WriteAll(writer.pool)
		w.AwaitHits(writer.pool) // takes over a second, in which the other agent can cache the keys too
		return latency
	}
	grantsLeases := func(server *node) bool { return server.Metric(probationsMetric) == 0 }

	flushDuringPause()
	for _, server := range cl.servers {
		if !grantsLeases(server) {
			t.Fatalf("%s began a probation after one pause", server)
		}
	}
	pauses := 1
	for ; slices.ContainsFunc(cl.servers, grantsLeases); pauses++ {
		if pauses == maxPauses {
			t.Fatalf("the agent is not on probation after %d pauses", pauses)
		}
		flushDuringPause()
	}
	t.Logf("all servers began a probation within %d pauses", pauses)
	latencies := []time.Duration{flushDuringPause(), flushDuringPause(), flushDuringPause()}
	if median(slices.Sorted(slices.Values(latencies))) > pause/2 {
		t.Errorf("writes took %v, want them to stop waiting for the agent", latencies)
	}
	w.Verify(pauses)

	for _, server := range cl.servers {
		server.AwaitLog(`msg="cache writes are waiting for a node to invalidate its near cache" node=` + stuttering.name)
		server.AwaitLog(`msg="node is on probation, and reads without its near cache" node=` + stuttering.name)
		if server.Metric(waitMetric+"_count") <= server.Metric(waitMetric+`_bucket{le="0.1"}`) {
			t.Errorf("%s has measured no long wait for an invalidation", server)
		}
	}
}

func TestDiskFull_OfOneServerEvictsNothing(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	const sessions, diskBytes = 2000, 24 << 20
	cl := startCluster(t, config{agents: 1, probation: defaultProbation, beforeStart: func(n *node) {
		n.Env = append(n.Env, "COATCHECK_MEMORY_LIMIT=64MiB")
		if n.index == 0 {
			n.mountSmallDisk(diskBytes)
		}
	}})
	sick, agent := cl.servers[0], cl.agents[0]
	ballast := filepath.Join(sick.dataDir(), "ballast")
	for i := range sessions {
		if i == sessions/2 {
			if err := os.WriteFile(ballast, make([]byte, diskBytes), 0o600); !errors.Is(err, syscall.ENOSPC) {
				t.Fatalf("the disk is not full: %v", err)
			}
		}
		agent.MustCall("session.commit", "id", fmt.Sprint(i), "data", make([]byte, 4<<10), "ttl_ms", 3_600_000)
	}
	sick.AwaitMetric(groupsLedMetric, 0)
	harness.Must(t, os.Remove(ballast))
	for _, n := range cl.servers {
		n.AwaitMetric("coatcheck_sessions", sessions)
	}
}

// BenchmarkFailover prints the longest session cycle through an agent when one server fails.
func BenchmarkFailover(b *testing.B) {
	cl := startCluster(b, config{agents: 1, netns: true})
	for _, name := range []string{"killed", "paused", "cut off", "congested", "mildly congested"} {
		var longest []time.Duration
		for _, sick := range cl.servers {
			longest = append(longest, measureLongestCycle(b, cl.agents[0], func() {
				repair := serverFaults[name](sick)
				time.Sleep(5 * time.Second) // the measurement itself
				repair()
			}).Round(ms))
			cl.awaitBalanced(waitTimeout, cl.nodes...)
		}
		fmt.Printf("%s: longest cycle %v\n", name, longest)
	}
}

// measureLongestCycle runs locked cycles on a session of every group for the duration of run.
func measureLongestCycle(b *testing.B, agent *node, run func()) time.Duration {
	longest := make([]time.Duration, numGroups)
	done := make(chan struct{})
	var clients sync.WaitGroup
	for group := range numGroups {
		c, id := agent.Dial("s"), keyOfGroup(group)
		clients.Go(func() {
			for {
				select {
				case <-done:
					return
				case <-time.After(50 * ms):
				}
				start, token := time.Now(), randomHex()
				opened, err := c.Call(b.Context(), "session.open", harness.Params("id", id, "token", token, "wait_ms", 30_000))
				if err == nil {
					_, err = c.Call(b.Context(), "session.commit", harness.Params("id", id, "token", token, "data", token,
						"fencing_token", harness.Field(b, opened, "fencing_token"), "ttl_ms", 60_000, "release", true))
				}
				if err != nil {
					b.Errorf("a cycle failed: %v", err)
				}
				longest[group] = max(longest[group], time.Since(start))
			}
		})
	}
	run()
	close(done)
	clients.Wait()
	return slices.Max(longest)
}

// mountSmallDisk puts the data directory of a node that has not started on a tmpfs.
func (n *node) mountSmallDisk(bytes int) {
	t := n.cluster.t
	if err := syscall.Mount("tmpfs", n.dataDir(), "tmpfs", 0, fmt.Sprint("size=", bytes)); err != nil {
		check.SkipUnlessCI(t, fmt.Sprint("cannot mount a tmpfs: ", err))
	}
	t.Cleanup(func() { syscall.Unmount(n.dataDir(), syscall.MNT_DETACH) })
}
