package journal

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

const (
	// slowSync is the average duration of syncs above which clients wait from their budgets.
	slowSync = 10 * time.Millisecond
	// slowDiskPeriod is how long after a response that did not wait the disk counts as slow. It also
	// spaces the warnings.
	slowDiskPeriod = time.Minute
)

// syncer syncs the journal on demand under the State policy. It has a goroutine of its own, because a
// request that called fdatasync itself could not stop waiting.
type syncer struct {
	requests    chan struct{}                 // holds at most one; never closed
	roundDone   atomic.Pointer[chan struct{}] // closed and replaced after each attempt to sync
	syncedBytes atomic.Uint64                 // prefix of writer.committedBytes that is on stable storage
	clock       runningClock

	// These are moving averages over recent syncs, written with writer.syncMu held.
	averageDuration atomic.Int64 // each counts as at most command.MaxSyncWait, so that a stall soon fades
	averageBytes    atomic.Int64

	skippedAt, warnedAt atomic.Int64 // times since stopwatchEpoch, or 0
}

// recordSync must follow each successful sync of the active segment.
func (s *syncer) recordSync(position uint64, elapsed time.Duration) {
	addSample(&s.averageDuration, int64(min(elapsed, command.MaxSyncWait)))
	addSample(&s.averageBytes, int64(position-s.syncedBytes.Load()))
	s.syncedBytes.Store(position)
}

func (s *syncer) request() {
	select {
	case s.requests <- struct{}{}:
	default:
	}
}

// runSyncer serves the requests for a sync until ctx is canceled.
func (w *writer) runSyncer(ctx context.Context) {
	s := &w.syncer
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.requests:
		}
		if s.syncedBytes.Load() < w.lastState.Load() {
			s.clock.start()
			_ = w.Sync() // the waiters learn of a failure from Ready
			s.clock.stop()
		}
		close(*s.roundDone.Swap(new(make(chan struct{}))))
	}
}

// AwaitSync implements Persister. It gives up, without an error, if the disk is too slow: that is more
// common than a power failure, and must not take the site down. The sync follows in any case.
func (w *writer) AwaitSync(ctx context.Context, position uint64) error {
	s := &w.syncer
	if s.syncedBytes.Load() >= position {
		return nil
	}
	limit := command.MaxSyncWait
	average := time.Duration(s.averageDuration.Load())
	if average > slowSync {
		budget, start := command.SyncBudgetOf(ctx), time.Since(stopwatchEpoch)
		limit = budget.Left(start)
		defer func() { budget.Spend(start, time.Since(stopwatchEpoch)) }()
	}
	// The wait may cover two syncs: the one in progress, and its own.
	isAffordable := limit >= 2*average
	isOverdue := s.clock.sinceLastSync() > command.MaxSyncWait
	if !isAffordable || isOverdue {
		s.request()
		w.reportSkippedSync()
		return nil
	}
	return w.awaitRounds(position, limit)
}

func (w *writer) awaitRounds(position uint64, limit time.Duration) error {
	s := &w.syncer
	deadline := s.clock.now() + limit
	for {
		done := *s.roundDone.Load() // before the checks, so that no round is missed
		if s.syncedBytes.Load() >= position {
			return nil
		}
		if err := w.Ready(); err != nil {
			return err
		}
		s.request()
		left := deadline - s.clock.now()
		if left <= 0 {
			w.reportSkippedSync()
			return nil
		}
		select {
		case <-done:
		case <-time.After(left):
		}
	}
}

func (w *writer) reportSkippedSync() {
	s := &w.syncer
	w.cfg.Metrics.unsyncedResponses.Inc()
	now, warnedAt := int64(time.Since(stopwatchEpoch)), s.warnedAt.Load()
	s.skippedAt.Store(now)
	isDue := warnedAt == 0 || now-warnedAt > int64(slowDiskPeriod)
	if isDue && s.warnedAt.CompareAndSwap(warnedAt, now) {
		w.cfg.Log.Warn("the disk is slow, so some responses do not wait for it; a power failure now would undo their writes",
			"dir", w.cfg.Dir, "fsync", w.FsyncLatency().Round(time.Millisecond).String())
	}
}

// HasSkippedSyncs reports whether a response has recently not waited for its sync.
func (w *writer) HasSkippedSyncs() bool {
	skippedAt := time.Duration(w.syncer.skippedAt.Load())
	return skippedAt != 0 && time.Since(stopwatchEpoch)-skippedAt < slowDiskPeriod
}
