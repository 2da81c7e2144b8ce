package journal

import (
	"cmp"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// writer appends records to the active segment, syncs them, and tracks whether that is possible.
//
// Lock order: syncMu, then the writing flag, then mu.
type writer struct {
	cfg Config
	dir directory
	// onGrowth is called with mu held once segmentBytes reaches spaceCheckAt. It must not block.
	onGrowth func()

	// mu guards the fields of this block and the next.
	mu           sync.Mutex
	writeDone    sync.Cond // signaled when writing becomes false
	pending      recordQueue
	spare        []byte // the buffer of the previous write, for reuse
	writing      bool   // a goroutine is using seg without holding mu
	segmentBytes int64  // in the segments that follow the last snapshot
	spaceCheckAt int64  // see onGrowth

	failure error // nil while the journal is writable
	// poisoned is the number of a segment whose fsync failed, or zero. The journal stays
	// unwritable until a snapshot supersedes that segment.
	poisoned uint64
	// retriesPaused is set during a snapshot that started while the journal was unwritable. Writes
	// would compete with it for disk space, and it supersedes the pending records anyway.
	retriesPaused  bool
	omittedRecords int // dropped during a failure; the next snapshot covers them

	// seg is owned by the goroutine that set writing. Replacing it also requires mu.
	seg       *segment
	watermark *watermark
	tail      *recoveredTail // nil once it is sealed; owned like seg

	// syncMu orders the periodic fsync and that of a sealed segment, so that the watermark never
	// passes unsynced data, and no fsync consumes the error that another should have seen.
	syncMu sync.Mutex
	syncer syncer

	lastState atomic.Uint64 // bounds all changes of state, as a value of appendedBytes; only with State

	// These are changed only with mu held.
	appendedBytes  atomic.Uint64 // total bytes ever added to pending
	committedBytes atomic.Uint64 // prefix of appendedBytes that satisfies the fsync policy

	failed   atomic.Bool // mirrors failure != nil, so that Ready needs no lock
	unsynced atomic.Bool // the next Tick must fsync
	syncing  atomic.Bool // the active segment is being synced
}

var errNotOpen = fmt.Errorf("%w: not open", ErrNotWritable)

// newWriter returns a writer that is unwritable until startWrites is called.
func newWriter(cfg Config) *writer {
	w := &writer{cfg: cfg, failure: errNotOpen}
	w.writeDone.L = &w.mu
	w.syncer.requests = make(chan struct{}, 1)
	w.syncer.roundDone.Store(new(make(chan struct{})))
	w.failed.Store(true)
	return w
}

// startWrites accepts writes, and writes what was appended during replay.
func (w *writer) startWrites() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.failure = nil
	w.failed.Store(false)
	w.cfg.Metrics.writable.Set(1)
	if w.pending.size > 0 || !w.seg.isCreated() {
		w.writeLocked() // records and logs any failure
	}
}

// closeFiles closes the files without syncing them.
func (w *writer) closeFiles() error {
	w.syncMu.Lock()
	defer w.syncMu.Unlock()
	return w.withSegment(func() error {
		err := errors.Join(w.seg.close(), w.watermark.close())
		w.mu.Lock()
		defer w.mu.Unlock()
		w.failure = errClosed
		w.failed.Store(true)
		w.cfg.Metrics.writable.Set(0)
		return err
	})
}

// Append copies a record into the write buffer. It does no I/O, because the store calls
// it with a shard locked. Use Commit or Flush to write the buffer.
func (w *writer) Append(record []byte) { w.AppendParts(record) }

// AppendParts is like Append for the concatenation of parts. A record of the store must be one part.
func (w *writer) AppendParts(parts ...[]byte) {
	record := parts[0]
	if !w.cfg.PersistValues && store.IsValueRecord(record) {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.failure != nil && w.pending.size > maxRetainedBuffer && store.IsTransient(record) {
		// Sessions can still be locked on a full disk, which must not exhaust memory.
		w.omittedRecords++
		return
	}
	w.appendedBytes.Add(uint64(w.pending.add(parts...)))
}

// Ready returns nil if the journal is writable. Otherwise it returns an error wrapping
// ErrNotWritable and the cause, and the caller must reject writes.
func (w *writer) Ready() error {
	if !w.failed.Load() {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.failure
}

// PendingBytes returns the size of the records that have yet to be written.
func (w *writer) PendingBytes() int64 { return w.status().pendingBytes }

// FsyncLatency returns the duration of recent fsyncs, or of the write or fsync in progress if that is
// longer. It never blocks.
func (w *writer) FsyncLatency() time.Duration {
	return max(time.Duration(w.cfg.Metrics.recentFsync.Load()), w.Stall())
}

// Stall returns for how long the write or fsync in progress has been running. It never blocks.
func (w *writer) Stall() time.Duration { return w.cfg.Metrics.stall() }

// Commit blocks until all buffered records satisfy the fsync policy. Concurrent calls share one
// write. After an error, which wraps ErrNotWritable, the changes exist in memory but may be lost.
func (w *writer) Commit() error { return w.commitUpTo(w.appendedBytes.Load()) }

// commitUpTo is a Commit of the records up to the given value of appendedBytes.
func (w *writer) commitUpTo(want uint64) error {
	if w.committedBytes.Load() >= want {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for w.committedBytes.Load() < want {
		switch {
		case w.failure != nil:
			return w.failure
		case w.writing:
			w.writeDone.Wait()
		default:
			w.writeLocked()
		}
	}
	return nil
}

const flushRetryInterval = 100 * time.Millisecond

// Flush is a Commit that does not wait for an fsync or for another writer. It returns true if the
// commit completed synchronously. Otherwise it retries in the background and calls onCommit on
// success, unless the journal is closed first.
func (w *writer) Flush(onCommit func()) bool {
	w.mu.Lock()
	want := w.appendedBytes.Load()
	// The kernel may block writes to a file that is being synced.
	if w.committedBytes.Load() < want && w.cfg.Fsync != Always && !w.syncing.Load() && !w.writing && w.failure == nil {
		w.writeLocked()
	}
	done := w.committedBytes.Load() >= want
	w.mu.Unlock()
	if done {
		return true
	}
	go func() {
		for {
			switch err := w.Commit(); {
			case err == nil:
				onCommit()
				return
			case errors.Is(err, errClosed):
				return
			}
			time.Sleep(flushRetryInterval)
		}
	}()
	return false
}

// Sync blocks until all buffered records are on stable storage, regardless of the fsync policy.
// Errors wrap ErrNotWritable.
func (w *writer) Sync() error {
	err := w.Commit()
	if w.cfg.Fsync != Always { // even after an error, for the sake of the earlier records
		w.syncSegment()
	}
	return cmp.Or(err, w.Ready())
}

// writeLocked writes the pending records. The caller holds mu, which is released during the I/O.
func (w *writer) writeLocked() {
	records := w.pending
	w.pending, w.spare = recordQueue{last: w.spare[:0]}, nil
	w.writing = true
	w.mu.Unlock()
	n, err := w.appendToSegment(records)
	w.mu.Lock()
	w.writing = false
	if err != nil {
		// Requeue the records ahead of any that were appended in the meantime.
		w.pending.prepend(records)
		w.markFailed(err, w.seg)
	} else {
		w.committedBytes.Add(uint64(records.size))
		w.segmentBytes += int64(n)
		if cap(records.last) <= maxRetainedBuffer {
			w.spare = records.last
		}
		w.unsynced.Store(w.cfg.Fsync == EverySec || w.cfg.Fsync == State)
		w.clearFailure()
		if w.segmentBytes >= w.spaceCheckAt { // a small disk can fill up between two ticks
			w.onGrowth()
		}
	}
	w.writeDone.Broadcast()
}

// appendToSegment writes to the active segment, creating it first if that was deferred.
func (w *writer) appendToSegment(records recordQueue) (int, error) {
	if err := w.activateSegment(); err != nil {
		return 0, err
	}
	if w.cfg.Fsync == Always || w.needsPaddingForState() {
		if err := w.seg.renewPadding(records.size); err != nil {
			return 0, err
		}
	}
	return w.seg.append(records, w.cfg.Fsync == Always)
}

// maxRetainedBuffer is the capacity above which a buffer is released instead of reused.
const maxRetainedBuffer = 1 << 20

// markFailed makes the journal unwritable after an I/O error on seg. The caller holds mu.
func (w *writer) markFailed(err error, seg *segment) {
	if errors.Is(err, errFsync) {
		w.poisoned = seg.number
	}
	if w.failure == nil {
		w.cfg.Log.Error("journal write failed; rejecting writes until it recovers", "dir", w.cfg.Dir, "error", err)
	}
	w.failure = fmt.Errorf("%w: %w; writes are rejected until it recovers", ErrNotWritable, err)
	w.failed.Store(true)
	w.cfg.Metrics.writable.Set(0)
}

// clearFailure makes the journal writable unless a segment is poisoned. The caller holds mu.
func (w *writer) clearFailure() {
	if w.failure == nil || w.poisoned != 0 {
		return
	}
	w.failure = nil
	w.failed.Store(false)
	w.cfg.Metrics.writable.Set(1)
	w.cfg.Log.Info("journal is writable again", "dir", w.cfg.Dir)
}

// writePending retries failed writes and writes records that no request commits, such as evictions.
func (w *writer) writePending() {
	w.mu.Lock()
	defer w.mu.Unlock()
	needsWrite := w.pending.size > 0 || !w.seg.isCreated()
	if needsWrite && !w.writing && w.poisoned == 0 && !w.retriesPaused {
		w.writeLocked()
	}
	w.cfg.Metrics.bytes.WithLabelValues("segments").Set(float64(w.segmentBytes))
}

// syncSegment fsyncs the active segment without blocking writers.
func (w *writer) syncSegment() {
	w.syncMu.Lock()
	defer w.syncMu.Unlock()
	w.mu.Lock()
	seg, committed := w.seg, w.committedBytes.Load()
	w.unsynced.Store(false)
	w.mu.Unlock()
	w.syncing.Store(true)
	defer w.syncing.Store(false)
	start := w.syncer.clock.start()
	isSynced := w.syncUnlessPoisoned(seg)
	elapsed := w.syncer.clock.stop() - start
	if isSynced {
		w.syncer.recordSync(committed, elapsed)
	} else {
		w.unsynced.Store(true)
	}
}

// syncUnlessPoisoned reports whether it has synced seg. After a failed fsync it does nothing,
// because the watermark must not pass the pages that were dropped. The caller holds syncMu.
func (w *writer) syncUnlessPoisoned(seg *segment) bool {
	w.mu.Lock()
	skip := w.poisoned != 0 || errors.Is(w.failure, errClosed)
	w.mu.Unlock()
	if skip {
		return false
	}
	err := seg.sync()
	if err != nil {
		w.mu.Lock()
		w.markFailed(err, seg)
		w.mu.Unlock()
	}
	return err == nil
}

// withSegment runs f with exclusive access to the active segment.
func (w *writer) withSegment(f func() error) error {
	w.mu.Lock()
	for w.writing {
		w.writeDone.Wait()
	}
	w.writing = true
	w.mu.Unlock()
	err := f()
	w.mu.Lock()
	w.writing = false
	w.writeDone.Broadcast()
	w.mu.Unlock()
	return err
}

// poison rejects writes until a snapshot supersedes the active segment.
func (w *writer) poison(cause error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.markFailed(cause, w.seg)
	w.poisoned = w.seg.number
}

// writerStatus is what compaction needs to know about the writer.
type writerStatus struct {
	segmentBytes      int64
	pendingBytes      int64
	failure           error
	isPoisoned        bool
	hasOmittedRecords bool
}

func (w *writer) status() writerStatus {
	w.mu.Lock()
	defer w.mu.Unlock()
	return writerStatus{
		segmentBytes:      w.segmentBytes,
		pendingBytes:      int64(w.pending.size),
		failure:           w.failure,
		isPoisoned:        w.poisoned != 0,
		hasOmittedRecords: w.omittedRecords > 0,
	}
}

// checkSpaceAt requests calls of onGrowth once the segments have the given size.
func (w *writer) checkSpaceAt(segmentBytes int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.spaceCheckAt = segmentBytes
}
