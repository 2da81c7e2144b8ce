package replica

import (
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
)

// A server that is slow, or that comes and goes, must do no more harm than one that is dead. It
// gives up its leaderships, and is not handed any until it has been healthy for a probation period.

// maxLagTicks is how late a flush, a packet or the response to a heartbeat may be before its server
// is put on probation. It is below the lease duration, so a leader can still transfer its groups.
const maxLagTicks = 5

// isEligibleToLead reports whether this server is neither draining nor on probation.
func (e *Engine) isEligibleToLead() bool { return !e.draining && !e.probation.IsActive(e.cfg.Clock()) }

// isDiskStalled reports whether the flush in progress is overdue, as on a full or hung disk.
func (e *Engine) isDiskStalled() bool {
	const minBytesPerTick = 1 << 20
	return e.flushing && e.flushTicks >= maxLagTicks+e.flushBytes/minBytesPerTick
}

// putOnProbation starts or extends the probation of a server, which may be this one.
func (e *Engine) putOnProbation(server uint64, cause string) {
	now := e.cfg.Clock()
	probation := &e.probation
	if server != e.id {
		probation = &e.peer(server).probation
	}
	if !probation.IsActive(now) {
		e.cfg.Log.Warn("server is on probation, and is not given leadership", "server", e.nameOf(server), "cause", cause)
	}
	probation.Extend(now, e.cfg.Probation)
}

// checkHealth looks for a slow disk and for silent members.
func (e *Engine) checkHealth() {
	if e.isDiskStalled() {
		e.putOnProbation(e.id, "slow or full disk")
	}
	for _, server := range e.members.Servers {
		if id := server.ID(); !e.hadContactWithin(id, maxLagTicks) && e.peer(id).lastContact != 0 {
			e.putOnProbation(id, "no contact")
		}
	}
}

// checkHeartbeats looks for slow links. They still deliver messages, so Raft does not notice them.
func (g *group) checkHeartbeats() {
	e := g.engine
	isLate := func(sentAt int64) bool {
		return e.cfg.Clock()-max(sentAt, g.roleChangedAt) > maxLagTicks*Tick.Milliseconds()
	}
	if isLate(g.quorumAckTime()) {
		e.putOnProbation(e.id, "slow responses from a quorum")
	}
	for _, id := range g.log.conf.GetVoters() {
		if id != g.replicaID && g.isResponsive(id) && isLate(g.follower(id).ackedHeartbeat) {
			e.putOnProbation(membership.ServerOf(id), "slow responses")
		}
	}
	// Ticks are counted, so that a leader that was paused gets the chance to renew its lease.
	g.ticksWithoutLease++
	if g.leadership.Load() == nil || g.holdsLease() {
		g.ticksWithoutLease = 0
	}
	if g.ticksWithoutLease > maxTicksWithoutLease {
		g.abdicate()
	}
}

// maxTicksWithoutLease is how long a leader waits for a quorum after its lease has expired.
const maxTicksWithoutLease = 3

// abdicate ends the term of a leader whose lease has expired. Its heartbeats may still be arriving,
// so it tells the follower that has responded last to campaign rather than wait for them to stop.
func (g *group) abdicate() {
	var successor uint64
	for _, id := range g.log.conf.GetVoters() {
		isCandidate := id != g.replicaID && !g.follower(id).diverged
		if isCandidate && (successor == 0 || g.follower(id).lastContact > g.follower(successor).lastContact) {
			successor = id
		}
	}
	if successor != 0 {
		g.sendMessage(envelope{Message: &pb.Message{
			Type: pb.MsgTimeoutNow.Enum(), From: new(g.replicaID), To: new(successor), Term: new(g.term),
		}})
	}
	g.endTerm()
}

// campaignSpacingTicks separates the campaigns of successive followers, to avoid split votes.
const campaignSpacingTicks = 2

// campaignTurn describes a follower's part in replacing a silent leader. The followers take turns
// in the order of the placement, starting as soon as its lease has certainly expired. Raft's
// randomized timeout, which takes up to twice as long and can split the vote, is the fallback.
type campaignTurn uint8

const (
	turnUnscheduled campaignTurn = iota // Raft decides
	turnOfOther
	turnOfSelf
)

func (g *group) campaignTurn() campaignTurn {
	silentTicks := g.engine.ticks - g.mayVoteAtTick
	hasElectionBegun := g.term != g.heartbeatTerm
	if silentTicks < 0 || silentTicks > electionTicks || hasElectionBegun {
		return turnUnscheduled
	}
	followers := slices.DeleteFunc(slices.Clone(g.placedServers()), func(id uint64) bool { return id == g.notice.leader })
	rank := slices.Index(followers, g.engine.id)
	// The first turn is one tick late, because the other voters may be that far behind.
	if rank >= 0 && silentTicks%(len(followers)*campaignSpacingTicks) == rank*campaignSpacingTicks+1 {
		return turnOfSelf
	}
	return turnOfOther
}
