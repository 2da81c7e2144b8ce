package cluster

import (
	"cmp"
	"fmt"
	"log"
	"math"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"
)

// Sentinel values of group.ahead.
var (
	positionDiverged = position{math.MaxUint64, 0} // the store has writes that are in no log
	positionRemoved  = position{math.MaxUint64, 1} // the replica was removed and its shards cleared
)

// group is this node's state for one Raft group, including the local replica if there is one.
type group struct {
	engine *Engine
	index  int

	leadership     atomic.Pointer[leadership] // nil unless this node is the active leader
	activeCommands atomic.Int32               // see beginCommand
	lastRequester  atomic.Uint64              // node that submitted the latest command
	clock          groupClock
	pending        proposalBuffer
	waiters        waitList
	responses      responseCache

	// The remaining fields are guarded by Engine.mu. Times are in ms on the local clock.

	raft             *raft.RawNode // nil if no replica is running
	replicaID        uint64        // 0 if there never was a replica; see nodeOf
	log              *storage
	scheduled        bool // in Engine.runQueue
	state            raft.StateType
	term             uint64
	leader           uint64 // replica ID, according to Raft
	stateChangedAt   int64  // last change of leader or role
	activeLeaderTerm uint64 // highest term seen in a leadershipNotice
	confChangedTick  int

	// How the store relates to the log.
	ahead          position   // the store may contain writes up to here, beyond log.applied
	lastLocalEntry position   // last entry executed here as leader, so already in the store
	snapshotIndex  uint64     // last entry covered by the installed snapshot
	proposed       []uint64   // last sequence number of each proposal without a log index yet
	uncommitted    []proposal // proposals that have a log index

	// Recovery.
	restored       bool  // the replica was recovered from the WAL
	unclean        bool  // the WAL may be missing acknowledged entries
	resumedUnclean bool  // rejoined while unclean, so it delays its campaigns
	passiveSince   int64 // start of the wait for another replica to lead

	// Leader state.
	termStartIndex    uint64 // first entry of the term; 0 until it is appended
	stableIndex       uint64 // last entry flushed to the WAL
	prevTickIndex     uint64 // last log index at the previous tick
	activatedTick     int    // see maybeActivateLeader
	probing           bool   // a heartbeat response arrived in this round
	eagerFollower     uint64 // see replicatesEagerlyTo
	preferredFollower uint64 // default for eagerFollower
	followers         []follower
	transfer          leaderTransfer
	outgoing          map[uint64]outgoingSnapshot // by receiving node

	// Follower state.
	caughtUp        bool              // as reported by the leader
	heartbeatSentAt int64             // latest heartbeat's timestamp, on the leader's clock
	acked           position          // last entry acknowledged to a leader
	receiptWaiters  []receiptWaiter   // responses waiting for acked to advance
	needsSnapshot   bool              // the leader has compacted the missing entries
	incoming        *incomingSnapshot // nil unless a snapshot is being received
}

// leadership is a period during which this node executes a group's commands.
type leadership struct {
	term         uint64
	leaseExpiry  atomic.Int64 // ms
	closed       atomic.Bool  // new commands are rejected
	leaseRevoked atomic.Bool  // a leadership transfer was requested
}

// proposal maps a log index to the sequence number of the entry's last record.
type proposal struct{ index, lastSeq uint64 }

// follower is the leader's view of another replica.
type follower struct {
	id             uint64
	lastContact    int64 // ms
	ackedHeartbeat int64 // send time of the last heartbeat acknowledged in this term, ms
}

// openReplica starts a replica, closing the current one if there is one.
func (g *group) openReplica(id uint64, log *storage, ahead position) {
	g.closeReplica()
	g.replicaID = id
	g.log = log
	g.ahead = ahead
	g.outgoing = make(map[uint64]outgoingSnapshot)
	g.passiveSince = g.engine.cfg.Clock()
	g.lastLocalEntry = position{}
	g.termStartIndex = 0
	g.state = raft.StateFollower
	g.term = log.hardState.GetTerm()
	g.leader = 0
	g.acked = position{}
	node, err := raft.NewRawNode(&raft.Config{
		ID: id, ElectionTick: electionTicks, HeartbeatTick: 1, Storage: log, Applied: log.applied,
		AsyncStorageWrites: true, MaxSizePerMsg: maxPacketBytes, MaxInflightMsgs: 256,
		MaxCommittedSizePerReady: 16 << 20, CheckQuorum: true, PreVote: true,
		DisableProposalForwarding: true, StepDownOnRemoval: true, Logger: g.engine.newRaftLogger(g.index),
	})
	if err != nil {
		panic("cluster: invalid Raft configuration: " + err.Error())
	}
	g.raft = node
	g.unclean = false
	g.resumedUnclean = false
	g.caughtUp = false
	g.needsSnapshot = false
	g.restored = false
}

// newRaftLogger returns a logger that forwards only errors. The library's other output is of no use
// to operators.
func (e *Engine) newRaftLogger(group int) raft.Logger {
	return &raft.DefaultLogger{Logger: log.New(lineWriter(func(line string) {
		if text, ok := strings.CutPrefix(line, "ERROR: "); ok {
			e.cfg.Log.Warn("Raft library error", "group", group, "error", strings.TrimSpace(text))
		}
	}), "", 0)}
}

type lineWriter func(string)

func (w lineWriter) Write(b []byte) (int, error) {
	w(string(b))
	return len(b), nil
}

// persistReplica writes the replica to the WAL. It omits applied entries, so the disk must already
// hold a store snapshot that covers them.
func (g *group) persistReplica() {
	replica := g.captureReplica()
	replica.emitRecords(g.index, g.ahead, g.engine.appendToWAL)
}

// closeReplica stops the replica. Its ID is not reused.
func (g *group) closeReplica() {
	if g.raft == nil {
		return
	}
	g.stepDown()
	g.invalidateStore()
	g.raft = nil
	g.incoming = nil
	g.followers = nil
	g.caughtUp = false
}

// removeReplica stops the replica permanently and clears its shards.
func (g *group) removeReplica() {
	g.closeReplica()
	g.ahead = positionRemoved
	g.engine.appendToWAL(encodeAhead(g.index, g.replicaID, positionRemoved))
	for shard := range shardsPerGroup {
		g.engine.cfg.Store.Clear(g.index*shardsPerGroup + shard)
	}
}

// runIsolated runs f and confines a panic, which is how Raft reports a violated invariant, to this
// replica. The replica is closed; the leader finds it unresponsive and invites the node to create a
// new one.
func (g *group) runIsolated(f func()) {
	defer func() {
		if r := recover(); r != nil {
			g.engine.cfg.Log.Error("replica failed and will be rebuilt from a snapshot",
				"group", g.index, "error", fmt.Sprint(r), "stack", string(debug.Stack()))
			g.engine.metrics.replicaFailures.Inc()
			g.closeReplica()
		}
	}()
	f()
}

func (g *group) tick() {
	if g.unclean {
		g.maybeResumeUnclean()
		return
	}
	g.raft.Tick()
	g.tickIncomingSnapshot()
	// Maintenance is staggered across groups, but runs on every tick after an election or a
	// configuration change, when follow-up work is likely.
	maintenanceDue := g.engine.ticks%maintenanceTicks == g.index%maintenanceTicks ||
		g.engine.ticks-max(g.activatedTick, g.confChangedTick) < maintenanceTicks
	if g.state == raft.StateLeader {
		g.maybeActivateLeader()
		g.renewLease()
		g.updatePreferredFollower()
		if maintenanceDue {
			g.clock.slew(g.engine.cfg.Clock())
			g.expireSnapshotSends()
			g.reconcileReplicas()
			g.broadcastLeadership(false)
		}
		if maintenanceDue || !g.engine.isEligibleToLead() {
			g.maybeTransferLeadership()
		}
	}
	if maintenanceDue && len(g.outgoing) == 0 { // snapshot receivers need the entries that follow
		// A snapshot is cheaper to send than a log that is larger than the data.
		retainBytes := min(maxRetainedLogBytes, batchBytes+g.engine.cfg.Store.Size()/Groups)
		if g.engine.cfg.failpoints.compactEagerly {
			retainBytes = 0
		}
		g.log.compact(int(retainBytes))
	}
	g.engine.scheduleGroup(g)
}

// How long a group must be leaderless before an unclean replica rejoins with the log it has. If the
// other voters can elect a leader, they do so within this time and the replica is replaced.
const (
	uncleanWaitMillis    = 10_000 // if all voters' nodes are alive
	uncleanMaxWaitMillis = 60_000 // otherwise
)

// maybeResumeUnclean lets an unclean replica rejoin once the group has failed to elect a leader
// without it.
func (g *group) maybeResumeUnclean() {
	e := g.engine
	now := e.cfg.Clock()
	allAlive := !slices.ContainsFunc(g.log.conf.GetVoters(), func(id uint64) bool { return !e.isAlive(nodeOf(id)) })
	if now-g.passiveSince < uncleanMaxWaitMillis && (!allAlive || now-g.passiveSince < uncleanWaitMillis) {
		return
	}
	g.unclean = false
	g.resumedUnclean = true
	g.passiveSince = now
	e.metrics.uncleanRecoveries.Inc()
	e.cfg.Log.Warn("resuming after unclean shutdown of a quorum; the last second of writes may be lost",
		"group", g.index)
}

// advance proposes buffered records and processes Raft's output.
func (g *group) advance() {
	if g.raft == nil {
		return
	}
	if !g.throttleProposals() {
		g.proposePending()
	}
	if l := g.leadership.Load(); l != nil && g.transfer.target != 0 {
		g.advanceTransfer(l)
	}
	g.handleReady()
	g.probing = false
}

// flushProposals appends all buffered records to the log, bypassing throttling. It returns g.ahead,
// or positionDiverged if some writes could not be logged.
func (g *group) flushProposals() position {
	if g.raft == nil {
		return positionDiverged
	}
	g.handleReady() // may step down
	if !g.proposePending() {
		return positionDiverged
	}
	g.handleReady()
	return g.ahead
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
	if g.state == raft.StateLeader {
		g.stepDown()
	}
	g.state = s.RaftState
	g.stateChangedAt = g.engine.cfg.Clock()
	if hard != nil {
		g.term = hard.GetTerm()
	}
	if s.Lead != g.leader {
		g.leader = s.Lead
		if s.Lead != raft.None {
			g.engine.updateRoute(g.index, nodeOf(s.Lead), g.term)
		}
	}
	if g.state == raft.StateLeader {
		g.termStartIndex = 0
		g.followers = nil
		g.transfer = leaderTransfer{}
		g.stableIndex = 0
		g.engine.metrics.elections.Inc()
	}
}

// stepDown stops executing commands and fails the reads that are waiting for heartbeats. Writes
// keep waiting, because the next leader may commit them.
func (g *group) stepDown() {
	if g.leadership.Swap(nil) != nil {
		g.caughtUp = !g.isDiverged()
		g.engine.notifyLeaderChange()
	}
	clear(g.outgoing)
	g.waiters.fail(errLeadershipLost, func(w waiter) bool { return w.minAckTime != 0 })
}

// throttleProposals selects the eager follower and reports whether its in-flight window is full. If
// so, ackPackets reschedules the group.
func (g *group) throttleProposals() bool {
	// Prefer the requester, which can then use a receipt.
	g.eagerFollower = g.preferredFollower
	if requester := g.lastRequester.Load(); g.engine.isFastPeer(requester) {
		g.eagerFollower = cmp.Or(replicaOnNode(requester, g.log.conf.GetVoters()), g.preferredFollower)
	}
	if g.eagerFollower == 0 || g.transfer.target != 0 || g.leadership.Load() == nil {
		return false
	}
	p := g.engine.peer(nodeOf(g.eagerFollower))
	if p.inflight < maxInflightPackets {
		return false
	}
	p.throttledGroups |= 1 << g.index
	return true
}

// proposePending proposes the buffered records and reports whether Raft accepted all of them.
func (g *group) proposePending() bool {
	batches := g.pending.drain()
	if len(batches) == 0 {
		return true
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
		replica := persistedReplica{id: g.replicaID, base: g.log.base()}
		g.engine.appendToWAL(replica.encodeBase(g.index, g.ahead))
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
		// A committed configuration change must be durable before any packet is sent. A node that
		// lost it in a crash could win an election with the votes of removed voters, or with its
		// own vote alone.
		g.engine.sendsBlocked = g.engine.sendsBlocked || confChanged
		g.handleCommit(m.GetCommit())
	}
	for _, response := range m.GetResponses() {
		g.engine.awaitingNextFlush = append(g.engine.awaitingNextFlush,
			deferredMessage{g, g.replicaID, envelope{Message: response}})
	}
}

// appendEntries adds entries to the log and the WAL, overwriting any conflicting suffix.
func (g *group) appendEntries(entries []*pb.Entry) {
	g.persistClockOffset()
	g.log.append(entries)
	for _, e := range entries {
		if !g.isDiverged() && e.GetIndex() <= g.ahead.index && e.GetTerm() > g.ahead.term {
			g.markDiverged("uncommitted entries overwritten by a new leader")
		}
		if g.engine.cfg.Disk != nil {
			g.engine.scratch = appendWALEntry(g.engine.scratch[:0], g.index, e)
			g.engine.appendToWAL(g.engine.scratch)
		}
		if g.state != raft.StateLeader || e.GetTerm() != g.term {
			continue
		}
		if g.termStartIndex == 0 {
			g.termStartIndex = e.GetIndex()
		}
		if e.GetType() == pb.EntryNormal && len(e.GetData()) > 0 && len(g.proposed) > 0 {
			g.uncommitted = append(g.uncommitted, proposal{e.GetIndex(), g.proposed[0]})
			g.proposed = g.proposed[1:]
			g.lastLocalEntry = position{e.GetIndex(), e.GetTerm()}
			g.ahead = g.lastLocalEntry
		}
	}
}

// handleCommit releases the responses that depend on entries up to index.
func (g *group) handleCommit(index uint64) {
	g.resolveReceipts()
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
		switch {
		case e.GetType() != pb.EntryNormal:
			g.applyConfChange(e)
		case len(e.GetData()) == 0:
		case e.GetIndex() <= g.snapshotIndex:
			// Covered by the snapshot. Replaying it could undo newer writes whose entries this
			// replica will never receive.
		case e.GetTerm() == g.lastLocalEntry.term && e.GetIndex() <= g.lastLocalEntry.index:
			// Already applied when this node executed the command.
		default:
			if err := forEachField(e.GetData(), g.applyField); err != nil {
				panic(err) // recovered by runIsolated
			}
		}
		g.log.applied = e.GetIndex()
	}
	for _, response := range m.GetResponses() {
		_ = g.raft.Step(response) // local storage responses are never rejected
	}
	g.maybeActivateLeader()
}

// applyField applies one field of an entry's payload.
func (g *group) applyField(f field) error {
	switch f.tag {
	case tagEntryRecord:
		return g.engine.cfg.Store.Restore(f.bytes)
	case tagEntryResponse:
		return g.responses.storeEncoded(f.bytes)
	}
	return nil
}

// applyRecord replays a store record. It panics on a malformed one; see runIsolated.
func (g *group) applyRecord(record []byte) {
	if err := g.engine.cfg.Store.Restore(record); err != nil {
		panic(err)
	}
}

func (g *group) applyConfChange(e *pb.Entry) {
	var change pb.ConfChangeI = &pb.ConfChangeV2{}
	if e.GetType() == pb.EntryConfChange {
		change = &pb.ConfChange{}
	}
	if err := proto.Unmarshal(e.GetData(), change.(proto.Message)); err != nil {
		panic(err)
	}
	g.log.conf = g.raft.ApplyConfChange(change)
	g.confChangedTick = g.engine.ticks
}

// maybeActivateLeader lets an elected leader execute commands once it has applied all entries of
// earlier terms. A diverged leader first tries to transfer leadership to a caught-up voter.
func (g *group) maybeActivateLeader() {
	if g.state != raft.StateLeader || g.termStartIndex == 0 || g.log.applied < g.termStartIndex ||
		g.leadership.Load() != nil {
		return
	}
	g.proposePending() // records left over from an earlier term mark the replica diverged
	switch now := g.engine.cfg.Clock(); {
	case !g.isDiverged():
		g.waiters.release(g.pending.lastSeq.Load(), 0)
	case g.transfer.startedAt == 0:
		g.transfer.startedAt = now
		for _, id := range g.log.conf.GetVoters() {
			if id != g.replicaID && g.progress(id).Match >= g.termStartIndex {
				g.raft.TransferLeader(id)
				break
			}
		}
		return
	case now-g.transfer.startedAt <= transferTimeoutMillis+transferMessageTTLMillis:
		return
	default:
		// The transfer failed. Make this store authoritative by replicating all its shards.
		g.ahead = position{}
		g.invalidateResponses()
		for shard := range shardsPerGroup {
			g.pending.add(shard, g.engine.cfg.Store.AppendSnapshot(nil, g.index*shardsPerGroup+shard))
		}
	}
	g.leadership.Store(&leadership{term: g.term})
	g.activatedTick = g.engine.ticks
	g.renewLease()
	g.broadcastLeadership(true)
	g.reconcileReplicas()
	g.engine.notifyLeaderChange()
	g.engine.scheduleGroup(g)
}

// isDiverged reports whether the store may contain writes that are in no log. A diverged replica
// serves no requests.
func (g *group) isDiverged() bool { return g.ahead == positionDiverged }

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
	g.ahead = positionDiverged
	g.lastLocalEntry = position{}
	g.snapshotIndex = 0
	g.proposed = nil
	g.uncommitted = nil
	g.waiters.fail(errLeadershipLost, func(waiter) bool { return true })
}

// deliverMessage delivers a deferredMessage to the local or a remote replica.
func (g *group) deliverMessage(m envelope) {
	if m.GetTo() == g.replicaID {
		if m.GetType() == pb.MsgStorageAppendResp {
			g.stableIndex = max(g.stableIndex, m.GetIndex())
		}
		_ = g.raft.Step(m.Message) // local storage responses are never rejected
		g.engine.scheduleGroup(g)
		return
	}
	g.sendMessage(m)
}

// campaignDelayMillis is how long a diverged or unclean replica suppresses its vote requests, so
// that a healthy replica wins if it can.
const campaignDelayMillis = 5_000

// activationTimeoutMillis is how long a diverged replica withholds acknowledgments from a leader
// that is not active yet. After that, the leader evidently needs it for a quorum, and cannot supply
// a snapshot until it has one.
const activationTimeoutMillis = 2_000

// sendMessage timestamps and enqueues a Raft message, unless it is redundant or must be suppressed.
func (g *group) sendMessage(m envelope) {
	now := g.engine.cfg.Clock()
	to := g.engine.peer(nodeOf(m.GetTo()))
	urgent := true
	expectsAck := false
	switch m.GetType() {
	case pb.MsgHeartbeat:
		m.sentAt = now
		m.offset = g.clock.offset.Load()
	case pb.MsgHeartbeatResp:
		m.sentAt = g.heartbeatSentAt
	case pb.MsgTimeoutNow:
		m.sentAt = g.clock.now(now)
	case pb.MsgApp:
		if len(m.GetEntries()) == 0 && !g.probing && g.progress(m.GetTo()).State == tracker.StateReplicate {
			return // the next heartbeat carries the commit index
		}
		urgent = to.urgent || g.replicatesEagerlyTo(m.GetTo())
		expectsAck = m.GetTo() == g.eagerFollower && len(m.GetEntries()) > 0
	case pb.MsgAppResp:
		if g.isDiverged() && !m.GetReject() &&
			(g.activeLeaderTerm == g.term || now-g.stateChangedAt < activationTimeoutMillis) {
			return // the quorum should consist of replicas that are able to lead
		}
		at := position{m.GetIndex(), m.GetTerm()}
		if !m.GetReject() && (at.term > g.acked.term || at.index > g.acked.index) {
			g.acked = at
			g.resolveReceipts()
		}
	case pb.MsgPreVote, pb.MsgVote:
		m.sentAt = g.clock.now(now)
		if (g.isDiverged() || g.resumedUnclean) && now-g.passiveSince < campaignDelayMillis {
			return
		}
	}
	m.group = g.index
	g.engine.enqueueRaft(to.id, &m)
	to.urgent = urgent
	to.expectsAck = to.expectsAck || expectsAck
}

// replicatesEagerlyTo reports whether new entries are sent to a replica immediately. With three
// voters, the leader and one follower form a quorum, so entries for the other follower are batched
// to save packets and WAL writes.
func (g *group) replicatesEagerlyTo(id uint64) bool {
	c := g.log.conf
	return id == g.eagerFollower || g.eagerFollower == 0 || g.transfer.target != 0 || len(c.GetVoters()) != 3 ||
		len(c.GetVotersOutgoing()) > 0 || !slices.Contains(c.GetVoters(), id)
}

// slowPenaltyTicks is how long a node counts as slow after a late acknowledgment or a slow flush.
const slowPenaltyTicks = 100

// updatePreferredFollower keeps the preferred follower while it acknowledges entries within a tick,
// and otherwise picks the fast voter with the longest log. Ties break the same way in all of a
// node's groups, so that they share packets.
func (g *group) updatePreferredFollower() {
	e := g.engine
	slowRank := func(id uint64) int { // sorts slow voters last
		if !e.isFastPeer(nodeOf(id)) {
			return 1
		}
		return 0
	}
	voters := slices.DeleteFunc(slices.Clone(g.log.conf.GetVoters()), func(id uint64) bool {
		return id == g.replicaID || !e.isAlive(nodeOf(id))
	})
	isCandidate := slices.Contains(voters, g.preferredFollower)
	if isCandidate && g.progress(g.preferredFollower).Match < g.prevTickIndex {
		e.peer(nodeOf(g.preferredFollower)).slowUntilTick = e.ticks + slowPenaltyTicks
	}
	g.prevTickIndex = g.log.lastPosition().index
	switch {
	case isCandidate && slowRank(g.preferredFollower) == 0:
	case len(voters) == 0:
		g.preferredFollower = 0
	default:
		g.preferredFollower = slices.MinFunc(voters, func(a, b uint64) int {
			return cmp.Or(slowRank(a)-slowRank(b), cmp.Compare(g.progress(b).Match, g.progress(a).Match),
				cmp.Compare(a-g.replicaID, b-g.replicaID))
		})
	}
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

func (g *group) handleItem(from uint64, m *item) {
	switch {
	case m.Leadership != nil:
		g.handleLeadershipNotice(from, m.Leadership.Term, m.Leadership.ReplicaStatus, m.Leadership.Config.toRaft())
	case m.Removal != nil:
		g.engine.handleRemovalNotice(m.Removal.Node, m.Removal.Force)
	case m.Claim != nil:
		g.handleRecoveryClaim(from, m.Claim.toPosition())
	case m.Route != nil:
		g.engine.updateRoute(g.index, m.Route.Leader, m.Route.Term)
	case m.Invite != nil:
		g.handleInvite(from, m.Invite.Term, m.Invite.LastReplicaID)
	case m.Accept != nil:
		if nodeOf(m.Accept.ReplicaID) == from {
			g.handleAccept(m.Accept.ReplicaID)
		}
	case m.Evict != nil:
		g.evictValues(m.Evict.Tenant, m.Evict.Bytes)
	case m.SnapshotRequest != nil:
		g.handleSnapshotRequest(from, m.SnapshotRequest)
	case m.SnapshotChunk != nil:
		g.handleSnapshotChunk(from, m.SnapshotChunk)
	case m.Bootstrap != nil:
		g.bootstrapReplica(m.Bootstrap.toRaft())
	}
}

// step filters a message from another replica and passes it to Raft.
func (g *group) step(from uint64, m envelope) {
	if g.raft == nil || m.GetTo() != g.replicaID || nodeOf(m.GetFrom()) != from || g.unclean {
		return
	}
	switch m.GetType() {
	case pb.MsgHeartbeat:
		if m.GetTerm() >= g.term {
			g.heartbeatSentAt = m.sentAt
			g.clock.syncToLeader(m.GetFrom(), m.sentAt+m.offset, g.engine.cfg.Clock())
		}
	case pb.MsgHeartbeatResp:
		g.handleHeartbeatResponse(&m)
		// Raft probes a lagging follower with an empty append, which must not be suppressed.
		g.probing = true
	case pb.MsgApp:
		if m.GetTerm() >= g.term && g.log.conflictsWithCommitted(m.Message) {
			panic("leader has lost committed entries, possibly in a power failure")
		}
	case pb.MsgAppResp:
		g.follower(m.GetFrom()).lastContact = g.engine.cfg.Clock()
	case pb.MsgVote, pb.MsgPreVote:
		if g.restored && g.engine.ticks <= electionTicks+1 || len(m.Context) > 0 && g.isTransferExpired(&m) {
			// A vote could violate a leader lease: one granted before this node restarted, or one
			// that resumed after a transfer expired.
			return
		}
	case pb.MsgTimeoutNow:
		if g.isTransferExpired(&m) || g.isDiverged() {
			return
		}
	case pb.MsgSnap: // carries no data; the replica pulls the snapshot
		g.needsSnapshot = true
		g.tickIncomingSnapshot()
		return
	case pb.MsgProp, pb.MsgReadIndex, pb.MsgReadIndexResp, pb.MsgTransferLeader, pb.MsgForgetLeader:
		return // never sent between nodes
	}
	_ = g.raft.Step(m.Message) // fails for messages from removed replicas, which are ignored
	g.engine.scheduleGroup(g)
}

// isTransferExpired reports whether a leadership transfer message is too old to act on.
func (g *group) isTransferExpired(m *envelope) bool {
	return g.clock.now(g.engine.cfg.Clock())-m.sentAt > transferMessageTTLMillis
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
