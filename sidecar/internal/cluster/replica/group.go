package replica

import (
	"cmp"
	"fmt"
	"log"
	"runtime/debug"
	"strings"
	"sync/atomic"

	"go.etcd.io/raft/v3"
)

// gate is the part of a group that commands use without Engine.mu.
type gate struct {
	engine *Engine
	index  int

	leadership     atomic.Pointer[leadership] // nil unless this server is the active leader
	activeCommands atomic.Int32               // see beginCommand
	clock          groupClock
	pending        proposalBuffer
	waiters        waitList
	invalidations  waitList // by readlease.Grantor.Barrier
	responses      responseCache
}

// gateOf returns the gate of a group. Code that does not hold Engine.mu uses it instead of
// Engine.groups, and so cannot reach the guarded fields.
func (e *Engine) gateOf(group int) *gate { return &e.groups[group].gate }

// group is this server's state for one Raft group. All but the gate is guarded by Engine.mu. Times
// are in ms on the local clock.
type group struct {
	gate

	replica
	store     storeStatus
	notice    receivedNotice
	reports   map[uint64]receivedReport // by server; see exchangeReports
	verified  verifyRound               // the last round that this server completed as leader
	scheduled bool                      // in Engine.runQueue
	failure   error                     // see fail
}

// replica is the state of one Raft node. A replica that has failed keeps everything but raft. Only
// replicaID and term are meaningful once it is removed.
type replica struct {
	raft            *raft.RawNode // nil if no replica is running
	replicaID       uint64        // 0 if there never was a replica
	log             *storage      // nil if the server has no replica
	role            raft.StateType
	term            uint64
	leader          uint64 // replica ID, according to Raft
	roleChangedAt   int64  // last change of leader or role
	confChangedTick int
	passiveSince    int64 // start of the wait for another replica to lead, or to be added
	termEndedTick   int   // see endTerm
	mayVoteAtTick   int   // until then, a leader's lease may rely on this replica

	failures    int  // since the group last had an active leader
	hasPanicked bool // the store has diverged in a panic

	// For electionCause.
	isFounder       bool                        // it has created the group, and has not been elected yet
	leadershipOffer struct{ from, term uint64 } // the last MsgTimeoutNow

	// How the store relates to the log.
	lastLocalEntry position   // last entry executed here as leader, so already in the store
	snapshotIndex  uint64     // last entry covered by the installed snapshot
	restoredIndex  uint64     // last entry in the WAL at startup
	proposed       []uint64   // last sequence number of each proposal without a log index yet
	uncommitted    []proposal // proposals that have a log index

	leaderState

	// Follower state.
	heartbeatTerm   uint64            // of the latest heartbeat
	heartbeatSentAt int64             // its timestamp, on the clock of that term's leader
	offered         position          // of the latest snapshot that the leader has offered; see lacksCompactedEntries
	incoming        *incomingSnapshot // nil unless a snapshot is being received
}

// leaderState is reset whenever a replica wins an election.
type leaderState struct {
	termStartIndex    uint64 // first entry of the term; 0 until it is appended
	activatedTick     int    // see maybeActivateLeader
	probing           bool   // a heartbeat response arrived in this round
	followers         []follower
	transfer          leaderTransfer
	outgoing          map[uint64]outgoingSnapshot // by receiving server
	verifying         *verifyRound                // nil between rounds
	ticksWithoutLease int
	recentlyApplied   [2]uint64 // the applied index at the last two whole seconds, the older first
	acceptsDataLoss   bool      // see Engine.AcceptDataLoss
	configIndex       uint64    // of the last configuration change applied in this term
	proposedVersion   uint64    // of the last membership proposed in this term
}

// leadership is a period during which this server executes a group's commands.
type leadership struct {
	term        uint64
	leaseExpiry atomic.Int64 // ms
	closed      atomic.Bool  // new commands are rejected
	attempts    attemptOrder
}

// proposal maps a log index to the sequence number of the entry's last record.
type proposal struct{ index, lastSeq uint64 }

// follower is the leader's view of another replica.
type follower struct {
	id             uint64
	lastContact    int64  // ms
	ackedHeartbeat int64  // send time of the last heartbeat acknowledged in this term, ms
	diverged       bool   // as of its last heartbeat response
	applied        uint64 // likewise
	withheld       withheldAppends
}

// storeShard converts the index of one of the group's shards to the store's shard number.
func (g *gate) storeShard(shard int) int { return g.index*shardsPerGroup + shard }

// openReplica starts a replica, discarding the current one if there is one.
func (g *group) openReplica(id uint64, log *storage, status storeStatus) error {
	g.discardReplica()
	g.replica = replica{replicaID: id, log: log}
	g.store = status
	return g.startRaft()
}

// startRaft starts the Raft node of a new, restored or failed replica.
func (g *group) startRaft() error {
	node, err := raft.NewRawNode(&raft.Config{
		ID: g.replicaID, ElectionTick: electionTicks, HeartbeatTick: 1, Storage: g.log, Applied: g.log.applied,
		AsyncStorageWrites: true, MaxSizePerMsg: maxPacketBytes >> g.engine.cfg.failpoints.sizeShift,
		MaxInflightMsgs: 256,
		// With less, a follower would be sent nothing after a large entry, and fall behind the compaction.
		MaxInflightBytes:         uint64(g.engine.cfg.MaxEntryBytes + maxPacketBytes),
		MaxCommittedSizePerReady: 16 << 20, CheckQuorum: true, PreVote: true,
		DisableProposalForwarding: true, StepDownOnRemoval: true, Logger: g.engine.newRaftLogger(g.index),
	})
	if err != nil {
		return fmt.Errorf("start Raft node: %w", err)
	}
	g.raft = node
	g.term = g.log.hardState.GetTerm()
	g.restoredIndex = g.log.lastPosition().Index
	g.passiveSince = g.engine.cfg.Clock()
	return nil
}

// newRaftLogger returns a logger that forwards errors as warnings. The library's other output, such as
// votes and changes of term, matters only in a bug report.
func (e *Engine) newRaftLogger(group int) raft.Logger {
	return &raft.DefaultLogger{Logger: log.New(lineWriter(func(line string) {
		if text, ok := strings.CutPrefix(line, "ERROR: "); ok {
			e.cfg.Log.Warn("Raft library error", "group", group, "error", strings.TrimSpace(text))
		} else {
			e.cfg.Log.Debug("Raft event", "group", group, "detail", strings.TrimSpace(line))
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
	persisted := g.captureReplica()
	persisted.emitRecords(g.index, func(record []byte) { g.engine.appendToWAL(record) })
}

// stopRaft stops the Raft node, and keeps the log and the store. Like a crash, it forgets only what
// has not been acknowledged.
func (g *group) stopRaft() {
	if g.raft == nil {
		return
	}
	g.stepDown()
	if len(g.proposed) > 0 { // the store has writes that only Raft's memory held
		g.invalidateStore()
	}
	g.failWaitingWrites()
	g.term = g.latestLeaderTerm()
	g.raft = nil
	g.role = raft.StateFollower
	g.leader = raft.None
	g.incoming = nil
	g.offered = position{}
}

// discardReplica stops the replica and drops its log. Its ID is not reused.
func (g *group) discardReplica() {
	g.stopRaft()
	g.invalidateStore()
	g.replica = replica{replicaID: g.replicaID, term: g.term}
}

// removeReplica stops the replica permanently and clears its shards.
func (g *group) removeReplica() {
	g.discardReplica()
	g.store = storeStatus{State: storeEmpty}
	g.engine.appendToWAL(encodeStoreStatus(g.index, g.replicaID, g.store))
	g.clearShards()
}

func (g *group) clearShards() {
	for shard := range shardsPerGroup {
		g.engine.cfg.Store.Clear(g.storeShard(shard))
	}
	g.responses.clear()
}

// fail records an error, which may be nil, that makes the replica unusable. No more entries are
// applied, and run stops the replica when the current event has been handled.
func (g *group) fail(err error) { g.failure = cmp.Or(g.failure, err) }

// restartTicks is the interval at which a failed replica is restarted.
const restartTicks = 50

// run handles one event of the group, and confines a failure to its replica. The replica keeps its
// log, because the same failure may have hit the others. It is restarted periodically, unless a
// leader that can do without it invites this server to create a new one.
func (g *group) run(handle func()) {
	defer func() {
		if r := recover(); r != nil { // the Raft library reports violated invariants by panicking
			g.fail(fmt.Errorf("panic: %v\n%s", r, debug.Stack()))
		}
		if g.failure == nil {
			return
		}
		g.engine.cfg.Log.Error("replica failed and will be restarted or rebuilt", "group", g.index, "error", g.failure)
		g.engine.metrics.replicaFailures.Inc()
		g.failure = nil
		g.failures++
		g.stopRaft()
		if g.engine.cfg.failpoints.discardEarly {
			g.discardReplica()
		}
	}()
	handle()
}

func (g *group) tick() {
	e := g.engine
	// Scanning once per tick is cheaper than a timer per waiter.
	now := e.cfg.Clock()
	g.waiters.fail(errQuorumTimeout, func(w waiter) bool { return now-w.startedAt > RequestTimeout.Milliseconds() })
	if e.ticks%responseCacheTicks == 0 {
		g.responses.expire()
	}
	if e.ticks%maintenanceTicks == 0 {
		g.exchangeReports()
	}
	if g.raft == nil {
		if g.log != nil && e.ticks%restartTicks == 0 {
			g.fail(g.startRaft())
		}
		return
	}
	e.scheduleGroup(g)
	g.raft.Tick()
	if g.campaignTurn() == turnOfSelf {
		g.fail(g.raft.Campaign())
	}
	g.tickIncomingSnapshot()
	g.exitIfPanicsLeftNoStore()
	// Maintenance is staggered across groups, but runs on every tick after a change, when follow-up
	// work is likely.
	maintenanceDue := e.ticks%maintenanceTicks == g.index%maintenanceTicks ||
		e.ticks-max(g.activatedTick, g.confChangedTick, e.changedTick) <= maintenanceTicks
	if maintenanceDue {
		g.compactLog()
	}
	if g.role == raft.StateLeader {
		g.tickLeader(maintenanceDue)
	}
}

func (g *group) tickLeader(maintenanceDue bool) {
	g.maybeActivateLeader()
	g.renewLease()
	if g.engine.ticks%maintenanceTicks == 0 {
		g.clock.slew(g.engine.cfg.Clock())
		g.recentlyApplied = [2]uint64{g.recentlyApplied[1], g.log.applied}
	}
	if maintenanceDue {
		g.expireSnapshotSends()
		g.reconcileReplicas()
		g.broadcastLeadership()
	}
	if maintenanceDue || g.engine.mustGiveUpGroups() {
		g.maybeTransferLeadership()
	}
	g.tickVerification()
	g.checkLease() // last, because it may end the term
}

func (g *group) compactLog() {
	// A snapshot receiver needs the entries that follow its snapshot, until it has acknowledged them.
	upTo := g.log.applied
	for server := range g.outgoing {
		receiver := replicaOnServer(server, replicasOf(g.log.conf))
		upTo = min(upTo, g.progress(receiver).Match)
	}
	// The log is not charged to the memory limit, so it must stay small in proportion to the data.
	retainBytes := min(maxRetainedLogBytes, minRetainedLogBytes+g.engine.cfg.Store.Size()/(4*Groups))
	if g.engine.cfg.failpoints.compactEagerly {
		retainBytes = 0
	}
	g.log.compact(int(retainBytes), upTo)
}
