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

	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/tests/check"
)

// recovers calls Tick until the journal can be written.
func recovers(t *testing.T, j *Journal) {
	t.Helper()
	for range longestPause + 2 {
		if tick(j); j.Ready() == nil {
			return
		}
	}
	t.Fatalf("it does not recover: %v", j.Ready())
}

// TestAnFsyncThatFailsDuringASnapshotIsNotForgotten: the snapshot replaces the files before it, but
// not the segment that failed meanwhile.
func TestAnFsyncThatFailsDuringASnapshotIsNotForgotten(t *testing.T) {
	f := &faults{}
	s, j := open(t, f.config(t))
	f.create = func(name string) error {
		if strings.HasSuffix(name, ".new") {
			f.set(nil, syscall.EIO)
			j.sync()
			f.set(nil, nil)
		}
		return nil
	}
	set(t, s, j, "k", "1")
	check.Must(t, j.Snapshot())
	if err := j.Ready(); !errors.Is(err, ErrNotWritable) || !errors.Is(err, errFsync) {
		t.Errorf("the failure is forgotten: %v", err)
	}
	crash(j)
}

// TestAnFsyncThatFailsWhenASegmentIsFinishedIsNotForgotten: a later successful fsync of the same
// segment does not make it trusted again.
func TestAnFsyncThatFailsWhenASegmentIsFinishedIsNotForgotten(t *testing.T) {
	f := &faults{}
	s, j := open(t, f.config(t))
	defer j.Close()
	set(t, s, j, "k", "1")
	f.set(nil, syscall.EIO)
	if err := j.Snapshot(); !errors.Is(err, syscall.EIO) {
		t.Fatalf("the snapshot: %v", err)
	}
	f.set(nil, nil)
	if err := j.Ready(); !errors.Is(err, errFsync) {
		t.Errorf("the failure is forgotten: %v", err)
	}
	recovers(t, j)
	if c := listed(t, j.cfg.Dir); len(c.snapshots) != 1 {
		t.Errorf("it recovered without a snapshot")
	}
}

// TestSnapshotsThatFailLeaveNothingBehind: failed snapshots leave no files and no gaps in the
// numbers, however often they are tried.
func TestSnapshotsThatFailLeaveNothingBehind(t *testing.T) {
	f := &faults{}
	cfg := f.config(t)
	full := true
	f.create = func(name string) error {
		if full && strings.HasSuffix(name, ".new") {
			return syscall.ENOSPC
		}
		return nil
	}
	s, j := open(t, cfg)
	set(t, s, j, "k", "1")
	f.set(nil, syscall.EIO)
	tick(j) // the fsync fails: from now on only a snapshot helps
	f.set(nil, nil)
	for range 5 * longestPause {
		tick(j)
	}
	// The files are LOCK, SYNCED and two segments.
	if files, err := os.ReadDir(cfg.Dir); err != nil || len(files) > 4 {
		t.Errorf("there are %v: %v", files, err)
	}
	if j.Ready() == nil {
		t.Error("it is ready without a snapshot")
	}
	full = false
	recovers(t, j)
	set(t, s, j, "k", "2")
	crash(j)
	comesBack(t, cfg, "k", "2")
}

// TestASegmentThatCannotBeBegunLeavesTheOldOneInUse: the old segment's end mark is removed again.
func TestASegmentThatCannotBeBegunLeavesTheOldOneInUse(t *testing.T) {
	f := &faults{}
	cfg := f.config(t)
	s, j := open(t, cfg)
	set(t, s, j, "before", "1")
	f.create = func(string) error { return syscall.ENOSPC }
	if err := j.Snapshot(); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("the snapshot: %v", err)
	}
	set(t, s, j, "after", "1")
	crash(j)
	comesBack(t, cfg, "before", "1", "after", "1")
}

// TestAFileThatIsMissingIsNoticed: a check and a start notice a missing snapshot and each missing
// segment.
func TestAFileThatIsMissingIsNoticed(t *testing.T) {
	whole := t.TempDir()
	s, j := open(t, Config{Dir: whole, Values: true})
	for i := range 5 {
		set(t, s, j, fmt.Sprint("k", i), "1")
		if i == 1 {
			check.Must(t, j.Snapshot())
		} else if _, err := j.rotate(); err != nil {
			t.Fatal(err)
		}
	}
	c := listed(t, whole)
	set(t, s, j, "last", "1")
	if len(c.snapshots) != 1 || len(c.segments) < 4 {
		t.Fatalf("there are %+v", c)
	}
	crash(j)
	// The value says whether nothing is left to start with.
	lost := map[string]bool{c.path(snapshotPrefix, c.snapshots[0]): true}
	for _, n := range c.segments {
		lost[c.path(segmentPrefix, n)] = false
	}
	for path, all := range lost {
		dir, name := copyOf(t, whole), filepath.Base(path)
		check.Must(t, os.Remove(filepath.Join(dir, name)))
		if report, err := Check(dir, nil); err != nil || report.Damage == nil || filepath.Base(report.Damage.File) != name {
			t.Errorf("%s: the check says %+v, %v", name, report, err)
		}
		var d *Damage
		if err := start(Config{Dir: dir, Values: true}); !errors.As(err, &d) || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: the start says %v", name, err)
		}
		before, _ := os.ReadDir(dir)
		did, err := Repair(dir, nil)
		if all {
			if after, _ := os.ReadDir(dir); err == nil || !strings.Contains(err.Error(), "cannot be repaired") || len(did) > 0 || len(after) != len(before) {
				t.Errorf("%s: the repair did %v, %v", name, did, err)
			}
			continue
		}
		if err != nil || len(did) == 0 {
			t.Errorf("%s: the repair did %v, %v", name, did, err)
		}
		comesBack(t, Config{Dir: dir}, "k0", "1", "last", "(none)")
	}
}

// TestWhatWasOnTheDiskIsNotDropped: after a clean stop this is the whole journal, and after a crash
// it is the part that was synced before. A start names the missing file, a check agrees, and a
// repair keeps what is left.
func TestWhatWasOnTheDiskIsNotDropped(t *testing.T) {
	end := map[string]func(*Journal) error{
		"a clean stop": (*Journal).Close,
		"a crash":      func(j *Journal) error { j.Tick(); crash(j); return nil },
	}
	spoil := map[string]func(b []byte, record int) []byte{
		"half of it is zeros":   func(b []byte, _ int) []byte { clear(b[len(b)/2:]); return b },
		"all of it is zeros":    func(b []byte, _ int) []byte { clear(b); return b },
		"the last byte is gone": func(b []byte, _ int) []byte { return b[:len(b)-1] },
		"a record is gone":      func(b []byte, record int) []byte { return b[:len(b)-record] },
		"it is empty":           func([]byte, int) []byte { return nil },
	}
	for how, end := range end {
		for what, spoil := range spoil {
			cfg := Config{Dir: t.TempDir(), Values: true}
			s, j := open(t, cfg)
			set(t, s, j, "k0", "value")
			before := j.seg.size.Load()
			for i := range 9 {
				set(t, s, j, fmt.Sprint("k", i+1), "value")
			}
			record := int(j.seg.size.Load()-before) / 9
			check.Must(t, end(j))
			path := filepath.Join(cfg.Dir, fileName(segmentPrefix, 1))
			writeFile(t, path, spoil(readFile(t, path), record))
			var d *Damage
			err := start(Config{Dir: cfg.Dir, Values: true})
			if !errors.As(err, &d) || d.File != path || !strings.Contains(err.Error(), "were on the disk") {
				t.Errorf("%s, %s: the start says %v", how, what, err)
				continue
			}
			report, err := Check(cfg.Dir, nil)
			if err != nil || report.Damage == nil || report.Damage.Error() != d.Error() {
				t.Errorf("%s, %s: the check says %+v, %v", how, what, report, err)
			}
			if did, err := Repair(cfg.Dir, nil); err != nil || len(did) == 0 {
				t.Errorf("%s, %s: the repair did %v, %v", how, what, did, err)
			}
			s, j = open(t, cfg)
			if n := s.Apply(&store.Command{Op: store.OpStats, Now: now}).Stats.Values; uint64(n) != report.Records {
				t.Errorf("%s, %s: the repair left %d of %d records", how, what, n, report.Records)
			}
			j.Close()
		}
	}
}

// TestAStartOnAFullDiskServesWhatWasKept: the daemon accepts changes again by itself when the disk
// has room.
func TestAStartOnAFullDiskServesWhatWasKept(t *testing.T) {
	for _, values := range []bool{true, false} {
		f := &faults{}
		cfg := f.config(t)
		s, j := open(t, cfg)
		keep := &store.Command{Op: store.OpSessionCommit, Now: now, Key: []byte("sid"), Value: []byte("kept"), TTL: 1000}
		s.Apply(keep)
		set(t, s, j, "k", "1")
		crash(j)

		cfg.Values = values
		f.create = func(string) error { return syscall.ENOSPC }
		s, j = open(t, cfg)
		if r := s.Apply(&store.Command{Op: store.OpSessionOpen, Now: now, Key: []byte("sid")}); string(r.Value) != "kept" {
			t.Errorf("the session is %q", r.Value)
		}
		if err := j.Ready(); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("it says %v", err)
		}
		if err := j.Close(); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("close: %v", err)
		}
		s, j = open(t, cfg)
		tick(j)
		f.create = nil
		recovers(t, j)
		keep.Value = []byte("new")
		s.Apply(keep)
		check.Must(t, j.Commit())
		crash(j)
		cfg.Values = true
		s, j = open(t, cfg)
		if r := s.Apply(&store.Command{Op: store.OpSessionOpen, Now: now, Key: []byte("sid")}); string(r.Value) != "new" {
			t.Errorf("after that the session is %q", r.Value)
		}
		if got := get(s, "k"); (got == "1") != values {
			t.Errorf("with journal.values = %v, the value from before is %s", values, got)
		}
		j.Close()
	}
}

// slowSync is a file whose fsync begins when the test reads from begun, and ends when the test
// sends to end.
type slowSync struct {
	file
	begun, end chan struct{}
}

func (s slowSync) Sync() error {
	s.begun <- struct{}{}
	<-s.end
	return s.file.Sync()
}

// TestASlowFsyncHoldsNobodyUp tests the default of journal.fsync.
func TestASlowFsyncHoldsNobodyUp(t *testing.T) {
	cfg := (&faults{}).config(t)
	s, j := open(t, cfg)
	defer j.Close()
	set(t, s, j, "k", "1")
	real := j.seg.file
	slow := slowSync{real, make(chan struct{}), make(chan struct{})}
	j.seg.file = slow
	var tick sync.WaitGroup
	tick.Go(j.Tick)
	<-slow.begun
	set(t, s, j, "k", "2") // would block for ever if a Commit waited for the fsync
	flushed := make(chan struct{})
	j.Take(store.NoValues())
	if j.Flush(func() { close(flushed) }) {
		t.Error("Flush writes to a file during its fsync")
	}
	<-flushed
	slow.end <- struct{}{}
	tick.Wait()
	if j.Take(store.NoValues()); !j.Flush(nil) {
		t.Error("Flush leaves a write to later without a reason")
	}
	flushed = make(chan struct{})
	j.exclusively(func() error { // as while a segment is finished, which takes three fsyncs
		if j.Take(store.NoValues()); j.Flush(func() { close(flushed) }) {
			t.Error("Flush writes to a segment that is in use")
		}
		return nil
	})
	<-flushed
	j.seg.file = real
}

// TestLocksOfAFullDiskTakeLittleMemory: this holds however long the disk is full. When there is
// room again, a snapshot contains the omitted records: a late writer is still refused after a
// crash.
func TestLocksOfAFullDiskTakeLittleMemory(t *testing.T) {
	f := &faults{}
	cfg := f.config(t)
	s, j := open(t, cfg)
	session := func(op store.Op, token string) store.Result {
		return s.Apply(&store.Command{Op: op, Now: now, Key: []byte("sid"), Token: []byte(token), Lease: 1000, Fence: 1, Value: []byte("late"), TTL: 1000})
	}
	late := session(store.OpSessionOpen, "late")
	check.Must(t, j.Commit())
	f.set(syscall.ENOSPC, nil)
	tick(j)
	session(store.OpSessionForce, "")
	token := strings.Repeat("t", 200)
	for range 20_000 {
		session(store.OpSessionOpen, token)
		session(store.OpSessionRelease, token)
		j.Commit()
	}
	if len(j.pending) > 2*keptBuffer || j.omitted == 0 {
		t.Errorf("%d bytes are pending, %d records were omitted", len(j.pending), j.omitted)
	}
	f.set(nil, nil)
	recovers(t, j)
	tick(j)
	if j.omitted != 0 {
		t.Errorf("%d records are missing", j.omitted)
	}
	crash(j)
	s, j = open(t, Config{Dir: cfg.Dir, Values: true})
	defer j.Close()
	commit := &store.Command{Op: store.OpSessionCommit, Now: now, Key: []byte("sid"), Token: []byte("late"), Fence: late.Fence, TTL: 1000}
	if r := s.Apply(commit); r.Status != store.Refused {
		t.Errorf("the late writer overwrites: %+v", r)
	}
}

func TestCloseWhileTheDiskFailsSaysSoAndGivesTheDirectoryFree(t *testing.T) {
	f := &faults{}
	cfg := f.config(t)
	s, j := open(t, cfg)
	set(t, s, j, "k", "1")
	f.set(syscall.ENOSPC, nil)
	s.Apply(setCommand("k", "2"))
	if err := j.Commit(); !errors.Is(err, ErrNotWritable) {
		t.Fatalf("the commit: %v", err)
	}
	if err := j.Close(); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("close: %v", err)
	}
	s.Apply(setCommand("k", "3"))
	if err := j.Commit(); !errors.Is(err, errClosed) {
		t.Errorf("a commit after close: %v", err)
	}
	comesBack(t, cfg, "k", "1")
}

// TestValuesLeftOutOnceDoNotComeBackOlder: values that were kept before journal.values was turned
// off are outdated when it is turned on again.
func TestValuesLeftOutOnceDoNotComeBackOlder(t *testing.T) {
	dir := t.TempDir()
	for i, values := range []bool{true, false, true} {
		s, j := open(t, Config{Dir: dir, Values: values})
		if got := get(s, "k"); got != "(none)" {
			t.Errorf("start %d: k is %s", i, got)
		}
		if i < 2 {
			set(t, s, j, "k", fmt.Sprint(i))
			check.Must(t, j.Snapshot())
		}
		crash(j)
	}
}

// TestDataThatLooksLikeFramesDoesNotMakeATornEndDamage: a client that can write sessions must not
// be able to prevent the daemon from starting.
func TestDataThatLooksLikeFramesDoesNotMakeATornEndDamage(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), Values: true}
	s, j := open(t, cfg)
	set(t, s, j, "before", "1")
	forged := bytes.Repeat(plain().appendRecord(nil, []byte("record")), 1000)
	set(t, s, j, "forged", string(forged))
	path := filepath.Join(cfg.Dir, fileName(segmentPrefix, j.seg.number))
	size := j.seg.size.Load()
	crash(j)
	check.Must(t, os.Truncate(path, size-5))
	comesBack(t, cfg, "before", "1", "forged", "(none)")
}

// TestALastSegmentOfZerosIsTorn: some file systems leave such a file if the power fails while it is
// being made.
func TestALastSegmentOfZerosIsTorn(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), Values: true}
	s, j := open(t, cfg)
	set(t, s, j, "k", "1")
	crash(j)
	for _, size := range []int{0, 10, headSize, 4096} {
		synced := readFile(t, filepath.Join(cfg.Dir, syncedName))
		_, j = open(t, cfg)
		crash(j)
		writeFile(t, filepath.Join(cfg.Dir, fileName(segmentPrefix, j.seg.number)), make([]byte, size))
		// SYNCED is written only after the segment exists.
		writeFile(t, filepath.Join(cfg.Dir, syncedName), synced)
		comesBack(t, cfg, "k", "1")
	}
}

func TestVeryLargeRecordsAreKept(t *testing.T) {
	for name, k := range map[string]*Keys{"plain": nil, "sealed": keys(t, keyA)} {
		cfg := Config{Dir: t.TempDir(), Values: true, Keys: k}
		s, j := open(t, cfg)
		data := bytes.Repeat([]byte("0123456789abcdef"), 1<<20)
		s.Apply(&store.Command{Op: store.OpSessionCommit, Now: now, Key: []byte("sid"), Value: data, TTL: 1000})
		set(t, s, j, "after", "1")
		crash(j)
		s, j = open(t, cfg)
		r := s.Apply(&store.Command{Op: store.OpSessionOpen, Now: now, Key: []byte("sid")})
		if !bytes.Equal(r.Value, data) || get(s, "after") != "1" {
			t.Errorf("%s: it came back with %d bytes", name, len(r.Value))
		}
		if cap(j.pending)+cap(j.spare)+cap(j.seg.frames) > 3*keptBuffer {
			t.Errorf("%s: buffers of %d, %d and %d bytes are kept", name, cap(j.pending), cap(j.spare), cap(j.seg.frames))
		}
		crash(j)
	}
}
