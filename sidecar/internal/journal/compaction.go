package journal

import (
	"cmp"
	"errors"
	"syscall"
)

const (
	// rotationBytes is the disk space for a trailer, a new segment and their metadata.
	rotationBytes = 64 << 10
	// reserveMarginBytes allows for growth of the data between two adjustments of the reserve.
	reserveMarginBytes = 128 << 10

	// A snapshot that is due only because most of the journal is obsolete must free at least
	// minCleanupBytes, and follow the previous one by cleanupIntervalTicks.
	minCleanupBytes      = 1 << 20
	cleanupIntervalTicks = 20

	// maxWriteAmplification bounds the bytes that snapshots write per byte that they can free.
	maxWriteAmplification = 8

	// maxBackoffExponent limits the snapshot backoff to 64 ticks.
	maxBackoffExponent = 6
)

// diskUsage describes the data directory, in bytes.
type diskUsage struct {
	segments, snapshot int64
	live               int64 // upper bound for the size of a new snapshot
	expired            int64 // the part of live that needs no reserve; see measureDisk
	reserved, free     int64
}

// obsolete returns a lower bound for the space that a snapshot would free.
func (u diskUsage) obsolete() int64 { return u.segments + u.snapshot - u.live }

// wantedReserve is a multiple of rotationBytes, so that it does not change with every write.
func (u diskUsage) wantedReserve() int64 {
	live := u.live - u.expired
	wanted := live + live/16 + reserveMarginBytes + rotationBytes
	return wanted + rotationBytes - wanted%rotationBytes
}

// room returns the space that is left for segments once the reserve is complete.
func (u diskUsage) room() int64 { return u.free + u.reserved - u.wantedReserve() }

// budget returns the size of the data for which the disk holds a snapshot, its successor and the
// segments in between.
func (u diskUsage) budget() int64 { return u.free/3 + (u.reserved+u.segments+u.snapshot)/3 }

func (u diskUsage) snapshotFits() bool { return u.live+rotationBytes <= u.reserved+u.free }

// measureDisk returns the current usage. The caller holds snapshotMu.
func (j *Journal) measureDisk() (u diskUsage, err error) {
	estimate := int64(j.sizeFactor * float64(j.store.EstimateSnapshotSize(j.cfg.PersistValues)))
	j.mu.Lock()
	u.segments, u.snapshot = j.segmentBytes, j.snapshotBytes
	unwritten := int64(len(j.pending))
	j.mu.Unlock()
	// The estimate is generous for small entries, but all of them are already in the journal.
	u.live = min(estimate, u.segments+u.snapshot+unwritten+j.store.EstimateEmptySnapshotSize())
	if u.reserved, err = j.reserve.size(); err != nil {
		return u, err
	}
	if u.free, err = j.dir.FreeSpace(); err != nil {
		return u, err
	}
	// A replica removes expired entries only through its log. If the disks of a quorum are full,
	// the space for those log entries has to come out of the reserve.
	if j.cfg.Cluster != nil && (u.room() < 0 || isDiskFull(j.Ready())) {
		unexpired := estimate - int64(j.sizeFactor*float64(j.store.MeasureExpired(j.cfg.Clock())))
		u.expired = u.live - min(u.live, max(0, unexpired))
	}
	return u, nil
}

// adjustReserve sizes the reserve for the live data, and returns the resulting usage. The journal
// works without a reserve, so a failure is only logged. The caller holds snapshotMu.
func (j *Journal) adjustReserve() diskUsage {
	u, err := j.measureDisk()
	if err == nil {
		j.store.SetDiskBudget(u.budget())
		size := u.wantedReserve()
		if u.room() < 0 {
			// Half of the space still allows recovery once enough has expired. Taking all of it
			// would stop writes right away.
			size = max(u.reserved, (u.reserved+u.free)/2)
		}
		if err = j.reserve.resize(size); err == nil {
			u.free -= size - u.reserved
			u.reserved = size
		}
	}
	missing := u.wantedReserve() - u.reserved
	if missing > 0 && !j.reserve.missing {
		j.cfg.Log.Warn("failed to reserve disk space for the next snapshot",
			"dir", j.cfg.Dir, "missing_bytes", missing, "error", cmp.Or(err, error(syscall.ENOSPC)))
	}
	j.reserve.missing = missing > 0
	j.cfg.Metrics.bytes.WithLabelValues("reserve").Set(float64(u.reserved))
	j.cfg.Metrics.shortfall.Set(float64(max(0, missing)))
	j.cfg.Metrics.free.Set(float64(u.free))
	j.mu.Lock()
	defer j.mu.Unlock()
	j.spaceCheckAt = u.segments + max(u.room()/8, rotationBytes/4)
	return u
}

// releaseRotationSpace frees enough of the reserve to start a new segment on a full disk. It keeps
// the reserve if the snapshot may fail, because repeated attempts would use it up.
func (j *Journal) releaseRotationSpace() error {
	u, err := j.measureDisk()
	if err != nil {
		return err
	}
	full := u.free < rotationBytes || isDiskFull(j.Ready())
	if !full || !u.snapshotFits() {
		return nil
	}
	return j.reserve.resize(max(0, u.reserved-rotationBytes))
}

// releaseSpaceForPending frees enough of the reserve for the records that a full disk has rejected.
func (j *Journal) releaseSpaceForPending() error {
	j.snapshotMu.Lock()
	defer j.snapshotMu.Unlock()
	reserved, err := j.reserve.size()
	if err != nil {
		return err
	}
	j.mu.Lock()
	needed := 2*int64(len(j.pending)) + rotationBytes // framing at most doubles a record
	j.mu.Unlock()
	return j.reserve.resize(max(0, reserved-needed))
}

func isDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// startMaintenance runs maintain in the background, unless it is running. The caller holds mu.
func (j *Journal) startMaintenance() {
	if j.maintaining || j.closing.Load() {
		return
	}
	j.maintaining = true
	j.background.Go(func() {
		j.maintain()
		j.mu.Lock()
		defer j.mu.Unlock()
		j.maintaining = false
	})
}

// maintain adjusts the reserve, and takes a snapshot if one is due.
func (j *Journal) maintain() {
	j.snapshotMu.Lock()
	defer j.snapshotMu.Unlock()
	if j.isSnapshotDue(j.adjustReserve()) {
		j.recordSnapshotOutcome(j.compact())
	}
}

func (j *Journal) isSnapshotDue(u diskUsage) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	// Compaction frees the rewrites in the segments, and whatever has been removed.
	reclaimable := max(u.segments, u.obsolete())
	worthwhile := reclaimable >= max(rotationBytes, u.live/maxWriteAmplification)
	switch {
	case j.backoffTicks > 0:
		return false
	case j.poisoned != 0: // only a snapshot can recover from a failed fsync
		return true
	case j.failure != nil:
		return isDiskFull(j.failure) && worthwhile && u.snapshotFits()
	case j.needsRekey, j.omittedRecords > 0:
		return true
	case u.segments >= j.maxSegmentBytes(u.snapshot):
		return true
	case worthwhile && u.snapshotFits() && reclaimable >= u.room():
		// Half of the space for segments is used. The rest takes the writes during the snapshot.
		return true
	}
	return j.cleanupTicks == 0 && u.obsolete() >= max(minCleanupBytes, u.live)
}

// recordSnapshotOutcome backs off exponentially after a failure, because every attempt may fill the
// disk temporarily.
func (j *Journal) recordSnapshotOutcome(err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if err == nil {
		j.snapshotFailures = 0
		return
	}
	j.snapshotFailures++
	j.backoffTicks = 1 << min(j.snapshotFailures, maxBackoffExponent)
	if errors.Is(err, errClosed) {
		return
	}
	j.cfg.Metrics.failures.WithLabelValues("snapshot").Inc()
	j.cfg.Log.Warn("snapshot failed; the journal grows until a retry succeeds", "dir", j.cfg.Dir, "error", err)
}
