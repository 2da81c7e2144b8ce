package cluster

import (
	"cmp"
	"maps"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
)

// A node is a member if it is connected or appears in the Raft configuration of any group, unless
// it has been forgotten. Leaders remove the replicas of forgotten nodes. Only the resulting
// configuration changes are persisted.

// Node is an entry in the address book.
type Node struct {
	ID        uint64 // the low byte is 0
	Connected bool   // the transport has a connection to it
	Replaced  bool   // another node has taken its address, so it is forgotten automatically
}

// removal marks a node as forgotten. Any packet from that node cancels it.
type removal struct {
	local      bool // initiated by this node, which therefore broadcasts it
	expiryTick int  // extended while the removal is in progress
	force      bool // allows forced recovery of groups that have lost quorum
}

const (
	// removalTTLTicks is how long a removal outlives the node's last replica, which gives the new
	// configurations time to reach all members.
	removalTTLTicks = 50

	// recoveryDelayTicks is how long a node must see neither a leader nor a better log before it
	// forces the recovery of a group.
	recoveryDelayTicks = 30

	// recoveryTermJump is added to the term in a forced recovery. If forgotten nodes return and
	// elect a leader, its term is lower, so they drop their replicas on contact with the recovered
	// group.
	recoveryTermJump = 1 << 16
)

// Forget removes a permanently failed node from the cluster. With force, groups that have lost
// quorum to forgotten nodes are recovered from a single survivor, once every member is either alive
// or forgotten. Force is unsafe if the forgotten nodes are still running: two clients could hold
// the same lock.
func (e *Engine) Forget(node uint64, force bool) {
	e.cfg.Log.Warn("member removed by operator", "node", formatNodeID(node), "force", force)
	e.post(func() { e.peer(node).removal = removal{true, e.ticks + removalTTLTicks, force} })
}

// handleRemovalNotice adopts another member's removal, unless the node is alive.
func (e *Engine) handleRemovalNotice(node uint64, force bool) {
	if !e.isAlive(node) {
		state := &e.peer(node).removal
		state.force = state.force && e.isForgotten(node) || force
		state.expiryTick = e.ticks + removalTTLTicks
	}
}

func (e *Engine) isForgotten(node uint64) bool { return e.ticks < e.peer(node).removal.expiryTick }

// detectClusterMismatch reports whether p belongs to a separately bootstrapped cluster. The two
// must never exchange Raft messages, because their logs reuse the same indexes and terms. A node
// without replicas adopts the peer's cluster UUID instead.
func (e *Engine) detectClusterMismatch(p *peer, flags nodeFlags, uuid uint64) bool {
	prev := p.clusterMismatch
	p.clusterMismatch = false
	switch {
	case uuid == e.clusterUUID || flags&flagBootstrapped == 0:
	case e.clusterUUID == 0 || !e.isBootstrapped():
		e.setClusterUUID(uuid)
	case uuid != 0:
		p.clusterMismatch = true
		if !prev {
			e.cfg.Log.Error("node belongs to another cluster with the same ID; stop one cluster and delete its data directories",
				"node", formatNodeID(p.id))
			e.schedulePacket(p) // lets the peer log the mismatch too
		}
	}
	return p.clusterMismatch
}

func (e *Engine) setClusterUUID(uuid uint64) {
	e.clusterUUID = uuid
	e.appendToWAL(encodeClusterUUID(uuid))
	for n := range e.routes {
		e.routes[n].Store(&route{})
	}
}

// replicasOf returns the voters, learners and outgoing voters of a configuration.
func replicasOf(c *pb.ConfState) []uint64 {
	return slices.Concat(c.GetVoters(), c.GetLearners(), c.GetVotersOutgoing())
}

// configuredNodes returns this node and all nodes that have replicas. complete is false if the
// configuration of any group is unknown.
func (e *Engine) configuredNodes() (nodes map[uint64]bool, complete bool) {
	nodes = map[uint64]bool{e.cfg.ID: true}
	complete = true
	for n, g := range e.allGroups() {
		ids := replicasOf(e.confs[n])
		if g.raft != nil {
			ids = append(ids, replicasOf(g.log.conf)...)
		}
		complete = complete && len(ids) > 0
		for _, id := range ids {
			nodes[nodeOf(id)] = true
		}
	}
	return nodes, complete
}

// refreshMembers recomputes the members, the forgotten nodes and the placement plan.
func (e *Engine) refreshMembers() {
	configured, complete := e.configuredNodes()
	known := make(map[uint64]Node)
	for id := range configured {
		known[id] = Node{ID: id}
	}
	for _, member := range e.cfg.Nodes() {
		if e.peer(member.ID).clusterMismatch {
			continue
		}
		if member.Connected || configured[member.ID] || !complete {
			// An unknown configuration could include any node.
			known[member.ID] = member
		} else if e.cfg.DropNode != nil {
			e.cfg.DropNode(member.ID)
		}
	}
	var staying []uint64
	prev := e.members
	e.members = nil
	e.forgotten = nil
	for _, id := range slices.Sorted(maps.Keys(known)) {
		member := known[id]
		state := &e.peer(id).removal
		if !e.isForgotten(member.ID) {
			*state = removal{}
		}
		if state.local || member.Replaced {
			state.local = true
			state.expiryTick = e.ticks + removalTTLTicks
		}
		if e.isForgotten(member.ID) {
			e.forgotten = append(e.forgotten, member)
			continue
		}
		e.members = append(e.members, member)
		if !e.isLeaving(id) {
			staying = append(staying, id)
		}
	}
	if !slices.Equal(e.plan.members, staying) {
		e.plan = newPlacementPlan(staying)
	}
	if !slices.EqualFunc(prev, e.members, func(a, b Node) bool { return a.ID == b.ID }) {
		e.membersChangedTick = e.ticks
	}
}

// broadcastItem enqueues an item for every connected member.
func (e *Engine) broadcastItem(m *item) {
	for _, member := range e.members {
		if member.Connected && member.ID != e.cfg.ID {
			e.enqueue(member.ID, m)
		}
	}
}

// broadcastRemovals announces the removals initiated by this node.
func (e *Engine) broadcastRemovals() {
	for _, member := range e.forgotten {
		if state := e.peer(member.ID).removal; state.local {
			e.broadcastItem(&item{Removal: &removalNotice{Node: member.ID, Force: state.force}})
		}
	}
}

// isRecoveryForced reports whether an operator has authorized forced recovery. It checks all peers,
// because a new node may never have known the forgotten node as a member.
func (e *Engine) isRecoveryForced() bool {
	return slices.ContainsFunc(e.peers, func(p *peer) bool { return p.removal.force && e.isForgotten(p.id) })
}

// tickForcedRecovery recovers the groups that have lost quorum. Members broadcast their last log
// positions on every tick, and only the one with the most up-to-date log recovers a group. Recovery
// waits while any member is unreachable, because that member might recover it too.
func (e *Engine) tickForcedRecovery() {
	forced := e.isRecoveryForced()
	agreed := forced && !slices.ContainsFunc(e.members, func(member Node) bool {
		return member.ID != e.cfg.ID && (!e.isAlive(member.ID) || e.peer(member.ID).flags&flagForcedRecovery == 0)
	})
	for n, g := range e.allGroups() {
		if forced {
			e.broadcastItem(&item{Group: n, Claim: new(newLogPosition(g.lastLogPosition()))})
		}
		if !agreed || !g.hasLostQuorum() {
			e.recoveryBlockedTick[n] = e.ticks
		} else if e.ticks-e.recoveryBlockedTick[n] > recoveryDelayTicks {
			g.runIsolated(g.forceRecovery)
		}
	}
}

// handleRecoveryClaim yields the recovery to the sender if its log is more up to date. The higher
// node ID wins a tie.
func (g *group) handleRecoveryClaim(from uint64, end position) {
	local := g.lastLogPosition()
	if cmp.Or(cmp.Compare(end.term, local.term), cmp.Compare(end.index, local.index),
		cmp.Compare(from, g.engine.cfg.ID)) > 0 {
		g.engine.recoveryBlockedTick[g.index] = g.engine.ticks
	}
}

// lastLogPosition returns the zero position if there is no replica.
func (g *group) lastLogPosition() position {
	if g.raft == nil {
		return position{}
	}
	return g.log.lastPosition()
}

// hasLostQuorum reports whether, as far as this node knows, the group has no quorum without the
// forgotten nodes.
func (g *group) hasLostQuorum() bool {
	if g.lastLogPosition().index == 0 {
		return true
	}
	lost := func(voters []uint64) bool {
		forgotten := 0
		for _, id := range voters {
			if g.engine.isForgotten(nodeOf(id)) {
				forgotten++
			}
		}
		return forgotten > 0 && 2*forgotten >= len(voters)
	}
	// The configuration may be stale while the replica is unclean or receiving a snapshot.
	c := g.log.conf
	return !g.unclean && g.incoming == nil && (lost(c.GetVoters()) || lost(c.GetVotersOutgoing()))
}

// forceRecovery restarts the group with a new local replica as its only voter. If no log survives,
// the group starts from the local store's shards, which are usually empty.
func (g *group) forceRecovery() {
	id := max(g.replicaID, g.engine.cfg.ID) + 1
	hasReplica := g.lastLogPosition().index > 0
	g.engine.cfg.Log.Warn("forcing recovery of group on this node", "group", g.index, "has_replica", hasReplica)
	if !hasReplica {
		g.log = newStorage(logBase{position{1, 1}, &pb.ConfState{}})
		g.ahead = positionDiverged
	}
	b := logBase{g.log.base().position, &pb.ConfState{Voters: []uint64{id}}}
	log := newStorage(b)
	for _, e := range g.log.entriesAfter(b.index) {
		// Blank out configuration changes, which could reinstate the old voters.
		if e.GetType() != pb.EntryNormal {
			e = &pb.Entry{Term: e.Term, Index: e.Index}
		}
		log.append([]*pb.Entry{e})
	}
	term := max(g.term, g.engine.routes[g.index].Load().term) + recoveryTermJump
	log.hardState = &pb.HardState{Term: new(term), Vote: new(uint64(0)), Commit: new(b.index)}
	// The new log omits applied entries, so the shards must be persisted. Mark the old log diverged
	// first, in case a crash leaves it paired with these shards.
	if hasReplica {
		g.engine.appendToWAL(encodeAhead(g.index, g.replicaID, positionDiverged))
	}
	for shard := range shardsPerGroup {
		g.engine.appendToWAL(g.engine.cfg.Store.AppendSnapshot(nil, g.index*shardsPerGroup+shard))
	}
	g.openReplica(id, log, g.ahead)
	g.persistReplica()
	_ = g.raft.Campaign() // cannot fail for a voter
	g.engine.scheduleGroup(g)
}
