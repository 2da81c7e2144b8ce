package replica

import (
	"errors"
	"math"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
)

// campaignDelayMillis is how long a diverged replica suppresses its vote requests, so that a
// consistent replica wins if it can.
const campaignDelayMillis = 5_000

// activationTimeoutMillis is how long a diverged replica withholds acknowledgments from a leader
// that is not active yet. After that, the leader evidently needs it for a quorum, and cannot supply
// a snapshot until it has one.
const activationTimeoutMillis = 2_000

// sendMessage timestamps and enqueues a Raft message, unless it is redundant or must be suppressed.
func (g *group) sendMessage(m envelope) {
	now := g.engine.cfg.Clock()
	switch m.GetType() {
	case pb.MsgHeartbeat:
		m.sentAt = now
		m.offset = g.clock.offset.Load()
	case pb.MsgHeartbeatResp:
		if m.GetTerm() == g.heartbeatTerm { // another leader's clock could extend the lease
			m.sentAt = g.heartbeatSentAt
		}
		m.diverged = g.isDiverged()
		m.applied = position{Index: g.log.applied}
	case pb.MsgPreVoteResp, pb.MsgVoteResp:
		m.sentAt = g.clock.now(now)
		m.synchronized = g.clock.synchronized
		m.applied = g.log.positionAt(g.log.applied)
	case pb.MsgApp:
		if len(m.GetEntries()) == 0 && !g.probing && g.progress(m.GetTo()).State == tracker.StateReplicate {
			return // the next heartbeat carries the commit index
		}
		if m.dataSize() > maxSharedDataBytes && g.progress(m.GetTo()).State == tracker.StateProbe {
			m.Entries = nil // Raft repeats a probe after every heartbeat
		}
	case pb.MsgAppResp:
		if g.isDiverged() && !m.GetReject() &&
			(g.notice.Term == g.term || now-g.roleChangedAt < activationTimeoutMillis) {
			return // the quorum should consist of replicas that are able to lead
		}
	case pb.MsgPreVote, pb.MsgVote:
		if g.isDiverged() && now-g.passiveSince < campaignDelayMillis {
			return
		}
		if m.GetType() == pb.MsgPreVote && g.campaignTurn() == turnOfOther {
			return
		}
	}
	m.group = g.index
	if m.GetType() == pb.MsgApp && g.withholdAppend(&m) {
		return
	}
	g.engine.enqueueRaft(membership.ServerOf(m.GetTo()), &m)
}

// progress returns a replica's replication progress. It is meaningful only on the leader.
func (g *group) progress(id uint64) (progress tracker.Progress) {
	g.raft.WithProgress(func(x uint64, _ raft.ProgressType, p tracker.Progress) {
		if x == id {
			progress = p
		}
	})
	return progress
}

// step filters a message from another replica and passes it to Raft.
func (g *group) step(from uint64, m envelope) {
	misaddressed := m.GetTo() != g.replicaID || membership.ServerOf(m.GetFrom()) != from
	if g.raft == nil || misaddressed {
		return
	}
	if m.GetTerm() == 0 {
		return // Raft would take it for a local message, and not check its term
	}
	// Raft ignores a deposed leader, except to tell it the current term.
	if g.isFromDeposedLeader(&m) || g.admit(&m) {
		_ = g.raft.Step(m.Message) // fails for messages from removed replicas, which are ignored
		g.engine.scheduleGroup(g)
	}
}

// isFromDeposedLeader reports whether m was sent by the leader of an earlier term.
func (g *group) isFromDeposedLeader(m *envelope) bool {
	switch m.GetType() {
	case pb.MsgHeartbeat, pb.MsgApp, pb.MsgTimeoutNow, pb.MsgSnap:
		return m.GetTerm() < g.raft.BasicStatus().GetTerm() // g.term lags behind until the end of the event
	}
	return false
}

// admit updates the state that is kept outside Raft, and reports whether Raft should process m.
func (g *group) admit(m *envelope) bool {
	switch m.GetType() {
	case pb.MsgHeartbeat:
		g.suspendVoting()
		g.heartbeatTerm = m.GetTerm()
		g.heartbeatSentAt = m.sentAt
		g.clock.syncToLeader(m.GetTerm(), m.sentAt+m.offset, g.engine.cfg.Clock())
		g.persistClock(math.MaxInt64) // an idle group has no new lease to protect
	case pb.MsgPreVoteResp, pb.MsgVoteResp:
		if !g.engine.cfg.failpoints.trustWallClock {
			g.clock.syncToVoter(m.sentAt, m.synchronized, g.engine.cfg.Clock())
		}
		g.learnCommit(m.GetFrom(), m.applied)
	case pb.MsgHeartbeatResp:
		g.handleHeartbeatResponse(m)
		// Raft probes a lagging follower with an empty append, which must not be suppressed.
		g.probing = true
	case pb.MsgApp:
		g.suspendVoting()
		if g.log.conflictsWithCommitted(m.Message) {
			g.fail(errors.New("the leader has lost committed entries"))
			return false
		}
	case pb.MsgAppResp:
		g.follower(m.GetFrom()).lastContact = g.engine.cfg.Clock()
	case pb.MsgVote, pb.MsgPreVote:
		return g.mayVote(m)
	case pb.MsgTimeoutNow:
		g.leadershipOffer.from = m.GetFrom()
		g.leadershipOffer.term = m.GetTerm()
		return !g.isDiverged()
	case pb.MsgSnap: // carries no data; the replica pulls the snapshot
		metadata := m.GetSnapshot().GetMetadata()
		g.offered = position{Index: metadata.GetIndex(), Term: metadata.GetTerm()}
		g.tickIncomingSnapshot()
		return !g.lacksCompactedEntries() // Raft then only advances and reports its commit index
	case pb.MsgProp, pb.MsgReadIndex, pb.MsgReadIndexResp, pb.MsgTransferLeader, pb.MsgForgetLeader:
		return false // never sent between servers
	}
	return true
}

// learnCommit makes a candidate apply a configuration change that a voter knows to be committed, as
// TiKV's raft-rs does. It could otherwise depend on the vote of a removed replica forever.
func (g *group) learnCommit(voter uint64, committed position) {
	status := g.raft.BasicStatus()
	hasMissedChange := g.log.positionAt(committed.Index) == committed && g.log.hasConfChange(status.GetCommit(), committed.Index)
	if !hasMissedChange || status.Lead != raft.None {
		return
	}
	// Raft accepts a commit index only from a leader.
	g.fail(g.raft.Step(&pb.Message{
		Type: pb.MsgHeartbeat.Enum(), From: new(voter), To: new(g.replicaID),
		Term: new(status.GetTerm()), Commit: new(committed.Index),
	}))
	g.fail(g.raft.ForgetLeader())
}

// suspendVoting protects the lease that the leader derives from this replica's next response. Raft's
// CheckQuorum is not enough: it forgets the leader upon any message of a later term.
func (g *group) suspendVoting() {
	g.mayVoteAtTick = max(g.mayVoteAtTick, g.engine.ticks+electionTicks)
}

// mayVote reports whether a vote request can be granted without violating a lease.
func (g *group) mayVote(request *envelope) bool {
	// Read leases may outlive the leadership that granted them.
	if g.engine.readLeases.HasLeases(g.index) && !g.engine.cfg.failpoints.voteWithReadLeases {
		return false
	}
	if isTransfer := len(request.Context) > 0; isTransfer {
		return true // the leader of the preceding term has ended it
	}
	// Raft may have stepped down in this event, while the leadership can still grant read leases.
	return g.engine.ticks >= g.mayVoteAtTick && g.leadership.Load() == nil
}

// follower returns the state of another replica, creating it if necessary.
func (g *group) follower(id uint64) *follower {
	i := slices.IndexFunc(g.followers, func(r follower) bool { return r.id == id })
	if i < 0 {
		i = len(g.followers)
		g.followers = append(g.followers, follower{id: id})
	}
	return &g.followers[i]
}
