package cluster

import (
	"cmp"
	"fmt"
	"log/slog"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/coatcheck/coatcheck/sidecar/internal/clock"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

const (
	// Groups is the number of Raft groups, and thus the maximum number of leader nodes.
	Groups         = 32
	shardsPerGroup = command.Shards / Groups

	// Tick is the interval at which Engine.Tick must be called.
	Tick = 100 * time.Millisecond

	electionTicks    = 10 // Raft randomizes the timeout to between 1x and 2x this value
	leaseMarginTicks = 2  // election timeout minus lease duration
	maintenanceTicks = 10 // interval between replica and leader placement checks

	maxRetainedLogBytes = 4 << 20 // applied entries retained per replica for lagging followers
	maxPacketBytes      = 1 << 20 // soft limit: the last item may exceed it

	// Items that no response depends on are batched up to batchBytes or batchDelay. A stalled eager
	// follower therefore adds batchDelay to the commit latency.
	batchBytes = 64 << 10
	batchDelay = 20 * time.Millisecond

	// maxInflightPackets limits a peer's unacknowledged packets of new entries. Further writes are
	// coalesced into one entry until the peer responds.
	maxInflightPackets = 2
)

// Config is the configuration of an Engine.
type Config struct {
	ID              uint64 // node ID; the low byte is ignored
	Store           *store.Store
	Disk            Disk       // nil disables persistence
	Clock           clock.Func // ms
	BootstrapExpect int        // number of nodes required to bootstrap a cluster

	// UncleanShutdown indicates that acknowledged entries may be missing from the WAL, as after a
	// power failure.
	UncleanShutdown bool

	// Send delivers a packet on a best-effort basis. It must not block or retain the slice.
	Send func(to uint64, packet []byte)
	// After calls f after d, on any goroutine.
	After func(d time.Duration, f func())
	// Nodes returns the address book.
	Nodes func() []Node
	// DropNode, if not nil, removes a non-member from the address book.
	DropNode func(id uint64)

	Log     *slog.Logger
	Metrics *Metrics // optional

	failpoints failpoints
}

// failpoints let tests inject bugs, to verify that the simulation detects them.
type failpoints struct {
	skipQuorumWait   bool  // respond before the commit
	ignoreDivergence bool  // keep uncommitted writes after stepping down
	extraLeaseMillis int64 // extend leases beyond the safe duration

	// The following are safe; they only make rare paths common.
	compactEagerly bool   // force lagging followers to install a snapshot
	stall          func() // called before and after the store applies a command
}

// Engine runs this node's replicas of all groups. It is safe for concurrent use.
type Engine struct {
	cfg          Config
	metrics      *Metrics
	dirtyGroups  atomic.Uint64 // bitmap of the groups with new records
	leaderChange atomic.Pointer[chan struct{}]
	routes       [Groups]atomic.Pointer[route]
	reachability atomic.Pointer[reachability]

	shardClock command.ShardClock // the clock of each shard's group

	inbox struct {
		sync.Mutex
		events  []func() // a nil event only triggers processGroups
		running bool     // a goroutine is running the event loop
	}

	mu                 sync.Mutex // guards the fields below
	groups             [Groups]group
	persisted          [Groups]persistedReplica // filled by Restore, consumed by Start
	ticks              int
	membersChangedTick int
	peers              []*peer
	awaitingNextFlush  []deferredMessage // depend on records that are not being flushed yet
	flushing           bool
	awaitingFlush      []deferredMessage // depend on the flush in progress
	batchTimerSet      bool
	sendsBlocked       bool      // hold all packets until the WAL is flushed
	walDirty           bool      // records were appended since the last flush started
	flushTicks         int       // duration of the flush in progress
	degradedUntilTick  int       // set when a flush is slow
	receivingUntilTick int       // see flagReceivingSnapshot
	runQueue           []*group  // see scheduleGroup
	scratch            []byte    // reusable buffer for a WAL record
	draining           bool      // shedding leadership
	wasReady           bool      // see Ready
	leaving            bool      // shedding replicas
	advertisedFlags    nodeFlags // sent in every packet header
	members            []Node    // as of the last tick, sorted by ID
	packet             []byte    // reusable buffer for the packet being sent

	clusterUUID         uint64 // 0 if unknown
	forgotten           []Node // forgotten nodes that still have replicas
	plan                placementPlan
	confs               [Groups]*pb.ConfState // as announced by the leaders
	recoveryBlockedTick [Groups]int           // last tick that ruled out a forced recovery
}

// route is the last known leader node of a group.
type route struct{ leader, term uint64 }

// reachability divides the other members by whether they were in contact recently.
type reachability struct{ unreachable, reachable []uint64 }

// peer is this node's view of another node.
type peer struct {
	id              uint64
	flags           nodeFlags
	lastContact     int64 // ms
	lastContactTick int   // initially the tick in which the peer was discovered
	removal         removal

	clusterMismatch bool // see detectClusterMismatch

	outbox     []byte // encoded items of the next packet
	urgent     bool   // send without waiting for a full batch
	expectsAck bool   // outbox contains eagerly replicated entries

	slowUntilTick   int    // see updatePreferredFollower
	inflight        int    // unacknowledged packets since the last batch timeout
	throttledGroups uint64 // bitmap of the groups waiting for an acknowledgment
}

// ackPackets reduces the peer's in-flight count and resumes the groups throttled on it.
func (e *Engine) ackPackets(p *peer, packets int) {
	p.inflight = max(0, p.inflight-packets)
	if p.throttledGroups != 0 {
		e.dirtyGroups.Or(p.throttledGroups)
		p.throttledGroups = 0
	}
}

// New returns an Engine. Call Restore, if needed, before Start.
func New(cfg Config) *Engine {
	cfg.ID = nodeOf(cfg.ID)
	cfg.BootstrapExpect = max(1, cfg.BootstrapExpect)
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	cfg.Metrics = cmp.Or(cfg.Metrics, NewMetrics(prometheus.NewRegistry()))
	e := &Engine{cfg: cfg, metrics: cfg.Metrics, members: []Node{{ID: cfg.ID}}}
	e.shardClock = func(shard int) int64 { return e.groups[groupOf(shard)].clock.now(e.cfg.Clock()) }
	e.leaderChange.Store(new(make(chan struct{})))
	e.reachability.Store(&reachability{})
	for n := range e.groups {
		e.groups[n].engine = e
		e.groups[n].index = n
		e.routes[n].Store(&route{})
	}
	cfg.Store.OnShardChange(e.bufferRecord, e.mayEvict)
	return e
}

// Start starts the replicas recovered by Restore.
func (e *Engine) Start() {
	e.mu.Lock()
	defer e.mu.Unlock()
	for n := range e.persisted {
		g := &e.groups[n]
		x := &e.persisted[n]
		g.replicaID = x.id
		g.runIsolated(func() { g.restoreReplica(x) })
		e.persisted[n] = persistedReplica{}
	}
	e.advertisedFlags = e.currentFlags()
}

func groupOf(shard int) int { return shard / shardsPerGroup }

// nodeOf returns the node that hosts a replica. A replica ID is the node ID with a generation
// counter in the low byte.
func nodeOf(id uint64) uint64 { return id &^ 0xff }

// formatNodeID formats a node ID for logs and errors.
func formatNodeID(id uint64) string { return fmt.Sprintf("%016x", id) }

// bufferRecord queues a store record for proposal. The store calls it with the shard locked.
func (e *Engine) bufferRecord(shard int, record []byte) {
	g := &e.groups[groupOf(shard)]
	g.pending.add(shard%shardsPerGroup, record)
	if bit := uint64(1) << g.index; e.dirtyGroups.Load()&bit == 0 {
		e.dirtyGroups.Or(bit)
	}
}

// Tick advances the Engine's logical clock. Call it once per [Tick].
func (e *Engine) Tick() { e.post(e.tick) }

// Receive handles a packet from another node. It takes ownership of the slice.
func (e *Engine) Receive(from uint64, packet []byte) {
	e.post(func() {
		if err := e.handlePacket(nodeOf(from), packet); err != nil {
			e.cfg.Log.Warn("dropped malformed packet", "node", formatNodeID(nodeOf(from)), "error", err)
		}
	})
}

// maxInlineRounds bounds how long a caller of post runs the event loop before handing it to a new
// goroutine.
const maxInlineRounds = 4

// post runs f on the event loop with mu held. If the loop is idle, the caller runs it; otherwise f
// may run after post returns.
func (e *Engine) post(f func()) {
	e.inbox.Lock()
	e.inbox.events = append(e.inbox.events, f)
	running := e.inbox.running
	e.inbox.running = true
	e.inbox.Unlock()
	if !running {
		e.runEventLoop(maxInlineRounds)
	}
}

// runEventLoop drains the inbox, moving to a new goroutine after the given number of rounds. A
// negative number means no limit.
func (e *Engine) runEventLoop(rounds int) {
	var spare []func()
	for ; ; rounds-- {
		if rounds == 0 {
			go e.runEventLoop(-1)
			return
		}
		e.inbox.Lock()
		events := e.inbox.events
		e.inbox.events = spare[:0]
		e.inbox.running = len(events) > 0
		e.inbox.Unlock()
		if len(events) == 0 {
			return
		}
		e.mu.Lock()
		for _, f := range events {
			if f != nil {
				f()
			}
		}
		e.processGroups()
		e.mu.Unlock()
		clear(events)
		spare = events
	}
}

// scheduleGroup queues g for processGroups.
func (e *Engine) scheduleGroup(g *group) {
	if !g.scheduled {
		g.scheduled = true
		e.runQueue = append(e.runQueue, g)
	}
}

// processGroups advances dirty and scheduled groups until none remain. The caller must hold mu.
func (e *Engine) processGroups() {
	for {
		for dirty := e.dirtyGroups.Swap(0); dirty != 0; dirty &= dirty - 1 {
			e.scheduleGroup(&e.groups[bits.TrailingZeros64(dirty)])
		}
		queue := e.runQueue
		if len(queue) == 0 {
			return
		}
		e.runQueue = nil
		for _, g := range queue {
			g.scheduled = false
			g.runIsolated(g.advance)
		}
		e.sendDuePackets()
		e.flushWAL()
		e.sendDuePackets()
	}
}

// deferredMessage is a Raft message that must not be delivered until the preceding WAL records are
// flushed.
type deferredMessage struct {
	group     *group
	replicaID uint64
	message   envelope
}

// flushWAL starts a flush if messages are waiting for one, and delivers them when it completes.
func (e *Engine) flushWAL() {
	if e.flushing || len(e.awaitingNextFlush) == 0 && !e.sendsBlocked {
		return
	}
	e.awaitingFlush = e.awaitingNextFlush
	e.awaitingNextFlush = nil
	if e.walDirty && e.cfg.Disk != nil {
		e.walDirty = false
		e.flushTicks = 0
		e.flushing = !e.cfg.Disk.Flush(func() { e.post(e.handleFlushDone) })
	}
	if !e.flushing {
		e.deliverFlushed()
	}
}

func (e *Engine) handleFlushDone() {
	e.flushing = false
	e.deliverFlushed()
	e.flushWAL()
}

// deliverFlushed delivers the messages released by a flush, unless their replica has been closed.
func (e *Engine) deliverFlushed() {
	e.sendsBlocked = e.sendsBlocked && e.walDirty // newer records need another flush
	for _, d := range e.awaitingFlush {
		if d.group.raft != nil && d.group.replicaID == d.replicaID {
			d.group.runIsolated(func() { d.group.deliverMessage(d.message) })
		}
	}
	e.awaitingFlush = nil
}

// isEligibleToLead reports whether this node is neither draining nor degraded by a slow disk.
func (e *Engine) isEligibleToLead() bool { return !e.draining && e.ticks >= e.degradedUntilTick }

func (e *Engine) allGroups() []*group {
	all := make([]*group, Groups)
	for n := range all {
		all[n] = &e.groups[n]
	}
	return all
}

func (e *Engine) countGroups(match func(g *group) bool) (n int) {
	for i := range e.groups {
		if match(&e.groups[i]) {
			n++
		}
	}
	return n
}

// isBootstrapped reports whether this node has ever had a replica.
func (e *Engine) isBootstrapped() bool {
	return e.countGroups(func(g *group) bool { return g.replicaID != 0 }) > 0
}

func (e *Engine) currentFlags() (flags nodeFlags) {
	set := func(flag nodeFlags, enabled bool) {
		if enabled {
			flags |= flag
		}
	}
	set(flagBootstrapped, e.isBootstrapped())
	set(flagIneligible, !e.isEligibleToLead())
	set(flagReceivingSnapshot, e.ticks < e.receivingUntilTick)
	set(flagLeaving, e.leaving)
	set(flagHasData, e.cfg.Store.Size() > 0)
	set(flagForcedRecovery, e.isRecoveryForced())
	return flags
}

// peer returns the state of a node, creating it if necessary.
func (e *Engine) peer(id uint64) *peer {
	for _, p := range e.peers {
		if p.id == id {
			return p
		}
	}
	p := &peer{id: id, lastContactTick: e.ticks}
	e.peers = append(e.peers, p)
	return p
}

func (e *Engine) isAlive(id uint64) bool { return e.hadContactWithin(id, 3) }

// isLeaderReachable tolerates as much silence as the longest election timeout, so that readiness
// does not flap when a leader is slow or is replaced quickly.
func (e *Engine) isLeaderReachable(id uint64) bool { return e.hadContactWithin(id, 2*electionTicks) }

func (e *Engine) hadContactWithin(id uint64, ticks int64) bool {
	return id == e.cfg.ID || e.cfg.Clock()-e.peer(id).lastContact < ticks*Tick.Milliseconds()
}

// enqueue adds a control message to the next packet for a node. It does not retain m.
func (e *Engine) enqueue(to uint64, m *item) {
	p := e.preparePacket(to)
	p.outbox = appendControlField(p.outbox, tagPacketItem, m)
}

// enqueueRaft adds a Raft message to the next packet for a node. It does not retain m.
func (e *Engine) enqueueRaft(to uint64, m *envelope) {
	p := e.preparePacket(to)
	p.outbox = appendEnvelope(p.outbox, m)
}

// preparePacket makes a packet due for a node, first sending the current one if it is full.
func (e *Engine) preparePacket(to uint64) *peer {
	p := e.peer(to)
	if len(p.outbox) > maxPacketBytes && !e.sendsBlocked {
		e.sendPacket(p)
	}
	e.schedulePacket(p)
	return p
}

// schedulePacket makes a packet due for p, even if there are no items to send.
func (e *Engine) schedulePacket(p *peer) { p.urgent = true }

func (e *Engine) sendPacket(p *peer) {
	if p.expectsAck {
		p.inflight++
	}
	header := packetHeader{Flags: e.advertisedFlags, ClusterUUID: e.clusterUUID}
	e.packet = appendControlField(e.packet[:0], tagPacketHeader, &header)
	e.packet = append(e.packet, p.outbox...)
	e.cfg.Send(p.id, e.packet)
	p.urgent = false
	p.expectsAck = false
	p.outbox = p.outbox[:0]
	if cap(p.outbox) > 4*batchBytes {
		p.outbox = nil
		e.packet = nil
	}
}

func (e *Engine) sendDuePackets() {
	for _, p := range e.peers {
		if !e.sendsBlocked && (p.urgent || len(p.outbox) > batchBytes) {
			e.sendPacket(p)
		}
		if !e.batchTimerSet && (len(p.outbox) > 0 && !e.sendsBlocked || p.throttledGroups != 0) {
			e.batchTimerSet = true
			e.cfg.After(batchDelay, func() { e.post(e.handleBatchTimeout) })
		}
	}
}

// handleBatchTimeout sends partial batches and resumes throttled groups.
func (e *Engine) handleBatchTimeout() {
	e.batchTimerSet = false
	for _, p := range e.peers {
		e.ackPackets(p, p.inflight)
		p.urgent = p.urgent || len(p.outbox) > 0
	}
	e.sendDuePackets()
}

func (e *Engine) handlePacket(from uint64, packet []byte) error {
	header, items, err := decodePacketHeader(packet)
	if err != nil {
		return err
	}
	p := e.peer(from)
	if e.detectClusterMismatch(p, header.Flags, header.ClusterUUID) {
		return nil
	}
	p.flags = header.Flags
	p.lastContact = e.cfg.Clock()
	p.lastContactTick = e.ticks
	p.removal = removal{}
	e.ackPackets(p, 1)
	return forEachField(items, func(f field) error {
		switch f.tag {
		case tagPacketRaft:
			m, err := decodeEnvelope(f.bytes)
			if err != nil {
				return err
			}
			g := &e.groups[m.group]
			g.runIsolated(func() { g.step(from, m) })
		case tagPacketItem:
			var m item
			if _, err := decodeMessage(f.bytes, &m); err != nil {
				return err
			}
			g := &e.groups[m.Group]
			g.runIsolated(func() { g.handleItem(from, &m) })
		}
		return nil
	})
}

func (e *Engine) tick() {
	e.ticks++
	e.refreshMembers()
	e.advertisedFlags = e.currentFlags()
	e.broadcastRemovals()
	e.tickForcedRecovery()
	if e.flushing {
		e.flushTicks++
		if e.flushTicks >= electionTicks/2 {
			e.degradedUntilTick = e.ticks + slowPenaltyTicks
		}
	}
	for _, g := range e.allGroups() {
		g.resolveReceipts()
		if e.ticks%responseCacheTicks == 0 {
			g.responses.expire()
		}
		// Scanning once per tick is cheaper than a timer per waiter.
		g.waiters.fail(errQuorumTimeout, func(w waiter) bool {
			return e.cfg.Clock()-w.startedAt > requestTimeout.Milliseconds()
		})
		if g.raft != nil {
			g.runIsolated(g.tick)
		}
	}
	e.requestEvictions()
	e.maybeBootstrap()
	view := &reachability{}
	for _, member := range e.members {
		if member.ID == e.cfg.ID {
			continue
		}
		if e.isAlive(member.ID) {
			view.reachable = append(view.reachable, member.ID)
		} else {
			view.unreachable = append(view.unreachable, member.ID)
		}
		if member.Connected {
			e.schedulePacket(e.peer(member.ID)) // nodes without replicas need the flags too
			e.sendRouteHints(member.ID)
		}
	}
	e.reachability.Store(view)
	e.sendDuePackets()
}

// sendRouteHints periodically sends the known leaders to a node, which may be partitioned from
// them.
func (e *Engine) sendRouteHints(node uint64) {
	if e.ticks%maintenanceTicks != 0 {
		return
	}
	for n := range e.routes {
		if r := e.routes[n].Load(); r.leader != 0 && r.leader != e.cfg.ID && r.leader != node {
			e.enqueue(node, &item{Group: n, Route: &routeHint{Leader: r.leader, Term: r.term}})
		}
	}
}

// updateRoute records the leader of a group, ignoring stale terms.
func (e *Engine) updateRoute(n int, node, term uint64) {
	if prev := e.routes[n].Load(); term < prev.term || term == prev.term && node == prev.leader {
		return
	}
	e.routes[n].Store(&route{node, term})
	e.notifyLeaderChange()
}

// notifyLeaderChange wakes the requests that are waiting to retry.
func (e *Engine) notifyLeaderChange() { close(*e.leaderChange.Swap(new(make(chan struct{})))) }
