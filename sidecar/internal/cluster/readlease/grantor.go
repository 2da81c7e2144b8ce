package readlease

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/clock"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

const (
	// Duration is the longest lease, and so the longest that a failed node can delay a write.
	Duration = 500 * time.Millisecond

	// minValueAge keeps frequently written keys, such as counters, out of near caches. Each of their
	// writes would otherwise wait for an invalidation. It does not affect consistency.
	minValueAge = time.Second

	// retentionMillis is how long a read is tracked at least. It allows for clock drift.
	retentionMillis = int64((command.MaxCacheAge + 5*time.Second) / time.Millisecond)

	// The keys and the reads that a group tracks per retention period. Further reads are not cached.
	maxTrackedKeys  = 8 << 10
	maxTrackedReads = 128 << 10
)

// GrantorConfig is the configuration of a Grantor. Its functions must not block.
type GrantorConfig struct {
	FirstID uint64 // random, so that lease IDs are unique across servers and restarts
	Clock   clock.Func
	// TickInterval is the time between two calls to Tick.
	TickInterval time.Duration
	// Probation is the base length of the membership.Probation of a node that has exhausted its delay
	// budget. Such a node gets no leases, so its reads bypass its near cache.
	Probation time.Duration
	// NameOf returns the name of a connected node. It is called without locks.
	NameOf func(node uint64) string
	// LeaderUntil returns the time before which no other server can lead the group, or 0 if this
	// server must not grant leases on it.
	LeaderUntil func(group int) int64
	// Send delivers a response on a best-effort basis. It is called without locks.
	Send func(node uint64, response *Response)
	// OnSettled reports that a group's barriers up to seq have passed; see Barrier.
	OnSettled func(group int, seq uint64)
	// OnDelay reports the node that has kept responses waiting longest, and OnProbation one whose
	// probation has begun. Tick calls both without locks.
	OnDelay     func(nodeName string, delay time.Duration)
	OnProbation func(nodeName string)
}

// Grantor grants read leases on the groups that a server leads. It implements store.CacheTracker,
// and is safe for concurrent use.
type Grantor struct {
	cfg    GrantorConfig
	lastID atomic.Uint64
	groups [membership.Groups]groupLeases
	health healthTable
}

// groupLeases is a Grantor's state for one group.
type groupLeases struct {
	// issued counts the deliveries, and settled those that have left inFlight. Both are written with
	// mu held.
	issued, settled atomic.Uint64
	hasReaders      atomic.Bool // lets the common write skip mu

	mu             sync.Mutex // guards the fields below and all leases
	leases         []*lease
	byID, byHolder map[uint64]*lease
	unsent         []*lease   // leases with invalidations that have not been sent yet
	inFlight       []delivery // FIFO
	suspendedUntil int64      // see Suspend

	// readers holds the leases under which each key was read, for the current and the previous
	// retention period.
	readers      [2]map[readKey][]*lease
	periodStart  int64
	trackedReads int // in the current period
}

type readKey struct {
	tenant string
	hash   uint64
}

// lease is one holder's lease on one group.
type lease struct {
	id, holder, node uint64
	nodeName         string   // retained, because a node that has failed is no longer connected
	expiresAt        int64    // 0 once released
	tenants          []string // whose keys it has read
	renewedAt        int64
	silentTicks      int // calls to Tick since renewedAt

	ackedSeq, sentSeq uint64
	unacked           []command.Invalidation // those that follow ackedSeq
	// overdue means that an invalidation was not acknowledged in time. The lease is then left to
	// expire, which bounds unacked.
	overdue bool
}

func (l *lease) lastSeq() uint64 { return l.ackedSeq + uint64(len(l.unacked)) }

// updateAfter returns an update with the invalidations that follow seq.
func (l *lease) updateAfter(group int, seq uint64) Update {
	l.sentSeq = l.lastSeq()
	return Update{Group: uint8(group), Lease: l.id, AfterSeq: seq, Stale: slices.Clone(l.unacked[seq-l.ackedSeq:])}
}

// delivery is an invalidation for which responses have to wait.
type delivery struct {
	lease    *lease
	seq      uint64
	deadline int64 // the lease's expiry at the time of the change
	issuedAt int64 // the time of the change
	ticks    int   // calls to Tick since then
}

func (d *delivery) isAcknowledged() bool { return d.seq <= d.lease.ackedSeq }

// isBlocking reports whether the holder may still serve the old value at now.
func (d *delivery) isBlocking(now int64) bool {
	return !d.isAcknowledged() && now < min(d.deadline, d.lease.expiresAt)
}

// wait is a period for which the holder of a lease has been blocking responses.
type wait struct {
	lease *lease // only its constant fields may be read
	since int64
	// silentSince is the holder's last renewal if the next is long overdue, and otherwise 0.
	silentSince int64
}

// NewGrantor returns a grantor without leases.
func NewGrantor(cfg GrantorConfig) *Grantor {
	g := &Grantor{cfg: cfg}
	g.lastID.Store(cfg.FirstID >> 1) // never wraps around to 0
	for i := range g.groups {
		g.groups[i].byID = make(map[uint64]*lease)
		g.groups[i].byHolder = make(map[uint64]*lease)
	}
	return g
}

// Handle processes a request from a node.
func (g *Grantor) Handle(node uint64, request *Request) {
	for _, ack := range request.Acks {
		if int(ack.Group) < membership.Groups {
			g.acknowledge(ack)
		}
	}
	if request.Release {
		for group := range g.groups {
			g.release(group, request.Holder)
		}
		return
	}
	if request.SentAt == 0 || g.health.isOnProbation(node, g.cfg.Clock()) {
		return
	}
	nodeName := g.cfg.NameOf(node)
	response := &Response{Holder: request.Holder, SentAt: request.SentAt}
	for group := range g.groups {
		if update, ok := g.renew(group, request.Holder, node, nodeName); ok {
			response.Updates = append(response.Updates, update)
		}
	}
	if len(response.Updates) > 0 {
		g.cfg.Send(node, response)
	}
}

func (g *Grantor) acknowledge(ack Ack) {
	s := &g.groups[ack.Group]
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := s.byID[ack.Lease]; l != nil && l.ackedSeq < ack.Seq && ack.Seq <= l.sentSeq {
		l.unacked = l.unacked[ack.Seq-l.ackedSeq:]
		l.ackedSeq = ack.Seq
		g.settle(int(ack.Group))
	}
}

func (g *Grantor) release(group int, holder uint64) {
	s := &g.groups[group]
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := s.byHolder[holder]; l != nil {
		l.expiresAt = 0
		g.settle(group)
	}
}

// renew grants or extends a holder's lease. ok is false if this server must not.
func (g *Grantor) renew(group int, holder, node uint64, nodeName string) (update Update, ok bool) {
	s := &g.groups[group]
	s.mu.Lock()
	defer s.mu.Unlock()
	// The clock is read first. The holder's lease starts even earlier, so it ends in time even if
	// this goroutine is delayed.
	now := g.cfg.Clock()
	expiresAt := min(now+Duration.Milliseconds(), g.cfg.LeaderUntil(group))
	if expiresAt <= now || now < s.suspendedUntil {
		return update, false
	}
	l := s.byHolder[holder]
	if l == nil || l.expiresAt <= now {
		l = &lease{id: g.lastID.Add(1), holder: holder, node: node, nodeName: nodeName}
		s.leases = append(s.leases, l)
		s.byID[l.id] = l
		s.byHolder[holder] = l
	}
	if l.overdue {
		return update, false
	}
	l.expiresAt = max(l.expiresAt, expiresAt)
	l.renewedAt = now
	l.silentTicks = 0
	update = l.updateAfter(group, l.ackedSeq)
	update.Millis = expiresAt - now
	return update, true
}

// TrackFill implements store.CacheTracker.
func (g *Grantor) TrackFill(shard int, c *command.Fill, age time.Duration) bool {
	if age < minValueAge {
		return false
	}
	s := &g.groups[membership.GroupOf(shard)]
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.byID[c.Lease]
	if l == nil || l.expiresAt <= g.cfg.Clock() {
		return false
	}
	key := readKey{c.Keyspace.Tenant, command.KeyHash(c.Keyspace.Bucket, c.Key)}
	readers := s.readers[0][key]
	switch {
	case slices.Contains(readers, l):
		return true
	case s.trackedReads >= maxTrackedReads, readers == nil && len(s.readers[0]) >= maxTrackedKeys:
		return false
	case s.readers[0] == nil:
		s.readers[0] = make(map[readKey][]*lease)
	}
	s.readers[0][key] = append(readers, l)
	s.trackedReads++
	s.hasReaders.Store(true)
	if !slices.Contains(l.tenants, key.tenant) {
		l.tenants = append(l.tenants, key.tenant)
	}
	return true
}

// Invalidate implements store.CacheTracker. It only queues messages; Barrier and Tick send them.
func (g *Grantor) Invalidate(shard int, stale command.Invalidation) {
	s := &g.groups[membership.GroupOf(shard)]
	if !s.hasReaders.Load() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.popReaders(stale) {
		now := g.cfg.Clock()
		if l.expiresAt <= now {
			continue
		}
		if l.sentSeq == l.lastSeq() {
			s.unsent = append(s.unsent, l)
		}
		l.unacked = append(l.unacked, stale)
		s.inFlight = append(s.inFlight, delivery{lease: l, seq: l.lastSeq(), deadline: l.expiresAt, issuedAt: now})
		s.issued.Add(1)
	}
}

// popReaders returns the leases that an invalidation affects. Those of a key are no longer tracked.
func (s *groupLeases) popReaders(stale command.Invalidation) (readers []*lease) {
	if stale.Scope != command.ScopeKey {
		return slices.DeleteFunc(slices.Clone(s.leases), func(l *lease) bool { return !slices.Contains(l.tenants, stale.Tenant) })
	}
	key := readKey{stale.Tenant, stale.Hash}
	readers = s.readers[0][key]
	for _, l := range s.readers[1][key] {
		if !slices.Contains(readers, l) {
			readers = append(readers, l)
		}
	}
	delete(s.readers[0], key)
	delete(s.readers[1], key)
	return readers
}

// Barrier sends a group's queued invalidations. If pending is true, the response to a command that
// has just accessed the group's values must be withheld until OnSettled reports seq.
//
// That includes reads: a client that saw a new value could otherwise get the old one from a cache.
// It includes other keys, because a transaction may have written them together.
func (g *Grantor) Barrier(group int) (seq uint64, pending bool) {
	s := &g.groups[group]
	seq = s.issued.Load()
	if seq <= s.settled.Load() {
		return seq, false
	}
	g.sendInvalidations(group)
	return seq, true
}

func (g *Grantor) sendInvalidations(group int) {
	s := &g.groups[group]
	s.mu.Lock()
	recipients := slices.DeleteFunc(s.unsent, func(l *lease) bool { return l.sentSeq == l.lastSeq() })
	s.unsent = nil
	responses := make([]Response, len(recipients))
	for i, l := range recipients {
		responses[i] = Response{Holder: l.holder, Updates: []Update{l.updateAfter(group, l.sentSeq)}}
	}
	s.mu.Unlock()
	for i, l := range recipients {
		g.cfg.Send(l.node, &responses[i])
	}
}

// settle removes the leading deliveries that no longer block responses. The caller holds mu.
func (g *Grantor) settle(group int) {
	s := &g.groups[group]
	now := g.cfg.Clock()
	n := 0
	for ; n < len(s.inFlight); n++ {
		d := &s.inFlight[n]
		if d.isBlocking(now) {
			break
		}
		if !d.isAcknowledged() {
			d.lease.overdue = true
		}
	}
	if n > 0 {
		s.inFlight = slices.Delete(s.inFlight, 0, n)
		g.cfg.OnSettled(group, s.settled.Add(uint64(n)))
	}
}

// Tick expires leases and tracked reads, and charges the nodes that block responses. Its interval
// adds to the delay that a failed node causes.
func (g *Grantor) Tick() {
	now := g.cfg.Clock()
	var waits []wait
	for group := range g.groups {
		g.expire(group)
		waits = g.appendWaits(waits, group, now)
		g.sendInvalidations(group)
	}
	g.chargeWaits(waits, now)
	g.health.removeRecovered(now, g.cfg.Probation)
}

// appendWaits counts a tick for each delivery that blocks the group's responses, and appends its wait.
func (g *Grantor) appendWaits(waits []wait, group int, now int64) []wait {
	s := &g.groups[group]
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.leases {
		l.silentTicks++
	}
	for i := range s.inFlight {
		d := &s.inFlight[i]
		if !d.isBlocking(now) {
			continue
		}
		// A server that was paused has counted no ticks, so it blames nobody for that time.
		d.ticks++
		observedSince := now - int64(d.ticks)*g.cfg.TickInterval.Milliseconds()
		w := wait{lease: d.lease, since: max(d.issuedAt, observedSince)}
		// The first tick may follow a renewal immediately, and the next renewal is due an interval later.
		if overdue := time.Duration(d.lease.silentTicks-2) * g.cfg.TickInterval; overdue >= membership.ToleratedDelay {
			w.silentSince = d.lease.renewedAt
		}
		waits = append(waits, w)
	}
	return waits
}

func (g *Grantor) chargeWaits(waits []wait, now int64) {
	if len(waits) == 0 {
		return
	}
	// A node is charged once for overlapping waits, so its longest one must come first.
	slices.SortStableFunc(waits, func(a, b wait) int { return cmp.Compare(a.since, b.since) })
	longest := waits[0]
	g.cfg.OnDelay(longest.lease.nodeName, time.Duration(now-longest.since)*time.Millisecond)
	for _, w := range waits {
		if g.health.chargeWait(w, now, g.cfg.Probation) {
			g.cfg.OnProbation(w.lease.nodeName)
		}
	}
}

func (g *Grantor) expire(group int) {
	s := &g.groups[group]
	s.mu.Lock()
	defer s.mu.Unlock()
	g.settle(group)
	now := g.cfg.Clock()
	s.leases = slices.DeleteFunc(s.leases, func(l *lease) bool {
		if l.expiresAt > now {
			return false
		}
		delete(s.byID, l.id)
		if s.byHolder[l.holder] == l {
			delete(s.byHolder, l.holder)
		}
		return true
	})
	if now-s.periodStart >= retentionMillis {
		s.readers = [2]map[readKey][]*lease{nil, s.readers[0]}
		s.periodStart = now
		s.trackedReads = 0
		s.hasReaders.Store(len(s.readers[1]) > 0)
	}
}

// HasLeases reports whether a lease on the group may still be in use.
func (g *Grantor) HasLeases(group int) bool {
	s := &g.groups[group]
	s.mu.Lock()
	defer s.mu.Unlock()
	now := g.cfg.Clock()
	return slices.ContainsFunc(s.leases, func(l *lease) bool { return l.expiresAt > now })
}

// Suspend stops granting and extending leases on the group for d, so that they run out.
func (g *Grantor) Suspend(group int, d time.Duration) {
	s := &g.groups[group]
	s.mu.Lock()
	defer s.mu.Unlock()
	s.suspendedUntil = g.cfg.Clock() + d.Milliseconds()
}
