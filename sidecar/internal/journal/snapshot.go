package journal

import (
	"bufio"
	"errors"
	"fmt"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// errClosed is returned after Close. It also stops a running snapshot.
var errClosed = fmt.Errorf("%w: it is closed", ErrNotWritable)

// Snapshot writes all entries to a new file and removes the segments that it replaces. Commands can
// run meanwhile.
func (j *Journal) Snapshot() error {
	j.snapshots.Lock()
	defer j.snapshots.Unlock()
	if j.closing.Load() {
		return errClosed
	}
	began := time.Now()
	number, err := j.rotate()
	if err != nil {
		return fmt.Errorf("begin a segment: %w", err)
	}
	j.mu.Lock()
	replaced, rekeyed, omitted := j.since, j.rekey, j.omitted
	j.mu.Unlock()
	name := fileName(snapshotPrefix, number)
	size, err := j.writeSnapshot(name+".new", number)
	if err == nil {
		err = j.dir.Rename(name+".new", name)
	}
	if err == nil {
		err = j.dir.sync()
	}
	if err != nil {
		j.dir.Remove(name + ".new")
		return fmt.Errorf("snapshot %s: %w", j.dir.path(name), err)
	}
	j.cfg.Metrics.snapshot.Observe(time.Since(began).Seconds())
	j.replace(number, replaced, size, omitted)
	err = j.removeBefore(number)
	switch {
	case err != nil:
		j.cfg.Log.Warn("could not remove journal files that a snapshot replaced; the next one tries again", "dir", j.cfg.Dir, "error", err)
	case rekeyed:
		j.cfg.Log.Info("all journal files are encrypted with the current key", "dir", j.cfg.Dir, "key", j.cfg.Keys.current().String())
	}
	return nil
}

// replace updates the counters after a snapshot of size bytes. The snapshot replaces the segments
// before number, which had so many bytes, and contains the changes of so many omitted records.
func (j *Journal) replace(number uint64, bytes, size int64, omitted int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.since -= bytes
	j.snapshot = size
	j.rekey = false
	j.omitted -= omitted
	if j.poisoned < number { // the snapshot has its records in new files
		j.poisoned = 0
		j.recover()
	}
}

// rotate finishes the segment, begins the next one and returns its number. Pending records go to
// the new segment. A segment without records is not replaced.
func (j *Journal) rotate() (number uint64, err error) {
	err = j.exclusively(func() error {
		j.mu.Lock()
		trusted := j.poisoned != j.seg.number
		j.mu.Unlock()
		old := j.seg
		if trusted && old.records == 0 {
			number = old.number
			return nil
		}
		if err := old.finish(); err != nil && trusted {
			if errors.Is(err, errFsync) {
				j.mu.Lock()
				j.fail(err, old)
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
		old.file.Close() // it was synced, or is not trusted anyway
		return nil
	})
	return number, err
}

// syncEvery is how many bytes of a snapshot are written between two fsyncs. One fsync of a large
// file can block the writes to all files of its disk.
const syncEvery = 16 << 20

// writeSnapshot writes the snapshot and makes it durable. It holds a shard only while it copies the
// shard's entries.
func (j *Journal) writeSnapshot(name string, number uint64) (size int64, err error) {
	h := newHead(number, j.cfg.Keys)
	c, err := newCodec(h, j.cfg.Keys)
	if err != nil {
		return 0, err
	}
	f, err := j.cfg.create(j.dir, name)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	w := bufio.NewWriterSize(f, 1<<20)
	w.Write(h.encode(snapshotMagic))
	size = headSize
	var entries, frames []byte
	var records uint64
	write := func() error {
		var n uint64
		frames, n = c.appendRecords(frames[:0], entries)
		entries = entries[:0]
		size += int64(len(frames))
		records += n
		_, err := w.Write(frames)
		if err == nil && size/syncEvery != (size-int64(len(frames)))/syncEvery {
			err = f.Sync()
		}
		return err
	}
	var complete func(emit func([]byte))
	if j.cfg.Cluster != nil {
		complete = j.cfg.Cluster.Snapshot()
	}
	for shard := range store.Shards {
		if j.closing.Load() {
			return 0, errClosed
		}
		j.store.Snapshot(shard, func(record []byte) {
			if j.cfg.Values || !store.IsCache(record) {
				entries = appendPending(entries, record)
			}
		})
		if err := write(); err != nil {
			return 0, err
		}
	}
	if complete != nil {
		complete(func(record []byte) { entries = appendPending(entries, record) })
		// The snapshot needs the records that the log has got meanwhile. After a failed fsync they
		// can only be written when the snapshot is in place.
		if err := j.Commit(); err != nil && !errors.Is(err, errFsync) {
			return 0, err
		}
		if err := write(); err != nil {
			return 0, err
		}
	}
	end := c.appendEnd(nil, records)
	w.Write(end)
	if err := w.Flush(); err != nil {
		return 0, err
	}
	return size + int64(len(end)), f.Sync()
}

func (j *Journal) removeBefore(number uint64) error {
	c, err := list(j.dir, nil)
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
