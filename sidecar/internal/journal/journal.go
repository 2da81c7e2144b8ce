package journal

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coatcheck/coatcheck/sidecar/internal/clock"
	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// Fsync is the policy that determines when written records reach stable storage.
type Fsync uint8

const (
	EverySec Fsync = iota // once per second
	Always                // before Commit returns
	Never                 // whenever the kernel flushes them
)

// Config configures a Journal.
type Config struct {
	Dir               string
	Fsync             Fsync
	PersistValues     bool  // persist values in addition to sessions and locks
	Keys              *Keys // nil disables encryption
	SnapshotThreshold int64 // minimum segment bytes that trigger a snapshot; defaults to 64 MiB
	Log               *slog.Logger
	Metrics           *Metrics  // optional
	FS                fsutil.FS // defaults to the operating system's

	// PersistedClock is the source of Clock, or nil. Open makes it continue from the previous run
	// before it replays any record.
	PersistedClock *clock.Boot

	// Cluster is the Raft log, or nil for a standalone daemon. If it is set, the journal does not
	// subscribe to the store, and store records appear only as part of snapshots.
	Cluster ClusterLog
	Clock   clock.Func // required if Cluster is set, or if the store has a total limit
}

// ClusterLog is this node's copy of the replicated log. Its records start with a byte of 0x80 or
// more, which distinguishes them from store records.
type ClusterLog interface {
	// Restore replays one record. Records are passed in log order.
	Restore(record []byte) error
	// Discard is called when the journal is corrupt. If the data can be recovered from other
	// replicas, it drops the replayed state and returns true, and the journal starts empty.
	Discard() bool
	// Snapshot is called before the store is written to a snapshot. The returned function is
	// called afterwards and emits the log records that belong in the same file.
	Snapshot() func(emit func(record []byte))
}

// IsClusterRecord reports whether a record belongs to a ClusterLog rather than to the store.
func IsClusterRecord(record []byte) bool { return len(record) > 0 && record[0] >= 0x80 }

var errClusterDisabled = errors.New("the data directory belongs to a cluster node, but clustering is disabled: " +
	"set cluster.role, or choose another directory")

const defaultSnapshotThreshold = 64 << 20

// ErrNotWritable is returned when the journal is closed or has not recovered from an I/O error.
var ErrNotWritable = errors.New("journal is not writable")

// Journal persists the records of one store. It is safe for concurrent use, except that Tick and
// Close must each be called from a single goroutine.
//
// Lock order: snapshotMu, then a store shard or syncMu, then the writing flag, then mu.
type Journal struct {
	cfg   Config
	store *store.Store
	clock clockKeeper
	dir   directory
	lock  fsutil.File // nil until Open succeeds

	replayEvictions int64 // see persistReplayEvictions

	// mu guards the fields of this block and the next.
	mu             sync.Mutex
	writeDone      sync.Cond // signaled when writing becomes false
	pending        []byte    // length-prefixed records waiting to be written
	spare          []byte    // swapped with pending on each write
	appendedBytes  uint64    // total bytes ever added to pending
	committedBytes uint64    // prefix of appendedBytes that satisfies the fsync policy
	writing        bool      // a goroutine is using seg without holding mu
	failure        error     // nil while the journal is writable
	// poisoned is the number of a segment whose fsync failed, or zero. The journal stays
	// unwritable until a snapshot supersedes that segment.
	poisoned uint64
	// retriesPaused is set during a snapshot that started while the journal was unwritable. Writes
	// would compete with it for disk space, and it supersedes the pending records anyway.
	retriesPaused bool

	segmentBytes   int64 // in the segments that follow the last snapshot
	spaceCheckAt   int64 // the value of segmentBytes at which a write starts maintenance
	snapshotBytes  int64 // size of the last snapshot
	needsRekey     bool  // some file is not encrypted with the current key
	omittedRecords int   // dropped during a failure; the next snapshot covers them

	// seg is owned by the goroutine that set writing. Replacing it also requires mu.
	seg       *segment
	watermark *watermark
	tail      *recoveredTail // nil once it is sealed; owned like seg

	// syncMu orders the periodic fsync and that of a sealed segment, so that the watermark never
	// passes unsynced data, and no fsync consumes the error that another should have seen.
	syncMu sync.Mutex

	failed   atomic.Bool // mirrors failure != nil, so that Ready needs no lock
	unsynced atomic.Bool // the next Tick must fsync
	syncing  atomic.Bool // the active segment is being synced
	closing  atomic.Bool

	snapshotMu sync.Mutex // serializes snapshots, and guards the next two fields
	reserve    reserve
	// sizeFactor is how much larger than estimated the last snapshot was, and at least 1.
	sizeFactor float64

	background       sync.WaitGroup // tracks maintenance and the watermark's fsync
	maintaining      bool           // guarded by mu
	snapshotFailures int            // consecutive; guarded by mu
	backoffTicks     int            // until the next snapshot attempt; guarded by mu
	cleanupTicks     int            // until a snapshot may start only to free space; guarded by mu
}

// New returns a journal for s, which must be empty. Call Open before any other method.
func New(cfg Config, s *store.Store) *Journal {
	if cfg.FS == nil {
		cfg.FS = fsutil.OS{}
	}
	if cfg.SnapshotThreshold == 0 {
		cfg.SnapshotThreshold = defaultSnapshotThreshold
	}
	if cfg.Metrics == nil {
		cfg.Metrics = NewMetrics(prometheus.NewRegistry())
	}
	if cfg.Keys != nil {
		s.MarkEncrypted()
	}
	j := &Journal{cfg: cfg, store: s, failure: errNotOpen, sizeFactor: 1}
	j.writeDone.L = &j.mu
	j.failed.Store(true)
	return j
}

var errNotOpen = fmt.Errorf("%w: not open", ErrNotWritable)

// Open creates and locks the directory, replays it into the store, and starts recording changes.
// The store must not be used until Open returns.
//
// It returns a *CorruptionError if a file is corrupt or missing, and an error wrapping
// ErrMissingKey if a file's encryption key is not available.
func (j *Journal) Open() error {
	if err := j.open(); err != nil {
		return err
	}
	j.persistReplayEvictions()
	return nil
}

func (j *Journal) open() error {
	if err := MakeDir(j.cfg.Dir); err != nil {
		return err
	}
	dir, err := openDirectoryOn(j.cfg.FS, j.cfg.Dir)
	if err != nil {
		return err
	}
	lock, err := lockDir(dir)
	if err != nil {
		dir.Close()
		return err
	}
	j.dir = dir
	if err := j.load(); err != nil {
		return errors.Join(err, lock.Close(), dir.Close())
	}
	j.lock = lock
	j.clock.save()
	if j.cfg.Cluster == nil {
		j.store.OnChange(j.Append)
	}
	j.reserve.dir = dir
	j.adjustReserve()
	j.mu.Lock()
	defer j.mu.Unlock()
	j.failure = nil
	j.failed.Store(false)
	j.cfg.Metrics.writable.Set(1)
	if len(j.pending) > 0 || !j.seg.isCreated() {
		j.writeLocked() // records and logs any failure
	}
	return nil
}

// load replays the directory, seals the last segment and creates a new one. On a full disk it
// defers both to the next write or snapshot, so that existing data can still be served.
func (j *Journal) load() error {
	start := time.Now()
	if HasStagedBackup(j.cfg.Dir) {
		if err := Preflight(j.cfg.Dir, j.cfg.Keys, j.cfg.Cluster != nil); err != nil {
			return fmt.Errorf("the restored backup is unusable; to keep the current data, delete %s: %w", j.dir.path(stagedDir), err)
		}
	}
	installed, err := j.dir.installStagedBackup()
	if err != nil {
		return fmt.Errorf("install restored backup: %w", err)
	}
	if installed {
		j.cfg.Log.Info("installed restored backup", "dir", j.cfg.Dir)
	}
	j.clock = clockKeeper{clock: j.cfg.PersistedClock, dir: j.dir, log: j.cfg.Log}
	if err := j.clock.resume(); err != nil {
		return err
	}
	c, err := listFiles(j.dir, j.cfg.Keys)
	if err != nil {
		return err
	}
	j.segmentBytes, j.snapshotBytes = c.sizes()
	r, err := j.recoverStore(c)
	// A record that passes its checksum but cannot be decoded comes from a newer version, and is
	// no reason to discard the journal.
	d, corrupt := errors.AsType[*CorruptionError](err)
	if corrupt && !errors.Is(err, store.ErrInvalidRecord) && j.cfg.Cluster != nil && j.cfg.Cluster.Discard() {
		r = replayResult{}
		j.segmentBytes, j.snapshotBytes = 0, 0
		err = j.quarantine(c, d)
		c = fileSet{dir: j.dir}
	}
	if err != nil {
		return err
	}
	if r.torn != nil {
		j.cfg.Log.Warn("dropped incomplete record at the end of the journal",
			"file", r.torn.File, "offset", r.torn.Offset, "error", r.torn.Err, "records", r.records)
	}
	if snapshot, live, _ := c.liveFiles(); len(c.snapshots) > 1 || len(c.segments) > len(live) {
		// A crash interrupted compaction, possibly before the snapshot's name was durable.
		if err := j.dir.sync(); err != nil {
			return err
		}
		j.removeSupersededFiles(snapshot)
	}
	if j.watermark, err = openWatermark(j.dir); err != nil {
		return err
	}
	j.tail = &recoveredTail{c, r}
	j.seg = &segment{number: r.number + 1}
	if err := j.activateSegment(); err != nil && r.records == 0 {
		return errors.Join(err, j.watermark.close())
	}
	j.needsRekey = r.needsRekey
	if !j.cfg.PersistValues {
		// Without this marker, enabling persistence again would resurrect stale values.
		j.Append(store.DiscardValuesRecord())
	}
	elapsed := time.Since(start)
	j.cfg.Metrics.replay.Set(elapsed.Seconds())
	j.cfg.Log.Info("journal replayed", "dir", j.cfg.Dir, "records", r.records, "bytes", r.bytes,
		"duration", elapsed.Round(time.Millisecond).String())
	return nil
}

// quarantine renames all journal files so that they are never replayed. It goes from oldest to
// newest, so an interrupted run leaves a detectable gap rather than a valid but stale journal.
func (j *Journal) quarantine(c fileSet, corruption *CorruptionError) error {
	j.cfg.Log.Error("journal is corrupt, recovering from other replicas; check the disk and delete the *.lost files",
		"file", corruption.File, "offset", corruption.Offset, "error", corruption.Err)
	var names []string
	for _, n := range c.snapshots {
		names = append(names, fileName(snapshotPrefix, n))
	}
	for _, n := range c.segments {
		names = append(names, fileName(segmentPrefix, n))
	}
	for _, name := range append(names, watermarkName) {
		if err := j.dir.Rename(name, j.dir.uniqueName(name+".lost")); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return j.dir.sync()
}

// Append copies a record into the write buffer. It does no I/O, because the store calls
// it with a shard locked. Use Commit or Flush to write the buffer.
func (j *Journal) Append(record []byte) {
	if !j.cfg.PersistValues && store.IsValueRecord(record) {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.failure != nil && len(j.pending) > maxRetainedBuffer && store.IsTransient(record) {
		// Sessions can still be locked on a full disk, which must not exhaust memory.
		j.omittedRecords++
		return
	}
	before := len(j.pending)
	j.pending = appendLengthPrefixed(j.pending, record)
	j.appendedBytes += uint64(len(j.pending) - before)
}

// Ready returns nil if the journal is writable. Otherwise it returns an error wrapping
// ErrNotWritable and the cause, and the caller must reject writes.
func (j *Journal) Ready() error {
	if !j.failed.Load() {
		return nil
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.failure
}

// Commit blocks until all buffered records satisfy the fsync policy. Concurrent calls share one
// write. After an error, which wraps ErrNotWritable, the changes exist in memory but may be lost.
func (j *Journal) Commit() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	for want := j.appendedBytes; j.committedBytes < want; {
		switch {
		case j.failure != nil:
			return j.failure
		case j.writing:
			j.writeDone.Wait()
		default:
			j.writeLocked()
		}
	}
	return nil
}

const flushRetryInterval = 100 * time.Millisecond

// Flush is a Commit that does not wait for an fsync or for another writer. It returns true if the
// commit completed synchronously. Otherwise it retries in the background and calls onCommit on
// success, unless the journal is closed first.
func (j *Journal) Flush(onCommit func()) bool {
	j.mu.Lock()
	want := j.appendedBytes
	// The kernel may block writes to a file that is being synced.
	if j.committedBytes < want && j.cfg.Fsync != Always && !j.syncing.Load() && !j.writing && j.failure == nil {
		j.writeLocked()
	}
	done := j.committedBytes >= want
	j.mu.Unlock()
	if done {
		return true
	}
	go func() {
		for {
			switch err := j.Commit(); {
			case err == nil:
				onCommit()
				return
			case errors.Is(err, errClosed):
				return
			}
			time.Sleep(flushRetryInterval)
		}
	}()
	return false
}

// Sync blocks until all buffered records are on stable storage, regardless of the fsync policy.
// Errors wrap ErrNotWritable.
func (j *Journal) Sync() error {
	err := j.Commit()
	if j.cfg.Fsync != Always { // even after an error, for the sake of the earlier records
		j.syncSegment()
	}
	return cmp.Or(err, j.Ready())
}

// writeLocked writes the pending records. The caller holds mu, which is released during the I/O.
func (j *Journal) writeLocked() {
	records := j.pending
	j.pending, j.spare = j.spare[:0], nil
	j.writing = true
	j.mu.Unlock()
	n, err := j.appendToSegment(records)
	j.mu.Lock()
	j.writing = false
	if err != nil {
		// Requeue the records ahead of any that were appended in the meantime.
		j.pending = append(records, j.pending...)
		j.markFailed(err, j.seg)
	} else {
		j.committedBytes += uint64(len(records))
		j.segmentBytes += int64(n)
		if cap(records) <= maxRetainedBuffer {
			j.spare = records
		}
		j.unsynced.Store(j.cfg.Fsync == EverySec)
		j.clearFailure()
		if j.segmentBytes >= j.spaceCheckAt { // a small disk can fill up between two ticks
			j.startMaintenance()
		}
	}
	j.writeDone.Broadcast()
}

// appendToSegment writes to the active segment, creating it first if that was deferred.
func (j *Journal) appendToSegment(records []byte) (int, error) {
	if err := j.activateSegment(); err != nil {
		return 0, err
	}
	return j.seg.append(records, j.cfg.Fsync == Always)
}

// maxRetainedBuffer is the capacity above which a buffer is released instead of reused.
const maxRetainedBuffer = 1 << 20

// markFailed makes the journal unwritable after an I/O error on seg. The caller holds mu.
func (j *Journal) markFailed(err error, seg *segment) {
	if errors.Is(err, errFsync) {
		j.poisoned = seg.number
	}
	if j.failure == nil {
		j.cfg.Log.Error("journal write failed; rejecting writes until it recovers", "dir", j.cfg.Dir, "error", err)
	}
	j.failure = fmt.Errorf("%w: %w; writes are rejected until it recovers", ErrNotWritable, err)
	j.failed.Store(true)
	j.cfg.Metrics.writable.Set(0)
}

// clearFailure makes the journal writable unless a segment is poisoned. The caller holds mu.
func (j *Journal) clearFailure() {
	if j.failure == nil || j.poisoned != 0 {
		return
	}
	j.failure = nil
	j.failed.Store(false)
	j.cfg.Metrics.writable.Set(1)
	j.cfg.Log.Info("journal is writable again", "dir", j.cfg.Dir)
}

// Tick runs the periodic fsync, retries failed writes and starts maintenance. It must be called at
// least once per second.
func (j *Journal) Tick() {
	j.writePending()
	if j.unsynced.Load() {
		j.syncSegment()
	}
	j.clock.saveIfDue()
	j.startWatermarkSync()
	j.mu.Lock()
	defer j.mu.Unlock()
	j.backoffTicks = max(0, j.backoffTicks-1)
	j.cleanupTicks = max(0, j.cleanupTicks-1)
	j.startMaintenance()
}

// writePending retries failed writes and writes records that no request commits, such as evictions.
func (j *Journal) writePending() {
	j.mu.Lock()
	defer j.mu.Unlock()
	needsWrite := len(j.pending) > 0 || !j.seg.isCreated()
	if needsWrite && !j.writing && j.poisoned == 0 && !j.retriesPaused {
		j.writeLocked()
	}
	j.cfg.Metrics.bytes.WithLabelValues("segments").Set(float64(j.segmentBytes))
	j.cfg.Metrics.bytes.WithLabelValues("snapshot").Set(float64(j.snapshotBytes))
}

// syncSegment fsyncs the active segment without blocking writers.
func (j *Journal) syncSegment() {
	j.syncMu.Lock()
	defer j.syncMu.Unlock()
	j.mu.Lock()
	seg := j.seg
	j.mu.Unlock()
	j.syncing.Store(true)
	defer j.syncing.Store(false)
	j.unsynced.Store(false)
	if !j.syncUnlessPoisoned(seg) {
		j.unsynced.Store(true)
	}
}

// syncUnlessPoisoned reports whether it has synced seg. After a failed fsync it does nothing,
// because the watermark must not pass the pages that were dropped. The caller holds syncMu.
func (j *Journal) syncUnlessPoisoned(seg *segment) bool {
	j.mu.Lock()
	skip := j.poisoned != 0 || errors.Is(j.failure, errClosed)
	j.mu.Unlock()
	if skip {
		return false
	}
	err := seg.sync()
	if err != nil {
		j.mu.Lock()
		j.markFailed(err, seg)
		j.mu.Unlock()
	}
	return err == nil
}

// startWatermarkSync makes the watermark durable, so that corruption of recently synced data is
// detected even after a power failure. It runs in the background to keep the next fsync on time.
func (j *Journal) startWatermarkSync() {
	w := j.watermark
	if !w.unsynced.Load() || j.closing.Load() || w.syncing.Swap(true) {
		return
	}
	j.background.Go(func() {
		defer w.syncing.Store(false)
		if err := w.sync(); err != nil {
			j.cfg.Metrics.failures.WithLabelValues("fsync").Inc()
		}
	})
}

// withSegment runs f with exclusive access to the active segment.
func (j *Journal) withSegment(f func() error) error {
	j.mu.Lock()
	for j.writing {
		j.writeDone.Wait()
	}
	j.writing = true
	j.mu.Unlock()
	err := f()
	j.mu.Lock()
	j.writing = false
	j.writeDone.Broadcast()
	j.mu.Unlock()
	return err
}

// PrepareClose cancels and disables snapshots and syncs the journal, so that Close is fast.
// Records are still accepted. It is a no-op if the journal was never opened.
func (j *Journal) PrepareClose() error {
	if j.lock == nil {
		return nil
	}
	j.mu.Lock() // orders this with startMaintenance
	wasClosing := j.closing.Swap(true)
	j.mu.Unlock()
	if !wasClosing {
		j.clock.save()
	}
	j.background.Wait()
	if err := j.Sync(); !isDiskFull(err) {
		return err
	}
	// The pending records include logouts, which a restart must not undo.
	if err := j.releaseSpaceForPending(); err != nil {
		return errors.Join(j.Ready(), err)
	}
	j.writePending()
	return j.Sync()
}

// Close syncs the remaining records and unlocks the directory. It is a no-op if the journal was
// never opened.
func (j *Journal) Close() error {
	if j.lock == nil {
		return nil
	}
	err := j.PrepareClose()
	j.syncMu.Lock()
	defer j.syncMu.Unlock()
	err = errors.Join(err, j.withSegment(func() error {
		err := errors.Join(j.seg.close(), j.watermark.close())
		j.mu.Lock()
		defer j.mu.Unlock()
		j.failure = errClosed
		j.failed.Store(true)
		j.cfg.Metrics.writable.Set(0)
		return err
	}))
	return errors.Join(err, j.lock.Close(), j.dir.Close())
}
