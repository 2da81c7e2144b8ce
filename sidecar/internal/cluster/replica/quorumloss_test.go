package replica

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// loseDisks kills the servers and empties their disks.
func loseDisks(nodes ...*simNode) {
	for _, node := range nodes {
		node.kill()
		node.replaceDisk()
	}
}

func (sim *simulation) acceptDataLoss() (resumed int) {
	for _, node := range sim.nodes {
		if node.engine != nil {
			resumed += node.engine.AcceptDataLoss()
		}
	}
	return resumed
}

// newSimulationWithKeys returns a converged simulation in which every replica has the keys "k".
func newSimulationWithKeys(t *testing.T, seed uint64, servers int) *simulation {
	sim := newSimulation(t, seed, servers)
	sim.awaitConvergence()
	sim.nodes[0].requireKeyCounts("k", probeKeys, 0)
	return sim
}

func TestAcceptDataLoss_ResumesFromLastSurvivor(t *testing.T) {
	for seed := range uint64(3) {
		sim := newSimulationWithKeys(t, seed, 3)
		survivor := sim.nodes[seed]
		lost := slices.Delete(slices.Clone(sim.nodes), int(seed), int(seed)+1)
		loseDisks(lost...)
		survivor.losePower() // it forgets which entries are committed
		survivor.start()
		lost[0].start()
		sim.advance(20_000)
		if resumed := sim.acceptDataLoss(); resumed != 0 {
			t.Fatalf("%d groups resumed while a member was unreachable", resumed)
		}

		lost[1].start()
		sim.advance(20_000)
		status := lost[0].engine.Status()
		if server, _ := status.Server(survivor.name); !server.AwaitsOperator || len(status.Leaderless) != Groups {
			t.Fatalf("status = %+v, want all groups to await an operator", status)
		}
		for _, g := range status.Leaderless {
			if !g.QuorumLost || g.MostRecent != survivor.name || len(g.Intact) != 1 || len(g.Empty) != 2 {
				t.Fatalf("%+v, want data only on %s", g, survivor.name)
			}
		}
		if resumed := sim.acceptDataLoss() + sim.acceptDataLoss(); resumed != Groups {
			t.Fatalf("%d groups resumed, want %d", resumed, Groups)
		}
		sim.advance(int64(seed) * 50)
		if seed > 0 { // the new replicas are on its disk
			survivor.losePower()
			survivor.start()
		}
		sim.awaitConvergence()
		lost[0].requireKeyCounts("k", 0, probeKeys)
		sim.assertReplicasEqual()
	}
}

func TestAcceptDataLoss_PrefersMostRecentLog(t *testing.T) {
	for stale := range 2 {
		sim := newSimulation(t, 1, 5, func(sim *simulation) { sim.replicas = 5 })
		sim.awaitConvergence()
		sim.nodes[stale].kill()
		sim.advance(5000)
		sim.nodes[2].requireKeyCounts("k", probeKeys, 0)
		loseDisks(sim.nodes[2:]...)
		sim.advance(5000) // until then, the other survivor could still pass its entries on
		for _, node := range append(slices.Clone(sim.nodes[2:]), sim.nodes[stale]) {
			node.start()
		}
		sim.advance(10_000)
		if resumed := sim.nodes[stale].engine.AcceptDataLoss(); resumed != 0 {
			t.Errorf("%d groups resumed from the server that had missed writes", resumed)
		}
		sim.acceptDataLoss()
		sim.awaitConvergence()
		sim.nodes[stale].requireKeyCounts("k", 0, probeKeys)
		sim.assertReplicasEqual()
	}
}

// With more servers than replicas, some groups keep their quorum, and some lose every replica.
func TestAcceptDataLoss_AffectsOnlyGroupsWithoutQuorum(t *testing.T) {
	sim := newSimulationWithKeys(t, 1, 5)
	loseDisks(sim.nodes[2:]...)
	for _, node := range sim.nodes[2:] {
		node.start()
	}
	sim.advance(20_000)
	bySurvivors := make(map[int]int)
	for _, g := range sim.nodes[0].engine.Status().Leaderless {
		bySurvivors[len(g.Intact)]++
	}
	if len(bySurvivors) != 2 || bySurvivors[0] == 0 || bySurvivors[1] == 0 {
		t.Fatalf("leaderless groups by surviving replicas = %v, want some with 0 and some with 1", bySurvivors)
	}
	if resumed, want := sim.acceptDataLoss(), bySurvivors[0]+bySurvivors[1]; resumed != want || resumed == Groups {
		t.Errorf("%d groups resumed, want %d", resumed, want)
	}
	sim.awaitConvergence()
	sim.nodes[4].requireKeyCounts("new", probeKeys, 0)
	sim.assertReplicasEqual()
}

// The same bug could leave a gap in the log of every replica.
func TestRestore_KeepsReplicasWithGapInLog(t *testing.T) {
	for _, damaged := range []int{1, 3} {
		sim := newSimulationWithKeys(t, 1, 3)
		for _, node := range sim.nodes[:damaged] {
			for _, g := range node.engine.allGroups() {
				last := g.log.lastPosition()
				node.disk.Append(encodeWALEntry(g.index, &pb.Entry{Term: new(last.Term), Index: new(last.Index + 10)}))
			}
			node.disk.flushed = len(node.disk.records)
			node.kill()
		}
		for _, node := range sim.nodes[:damaged] {
			node.start()
		}
		sim.advance(20_000)
		if resumed, want := sim.acceptDataLoss(), Groups*(damaged/3); resumed != want {
			t.Errorf("%d damaged servers: %d groups resumed, want %d", damaged, resumed, want)
		}
		sim.awaitConvergence()
		sim.nodes[0].requireKeyCounts("k", 0, probeKeys)
	}
}

// After kill -9, the journal can end with records that are only in the page cache. They are synced
// before anything new is written, which a full disk can prevent.
func TestStart_AcknowledgesRestoredEntriesOnlyAfterFlush(t *testing.T) {
	sim := newSimulationWithKeys(t, 1, 3)
	node := sim.nodes[0]
	node.kill()
	node.disk.full = true
	node.start()
	g := &node.engine.groups[0]
	g.engine.awaitingNextFlush = append(g.engine.awaitingNextFlush, deferredMessage{group: g})
	g.engine.flushWAL()
	if len(g.engine.awaitingFlush) == 0 {
		t.Error("a response was released without a flush")
	}
}

func TestElections_AreLoggedWithTheirCause(t *testing.T) {
	sim := newSimulation(t, 1, 3)
	expectLines := func(cause, previous string) {
		t.Helper()
		sim.advance(2000)
		text := fmt.Sprintf("cause=%q previous_leader=%s", cause, previous)
		if lines := strings.Count(sim.log.String(), text); lines == 0 || lines > 6 {
			t.Errorf("%d lines have %s, want a few:\n%s", lines, text, sim.logTail())
		}
	}
	sim.awaitConvergence()
	expectLines("bootstrap or accepted data loss", "")
	expectLines("transfer to the preferred server, or from a diverged replica", "")
	sim.nodes[0].kill()
	sim.advance(2000)
	expectLines("no heartbeats from the leader", sim.nodes[0].name)
	sim.nodes[1].engine.post(func() { sim.nodes[1].engine.draining = true })
	expectLines("transfer from a leader that is draining or on probation", sim.nodes[1].name)
}

// A disk that ignores fsync, or a restored file system snapshot, leaves a valid but outdated journal.
func TestAcceptDataLoss_ResumesAfterTwoJournalsAreRolledBack(t *testing.T) {
	check.Slow(t)
	for seed := range uint64(3) {
		sim := newSimulationWithKeys(t, seed, 3)
		sim.advance(1000)
		rolledBack := slices.Delete(slices.Clone(sim.nodes), int(seed%3), int(seed%3)+1)
		kept := []int{rolledBack[0].disk.flushed, rolledBack[1].disk.flushed}
		sim.nodes[0].requireKeyCounts("later", probeKeys, 0)
		for i, node := range rolledBack {
			node.kill()
			node.disk.truncate(kept[i] + sim.random.IntN(len(node.disk.records)-kept[i]))
		}
		for _, node := range rolledBack {
			node.start()
		}
		sim.advance(20_000)
		sim.acceptDataLoss()
		sim.advance(10_000)
		sim.nodes[0].requireKeyCounts("k", 0, probeKeys)
	}
}

// Replicas whose logs contradict the leader's fail whenever they are restarted.
func TestAcceptDataLoss_DoesWithoutReplicasThatKeepFailing(t *testing.T) {
	sim := newSimulationWithKeys(t, 1, 3)
	sim.advance(1000)
	failing := make(map[uint64]bool)
	for _, node := range sim.nodes[1:] {
		node.postToReplicas(func(g *group) { failing[g.replicaID] = true })
	}
	runFailing := func(ms int64) {
		for range ms {
			for _, node := range sim.nodes[1:] {
				for _, g := range node.engine.allGroups() {
					if g.raft != nil && failing[g.replicaID] {
						g.run(func() { g.fail(errors.New("injected by test")) })
					}
				}
			}
			sim.advance(1)
		}
	}
	runFailing(15_000)
	if resumed := sim.acceptDataLoss(); resumed != Groups {
		t.Fatalf("%d groups resumed, want %d", resumed, Groups)
	}
	runFailing(10_000)
	sim.awaitConvergence()
	sim.nodes[0].requireKeyCounts("k", 0, probeKeys)
}

// Elections stall for long enough that the servers exchange reports. With four servers, each group
// also has one that knows it only from those reports.
func TestAcceptDataLoss_SparesLeaderlessGroupsWithQuorum(t *testing.T) {
	check.Slow(t)
	for name, harm := range map[string]func(*simNode){
		"lost disk": func(node *simNode) {
			loseDisks(node)
			node.start()
		},
		"partition": func(node *simNode) { node.sim.isolate(node.index) },
		"diverged majority": func(node *simNode) {
			for _, diverged := range node.sim.nodes[:2] {
				diverged.postToReplicas(func(g *group) { g.markDiverged("injected by test") })
			}
		},
		"one panic everywhere": func(node *simNode) {
			for _, failed := range node.sim.nodes {
				failed.panicInGroup(0)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			const stalledTicks = 2 * reportValidTicks
			sim := newSimulationWithKeys(t, 1, 4)
			sim.advance(1000)
			sim.invariants.keepsQuorums = true
			sim.restartAll()
			for _, node := range sim.nodes {
				node.postToReplicas(func(g *group) { g.mayVoteAtTick = g.engine.ticks + stalledTicks })
			}
			harm(sim.nodes[0])
			sim.advance((stalledTicks - 1) * Tick.Milliseconds())
			if leaderless := len(sim.nodes[1].engine.Status().Leaderless); leaderless != Groups {
				t.Fatalf("%d groups have no leader, want %d", leaderless, Groups)
			}
			if resumed := sim.acceptDataLoss(); resumed != 0 {
				t.Fatalf("%d groups resumed, although all have a quorum", resumed)
			}
			clear(sim.blockedLinks)
			sim.awaitConvergence()
			sim.nodes[0].requireKeyCounts("k", 0, probeKeys)
		})
	}
}
