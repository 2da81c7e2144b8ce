package journal

import (
	"sync"
	"sync/atomic"
)

// snapshotSchedule spaces out snapshots, in ticks. It is safe for concurrent use.
type snapshotSchedule struct {
	mu           sync.Mutex
	failures     int // consecutive
	backoffTicks int // until the next attempt
	cleanupTicks int // until a snapshot may start only to free space
}

func (s *snapshotSchedule) tick() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.backoffTicks = max(0, s.backoffTicks-1)
	s.cleanupTicks = max(0, s.cleanupTicks-1)
}

// recordAttempt backs off exponentially after a failure, because every attempt may fill the disk
// temporarily.
func (s *snapshotSchedule) recordAttempt(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		s.failures = 0
		return
	}
	s.failures++
	s.backoffTicks = 1 << min(s.failures, maxBackoffExponent)
}

func (s *snapshotSchedule) isBackingOff() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.backoffTicks > 0
}

func (s *snapshotSchedule) postponeCleanup() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cleanupTicks = cleanupIntervalTicks
}

func (s *snapshotSchedule) allowsCleanup() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cleanupTicks == 0
}

// backgroundTasks runs the goroutines that must end before the journal closes.
type backgroundTasks struct {
	mu      sync.Mutex // orders start with stop, so that no task starts during the final wait
	stopped atomic.Bool
	running sync.WaitGroup
}

// start runs task in a goroutine, unless stop was called or the previous task with the same busy
// flag is still running.
func (b *backgroundTasks) start(busy *atomic.Bool, task func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.isStopped() || busy.Swap(true) {
		return
	}
	b.running.Go(func() {
		defer busy.Store(false)
		task()
	})
}

// stop prevents new tasks, and reports whether this was the first call.
func (b *backgroundTasks) stop() (first bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.stopped.Swap(true)
}

func (b *backgroundTasks) isStopped() bool { return b.stopped.Load() }

func (b *backgroundTasks) wait() { b.running.Wait() }
