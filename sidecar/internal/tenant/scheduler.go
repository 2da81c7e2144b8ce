package tenant

import (
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxRequestsPerSlice is the number of requests after which a connection yields.
	maxRequestsPerSlice = 32
	// maxUsageLead is how far a running tenant's usage may exceed that of a waiting tenant before
	// its time slice expires.
	maxUsageLead = 100 * time.Microsecond
	// maxIdleCredit caps the credit that an idle tenant accumulates. The credit gives its next
	// requests priority over busy tenants.
	maxIdleCredit = 10 * maxUsageLead
	// stallInterval is how long the queues may make no progress before a tenant with no running
	// connection is admitted over the limit. A stall means that the running connections cannot
	// yield, or were descheduled by the kernel.
	stallInterval = 500 * time.Microsecond
	// maxStalls is the number of consecutive stall intervals after which any tenant is admitted
	// over the limit. Such a long stall usually indicates disk I/O.
	maxStalls = 40
)

// Scheduler bounds the number of concurrently running connections and shares CPU time fairly
// between tenants. Each tenant has a FIFO queue, and the tenant with the lowest usage runs next,
// regardless of its number of connections.
//
// The scheduler leaves one processor idle if there are several. Without an idle processor the Go
// runtime polls the network only every 10 ms, which would add that latency to a quiet tenant.
type Scheduler struct {
	limit    int32
	running  atomic.Int32
	waiting  atomic.Int32 // total length of all queues
	maxUsage atomic.Int64 // highest usage of any tenant
	minUsage atomic.Int64 // lowest usage of a waiting tenant; valid while waiting > 0

	mu       sync.Mutex
	queues   []*queue // non-empty queues; guarded by mu
	admitted uint64   // admissions from queues, for stall detection; guarded by mu
}

// queue is the scheduling state of one tenant.
type queue struct {
	slots   []*Slot // FIFO; guarded by Scheduler.mu
	running atomic.Int32
	usage   atomic.Int64 // virtual run time, in nanoseconds
}

// NewScheduler returns a Scheduler for the given number of processors.
func NewScheduler(processors int) *Scheduler {
	return &Scheduler{limit: int32(max(1, processors-1))}
}

// Slot is a connection's handle to the Scheduler. It is not safe for concurrent use. A nil Slot
// never blocks and serves unauthenticated connections.
type Slot struct {
	tenant     *Tenant
	ready      chan struct{} // signals admission; allocated on first wait
	timer      *time.Timer   // detects stalls; allocated on first wait
	sliceStart time.Duration // relative to epoch
	served     int           // requests in the current time slice
}

var epoch = time.Now()

func monotonicNow() time.Duration { return time.Since(epoch) }

// NewSlot returns a Slot for one of the tenant's connections.
func (t *Tenant) NewSlot() *Slot { return &Slot{tenant: t} }

// scheduler returns nil if the connection is not subject to scheduling.
func (s *Slot) scheduler() *Scheduler {
	if s == nil {
		return nil
	}
	return s.tenant.scheduler
}

// Acquire blocks until the connection may run, and starts a time slice. The caller must call
// Release before it blocks on the client.
func (s *Slot) Acquire() {
	sched := s.scheduler()
	if sched == nil {
		return
	}
	q := &s.tenant.queue
	if lag := sched.maxUsage.Load() - int64(maxIdleCredit) - q.usage.Load(); lag > 0 {
		q.usage.Add(lag)
	}
	if sched.waiting.Load() == 0 && sched.tryAdmit() {
		q.running.Add(1)
	} else {
		sched.awaitAdmission(s)
	}
	s.sliceStart = monotonicNow()
}

// Release ends the time slice and charges it to the tenant.
func (s *Slot) Release() {
	sched := s.scheduler()
	if sched == nil {
		return
	}
	q := &s.tenant.queue
	usage := q.usage.Add(int64(monotonicNow() - s.sliceStart))
	if usage > sched.maxUsage.Load() {
		sched.maxUsage.Store(usage)
	}
	q.running.Add(-1)
	sched.running.Add(-1)
	// No wakeup is lost: a connection that enqueues after this check observes the decrement above.
	if sched.waiting.Load() > 0 {
		sched.admitWaiters()
	}
}

// FinishRequest counts a completed request, and yields if the time slice has expired.
func (s *Slot) FinishRequest() {
	if s == nil {
		return
	}
	s.served++
	if s.served >= maxRequestsPerSlice || s.sliceExpired() {
		s.requeue()
	}
}

// Yield is a preemption point. Long-running requests must call it periodically.
func (s *Slot) Yield() {
	if s != nil && s.sliceExpired() {
		s.requeue()
		return
	}
	runtime.Gosched()
}

// sliceExpired reports whether this tenant is maxUsageLead ahead of a waiting tenant.
func (s *Slot) sliceExpired() bool {
	sched := s.tenant.scheduler
	if sched == nil || sched.waiting.Load() == 0 {
		return false
	}
	usage := s.tenant.queue.usage.Load() + int64(monotonicNow()-s.sliceStart)
	return usage-sched.minUsage.Load() >= int64(maxUsageLead)
}

func (s *Slot) requeue() {
	s.served = 0
	s.Release()
	runtime.Gosched()
	s.Acquire()
}

// MarkIdle resets the request count when the client has no pending requests.
func (s *Slot) MarkIdle() {
	if s != nil {
		s.served = 0
	}
}

func (sched *Scheduler) tryAdmit() bool {
	for {
		n := sched.running.Load()
		if n >= sched.limit {
			return false
		}
		if sched.running.CompareAndSwap(n, n+1) {
			return true
		}
	}
}

func (sched *Scheduler) awaitAdmission(s *Slot) {
	lastAdmitted := sched.enqueue(s)
	for stalls := 1; ; stalls++ {
		select {
		case <-s.ready:
			s.timer.Stop()
			return
		case <-s.timer.C:
			if admitted := sched.admitIfStalled(lastAdmitted, stalls >= maxStalls); admitted != lastAdmitted {
				lastAdmitted = admitted
				stalls = 0
			}
			s.timer.Reset(stallInterval)
		}
	}
}

// enqueue appends s to its tenant's queue and returns the admission count.
func (sched *Scheduler) enqueue(s *Slot) (admitted uint64) {
	if s.ready == nil {
		s.ready = make(chan struct{}, 1)
		s.timer = time.NewTimer(stallInterval)
	} else {
		s.timer.Reset(stallInterval)
	}
	sched.mu.Lock()
	defer sched.mu.Unlock()
	sched.waiting.Add(1)
	q := &s.tenant.queue
	q.slots = append(q.slots, s)
	if len(q.slots) == 1 {
		sched.queues = append(sched.queues, q)
	}
	sched.admitWaitersLocked()
	return sched.admitted
}

// admitIfStalled admits one connection over the limit if the admission count still equals
// lastAdmitted. It returns the new count.
func (sched *Scheduler) admitIfStalled(lastAdmitted uint64, includeRunning bool) uint64 {
	sched.mu.Lock()
	defer sched.mu.Unlock()
	if sched.admitted == lastAdmitted {
		if i := sched.pickQueue(includeRunning); i >= 0 {
			sched.running.Add(1)
			sched.admitFromQueue(i)
			sched.updateMinUsage()
		}
	}
	return sched.admitted
}

func (sched *Scheduler) admitWaiters() {
	sched.mu.Lock()
	defer sched.mu.Unlock()
	sched.admitWaitersLocked()
}

func (sched *Scheduler) admitWaitersLocked() {
	for len(sched.queues) > 0 && sched.tryAdmit() {
		sched.admitFromQueue(sched.pickQueue(true))
	}
	sched.updateMinUsage()
}

// updateMinUsage requires mu.
func (sched *Scheduler) updateMinUsage() {
	if len(sched.queues) > 0 {
		sched.minUsage.Store(sched.queues[sched.pickQueue(true)].usage.Load())
	}
}

// pickQueue returns the index of the queue with the lowest usage, or -1. Ties go to the least
// recently admitted tenant. Tenants with a running connection are skipped unless includeRunning is
// set. It requires mu.
func (sched *Scheduler) pickQueue(includeRunning bool) int {
	best := -1
	for i, q := range sched.queues {
		if (includeRunning || q.running.Load() == 0) && (best < 0 || q.usage.Load() < sched.queues[best].usage.Load()) {
			best = i
		}
	}
	return best
}

// admitFromQueue wakes the head of queue i. The caller holds mu and has incremented running.
func (sched *Scheduler) admitFromQueue(i int) {
	q := sched.queues[i]
	first := q.slots[0]
	q.slots = slices.Delete(q.slots, 0, 1)
	sched.queues = slices.Delete(sched.queues, i, i+1)
	if len(q.slots) > 0 {
		sched.queues = append(sched.queues, q)
	}
	q.running.Add(1)
	sched.waiting.Add(-1)
	sched.admitted++
	first.ready <- struct{}{}
}
