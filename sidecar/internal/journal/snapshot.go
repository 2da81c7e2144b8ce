package journal

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// errClosed is returned after Close, and by a snapshot that shutdown cancels.
var errClosed = fmt.Errorf("%w: closed", ErrNotWritable)

func (c *compactor) snapshot() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.compact()
}

// compact writes a snapshot and removes the files that it supersedes. The caller holds mu.
func (c *compactor) compact() error {
	if c.background.isStopped() {
		return errClosed
	}
	if c.lostDirectory != nil {
		return c.lostDirectory
	}
	start := time.Now()
	defer c.writer.writePending()
	defer c.writer.pauseRetries()()
	if err := c.releaseRotationSpace(); err != nil {
		return err
	}
	cut, err := c.writer.rotate()
	if err != nil {
		return fmt.Errorf("rotate segment: %w", err)
	}
	estimate := c.store.EstimateSnapshotSize(c.cfg.PersistValues)
	logBytes := c.estimateUnappliedSize()
	size, err := c.saveSnapshot(cut.number)
	if err != nil {
		return err
	}
	estimate = max(estimate, c.store.EstimateSnapshotSize(c.cfg.PersistValues))
	if estimate > 0 { // it is 0 until the store has a tenant
		c.sizeFactor = max(1, float64(size-logBytes)/float64(estimate))
	}
	c.cfg.Metrics.snapshot.Observe(time.Since(start).Seconds())
	removed := c.removeSupersededFiles(cut.number)
	c.writer.discount(cut)
	c.snapshotBytes = size
	c.snapshotNumber = cut.number
	clear(c.witnesses)
	c.schedule.postponeCleanup()
	c.adjustReserve() // before writes resume and take the space
	c.writer.resumeAfter(cut)
	if removed && c.needsRekey {
		c.cfg.Log.Info("all journal files are encrypted with the current key", "dir", c.cfg.Dir, "key", c.cfg.Keys.currentID().String())
	}
	c.needsRekey = false
	return nil
}

// saveSnapshot writes a snapshot into the reserved space and installs it.
func (c *compactor) saveSnapshot(number uint64) (size int64, err error) {
	name := fileName(snapshotPrefix, number)
	err = c.reserve.convert(name, func(f fsutil.File) (err error) {
		if size, err = c.writeSnapshot(f, number); err != nil {
			return err
		}
		if err := f.Truncate(size); err != nil { // makes room for records, if the disk has filled up
			return err
		}
		return c.writer.syncConcurrentRecords()
	})
	if err != nil {
		return 0, fmt.Errorf("write %s: %w", c.dir.path(name), err)
	}
	return size, nil
}

// snapshotSyncBytes is the number of bytes between fsyncs of a snapshot. A single large fsync can
// stall all writes to the same disk.
const snapshotSyncBytes = 16 << 20

// writeSnapshot writes a snapshot. No shard is locked during I/O.
func (c *compactor) writeSnapshot(f fsutil.File, number uint64) (size int64, err error) {
	h := newHeader(number, c.cfg.Keys)
	codec, err := newCodec(h, c.cfg.Keys)
	if err != nil {
		return 0, err
	}
	w := bufio.NewWriterSize(f, 256<<10)
	if _, err := w.Write(h.encode(snapshotMagic)); err != nil {
		return 0, err
	}
	size = headerSize
	var pending recordQueue
	var frames []byte
	var records uint64
	write := func() error {
		before := size
		for chunk := range pending.chunks() {
			var payload []byte
			var n uint64
			frames, payload, n = codec.frameChunk(frames[:0], chunk)
			records += n
			for _, part := range [][]byte{frames, payload} {
				if _, err := w.Write(part); err != nil {
					return err
				}
				size += int64(len(part))
			}
		}
		pending.reset()
		if size/snapshotSyncBytes != before/snapshotSyncBytes {
			return f.Sync()
		}
		return nil
	}
	var emitClusterLog func(emit func([]byte))
	if c.cfg.Cluster != nil {
		emitClusterLog = c.cfg.Cluster.Snapshot()
	}
	for shard := range command.Shards {
		if c.background.isStopped() {
			return 0, errClosed
		}
		var err error
		c.store.SnapshotInParts(shard, func(record []byte) {
			if c.cfg.PersistValues || !store.IsValueRecord(record) {
				pending.add(record)
			}
		}, func() { err = cmp.Or(err, write()) })
		if err := cmp.Or(err, write()); err != nil {
			return 0, err
		}
	}
	if emitClusterLog != nil {
		emitClusterLog(func(record []byte) { pending.add(record) })
		if err := write(); err != nil {
			return 0, err
		}
	}
	end := codec.appendTrailer(nil, records)
	if _, err := w.Write(end); err != nil {
		return 0, err
	}
	if err := w.Flush(); err != nil {
		return 0, err
	}
	return size + int64(len(end)), nil
}

// removeSupersededFiles reports whether it has removed all files that a snapshot supersedes.
func (c *compactor) removeSupersededFiles(snapshot uint64) bool {
	err := c.removeFilesBefore(snapshot)
	if err != nil {
		c.cfg.Log.Warn("failed to remove compacted journal files; retrying after the next snapshot", "dir", c.cfg.Dir, "error", err)
	}
	return err == nil
}

func (c *compactor) removeFilesBefore(number uint64) error {
	files, err := listFiles(c.dir, nil)
	if err != nil {
		return err
	}
	for prefix, numbers := range map[string][]uint64{snapshotPrefix: files.snapshots, segmentPrefix: files.segments} {
		for _, n := range numbers {
			if n < number {
				err = errors.Join(err, c.removeSupersededFile(fileName(prefix, n)))
			}
		}
	}
	return err
}

func (c *compactor) removeSupersededFile(name string) error {
	if err := c.reserve.inheritSpace(name); err != nil {
		// adjustReserve follows, and warns if the space is still missing.
		c.cfg.Log.Debug("failed to reserve the disk space of a compacted file", "file", c.dir.path(name), "error", err)
	}
	return c.dir.Remove(name)
}
