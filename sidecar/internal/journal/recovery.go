package journal

import (
	"fmt"

	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// recoverStore replays the files into the store. A standalone store stays within its memory limit.
func (j *Journal) recoverStore(c fileSet) (r replayResult, err error) {
	expectedHeap := (j.segmentBytes + j.compactor.snapshotBytes) * 3 / 2 // entries are larger in memory
	if limit := j.store.Limit(); limit != 0 {
		expectedHeap = min(expectedHeap, limit)
	}
	if expectedHeap >= hugePageThreshold {
		useHugePages(expectedHeap)
	}
	if j.cfg.Cluster != nil {
		return c.replay(j.store.Restore, j.cfg.Cluster)
	}
	recovery := store.NewRecovery(j.store, j.cfg.Clock, func(visit func(record []byte) error) error {
		_, err := c.replay(j.skipOmittedValues(visit), nil)
		return err
	})
	if r, err = c.replay(j.skipOmittedValues(recovery.Restore), nil); err != nil {
		return r, err
	}
	j.replayEvictions, err = recovery.Finish()
	return r, err
}

// persistReplayEvictions takes a snapshot if replay evicted entries. Deleting such an entry writes
// no record, so the old files could otherwise revive it. Until a snapshot succeeds, the journal
// therefore rejects writes, as it does after a failed fsync.
func (j *Journal) persistReplayEvictions() {
	if j.replayEvictions == 0 {
		return
	}
	j.cfg.Log.Warn("evicted entries during replay to stay within the memory limit", "entries", j.replayEvictions)
	if err := j.Snapshot(); err != nil {
		j.poison(fmt.Errorf("save the evictions of replay: %w; free disk space, or raise memory.limit", err))
	}
}

// skipOmittedValues wraps restore so that it receives values only if they are persisted.
func (j *Journal) skipOmittedValues(restore func(record []byte) error) func(record []byte) error {
	return func(record []byte) error {
		if !j.cfg.PersistValues && store.IsValueRecord(record) {
			return nil
		}
		return restore(record)
	}
}
