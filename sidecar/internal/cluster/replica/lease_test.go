package replica

import (
	"fmt"
	"testing"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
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

// The target of a transfer campaigns at the last moment, and the old leader never learns of it.
func TestLeases_LateTransferDoesNotOverlapResumedLease(t *testing.T) {
	campaignDelay := transferTTL.Milliseconds() - 100
	for name, tc := range map[string]struct {
		voteDelay   int64
		wantElected bool
	}{
		"vote request in time": {voteDelay: 0, wantElected: true},
		"vote request expired": {voteDelay: 500, wantElected: false},
	} {
		t.Run(name, func(t *testing.T) {
			sim := newPopulatedSimulation(t, 1, 3)
			leader, others := sim.leaderOf(0)
			old := &leader.engine.groups[0]
			leader.engine.post(func() { leader.engine.draining = true })
			for !old.transfer.requested {
				sim.advance(1)
			}
			target, voter := others[0], others[1]
			if target != sim.nodeByID(old.transfer.target) {
				target, voter = voter, target
			}
			target.pausedUntil = sim.now + campaignDelay
			sim.advance(campaignDelay - 1)
			voter.pausedUntil = sim.now + tc.voteDelay
			sim.blockedLinks[[2]int{target.index, leader.index}] = true
			sim.blockedLinks[[2]int{voter.index, leader.index}] = true
			sim.advance(tc.voteDelay + 100)
			if elected := target.engine.groups[0].role == raft.StateLeader; elected != tc.wantElected {
				t.Errorf("elected = %v, want %v", elected, tc.wantElected)
			}
			sim.advance(2000) // invariantChecker detects an overlap
		})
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

// A restarted replica cannot tell the age of a transfer until a leader has synchronized its clock.
func TestLeases_TransferRequiresSynchronizedClock(t *testing.T) {
	for _, kind := range []pb.MessageType{pb.MsgTimeoutNow, pb.MsgVote} {
		for _, synchronized := range []bool{true, false} {
			t.Run(fmt.Sprintf("%v, synchronized=%v", kind, synchronized), func(t *testing.T) {
				sim := newPopulatedSimulation(t, 1, 3)
				leader, others := sim.leaderOf(0)
				follower := &others[0].engine.groups[0]
				term := follower.term
				last := follower.log.lastPosition()
				sender := leader
				message := newRaftMessage(kind, &sender.engine.groups[0], follower, term)
				if kind == pb.MsgVote {
					sender = others[1]
					message = newRaftMessage(kind, &sender.engine.groups[0], follower, term+1)
					message.Index = new(last.Index)
					message.LogTerm = new(last.Term)
					message.Context = []byte("CampaignTransfer") // Raft's marker for a forced election
				}
				sentAt := follower.clock.now(others[0].clock())
				follower.engine.post(func() {
					follower.clock.synchronized = synchronized
					follower.step(sender.id, envelope{sentAt: sentAt, Message: message})
				})
				if joinedElection := follower.term > term; joinedElection != synchronized {
					t.Errorf("joined the election = %v, want %v", joinedElection, synchronized)
				}
			})
		}
	}
}

// Vote requests expire with the transfer that caused them, so a deposed leader's MsgTimeoutNow in
// the same event must not lend them its timestamp.
func TestLeases_EarlierTermDoesNotExtendTransfer(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	leader, others := sim.leaderOf(0)
	target := &others[0].engine.groups[0]
	term := target.term
	startedAt := target.clock.now(others[0].clock())
	timeoutNow := func(from *simNode, term uint64, sentAt int64) {
		message := newRaftMessage(pb.MsgTimeoutNow, &from.engine.groups[0], target, term)
		target.step(from.id, envelope{sentAt: sentAt, Message: message})
	}
	target.engine.post(func() {
		timeoutNow(leader, term, startedAt)
		timeoutNow(others[1], term-1, startedAt+60_000)
	})
	if target.role != raft.StateCandidate || target.timeoutNowSentAt != startedAt {
		t.Errorf("the target is in %v for a transfer of %d ms; want a candidate for that of %d ms",
			target.role, target.timeoutNowSentAt, startedAt)
	}
}
