package journal

import (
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

	// Clock is the clock of the store's deadlines, or nil. Open makes it continue from the previous
	// run before it replays any record.
	Clock *clock.Boot

	// Cluster is the Raft log, or nil for a standalone daemon. If it is set, the journal does not
	// subscribe to the store, and store records appear only as part of snapshots.
	Cluster ClusterLog

	// wrapFile lets tests inject I/O errors into new segments and snapshots.
	wrapFile func(name string, f fsutil.File) (file, error)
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
// Lock order: snapshotMu, a store shard, mu.
type Journal struct {
	cfg   Config
	store *store.Store
	clock clockKeeper
	dir   directory
	lock  fsutil.File // nil until Open succeeds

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

	segmentBytes   int64 // written since the last snapshot started
	snapshotBytes  int64 // size of the last snapshot
	needsRekey     bool  // some file is not encrypted with the current key
	omittedRecords int   // dropped during a failure; the next snapshot covers them

	// seg is owned by the goroutine that set writing. Replacing it also requires mu.
	seg       *segment
	watermark *watermark

	failed   atomic.Bool // mirrors failure != nil, so that Ready needs no lock
	unsynced atomic.Bool // the next Tick must fsync
	syncing  atomic.Bool // a periodic fsync is in progress
	closing  atomic.Bool

	snapshotMu       sync.Mutex     // serializes snapshots
	background       sync.WaitGroup // tracks the snapshot started by Tick
	snapshotRunning  bool           // guarded by mu
	snapshotFailures int            // consecutive; guarded by mu
	backoffTicks     int            // until the next snapshot attempt; guarded by mu
}

// New returns a journal for s, which must be empty. Call Open before any other method.
func New(cfg Config, s *store.Store) *Journal {
	if cfg.wrapFile == nil {
		cfg.wrapFile = func(_ string, f fsutil.File) (file, error) { return f, nil }
	}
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
	j := &Journal{cfg: cfg, store: s, failure: errNotOpen}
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
	j.mu.Lock()
	defer j.mu.Unlock()
	j.failure = nil
	j.failed.Store(false)
	j.cfg.Metrics.writable.Set(1)
	if !j.seg.isCreated() {
		j.writeLocked() // records and logs the reason
	}
	return nil
}

// load replays the directory, seals the last segment and creates a new one. On a full disk it
// defers the creation to the next write, so that existing data can still be served.
func (j *Journal) load() error {
	start := time.Now()
	if err := removeTempSnapshots(j.dir); err != nil {
		return err
	}
	installed, err := j.dir.installStagedBackup()
	if err != nil {
		return fmt.Errorf("install restored backup: %w", err)
	}
	if installed {
		j.cfg.Log.Info("installed restored backup", "dir", j.cfg.Dir)
	}
	j.clock = clockKeeper{clock: j.cfg.Clock, dir: j.dir, log: j.cfg.Log}
	if err := j.clock.resume(); err != nil {
		return err
	}
	c, err := listFiles(j.dir, j.cfg.Keys)
	if err != nil {
		return err
	}
	j.segmentBytes, j.snapshotBytes = c.sizes()
	if size := j.segmentBytes + j.snapshotBytes; size >= hugePageThreshold {
		UseHugePages(size + size/2) // entries are larger in memory than on disk
	}
	r, err := c.replay(j.restoreRecord, j.cfg.Cluster)
	// A record that passes its checksum but cannot be decoded comes from a newer version, and is
	// no reason to discard the journal.
	d, corrupt := errors.AsType[*CorruptionError](err)
	if corrupt && !errors.Is(err, store.ErrInvalidRecord) && j.cfg.Cluster != nil && j.cfg.Cluster.Discard() {
		r = replayResult{}
		j.segmentBytes, j.snapshotBytes = 0, 0
		err = j.quarantine(c, d)
	}
	if err != nil {
		return err
	}
	if r.torn != nil {
		j.cfg.Log.Warn("dropped incomplete record at the end of the journal",
			"file", r.torn.File, "offset", r.torn.Offset, "error", r.torn.Err, "records", r.records)
	}
	if r.last != nil && !r.last.sealed {
		if err := j.sealRecoveredSegment(fileName(segmentPrefix, r.number), r); err != nil {
			return err
		}
	}
	if j.watermark, err = openWatermark(j.dir); err != nil {
		return err
	}
	if j.seg, err = j.createSegment(r.number + 1); err != nil {
		if r.records == 0 {
			return err
		}
		j.seg = &segment{number: r.number + 1}
	}
	j.needsRekey = r.needsRekey
	if !j.cfg.PersistValues {
		if err := j.markValuesOmitted(); err != nil {
			return err
		}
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

func (j *Journal) restoreRecord(record []byte) error {
	if !j.cfg.PersistValues && store.IsValueRecord(record) {
		return nil
	}
	return j.store.Restore(record)
}

// markValuesOmitted records that values are no longer persisted. Without the marker, enabling
// persistence again would resurrect stale values.
func (j *Journal) markValuesOmitted() error {
	if !j.seg.isCreated() {
		j.Append(store.DiscardValuesRecord())
		return nil
	}
	n, err := j.seg.append(appendLengthPrefixed(nil, store.DiscardValuesRecord()), false)
	j.segmentBytes += int64(n)
	return err
}

// sealRecoveredSegment truncates a segment after its last valid record and appends the trailer.
func (j *Journal) sealRecoveredSegment(name string, r replayResult) error {
	f, err := j.dir.open(name, os.O_WRONLY)
	if err != nil {
		return err
	}
	defer f.Close()
	var tail []byte
	c := r.last.codec
	if c == nil { // the header itself was torn
		h := newHeader(r.number, nil)
		if c, err = newCodec(h, nil); err != nil {
			return err
		}
		tail = h.encode(segmentMagic)
	}
	tail = c.appendTrailer(tail, r.last.records)
	if err := f.Truncate(r.last.offset); err != nil {
		return fmt.Errorf("truncate %s: %w", f.Name(), err)
	}
	if _, err := f.WriteAt(tail, r.last.offset); err != nil {
		return fmt.Errorf("seal %s: %w", f.Name(), err)
	}
	return f.Sync()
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
	if err := j.Commit(); err != nil {
		return err
	}
	if j.cfg.Fsync != Always {
		j.syncSegment()
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.failure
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
	}
	j.writeDone.Broadcast()
}

// appendToSegment writes to the active segment, creating it first if that was deferred.
func (j *Journal) appendToSegment(records []byte) (int, error) {
	if !j.seg.isCreated() {
		seg, err := j.createSegment(j.seg.number)
		if err != nil {
			return 0, err
		}
		j.mu.Lock()
		j.seg = seg
		j.mu.Unlock()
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

// Tick runs the periodic fsync, retries failed writes and starts a snapshot when one is due. It
// must be called at least once per second.
func (j *Journal) Tick() {
	j.writePending()
	if j.unsynced.Swap(false) {
		j.syncSegment()
	}
	if j.claimSnapshot() {
		j.background.Go(j.runSnapshot)
	}
	j.clock.saveIfDue()
}

// writePending retries failed writes and writes records that no request commits, such as evictions.
func (j *Journal) writePending() {
	j.mu.Lock()
	defer j.mu.Unlock()
	if !j.writing && j.poisoned == 0 && (len(j.pending) > 0 || !j.seg.isCreated()) {
		j.writeLocked()
	}
	j.cfg.Metrics.bytes.WithLabelValues("segments").Set(float64(j.segmentBytes))
	j.cfg.Metrics.bytes.WithLabelValues("snapshot").Set(float64(j.snapshotBytes))
}

// syncSegment fsyncs the active segment without blocking writers.
func (j *Journal) syncSegment() {
	j.mu.Lock()
	seg := j.seg
	j.mu.Unlock()
	j.syncing.Store(true)
	defer j.syncing.Store(false)
	// A concurrent rotation may close the segment, but syncs it first.
	if err := seg.sync(); err != nil && !errors.Is(err, os.ErrClosed) {
		j.mu.Lock()
		j.markFailed(err, seg)
		j.mu.Unlock()
	}
}

// claimSnapshot reports whether a snapshot is due, and if so marks it as running.
func (j *Journal) claimSnapshot() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	switch {
	case j.snapshotRunning:
		return false
	case j.backoffTicks > 0:
		j.backoffTicks--
		return false
	case j.poisoned != 0: // only a snapshot can recover from a failed fsync
	case j.failure != nil:
		return false // the disk is probably full, so a snapshot would fail too
	case j.needsRekey, j.omittedRecords > 0:
	case j.segmentBytes < max(j.cfg.SnapshotThreshold, j.snapshotBytes):
		return false
	}
	j.snapshotRunning = true
	return true
}

// runSnapshot takes a snapshot. It backs off exponentially after a failure, because every attempt
// may fill the disk temporarily.
func (j *Journal) runSnapshot() {
	err := j.Snapshot()
	j.mu.Lock()
	defer j.mu.Unlock()
	j.snapshotRunning = false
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

// maxBackoffExponent limits the snapshot backoff to 64 ticks.
const maxBackoffExponent = 6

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
	if !j.closing.Swap(true) {
		j.clock.save()
	}
	j.background.Wait()
	return j.Sync()
}

// Close syncs the remaining records and unlocks the directory. It is a no-op if the journal was
// never opened.
func (j *Journal) Close() error {
	if j.lock == nil {
		return nil
	}
	err := j.PrepareClose()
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
