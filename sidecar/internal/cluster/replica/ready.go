package replica

import (
	"fmt"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica/replicapb"
)

// advance proposes buffered records and processes Raft's output.
func (g *group) advance() {
	if g.raft == nil {
		return
	}
	g.proposePending()
	g.handleReady()
	g.probing = false
	g.sendWithheldAppends()
	if g.log.bytes > maxRetainedLogBytes && !g.raft.HasReady() { // too much to keep until the next maintenance
		g.compactLog()
	}
	if l := g.leadership.Load(); l != nil && g.transfer.target != 0 {
		g.advanceTransfer(l)
	} else if g.isDivergedLeader() {
		g.offerLeadership()
	}
}

// flushProposals appends all buffered records to the log. It returns the status of a snapshot of
// the shards that was completed before the call, which is diverged if a write could not be logged.
func (g *group) flushProposals() storeStatus {
	if g.raft != nil {
		g.handleReady() // may step down
	}
	if g.log == nil || !g.proposePending() {
		return storeStatus{State: storeDiverged}
	}
	if g.raft != nil {
		g.handleReady()
	}
	if g.store.State == storeConsistent && g.store.Ahead.Index < g.log.applied {
		return consistentUpTo(g.log.positionAt(g.log.applied))
	}
	return g.store
}

// handleReady processes one raft.Ready.
func (g *group) handleReady() {
	if !g.raft.HasReady() {
		return
	}
	g.engine.scheduleGroup(g) // processing it may produce another
	ready := g.raft.Ready()
	if s := ready.SoftState; s != nil {
		g.handleStateChange(s, ready.HardState)
	}
	for _, m := range ready.Messages {
		switch m.GetTo() {
		case raft.LocalAppendThread:
			g.handleStorageAppend(m)
		case raft.LocalApplyThread:
			if g.incoming != nil {
				g.incoming.deferredApplies = append(g.incoming.deferredApplies, m)
			} else {
				g.applyEntries(m)
			}
		default:
			g.sendMessage(envelope{Message: m})
		}
	}
}

// handleStateChange reacts to a new leader or a new role.
func (g *group) handleStateChange(s *raft.SoftState, hard *pb.HardState) {
	if g.role == raft.StateLeader {
		g.stepDown()
	}
	g.role = s.RaftState
	g.roleChangedAt = g.engine.cfg.Clock()
	if hard != nil && hard.GetTerm() != g.term {
		g.term = hard.GetTerm()
		g.offered = position{} // the next leader may still have the entries
	}
	g.leader = s.Lead
	if g.role == raft.StateLeader {
		g.leaderState = leaderState{
			outgoing: make(map[uint64]outgoingSnapshot), acceptsDataLoss: g.engine.cfg.failpoints.leadWhenDiverged,
		}
		g.clock.synchronized = true // it now defines the group's time
		g.recordElection()
	}
}

// stepDown stops executing commands and fails the reads that are waiting for heartbeats. Writes
// keep waiting, because the next leader may commit them.
func (g *group) stepDown() {
	g.leadership.Store(nil)
	g.verifying = nil
	clear(g.outgoing)
	g.waiters.fail(errLeadershipLost, func(w waiter) bool { return w.minAckTime != 0 })
}

// proposePending proposes the buffered records and reports whether Raft accepted all of them.
func (g *group) proposePending() bool {
	batches := g.pending.drain()
	if len(batches) == 0 {
		return true
	}
	if g.pending.isTorn.Load() {
		g.stepDown()
	}
	if g.leadership.Load() == nil {
		g.markDiverged("leadership lost while executing commands")
		return false
	}
	for i, batch := range batches {
		if err := g.raft.Propose(batch.data); err != nil {
			g.pending.requeue(batches[i:]) // Raft drops proposals during a leadership transfer
			g.engine.metrics.proposalRetries.Inc()
			return false
		}
		g.proposed = append(g.proposed, batch.lastSeq)
		g.pending.recycle(batch.data) // Raft has copied it
	}
	return true
}

// handleStorageAppend writes a MsgStorageAppend to the log and the WAL, and defers its responses
// until the next flush.
func (g *group) handleStorageAppend(m *pb.Message) {
	if s := m.GetSnapshot(); !raft.IsEmptySnap(s) {
		metadata := s.GetMetadata()
		g.log.reset(logBase{position{metadata.GetIndex(), metadata.GetTerm()}, metadata.GetConfState()})
		persisted := persistedReplica{id: g.replicaID, base: g.log.base(), store: g.store}
		g.engine.appendToWAL(persisted.encodeBase(g.index))
	}
	if m.Vote != nil {
		g.term = m.GetTerm()
	}
	if len(m.GetEntries()) > 0 {
		g.appendEntries(m.GetEntries())
	}
	if m.Vote != nil { // Raft sets term, vote and commit together
		prev := g.log.hardState
		g.log.hardState = &pb.HardState{Term: m.Term, Vote: m.Vote, Commit: m.Commit}
		confChanged := g.log.hasConfChange(prev.GetCommit(), m.GetCommit())
		if prev.GetTerm() != m.GetTerm() || prev.GetVote() != m.GetVote() || confChanged {
			g.engine.appendToWAL(encodeHardState(g.index, g.log.hardState))
		}
		// A committed configuration change must be durable before any packet is sent. A server that
		// lost it in a crash could win an election with the votes of removed voters, or with its
		// own vote alone.
		if confChanged {
			g.engine.blockSends()
		}
		g.handleCommit(m.GetCommit())
	}
	for _, response := range m.GetResponses() {
		g.engine.awaitingNextFlush = append(g.engine.awaitingNextFlush,
			deferredMessage{g, g.replicaID, envelope{Message: response}})
	}
}

// appendEntries adds entries to the log and the WAL, overwriting any conflicting suffix.
func (g *group) appendEntries(entries []*pb.Entry) {
	g.persistClock(time.Second.Milliseconds())
	for _, e := range entries {
		if g.store.isOverwrittenBy(positionOf(e)) {
			g.markDiverged("uncommitted entries overwritten by a new leader")
		}
		g.engine.scratch = appendWALEntryHead(g.engine.scratch[:0], g.index, e)
		g.engine.appendToWAL(g.engine.scratch, e.GetData())
		if g.role != raft.StateLeader || e.GetTerm() != g.term {
			continue
		}
		if g.termStartIndex == 0 {
			g.termStartIndex = e.GetIndex()
		}
		if e.GetType() == pb.EntryNormal && len(e.GetData()) > 0 && len(g.proposed) > 0 {
			g.uncommitted = append(g.uncommitted, proposal{e.GetIndex(), g.proposed[0]})
			g.proposed = g.proposed[1:]
			g.lastLocalEntry = positionOf(e)
			g.store = consistentUpTo(g.lastLocalEntry)
		}
	}
	g.log.append(entries) // last, so that a replica that fails never has more than its WAL
}

// handleCommit releases the responses that depend on entries up to index.
func (g *group) handleCommit(index uint64) {
	last := uint64(0)
	for len(g.uncommitted) > 0 && g.uncommitted[0].index <= index {
		last = g.uncommitted[0].lastSeq
		g.uncommitted = g.uncommitted[1:]
	}
	if last > 0 {
		g.waiters.release(last, g.quorumAckTime())
	}
}

// applyEntries applies the committed entries of a MsgStorageApply to the store.
func (g *group) applyEntries(m *pb.Message) {
	for _, e := range m.GetEntries() {
		if g.failure != nil {
			return
		}
		if err := g.applyEntry(e); err != nil {
			g.fail(fmt.Errorf("apply entry %d: %w", e.GetIndex(), err))
			return
		}
		g.log.applied = e.GetIndex()
	}
	for _, response := range m.GetResponses() {
		g.fail(g.raft.Step(response))
	}
	g.maybeActivateLeader()
}

func (g *group) applyEntry(e *pb.Entry) error {
	if e.GetType() != pb.EntryNormal {
		return g.applyConfChange(e)
	}
	if e.GetIndex() <= g.snapshotIndex {
		// Replaying it could undo newer writes whose entries this replica will never receive.
		return nil
	}
	executedHere := e.GetTerm() == g.lastLocalEntry.Term && e.GetIndex() <= g.lastLocalEntry.Index
	return forEachChange(e.GetData(), func(change *replicapb.Change) error {
		switch {
		case change.Membership != nil: // takes effect only when committed, even on the leader
			return g.engine.applyMembership(change.Membership)
		case executedHere:
		case change.Record != nil:
			return g.engine.cfg.Store.Restore(change.Record)
		case change.Response != nil:
			g.responses.storeReplicated(change.Response)
		case change.ChecksumRequest != nil:
			return g.applyChecksumRequest(e.GetIndex(), change.ChecksumRequest)
		}
		return nil
	})
}

func (g *group) applyConfChange(e *pb.Entry) error {
	var change pb.ConfChangeI = &pb.ConfChangeV2{}
	if e.GetType() == pb.EntryConfChange {
		change = &pb.ConfChange{}
	}
	if err := proto.Unmarshal(e.GetData(), change.(proto.Message)); err != nil {
		return fmt.Errorf("decode configuration change: %w", err)
	}
	g.log.conf = g.raft.ApplyConfChange(change)
	g.confChangedTick = g.engine.ticks
	g.configIndex = e.GetIndex()
	return nil
}

// maybeActivateLeader lets an elected leader execute commands once it has applied all entries of
// earlier terms.
func (g *group) maybeActivateLeader() {
	if g.role != raft.StateLeader || g.termStartIndex == 0 || g.log.applied < g.termStartIndex ||
		g.leadership.Load() != nil {
		return
	}
	// A stalled command was admitted under an earlier leadership, and its client may have moved on.
	if g.activeCommands.Load() > 0 {
		return
	}
	g.proposePending() // records left over from an earlier term mark the replica diverged
	switch {
	case !g.isDiverged():
		g.waiters.release(g.pending.lastSeq.Load(), 0)
	case g.acceptsDataLoss:
		g.proposeStore()
	default:
		return // see offerLeadership
	}
	g.acceptsDataLoss = false
	for shard := range shardsPerGroup {
		g.engine.cfg.Store.BeginServing(g.storeShard(shard), g.clock.now(g.engine.cfg.Clock()))
	}
	g.leadership.Store(&leadership{term: g.term})
	g.activatedTick = g.engine.ticks
	g.renewLease()
	g.broadcastLeadership()
	g.reconcileReplicas()
	g.engine.cfg.OnLeadership()
	g.engine.scheduleGroup(g)
}

func (g *group) isDiverged() bool { return g.store.State == storeDiverged }

// markDiverged invalidates the store. It also aborts an incoming snapshot, because the unlogged
// write may have hit a shard that was already installed.
func (g *group) markDiverged(reason string) {
	if g.engine.cfg.failpoints.ignoreDivergence {
		g.pending.drain()
		return
	}
	if !g.isDiverged() {
		g.engine.cfg.Log.Info("replica diverged and will be resynchronized from the leader",
			"group", g.index, "reason", reason)
		g.engine.metrics.divergences.Inc()
	}
	g.invalidateStore()
	g.closeIncomingSnapshot()
}

// invalidateStore marks the store as inconsistent with the log, discards the proposal tracking and
// fails all waiting commands.
func (g *group) invalidateStore() {
	if !g.isDiverged() {
		g.passiveSince = g.engine.cfg.Clock()
	}
	g.store = storeStatus{State: storeDiverged}
	g.lastLocalEntry = position{}
	g.snapshotIndex = 0
	g.failWaitingWrites()
}

func (g *group) failWaitingWrites() {
	g.proposed = nil
	g.uncommitted = nil
	g.waiters.fail(errLeadershipLost, func(waiter) bool { return true })
}

// deliverMessage delivers a deferredMessage to the local or a remote replica.
func (g *group) deliverMessage(m envelope) {
	if m.GetTo() == g.replicaID {
		_ = g.raft.Step(m.Message) // fails only for its own vote or acknowledgment after its removal
		g.engine.scheduleGroup(g)
		return
	}
	g.sendMessage(m)
}
