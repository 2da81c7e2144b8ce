package journal

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
)

// A file that is deleted or truncated under the daemon still accepts writes, which no restart would find. Memory has
// all the data, so the journal recovers as it does after a failed fsync: by a snapshot.

// directoryState is what checkFiles has found.
type directoryState uint8

const (
	directoryIntact directoryState = iota
	// directoryIncomplete lacks data. Writes are rejected until a snapshot has replaced it.
	directoryIncomplete
	// directoryLost is gone, or belongs to another daemon. Nothing may be written to it.
	directoryLost
)

// checkFiles creates again what needs no snapshot, and rejects writes if that is not enough.
func (j *Journal) checkFiles() directoryState {
	if !j.compactor.mu.TryLock() { // a snapshot is replacing the files
		return directoryIntact
	}
	defer j.compactor.mu.Unlock()
	if j.compactor.lostDirectory = j.reclaimDirectory(); j.compactor.lostDirectory != nil {
		j.poison(j.compactor.lostDirectory)
		return directoryLost
	}
	if j.dir.lacks(clockName) {
		j.clock.saveAsNew()
	}
	if j.dir.lacks(cacheStateName) {
		j.cache.saved = ""
		j.markRunning() // it was probably deleted too
	}
	name := j.findMissingData()
	if name == "" {
		return directoryIntact
	}
	j.poison(fmt.Errorf("%s was deleted or truncated; writing the data in memory to a snapshot", j.dir.path(name)))
	return directoryIncomplete
}

// reclaimDirectory returns an error unless the next start will find this directory, and no other daemon
// can use it until then.
func (j *Journal) reclaimDirectory() error {
	named, err := os.Stat(j.cfg.Dir)
	opened, openedErr := j.dir.Stat(".")
	if errors.Is(err, fs.ErrNotExist) || err == nil && openedErr == nil && !os.SameFile(named, opened) {
		return fmt.Errorf("%s was deleted, moved or replaced; put it back, or else save the data in memory "+
			"with coatcheck backup, restore that, and restart the daemon", j.cfg.Dir)
	}
	if j.dir.hasLost(lockName, j.lock) {
		lock, err := lockDir(j.dir)
		if err != nil {
			return fmt.Errorf("replace the deleted lock file: %w", err)
		}
		_ = j.lock.Close() // it is empty, and has no name
		j.lock = lock
	}
	return j.watermark.reopenIfLost(j.dir)
}

// findMissingData returns the name of a file that a replay would need, or "". The caller holds compactor.mu.
func (j *Journal) findMissingData() string {
	j.mu.Lock()
	active := j.seg
	j.mu.Unlock()
	snapshot := j.compactor.snapshotNumber
	if name := fileName(snapshotPrefix, snapshot); snapshot > 0 && j.isTruncated(name, snapshotMagic, j.dir.sizeOf(name)) {
		return name
	}
	// Until a segment is active, replay may have left out the ones before it.
	for number := max(1, snapshot); active.isCreated() && number <= active.number; number++ {
		name := fileName(segmentPrefix, number)
		end := j.dir.sizeOf(name)
		if number == active.number {
			end = active.size.Load() // padding follows
		}
		if j.isTruncated(name, segmentMagic, end) || number == active.number && j.dir.hasLost(name, active.file) {
			return name
		}
	}
	return ""
}

// lacks reports whether a file certainly does not exist. Other errors surface at the next write.
func (d directory) lacks(name string) bool {
	_, err := d.Lstat(name)
	return errors.Is(err, fs.ErrNotExist)
}

// witness is a sample of a file's data. Writes after a truncation restore the size, but leave zeros in between.
type witness struct {
	offset int64
	data   []byte
}

const witnessBytes = 256

// isTruncated reports whether a file is certainly gone, or has lost data that it had at the previous call, or
// that it must have now, up to end.
func (j *Journal) isTruncated(name, magic string, end int64) bool {
	previous := j.compactor.witnesses[name]
	for _, w := range []witness{{0, []byte(magic[:len(magic)-1])}, previous} { // the version may be older
		data, err := j.dir.readAt(name, w.offset, int64(len(w.data)))
		if err != nil || !bytes.Equal(data, w.data) {
			return err == nil || errors.Is(err, fs.ErrNotExist)
		}
	}
	if end <= previous.offset+int64(len(previous.data)) {
		return false
	}
	offset := max(0, end-witnessBytes)
	data, err := j.dir.readAt(name, offset, end-offset)
	j.compactor.witnesses[name] = witness{offset, data}
	return err == nil && int64(len(data)) < end-offset
}

// hasLost reports whether an open file certainly no longer has its name.
func (d directory) hasLost(name string, f fsutil.File) bool {
	named, err := d.Lstat(name)
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	opened, err := f.Stat()
	return err == nil && !os.SameFile(named, opened)
}
