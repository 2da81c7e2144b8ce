package journal

import "github.com/coatcheck/coatcheck/sidecar/internal/store"

// recoverStore replays the files into the store. evicted is the number of values that a standalone
// store dropped to stay within its memory limit.
func (j *Journal) recoverStore(c fileSet) (r replayResult, evicted int64, err error) {
	expectedHeap := (j.segmentBytes + j.snapshotBytes) * 3 / 2 // entries are larger in memory
	if limit := j.store.Limit(); limit != 0 {
		expectedHeap = min(expectedHeap, limit)
	}
	if expectedHeap >= hugePageThreshold {
		useHugePages(expectedHeap)
	}
	if j.cfg.Cluster != nil {
		r, err = c.replay(j.store.Restore, j.cfg.Cluster)
		return r, 0, err
	}
	recovery := store.NewRecovery(j.store, j.cfg.Now, func(visit func(record []byte) error) error {
		_, err := c.replay(j.skipOmittedValues(visit), nil)
		return err
	})
	if r, err = c.replay(j.skipOmittedValues(recovery.Restore), nil); err != nil {
		return r, 0, err
	}
	evicted, err = recovery.Finish()
	return r, evicted, err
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

// maxSegmentBytes returns the size of the segments at which a snapshot is due. A cluster server
// compacts sooner, because a restart loads its whole log into memory in addition to the snapshot.
// The caller must hold mu.
func (j *Journal) maxSegmentBytes() int64 {
	if j.cfg.Cluster != nil {
		return max(j.cfg.SnapshotThreshold, j.snapshotBytes/3)
	}
	return max(j.cfg.SnapshotThreshold, j.snapshotBytes)
}
