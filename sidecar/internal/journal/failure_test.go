package journal

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil/faultfs"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const maxBackoffTicks = 1 << maxBackoffExponent

// tickUntilWritable fails the test unless the journal recovers within the maximum backoff.
func tickUntilWritable(t *testing.T, j *Journal) {
	t.Helper()
	for range maxBackoffTicks + 2 {
		tick(j)
		if j.Ready() == nil {
			return
		}
	}
	t.Fatalf("journal did not recover: %v", j.Ready())
}

// A snapshot supersedes earlier segments, but not the one that is active while it is written.
func TestFsyncFailure_OutlivesConcurrentSnapshot(t *testing.T) {
	f := &faultInjector{}
	s, j := mustOpen(t, f.config(t))
	f.create = func(name string) error {
		if strings.HasPrefix(name, snapshotPrefix) {
			f.set(nil, syscall.EIO)
			j.syncSegment()
			f.set(nil, nil)
		}
		return nil
	}
	set(t, s, j, "k", "1")
	check.Must(t, j.Snapshot())
	if err := j.Ready(); !errors.Is(err, ErrNotWritable) || !errors.Is(err, errFsync) {
		t.Errorf("Ready() = %v, want errFsync", err)
	}
	crash(j)
}

// A later successful fsync of the same segment must not clear the failure.
func TestFsyncFailure_DuringRotationPoisonsSegment(t *testing.T) {
	f := &faultInjector{}
	s, j := mustOpen(t, f.config(t))
	defer j.Close()
	set(t, s, j, "k", "1")
	j.cfg.FS.(*faultfs.FS).SetHook(func(op faultfs.Op) error {
		if op.Kind == faultfs.Sync && op.Path != fileName(segmentPrefix, 2) {
			return syscall.EIO
		}
		return nil
	})
	if err := j.Snapshot(); !errors.Is(err, syscall.EIO) {
		t.Fatalf("Snapshot() = %v, want the injected error", err)
	}
	j.cfg.FS.(*faultfs.FS).SetHook(nil)
	if err := j.Ready(); !errors.Is(err, errFsync) {
		t.Errorf("Ready() = %v, want errFsync", err)
	}
	tickUntilWritable(t, j)
	if c := mustListFiles(t, j.cfg.Dir); len(c.snapshots) != 1 {
		t.Errorf("journal recovered without a snapshot")
	}
}

func TestSnapshot_CleansUpAfterFailure(t *testing.T) {
	f := &faultInjector{}
	cfg := f.config(t)
	full := true
	f.create = func(name string) error {
		if full && strings.HasPrefix(name, snapshotPrefix) {
			return syscall.ENOSPC
		}
		return nil
	}
	s, j := mustOpen(t, cfg)
	set(t, s, j, "k", "1")
	f.set(nil, syscall.EIO)
	tick(j) // poisons the segment
	f.set(nil, nil)
	for range 5 * maxBackoffTicks {
		tick(j)
	}
	// Expect CACHE, LOCK, RESERVE, RUNNING, SYNCED and two segments.
	if files, err := os.ReadDir(cfg.Dir); err != nil || len(files) > 7 {
		t.Errorf("files = %v, %v; want at most 7", files, err)
	}
	if j.Ready() == nil {
		t.Error("journal became writable without a snapshot")
	}
	full = false
	tickUntilWritable(t, j)
	set(t, s, j, "k", "2")
	crash(j)
	assertRecovered(t, cfg, "k", "2")
}

// The number of failures exceeds the width of an int, so an unbounded shift would overflow.
func TestSnapshot_BackoffDoublesUpToMaximum(t *testing.T) {
	f := &faultInjector{}
	_, j := mustOpen(t, f.config(t))
	defer crash(j)
	f.create = func(string) error { return syscall.ENOSPC }
	want := 1
	for failures := 1; failures <= 100; failures++ {
		j.compactor.recordSnapshotOutcome(j.Snapshot())
		want = min(2*want, maxBackoffTicks)
		if j.compactor.schedule.backoffTicks != want {
			t.Fatalf("backoff after %d failures = %d ticks, want %d", failures, j.compactor.schedule.backoffTicks, want)
		}
	}
}

func TestRotate_KeepsActiveSegmentOnFailure(t *testing.T) {
	f := &faultInjector{}
	cfg := f.config(t)
	s, j := mustOpen(t, cfg)
	set(t, s, j, "before", "1")
	f.create = func(string) error { return syscall.ENOSPC }
	if err := j.Snapshot(); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("Snapshot() = %v, want the injected error", err)
	}
	set(t, s, j, "after", "1")
	crash(j)
	assertRecovered(t, cfg, "before", "1", "after", "1")
}

func TestOpen_DetectsMissingFiles(t *testing.T) {
	intact := t.TempDir()
	s, j := mustOpen(t, Config{Dir: intact, PersistValues: true})
	for i := range 5 {
		set(t, s, j, fmt.Sprint("k", i), "1")
		if i == 1 {
			check.Must(t, j.Snapshot())
		} else if _, err := j.rotate(); err != nil {
			t.Fatal(err)
		}
	}
	c := mustListFiles(t, intact)
	set(t, s, j, "last", "1")
	if len(c.snapshots) != 1 || len(c.segments) < 4 {
		t.Fatalf("files = %+v, want one snapshot and at least 4 segments", c)
	}
	crash(j)
	lost := []string{c.path(snapshotPrefix, c.snapshots[0])}
	for _, n := range c.segments {
		lost = append(lost, c.path(segmentPrefix, n))
	}
	for i, path := range lost {
		dir, name := copyDir(t, intact), filepath.Base(path)
		check.Must(t, os.Remove(filepath.Join(dir, name)))
		if report, err := Check(dir, nil); err != nil || report.Corruption == nil || filepath.Base(report.Corruption.File) != name {
			t.Errorf("%s: Check() = %+v, %v", name, report, err)
		}
		var corruption *CorruptionError
		if err := openError(Config{Dir: dir, PersistValues: true}); !errors.As(err, &corruption) ||
			!strings.Contains(err.Error(), name) {
			t.Errorf("%s: Open() = %v", name, err)
		}
		report, err := Repair(dir, RepairOptions{})
		if err != nil || len(report.Losses) != 1 || filepath.Base(report.Losses[0].File) != name {
			t.Fatalf("%s: Repair() = %+v, %v", name, report, err)
		}
		want := []string{"k0", "1", "last", "1"}
		switch i {
		case 0:
			want[1] = "(none)"
		case len(lost) - 1:
			want[3] = "(none)"
		}
		assertRecovered(t, Config{Dir: dir}, want...)
	}
}

// Losing synced data is corruption rather than a torn write. Open and Check must report the same
// error, and Repair must keep the records before it.
func TestOpen_DetectsLossOfSyncedData(t *testing.T) {
	shutdowns := map[string]func(*Journal) error{
		"clean shutdown": (*Journal).Close,
		"crash": func(j *Journal) error {
			j.Tick()
			crash(j)
			return nil
		},
	}
	corruptions := map[string]func(b []byte, record int) []byte{
		"second half zeroed":  func(b []byte, _ int) []byte { clear(b[len(b)/2:]); return b },
		"fully zeroed":        func(b []byte, _ int) []byte { clear(b); return b },
		"last byte missing":   func(b []byte, _ int) []byte { return b[:len(b)-1] },
		"last record missing": func(b []byte, record int) []byte { return b[:len(b)-record] },
		"empty":               func([]byte, int) []byte { return nil },
	}
	for shutdown, stop := range shutdowns {
		for scenario, corrupt := range corruptions {
			cfg := Config{Dir: t.TempDir(), PersistValues: true}
			s, j := mustOpen(t, cfg)
			set(t, s, j, "k0", "value")
			before := j.seg.size.Load()
			for i := range 9 {
				set(t, s, j, fmt.Sprint("k", i+1), "value")
			}
			record := int(j.seg.size.Load()-before) / 9
			check.Must(t, stop(j))
			path := filepath.Join(cfg.Dir, fileName(segmentPrefix, 1))
			writeFile(t, path, corrupt(readFile(t, path), record))
			var corruption *CorruptionError
			err := openError(Config{Dir: cfg.Dir, PersistValues: true})
			if !errors.As(err, &corruption) || corruption.File != path ||
				!strings.Contains(err.Error(), "had been synced") {
				t.Errorf("%s, %s: Open() = %v", shutdown, scenario, err)
				continue
			}
			report, err := Check(cfg.Dir, nil)
			if err != nil || report.Corruption == nil ||
				report.Corruption.Error() != corruption.Error() {
				t.Errorf("%s, %s: Check() = %+v, %v", shutdown, scenario, report, err)
			}
			if repair, err := Repair(cfg.Dir, RepairOptions{}); err != nil || len(repair.Losses) == 0 {
				t.Errorf("%s, %s: Repair() = %v, %v", shutdown, scenario, repair, err)
			}
			s, j = mustOpen(t, cfg)
			if n := commandtest.Run(s.Apply, &command.GetStats{Header: command.Header{Now: now}}).Response.Values; uint64(n) != report.Records {
				t.Errorf("%s, %s: Repair() kept %d of %d records", shutdown, scenario, n, report.Records)
			}
			j.Close()
		}
	}
}

func TestOpen_ServesReadsOnFullDisk(t *testing.T) {
	for _, values := range []bool{true, false} {
		f := &faultInjector{}
		cfg := f.config(t)
		s, j := mustOpen(t, cfg)
		commit := &command.SessionCommit{Header: command.Header{Now: now, Key: []byte("sid")}, Value: []byte("kept"), TTLMillis: 1000}
		s.Apply(commit)
		set(t, s, j, "k", "1")
		crash(j)

		cfg.PersistValues = values
		f.create = func(string) error { return syscall.ENOSPC }
		s, j = mustOpen(t, cfg)
		if r := commandtest.Run(s.Apply, &command.SessionOpen{Header: command.Header{Now: now, Key: []byte("sid")}}); string(r.Response.Value) != "kept" {
			t.Errorf("session = %q, want kept", r.Response.Value)
		}
		if err := j.Ready(); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("Ready() = %v, want ENOSPC", err)
		}
		if err := j.Close(); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("Close() = %v, want ENOSPC", err)
		}
		s, j = mustOpen(t, cfg)
		tick(j)
		f.create = nil
		tickUntilWritable(t, j)
		commit.Value = []byte("new")
		s.Apply(commit)
		check.Must(t, j.Commit())
		crash(j)
		cfg.PersistValues = true
		s, j = mustOpen(t, cfg)
		if r := commandtest.Run(s.Apply, &command.SessionOpen{Header: command.Header{Now: now, Key: []byte("sid")}}); string(r.Response.Value) != "new" {
			t.Errorf("session after recovery = %q, want new", r.Response.Value)
		}
		if got := get(s, "k"); (got == "1") != values {
			t.Errorf("with journal.values = %v, the earlier value is %s", values, got)
		}
		j.Close()
	}
}

// blockingSyncFile sends on started when an fsync begins, and blocks it until release receives.
type blockingSyncFile struct {
	fsutil.File
	started, release chan struct{}
}

func (s blockingSyncFile) Sync() error {
	s.started <- struct{}{}
	<-s.release
	return s.File.Sync()
}

func TestEverySec_SlowFsyncDoesNotBlockWriters(t *testing.T) {
	cfg := (&faultInjector{}).config(t)
	s, j := mustOpen(t, cfg)
	defer j.Close()
	set(t, s, j, "k", "1")
	original := j.seg.file
	slow := blockingSyncFile{original, make(chan struct{}), make(chan struct{})}
	j.seg.file = slow
	var tick sync.WaitGroup
	tick.Go(j.Tick)
	<-slow.started
	set(t, s, j, "k", "2") // deadlocks if Commit waits for the fsync
	flushed := make(chan struct{})
	j.Append(store.DiscardValuesRecord())
	if j.Flush(func() { close(flushed) }) {
		t.Error("Flush wrote synchronously during an fsync")
	}
	<-flushed
	slow.release <- struct{}{}
	tick.Wait()
	j.Append(store.DiscardValuesRecord())
	if !j.Flush(nil) {
		t.Error("Flush deferred a write although the segment was idle")
	}
	flushed = make(chan struct{})
	j.withSegment(func() error { // simulates another writer
		j.Append(store.DiscardValuesRecord())
		if j.Flush(func() { close(flushed) }) {
			t.Error("Flush wrote to a segment that was in use")
		}
		return nil
	})
	<-flushed
	j.seg.file = original
}

// Lock records are dropped while the disk is full. The snapshot after recovery must cover them, so
// that a stale writer is still fenced off after a crash.
func TestFullDisk_BoundsBufferedLockRecords(t *testing.T) {
	f := &faultInjector{}
	cfg := f.config(t)
	s, j := mustOpen(t, cfg)
	session := func(op command.Op, token string) command.Command {
		c := commandtest.New(op, commandtest.Args{"Now": now, "Key": "sid", "Token": token, "Lease": time.Second})
		s.Apply(c)
		return c
	}
	late := session(command.OpSessionOpen, "late")
	check.Must(t, j.Commit())
	f.set(syscall.ENOSPC, nil)
	tick(j)
	session(command.OpSessionForceRelease, "")
	token := strings.Repeat("t", 200)
	for range 20_000 {
		session(command.OpSessionOpen, token)
		session(command.OpSessionRelease, token)
		j.Commit()
	}
	if j.pending.size > 2*maxRetainedBuffer || j.omittedRecords == 0 {
		t.Errorf("%d bytes are pending, %d records were omitted", j.pending.size, j.omittedRecords)
	}
	f.set(nil, nil)
	tickUntilWritable(t, j)
	tick(j)
	if j.omittedRecords != 0 {
		t.Errorf("%d omitted records are not covered by a snapshot", j.omittedRecords)
	}
	crash(j)
	s, j = mustOpen(t, Config{Dir: cfg.Dir, PersistValues: true})
	defer j.Close()
	commit := &command.SessionCommit{
		Header:    command.Header{Now: now, Key: []byte("sid")},
		Guard:     command.Guard{Token: []byte("late"), FencingToken: command.ResponseOf[command.SessionOpenResponse](late).FencingToken},
		TTLMillis: 1000,
	}
	if r := s.Apply(commit); r.Status != command.Refused {
		t.Errorf("stale write was accepted: %+v", r)
	}
}

func TestClose_ReportsErrorAndUnlocksDirectory(t *testing.T) {
	f := &faultInjector{}
	cfg := f.config(t)
	s, j := mustOpen(t, cfg)
	set(t, s, j, "k", "1")
	f.set(syscall.ENOSPC, nil)
	s.Apply(setCommand("k", "2"))
	if err := j.Commit(); !errors.Is(err, ErrNotWritable) {
		t.Fatalf("Commit() = %v, want ErrNotWritable", err)
	}
	if err := j.Close(); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("Close() = %v, want ENOSPC", err)
	}
	s.Apply(setCommand("k", "3"))
	if err := j.Commit(); !errors.Is(err, errClosed) {
		t.Errorf("Commit() after Close() = %v, want errClosed", err)
	}
	assertRecovered(t, cfg, "k", "1")
}

func TestOpen_DoesNotResurrectUnpersistedValues(t *testing.T) {
	dir := t.TempDir()
	for i, values := range []bool{true, false, true} {
		s, j := mustOpen(t, Config{Dir: dir, PersistValues: values})
		if got := get(s, "k"); got != "(none)" {
			t.Errorf("run %d: k = %s, want no value", i, got)
		}
		if i < 2 {
			set(t, s, j, "k", fmt.Sprint(i))
			check.Must(t, j.Snapshot())
		}
		crash(j)
	}
}

// A client must not be able to prevent startup by storing data that looks like frames.
func TestTornWrite_IgnoresForgedFrames(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), PersistValues: true}
	s, j := mustOpen(t, cfg)
	set(t, s, j, "before", "1")
	forged := bytes.Repeat(newPlaintextCodec().appendRecord(nil, []byte("record")), 1000)
	set(t, s, j, "forged", string(forged))
	path := filepath.Join(cfg.Dir, fileName(segmentPrefix, j.seg.number))
	size := j.seg.size.Load()
	crash(j)
	check.Must(t, os.Truncate(path, size-5))
	assertRecovered(t, cfg, "before", "1", "forged", "(none)")
}

// Some file systems leave a zero-filled file if the power fails during its creation.
func TestTornWrite_ZeroFilledLastSegment(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), PersistValues: true}
	s, j := mustOpen(t, cfg)
	set(t, s, j, "k", "1")
	crash(j)
	for _, size := range []int{0, 10, headerSize, 4096} {
		synced := readFile(t, filepath.Join(cfg.Dir, watermarkName))
		_, j = mustOpen(t, cfg)
		crash(j)
		writeFile(t, filepath.Join(cfg.Dir, fileName(segmentPrefix, j.seg.number)), make([]byte, size))
		// The watermark would not have advanced before the segment was synced.
		writeFile(t, filepath.Join(cfg.Dir, watermarkName), synced)
		assertRecovered(t, cfg, "k", "1")
	}
}

func TestReplay_LargeRecords(t *testing.T) {
	for name, k := range map[string]*Keys{"plain": nil, "encrypted": mustLoadKeys(t, keyA)} {
		cfg := Config{Dir: t.TempDir(), PersistValues: true, Keys: k}
		s, j := mustOpen(t, cfg)
		data := bytes.Repeat([]byte("0123456789abcdef"), 1<<20)
		s.Apply(&command.SessionCommit{Header: command.Header{Now: now, Key: []byte("sid")}, Value: data, TTLMillis: 1000})
		set(t, s, j, "after", "1")
		crash(j)
		s, j = mustOpen(t, cfg)
		r := commandtest.Run(s.Apply, &command.SessionOpen{Header: command.Header{Now: now, Key: []byte("sid")}})
		if !bytes.Equal(r.Response.Value, data) || get(s, "after") != "1" {
			t.Errorf("%s: replayed session has %d bytes", name, len(r.Response.Value))
		}
		if cap(j.pending.last)+cap(j.spare)+cap(j.seg.frames) > 3*maxRetainedBuffer {
			t.Errorf("%s: buffers of %d, %d and %d bytes were retained", name, cap(j.pending.last), cap(j.spare), cap(j.seg.frames))
		}
		crash(j)
	}
}
