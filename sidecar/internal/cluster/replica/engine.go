package replica

import (
	"cmp"
	"log/slog"
	"math/bits"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coatcheck/coatcheck/sidecar/internal/clock"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/readlease"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

const (
	// Groups is the number of Raft groups.
	Groups         = membership.Groups
	shardsPerGroup = membership.ShardsPerGroup

	// Tick is the interval at which Engine.Tick must be called.
	Tick = 100 * time.Millisecond

	// RequestTimeout bounds a request, including retries. It is below the PHP client's 5 s timeout.
	RequestTimeout = 4 * time.Second

	electionTicks    = 10 // Raft randomizes the timeout to between 1x and 2x this value
	leaseMarginTicks = 2  // election timeout minus lease duration
	maintenanceTicks = 10 // interval between replica and leader placement checks

	// Applied entries retained per replica for lagging followers.
	minRetainedLogBytes = 64 << 10
	maxRetainedLogBytes = 4 << 20

	maxPacketBytes = 1 << 20 // soft limit: the last item may exceed it
)

// Config is the configuration of an Engine.
type Config struct {
	Name string // of this server
	Zone string
	// Replicas is the number of voters per group in a cluster that this server bootstraps.
	Replicas int
	// VerifyInterval is how often leaders compare checksums with their followers. 0 disables it.
	VerifyInterval time.Duration
	// Probation is the base length of a membership.Probation, for servers and for read leases.
	Probation time.Duration
	// MaxEntryBytes bounds the payload of a log entry, apart from the records of evictions and of
	// concurrent commands. A command that needs more is refused with command.WriteTooLarge. 0 means no
	// limit.
	MaxEntryBytes int

	Store  *store.Store
	Disk   Disk
	Clock  clock.Func    // ms
	Random *rand.ChaCha8 // must be seeded differently at every start

	// Send delivers a packet on a best-effort basis. It must not block or retain the slice.
	Send func(to uint64, packet []byte)
	// SendData is like Send for a packet that must not delay those of Send, or of other streams. The
	// packet is the concatenation of parts, which are never modified.
	SendData func(to uint64, stream byte, parts [][]byte)
	// IsCongested reports whether a packet of Send could overtake one of SendData, or should wait.
	IsCongested func(to uint64) bool
	// SendLeases is like Send for a node's read leases. The node may be this server.
	SendLeases func(to uint64, response *readlease.Response)
	// NameOfNode returns the name of a connected server or agent, for the log.
	NameOfNode func(id uint64) string
	// ConnectedServers returns the other servers that Send can reach, members or not.
	ConnectedServers func() []uint64
	// OnLeadership is called when this server becomes the active leader of a group. It must not
	// block, and may call no method of the Engine other than LocalState.
	OnLeadership func()
	// Exit ends the process as a crash would, so that the store is not saved.
	Exit func()
	// FsyncLatency optionally returns how long Disk takes to sync, for Status. It must not block.
	FsyncLatency func() time.Duration

	Log     *slog.Logger
	Metrics prometheus.Registerer // optional

	failpoints failpoints
}

// failpoints let tests inject bugs, to verify that the simulation detects them.
type failpoints struct {
	skipQuorumWait   bool  // respond before the commit
	ignoreDivergence bool  // keep uncommitted writes after stepping down
	trustWallClock   bool  // lead after a restart without asking the voters for the time
	extraLeaseMillis int64 // extend leases beyond the safe duration

	ignoreRequestIDs    bool // execute every retry
	unorderedAttempts   bool // execute forwarded commands however late they arrive
	resumeAfterTransfer bool // stay in the term of a leadership transfer
	leadWhenDiverged    bool // make a diverged store authoritative without an operator
	discardEarly        bool // discard a replica as soon as it fails or the leader has applied its removal
	unboundedEntries    bool // accept commands of any size, and log a diverged store by shard

	skipInvalidationWait   bool // respond while near caches hold the old value
	transferWithReadLeases bool // transfer leadership before read leases expire
	voteWithReadLeases     bool // vote after stepping down, before read leases expire

	// The following are safe; they only make rare paths common.
	sizeShift      int    // divide the sizes of packets and snapshot chunks, and checksumBudget, by this power of two
	compactEagerly bool   // force lagging followers to install a snapshot
	stall          func() // called before and after the store applies a command

	onChecksum func() // lets tests count the shards that are hashed
}

// Engine runs this server's replicas of all groups. It is safe for concurrent use.
type Engine struct {
	cfg         Config
	id          uint64
	metrics     *metrics
	uuid        atomic.Pointer[string] // of members
	electing    atomic.Uint64          // see refreshElecting
	dirtyGroups atomic.Uint64          // bitmap of the groups with new records
	shardClock  command.ShardClock     // the clock of each shard's group
	readLeases  *readlease.Grantor

	inbox struct {
		sync.Mutex
		events  []func() // a nil event only triggers processGroups
		running bool     // a goroutine is running the event loop
	}

	mu        sync.Mutex // guards the fields below
	groups    [Groups]group
	persisted [Groups]persistedReplica // filled by Restore, consumed by Start
	runQueue  []*group                 // see scheduleGroup
	ticks     int
	started   bool // see Start

	lastRoundSeq uint64 // see verifyRound

	members     membership.Membership
	placement   membership.Placement // of members
	founding    bool                 // this server has begun a bootstrap, but not created the groups yet
	changedTick int                  // last change of members, or return of a peer

	peers         []*peer
	connected     []uint64     // see Config.ConnectedServers; as of the last tick
	header        packetHeader // of this server's packets
	encodedHeader []byte
	packet        []byte // reusable buffer for the packet being sent
	sendsBlocked  bool   // hold all packets; see blockSends
	// sendsAwaitNextFlush is set if the flush in progress began before the latest call of blockSends.
	sendsAwaitNextFlush bool

	awaitingNextFlush []deferredMessage // depend on records that are not being flushed yet
	awaitingFlush     []deferredMessage // depend on the flush in progress
	flushing          bool
	flushTicks        int    // duration of the flush in progress
	flushBytes        int    // its size
	unflushedBytes    int    // appended since the last flush started
	scratch           []byte // reusable buffer for a WAL record

	draining           bool // shedding leadership
	hasQuarantine      bool // see MarkQuarantined
	unloggedElections  []wonElections
	hasCaughtUp        bool      // see CheckCaughtUp
	health             health    // of this server
	maxDelay           recentMax // of this server's flushes and round trips, in ms; see group.hasHungRecently
	receivingUntilTick int       // see flagReceivingSnapshot

	hasLoggedKeptGroups bool // during the current probation
}

// New returns an Engine. Call Restore, if needed, before Start.
func New(cfg Config) *Engine {
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	e := &Engine{cfg: cfg, id: membership.ServerID(cfg.Name), metrics: newMetrics(cfg.Metrics)}
	e.setMembership(membership.Membership{})
	e.shardClock = func(shard int) int64 { return e.gateOf(membership.GroupOf(shard)).clock.now(e.cfg.Clock()) }
	// An entry that is below the target size must have room for the largest command and its response.
	targetBytes := targetEntryBytes
	if cfg.MaxEntryBytes > 0 && !cfg.failpoints.unboundedEntries {
		targetBytes = min(targetBytes, cfg.MaxEntryBytes/16)
		cfg.Store.LimitWrites(cfg.MaxEntryBytes - 2*targetBytes)
	}
	for n := range e.groups {
		e.groups[n].pending.targetBytes = targetBytes
		e.groups[n].engine = e
		e.groups[n].index = n
		e.groups[n].invalidations.onComplete = e.observeInvalidationWait
	}
	cfg.Store.OnShardChange(e.bufferRecord, e.mayEvict)
	e.readLeases = e.newGrantor()
	cfg.Store.TrackCaches(e.readLeases)
	return e
}

// Start starts the replicas recovered by Restore.
func (e *Engine) Start() {
	e.mu.Lock()
	defer e.mu.Unlock()
	for n := range e.persisted {
		g := &e.groups[n]
		g.clock.resume(e.cfg.Clock())
		g.run(func() { g.fail(g.restoreReplica(&e.persisted[n])) })
		e.persisted[n] = persistedReplica{}
	}
	if e.members.Exists() {
		// The previous run may have written records without syncing them. Raft acknowledges restored
		// entries and votes without writing them again, so a flush has to precede that.
		e.appendToWAL(encodeMembership(e.members, e.founding))
	}
	e.started = true
	e.refreshHeader()
	e.warnIfZoneDiffers()
}

// bufferRecord queues a store record for proposal. The store calls it with the shard locked.
func (e *Engine) bufferRecord(shard int, record []byte) {
	g := e.gateOf(membership.GroupOf(shard))
	g.pending.add(shard%shardsPerGroup, record)
	if bit := uint64(1) << g.index; e.dirtyGroups.Load()&bit == 0 {
		e.dirtyGroups.Or(bit)
	}
}

// Tick advances the Engine's logical clock. Call it once per [Tick].
func (e *Engine) Tick() {
	e.readLeases.Tick()
	e.post(e.tick)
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
		e.runQueue = nil
		for _, g := range queue {
			g.scheduled = false
			g.run(g.advance)
		}
		e.sendDuePackets() // followers persist new entries in parallel with the leader
		e.flushWAL()
		e.sendDuePackets()
		if len(e.runQueue) == 0 && e.dirtyGroups.Load() == 0 {
			return
		}
	}
}

// deferredMessage is a Raft message that must not be delivered until the preceding WAL records are
// flushed.
type deferredMessage struct {
	group     *group
	replicaID uint64
	message   envelope
}

// blockSends holds all packets until the WAL records of the current event are durable. It does not
// wait for later ones, because a disk that is never idle would silence the server.
func (e *Engine) blockSends() {
	e.sendsBlocked = true
	e.sendsAwaitNextFlush = true
}

// flushWAL starts a flush if messages are waiting for one, and delivers them when it completes.
func (e *Engine) flushWAL() {
	if e.flushing || len(e.awaitingNextFlush) == 0 && !e.sendsBlocked {
		return
	}
	e.awaitingFlush = e.awaitingNextFlush
	e.awaitingNextFlush = nil
	e.sendsAwaitNextFlush = false
	if e.unflushedBytes > 0 {
		e.flushBytes = e.unflushedBytes
		e.unflushedBytes = 0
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
	e.sendsBlocked = e.sendsAwaitNextFlush
	for _, d := range e.awaitingFlush {
		if d.group.raft != nil && d.group.replicaID == d.replicaID {
			d.group.run(func() { d.group.deliverMessage(d.message) })
		}
	}
	e.awaitingFlush = nil
}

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

func (e *Engine) tick() {
	e.ticks++
	e.connected = e.cfg.ConnectedServers()
	if e.flushing {
		e.flushTicks++
	}
	e.checkHealth()
	if !e.hasCaughtUp && e.members.Exists() {
		e.hasCaughtUp = e.countGroups((*group).isCatchingUp) == 0
	}
	e.refreshHeader()
	e.maybeCreateGroups()
	e.contactServers() // first, because a server ignores other items until it has the membership
	for _, g := range e.allGroups() {
		g.run(g.tick)
	}
	if e.ticks%maintenanceTicks == 0 {
		e.logElections()
	}
	e.refreshElecting()
	e.requestEvictions()
}
