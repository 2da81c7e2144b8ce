package replica

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// advanceCheckingLeases advances time and fails the test if two nodes hold a lease on the same
// group.
func (sim *simulation) advanceCheckingLeases(ms int64) {
	sim.t.Helper()
	for range ms / 20 {
		sim.advance(20)
		for n := range Groups {
			var leaders []int
			for _, node := range sim.nodes {
				if node.engine == nil {
					continue
				}
				l := node.engine.groups[n].leadership.Load()
				if l != nil && !l.closed.Load() && node.clock() < l.leaseExpiry.Load() {
					leaders = append(leaders, node.index)
				}
			}
			if len(leaders) > 1 {
				sim.t.Fatalf("nodes %v all hold a lease on group %d\n%s", leaders, n, sim.logTail())
			}
		}
	}
}

const probeKeys = 200

// requireKeyCounts runs SET NX on probeKeys keys across all groups, and checks how many were
// created and how many already existed. Failed requests count as neither.
func (node *simNode) requireKeyCounts(prefix string, created, existing int) {
	node.sim.t.Helper()
	got := make(map[bool]int)
	for n := range probeKeys {
		c := &command.Set{
			Header: command.ForKey(simKeyspace, fmt.Append(nil, prefix, n)), If: command.IfAbsent,
		}
		node.sendWithRetry(c, 10, func(r command.Result, err error) {
			if err == nil {
				got[r.Applied]++
			}
		})
	}
	node.sim.advance(1000)
	if got[true] != created || got[false] != existing {
		node.sim.t.Fatalf("node %d: %d keys created and %d existing, want %d and %d\n%s",
			node.index, got[true], got[false], created, existing, node.sim.logTail())
	}
}

// requireMemberCount checks the number of members that each running node reports.
func (sim *simulation) requireMemberCount(n int) {
	sim.t.Helper()
	for _, node := range sim.nodes {
		if node.engine != nil && len(node.engine.Status().Nodes) != n {
			sim.t.Fatalf("node %d lists %+v, want %d members", node.index, node.engine.Status().Nodes, n)
		}
	}
}

// requirePrimary returns the node that leads all groups.
func (sim *simulation) requirePrimary() *simNode {
	sim.t.Helper()
	i := slices.Index(sim.leaderCounts(), Groups)
	if i < 0 {
		sim.t.Fatalf("no node leads all groups: %v", sim.leaderCounts())
	}
	return sim.nodes[i]
}

// newPopulatedSimulation returns a converged cluster that contains the probe keys with prefix
// "old".
func newPopulatedSimulation(t *testing.T, seed uint64, nodes int) *simulation {
	sim := newSimulation(t, seed, nodes)
	sim.awaitConvergence()
	sim.advance(2000)
	sim.nodes[0].requireKeyCounts("old", probeKeys, 0)
	return sim
}

func TestForget_SurvivesRestart(t *testing.T) {
	for _, size := range []int{3, 5} {
		sim := newPopulatedSimulation(t, 1, size)
		sim.nodes[0].kill()
		sim.advance(5000)
		sim.requireMemberCount(size)
		sim.nodes[1].engine.Forget(sim.nodes[0].id, false)
		sim.advance(5000)
		sim.requireMemberCount(size - 1)
		for _, node := range sim.nodes[1:] {
			node.kill()
			node.start()
		}
		sim.advance(20_000)
		sim.requireMemberCount(size - 1)
		if size == 3 {
			sim.requirePrimary()
		}
		sim.nodes[0].start() // the forgotten node returns
		sim.advanceCheckingLeases(15_000)
		sim.awaitConvergence()
		sim.requireMemberCount(size)
		sim.nodes[0].requireKeyCounts("old", 0, probeKeys)
	}
}

func TestPlacement_ReplacesWipedNodePromptly(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	node := sim.nodes[0]
	node.kill()
	node.replaceDisk()
	node.start()
	start := sim.now
	sim.awaitConvergence()
	if elapsed := sim.now - start; elapsed >= rebalanceDelayTicks*Tick.Milliseconds() {
		t.Errorf("replacement took %d ms", elapsed)
	}
	sim.advance(1000)
	sim.requireMemberCount(3)
}

func TestPlacement_ReplacingVoterRequiresSpareNode(t *testing.T) {
	for _, size := range []int{3, 4} {
		sim := newPopulatedSimulation(t, 1, size)
		sim.nodes[0].kill()
		sim.advance(15_000)
		sim.requireMemberCount(size)
		for _, node := range sim.nodes[1:] {
			node.engine.peer(sim.nodes[0].id).lastContactTick -= replaceVoterTicks
		}
		sim.advance(10_000)
		sim.requireMemberCount(3)
	}
}

func TestForcedRecovery_OneLeaderPerGroup(t *testing.T) {
	for _, c := range []struct{ nodes, dead int }{{3, 1}, {3, 2}, {5, 2}, {5, 3}} {
		for seed := range uint64(2) {
			t.Run(fmt.Sprint(c, seed), func(t *testing.T) {
				sim := newPopulatedSimulation(t, seed, c.nodes)
				survivors := sim.nodes[c.dead:]
				surviving := 0
				for n := range probeKeys {
					n := membership.GroupOfKey(fmt.Append(nil, "old", n))
					if slices.ContainsFunc(survivors, func(node *simNode) bool {
						return node.engine.groups[n].isConfigured()
					}) {
						surviving++
					}
				}
				for i, node := range sim.nodes {
					if i < c.dead {
						node.kill()
					} else if seed%2 == 1 { // after a restart, a node knows only its own groups
						node.kill()
						node.start()
					}
				}
				for i, node := range sim.nodes[:c.dead] {
					sim.advanceCheckingLeases(4000)
					survivors[i%len(survivors)].engine.Forget(node.id, true)
				}
				sim.advanceCheckingLeases(20_000)
				sim.requireMemberCount(len(survivors))
				survivors[0].requireKeyCounts("old", probeKeys-surviving, surviving)
				if diff := sim.diffReplicas(); diff != "" {
					t.Error(diff)
				}
			})
		}
	}
}

func TestForcedRecovery_WaitsForUnreachableMember(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 5)
	for i := range 4 {
		sim.blockedLinks[[2]int{i, 4}] = true
		sim.blockedLinks[[2]int{4, i}] = true
	}
	sim.nodes[0].kill()
	sim.nodes[1].kill()
	sim.advance(3000)
	for _, node := range sim.nodes[2:] {
		node.engine.Forget(sim.nodes[0].id, true)
		node.engine.Forget(sim.nodes[1].id, true)
	}
	sim.advanceCheckingLeases(10_000)
	if n := sim.leaderCounts()[4]; n > 0 {
		t.Errorf("partitioned node leads %d groups, want 0", n)
	}
	clear(sim.blockedLinks)
	sim.advanceCheckingLeases(20_000)
	sim.nodes[4].requireKeyCounts("old", 0, probeKeys)
}

func TestTwoNodes_PrimaryLeadsAllGroups(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 2)
	primary := sim.requirePrimary()
	follower := sim.nodes[1-primary.index]
	replica := follower.engine.groups[0].replicaID
	follower.kill()
	primary.requireKeyCounts("alone", probeKeys, 0)
	sim.advance(15_000)
	sim.requireMemberCount(2)
	follower.start()
	sim.awaitConvergence()
	if follower.engine.groups[0].replicaID != replica {
		t.Error("follower lost its replica in a restart")
	}
	primary.kill()
	sim.advance(15_000)
	follower.requireKeyCounts("alone", 0, 0)
	primary.start()
	sim.advance(3000)
	follower.requireKeyCounts("alone", 0, probeKeys)
	for _, id := range []uint64{primary.id - 256, primary.id + 256} {
		follower.kill()
		follower.replaceDisk()
		follower.id = id
		follower.start()
		sim.advance(15_000)
		if sim.requirePrimary() != primary {
			t.Fatal("replacement follower became the primary")
		}
	}
	e := primary.engine
	e.post(func() {
		e.draining = true
		e.leaving = true
	})
	sim.advanceCheckingLeases(10_000)
	if err := e.checkNoReplicas(); err != nil {
		t.Fatal(err)
	}
	e.Resume()
	sim.advanceCheckingLeases(15_000)
	if sim.requirePrimary() != follower {
		t.Error("primary did not change after leaving and rejoining")
	}
	primary.requireKeyCounts("old", 0, probeKeys)
}

func TestTwoNodes_ForcedFailover(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 2)
	primary := sim.requirePrimary()
	follower := sim.nodes[1-primary.index]
	follower.engine.groups[0].needsSnapshot = true // a stuck snapshot must not block recovery
	primary.kill()
	sim.advance(1000)
	follower.engine.Forget(primary.id, false)
	sim.advance(5000)
	follower.requireKeyCounts("old", 0, 0)
	follower.engine.Forget(primary.id, true)
	sim.advance(4000)
	follower.requireKeyCounts("old", 0, probeKeys)
	follower.requireKeyCounts("new", probeKeys, 0)
	follower.kill()
	follower.start()
	sim.advance(3000)
	follower.requireKeyCounts("old", 0, probeKeys)
	primary.start() // with its old data, which the documentation warns against
	sim.advance(2000)
	sim.advanceCheckingLeases(15_000)
	sim.awaitConvergence()
	primary.requireKeyCounts("new", 0, probeKeys)
	if diff := sim.diffReplicas(); diff != "" || sim.requirePrimary() != follower {
		t.Errorf("leader counts %v; %s", sim.leaderCounts(), diff)
	}
}

func TestTwoNodes_MutualExclusion(t *testing.T) {
	names := []string{"kill", "pause", "link failure", "one-way link failure", "isolate", "packet loss"}
	faults := slices.DeleteFunc(slices.Clone(simFaults), func(f fault) bool {
		return !slices.Contains(names, f.name)
	})
	for seed := *firstSeed; seed < *firstSeed+uint64(*seeds); seed++ {
		sim := newPopulatedSimulation(t, seed, 2)
		primary := sim.requirePrimary()
		if violations := sim.runHistory(30_000, faults); len(violations) > 0 || sim.requirePrimary() != primary {
			t.Errorf("seed %d: leader counts %v; %.500s", seed, sim.leaderCounts(), fmt.Sprint(violations))
		}
	}
}

// The replacement nodes start before the recovery and have never seen the dead nodes.
func TestForcedRecovery_WithReplacementNodes(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	last := sim.nodes[0]
	for _, node := range sim.nodes[1:] {
		node.kill()
	}
	sim.advance(3000)
	for _, node := range sim.nodes[1:] {
		last.engine.Forget(node.id, true)
		node.replaceDisk()
		node.formerIDs = nil
		node.start()
	}
	sim.awaitConvergence()
	sim.nodes[1].requireKeyCounts("old", 0, probeKeys)
}

// New nodes bootstrap a second cluster while the first is down.
func TestClusterUUID_IsolatesClusters(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	first := sim.nodes
	for i, node := range first {
		node.kill()
		sim.addNode(3 + i)
	}
	sim.advance(5000)
	sim.nodes[3].requireKeyCounts("new", probeKeys, 0)
	for _, node := range first {
		node.start()
	}
	sim.advance(30_000)
	sim.requireMemberCount(3)
	sim.nodes[0].requireKeyCounts("old", 0, probeKeys)
	sim.nodes[3].requireKeyCounts("new", 0, probeKeys)
	if !strings.Contains(sim.log.String(), "belongs to another cluster") {
		t.Errorf("cluster mismatch was not logged:\n%s", sim.logTail())
	}
}

// Bootstrap must wait while two nodes have data from standalone operation.
func TestBootstrap_PreservesStandaloneData(t *testing.T) {
	sim := newSimulation(t, 1, 3)
	for _, node := range sim.nodes[:2] {
		node.store.Apply(setnx([]byte("k"), 1))
	}
	sim.advance(5000)
	if slices.Max(sim.leaderCounts()) > 0 || !strings.Contains(sim.log.String(), "multiple nodes have data") {
		t.Fatalf("want no leaders and a logged error; leader counts %v:\n%s", sim.leaderCounts(), sim.logTail())
	}
	sim.nodes[0].kill()
	sim.nodes[0].start() // without its data
	sim.assertReplicasEqual()
	if sim.mustExecute(sim.nodes[0], setnx([]byte("k"), 1)).Applied {
		t.Error("standalone data was lost")
	}
}

// In a power failure, the primary of two nodes loses entries that the follower has applied.
func TestFollower_DetectsLeaderLogLoss(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 2)
	node := sim.requirePrimary()
	synced := len(node.disk.records)
	node.requireKeyCounts("lost", probeKeys, 0)
	node.kill()
	node.disk.truncate(synced)
	node.unclean = true
	node.start()
	sim.advance(20_000)
	node.requireKeyCounts("new", probeKeys, 0)
	sim.assertReplicasEqual()
}

func TestRestore_RejectsJournalOfAnotherNode(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	e := New(Config{ID: sim.nodes[0].id, Store: store.New(store.Limits{})})
	if !slices.ContainsFunc(sim.nodes[1].disk.records, func(record []byte) bool { return e.Restore(record) != nil }) {
		t.Error("Restore accepted the journal of another node")
	}
}

// A node that leaves while two others are down must keep the voters that a quorum depends on.
func TestLeave_PreservesQuorum(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 4)
	sim.nodes[2].kill()
	sim.nodes[3].kill()
	sim.advance(5000)
	before := sim.leaderCounts()
	e := sim.nodes[0].engine
	e.post(func() {
		e.draining = true
		e.leaving = true
	})
	sim.advance(20_000)
	if after := sim.leaderCounts(); after[0]+after[1] != before[0]+before[1] {
		t.Errorf("leader counts changed from %v to %v", before, after)
	}
}
