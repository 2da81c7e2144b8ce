package replica

import (
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// A partitioned leader returns with uncommitted writes and receives the longest log. Its successor
// then crashes for good, and the link to the only consistent replica fails when it is elected.
func TestDivergence_NeverRevivesUncommittedWrites(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	keys := keysInGroup(0, 3)
	value, session := command.ForKey(simKeyspace, keys[0]), command.ForKey(simKeyspace, keys[1])
	diverged, others := sim.leaderOf(0)
	open := &command.SessionOpen{Header: session, Claim: command.Claim{Token: []byte("old"), Lease: time.Second}}
	sim.mustExecute(diverged, open)
	sim.advance(200)

	sim.isolate(diverged.index)
	for _, write := range []command.Command{
		&command.Set{Header: value, Value: []byte("stale")},
		&command.SessionCommit{
			Header: session, Guard: command.Guard{Token: []byte("old"), FencingToken: open.Response.FencingToken},
			Value: []byte("stale"), TTLMillis: time.Hour.Milliseconds(),
		},
	} {
		_, _, err := diverged.engine.Execute(write)
		check.Must(t, err)
	}
	sim.advance(5000)
	sim.mustExecute(others[0], &command.Delete{Header: value})
	sim.mustExecute(others[0], &command.SessionOpen{Header: session, Claim: command.Claim{Token: []byte("new"), Lease: time.Hour}})

	successor, consistent := others[0], others[1]
	if successor.engine.groups[0].leadership.Load() == nil {
		successor, consistent = consistent, successor
	}
	clear(sim.blockedLinks)
	sim.blockedLinks[[2]int{successor.index, consistent.index}] = true
	_, _, err := successor.engine.Execute(setnx(keys[2], 1))
	check.Must(t, err)
	g, last := &diverged.engine.groups[0], successor.engine.groups[0].log.lastPosition()
	sim.advanceUntil("the diverged replica has the longest log", func() bool { return g.log.lastPosition() == last })
	successor.kill()
	sim.advanceUntil("it is elected", g.isDivergedLeader)
	sim.blockedLinks[[2]int{diverged.index, consistent.index}] = true
	sim.advance(900)
	clear(sim.blockedLinks)
	sim.advance(10_000)

	for _, read := range []command.Command{&command.Get{Header: value}, &command.SessionOpen{Header: session}} {
		if sim.mustExecute(consistent, read).Found {
			t.Errorf("%v found a write that a quorum has since deleted or fenced off", read.Op())
		}
	}
}

// A deterministic failure hits a quorum at once.
func TestReplica_KeepsItsLogAfterFailure(t *testing.T) {
	for _, servers := range []int{1, 3} {
		for _, restarts := range []bool{false, true} {
			sim := newPopulatedSimulation(t, 1, servers)
			write := setnx(keysInGroup(0, 1)[0], 1)
			sim.mustExecute(sim.nodes[0], write)
			sim.advance(200)
			for _, node := range sim.nodes {
				node.disk.snapshot()
			}
			for range 100 { // until the snapshots are complete
				for _, node := range sim.nodes[:servers/2+1] {
					node.panicInGroup(0)
				}
				sim.advance(Tick.Milliseconds())
			}
			if restarts {
				sim.restartAll()
			}
			sim.assertReplicasEqual()
			if sim.mustExecute(sim.nodes[0], write).Applied {
				t.Errorf("%d servers, restarted %v: an acknowledged write was lost", servers, restarts)
			}
		}
	}
}

// A notice from before a server joined arrives after its promotion.
func TestReplica_IgnoresStaleRemoval(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	var notices []receivedNotice
	for _, g := range sim.nodes[0].engine.allGroups() {
		notices = append(notices, g.notice)
	}
	node := sim.addNode(3)
	check.Must(t, sim.changeMembership(membership.Change{Add: node.name}))
	sim.awaitConvergence()
	delivered := 0
	node.postToReplicas(func(g *group) {
		if stale := notices[g.index]; g.term == stale.Term {
			delivered++
			g.handleLeadershipNotice(stale.leader, &stale.leadershipNotice)
			if g.raft == nil {
				t.Errorf("a voter of group %d discarded its replica", g.index)
			}
		}
	})
	if delivered == 0 {
		t.Error("every group has changed its term, so no notice was delivered")
	}
}

// Only the removed voter learns that the joint configuration has ended, and then the leader dies.
// The others still need its vote, which it refuses if it also has the longest log.
func TestReplica_OutlivesItsRemovalUntilAQuorumKnows(t *testing.T) {
	t.Run("equal logs", func(t *testing.T) { testLeaderLossAtEndOfMove(t, false) })
	t.Run("longest log", func(t *testing.T) { testLeaderLossAtEndOfMove(t, true) })
}

func testLeaderLossAtEndOfMove(t *testing.T, hasWriteInFlight bool) {
	sim := newPopulatedSimulation(t, 1, 3)
	added := sim.addNode(3)
	sim.advance(300)
	sim.requestChange(membership.Change{Add: added.name}, func(error) {})
	var leader *simNode
	var g *group
	sim.advanceUntil("a leader is about to leave a joint configuration", func() bool {
		for n := range Groups {
			if leader, _ = sim.leaderOf(n); leader != nil {
				g = &leader.engine.groups[n]
				if len(g.log.conf.GetVotersOutgoing()) > 0 && g.log.lastPosition().Index > g.log.applied {
					return true
				}
			}
		}
		return false
	})
	outgoing := g.log.conf.GetVotersOutgoing()
	blockLinks := func(index uint64) {
		for _, node := range sim.nodes {
			isRemoved := replicaOnServer(node.id, outgoing) != 0 && !slices.Contains(g.placedServers(), node.id)
			hasEntry := node.engine.groups[g.index].log != nil && node.engine.groups[g.index].log.lastPosition().Index >= index
			sim.blockedLinks[[2]int{leader.index, node.index}] = !isRemoved && hasEntry
		}
	}
	leave := g.log.lastPosition().Index
	sim.advanceUntil("it has left it", func() bool {
		blockLinks(leave)
		return len(g.log.conf.GetVotersOutgoing()) == 0
	})
	if hasWriteInFlight {
		deliverWriteToRemovedVoter(sim, g, outgoing, leave)
	}
	sim.advance(200)
	leader.kill()
	sim.advance(10_000)
	if next, _ := sim.leaderOf(g.index); next == nil {
		t.Errorf("three of four servers are running, but group %d has no leader", g.index)
	}
}

// deliverWriteToRemovedVoter stands in for an append that the leader sends between the commit of a
// configuration and its application.
func deliverWriteToRemovedVoter(sim *simulation, leader *group, outgoing []uint64, commit uint64) {
	i := slices.IndexFunc(outgoing, func(id uint64) bool { return !slices.Contains(leader.log.conf.GetVoters(), id) })
	removed := &sim.nodeByID(outgoing[i]).engine.groups[leader.index]
	sim.advance(2 * sim.maxDelay)
	message := newRaftMessage(pb.MsgApp, leader, removed, leader.term)
	message.Index, message.LogTerm, message.Commit = new(commit), new(leader.term), new(commit)
	message.Entries = []*pb.Entry{{Index: new(commit + 1), Term: new(leader.term)}}
	removed.engine.post(func() { removed.step(leader.engine.id, envelope{Message: message}) })
}

// A lost server returns beside its successor, and is stopped when it has just become a learner. The
// successor is then elected, so no other server can find out that the learner is gone.
func TestReplica_RemovesLearnerOnLeadersServer(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	sim.advance(10_000)
	successor, _ := sim.leaderOf(0)
	g := &successor.engine.groups[0]
	if g.placedServers()[0] != successor.id {
		t.Fatal("the leader is not the preferred one, and would transfer its leadership")
	}
	old := membership.ReplicaID(successor.id, g.replicaID+1)
	successor.engine.post(func() { g.proposeConfChange(newConfChange(pb.ConfChangeAddLearnerNode, old)) })
	sim.advanceUntil("the old replica is a learner", func() bool { return slices.Contains(g.log.conf.GetLearners(), old) })
	sim.awaitConvergence()
}
