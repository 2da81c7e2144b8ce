package journal

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil/faultfs"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// crashRun executes a fixed history on a faulty disk, and checks what crashes would leave behind.
// Write n sets the key n modulo crashKeys to n, so the recovered keys reveal which writes survived.
type crashRun struct {
	t       *testing.T
	cfg     Config
	disk    *faultfs.FS
	scratch string
	store   *store.Store
	journal *Journal

	mu           sync.Mutex // the hook also runs in the journal's goroutines
	fault        diskFault
	operations   int
	written      int // the last write that was attempted
	acknowledged int // the last write that must survive kill -9
	durable      int // the last write that must survive a power failure
}

const crashKeys = 4

// diskFault makes count consecutive operations fail, starting with the one numbered first.
type diskFault struct {
	first, count int
	err          error
}

func (f diskFault) affects(operation int) bool {
	return operation >= f.first && operation < f.first+f.count
}

// exhaustive selects the long form of the crash consistency test.
var exhaustive = check.IsExhaustive()

// runCrashHistory returns the number of file operations. It simulates crashes before each of the
// crashWindow operations that follow the start of the fault, after that step, and at the end.
func runCrashHistory(t *testing.T, policy Fsync, keys *Keys, fault diskFault, crashWindow int) int {
	t.Helper()
	r := &crashRun{t: t, fault: fault, scratch: t.TempDir()}
	r.cfg, r.disk = newFaultyDisk(t, t.TempDir())
	r.cfg.Fsync = policy
	r.cfg.Keys = keys
	r.disk.SetHook(func(op faultfs.Op) error {
		if op.Kind == faultfs.Read {
			return nil
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		r.operations++
		if (diskFault{first: fault.first + 1, count: crashWindow}).affects(r.operations) {
			r.checkCrashes("before " + op.String())
		}
		if fault.affects(r.operations) {
			return fault.err
		}
		return nil
	})
	for _, step := range []func(){
		r.open, r.write, r.write, r.tick, r.write, r.snapshot, r.write, r.write, r.rotate, r.write,
		r.kill, r.open, r.write, r.tick, r.write, r.snapshot, r.write, r.tick, r.write,
	} {
		before := r.operations
		step()
		if before < fault.first && fault.first <= r.operations {
			r.checkCrashes("after the fault")
		}
	}
	operations := r.operations
	r.disk.SetHook(nil)
	tickUntilWritable(t, r.journal)
	r.write()
	r.tick()
	r.write()
	if r.acknowledged != r.written {
		t.Errorf("%+v: write %d was rejected after recovery", fault, r.written)
	}
	r.checkCrashes("at the end")
	crash(r.journal)
	return operations
}

// open retries, as systemd does, for as long as the fault lasts.
func (r *crashRun) open() {
	for {
		var err error
		before := r.operations
		if r.store, r.journal, err = tryOpen(r.cfg); err == nil {
			return
		}
		if !errors.Is(err, r.fault.err) || before >= r.fault.first+r.fault.count {
			r.t.Fatalf("%+v: Open() = %v", r.fault, err)
		}
	}
}

func (r *crashRun) kill() {
	crash(r.journal)
	r.written = r.acknowledged // repeats a write whose outcome is unknown
}

func (r *crashRun) write() {
	if r.journal.Ready() != nil {
		return
	}
	r.mu.Lock()
	r.written++
	n := r.written
	r.mu.Unlock()
	filler := strings.Repeat(" ", 2*faultfs.PageSize)
	r.store.Apply(setCommand(strconv.Itoa(n%crashKeys), strconv.Itoa(n)+filler))
	if r.journal.Commit() == nil {
		r.mu.Lock()
		r.acknowledged = n
		if r.cfg.Fsync == Always {
			r.durable = n
		}
		r.mu.Unlock()
	}
	r.journal.background.wait()
}

// tick ends the second for which EverySec may lose writes, unless the journal reports a failure.
func (r *crashRun) tick() {
	tick(r.journal)
	if r.journal.Ready() == nil {
		r.durable = r.acknowledged
	}
}

func (r *crashRun) snapshot() { r.allowFault(r.journal.Snapshot()) }

// rotate is a snapshot that gets no further, with a write while the sealed segment is unsynced.
func (r *crashRun) rotate() {
	if r.journal.Ready() != nil {
		return
	}
	if r.cfg.Fsync == EverySec {
		old := r.journal.seg
		old.file = &beforeSyncFile{old.file, r.write}
	}
	_, err := r.journal.rotate()
	r.allowFault(err)
}

func (r *crashRun) allowFault(err error) {
	if err != nil && !errors.Is(err, r.fault.err) {
		r.t.Errorf("%+v: unexpected error: %v", r.fault, err)
	}
}

// checkCrashes checks recovery from kill -9, and from power failures with several outcomes.
func (r *crashRun) checkCrashes(moment string) {
	moment = fmt.Sprintf("%+v, operation %d, %s", r.fault, r.operations, moment)
	r.checkRecovery(moment+", kill -9", r.acknowledged, func(dir string) error {
		return os.CopyFS(dir, os.DirFS(r.cfg.Dir))
	})
	outcomes := []faultfs.Outcome{faultfs.LoseAll, faultfs.Random(uint64(r.operations))}
	if exhaustive {
		outcomes = append(outcomes, faultfs.KeepAll)
	}
	for i, outcome := range outcomes {
		r.checkRecovery(fmt.Sprint(moment, ", power failure ", i), r.durable,
			func(dir string) error { return r.disk.Crash(dir, outcome) })
	}
}

// checkRecovery checks that the daemon starts, holds a prefix of the history that includes the
// write required, and leaves a journal that passes verification.
func (r *crashRun) checkRecovery(moment string, required int, copyDisk func(dir string) error) {
	if r.t.Failed() {
		return
	}
	if err := errors.Join(os.RemoveAll(r.scratch), copyDisk(r.scratch), os.RemoveAll(filepath.Join(r.scratch, runningName))); err != nil {
		r.t.Errorf("%s: %v", moment, err)
		return
	}
	s, j, err := tryOpen(Config{Dir: r.scratch, PersistValues: true, Keys: r.cfg.Keys, FS: volatileFS{}})
	if err != nil {
		r.t.Errorf("%s: Open() = %v", moment, err)
		return
	}
	if err := j.Close(); err != nil {
		r.t.Errorf("%s: Close() = %v", moment, err)
	}
	var values [crashKeys]int
	last := 0
	for key := range values {
		values[key], _ = strconv.Atoi(strings.TrimSpace(get(s, strconv.Itoa(key)))) // 0 if missing
		last = max(last, values[key])
	}
	if last < required {
		r.t.Errorf("%s: recovered %v, but write %d was promised", moment, values, required)
	}
	for n := max(1, last-crashKeys+1); n <= last; n++ {
		if values[n%crashKeys] != n {
			r.t.Errorf("%s: recovered %v, which is not a prefix of the history", moment, values)
		}
	}
	if r.fault.count > 0 { // the runs without faults cover this
		return
	}
	if report, err := Check(r.scratch, r.cfg.Keys); err != nil || report.Corruption != nil || report.Torn != nil {
		r.t.Errorf("%s: after recovery, Check() = %+v, %v", moment, report, err)
	}
}

// The history covers startup, appends, rotation and snapshots. First, it crashes before every file
// operation. Then every operation fails in turn, with one of the errors and under one of the
// policies. The long form tries all combinations, also with a fault that persists, and crashes
// before each of the next operations.
func TestDurability_HoldsAtEveryFileOperation(t *testing.T) {
	check.Slow(t)
	crashWindow := 0
	if exhaustive {
		crashWindow = 8
	}
	for i, name := range []string{EverySec: "everysec", Always: "always"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runCrashHistory(t, Fsync(i), mustLoadKeys(t, keyA), diskFault{}, math.MaxInt32)
			operations := runCrashHistory(t, Fsync(i), nil, diskFault{}, math.MaxInt32)
			if operations < 60 {
				t.Errorf("the history has only %d file operations", operations)
			}
			for n := 1; n <= operations && !t.Failed(); n++ {
				faults := []diskFault{
					{n, 1, syscall.ENOSPC}, {n, 1, syscall.EIO}, {n, 5, syscall.ENOSPC}, {n, 5, syscall.EIO},
				}
				for k, fault := range faults {
					if exhaustive || n%2 == i && k == n/2%2 {
						runCrashHistory(t, Fsync(i), nil, fault, crashWindow)
					}
				}
			}
		})
	}
}

// A missing page is corruption if it was synced, even if the power failed afterwards.
func TestOpen_DropsGapOnlyBeyondWatermark(t *testing.T) {
	cfg, disk := newFaultyDisk(t, t.TempDir())
	s, j := mustOpen(t, cfg)
	defer crash(j)
	value := strings.Repeat("v", 3*faultfs.PageSize)
	set(t, s, j, "synced", value)
	set(t, s, j, "also synced", value)
	tick(j)
	synced := j.seg.size.Load()
	afterPowerFailure := t.TempDir()
	check.Must(t, disk.Crash(afterPowerFailure, faultfs.LoseAll))
	set(t, s, j, "lost", value)
	set(t, s, j, "after the gap", value)
	losePage := func(dir string, offset int64) Config {
		dir = copyDir(t, dir)
		path := dir + "/" + fileName(segmentPrefix, 1)
		b := readFile(t, path)
		clear(b[offset:][:faultfs.PageSize])
		writeFile(t, path, b)
		return Config{Dir: dir}
	}
	recovered := losePage(cfg.Dir, synced+faultfs.PageSize)
	for range 2 {
		assertRecovered(t, recovered, "also synced", value, "lost", "(none)", "after the gap", "(none)")
	}
	unknown := losePage(cfg.Dir, synced+faultfs.PageSize)
	check.Must(t, os.Remove(unknown.Dir+"/"+watermarkName))
	for name, cfg := range map[string]Config{
		"synced":                   losePage(cfg.Dir, faultfs.PageSize),
		"synced, then power fails": losePage(afterPowerFailure, faultfs.PageSize),
		"no watermark":             unknown,
	} {
		if _, ok := errors.AsType[*CorruptionError](openError(cfg)); !ok {
			t.Errorf("%s: corruption was not reported", name)
		}
	}
}

// The pages that a failed fsync has dropped are a gap that no later fsync fills. A restart without
// a reboot finds them in the page cache, and must write them again.
func TestFsyncFailure_KeepsWatermarkBeforeDroppedPages(t *testing.T) {
	cfg, disk := newFaultyDisk(t, t.TempDir())
	s, j := mustOpen(t, cfg)
	set(t, s, j, "k", "synced")
	tick(j)
	dropped := strings.Repeat("d", 3*faultfs.PageSize)
	set(t, s, j, "k", dropped)
	disk.SetHook(func(faultfs.Op) error { return syscall.EIO })
	j.syncSegment()
	disk.SetHook(nil)
	j.syncSegment()
	assertAfterPowerFailure := func(want string) {
		t.Helper()
		dir := t.TempDir()
		check.Must(t, disk.Crash(dir, faultfs.KeepAll))
		assertRecovered(t, Config{Dir: dir}, "k", want)
	}
	assertAfterPowerFailure("synced")
	crash(j)
	_, j = mustOpen(t, cfg)
	defer crash(j)
	assertAfterPowerFailure(dropped)
}

func TestEverySec_SnapshotFsyncsDoNotBlockWriters(t *testing.T) {
	cfg, disk := newFaultyDisk(t, t.TempDir())
	s, j := mustOpen(t, cfg)
	set(t, s, j, "k", "0")
	j.background.wait()
	fsyncs := 0
	disk.SetHook(func(op faultfs.Op) error {
		if op.Kind == faultfs.Sync || op.Kind == faultfs.SyncDir {
			fsyncs++
			set(t, s, j, "k", strconv.Itoa(fsyncs)) // deadlocks if Commit waits for this fsync
		}
		return nil
	})
	check.Must(t, j.Snapshot())
	crash(j)
	if fsyncs < 5 {
		t.Errorf("observed only %d fsyncs", fsyncs)
	}
	assertRecovered(t, cfg, "k", strconv.Itoa(fsyncs))
}

// A key is renamed from a shard that the snapshot has yet to read into one that it has read. The
// snapshot then has the value under neither name, although it was durable long before.
func TestSnapshot_KeepsValueRenamedMeanwhileAfterPowerFailure(t *testing.T) {
	source, target := "a", "b"
	if command.ShardOfKey([]byte(source)) < command.ShardOfKey([]byte(target)) {
		source, target = target, source
	}
	cfg, disk := newFaultyDisk(t, t.TempDir())
	s, j := mustOpen(t, cfg)
	defer crash(j)
	set(t, s, j, source, "durable")
	incompressible := make([]byte, 512<<10) // makes the snapshot write before it reads the next shard
	rand.NewChaCha8([32]byte{}).Read(incompressible)
	set(t, s, j, target, string(incompressible))
	tick(j)
	rename := sync.OnceFunc(func() {
		s.Apply(&command.Rename{Header: headerFor(source), NewKey: []byte(target)})
		check.Must(t, j.Commit())
	})
	disk.SetHook(func(op faultfs.Op) error {
		if op.Kind == faultfs.Write && op.Path == reserveName {
			rename()
		}
		return nil
	})
	check.Must(t, j.Snapshot())
	afterPowerFailure := t.TempDir()
	check.Must(t, disk.Crash(afterPowerFailure, faultfs.LoseAll))
	assertRecovered(t, Config{Dir: afterPowerFailure}, source, "(none)", target, "durable")
}

// beforeSyncFile calls a function before its first fsync.
type beforeSyncFile struct {
	fsutil.File
	before func()
}

func (f *beforeSyncFile) Sync() error {
	if before := f.before; before != nil {
		f.before = nil
		before()
	}
	return f.File.Sync()
}

// volatileFS is the operating system's file system without fsync and allocation, for speed.
type volatileFS struct{}

type volatileDir struct{ fsutil.Dir }

type volatileFile struct{ fsutil.File }

func (volatileFS) OpenDir(path string) (fsutil.Dir, error) {
	d, err := fsutil.OS{}.OpenDir(path)
	return volatileDir{d}, err
}

func (d volatileDir) OpenFile(name string, flag int, perm os.FileMode) (fsutil.File, error) {
	f, err := d.Dir.OpenFile(name, flag, perm)
	return volatileFile{f}, err
}

func (volatileDir) Allocate(fsutil.File, int64) error { return errors.ErrUnsupported }
func (volatileDir) Sync() error                       { return nil }
func (volatileFile) Sync() error                      { return nil }

// afterSyncFile calls a function between the end of an fsync and its return.
type afterSyncFile struct {
	fsutil.File
	after func()
}

func (f afterSyncFile) Sync() error {
	defer f.after()
	return f.File.Sync()
}

// Otherwise, the loss of that write in a power failure would be taken for corruption.
func TestWatermark_ExcludesWriteDuringFsync(t *testing.T) {
	cfg, disk := newFaultyDisk(t, t.TempDir())
	s, j := mustOpen(t, cfg)
	defer crash(j)
	set(t, s, j, "k", "synced")
	j.seg.file = afterSyncFile{File: j.seg.file, after: func() { set(t, s, j, "k", "unsynced") }}
	j.syncSegment()
	check.Must(t, j.watermark.sync())
	dir := t.TempDir()
	check.Must(t, disk.Crash(dir, faultfs.LoseAll))
	assertRecovered(t, Config{Dir: dir}, "k", "synced")
}

// Replay reaches a segment only through the trailer of the previous one.
func TestRotate_SyncsTrailerBeforeNextWrite(t *testing.T) {
	cfg, disk := newFaultyDisk(t, t.TempDir())
	cfg.Fsync = Always
	s, j := mustOpen(t, cfg)
	defer crash(j)
	set(t, s, j, "k", "before")
	_, err := j.rotate()
	check.Must(t, err)
	set(t, s, j, "k", "after")
	dir := t.TempDir()
	check.Must(t, disk.Crash(dir, faultfs.LoseAll))
	assertRecovered(t, Config{Dir: dir}, "k", "after")
}
