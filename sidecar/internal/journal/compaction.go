package journal

import (
	"cmp"
	"errors"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/coatcheck/coatcheck/sidecar/internal/store"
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

// compactor decides when a snapshot is due, writes it, and reserves the disk space for it.
//
// Lock order: mu, then a store shard or the writer's locks.
type compactor struct {
	cfg        Config
	store      *store.Store
	dir        directory
	writer     *writer
	background *backgroundTasks

	schedule    snapshotSchedule
	maintaining atomic.Bool // see backgroundTasks.start

	mu             sync.Mutex // serializes snapshots, and guards the fields below
	reserve        reserve
	snapshotBytes  int64  // size of the last snapshot
	snapshotNumber uint64 // of the last snapshot, or 0
	needsRekey     bool   // some file is not encrypted with the current key
	lostDirectory  error  // see directoryLost
	// witnesses has those of the files that a replay needs, by name.
	witnesses map[string]witness
	// sizeFactor is how much larger than estimated the store was in the last snapshot, and at least 1.
	sizeFactor float64
}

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

func (u diskUsage) snapshotFits() bool { return u.live+rotationBytes <= u.reserved+u.free }

// measureDisk returns the current usage. The caller holds mu.
func (c *compactor) measureDisk() (u diskUsage, err error) {
	estimate := int64(c.sizeFactor * float64(c.store.EstimateSnapshotSize(c.cfg.PersistValues)))
	status := c.writer.status()
	// A replica must write in order to apply its log, so a full disk reserves nothing for that log.
	if !isDiskFull(status.failure) {
		estimate += c.estimateUnappliedSize()
	}
	u.segments, u.snapshot = status.segmentBytes, c.snapshotBytes
	// The estimate is generous for small entries, but all of them are already in the journal.
	u.live = min(estimate, u.segments+u.snapshot+status.pendingBytes+c.store.EstimateEmptySnapshotSize())
	if u.reserved, err = c.reserve.size(); err != nil {
		return u, err
	}
	if u.free, err = c.dir.FreeSpace(); err != nil {
		return u, err
	}
	// A replica removes expired entries only through its log. If the disks of a quorum are full,
	// the space for those log entries has to come out of the reserve.
	if c.cfg.Cluster != nil && (u.room() < 0 || isDiskFull(status.failure)) {
		unexpired := estimate - int64(c.sizeFactor*float64(c.store.MeasureExpired(c.cfg.Clock())))
		u.expired = u.live - min(u.live, max(0, unexpired))
	}
	return u, nil
}

// estimateUnappliedSize returns what a cluster server's snapshot holds in addition to the store.
func (c *compactor) estimateUnappliedSize() int64 {
	if c.cfg.Cluster == nil {
		return 0
	}
	return c.cfg.Cluster.EstimateUnappliedSize()
}

// adjustReserve sizes the reserve for the live data, and returns the resulting usage. The journal
// works without a reserve, so a failure is only logged. The caller holds mu.
func (c *compactor) adjustReserve() diskUsage {
	u, err := c.measureDisk()
	if err == nil {
		size := u.wantedReserve()
		if u.room() < 0 {
			// Half of the space still allows recovery once enough has expired. Taking all of it
			// would stop writes right away.
			size = max(u.reserved, (u.reserved+u.free)/2)
		}
		if err = c.reserve.resize(size); err == nil {
			u.free -= size - u.reserved
			u.reserved = size
		}
	}
	missing := u.wantedReserve() - u.reserved
	if missing > 0 && !c.reserve.missing {
		c.cfg.Log.Warn("failed to reserve disk space for the next snapshot",
			"dir", c.cfg.Dir, "missing_bytes", missing, "error", cmp.Or(err, error(syscall.ENOSPC)))
	}
	c.reserve.missing = missing > 0
	c.cfg.Metrics.bytes.WithLabelValues("reserve").Set(float64(u.reserved))
	c.cfg.Metrics.shortfall.Set(float64(max(0, missing)))
	c.cfg.Metrics.free.Set(float64(u.free))
	c.cfg.Metrics.bytes.WithLabelValues("snapshot").Set(float64(c.snapshotBytes))
	c.writer.checkSpaceAt(u.segments + max(u.room()/8, rotationBytes/4))
	return u
}

// releaseRotationSpace frees enough of the reserve to start a new segment on a full disk. It keeps
// the reserve if the snapshot may fail, because repeated attempts would use it up.
func (c *compactor) releaseRotationSpace() error {
	u, err := c.measureDisk()
	if err != nil {
		return err
	}
	full := u.free < rotationBytes || isDiskFull(c.writer.Ready())
	if !full || !u.snapshotFits() {
		return nil
	}
	return c.reserve.resize(max(0, u.reserved-rotationBytes))
}

// releaseSpaceForPending frees enough of the reserve for the records that a full disk has rejected.
func (c *compactor) releaseSpaceForPending() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	reserved, err := c.reserve.size()
	if err != nil {
		return err
	}
	needed := 2*c.writer.status().pendingBytes + rotationBytes // framing at most doubles a record
	return c.reserve.resize(max(0, reserved-needed))
}

func isDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// startMaintenance runs maintain in the background, unless it is running.
func (c *compactor) startMaintenance() { c.background.start(&c.maintaining, c.maintain) }

// maintain adjusts the reserve, and takes a snapshot if one is due.
func (c *compactor) maintain() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isSnapshotDue(c.adjustReserve()) {
		c.recordSnapshotOutcome(c.compact())
	}
}

func (c *compactor) isSnapshotDue(u diskUsage) bool {
	status := c.writer.status()
	// Compaction frees the rewrites in the segments, and whatever has been removed.
	reclaimable := max(u.segments, u.obsolete())
	worthwhile := reclaimable >= max(rotationBytes, u.live/maxWriteAmplification)
	switch {
	case c.schedule.isBackingOff():
		return false
	case status.isPoisoned: // only a snapshot can recover from a failed fsync
		return true
	case status.failure != nil:
		return isDiskFull(status.failure) && worthwhile && u.snapshotFits()
	case c.needsRekey, status.hasOmittedRecords:
		return true
	case u.segments >= c.maxSegmentBytes(u.snapshot):
		return true
	case worthwhile && u.snapshotFits() && reclaimable >= u.room():
		// Half of the space for segments is used. The rest takes the writes during the snapshot.
		return true
	}
	return c.schedule.allowsCleanup() && u.obsolete() >= max(minCleanupBytes, u.live)
}

func (c *compactor) recordSnapshotOutcome(err error) {
	c.schedule.recordAttempt(err)
	if err == nil || errors.Is(err, errClosed) {
		return
	}
	c.cfg.Metrics.failures.WithLabelValues("snapshot").Inc()
	c.cfg.Log.Warn("snapshot failed; the journal grows until a retry succeeds", "dir", c.cfg.Dir, "error", err)
}

// maxSegmentBytes returns the size of the segments at which a snapshot is due. A cluster server
// compacts sooner, because a restart loads its whole log into memory in addition to the snapshot.
func (c *compactor) maxSegmentBytes(snapshotBytes int64) int64 {
	if c.cfg.Cluster != nil {
		return max(c.cfg.SnapshotThreshold, snapshotBytes/3)
	}
	return max(c.cfg.SnapshotThreshold, snapshotBytes)
}
