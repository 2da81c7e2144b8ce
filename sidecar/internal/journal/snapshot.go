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
	if j.closing.Load() {
		return errClosed
	}
	start := time.Now()
	number, err := j.rotate()
	if err != nil {
		return fmt.Errorf("rotate segment: %w", err)
	}
	j.mu.Lock()
	replaced, rekeyed, omitted := j.segmentBytes, j.needsRekey, j.omittedRecords
	j.mu.Unlock()
	size, err := j.saveSnapshot(number)
	if err != nil {
		return err
	}
	j.cfg.Metrics.snapshot.Observe(time.Since(start).Seconds())
	j.recordSnapshot(number, replaced, size, omitted)
	err = j.removeFilesBefore(number)
	switch {
	case err != nil:
		j.cfg.Log.Warn("failed to remove compacted journal files; retrying after the next snapshot", "dir", j.cfg.Dir, "error", err)
	case rekeyed:
		j.cfg.Log.Info("all journal files are encrypted with the current key", "dir", j.cfg.Dir, "key", j.cfg.Keys.currentID().String())
	}
	return nil
}

// recordSnapshot updates the accounting after a snapshot of size bytes. The snapshot supersedes
// compactedBytes in the segments before number, and covers the omitted records.
func (j *Journal) recordSnapshot(number uint64, compactedBytes, size int64, omitted int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.segmentBytes -= compactedBytes
	j.snapshotBytes = size
	j.needsRekey = false
	j.omittedRecords -= omitted
	if j.poisoned < number {
		j.poisoned = 0
		j.clearFailure()
	}
}

// rotate seals the active segment, creates the next one and returns its number. Pending records go
// to the new segment. An empty segment is reused unless it is poisoned.
func (j *Journal) rotate() (number uint64, err error) {
	err = j.withSegment(func() error {
		j.mu.Lock()
		trusted := j.poisoned != j.seg.number
		j.mu.Unlock()
		old := j.seg
		if trusted && old.records == 0 {
			number = old.number
			return nil
		}
		if err := old.seal(); err != nil && trusted {
			if errors.Is(err, errFsync) {
				j.mu.Lock()
				j.markFailed(err, old)
				j.mu.Unlock()
			}
			return err
		}
		next, err := j.createSegment(old.number + 1)
		if err != nil {
			return err
		}
		j.mu.Lock()
		j.seg = next
		j.mu.Unlock()
		number = next.number
		_ = old.file.Close() // already synced, or poisoned
		return nil
	})
	return number, err
}

func (j *Journal) saveSnapshot(number uint64) (size int64, err error) {
	name := fileName(snapshotPrefix, number)
	err = fsutil.ReplaceIn(j.dir, name, func(temp fsutil.File) error {
		if err := j.dir.inheritOwner(temp); err != nil {
			return err
		}
		f, err := j.cfg.wrapFile(name, temp)
		if err != nil {
			return err
		}
		size, err = j.writeSnapshot(f, number)
		return err
	})
	return size, err
}

// snapshotSyncBytes is the number of bytes between fsyncs of a snapshot. A single large fsync can
// stall all writes to the same disk.
const snapshotSyncBytes = 16 << 20

// writeSnapshot writes and syncs a snapshot. No shard is locked during I/O.
func (j *Journal) writeSnapshot(f file, number uint64) (size int64, err error) {
	h := newHeader(number, j.cfg.Keys)
	c, err := newCodec(h, j.cfg.Keys)
	if err != nil {
		return 0, err
	}
	w := bufio.NewWriterSize(f, 1<<20)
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
		// The snapshot depends on log records appended while it was taken. After a failed fsync,
		// they cannot be written until the snapshot is installed.
		if err := j.Commit(); err != nil && !errors.Is(err, errFsync) {
			return 0, err
		}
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
	return size + int64(len(end)), f.Sync()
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
