package replica

import (
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
)

// replicasOf returns the learners, voters and outgoing voters of a configuration. A replica
// precedes the one that it replaces.
func replicasOf(c *pb.ConfState) []uint64 {
	return slices.Concat(c.GetLearners(), c.GetVoters(), c.GetVotersOutgoing())
}

// replicaOnServer returns the first of the given replicas on a server, or 0 if there is none.
func replicaOnServer(server uint64, replicas []uint64) uint64 {
	for _, id := range replicas {
		if membership.ServerOf(id) == server {
			return id
		}
	}
	return 0
}

// placedServers returns the servers that should vote in the group, the preferred leader first.
func (g *group) placedServers() []uint64 { return g.engine.placement[g.index] }

// reconcileReplicas moves the configuration toward the placement. New replicas are learners until
// they catch up. Promotions and removals then happen in one joint configuration change, so that
// redundancy never drops.
func (g *group) reconcileReplicas() {
	conf := g.log.conf
	if g.leadership.Load() == nil {
		return
	}
	// Leave a joint configuration first. Raft may have dropped its automatic proposal to do so.
	if len(conf.GetVotersOutgoing()) > 0 {
		g.proposeConfChange()
		return
	}
	g.inviteServers()
	voters := g.selectVoters()
	if !g.hasQuorum(voters) {
		return
	}
	var changes []*pb.ConfChangeSingle
	for _, id := range voters {
		if !slices.Contains(conf.GetVoters(), id) {
			changes = append(changes, newConfChange(pb.ConfChangeAddNode, id))
		}
	}
	for _, id := range conf.GetVoters() {
		if !slices.Contains(voters, id) {
			changes = append(changes, newConfChange(pb.ConfChangeRemoveNode, id))
		}
	}
	for _, id := range conf.GetLearners() {
		server := membership.ServerOf(id)
		// A learner under the leader's name belongs to another host, which the leader can never reach.
		isObsolete := server == g.engine.id || !slices.Contains(g.placedServers(), server)
		if isObsolete {
			changes = append(changes, newConfChange(pb.ConfChangeRemoveNode, id))
		}
	}
	if len(changes) > 0 {
		g.proposeConfChange(changes...)
	}
}

// selectVoters returns the voters that are as close to the placement as the learners' progress
// allows. A misplaced voter stays until a successor has caught up.
func (g *group) selectVoters() (voters []uint64) {
	conf := g.log.conf
	for _, server := range g.placedServers() {
		if id := replicaOnServer(server, conf.GetLearners()); g.isHealthy(id) {
			voters = append(voters, id)
		} else if id := replicaOnServer(server, conf.GetVoters()); id != 0 {
			voters = append(voters, id)
		}
	}
	if !slices.Contains(voters, g.replicaID) {
		voters = append(voters, g.replicaID) // only the next leader removes it
	}
	for _, healthy := range []bool{true, false} {
		for _, id := range conf.GetVoters() {
			if len(voters) < len(g.placedServers()) && g.isHealthy(id) == healthy &&
				replicaOnServer(membership.ServerOf(id), voters) == 0 {
				voters = append(voters, id)
			}
		}
	}
	return voters
}

func newConfChange(kind pb.ConfChangeType, id uint64) *pb.ConfChangeSingle {
	return &pb.ConfChangeSingle{Type: kind.Enum(), NodeId: new(id)}
}

// proposeConfChange proposes a configuration change or, without arguments, leaves a joint
// configuration.
func (g *group) proposeConfChange(changes ...*pb.ConfChangeSingle) {
	// Raft drops the proposal during a transfer or another change; reconcileReplicas repeats it.
	_ = g.raft.ProposeConfChange(&pb.ConfChangeV2{Changes: changes})
	g.engine.scheduleGroup(g)
}

// inviteServers asks the placed servers whose replica is missing or unresponsive to create one.
func (g *group) inviteServers() {
	// A server discards a failed replica when it accepts, so the group must not depend on its log.
	hasAppliedEntries := func(id uint64) bool { return g.isResponsive(id) && g.progress(id).Match >= g.log.applied }
	if !isQuorum(g.log.conf.GetVoters(), hasAppliedEntries) {
		return
	}
	for _, server := range g.placedServers() {
		if g.engine.isAlive(server) && !g.isResponsive(replicaOnServer(server, replicasOf(g.log.conf))) {
			g.engine.enqueue(server, &item{Group: g.index, Invite: &replicaInvite{Term: g.term}})
		}
	}
}

// latestLeaderTerm returns the term before which leaders are ignored as deposed. It disregards
// elections that have no known winner: if the replica is then removed or fails, the
// leader never learns of their terms.
func (g *group) latestLeaderTerm() uint64 {
	if g.raft != nil && g.leader == raft.None {
		return max(g.log.lastPosition().Term, g.notice.Term)
	}
	return max(g.term, g.notice.Term)
}

// handleInvite accepts a leader's invitation, first creating a replica if there is no usable one.
func (g *group) handleInvite(from uint64, invite *replicaInvite) {
	if invite.Term < g.latestLeaderTerm() {
		return
	}
	if g.raft == nil {
		id := membership.ReplicaID(g.engine.id, g.engine.cfg.Random.Uint64())
		// The first entry is never in a log, so the replica starts by installing a snapshot.
		if err := g.openReplica(id, newStorage(logBase{}), consistentUpTo(position{})); err != nil {
			g.fail(err)
			return
		}
		g.persistReplica()
	}
	g.engine.enqueue(from, &item{Group: g.index, Accept: &replicaAccept{ReplicaID: g.replicaID}})
}

// handleAccept makes an invited replica the only learner on its server, unless it votes already.
func (g *group) handleAccept(from uint64, accept *replicaAccept) {
	if g.leadership.Load() == nil || membership.ServerOf(accept.ReplicaID) != from {
		return
	}
	var changes []*pb.ConfChangeSingle
	if !slices.Contains(replicasOf(g.log.conf), accept.ReplicaID) {
		changes = append(changes, newConfChange(pb.ConfChangeAddLearnerNode, accept.ReplicaID))
	}
	if other := replicaOnServer(from, g.log.conf.GetLearners()); other != 0 && other != accept.ReplicaID {
		changes = append(changes, newConfChange(pb.ConfChangeRemoveNode, other))
	}
	if len(changes) > 0 {
		g.proposeConfChange(changes...)
	}
}

// isQuorum reports whether a majority of the voters satisfies the predicate.
func isQuorum(voters []uint64, counts func(id uint64) bool) bool {
	n := 0
	for _, id := range voters {
		if counts(id) {
			n++
		}
	}
	return 2*n > len(voters)
}

// hasQuorum reports whether a majority of the given voters is responsive.
func (g *group) hasQuorum(voters []uint64) bool { return isQuorum(voters, g.isResponsive) }

// isResponsive reports whether a replica has responded to this leader within the election timeout.
func (g *group) isResponsive(id uint64) bool {
	return id == g.replicaID ||
		id != 0 && g.engine.cfg.Clock()-g.follower(id).lastContact < electionTicks*Tick.Milliseconds()
}

// isHealthy reports whether a replica is responsive, consistent, and lags this leader only by the
// entries that may be in flight. Those can be large, so their age counts as well as their number.
func (g *group) isHealthy(id uint64) bool {
	const maxLag = 100 // entries
	if id == g.replicaID {
		return true
	}
	if !g.isResponsive(id) || g.follower(id).diverged {
		return false
	}
	p := g.progress(id)
	return p.State == tracker.StateReplicate && p.Match+maxLag >= g.log.applied && p.Match >= g.recentlyApplied[0]
}

// isConfigSettled reports whether a quorum has applied the configuration. No election can then need
// a replica that is not in it, because that quorum tells any candidate; see learnCommit.
func (g *group) isConfigSettled() bool {
	index := max(g.termStartIndex, g.configIndex)
	hasApplied := func(id uint64) bool { return id == g.replicaID || g.follower(id).applied >= index }
	return len(g.log.conf.GetVotersOutgoing()) == 0 && isQuorum(g.log.conf.GetVoters(), hasApplied)
}

// broadcastLeadership sends a leadershipNotice to every connected server.
func (g *group) broadcastLeadership() {
	if !g.holdsLease() {
		return
	}
	notice := leadershipNotice{Term: g.term, Config: newGroupConfig(g.log.conf)}
	if g.isConfigSettled() || g.engine.cfg.failpoints.discardEarly {
		notice.SettledAt = g.log.applied
	}
	for _, id := range replicasOf(g.log.conf) {
		if g.isHealthy(id) {
			notice.Healthy = append(notice.Healthy, id)
		}
	}
	g.recordNotice(g.engine.id, notice)
	for _, id := range g.engine.connected {
		g.engine.enqueue(id, &item{Group: g.index, Leadership: &notice})
	}
}

// receivedNotice is the latest leadershipNotice of a group, which may be this server's own.
type receivedNotice struct {
	leadershipNotice
	leader uint64 // server; 0 if there was no notice
	tick   int
}

func (g *group) recordNotice(leader uint64, notice leadershipNotice) {
	g.notice = receivedNotice{notice, leader, g.engine.ticks}
	g.reports = nil
	g.failures = 0
}

// hasRecentNotice reports whether the group has a leader that is in contact with this server.
func (g *group) hasRecentNotice() bool {
	return g.notice.leader != 0 && g.engine.ticks-g.notice.tick <= maintenanceTicks+2*electionTicks
}

// joinTimeoutMillis is how long a new replica waits to be added to the configuration.
const joinTimeoutMillis = 10_000

// handleLeadershipNotice records a notice, and removes the local replica once a settled
// configuration no longer includes this server.
func (g *group) handleLeadershipNotice(from uint64, notice *leadershipNotice) {
	if notice.Term < g.latestLeaderTerm() {
		return
	}
	e := g.engine
	g.recordNotice(from, *notice)
	if g.store.State == storeEmpty || notice.SettledAt == 0 || replicaOnServer(e.id, replicasOf(notice.Config.toRaft())) != 0 {
		return
	}
	isJoining := g.raft != nil && g.log.applied == 0 && e.cfg.Clock()-g.passiveSince < joinTimeoutMillis
	isNoticeStale := g.log != nil && notice.SettledAt < g.log.applied // it may predate the replica's join
	if !isJoining && !isNoticeStale {
		g.removeReplica()
	}
}
