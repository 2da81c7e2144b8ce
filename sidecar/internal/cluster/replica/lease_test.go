package replica

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// Raft protects a leader only until a voter's term advances, which any message of a later term
// causes. Here that message and the vote request are handled in one event, as if in one packet.
func TestLeases_LaterTermDoesNotReleaseVotes(t *testing.T) {
	for name, offset := range map[string]int{"leader": 0, "follower": 1} {
		t.Run(name, func(t *testing.T) {
			f := newCacheFixture(t, 1)
			index := membership.GroupOfKey(f.key)
			voter := &f.nodes[(f.leader.index+offset)%3].engine.groups[index]
			challenger := f.nodes[(f.leader.index+2)%3]
			candidate := &challenger.engine.groups[index]
			term := voter.term + 1
			last := voter.log.lastPosition()
			voter.engine.post(func() {
				for _, kind := range []pb.MessageType{pb.MsgPreVoteResp, pb.MsgVote} {
					message := newRaftMessage(kind, candidate, voter, term)
					message.Reject = new(kind == pb.MsgPreVoteResp)
					message.Index = new(last.Index)
					message.LogTerm = new(last.Term)
					voter.step(challenger.id, envelope{Message: message})
				}
			})
			state := voter.log.hardState
			if state.GetTerm() != term || state.GetVote() != raft.None || f.countHits() != 1 {
				t.Errorf("hard state is %v while %d agents have a lease; want term %d, no vote and 1 agent",
					state, f.countHits(), term)
			}
		})
	}
}

// A voter counts its promise in ticks. Here it handles two right after the last heartbeat, an overdue
// one and the next, so the promise ends as early as it can. A candidate is already waiting for that.
func TestLeases_EndBeforeEarliestElection(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	leader, others := sim.leaderOf(0)
	voter, challenger := others[0], others[1]
	old, candidate := &leader.engine.groups[0], &challenger.engine.groups[0]
	sim.blockedLinks[[2]int{leader.index, challenger.index}] = true
	sim.advance(3 * electionTicks * Tick.Milliseconds())
	expiry := old.leadership.Load().leaseExpiry.Load
	before := expiry()
	sim.advanceUntil("the voter renews the lease", func() bool { return expiry() > before })
	sim.isolate(leader.index)
	voter.engine.Tick()
	voter.engine.Tick()
	sim.advanceUntil("the challenger holds the lease", func() bool {
		if candidate.term == old.term && sim.now%10 == 0 {
			challenger.engine.post(func() {
				candidate.fail(candidate.raft.Campaign())
				challenger.engine.scheduleGroup(candidate)
			})
		}
		return candidate.holdsLease()
	})
	if old.servesReads(leader) {
		t.Error("the old leader still serves reads")
	}
}

// The leader enters a joint configuration, and from then on reaches only the new voter. The other two
// have not learned of the commit, so they can elect a successor under the old configuration.
func TestLeases_NeedOutgoingVoters(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	added := sim.addNode(3)
	sim.requestChange(membership.Change{Add: added.name}, func(error) {})
	old := sim.awaitLeader("enters a joint configuration", func(g *group) bool { return len(g.log.conf.GetVotersOutgoing()) > 0 })
	leader, others := sim.leaderOf(old.index)
	sim.isolate(leader.index)
	sim.blockedLinks[[2]int{leader.index, added.index}] = false
	sim.blockedLinks[[2]int{added.index, leader.index}] = false
	sim.advanceUntil("a successor holds the lease", func() bool {
		return slices.ContainsFunc(others, func(node *simNode) bool { return node.engine.groups[old.index].holdsLease() })
	})
	if old.servesReads(leader) {
		t.Error("the old leader still serves reads")
	}
}

// Between its terms, the leader has taken its time from a heartbeat that was 2 s late. A follower
// that stayed ahead of it would expire its leases early after the next election.
func TestGroupClock_FollowsTheSameLeaderIntoALaterTerm(t *testing.T) {
	sim := newBalancedSimulation(t, 1)
	leader, others := sim.leaderOf(0)
	from, g := &leader.engine.groups[0], &others[0].engine.groups[0]
	before := g.clock.offset.Load()
	heartbeat := envelope{Message: newRaftMessage(pb.MsgHeartbeat, from, g, from.term+2), sentAt: from.clock.now(leader.clock()) - 2000}
	g.engine.post(func() { g.step(leader.id, heartbeat) })
	if moved := before - g.clock.offset.Load(); moved < 1900 {
		t.Errorf("the follower's clock moved back by %d ms, want 2 s", moved)
	}
}

// Two servers reboot, one of them with a wall clock that is behind, and resume from the time in their
// journals. The third has seen a later time, which must not come back when it leads again.
func TestGroupClock_SurvivorFollowsRebootedServersToAnEarlierTime(t *testing.T) {
	const leaseMillis = 60_000
	sim := newBalancedSimulation(t, 1)
	survivor, others := sim.leaderOf(0)
	keys := keysInGroup(0, 2)
	sim.mustExecute(survivor, setnx(keys[0], 1))
	sim.advance(2 * leaseMillis) // an idle group does not persist its time
	sim.isolate(survivor.index)
	others[0].skew -= time.Hour.Milliseconds()
	for _, node := range others {
		node.kill()
	}
	for _, node := range others {
		node.start()
	}
	sim.advance(4000)
	lock := setnx(keys[1], 1)
	lock.TTLMillis = leaseMillis
	sim.mustExecute(others[0], lock)
	grantedAt := sim.now
	clear(sim.blockedLinks)
	if !sim.advanceUpTo(leaseMillis*3/4, survivor.engine.groups[0].holdsLease) {
		t.Fatal("the preferred leader has not taken over")
	}
	if sim.mustExecute(survivor, setnx(keys[1], 2)).Applied {
		t.Errorf("a lease of %d ms has expired after %d ms", leaseMillis, sim.now-grantedAt)
	}
}

// A command that was admitted in one term must not be applied, and so replicated, in a later one.
func TestLeadership_WaitsForCommandsOfEarlierTerm(t *testing.T) {
	sim := newBalancedSimulation(t, 1)
	leader, _ := sim.leaderOf(0)
	g := &leader.engine.groups[0]
	earlier, err := g.beginCommand(leader.clock())
	check.Must(t, err)
	leader.engine.post(g.abdicate)
	sim.advanceUntil("it is elected again", func() bool { return g.role == raft.StateLeader && g.term > earlier.term })
	sim.advance(1000)
	if g.leadership.Load() != nil {
		t.Error("the leader accepts commands while one of an earlier term is running")
	}
	g.endCommand()
	sim.advanceUntil("it holds the lease", g.holdsLease)
}

// The target of a transfer campaigns late, and the old leader never learns of it.
func TestLeases_TransferEndsTheTerm(t *testing.T) {
	for _, campaignDelay := range []int64{500, 900, 5000} {
		sim := newPopulatedSimulation(t, 1, 3)
		leader, others := sim.leaderOf(0)
		old := &leader.engine.groups[0]
		term := old.term
		leader.engine.post(func() { leader.engine.draining = true })
		sim.advanceUntil("the transfer is requested", func() bool { return old.leadership.Load() == nil })
		leader.engine.draining = false
		for _, node := range others {
			node.pausedUntil = sim.now + campaignDelay
			sim.blockedLinks[[2]int{node.index, leader.index}] = true
		}
		sim.advance(campaignDelay + 2000) // invariantChecker detects an overlap
		if successor, _ := sim.leaderOf(0); old.term <= term || successor == nil || successor == leader {
			t.Errorf("after %d ms, the old leader is in term %d, from %d; want a later one and a successor",
				campaignDelay, old.term, term)
		}
	}
}

// A follower handles the heartbeats of two successive leaders in one event, in either order. Neither
// may get the other's timestamp back.
func TestLeases_HeartbeatResponseEchoesOnlyItsLeadersClock(t *testing.T) {
	for name, termDelta := range map[string]int{"earlier leader": -1, "later leader": 1} {
		t.Run(name, func(t *testing.T) {
			sim := newPopulatedSimulation(t, 1, 3)
			leader, others := sim.leaderOf(0)
			current := &leader.engine.groups[0]
			follower := &others[0].engine.groups[0]
			heartbeat := func(from *simNode, term uint64, sentAt int64) {
				message := newRaftMessage(pb.MsgHeartbeat, &from.engine.groups[0], follower, term)
				follower.step(from.id, envelope{sentAt: sentAt, offset: leader.clock() - sentAt, Message: message})
			}
			follower.engine.post(func() {
				follower.term-- // as if it had missed the election
				heartbeat(leader, current.term, leader.clock())
				heartbeat(others[1], uint64(int(current.term)+termDelta), leader.clock()+60_000)
			})
			sim.advance(2 * sim.maxDelay)
			if ahead := current.follower(follower.replicaID).ackedHeartbeat - leader.clock(); ahead > 0 {
				t.Errorf("the follower acknowledged a heartbeat %d ms in the future", ahead)
			}
		})
	}
}

// A group has two or four voters while it grows or moves.
func TestLeases_NeedMoreThanHalfOfTheVoters(t *testing.T) {
	g := &group{}
	var voters []uint64
	for i, want := range []int64{10, 10, 20, 20, 30} {
		id := uint64(i + 1)
		voters = append(voters, id)
		g.follower(id).ackedHeartbeat = 10 * int64(id)
		if got := g.quorumAckTimeOf(voters); got != want {
			t.Errorf("%d voters: the quorum acknowledged at %d, want %d", len(voters), got, want)
		}
	}
}

// A restarted voter does not know whether the leader still relies on its last heartbeat response.
func TestLeases_RestartDoesNotReleaseVotes(t *testing.T) {
	sim := newSimulation(t, 1, 3)
	sim.awaitConvergence()
	_, others := sim.leaderOf(0)
	voter, candidate := others[0], others[1]
	voter.kill()
	voter.start()
	g := &voter.engine.groups[0]
	term := g.log.hardState.GetTerm() + 1
	requestVote(candidate, voter, term, g.log.lastPosition())
	if state := g.log.hardState; state.GetTerm() == term && state.GetVote() != raft.None {
		t.Errorf("hard state is %v, want no vote in term %d", state, term)
	}
}
