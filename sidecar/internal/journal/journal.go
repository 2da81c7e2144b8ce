package journal

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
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
	State                 // like EverySec, but Local awaits a sync of the changes that are store.State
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
	// EstimateUnappliedSize returns an upper bound for the bytes that a snapshot needs for the entries
	// that the store has not applied. After a restart, that is the whole log until a leader commits it.
	EstimateUnappliedSize() int64
}

// IsClusterRecord reports whether a record belongs to a ClusterLog rather than to the store.
func IsClusterRecord(record []byte) bool { return len(record) > 0 && record[0] >= 0x80 }

var errClusterDisabled = errors.New("the data directory belongs to a cluster node, but clustering is disabled: " +
	"set cluster.role, or choose another directory")

const defaultSnapshotThreshold = 64 << 20

// ErrNotWritable is returned when the journal is closed or has not recovered from an I/O error.
var ErrNotWritable = errors.New("journal is not writable")

// Journal persists the records of one store. It is safe for concurrent use, except that Tick,
// PrepareClose and Close must not overlap.
type Journal struct {
	*writer // provides Append, Ready, Commit, Flush and Sync

	compactor    *compactor
	store        *store.Store
	changes      keyChanges
	stateChanges keyChanges // only with State
	clock        clockKeeper
	cache        cacheKeeper
	stopSyncer   func()
	lock         fsutil.File // nil until Open succeeds

	replayEvictions int64 // see persistReplayEvictions

	background       backgroundTasks // maintenance and the watermark's fsync
	syncingWatermark atomic.Bool     // see backgroundTasks.start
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
	if cfg.Fsync == Always {
		cfg.Metrics.syncsWrites.Set(1)
	}
	if cfg.Keys != nil {
		s.MarkEncrypted()
	}
	j := &Journal{writer: newWriter(cfg), store: s}
	j.compactor = &compactor{
		cfg:        cfg,
		store:      s,
		writer:     j.writer,
		background: &j.background,
		sizeFactor: 1,
	}
	j.onGrowth = j.compactor.startMaintenance
	return j
}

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
	j.compactor.dir = dir
	j.compactor.witnesses = make(map[string]witness)
	j.compactor.reserve.dir = dir
	if err := j.load(); err != nil {
		return errors.Join(err, lock.Close(), dir.Close())
	}
	j.lock = lock
	j.clock.save()
	var syncing context.Context
	syncing, j.stopSyncer = context.WithCancel(context.Background())
	if j.cfg.Fsync == State {
		go j.runSyncer(syncing)
	}
	if j.cfg.Cluster == nil {
		j.store.OnChange(j.Append)
		j.store.OnKeyChange(j.trackChange)
	}
	j.compactor.adjustReserve()
	j.startWrites()
	j.cache.save(j.currentCacheState())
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
	j.cache = cacheKeeper{dir: j.dir, log: j.cfg.Log}
	if err := j.cache.load(); err != nil {
		return err
	}
	c, err := listFiles(j.dir, j.cfg.Keys)
	if err != nil {
		return err
	}
	j.segmentBytes, j.compactor.snapshotBytes = c.sizes()
	r, err := j.recoverStore(c)
	// A record that passes its checksum but cannot be decoded is no fault of the disk, and so
	// no reason to discard the journal.
	d, corrupt := errors.AsType[*CorruptionError](err)
	if corrupt && !errors.Is(err, store.ErrInvalidRecord) && j.cfg.Cluster != nil && j.cfg.Cluster.Discard() {
		r = replayResult{}
		j.segmentBytes, j.compactor.snapshotBytes = 0, 0
		err = j.quarantine(c, d)
		c = fileSet{dir: j.dir}
	}
	if err != nil {
		return err
	}
	if r.last != nil {
		j.segmentBytes -= r.last.paddingBytes // padding must not make a snapshot due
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
		j.compactor.removeSupersededFiles(snapshot)
	}
	if j.watermark, err = openWatermark(j.dir); err != nil {
		return err
	}
	if c.isLiveCopy {
		c = c.withoutWatermark()
		if err := j.adoptLiveCopy(c); err != nil {
			return errors.Join(err, j.watermark.close())
		}
	}
	j.markRunning()
	j.tail = &recoveredTail{c, r}
	j.seg = &segment{number: r.number + 1}
	if err := j.activateSegment(); err != nil && r.records == 0 {
		return errors.Join(err, j.watermark.close())
	}
	j.compactor.needsRekey = r.needsRekey
	j.compactor.snapshotNumber, _, _ = c.liveFiles()
	if !r.hasClusterRecords { // a replica changes only through its log
		j.dropCacheIfStale()
	}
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

// quarantineDir is the subdirectory for a server's corrupt journal. Later ones get a numeric suffix.
// The daemon never changes or removes them.
const quarantineDir = "quarantine"

// quarantine moves all journal files aside so that they are never replayed. It goes from oldest to
// newest, so an interrupted run leaves a detectable gap rather than a valid but stale journal.
func (j *Journal) quarantine(c fileSet, corruption *CorruptionError) error {
	subdir := j.dir.uniqueName(quarantineDir)
	target, err := j.dir.createSubdirectory(subdir)
	if err != nil {
		return err
	}
	defer target.Close()
	j.cfg.Log.Error("journal is corrupt and was set aside; check the disk, and keep the files until all groups have recovered from other replicas",
		"file", corruption.File, "offset", corruption.Offset, "error", corruption.Err, "moved_to", j.dir.path(subdir))
	var names []string
	for _, n := range c.snapshots {
		names = append(names, fileName(snapshotPrefix, n))
	}
	for _, n := range c.segments {
		names = append(names, fileName(segmentPrefix, n))
	}
	for _, name := range append(names, watermarkName) {
		if err := j.dir.Rename(name, filepath.Join(subdir, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return errors.Join(target.sync(), j.dir.sync())
}

// HasQuarantine reports whether the directory of an open journal holds a corrupt one that was set aside.
func (j *Journal) HasQuarantine() (bool, error) {
	entries, err := fs.ReadDir(j.dir.FS(), ".")
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return strings.HasPrefix(e.Name(), quarantineDir) }), err
}

// Tick runs the periodic fsync, retries failed writes and starts maintenance. It must be called at
// least once per second, and blocks while the disk does.
func (j *Journal) Tick() {
	if j.checkFiles() == directoryLost {
		return
	}
	j.writePending()
	if j.unsynced.Load() {
		j.syncSegment()
	}
	j.clock.saveIfDue()
	j.cache.save(j.currentCacheState())
	j.startWatermarkSync()
	j.compactor.schedule.tick()
	j.compactor.startMaintenance()
}

// startWatermarkSync makes the watermark durable, so that corruption of recently synced data is
// detected even after a power failure. It runs in the background to keep the next fsync on time.
func (j *Journal) startWatermarkSync() {
	if !j.watermark.unsynced.Load() {
		return
	}
	j.background.start(&j.syncingWatermark, func() {
		if err := j.watermark.sync(); err != nil {
			j.cfg.Metrics.failures.WithLabelValues("fsync").Inc()
		}
	})
}

// Snapshot compacts the journal: it writes the whole store to a new file and removes the files
// that this supersedes. The store keeps serving requests meanwhile.
func (j *Journal) Snapshot() error { return j.compactor.snapshot() }

// PrepareClose cancels and disables snapshots and syncs the journal, so that Close is fast.
// Records are still accepted. It is a no-op if the journal was never opened.
func (j *Journal) PrepareClose() error {
	if j.lock == nil {
		return nil
	}
	state := j.checkFiles()
	if state == directoryIncomplete {
		_ = j.Snapshot() // Sync reports a failure
	}
	if first := j.background.stop(); first && state != directoryLost {
		j.clock.save()
	}
	j.background.wait()
	if err := j.Sync(); !isDiskFull(err) {
		return err
	}
	// The pending records include logouts, which a restart must not undo.
	if err := j.compactor.releaseSpaceForPending(); err != nil {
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
	j.stopSyncer()
	switch {
	case j.compactor.lostDirectory != nil:
	case err == nil:
		j.cache.save(cacheCurrent)
	default:
		j.cache.save(cacheStale)
	}
	err = errors.Join(err, j.closeFiles())
	if j.compactor.lostDirectory == nil {
		j.dir.unmarkRunning()
	}
	return errors.Join(err, j.lock.Close(), j.dir.Close())
}
