package cluster

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/cespare/xxhash/v2"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// replicationFactor is the target number of voters per group.
const replicationFactor = 3

// placement lists the nodes that should replicate a group. The first voter is the preferred leader.
type placement struct{ voters, learners []uint64 }

// placementPlan ranks the members for each group, in order of preference.
type placementPlan struct {
	members []uint64 // excludes leaving nodes
	order   [Groups][]uint64
}

// newPlacementPlan uses rendezvous hashing with bounded loads, so that nodes get equal shares and a
// membership change moves little more than the affected node's share.
func newPlacementPlan(members []uint64) placementPlan {
	type choice struct{ group, node, weight uint64 }
	var choices []choice
	for _, node := range members {
		for group := range uint64(Groups) {
			seed := binary.AppendUvarint(binary.AppendUvarint(nil, node), group)
			choices = append(choices, choice{group, node, xxhash.Sum64(seed)})
		}
	}
	slices.SortFunc(choices, func(a, b choice) int { return cmp.Compare(a.weight, b.weight) })
	p := placementPlan{members: members}
	load := make(map[uint64]int)
	chosen := 0
	for _, size := range []int{1, replicationFactor, len(members)} {
		// Assign leaders, then the other voters, then spare nodes.
		size = min(size, len(members))
		for limit := size * Groups / max(1, len(members)); chosen < size*Groups; limit++ {
			for _, c := range choices {
				if ranked := p.order[c.group]; len(ranked) < size && load[c.node] < limit &&
					!slices.Contains(ranked, c.node) {
					p.order[c.group] = append(ranked, c.node)
					load[c.node]++
					chosen++
				}
			}
		}
	}
	return p
}

// placeGroup picks the group's highest-ranked nodes among the given ones as voters.
func (p *placementPlan) placeGroup(group int, nodes []uint64) (placed placement) {
	for _, node := range p.order[group] {
		if len(placed.voters) < replicationFactor && slices.Contains(nodes, node) {
			placed.voters = append(placed.voters, node)
		}
	}
	return placed
}

// placeOnTwoNodes returns one voter and one learner, so that the primary stays available without
// the other node. If primary is not among the nodes, the first one is the voter.
func placeOnTwoNodes(nodes []uint64, primary uint64) placement {
	i := max(0, slices.Index(nodes, primary))
	return placement{voters: []uint64{nodes[i]}, learners: []uint64{nodes[1-i]}}
}

// rebalanceDelayTicks is how long membership must be stable before a replica is moved off a healthy
// node. A node that returns with an empty disk briefly counts as two members.
const rebalanceDelayTicks = 100

// reconcileReplicas moves the configuration toward the desired placement. New replicas are learners
// until they catch up. Promotions and removals then happen in one joint configuration change, so
// that redundancy never drops.
func (g *group) reconcileReplicas() {
	c := g.log.conf
	if g.leadership.Load() == nil {
		return
	}
	// Leave a joint configuration first. Raft may have dropped its automatic proposal to do so.
	if len(c.GetVotersOutgoing()) > 0 {
		g.proposeConfChange()
		return
	}
	want := g.desiredPlacement()
	voters, ready := g.ensureReplicas(want.voters)
	learners, _ := g.ensureReplicas(want.learners)
	if !ready || len(voters) < len(want.voters) || !g.hasQuorum(voters) {
		return
	}
	var changes []*pb.ConfChangeSingle
	change := func(kind pb.ConfChangeType, id uint64) {
		changes = append(changes, &pb.ConfChangeSingle{Type: kind.Enum(), NodeId: new(id)})
	}
	for _, id := range voters {
		if !slices.Contains(c.GetVoters(), id) {
			change(pb.ConfChangeAddNode, id)
		}
	}
	promotes := len(changes) > 0
	for _, id := range c.GetVoters() {
		switch {
		case slices.Contains(voters, id):
		case g.engine.ticks-g.engine.membersChangedTick < rebalanceDelayTicks && g.engine.isAlive(nodeOf(id)) &&
			!g.engine.isLeaving(nodeOf(id)):
			if promotes { // pure removals of other voters need not wait
				return
			}
		case id == g.replicaID: // removed by the next leader
		case slices.Contains(learners, id):
			change(pb.ConfChangeAddLearnerNode, id)
		default:
			change(pb.ConfChangeRemoveNode, id)
		}
	}
	for _, id := range c.GetLearners() {
		if !slices.Contains(voters, id) && !slices.Contains(learners, id) {
			change(pb.ConfChangeRemoveNode, id)
		}
	}
	if len(changes) > 0 {
		g.proposeConfChange(changes...)
	}
}

// proposeConfChange proposes a configuration change or, without arguments, leaves a joint
// configuration. If Raft drops the proposal, reconcileReplicas retries it.
func (g *group) proposeConfChange(changes ...*pb.ConfChangeSingle) {
	_ = g.raft.ProposeConfChange(&pb.ConfChangeV2{Changes: changes})
	g.engine.scheduleGroup(g)
}

// replaceVoterTicks is how long a voter must be unreachable before a spare node replaces it: ten
// minutes, so that a reboot moves no data.
const replaceVoterTicks = 6000

// desiredPlacement places the group on members that are alive or already vote. In a two-node
// cluster, the leader of group 0 is the primary for all groups, so neither a restart nor a new
// secondary changes the primary.
func (g *group) desiredPlacement() placement {
	e := g.engine
	members := e.plan.members
	var nodes, overdue []uint64
	for _, node := range members {
		switch isVoter := replicaOnNode(node, g.log.conf.GetVoters()) != 0; {
		case e.isAlive(node), isVoter && e.ticks-e.peer(node).lastContactTick < replaceVoterTicks:
			nodes = append(nodes, node)
		case isVoter:
			overdue = append(overdue, node)
		}
	}
	if len(members) == 2 {
		primary := e.routes[0].Load().leader
		if !slices.Contains(members, primary) || !e.isAlive(primary) {
			primary = e.cfg.ID
		}
		if placed := placeOnTwoNodes(members, primary); e.isAlive(placed.voters[0]) {
			return placed
		}
	}
	if len(nodes) < replicationFactor {
		nodes = append(nodes, overdue...)
	}
	return e.plan.placeGroup(g.index, nodes)
}

// replicaOnNode returns the newest of the given replicas on a node, or 0 if there is none.
func replicaOnNode(node uint64, replicas []uint64) (id uint64) {
	for _, x := range replicas {
		if nodeOf(x) == node {
			id = max(id, x)
		}
	}
	return id
}

func (e *Engine) isLeaving(node uint64) bool {
	if node == e.cfg.ID {
		return e.leaving
	}
	return e.peer(node).flags&flagLeaving != 0
}

// ensureReplicas returns the replicas on the given nodes, and invites live nodes whose replica is
// missing or unresponsive to create one. ready reports whether all live nodes are caught up.
func (g *group) ensureReplicas(nodes []uint64) (ids []uint64, ready bool) {
	ready = true
	for _, node := range nodes {
		id := replicaOnNode(node, replicasOf(g.log.conf))
		if id != 0 {
			ids = append(ids, id)
		}
		if id == g.replicaID || !g.engine.isAlive(node) {
			continue
		}
		if !g.isResponsive(id) && g.canReplace(id) {
			g.engine.enqueue(node, &item{Group: g.index, Invite: &replicaInvite{Term: g.term, LastReplicaID: id}})
		}
		ready = ready && g.isResponsive(id) && g.isCaughtUp(id)
	}
	return ids, ready
}

// canReplace reports whether the group has a quorum without an unresponsive replica. A node
// discards its old replica when it creates a new one.
func (g *group) canReplace(id uint64) bool {
	voters := g.log.conf.GetVoters()
	return g.hasQuorum(voters) || !slices.Contains(voters, id)
}

// hasQuorum reports whether a majority of the given voters is responsive.
func (g *group) hasQuorum(voters []uint64) bool {
	responsive := 0
	for _, id := range voters {
		if id == g.replicaID || g.isResponsive(id) {
			responsive++
		}
	}
	return 2*responsive > len(voters)
}

// isResponsive reports whether a replica has responded within the election timeout.
func (g *group) isResponsive(id uint64) bool {
	return id != 0 && g.engine.cfg.Clock()-g.follower(id).lastContact < electionTicks*Tick.Milliseconds()
}

// isCaughtUp reports whether a replica is replicating with little or no lag.
func (g *group) isCaughtUp(id uint64) bool {
	const maxLag = 100 // entries that may be in flight
	p := g.progress(id)
	return p.State == tracker.StateReplicate && p.Match+maxLag >= g.log.applied
}

// handleInvite accepts a leader's invitation, first creating a replica if there is no usable one.
// lastID is the node's latest replica known to the leader; it prevents ID reuse after data loss.
func (g *group) handleInvite(from, term, lastID uint64) {
	if term < g.term {
		return
	}
	if g.raft == nil || g.unclean || g.replicaID < lastID {
		id := max(g.replicaID, g.engine.cfg.ID, lastID) + 1
		if nodeOf(id) != g.engine.cfg.ID {
			g.engine.cfg.Log.Error("replica IDs exhausted by repeated failures; restart this node with an empty data directory",
				"group", g.index)
			return
		}
		g.openReplica(id, newStorage(logBase{}), position{})
		g.persistReplica()
	}
	g.engine.enqueue(from, &item{Group: g.index, Accept: &replicaAccept{ReplicaID: g.replicaID}})
}

// handleAccept adds an invited replica as a learner.
func (g *group) handleAccept(id uint64) {
	if g.leadership.Load() != nil &&
		!slices.Contains(slices.Concat(g.log.conf.GetVoters(), g.log.conf.GetLearners()), id) {
		g.proposeConfChange(&pb.ConfChangeSingle{Type: pb.ConfChangeAddLearnerNode.Enum(), NodeId: new(id)})
	}
}

// Values of leadershipNotice.ReplicaStatus.
const (
	replicaUnassigned uint64 = iota // the node should have no replica
	replicaLagging                  // catching up or awaiting promotion
	replicaCaughtUp
	replicaStatusUnknown // the leader is new or the configuration is joint
)

// broadcastLeadership sends a leadershipNotice to every connected member.
func (g *group) broadcastLeadership(isNew bool) {
	if g.leadership.Load() == nil {
		return
	}
	g.engine.confs[g.index] = g.log.conf
	all := replicasOf(g.log.conf)
	conf := newGroupConfig(g.log.conf)
	want := g.desiredPlacement()
	joint := len(g.log.conf.GetVotersOutgoing()) > 0
	for _, member := range g.engine.members {
		if member.ID == g.engine.cfg.ID || !member.Connected {
			continue
		}
		status := replicaUnassigned
		switch id := replicaOnNode(member.ID, all); {
		case id == 0:
		case isNew, joint:
			status = replicaStatusUnknown
		case !g.isCaughtUp(id), slices.Contains(want.voters, member.ID) && !slices.Contains(g.log.conf.GetVoters(), id):
			status = replicaLagging
		default:
			status = replicaCaughtUp
		}
		g.engine.enqueue(member.ID, &item{
			Group: g.index, Leadership: &leadershipNotice{Term: g.term, ReplicaStatus: status, Config: conf},
		})
	}
	g.engine.updateRoute(g.index, g.engine.cfg.ID, g.term)
}

// handleLeadershipNotice records the group's leader and configuration, and removes the local
// replica if it is no longer assigned to this node.
func (g *group) handleLeadershipNotice(from, term, status uint64, conf *pb.ConfState) {
	g.engine.updateRoute(g.index, from, term)
	if term == g.engine.routes[g.index].Load().term {
		g.engine.confs[g.index] = conf
	}
	g.engine.recoveryBlockedTick[g.index] = g.engine.ticks
	g.activeLeaderTerm = max(g.activeLeaderTerm, term)
	if g.unclean {
		g.passiveSince = g.engine.cfg.Clock()
	}
	if status == replicaStatusUnknown {
		g.engine.notifyLeaderChange() // the new leader now accepts commands
	} else {
		g.caughtUp = status == replicaCaughtUp
	}
	isNew := g.raft != nil && g.log.applied == 0 && g.engine.cfg.Clock()-g.passiveSince < transferBackoffMillis
	// The shards can hold data without a running replica, and no log would ever expire that data.
	if status != replicaUnassigned || g.ahead == positionRemoved || term < g.term || isNew {
		return
	}
	g.removeReplica()
}

// leaderTransfer is the state of a leadership transfer.
type leaderTransfer struct {
	target    uint64 // 0 if no transfer is in progress
	startedAt int64  // ms
	requested bool   // TransferLeader has been called
	retryAt   int64  // earliest start of the next transfer, ms
}

const (
	transferTimeoutMillis = 1_000
	transferBackoffMillis = 10_000 // after a failed transfer

	// transferMessageTTLMillis limits the age of a MsgTimeoutNow and of the vote requests that it
	// triggers. A later election could overlap the old leader's resumed lease.
	transferMessageTTLMillis = 1_000
)

// maybeTransferLeadership starts a transfer if a preferred voter is ready to lead, or if this node
// is ineligible.
func (g *group) maybeTransferLeadership() {
	now := g.engine.cfg.Clock()
	l := g.leadership.Load()
	if l != nil && g.transfer.target == 0 && now-g.transfer.startedAt > transferTimeoutMillis+transferMessageTTLMillis {
		l.leaseRevoked.Store(false)
	}
	if l == nil || g.transfer.target != 0 || now < g.transfer.retryAt ||
		g.engine.ticks-g.confChangedTick < maintenanceTicks {
		// A follower cannot campaign until it has applied the latest configuration.
		return
	}
	disqualifying := flagIneligible
	if g.engine.isEligibleToLead() { // not urgent, so wait for the target's snapshots to finish
		disqualifying |= flagReceivingSnapshot
	}
	for _, node := range g.desiredPlacement().voters {
		id := replicaOnNode(node, g.log.conf.GetVoters())
		if id == 0 {
			continue
		}
		if id == g.replicaID && g.engine.isEligibleToLead() {
			return
		}
		recentContact := now-g.follower(id).lastContact < 3*Tick.Milliseconds()
		if id != g.replicaID && recentContact && g.isCaughtUp(id) && g.engine.peer(node).flags&disqualifying == 0 {
			l.closed.Store(true)
			g.transfer = leaderTransfer{target: id, startedAt: now}
			g.advanceTransfer(l)
			return
		}
	}
}

// advanceTransfer asks Raft to transfer leadership once all local commands have committed. On
// timeout it resumes accepting commands.
func (g *group) advanceTransfer(l *leadership) {
	now := g.engine.cfg.Clock()
	switch {
	case now-g.transfer.startedAt > transferTimeoutMillis:
		g.transfer = leaderTransfer{startedAt: g.transfer.startedAt, retryAt: now + transferBackoffMillis}
		l.closed.Store(false)
		g.engine.notifyLeaderChange()
	case !g.transfer.requested && g.activeCommands.Load() == 0 && !g.pending.hasRecords() && len(g.uncommitted) == 0:
		g.transfer.requested = true
		l.leaseRevoked.Store(true)
		g.raft.TransferLeader(g.transfer.target)
		g.engine.scheduleGroup(g)
	}
}

// bootstrapDelayTicks is how long membership must be stable before bootstrapping.
const bootstrapDelayTicks = 3

// maybeBootstrap creates a cluster once enough nodes are connected and none belongs to one. The
// node that has data from standalone operation bootstraps it, or else the one with the lowest ID.
func (e *Engine) maybeBootstrap() {
	if e.isBootstrapped() || e.ticks-e.membersChangedTick < bootstrapDelayTicks {
		return
	}
	localData := e.advertisedFlags & flagHasData
	founders := []uint64{e.cfg.ID}
	for _, member := range e.members {
		if member.ID == e.cfg.ID || !member.Connected && !e.isAlive(member.ID) {
			continue
		}
		flags := e.peer(member.ID).flags
		if localData != 0 && flags&(flagHasData|flagBootstrapped) == flagHasData &&
			(e.ticks-e.membersChangedTick)%rebalanceDelayTicks == bootstrapDelayTicks {
			e.cfg.Log.Error("cannot bootstrap cluster: multiple nodes have data; empty the data directories of all but one",
				"node", formatNodeID(member.ID))
		}
		// A connected but unresponsive node may still be replaying its journal.
		if !e.isAlive(member.ID) || flags&(flagBootstrapped|flagHasData) != 0 ||
			localData == 0 && member.ID < e.cfg.ID {
			return
		}
		founders = append(founders, member.ID)
	}
	if len(founders) < e.cfg.BootstrapExpect {
		return
	}
	e.cfg.Log.Info("bootstrapping cluster", "nodes", len(founders))
	e.setClusterUUID(e.cfg.ID + uint64(e.cfg.Clock()))
	if localData != 0 {
		founders = founders[:1] // the others join later and receive its data in snapshots
	}
	for n := range e.groups {
		placed := e.plan.placeGroup(n, founders)
		if len(founders) == 2 {
			placed = placeOnTwoNodes(founders, e.cfg.ID)
		}
		conf := &pb.ConfState{Voters: initialReplicaIDs(placed.voters), Learners: initialReplicaIDs(placed.learners)}
		for _, node := range slices.Concat(placed.voters, placed.learners) {
			if node == e.cfg.ID {
				e.groups[n].bootstrapReplica(conf)
			} else {
				e.enqueue(node, &item{Group: n, Bootstrap: new(newGroupConfig(conf))})
			}
		}
	}
	e.sendsBlocked = true // the new replicas must be durable before peers learn of them
	e.scheduleGroup(&e.groups[0])
	e.membersChangedTick = e.ticks // delays a retry in case the messages are lost
	e.advertisedFlags |= flagBootstrapped
}

func initialReplicaIDs(nodes []uint64) (ids []uint64) {
	for _, node := range nodes {
		ids = append(ids, node+1)
	}
	return ids
}

// bootstrapReplica creates the local replica of a new group. The first voter campaigns immediately.
func (g *group) bootstrapReplica(conf *pb.ConfState) {
	id := g.engine.cfg.ID + 1
	if g.replicaID != 0 || !slices.Contains(replicasOf(conf), id) {
		return
	}
	first := position{1, 1}
	log := newStorage(logBase{first, conf})
	log.hardState = &pb.HardState{Term: new(first.term), Vote: new(uint64(0)), Commit: new(first.index)}
	g.openReplica(id, log, first)
	g.persistReplica()
	if conf.GetVoters()[0] == id {
		_ = g.raft.Campaign() // cannot fail for a voter
	}
	g.engine.scheduleGroup(g)
}
