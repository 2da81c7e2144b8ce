package journal

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil/faultfs"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func headerFor(key string) command.Header {
	return command.Header{Now: time.Now().UnixMilli(), Key: []byte(key)}
}

func acquire(s *store.Store, name, token string, after time.Duration) command.Status {
	c := &command.LockAcquire{Header: headerFor(name), Claim: command.Claim{Token: []byte(token), Lease: time.Hour}}
	c.Now += after.Milliseconds()
	return s.Apply(c).Status
}

func sessionData(s *store.Store, id string) string {
	return string(commandtest.Run(s.Apply, &command.SessionOpen{Header: headerFor(id)}).Response.Value)
}

// writeRepairFixture writes a snapshot and a segment, which each have sessions, a lock and a value.
// It returns their paths.
func writeRepairFixture(t *testing.T, keys *Keys) (cfg Config, snapshot, segment string) {
	t.Helper()
	cfg = Config{Dir: t.TempDir(), PersistValues: true, Keys: keys}
	s, j := mustOpen(t, cfg)
	write := func(id, data string) {
		s.Apply(&command.SessionCommit{Header: headerFor(id), Value: []byte(data), TTLMillis: 3_600_000})
	}
	for _, id := range []string{"idle", "changed", "destroyed early", "destroyed late"} {
		write(id, "logged in")
	}
	s.Apply(&command.SessionDestroy{Header: headerFor("destroyed early")})
	acquire(s, "early", "first", 0)
	set(t, s, j, "early", strings.Repeat("e", 40))
	check.Must(t, j.Snapshot())
	write("changed", "changed")
	s.Apply(&command.SessionDestroy{Header: headerFor("destroyed late")})
	acquire(s, "late", "first", 0)
	set(t, s, j, "late", strings.Repeat("l", 40))
	write("new", "logged in")
	check.Must(t, j.Close())
	c := mustListFiles(t, cfg.Dir)
	return cfg, c.path(snapshotPrefix, c.snapshots[0]), c.path(segmentPrefix, c.snapshots[0])
}

// assertSafe checks what no repair may do, and returns how many of the three live sessions remain.
func assertSafe(t *testing.T, s *store.Store, scenario string) (sessions int) {
	t.Helper()
	for _, id := range []string{"destroyed early", "destroyed late"} {
		if sessionData(s, id) != "" {
			t.Errorf("%s: session %q was revived", scenario, id)
		}
	}
	for _, name := range []string{"early", "late"} {
		if acquire(s, name, "second", 0) != command.Busy {
			t.Errorf("%s: lock %q was granted twice", scenario, name)
		}
	}
	for _, id := range []string{"idle", "changed", "new"} {
		if sessionData(s, id) != "" {
			sessions++
		}
	}
	return sessions
}

// mustRepair repairs a copy of the directory in which path has the given contents, and replays it.
func mustRepair(t *testing.T, cfg Config, path string, contents []byte) (*RepairReport, *store.Store) {
	t.Helper()
	cfg.Dir = copyDir(t, cfg.Dir)
	writeFile(t, filepath.Join(cfg.Dir, filepath.Base(path)), contents)
	report, err := Repair(cfg.Dir, RepairOptions{Keys: cfg.Keys, MaxLease: time.Hour})
	if err != nil || report == nil {
		t.Fatalf("Repair() = %v, %v", report, err)
	}
	if !bytes.Equal(readFile(t, filepath.Join(report.Original, filepath.Base(path))), contents) {
		t.Error("the original file was not kept")
	}
	s, j := mustOpen(t, cfg)
	crash(j)
	return report, s
}

func forEachKeyRing(t *testing.T, test func(t *testing.T, keys *Keys)) {
	t.Run("plaintext", func(t *testing.T) { test(t, nil) })
	t.Run("encrypted", func(t *testing.T) { test(t, mustLoadKeys(t, keyA)) })
}

// salvageInMemory is like Repair, but does not write the result, which makes it much faster.
func salvageInMemory(t *testing.T, files fileSet) (RepairReport, *store.Store) {
	t.Helper()
	r := &repairer{RepairOptions: RepairOptions{Keys: files.keys, MaxLease: time.Hour}, files: files}
	s := store.New(store.Limits{})
	present := time.Now().UnixMilli()
	check.Must(t, r.read(present))
	_, err := r.salvage.EmitRecords(present, 0, s.Restore)
	check.Must(t, err)
	return r.report, s
}

// Any corruption is survived safely and reported. COATCHECK_EXHAUSTIVE=1 tries every offset of
// the segment rather than a sample.
func TestRepair_IsSafeAtAnyOffset(t *testing.T) {
	corruptions := map[string]func(b []byte, at int) []byte{
		"bit":       func(b []byte, at int) []byte { b[at] ^= 1 << (at % 8); return b },
		"byte":      func(b []byte, at int) []byte { b[at] ^= 0x5B; return b },
		"sector":    func(b []byte, at int) []byte { clear(b[at:min(at+100, len(b))]); return b },
		"truncated": func(b []byte, at int) []byte { return b[:at] },
	}
	samples := 12
	if os.Getenv("COATCHECK_EXHAUSTIVE") != "" {
		samples = 1000
	}
	forEachKeyRing(t, func(t *testing.T, keys *Keys) {
		cfg, snapshot, segment := writeRepairFixture(t, keys)
		files := mustListFiles(t, cfg.Dir)
		files.keys = keys
		for _, path := range []string{snapshot, segment} {
			intact := readFile(t, path)
			for at := len(intact) - 1; at >= 0; at -= 1 + len(intact)/samples {
				for name, corrupt := range corruptions {
					scenario := fmt.Sprintf("%s, %s at %d", filepath.Base(path), name, at)
					writeFile(t, path, corrupt(bytes.Clone(intact), at))
					report, s := salvageInMemory(t, files)
					sessions := assertSafe(t, s, scenario)
					if name == "bit" && len(report.Losses) != 1 {
						t.Errorf("%s: %d sessions, report: %+v", scenario, sessions, report)
					}
					if sessions < 3 && len(report.Losses) == 0 {
						t.Errorf("%s: sessions were lost without a report", scenario)
					}
				}
			}
			writeFile(t, path, intact)
		}
	})
}

// findRecord returns the bounds of the frame whose record contains text.
func findRecord(t *testing.T, path string, keys *Keys, text string) (start, end int) {
	t.Helper()
	b := readFile(t, path)
	c, err := decodeCodec(b, string(b[:8]), 2, keys)
	check.Must(t, err)
	for start = headerSize; start < len(b); start = end {
		frame := c.cutFrame(b[start:])
		end = start + len(frame)
		if record, _ := c.decodeRecord(frame); bytes.Contains(record, []byte(text)) {
			return start, end
		}
	}
	t.Fatalf("%s has no record with %q", path, text)
	return 0, 0
}

func TestRepair_SkipsCorruptFrame(t *testing.T) {
	forEachKeyRing(t, func(t *testing.T, keys *Keys) {
		cfg, snapshot, segment := writeRepairFixture(t, keys)
		for path, key := range map[string]string{snapshot: "early", segment: "late"} {
			start, end := findRecord(t, path, keys, strings.Repeat(key[:1], 40))
			b := readFile(t, path)
			clear(b[end-30 : end-20])
			report, s := mustRepair(t, cfg, path, b)
			if len(report.Losses) != 1 || report.Values != 1 || get(s, key) != "(none)" {
				t.Fatalf("%s: report = %+v", path, report)
			}
			if l := report.Losses[0]; l.Offset != int64(start) || l.Bytes != int64(end-start) {
				t.Errorf("%s: loss = %+v, want bytes %d to %d", path, l, start, end)
			}
			wantSessions := map[string]int{snapshot: 3, segment: 1}[path] // the frame might have been a logout
			if assertSafe(t, s, path) != wantSessions {
				t.Errorf("%s: report = %+v, want %d sessions", path, report, wantSessions)
			}
		}
	})
}

func TestRepair_DropsSessionsThatGapMayHaveDestroyed(t *testing.T) {
	cfg, _, segment := writeRepairFixture(t, nil)
	start, end := findRecord(t, segment, nil, "destroyed late")
	b := readFile(t, segment)
	clear(b[start:end])

	report, s := mustRepair(t, cfg, segment, b)
	if assertSafe(t, s, "default") != 1 || sessionData(s, "new") == "" || report.StaleSessions != 3 || report.Sessions != 1 {
		t.Errorf("report = %+v, want only the session that was written after the gap", report)
	}
	late := &command.SessionCommit{Header: headerFor("destroyed late"), Value: []byte("late"), TTLMillis: 1000}
	late.Token = []byte("reader")
	late.FencingToken = 1
	if r := s.Apply(late); r.Status != command.Refused {
		t.Error("a request that read the destroyed session wrote it back")
	}
	if acquire(s, "other", "first", 59*time.Minute) != command.Busy || acquire(s, "other", "first", time.Hour) != command.OK {
		t.Error("grants are not suspended for MaxLease")
	}
	if acquire(s, "late", "first", 0) != command.OK {
		t.Error("a known holder cannot extend its lock")
	}
}

// Without the watermark, nothing shows that the last segment was not synced.
func TestRepair_ReportsCorruptHeaderWithoutWatermark(t *testing.T) {
	cfg, _, segment := writeRepairFixture(t, nil)
	check.Must(t, os.Remove(filepath.Join(cfg.Dir, "SYNCED")))
	b := readFile(t, segment)
	b[10] ^= 1

	report, s := mustRepair(t, cfg, segment, b)
	assertSafe(t, s, "corrupt header")
	if len(report.Losses) != 1 || report.Losses[0].Bytes != int64(len(b)) {
		t.Errorf("report = %+v, want the loss of the whole segment", report)
	}
}

func TestRepair_KeepsOtherSessionsAfterGapInSnapshot(t *testing.T) {
	cfg, snapshot, _ := writeRepairFixture(t, nil)
	start, end := findRecord(t, snapshot, nil, "destroyed early")
	b := readFile(t, snapshot)
	clear(b[start:end])
	if report, s := mustRepair(t, cfg, snapshot, b); assertSafe(t, s, "gap") != 3 {
		t.Errorf("report = %+v, want all sessions", report)
	}
}

func TestReadSurvivingBytes_SkipsUnreadablePage(t *testing.T) {
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "file"), bytes.Repeat([]byte{1}, 5000))
	disk, err := faultfs.New(dir)
	check.Must(t, err)
	reads := 0
	disk.SetHook(func(faultfs.Op) error {
		if reads++; reads == 2 { // the first is the open
			return syscall.EIO
		}
		return nil
	})
	d, err := openDirectoryOn(disk, dir)
	check.Must(t, err)
	defer d.Close()
	b, err := d.readSurvivingBytes("file")
	if want := append(make([]byte, 4096), bytes.Repeat([]byte{1}, 904)...); err != nil || !bytes.Equal(b, want) {
		t.Errorf("readSurvivingBytes() = %d bytes, %v; want the first page zeroed", len(b), err)
	}
}

// Corruption is often found by the startup after a power failure, whose gaps must cost no sessions.
func TestRepair_EndsAtGapInUnsyncedTail(t *testing.T) {
	cfg, snapshot, segment := writeRepairFixture(t, nil)
	start, end := findRecord(t, segment, nil, "llllllll")
	b := readFile(t, segment)
	clear(b[start:end])
	writeFile(t, segment, b)
	writeFile(t, filepath.Join(cfg.Dir, watermarkName), position{2, int64(start)}.encode())
	b = readFile(t, snapshot)
	b[len(b)-1] ^= 1 // in the trailer
	report, s := mustRepair(t, cfg, snapshot, b)
	if assertSafe(t, s, "tail") != 2 || sessionData(s, "new") != "" || len(report.Losses) != 1 {
		t.Errorf("report = %+v, want the sessions before the gap", report)
	}
}
