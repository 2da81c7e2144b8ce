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
	// Groups is the number of groups. At most so many hosts can share the work.
	Groups         = 32
	shardsPerGroup = command.Shards / Groups

	// Tick is the interval at which Engine.Tick must be called.
	Tick = 100 * time.Millisecond

	electionTicks = 10 // a follower stands for election after 10 to 20 ticks without a leader
	leaseMargin   = 2  // ticks by which a lease is shorter than the followers' election timeout
	chores        = 10 // ticks between two checks of the placement of replicas and leaders

	keptLog    = 4 << 20 // bytes of applied entries that each replica keeps for followers
	packetSize = 1 << 20 // bytes after which a packet is sent and a new one begun

	// A packet that no answer waits for is sent when it has lazySize bytes, or after lazyTime. So a
	// voter that hangs delays an answer by lazyTime.
	lazySize = 64 << 10
	lazyTime = 20 * time.Millisecond

	// mostUnanswered is how many packets with new entries a host may have to answer. New changes
	// then wait for its next answer, and share one entry and one packet.
	mostUnanswered = 2
)

// Config is the configuration of an Engine.
type Config struct {
	ID     uint64 // of this host; the last byte is ignored
	Store  *store.Store
	Disk   Disk       // nil: memory only
	Clock  clock.Func // ms
	Expect int        // number of hosts that must have met before they form a cluster

	// Doubtful says that the disk may lack the last acknowledged changes, because the machine lost
	// its power.
	Doubtful bool

	// Send sends a packet to a host. It must not block, and must copy what it keeps. It may lose
	// the packet.
	Send func(to uint64, packet []byte)
	// After calls f after a time, in any goroutine.
	After func(d time.Duration, f func())
	// Hosts returns the address book. Drop removes a host that is no member from it; it may be nil.
	Hosts func() []Host
	Drop  func(id uint64)

	Log     *slog.Logger
	Metrics *Metrics // nil: none

	faults faults
}

// faults are errors that tests switch on, to prove that they notice them.
type faults struct {
	noWait    bool  // answers do not wait for a majority
	noRepair  bool  // a deposed leader keeps changes that were never committed
	longLease int64 // ms by which leases are longer than allowed

	// These are no errors, but make rare events frequent.
	shortLog bool   // replicas keep no applied entries, so a follower that is behind needs a copy
	stall    func() // is called before and after the store applies a command
}

// Engine runs this host's replicas of all groups. It is safe for concurrent use.
type Engine struct {
	cfg     Config
	m       *Metrics
	marked  atomic.Uint64 // groups whose store changed since the last round, one bit each
	changed atomic.Pointer[chan struct{}]
	routes  [Groups]atomic.Pointer[route]
	silent  atomic.Pointer[silence]

	shardClock command.ShardClock // the clock of each shard's group

	inbox struct {
		sync.Mutex
		events  []func() // nil: only a round
		working bool     // a goroutine is handling events, and checks for new ones before it stops
	}

	mu       sync.Mutex // guards all that follows, and the groups where they say so
	groups   [Groups]group
	kept     [Groups]replay // what Restore has read; used until Start
	ticks    int
	met      int // the tick in which the list of members last changed
	peers    []*peer
	after    []delivery // messages that wait until the disk has the records taken so far
	flushing bool       // the disk is flushing
	flushed  []delivery // messages that wait for the end of the running flush
	lazy     bool       // endLazy will be called
	holding  bool       // no packet is sent until the disk has the records taken so far
	unsafe   bool       // records were taken since the last flush began
	slow     int        // ticks since the running flush began
	unfit    int        // tick until which the disk counts as slow
	copying  int        // tick until which this host counts as copying
	again    []*group   // groups to handle in the next round
	scratch  []byte     // a buffer for one record of the disk
	retired  bool       // this host should lead no group
	wasReady bool       // see Ready
	leaving  bool       // this host should have no replicas
	said     condition  // this host's condition, as sent to other hosts
	hosts    []Host     // the members as of the last tick, sorted by ID
	packet   []byte     // reusable buffer for the packet being sent

	origin    uint64 // tells this cluster from others; 0: unknown
	forgotten []Host // forgotten hosts that still have replicas
	plan      plan
	confs     [Groups]*pb.ConfState // as the leaders have told them
	yielded   [Groups]int           // last tick with a reason against a takeover: see claim
}

// route is the host that leads a group, and its term.
type route struct{ host, term uint64 }

// silence lists the other members: hosts has those that were not heard from lately, and others the
// rest.
type silence struct{ hosts, others []uint64 }

// peer is the state of another host.
type peer struct {
	id    uint64
	is    condition
	heard int64 // time of its last packet, ms
	seen  int   // tick of its last packet, or in which this host first knew of it
	gone  forgetting

	foreign bool // see isForeign

	out    []byte // encoded items of the next packet
	urgent bool   // an answer waits for what is in out
	asks   bool   // out has entries that the host answers at once

	late       int    // tick until which it counts as late: see choosePrompt
	unanswered int    // packets with such entries since the last endLazy that have no answer yet
	deferred   uint64 // groups whose changes wait for an answer, one bit each
}

// answered releases changes that waited for an answer of the host.
func (e *Engine) answered(p *peer, packets int) {
	p.unanswered = max(0, p.unanswered-packets)
	if p.deferred != 0 {
		e.marked.Or(p.deferred)
		p.deferred = 0
	}
}

// New returns an Engine. Call Restore, if needed, before Start.
func New(cfg Config) *Engine {
	cfg.ID = hostOf(cfg.ID)
	cfg.Expect = max(1, cfg.Expect)
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	cfg.Metrics = cmp.Or(cfg.Metrics, NewMetrics(prometheus.NewRegistry()))
	e := &Engine{cfg: cfg, m: cfg.Metrics, hosts: []Host{{ID: cfg.ID}}}
	e.shardClock = func(shard int) int64 { return e.groups[groupOf(shard)].clock.now(e.cfg.Clock()) }
	e.changed.Store(new(make(chan struct{})))
	e.silent.Store(&silence{})
	for n := range e.groups {
		e.groups[n].e, e.groups[n].n = e, n
		e.routes[n].Store(&route{})
	}
	cfg.Store.OnCopy(e.record, e.mayEvict)
	return e
}

// Start starts the replicas that Restore has read.
func (e *Engine) Start() {
	e.mu.Lock()
	defer e.mu.Unlock()
	for n := range e.kept {
		g, x := &e.groups[n], &e.kept[n]
		g.id = x.id
		g.guard(func() { g.reopen(x) })
		e.kept[n] = replay{}
	}
	e.said = e.condition()
}

// groupOf returns the group of a shard.
func groupOf(shard int) int { return shard / shardsPerGroup }

// hostOf returns the host of a replica. The last byte of a replica's id counts the replicas that
// the host has had.
func hostOf(id uint64) uint64 { return id &^ 0xff }

// hostName returns a host's id in the form that operators see.
func hostName(id uint64) string { return fmt.Sprintf("%016x", id) }

// record receives the store's records. It keeps them until the leader proposes them. The store
// holds the shard during the call.
func (e *Engine) record(shard int, record []byte) {
	g := &e.groups[groupOf(shard)]
	g.pending.add(shard%shardsPerGroup, record)
	if bit := uint64(1) << g.n; e.marked.Load()&bit == 0 {
		e.marked.Or(bit)
	}
}

// Tick must be called every [Tick].
func (e *Engine) Tick() { e.post(e.tick) }

// Receive handles a packet and owns it.
func (e *Engine) Receive(from uint64, packet []byte) {
	e.post(func() {
		if err := e.receive(hostOf(from), packet); err != nil {
			e.cfg.Log.Warn("dropped malformed packet", "node", hostName(hostOf(from)), "error", err)
		}
	})
}

// mostRounds is how many rounds of events a caller handles before a new goroutine takes over.
const mostRounds = 4

// post runs f with mu held, and then handles the marked groups. If another goroutine is handling
// events, that one does it, and f may run after post has returned.
func (e *Engine) post(f func()) {
	e.inbox.Lock()
	e.inbox.events = append(e.inbox.events, f)
	working := e.inbox.working
	e.inbox.working = true
	e.inbox.Unlock()
	if !working {
		e.work(mostRounds)
	}
}

// work handles events until there are none.
func (e *Engine) work(rounds int) {
	var spare []func()
	for ; ; rounds-- {
		if rounds == 0 {
			go e.work(-1)
			return
		}
		e.inbox.Lock()
		events := e.inbox.events
		e.inbox.events = spare[:0]
		e.inbox.working = len(events) > 0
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
		e.round()
		e.mu.Unlock()
		clear(events)
		spare = events
	}
}

// touch marks a group to be handled in this round.
func (e *Engine) touch(g *group) {
	if !g.touched {
		g.touched = true
		e.again = append(e.again, g)
	}
}

// round handles the marked groups until none is left. The caller holds mu.
func (e *Engine) round() {
	for {
		for marked := e.marked.Swap(0); marked != 0; marked &= marked - 1 {
			e.touch(&e.groups[bits.TrailingZeros64(marked)])
		}
		touched := e.again
		if len(touched) == 0 {
			return
		}
		e.again = nil
		for _, g := range touched {
			g.touched = false
			g.guard(g.advance)
		}
		e.sendAll()
		e.persist()
		e.sendAll()
	}
}

// delivery is a message that waits until the disk has the records taken before it.
type delivery struct {
	g  *group
	id uint64 // of the replica
	m  envelope
}

// persist flushes the taken records to the disk, and then delivers the waiting messages.
func (e *Engine) persist() {
	if e.flushing || len(e.after) == 0 && !e.holding {
		return
	}
	e.flushed, e.after = e.after, nil
	if e.unsafe && e.cfg.Disk != nil {
		e.unsafe, e.slow = false, 0
		e.flushing = !e.cfg.Disk.Flush(func() { e.post(e.endFlush) })
	}
	if !e.flushing {
		e.deliver()
	}
}

func (e *Engine) endFlush() {
	e.flushing = false
	e.deliver()
	e.persist()
}

// deliver delivers the messages that waited for a flush.
func (e *Engine) deliver() {
	e.holding = e.holding && e.unsafe // only if records were taken since the flush began
	for _, d := range e.flushed {
		if d.g.node != nil && d.g.id == d.id {
			d.g.guard(func() { d.g.deliver(d.m) })
		}
	}
	e.flushed = nil
}

// fit reports whether this host should lead groups.
func (e *Engine) fit() bool { return !e.retired && e.ticks >= e.unfit }

// all returns all groups.
func (e *Engine) all() []*group {
	all := make([]*group, Groups)
	for n := range all {
		all[n] = &e.groups[n]
	}
	return all
}

// count returns the number of groups for which is returns true.
func (e *Engine) count(is func(g *group) bool) (n int) {
	for i := range e.groups {
		if is(&e.groups[i]) {
			n++
		}
	}
	return n
}

// formed reports whether this host is, or was, part of a cluster.
func (e *Engine) formed() bool { return e.count(func(g *group) bool { return g.id != 0 }) > 0 }

// condition returns the condition of this host, which is sent to other hosts.
func (e *Engine) condition() (is condition) {
	set := func(bit condition, when bool) {
		if when {
			is |= bit
		}
	}
	set(isFormed, e.formed())
	set(isUnfit, !e.fit())
	set(isCopying, e.ticks < e.copying)
	set(isLeaving, e.leaving)
	set(hasEntries, e.cfg.Store.Size() > 0)
	set(isForced, e.forced())
	return is
}

// peer returns the state of a host. It makes a missing one.
func (e *Engine) peer(id uint64) *peer {
	for _, p := range e.peers {
		if p.id == id {
			return p
		}
	}
	p := &peer{id: id, seen: e.ticks}
	e.peers = append(e.peers, p)
	return p
}

// alive reports whether a host was heard from in the last three ticks.
func (e *Engine) alive(id uint64) bool { return e.heardWithin(id, 3) }

// canLead reports whether a leader may still lead. A follower waits as long before it stands for
// election. So this host stays ready when a leader is late, and often also when it has died.
func (e *Engine) canLead(id uint64) bool { return e.heardWithin(id, 2*electionTicks) }

// heardWithin reports whether a host was heard from in the last ticks.
func (e *Engine) heardWithin(id uint64, ticks int64) bool {
	return id == e.cfg.ID || e.cfg.Clock()-e.peer(id).heard < ticks*Tick.Milliseconds()
}

// enqueue adds an item to the next packet for a node. It does not retain m.
func (e *Engine) enqueue(to uint64, m *item) {
	p := e.peer(to)
	if len(p.out) > packetSize && !e.holding {
		e.send(p)
	}
	e.greet(p)
	p.out = appendMessage(p.out, m)
}

// greet schedules a packet for a node, even if there are no items to send.
func (e *Engine) greet(p *peer) { p.urgent = true }

func (e *Engine) send(p *peer) {
	if p.asks {
		p.unanswered++
	}
	e.packet = appendMessage(e.packet[:0], &packetHeader{Condition: e.said, ClusterUUID: e.origin})
	e.packet = append(e.packet, p.out...)
	e.cfg.Send(p.id, e.packet)
	p.urgent, p.asks = false, false
	if p.out = p.out[:0]; cap(p.out) > 4*lazySize {
		p.out = nil
		e.packet = nil
	}
}

func (e *Engine) sendAll() {
	for _, p := range e.peers {
		if !e.holding && (p.urgent || len(p.out) > lazySize) {
			e.send(p)
		}
		if !e.lazy && (len(p.out) > 0 && !e.holding || p.deferred != 0) {
			e.lazy = true
			e.cfg.After(lazyTime, func() { e.post(e.endLazy) })
		}
	}
}

// endLazy sends all that waits for a fuller packet, or for an answer.
func (e *Engine) endLazy() {
	e.lazy = false
	for _, p := range e.peers {
		e.answered(p, p.unanswered)
		p.urgent = p.urgent || len(p.out) > 0
	}
	e.sendAll()
}

// receive handles a packet.
func (e *Engine) receive(from uint64, packet []byte) error {
	var header packetHeader
	items, err := decodeMessage(packet, &header)
	if err != nil {
		return err
	}
	p := e.peer(from)
	if e.isForeign(p, header.Condition, header.ClusterUUID) {
		return nil
	}
	p.is, p.heard = header.Condition, e.cfg.Clock()
	p.seen, p.gone = e.ticks, forgetting{}
	e.answered(p, 1)
	for len(items) > 0 {
		var m item
		if items, err = decodeMessage(items, &m); err != nil {
			return err
		}
		g := &e.groups[m.Group]
		g.guard(func() { g.receive(from, &m) })
	}
	return nil
}

// tick does the work of every Tick.
func (e *Engine) tick() {
	e.ticks++
	e.meet()
	e.said = e.condition()
	e.tellForgotten()
	e.claim()
	if e.flushing {
		if e.slow++; e.slow >= electionTicks/2 {
			e.unfit = e.ticks + lateTicks
		}
	}
	for _, g := range e.all() {
		g.settle()
		// A timer for each wait would cost more.
		g.waiting.fail(errSilent, func(x wait) bool { return e.cfg.Clock()-x.since > patience.Milliseconds() })
		if g.node != nil {
			g.guard(g.tick)
		}
	}
	e.askToEvict()
	e.form()
	now := &silence{}
	for _, h := range e.hosts {
		if h.ID == e.cfg.ID {
			continue
		}
		if e.alive(h.ID) {
			now.others = append(now.others, h.ID)
		} else {
			now.hosts = append(now.hosts, h.ID)
		}
		if h.Connected {
			e.greet(e.peer(h.ID)) // hosts without a replica also need this host's condition
			e.tellRoutes(h.ID)
		}
	}
	e.silent.Store(now)
	e.sendAll()
}

// tellRoutes tells a host at times which hosts lead the groups: it may be cut off from some.
func (e *Engine) tellRoutes(host uint64) {
	if e.ticks%chores != 0 {
		return
	}
	for n := range e.routes {
		if r := e.routes[n].Load(); r.host != 0 && r.host != e.cfg.ID && r.host != host {
			e.enqueue(host, &item{Group: n, Route: &routeHint{Leader: r.host, Term: r.term}})
		}
	}
}

// learn records which host leads a group.
func (e *Engine) learn(n int, host, term uint64) {
	if was := e.routes[n].Load(); term < was.term || term == was.term && host == was.host {
		return
	}
	e.routes[n].Store(&route{host, term})
	e.wake()
}

// wake wakes the commands that wait for another leader.
func (e *Engine) wake() { close(*e.changed.Swap(new(make(chan struct{})))) }
