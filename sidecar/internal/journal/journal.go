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

	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// Fsync says when written records are safe from a loss of power.
type Fsync uint8

const (
	EverySec Fsync = iota // within a second
	Always                // before Commit returns
	Never                 // when the kernel writes them
)

// Config is the configuration of a Journal.
type Config struct {
	Dir     string
	Fsync   Fsync
	Values  bool  // keep values, not only sessions and locks
	Keys    *Keys // encryption keys; nil: no encryption
	Grow    int64 // smallest size of the segments that a snapshot replaces, in bytes; 0: 64 MiB
	Log     *slog.Logger
	Metrics *Metrics // nil: none

	// Cluster is the log of a cluster, which is kept instead of the store's changes; nil: none. The
	// store's records are then copies of entries that complete the log.
	Cluster ClusterLog

	create func(dir directory, name string) (file, error) // for tests; nil: the real one
}

// ClusterLog is this host's part of a log that several hosts share. The first byte of its records
// is 128 or more, which distinguishes them from the store's records.
type ClusterLog interface {
	// Restore replays a record. Records are passed in their order.
	Restore(record []byte) error
	// Discard is called when the files are damaged. If other hosts have the data, it drops the
	// replayed records and returns true. The journal then begins with new files.
	Discard() bool
	// Snapshot is called before the store's entries are copied. It returns a function that is
	// called after the copy, and that emits the records that complete it.
	Snapshot() func(emit func(record []byte))
}

// IsLog reports whether a record belongs to a ClusterLog.
func IsLog(record []byte) bool { return len(record) > 0 && record[0] >= 0x80 }

var errOfCluster = errors.New("the directory belongs to a host of a cluster, and this daemon is in no cluster: " +
	"set cluster.bind, or choose another directory")

const defaultGrow = 64 << 20

// ErrNotWritable is returned while the journal cannot be written.
var ErrNotWritable = errors.New("the journal cannot be written")

// Journal keeps the records of one store. It is safe for concurrent use, except that only one
// goroutine may call Tick, and only one may call Close.
//
// Lock order: snapshots, then a shard of the store, then mu.
type Journal struct {
	cfg   Config
	store *store.Store
	dir   directory
	lock  *os.File // nil: not open

	mu      sync.Mutex
	turn    sync.Cond // broadcast when a write has ended
	pending []byte    // records to write, each with its length first; guarded by mu
	spare   []byte    // the next buffer for pending; guarded by mu
	taken   uint64    // total bytes of records taken; guarded by mu
	safe    uint64    // part of taken that Commit need not wait for; guarded by mu
	writing bool      // a goroutine uses the segment, without holding mu; guarded by mu
	failure error     // why records cannot be written; guarded by mu
	// poisoned is the number of a segment that can't be trusted until a snapshot replaces it; 0:
	// none. Guarded by mu.
	poisoned uint64

	since    int64 // bytes of segments since the last snapshot began; guarded by mu
	snapshot int64 // size of the last snapshot in bytes; guarded by mu
	rekey    bool  // some files are not encrypted with the current key; guarded by mu
	// omitted counts records that were not written. Only a snapshot contains their changes. Guarded
	// by mu.
	omitted int

	// seg is used by the goroutine that has set writing. It is replaced only while mu is held too.
	seg    *segment
	synced *synced

	broken   atomic.Bool // failure is not nil
	unsynced atomic.Bool
	syncing  atomic.Bool // a Tick waits for an fsync
	closing  atomic.Bool

	snapshots  sync.Mutex     // held while a snapshot is taken
	background sync.WaitGroup // the snapshot that Tick has started
	snapping   bool           // Tick has started a snapshot; guarded by mu
	tries      int            // failed snapshots in a row; guarded by mu
	pause      int            // ticks until the next try; guarded by mu
}

// New returns a journal of s, which must be empty. Call Open before using it.
func New(cfg Config, s *store.Store) *Journal {
	if cfg.create == nil {
		cfg.create = createFile
	}
	if cfg.Grow == 0 {
		cfg.Grow = defaultGrow
	}
	if cfg.Metrics == nil {
		cfg.Metrics = NewMetrics(prometheus.NewRegistry())
	}
	j := &Journal{cfg: cfg, store: s, failure: errNotOpen}
	j.turn.L = &j.mu
	j.broken.Store(true)
	return j
}

var errNotOpen = fmt.Errorf("%w: it is not open", ErrNotWritable)

// Open locks the directory, replays it into the store, and then records the store's changes. It
// makes a missing directory. The store must not be used during the call. Open returns a *Damage if
// the files are damaged, and an error that wraps ErrKey if they are encrypted with a missing key.
func (j *Journal) Open() error {
	if err := MakeDir(j.cfg.Dir); err != nil {
		return err
	}
	dir, err := openDirectory(j.cfg.Dir)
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
	if j.cfg.Cluster == nil {
		j.store.OnChange(j.take)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.failure = nil
	j.broken.Store(false)
	j.cfg.Metrics.writable.Set(1)
	if !j.seg.begun() {
		j.write() // it logs the reason if it fails
	}
	return nil
}

// load replays the directory and begins a new segment. It completes the last segment with an end
// mark. If the disk has no room for a new segment, the daemon serves the old data, and each write
// tries again to begin the segment.
func (j *Journal) load() error {
	began := time.Now()
	if err := removeUnfinished(j.dir); err != nil {
		return err
	}
	used, err := j.dir.useRestored()
	if err != nil {
		return fmt.Errorf("put the restored backup in place: %w", err)
	}
	if used {
		j.cfg.Log.Info("a restored backup replaces the data", "dir", j.cfg.Dir)
	}
	c, err := list(j.dir, j.cfg.Keys)
	if err != nil {
		return err
	}
	j.since, j.snapshot = c.sizes()
	if size := j.since + j.snapshot; size >= manyBytes {
		UseHugePages(size + size/2) // entries take more than their records
	}
	r, err := c.replay(j.restore, j.cfg.Cluster)
	// A record with a right checksum that can't be read is from a newer version.
	if d, is := errors.AsType[*Damage](err); is && !errors.Is(err, store.ErrRecord) && j.cfg.Cluster != nil && j.cfg.Cluster.Discard() {
		r, j.since, j.snapshot, err = replayed{}, 0, 0, j.setAside(c, d)
	}
	if err != nil {
		return err
	}
	if r.torn != nil {
		j.cfg.Log.Warn("the last record of the journal is incomplete and is dropped; all records before it are kept",
			"file", r.torn.File, "offset", r.torn.Offset, "what", r.torn.What, "records_before", r.total)
	}
	if r.last != nil && !r.last.ended {
		if err := j.complete(fileName(segmentPrefix, r.number), r); err != nil {
			return err
		}
	}
	if j.synced, err = openSynced(j.dir); err != nil {
		return err
	}
	if j.seg, err = j.createSegment(r.number + 1); err != nil {
		if r.total == 0 {
			return err
		}
		j.seg = &segment{number: r.number + 1}
	}
	j.rekey = r.rekey
	if !j.cfg.Values {
		if err := j.leaveValuesOut(); err != nil {
			return err
		}
	}
	took := time.Since(began)
	j.cfg.Metrics.replay.Set(took.Seconds())
	j.cfg.Log.Info("journal replayed", "dir", j.cfg.Dir, "records", r.total, "bytes", r.bytes, "took", took.Round(time.Millisecond).String())
	return nil
}

// setAside renames all files, so that no start reads them. It begins with the oldest, so that a
// crash leaves damage, and not the state of an earlier time.
func (j *Journal) setAside(c contents, d *Damage) error {
	j.cfg.Log.Error("the journal is damaged: this host copies all data from the others; check the disk, and delete the files *.lost",
		"file", d.File, "offset", d.Offset, "what", d.What)
	var names []string
	for _, n := range c.snapshots {
		names = append(names, fileName(snapshotPrefix, n))
	}
	for _, n := range c.segments {
		names = append(names, fileName(segmentPrefix, n))
	}
	for _, name := range append(names, syncedName) {
		if err := j.dir.Rename(name, j.dir.unused(name+".lost")); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return j.dir.sync()
}

func (j *Journal) restore(record []byte) error {
	if !j.cfg.Values && store.IsCache(record) {
		return nil
	}
	return j.store.Restore(record)
}

// leaveValuesOut records that values are not kept from now on. Otherwise a later start that keeps
// values would restore outdated ones.
func (j *Journal) leaveValuesOut() error {
	if !j.seg.begun() {
		j.take(store.NoValues())
		return nil
	}
	n, err := j.seg.append(appendPending(nil, store.NoValues()), false)
	j.since += int64(n)
	return err
}

// complete cuts the last segment after its last good record and appends the end mark.
func (j *Journal) complete(name string, r replayed) error {
	f, err := j.dir.open(name, os.O_WRONLY)
	if err != nil {
		return err
	}
	defer f.Close()
	var tail []byte
	c := r.last.codec
	if c == nil { // the head was not written completely
		h := newHead(r.number, nil)
		if c, err = newCodec(h, nil); err != nil {
			return err
		}
		tail = h.encode(segmentMagic)
	}
	tail = c.appendEnd(tail, r.last.records)
	if err := f.Truncate(r.last.offset); err != nil {
		return fmt.Errorf("cut %s to its good part: %w", f.Name(), err)
	}
	if _, err := f.WriteAt(tail, r.last.offset); err != nil {
		return fmt.Errorf("complete %s: %w", f.Name(), err)
	}
	return f.Sync()
}

// Take adds a record of the ClusterLog, or a record of a copy of the store's entries.
func (j *Journal) Take(record []byte) { j.take(record) }

// take receives the store's records. It only copies them, because the store holds a shard
// meanwhile.
func (j *Journal) take(record []byte) {
	if !j.cfg.Values && store.IsCache(record) {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.failure != nil && len(j.pending) > keptBuffer && store.IsTransient(record) {
		j.omitted++ // clients can still lock sessions on a full disk, without filling the memory
		return
	}
	before := len(j.pending)
	j.pending = appendPending(j.pending, record)
	j.taken += uint64(len(j.pending) - before)
}

// Ready returns nil if the journal can be written. Otherwise commands that change something must be
// refused. The error then wraps ErrNotWritable and has the reason.
func (j *Journal) Ready() error {
	if !j.broken.Load() {
		return nil
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.failure
}

// Commit returns when all records taken before are as safe as Fsync demands. It returns an error
// that wraps ErrNotWritable if that fails: the change is then made in memory, but may be lost.
func (j *Journal) Commit() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	for want := j.taken; j.safe < want; {
		switch {
		case j.failure != nil:
			return j.failure
		case j.writing:
			j.turn.Wait()
		default:
			j.write()
		}
	}
	return nil
}

// flushPause is the pause between two tries to write to a full disk.
const flushPause = 100 * time.Millisecond

// Flush is a Commit for callers that must not wait for the disk. It returns true if all records
// taken before are as safe as Fsync demands. Otherwise it returns false, and calls then when they
// are. That is so while an fsync runs, because the kernel can block writes to the same file, and
// while another goroutine uses the segment.
func (j *Journal) Flush(then func()) bool {
	j.mu.Lock()
	want := j.taken
	if j.safe < want && j.cfg.Fsync != Always && !j.syncing.Load() && !j.writing && j.failure == nil {
		j.write()
	}
	done := j.safe >= want
	j.mu.Unlock()
	if done {
		return true
	}
	go func() {
		for {
			switch err := j.Commit(); {
			case err == nil:
				then()
				return
			case errors.Is(err, errClosed):
				return
			}
			time.Sleep(flushPause)
		}
	}()
	return false
}

// Sync returns when all records taken before are safe from a loss of power, whatever Fsync says. It
// returns an error that wraps ErrNotWritable if that fails.
func (j *Journal) Sync() error {
	if err := j.Commit(); err != nil {
		return err
	}
	if j.cfg.Fsync != Always {
		j.sync()
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.failure
}

// write writes the pending records. The caller holds mu, which write releases while it writes.
func (j *Journal) write() {
	records := j.pending
	j.pending, j.spare = j.spare[:0], nil
	j.writing = true
	j.mu.Unlock()
	n, err := j.append(records)
	j.mu.Lock()
	j.writing = false
	if err != nil {
		// The records are written again later, before those that came meanwhile.
		j.pending = append(records, j.pending...)
		j.fail(err, j.seg)
	} else {
		j.safe += uint64(len(records))
		j.since += int64(n)
		if cap(records) <= keptBuffer {
			j.spare = records
		}
		j.unsynced.Store(j.cfg.Fsync == EverySec)
		j.recover()
	}
	j.turn.Broadcast()
}

// append appends to the segment. It first begins the segment if the disk had no room for it before.
func (j *Journal) append(records []byte) (int, error) {
	if !j.seg.begun() {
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

const keptBuffer = 1 << 20

// fail makes the journal refuse changes, because a segment could not be written. The caller holds
// mu.
func (j *Journal) fail(err error, seg *segment) {
	if errors.Is(err, errFsync) {
		j.poisoned = seg.number
	}
	if j.failure == nil {
		j.cfg.Log.Error("the journal cannot be written: changes are refused until it can", "dir", j.cfg.Dir, "error", err)
	}
	j.failure = fmt.Errorf("%w: %w; changes are refused until it can", ErrNotWritable, err)
	j.broken.Store(true)
	j.cfg.Metrics.writable.Set(0)
}

// recover accepts changes again after a failure. The caller holds mu.
func (j *Journal) recover() {
	if j.failure == nil || j.poisoned != 0 {
		return
	}
	j.failure = nil
	j.broken.Store(false)
	j.cfg.Metrics.writable.Set(1)
	j.cfg.Log.Info("the journal can be written again", "dir", j.cfg.Dir)
}

// Tick must be called at least once a second. It makes records durable under EverySec, tries again
// after a failure, and starts a snapshot when the segments have grown.
func (j *Journal) Tick() {
	j.writePending()
	if j.unsynced.Swap(false) {
		j.sync()
	}
	if j.wantsSnapshot() {
		j.background.Go(j.trySnapshot)
	}
}

// writePending writes records that no Commit waits for, such as evictions, and records whose write
// failed before.
func (j *Journal) writePending() {
	j.mu.Lock()
	defer j.mu.Unlock()
	if !j.writing && j.poisoned == 0 && (len(j.pending) > 0 || !j.seg.begun()) {
		j.write()
	}
	j.cfg.Metrics.bytes.WithLabelValues("segments").Set(float64(j.since))
	j.cfg.Metrics.bytes.WithLabelValues("snapshot").Set(float64(j.snapshot))
}

// sync makes the written records durable. New records need not wait for it.
func (j *Journal) sync() {
	j.mu.Lock()
	seg := j.seg
	j.mu.Unlock()
	j.syncing.Store(true)
	defer j.syncing.Store(false)
	// A closed segment was synced before.
	if err := seg.sync(); err != nil && !errors.Is(err, os.ErrClosed) {
		j.mu.Lock()
		j.fail(err, seg)
		j.mu.Unlock()
	}
}

// wantsSnapshot reports whether to take a snapshot, and marks it as started. After a failed fsync
// the kernel may have dropped written data. So only a snapshot of everything in new files repairs
// the directory.
func (j *Journal) wantsSnapshot() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	switch {
	case j.snapping:
		return false
	case j.pause > 0:
		j.pause--
		return false
	case j.poisoned != 0:
	case j.failure != nil:
		return false // a full disk: a snapshot would not fit either
	case j.rekey, j.omitted > 0:
	case j.since < max(j.cfg.Grow, j.snapshot):
		return false
	}
	j.snapping = true
	return true
}

// trySnapshot takes a snapshot. The pause before the next try grows with each failure, because each
// try may fill the disk for a while.
func (j *Journal) trySnapshot() {
	err := j.Snapshot()
	j.mu.Lock()
	defer j.mu.Unlock()
	j.snapping = false
	if err == nil {
		j.tries = 0
		return
	}
	j.tries++
	j.pause = min(1<<j.tries, longestPause)
	if errors.Is(err, errClosed) {
		return
	}
	j.cfg.Metrics.failures.WithLabelValues("snapshot").Inc()
	j.cfg.Log.Warn("could not take a snapshot, trying again; the journal grows until then", "dir", j.cfg.Dir, "error", err)
}

const longestPause = 64

// exclusively runs f while no other goroutine uses the segment.
func (j *Journal) exclusively(f func() error) error {
	j.mu.Lock()
	for j.writing {
		j.turn.Wait()
	}
	j.writing = true
	j.mu.Unlock()
	err := f()
	j.mu.Lock()
	j.writing = false
	j.turn.Broadcast()
	j.mu.Unlock()
	return err
}

// Settle prepares for Close: it stops a running snapshot, starts no new ones, and syncs. The
// journal still accepts records, and Close is then fast. Settle does nothing if the journal is not
// open.
func (j *Journal) Settle() error {
	if j.lock == nil {
		return nil
	}
	j.closing.Store(true)
	j.background.Wait()
	return j.Sync()
}

// Close writes and syncs the remaining records and unlocks the directory. It does nothing if the
// journal is not open.
func (j *Journal) Close() error {
	if j.lock == nil {
		return nil
	}
	err := j.Settle()
	err = errors.Join(err, j.exclusively(func() error {
		err := errors.Join(j.seg.close(), j.synced.close())
		j.mu.Lock()
		defer j.mu.Unlock()
		j.failure = errClosed
		j.broken.Store(true)
		j.cfg.Metrics.writable.Set(0)
		return err
	}))
	return errors.Join(err, j.lock.Close(), j.dir.Close())
}
