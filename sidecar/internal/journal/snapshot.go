package journal

import (
	"bufio"
	"errors"
	"fmt"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// errClosed is returned after Close, and by a snapshot that shutdown cancels.
var errClosed = fmt.Errorf("%w: closed", ErrNotWritable)

// Snapshot compacts the journal: it writes the whole store to a new file and removes the files
// that this supersedes. The store keeps serving requests meanwhile.
func (j *Journal) Snapshot() error {
	j.snapshotMu.Lock()
	defer j.snapshotMu.Unlock()
	return j.compact()
}

// compact implements Snapshot. The caller holds snapshotMu.
func (j *Journal) compact() error {
	if j.closing.Load() {
		return errClosed
	}
	start := time.Now()
	defer j.writePending()
	defer j.pauseRetries()()
	if err := j.releaseRotationSpace(); err != nil {
		return err
	}
	cut, err := j.rotate()
	if err != nil {
		return fmt.Errorf("rotate segment: %w", err)
	}
	estimate := j.store.EstimateSnapshotSize(j.cfg.PersistValues)
	size, err := j.saveSnapshot(cut.number)
	if err != nil {
		return err
	}
	estimate = max(estimate, j.store.EstimateSnapshotSize(j.cfg.PersistValues))
	j.sizeFactor = max(1, float64(size)/float64(estimate))
	j.cfg.Metrics.snapshot.Observe(time.Since(start).Seconds())
	removed := j.removeSupersededFiles(cut.number)
	j.recordSnapshot(cut, size)
	if removed && cut.needsRekey {
		j.cfg.Log.Info("all journal files are encrypted with the current key", "dir", j.cfg.Dir, "key", j.cfg.Keys.currentID().String())
	}
	return nil
}

// pauseRetries keeps an unwritable journal from writing until resume is called.
func (j *Journal) pauseRetries() (resume func()) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.retriesPaused = j.failure != nil
	return func() {
		j.mu.Lock()
		defer j.mu.Unlock()
		j.retriesPaused = false
	}
}

// cutoff is the point in the journal up to which a snapshot supersedes it.
type cutoff struct {
	number         uint64 // of the first segment that follows
	segmentBytes   int64
	pendingBytes   int // of records that could not be written; zero unless retries are paused
	omittedRecords int
	needsRekey     bool
}

// recordSnapshot updates the accounting after a snapshot of size bytes, and recovers from any
// failure that the snapshot has made irrelevant.
func (j *Journal) recordSnapshot(cut cutoff, size int64) {
	j.mu.Lock()
	j.segmentBytes -= cut.segmentBytes
	j.snapshotBytes = size
	j.needsRekey = false
	j.omittedRecords -= cut.omittedRecords
	j.cleanupTicks = cleanupIntervalTicks
	j.mu.Unlock()

	j.adjustReserve() // before writes resume and take the space

	j.mu.Lock()
	defer j.mu.Unlock()
	if j.poisoned >= cut.number {
		return
	}
	j.pending = j.pending[cut.pendingBytes:]
	j.committedBytes += uint64(cut.pendingBytes)
	j.poisoned = 0
	j.clearFailure()
}

// rotate seals the active segment and switches to the next one, to which pending records then go.
// An empty segment is reused unless it is poisoned. Writers wait only for the write of the trailer,
// and with Always for its fsync: without it, replay would not reach the next segment.
func (j *Journal) rotate() (cut cutoff, err error) {
	var old *segment
	err = j.withSegment(func() error {
		if err := j.activateSegment(); err != nil {
			return err
		}
		j.mu.Lock()
		defer j.mu.Unlock()
		// A failed write may have left records in a segment that counts as empty.
		if j.seg.records > 0 || j.seg.wasTruncated || j.poisoned == j.seg.number {
			old = j.seg
		}
		cut = j.captureCutoff()
		return nil
	})
	if err != nil || old == nil {
		return cut, err
	}
	next, err := j.createSegment(old.number + 1)
	if err != nil {
		return cut, err
	}
	j.syncMu.Lock()
	defer j.syncMu.Unlock()
	syncOld := func() {
		if j.syncUnlessPoisoned(old) {
			next.markSynced(headerSize)
		}
	}
	err = j.withSegment(func() error {
		err := old.seal()
		if err == nil && j.cfg.Fsync == Always {
			syncOld()
		}
		j.mu.Lock()
		defer j.mu.Unlock()
		if err != nil && j.poisoned == 0 { // otherwise, nothing is written before the snapshot ends
			return err
		}
		j.seg = next
		cut = j.captureCutoff()
		return nil
	})
	if err != nil {
		return cut, errors.Join(err, next.close(), j.dir.Remove(fileName(segmentPrefix, next.number)))
	}
	if j.cfg.Fsync != Always {
		syncOld()
	}
	_ = old.close() // already synced, or poisoned
	return cut, nil
}

// captureCutoff returns the cutoff at the start of the active segment, which must be empty. The
// caller holds mu.
func (j *Journal) captureCutoff() cutoff {
	cut := cutoff{
		number: j.seg.number, segmentBytes: j.segmentBytes,
		omittedRecords: j.omittedRecords, needsRekey: j.needsRekey,
	}
	if j.retriesPaused && j.failure != nil {
		cut.pendingBytes = len(j.pending)
	}
	return cut
}

// saveSnapshot writes a snapshot into the reserved space and installs it.
func (j *Journal) saveSnapshot(number uint64) (size int64, err error) {
	name := fileName(snapshotPrefix, number)
	err = j.reserve.convert(name, func(f fsutil.File) (err error) {
		if size, err = j.writeSnapshot(f, number); err != nil {
			return err
		}
		if err := f.Truncate(size); err != nil { // makes room for records, if the disk has filled up
			return err
		}
		return j.syncConcurrentRecords()
	})
	if err != nil {
		return 0, fmt.Errorf("write %s: %w", j.dir.path(name), err)
	}
	return size, nil
}

// syncConcurrentRecords syncs the records that were appended during a snapshot. Its shards are read
// at different times, and those records reconcile them. A journal that needs the snapshot to
// recover cannot write them, but it has not accepted any write either.
func (j *Journal) syncConcurrentRecords() error {
	j.writePending()
	err := j.Sync()
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.retriesPaused || j.poisoned != 0 {
		return nil
	}
	return err
}

// snapshotSyncBytes is the number of bytes between fsyncs of a snapshot. A single large fsync can
// stall all writes to the same disk.
const snapshotSyncBytes = 16 << 20

// writeSnapshot writes a snapshot. No shard is locked during I/O.
func (j *Journal) writeSnapshot(f fsutil.File, number uint64) (size int64, err error) {
	h := newHeader(number, j.cfg.Keys)
	c, err := newCodec(h, j.cfg.Keys)
	if err != nil {
		return 0, err
	}
	w := bufio.NewWriterSize(f, 256<<10)
	if _, err := w.Write(h.encode(snapshotMagic)); err != nil {
		return 0, err
	}
	size = headerSize
	var entries, frames []byte
	var records uint64
	write := func() error {
		var n uint64
		frames, n = c.appendRecords(frames[:0], entries)
		entries = entries[:0]
		size += int64(len(frames))
		records += n
		_, err := w.Write(frames)
		if err == nil && size/snapshotSyncBytes != (size-int64(len(frames)))/snapshotSyncBytes {
			err = f.Sync()
		}
		return err
	}
	var emitClusterLog func(emit func([]byte))
	if j.cfg.Cluster != nil {
		emitClusterLog = j.cfg.Cluster.Snapshot()
	}
	for shard := range command.Shards {
		if j.closing.Load() {
			return 0, errClosed
		}
		j.store.Snapshot(shard, func(record []byte) {
			if j.cfg.PersistValues || !store.IsValueRecord(record) {
				entries = appendLengthPrefixed(entries, record)
			}
		})
		if err := write(); err != nil {
			return 0, err
		}
	}
	if emitClusterLog != nil {
		emitClusterLog(func(record []byte) { entries = appendLengthPrefixed(entries, record) })
		if err := write(); err != nil {
			return 0, err
		}
	}
	end := c.appendTrailer(nil, records)
	if _, err := w.Write(end); err != nil {
		return 0, err
	}
	if err := w.Flush(); err != nil {
		return 0, err
	}
	return size + int64(len(end)), nil
}

// removeSupersededFiles reports whether it has removed all files that a snapshot supersedes.
func (j *Journal) removeSupersededFiles(snapshot uint64) bool {
	err := j.removeFilesBefore(snapshot)
	if err != nil {
		j.cfg.Log.Warn("failed to remove compacted journal files; retrying after the next snapshot", "dir", j.cfg.Dir, "error", err)
	}
	return err == nil
}

func (j *Journal) removeFilesBefore(number uint64) error {
	c, err := listFiles(j.dir, nil)
	if err != nil {
		return err
	}
	for prefix, numbers := range map[string][]uint64{snapshotPrefix: c.snapshots, segmentPrefix: c.segments} {
		for _, n := range numbers {
			if n < number {
				err = errors.Join(err, j.dir.Remove(fileName(prefix, n)))
			}
		}
	}
	return err
}
