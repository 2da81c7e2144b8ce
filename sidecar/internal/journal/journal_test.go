package journal

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil/faultfs"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const now = 1_800_000_000_000

func tryOpen(cfg Config) (*store.Store, *Journal, error) {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	s := store.New(store.Limits{})
	j := New(cfg, s)
	return s, j, j.Open()
}

func openError(cfg Config) error {
	_, _, err := tryOpen(cfg)
	return err
}

func mustOpen(t testing.TB, cfg Config) (*store.Store, *Journal) {
	t.Helper()
	s, j, err := tryOpen(cfg)
	check.Must(t, err)
	return s, j
}

func copyDir(t *testing.T, dir string) string {
	t.Helper()
	copied := t.TempDir()
	check.Must(t, os.CopyFS(copied, os.DirFS(dir)))
	check.Must(t, os.RemoveAll(filepath.Join(copied, runningName))) // it stands for the original
	return copied
}

func writeFile(t testing.TB, path string, b []byte) {
	t.Helper()
	check.Must(t, os.WriteFile(path, b, 0o600))
}

func readFile(t testing.TB, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	check.Must(t, err)
	return b
}

// set stores a value and commits it.
func set(t *testing.T, s *store.Store, j *Journal, key, value string) {
	t.Helper()
	s.Apply(setCommand(key, value))
	check.Must(t, j.Commit())
}

func setCommand(key, value string) command.Command {
	return &command.Set{Header: command.Header{Now: now, Key: []byte(key)}, Value: []byte(value)}
}

func get(s *store.Store, key string) string {
	r := commandtest.Run(s.Apply, &command.Get{Header: command.Header{Now: now, Key: []byte(key)}})
	if !r.Found {
		return "(none)"
	}
	return string(r.Response.Value)
}

// assertRecovered reopens the journal and checks alternating keys and values.
func assertRecovered(t *testing.T, cfg Config, pairs ...string) {
	t.Helper()
	s, j := mustOpen(t, Config{Dir: cfg.Dir, PersistValues: true, Keys: cfg.Keys})
	defer crash(j)
	for i := 0; i < len(pairs); i += 2 {
		if got := get(s, pairs[i]); got != pairs[i+1] {
			t.Errorf("after replay, %s = %.99q, want %.99q", pairs[i], got, pairs[i+1])
		}
	}
}

// tick calls Tick and waits for any snapshot that it starts.
func tick(j *Journal) {
	j.Tick()
	j.background.wait()
}

// crash simulates kill -9 by closing the files without writing anything.
func crash(j *Journal) {
	j.background.wait()
	j.stopSyncer()
	j.seg.close()
	j.watermark.file.Close()
	j.lock.Close()
	j.dir.Close()
}

func mustListFiles(t *testing.T, dir string) fileSet {
	t.Helper()
	d, err := openDirectory(dir)
	check.Must(t, err)
	t.Cleanup(func() { d.Close() })
	c, err := listFiles(d, nil)
	check.Must(t, err)
	return c
}

func TestSnapshot_CompactsUnderConcurrentWrites(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), PersistValues: true}
	s, j := mustOpen(t, cfg)
	var wg sync.WaitGroup
	for w := range 4 {
		wg.Go(func() {
			for i := range 2000 {
				s.Apply(setCommand(fmt.Sprintf("%d-%d", w, i%100), fmt.Sprint(i)))
				if err := j.Commit(); err != nil {
					t.Error(err)
				}
			}
		})
	}
	for range 10 {
		check.Must(t, j.Snapshot())
	}
	wg.Wait()
	crash(j)
	c := mustListFiles(t, cfg.Dir)
	if len(c.snapshots) != 1 || len(c.segments) != 1 || c.snapshots[0] != c.segments[0] {
		t.Errorf("segments = %v, snapshots = %v; want one of each with the same number", c.segments, c.snapshots)
	}
	s, j = mustOpen(t, cfg)
	defer j.Close()
	for w := range 4 {
		for i := range 100 {
			if got, want := get(s, fmt.Sprintf("%d-%d", w, i)), fmt.Sprint(1900+i); got != want {
				t.Fatalf("%d-%d = %s, want %s", w, i, got, want)
			}
		}
	}
}

func TestTick_SnapshotsAtThreshold(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), PersistValues: true, SnapshotThreshold: 10_000}
	s, j := mustOpen(t, cfg)
	defer j.Close()
	for i := range 100 {
		tick(j)
		set(t, s, j, "k", strings.Repeat(fmt.Sprint(i%10), 200))
	}
	c := mustListFiles(t, cfg.Dir)
	if len(c.snapshots) != 1 {
		t.Errorf("snapshots = %v, want one", c.snapshots)
	}
	if segments, _ := c.sizes(); segments > 2*cfg.SnapshotThreshold {
		t.Errorf("segments total %d bytes, want at most twice the threshold", segments)
	}
}

// writeHistory writes two values per step across several segments and one snapshot.
func writeHistory(t *testing.T, dir string, steps int, snapshotAt int) {
	t.Helper()
	s, j := mustOpen(t, Config{Dir: dir, PersistValues: true})
	for i := range steps {
		if i == snapshotAt {
			check.Must(t, j.Snapshot())
		}
		if i%10 == 9 {
			if _, err := j.rotate(); err != nil {
				t.Fatal(err)
			}
		}
		set(t, s, j, "step", fmt.Sprint(i))
		set(t, s, j, fmt.Sprint("step", i), "done")
	}
	crash(j)
}

// After a random bit flip or truncation, Open must either recover a prefix of the history and log
// the torn write, or fail with the location.
func TestOpen_RecoversPrefixOrReportsCorruption(t *testing.T) {
	const steps = 35
	intact := t.TempDir()
	writeHistory(t, intact, steps, 12)
	check.Must(t, os.Remove(filepath.Join(intact, reserveName))) // only slows down the copies
	rnd := rand.New(rand.NewPCG(3, 9))
	rejections, recoveries := 0, 0
	for range 400 {
		dir := copyDir(t, intact)
		scenario := corruptRandomFile(t, dir, rnd)
		log, lines := check.NewLog()
		s, j, err := tryOpen(Config{Dir: dir, PersistValues: true, Log: log, FS: volatileFS{}})
		var corruption *CorruptionError
		switch {
		case err == nil:
			recoveries++
			n := assertPrefix(t, s, scenario)
			if n < steps && !strings.Contains(lines.String(), "dropped incomplete record") && !strings.Contains(scenario, "boundary") {
				t.Errorf("%s: recovered only %d steps without a warning: %s", scenario, n, lines)
			}
			crash(j)
			continue
		case !errors.As(err, &corruption) || corruption.File == "":
			t.Fatalf("%s: error has no location: %v", scenario, err)
		}
		rejections++
	}
	if rejections < 50 || recoveries < 20 {
		t.Errorf("%d rejections and %d recoveries: one outcome is barely covered", rejections, recoveries)
	}
}

// corruptRandomFile flips a bit in or truncates one file, and describes the change.
func corruptRandomFile(t *testing.T, dir string, rnd *rand.Rand) string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*-*"))
	if err != nil || len(files) < 3 {
		t.Fatalf("journal files = %v: %v", files, err)
	}
	slices.Sort(files)
	path := files[rnd.IntN(len(files))]
	if rnd.IntN(3) == 0 {
		path = filepath.Join(dir, lastSegment(files))
	}
	b := readFile(t, path)
	at := rnd.IntN(len(b))
	scenario := fmt.Sprintf("%s, bit flipped at %d of %d", filepath.Base(path), at, len(b))
	if rnd.IntN(2) == 0 {
		scenario = fmt.Sprintf("%s, truncated to %d of %d", filepath.Base(path), at, len(b))
		if isFrameBoundary(b, at) {
			scenario += ", a boundary"
		}
		b = b[:at]
	} else {
		b[at] ^= 1 << rnd.IntN(8)
	}
	writeFile(t, path, b)
	return scenario
}

func lastSegment(files []string) (name string) {
	for _, f := range files {
		if strings.HasPrefix(filepath.Base(f), segmentPrefix) {
			name = filepath.Base(f)
		}
	}
	return name
}

// isFrameBoundary reports whether a frame ends at the offset. Truncation there is undetectable.
func isFrameBoundary(b []byte, at int) bool {
	end := headerSize
	for end < at {
		f, err := decodeFrameHeader(b[end:min(end+maxFrameHeaderSize, len(b))], int64(len(b)-end))
		if err != nil {
			return false
		}
		end += f.headerSize + int(f.payloadSize)
	}
	return end == at
}

// assertPrefix checks that the store contains exactly the first n steps, and returns n.
func assertPrefix(t *testing.T, s *store.Store, scenario string) int {
	t.Helper()
	n := 0
	if last := get(s, "step"); last != "(none)" {
		fmt.Sscan(last, &n)
		n++
	}
	for i := range 100 {
		done := get(s, fmt.Sprint("step", i)) == "done"
		// The last step's second write may have been lost.
		if i < n-1 && !done || i >= n && done {
			t.Fatalf("%s: not a prefix of %d steps: step %d present = %t", scenario, n, i, done)
		}
	}
	return n
}

// faultInjector holds the errors that file operations currently return.
type faultInjector struct {
	mu     sync.Mutex
	write  error
	sync   error
	create func(name string) error // optional; not guarded by mu
}

func (f *faultInjector) config(t *testing.T) Config {
	cfg, disk := newFaultyDisk(t, t.TempDir())
	disk.SetHook(func(op faultfs.Op) error {
		write, sync := f.current()
		switch {
		case op.Kind == faultfs.Sync:
			return sync
		case op.Kind == faultfs.Write && op.Path == reserveName && f.create != nil:
			return cmp.Or(f.create(snapshotPrefix), write)
		case op.Kind == faultfs.Write:
			return write
		case op.Kind == faultfs.Create && strings.HasPrefix(op.Path, segmentPrefix) && f.create != nil:
			return f.create(op.Path)
		}
		return nil
	})
	return cfg
}

// newFaultyDisk returns a configuration that accesses dir through a faultfs.FS.
func newFaultyDisk(t *testing.T, dir string) (Config, *faultfs.FS) {
	t.Helper()
	disk, err := faultfs.New(dir)
	check.Must(t, err)
	return Config{Dir: dir, PersistValues: true, FS: disk}, disk
}

func (f *faultInjector) set(write, sync error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.write, f.sync = write, sync
}

func (f *faultInjector) current() (write, sync error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.write, f.sync
}

func TestDiskFailure_RejectsWritesUntilRecovery(t *testing.T) {
	for name, fault := range map[string]struct{ write, sync error }{
		"full disk": {write: syscall.ENOSPC},
		"fsync":     {sync: syscall.EIO},
	} {
		for _, fsync := range []Fsync{Always, EverySec} {
			t.Run(fmt.Sprint(name, fsync), func(t *testing.T) {
				f := &faultInjector{}
				log, lines := check.NewLog()
				metrics := prometheus.NewRegistry()
				cfg := f.config(t)
				cfg.Fsync, cfg.Log, cfg.Metrics = fsync, log, NewMetrics(metrics)
				assertWritable := func(writable float64) {
					t.Helper()
					if got := check.Metric(t, metrics, "coatcheck_journal_writable"); got != writable {
						t.Errorf("coatcheck_journal_writable is %v", got)
					}
				}
				s, j := mustOpen(t, cfg)
				assertWritable(1)
				set(t, s, j, "before", "1")
				f.set(fault.write, fault.sync)
				s.Apply(setCommand("during", "1"))
				err := j.Commit()
				if fsync == EverySec && fault.sync != nil {
					tick(j)
					err = j.Ready()
				}
				if !errors.Is(err, ErrNotWritable) || !errors.Is(j.Ready(), ErrNotWritable) {
					t.Fatalf("commit: %v; ready: %v", err, j.Ready())
				}
				tick(j)
				if err := j.Ready(); err == nil {
					t.Fatal("Ready() = nil while the disk is failing")
				}
				assertWritable(0)
				if check.Metric(t, metrics, "coatcheck_journal_failures_total") == 0 {
					t.Error("the failure counter was not incremented")
				}
				if get(s, "before") != "1" {
					t.Error("read failed while the journal was unwritable")
				}
				f.set(nil, nil)
				tickUntilWritable(t, j)
				assertWritable(1)
				set(t, s, j, "after", "1")
				crash(j)
				if !strings.Contains(lines.String(), "writable again") {
					t.Errorf("recovery was not logged: %s", lines)
				}
				assertRecovered(t, cfg, "before", "1", "during", "1", "after", "1")
			})
		}
	}
}

var plaintextHeader = newHeader(1, nil)

func newPlaintextCodec() *codec {
	c, err := newCodec(plaintextHeader, nil)
	if err != nil {
		panic(err)
	}
	return c
}

// FuzzReplay checks that no segment or snapshot causes a panic, and that Check and Open agree on
// whether it is valid.
func FuzzReplay(f *testing.F) {
	key := strings.Repeat("5c", keySize)
	for _, encrypted := range []bool{false, true} {
		path := filepath.Join(f.TempDir(), "keys")
		if err := os.WriteFile(path, []byte(key), 0o600); err != nil {
			f.Fatal(err)
		}
		var keys *Keys
		if encrypted {
			keys, _ = LoadKeys(path)
		}
		for _, kind := range []struct {
			magic    string
			snapshot bool
		}{{segmentMagic, false}, {snapshotMagic, true}} {
			h := newHeader(1, keys)
			c, err := newCodec(h, keys)
			if err != nil {
				f.Fatal(err)
			}
			records := c.appendRecord(h.encode(kind.magic), sampleRecord())
			f.Add(kind.snapshot, c.appendRecord(records, []byte("invalid store record")))
			f.Add(kind.snapshot, c.appendTrailer(records, 1))
			f.Add(kind.snapshot, c.appendTrailer(h.encode(kind.magic), 0))
			f.Add(kind.snapshot, records[:len(records)-1])
		}
	}
	f.Add(false, []byte("coat"))
	f.Fuzz(func(t *testing.T, snapshot bool, b []byte) {
		dir, keys := t.TempDir(), mustLoadKeys(t, key)
		prefix := segmentPrefix
		if snapshot {
			prefix = snapshotPrefix
		}
		writeFile(t, filepath.Join(dir, fileName(prefix, 1)), b)
		report, err := Check(dir, keys)
		_, j, openErr := tryOpen(Config{Dir: dir, PersistValues: true, Fsync: Never, Keys: keys})
		if openErr == nil {
			j.Close()
		}
		if rejected := err != nil || report.Corruption != nil; rejected != (openErr != nil) {
			t.Fatalf("Check() = %+v, %v, but Open() = %v", report, err, openErr)
		}
	})
}

func sampleRecord() (record []byte) {
	s := store.New(store.Limits{})
	s.OnChange(func(b []byte) { record = bytes.Clone(b) })
	s.Apply(setCommand("key", "value"))
	return record
}

// BenchmarkReplay replays 200,000 sessions of 1 KiB. cpu-ms/op is less sensitive to other load
// than wall time.
func BenchmarkReplay(b *testing.B) {
	const sessions = 200_000
	cfg := Config{Dir: b.TempDir(), PersistValues: true, Fsync: Never}
	s, j := mustOpen(b, cfg)
	data := bytes.Repeat([]byte("x"), 1<<10)
	for i := range sessions {
		s.Apply(&command.SessionCommit{
			Header:    command.Header{Now: now, Keyspace: command.Keyspace{Tenant: "default"}, Key: fmt.Appendf(nil, "%032x", i*7919)},
			Value:     data,
			TTLMillis: 86_400_000 + int64(i*7919%86_400_000),
		})
		if i%100 == 0 {
			check.Must(b, j.Commit())
		}
	}
	check.Must(b, j.Close())
	b.SetBytes(sessions << 10)
	before := cpuNanoseconds(b)
	for b.Loop() {
		_, j := mustOpen(b, cfg)
		check.Must(b, j.Close())
	}
	b.ReportMetric(float64(cpuNanoseconds(b)-before)/1e6/float64(b.N), "cpu-ms/op")
}

func cpuNanoseconds(b *testing.B) int64 {
	var u syscall.Rusage
	check.Must(b, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return u.Utime.Nano() + u.Stime.Nano()
}
