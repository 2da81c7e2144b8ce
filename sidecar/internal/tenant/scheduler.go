package tenant

import (
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// turnRequests is how many requests of a connection are served before other connections get a
	// turn.
	turnRequests = 32
	// turnTime is how much more time a tenant may have used than a waiting tenant. After that its
	// turn ends, at the next request or in the middle of a long one.
	turnTime = 100 * time.Microsecond
	// credit is how much time a tenant can save while it sends no requests. Its next requests are
	// then served at once, even if other tenants are busy.
	credit = 10 * turnTime
	// stallLimit is how long the queues may stand still. After that, a tenant without a running
	// connection gets one above the limit: the running connections do something that cannot be
	// interrupted, or the machine gives them no processor time.
	stallLimit = 500 * time.Microsecond
	// stalls is how many times stallLimit must pass before any tenant gets a connection above the
	// limit. By then the running connection usually waits for the disk.
	stalls = 40
)

// Scheduler limits how many connections are served at a time. Each tenant has a queue of waiting
// connections, and the tenant that has used the least time is next. So a tenant with a thousand
// connections gets as much time as a tenant with one, and a tenant with few requests is served at
// once.
//
// With two or more processors, the scheduler leaves one free. Go checks for newly readable
// connections when a processor is idle, and otherwise only every 10 ms. Without an idle processor,
// a quiet tenant would wait that long beside a busy one.
type Scheduler struct {
	limit   int32
	running atomic.Int32
	waiting atomic.Int32 // in all queues
	most    atomic.Int64 // what the tenant that used the most has used
	least   atomic.Int64 // what the tenant that is next has used, when any waits

	mu       sync.Mutex
	queues   []*queue // those that are not empty; guarded by mu
	admitted uint64   // connections from the queues; guarded by mu
}

// queue is the waiting connections of one tenant, in order, and what the tenant has used.
type queue struct {
	slots   []*Slot // guarded by Scheduler.mu
	running atomic.Int32
	used    atomic.Int64 // nanoseconds; it follows what the others use
}

// NewScheduler returns a scheduler for a number of processors.
func NewScheduler(processors int) *Scheduler {
	return &Scheduler{limit: int32(max(1, processors-1))}
}

// Slot is a connection's place at its tenant's scheduler. It belongs to one goroutine. A nil Slot
// is valid: it belongs to a connection that has not authenticated, and never waits.
type Slot struct {
	t      *Tenant
	ready  chan struct{} // made when it is first needed
	timer  *time.Timer   // made with ready
	began  time.Duration // this turn, since start
	served int           // requests in this turn
}

var start = time.Now()

func clock() time.Duration { return time.Since(start) }

// Slot returns a place for a connection of the tenant.
func (t *Tenant) Slot() *Slot { return &Slot{t: t} }

// scheduler returns the slot's scheduler, or nil when the connection never waits.
func (s *Slot) scheduler() *Scheduler {
	if s == nil {
		return nil
	}
	return s.t.scheduler
}

// Acquire waits for the connection's turn. The caller must call Release, and must do so before it
// waits for the client.
func (s *Slot) Acquire() {
	g := s.scheduler()
	if g == nil {
		return
	}
	q := &s.t.queue
	if behind := g.most.Load() - int64(credit) - q.used.Load(); behind > 0 {
		q.used.Add(behind)
	}
	if g.waiting.Load() == 0 && g.take() {
		q.running.Add(1)
	} else {
		g.wait(s)
	}
	s.began = clock()
}

// Release ends the turn.
func (s *Slot) Release() {
	g := s.scheduler()
	if g == nil {
		return
	}
	q := &s.t.queue
	if used := q.used.Add(int64(clock() - s.began)); used > g.most.Load() {
		g.most.Store(used)
	}
	q.running.Add(-1)
	g.running.Add(-1)
	// a connection that began to wait after this has seen that there is room
	if g.waiting.Load() > 0 {
		g.admit()
	}
}

// Served counts a served request. If the turn is over, it lets other connections run first.
func (s *Slot) Served() {
	if s == nil {
		return
	}
	if s.served++; s.served >= turnRequests || s.isOver() {
		s.pass()
	}
}

// Yield is called from time to time during a long request. If the turn is over, it lets other
// connections run first.
func (s *Slot) Yield() {
	if s != nil && s.isOver() {
		s.pass()
		return
	}
	runtime.Gosched()
}

// isOver reports whether the turn must end, because a waiting tenant has used less time.
func (s *Slot) isOver() bool {
	g := s.t.scheduler
	if g == nil || g.waiting.Load() == 0 {
		return false
	}
	used := s.t.queue.used.Load() + int64(clock()-s.began)
	return used-g.least.Load() >= int64(turnTime)
}

func (s *Slot) pass() {
	s.served = 0
	s.Release()
	runtime.Gosched()
	s.Acquire()
}

// Idle is called when the client has no more requests to serve. Its next request begins a new turn.
func (s *Slot) Idle() {
	if s != nil {
		s.served = 0
	}
}

func (g *Scheduler) take() bool {
	for {
		n := g.running.Load()
		if n >= g.limit {
			return false
		}
		if g.running.CompareAndSwap(n, n+1) {
			return true
		}
	}
}

// wait queues, and returns when it is the slot's turn.
func (g *Scheduler) wait(s *Slot) {
	seen := g.enqueue(s)
	for stalled := 1; ; stalled++ {
		select {
		case <-s.ready:
			s.timer.Stop()
			return
		case <-s.timer.C:
			if now := g.relieve(seen, stalled >= stalls); now != seen {
				seen, stalled = now, 0
			}
			s.timer.Reset(stallLimit)
		}
	}
}

// enqueue puts the slot at the end of its tenant's queue and returns how many were admitted so far.
func (g *Scheduler) enqueue(s *Slot) (admitted uint64) {
	if s.ready == nil {
		s.ready, s.timer = make(chan struct{}, 1), time.NewTimer(stallLimit)
	} else {
		s.timer.Reset(stallLimit)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.waiting.Add(1)
	q := &s.t.queue
	q.slots = append(q.slots, s)
	if len(q.slots) == 1 {
		g.queues = append(g.queues, q)
	}
	g.admitHeld()
	return g.admitted
}

// relieve admits one connection above the limit if no connection was admitted since seen. Without
// any, only a tenant without a running connection can get it. It returns how many connections were
// admitted so far.
func (g *Scheduler) relieve(seen uint64, any bool) uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.admitted == seen {
		if i := g.next(any); i >= 0 {
			g.running.Add(1)
			g.admitFrom(i)
			g.noteLeast()
		}
	}
	return g.admitted
}

func (g *Scheduler) admit() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.admitHeld()
}

func (g *Scheduler) admitHeld() {
	for len(g.queues) > 0 && g.take() {
		g.admitFrom(g.next(true))
	}
	g.noteLeast()
}

func (g *Scheduler) noteLeast() {
	if len(g.queues) > 0 {
		g.least.Store(g.queues[g.next(true)].used.Load())
	}
}

// next returns the index of the tenant that has used the least time, of all or of those that have
// no connection running, or -1. Of equals it is the one that was admitted longest ago.
func (g *Scheduler) next(any bool) int {
	least := -1
	for i, q := range g.queues {
		if (any || q.running.Load() == 0) && (least < 0 || q.used.Load() < g.queues[least].used.Load()) {
			least = i
		}
	}
	return least
}

func (g *Scheduler) admitFrom(i int) {
	q := g.queues[i]
	first := q.slots[0]
	q.slots = slices.Delete(q.slots, 0, 1)
	g.queues = slices.Delete(g.queues, i, i+1)
	if len(q.slots) > 0 {
		g.queues = append(g.queues, q)
	}
	q.running.Add(1)
	g.waiting.Add(-1)
	g.admitted++
	first.ready <- struct{}{}
}
