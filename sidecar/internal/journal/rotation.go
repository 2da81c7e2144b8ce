package journal

import "errors"

// pauseRetries keeps an unwritable journal from writing until resume is called.
func (w *writer) pauseRetries() (resume func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.retriesPaused = w.failure != nil
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.retriesPaused = false
	}
}

// cutoff is the point in the journal up to which a snapshot supersedes it.
type cutoff struct {
	number         uint64 // of the first segment that follows
	segmentBytes   int64
	pendingBytes   int // of records that could not be written; zero unless retries are paused
	omittedRecords int
}

// rotate seals the active segment and switches to the next one, to which pending records then go.
// An empty segment is reused unless it is poisoned. Writers wait only for the write of the trailer,
// and with Always for its fsync: without it, replay would not reach the next segment.
func (w *writer) rotate() (cut cutoff, err error) {
	var old *segment
	err = w.withSegment(func() error {
		if err := w.activateSegment(); err != nil {
			return err
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		// A failed write may have left records in a segment that counts as empty.
		if w.seg.records > 0 || w.seg.wasTruncated || w.poisoned == w.seg.number {
			old = w.seg
		}
		cut = w.captureCutoff()
		return nil
	})
	if err != nil || old == nil {
		return cut, err
	}
	next, err := w.createSegment(old.number + 1)
	if err != nil {
		return cut, err
	}
	w.syncMu.Lock()
	defer w.syncMu.Unlock()
	syncOld := func() {
		if w.syncUnlessPoisoned(old) {
			next.markSynced(headerSize)
		}
	}
	err = w.withSegment(func() error {
		err := old.seal()
		if err == nil && w.cfg.Fsync == Always {
			syncOld()
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		if err != nil && w.poisoned == 0 { // otherwise, nothing is written before the snapshot ends
			return err
		}
		w.seg = next
		cut = w.captureCutoff()
		return nil
	})
	if err != nil {
		return cut, errors.Join(err, next.close(), w.dir.Remove(fileName(segmentPrefix, next.number)))
	}
	if w.cfg.Fsync != Always {
		syncOld()
	}
	_ = old.close() // already synced, or poisoned
	return cut, nil
}

// captureCutoff returns the cutoff at the start of the active segment, which must be empty. The
// caller holds mu.
func (w *writer) captureCutoff() cutoff {
	cut := cutoff{
		number:         w.seg.number,
		segmentBytes:   w.segmentBytes,
		omittedRecords: w.omittedRecords,
	}
	if w.retriesPaused && w.failure != nil {
		cut.pendingBytes = w.pending.size
	}
	return cut
}

// syncConcurrentRecords syncs the records that were appended during a snapshot. Its shards are read
// at different times, and those records reconcile them. A journal that needs the snapshot to
// recover cannot write them, but it has not accepted any write either.
func (w *writer) syncConcurrentRecords() error {
	w.writePending()
	err := w.Sync()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.retriesPaused || w.poisoned != 0 {
		return nil
	}
	return err
}

// discount stops counting what a snapshot has superseded.
func (w *writer) discount(cut cutoff) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.segmentBytes -= cut.segmentBytes
	w.omittedRecords -= cut.omittedRecords
}

// resumeAfter recovers from any failure that a snapshot has made irrelevant.
func (w *writer) resumeAfter(cut cutoff) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.poisoned >= cut.number {
		return
	}
	w.pending.discard(cut.pendingBytes)
	w.committedBytes.Add(uint64(cut.pendingBytes))
	w.poisoned = 0
	w.clearFailure()
}
