package replica

import (
	"flag"
	"fmt"
	"runtime"
	"slices"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

var scaleAll = flag.Bool("scale", false, "simulate up to 100 nodes")

// TestScale produces the figures in docs/internals/scale.md. Leaders and replicas must be balanced,
// and adding nodes must reduce the load on the busiest one.
func TestScale(t *testing.T) {
	sizes := []int{3, 10}
	if *scaleAll {
		sizes = append(sizes, 30, 100)
	}
	busiestOfThree := 0
	for _, n := range sizes {
		empty := heapSize()
		sim := newSimulation(t, 1, n)
		sim.awaitConvergence()
		sim.advance(5000)
		packets := sim.packets
		bytes := sim.bytes
		sim.advance(5000)
		t.Logf("%d nodes, idle cost per node: %d packets/s, %d KiB/s, %d KiB of memory",
			n, (sim.packets-packets)/5/n, (sim.bytes-bytes)/5/n>>10, (heapSize()-empty)/n>>10)

		leaders := sim.leaderCounts()
		replicas := sim.replicaCounts()
		t.Logf("  per node: %d to %d leaders, %d to %d replicas",
			slices.Min(leaders), slices.Max(leaders), slices.Min(replicas), slices.Max(replicas))
		if slices.Max(leaders)-slices.Min(leaders) > 1 || slices.Max(replicas)-slices.Min(replicas) > 2 {
			t.Errorf("unbalanced placement: leaders %v, replicas %v", leaders, replicas)
		}

		busiest := sim.measurePeakTraffic()
		busiestOfThree = max(busiestOfThree, busiest)
		growth := float64(busiestOfThree) / float64(busiest)
		t.Logf("  write capacity at equal peak traffic: %.1f times that of three nodes", growth)
		if n > 3 && growth < 2 {
			t.Error("write capacity is less than twice that of three nodes")
		}

		lost := slices.Index(leaders, slices.Max(leaders))
		t.Logf("  removing a node with %d replicas created %d replicas",
			replicas[lost], sim.removeNode(sim.nodes[lost]))
	}
}

func heapSize() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// measurePeakTraffic writes through all nodes and returns the bytes sent and received by the
// busiest.
func (sim *simulation) measurePeakTraffic() (bytes int) {
	for _, node := range sim.nodes {
		node.traffic = 0
	}
	remaining := 6000
	for n := range remaining {
		sim.nodes[n%len(sim.nodes)].sendRequest(setnx(fmt.Append(nil, n), 4<<10), func(r command.Result, _ error) {
			if r.Applied {
				remaining--
			}
		})
		sim.advance(int64(n % 10 / 9))
	}
	sim.advance(200)
	if remaining > 0 {
		sim.t.Errorf("%d writes failed", remaining)
	}
	for _, node := range sim.nodes {
		bytes = max(bytes, node.traffic)
	}
	return bytes
}

// removeNode kills and forgets a node. It returns the number of replicas created as a result.
func (sim *simulation) removeNode(lost *simNode) (created int) {
	var before [Groups][]uint64
	for n := range before {
		before[n] = replicasOf(lost.engine.confs[n])
	}
	lost.kill()
	lost.removed = true
	sim.advance(20_000)
	sim.awaitConvergence()
	for n := range before {
		for _, id := range replicasOf(sim.randomNode().engine.confs[n]) {
			if !slices.Contains(before[n], id) {
				created++
			}
		}
	}
	return created
}

func (sim *simulation) replicaCounts() (all []int) {
	for _, node := range sim.nodes {
		all = append(all, node.engine.countGroups((*group).isConfigured))
	}
	return all
}
