package journal

import (
	"bytes"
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

	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/tests/check"
)

const now = 1_800_000_000_000

// tryOpen returns a store with its journal, or the error of its start.
func tryOpen(cfg Config) (*store.Store, *Journal, error) {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	s := store.New(store.Limits{})
	j := New(cfg, s)
	return s, j, j.Open()
}

// start returns the error of a start.
func start(cfg Config) error {
	_, _, err := tryOpen(cfg)
	return err
}

// open returns a store with its journal.
func open(t testing.TB, cfg Config) (*store.Store, *Journal) {
	t.Helper()
	s, j, err := tryOpen(cfg)
	check.Must(t, err)
	return s, j
}

// copyOf returns a copy of a directory.
func copyOf(t *testing.T, dir string) string {
	t.Helper()
	copied := t.TempDir()
	check.Must(t, os.CopyFS(copied, os.DirFS(dir)))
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

// set stores a value and commits.
func set(t *testing.T, s *store.Store, j *Journal, key, value string) {
	t.Helper()
	s.Apply(setCommand(key, value))
	check.Must(t, j.Commit())
}

func setCommand(key, value string) *store.Command {
	return &store.Command{Op: store.OpSet, Now: now, Key: []byte(key), Value: []byte(value)}
}

func get(s *store.Store, key string) string {
	r := s.Apply(&store.Command{Op: store.OpGet, Now: now, Key: []byte(key)})
	if !r.Found {
		return "(none)"
	}
	return string(r.Value)
}

// comesBack fails the test unless a start finds these keys with these values, which are in turn.
func comesBack(t *testing.T, cfg Config, list ...string) {
	t.Helper()
	s, j := open(t, Config{Dir: cfg.Dir, Values: true, Keys: cfg.Keys})
	defer crash(j)
	for i := 0; i < len(list); i += 2 {
		if got := get(s, list[i]); got != list[i+1] {
			t.Errorf("%s came back as %.99s, want %.99s", list[i], got, list[i+1])
		}
	}
}

// tick calls Tick and waits for the snapshot that it may start.
func tick(j *Journal) {
	j.Tick()
	j.background.Wait()
}

// crash stops a journal as kill -9 does: it writes nothing more.
func crash(j *Journal) {
	j.background.Wait()
	j.seg.file.Close()
	j.synced.file.Close()
	j.lock.Close()
	j.dir.Close()
}

// listed returns the journal's files in dir.
func listed(t *testing.T, dir string) contents {
	t.Helper()
	d, err := openDirectory(dir)
	check.Must(t, err)
	t.Cleanup(func() { d.Close() })
	c, err := list(d, nil)
	check.Must(t, err)
	return c
}

// TestASnapshotReplacesSegmentsWhileServiceGoesOn takes snapshots while other goroutines write.
func TestASnapshotReplacesSegmentsWhileServiceGoesOn(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), Values: true}
	s, j := open(t, cfg)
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
	c := listed(t, cfg.Dir)
	if len(c.snapshots) != 1 || len(c.segments) != 1 || c.snapshots[0] != c.segments[0] {
		t.Errorf("left are %v and %v", c.segments, c.snapshots)
	}
	s, j = open(t, cfg)
	defer j.Close()
	for w := range 4 {
		for i := range 100 {
			if got, want := get(s, fmt.Sprintf("%d-%d", w, i)), fmt.Sprint(1900+i); got != want {
				t.Fatalf("%d-%d is %s, not %s", w, i, got, want)
			}
		}
	}
}

func TestTickTakesASnapshotWhenTheSegmentsHaveGrown(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), Values: true, Grow: 10_000}
	s, j := open(t, cfg)
	defer j.Close()
	for i := range 100 {
		tick(j)
		set(t, s, j, "k", strings.Repeat(fmt.Sprint(i%10), 200))
	}
	c := listed(t, cfg.Dir)
	if len(c.snapshots) != 1 {
		t.Errorf("there are snapshots %v", c.snapshots)
	}
	if segments, _ := c.sizes(); segments > 2*cfg.Grow {
		t.Errorf("the segments have %d bytes", segments)
	}
}

// history writes a value for each step, and takes a snapshot at one of them.
func history(t *testing.T, dir string, steps int, snapshotAt int) {
	t.Helper()
	s, j := open(t, Config{Dir: dir, Values: true})
	for i := range steps {
		if i == snapshotAt {
			check.Must(t, j.Snapshot())
		}
		if i%10 == 9 { // several segments
			if _, err := j.rotate(); err != nil {
				t.Fatal(err)
			}
		}
		set(t, s, j, "step", fmt.Sprint(i))
		set(t, s, j, fmt.Sprint("step", i), "done")
	}
	crash(j)
}

// TestDamageGivesAPrefixOrIsRefused flips and cuts bytes at random. A start either restores exactly
// the first n steps and logs that an end was cut off, or it fails with file and offset. After a
// repair the journal starts with the first n steps.
func TestDamageGivesAPrefixOrIsRefused(t *testing.T) {
	const steps = 35
	whole := t.TempDir()
	history(t, whole, steps, 12)
	rnd := rand.New(rand.NewPCG(3, 9))
	refusals, prefixes := 0, 0
	for range 400 {
		dir := copyOf(t, whole)
		what := damage(t, dir, rnd)
		log, lines := check.NewLog()
		s, j, err := tryOpen(Config{Dir: dir, Values: true, Log: log})
		var d *Damage
		switch {
		case err == nil:
			prefixes++
			n := checkPrefix(t, s, what)
			if n < steps && !strings.Contains(lines.String(), "is incomplete") && !strings.Contains(what, "boundary") {
				t.Errorf("%s: only %d steps, and nothing said: %s", what, n, lines)
			}
			crash(j)
			continue
		case !errors.As(err, &d) || d.File == "":
			t.Fatalf("%s: refused without a place: %v", what, err)
		}
		refusals++
		if _, err := Repair(dir, nil); err != nil {
			if !strings.Contains(err.Error(), "damaged snapshot") {
				t.Fatalf("%s: repair: %v", what, err)
			}
			continue
		}
		s, j = open(t, Config{Dir: dir, Values: true})
		checkPrefix(t, s, what+", repaired")
		crash(j)
	}
	if refusals < 50 || prefixes < 20 {
		t.Errorf("%d refusals and %d prefixes: the damage was one-sided", refusals, prefixes)
	}
}

// damage changes one of the files at random and returns what it did.
func damage(t *testing.T, dir string, rnd *rand.Rand) string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*-*"))
	if err != nil || len(files) < 3 {
		t.Fatalf("files are %v: %v", files, err)
	}
	slices.Sort(files)
	path := files[rnd.IntN(len(files))]
	if rnd.IntN(3) == 0 {
		path = filepath.Join(dir, lastSegment(files))
	}
	b := readFile(t, path)
	at := rnd.IntN(len(b))
	what := fmt.Sprintf("%s, bit flipped at %d of %d", filepath.Base(path), at, len(b))
	if rnd.IntN(2) == 0 {
		what = fmt.Sprintf("%s, cut to %d of %d", filepath.Base(path), at, len(b))
		if isBoundary(b, at) {
			what += ", a boundary"
		}
		b = b[:at]
	} else {
		b[at] ^= 1 << rnd.IntN(8)
	}
	writeFile(t, path, b)
	return what
}

func lastSegment(files []string) (name string) {
	for _, f := range files {
		if strings.HasPrefix(filepath.Base(f), segmentPrefix) {
			name = filepath.Base(f)
		}
	}
	return name
}

// isBoundary reports whether a complete record ends at this offset. A file that is cut there looks
// like a journal that ends there.
func isBoundary(b []byte, at int) bool {
	end := headSize
	for end < at {
		f, err := decodeFrame(b[end:min(end+frameHead, len(b))], int64(len(b)-end))
		if err != nil {
			return false
		}
		end += f.head + int(f.size)
	}
	return end == at
}

// checkPrefix fails unless the store has exactly the first n steps, and returns n.
func checkPrefix(t *testing.T, s *store.Store, what string) int {
	t.Helper()
	n := 0
	if last := get(s, "step"); last != "(none)" {
		fmt.Sscan(last, &n)
		n++
	}
	for i := range 100 {
		done := get(s, fmt.Sprint("step", i)) == "done"
		// The second value of the last step may have been cut off.
		if i < n-1 && !done || i >= n && done {
			t.Fatalf("%s: of %d steps, step %d is done: %t", what, n, i, done)
		}
	}
	return n
}

// faulty is a file whose writes or fsyncs fail on demand.
type faulty struct {
	file
	faults *faults
}

// faults are what fails now.
type faults struct {
	mu     sync.Mutex
	write  error
	sync   error
	create func(name string) error // nil: files can be made; set before the journal is used
}

// config returns a configuration with this disk.
func (f *faults) config(t *testing.T) Config {
	return Config{Dir: t.TempDir(), Values: true, create: func(dir directory, name string) (file, error) {
		if f.create != nil {
			if err := f.create(name); err != nil {
				return nil, err
			}
		}
		real, err := createFile(dir, name)
		return &faulty{real, f}, err
	}}
}

func (f *faults) set(write, sync error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.write, f.sync = write, sync
}

func (f *faults) now() (write, sync error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.write, f.sync
}

func (f *faulty) Write(b []byte) (int, error) {
	if err, _ := f.faults.now(); err != nil {
		n, _ := f.file.Write(b[:len(b)/2]) // as a disk does that becomes full
		return n, err
	}
	return f.file.Write(b)
}

func (f *faulty) Sync() error {
	if _, err := f.faults.now(); err != nil {
		return err
	}
	return f.file.Sync()
}

// TestAFailingDiskRefusesChangesUntilItRecovers tests a full disk and a failing fsync.
func TestAFailingDiskRefusesChangesUntilItRecovers(t *testing.T) {
	for name, fault := range map[string]struct{ write, sync error }{
		"full disk": {write: syscall.ENOSPC},
		"fsync":     {sync: syscall.EIO},
	} {
		for _, fsync := range []Fsync{Always, EverySec} {
			t.Run(fmt.Sprint(name, fsync), func(t *testing.T) {
				f := &faults{}
				log, lines := check.NewLog()
				metrics := prometheus.NewRegistry()
				cfg := f.config(t)
				cfg.Fsync, cfg.Log, cfg.Metrics = fsync, log, NewMetrics(metrics)
				expect := func(writable float64) {
					t.Helper()
					if got := check.Metric(t, metrics, "coatcheck_journal_writable"); got != writable {
						t.Errorf("coatcheck_journal_writable is %v", got)
					}
				}
				s, j := open(t, cfg)
				expect(1)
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
					t.Fatal("ready though the disk still fails")
				}
				expect(0)
				if check.Metric(t, metrics, "coatcheck_journal_failures_total") == 0 {
					t.Error("no failure is counted")
				}
				if get(s, "before") != "1" {
					t.Error("reads must go on")
				}
				f.set(nil, nil)
				recovers(t, j)
				expect(1)
				set(t, s, j, "after", "1")
				crash(j)
				if !strings.Contains(lines.String(), "can be written again") {
					t.Errorf("the log does not tell of the recovery: %s", lines)
				}
				comesBack(t, cfg, "before", "1", "during", "1", "after", "1")
			})
		}
	}
}

var plainHead = newHead(1, nil)

func plain() *codec {
	c, err := newCodec(plainHead, nil)
	if err != nil {
		panic(err)
	}
	return c
}

// FuzzReplay: with any content of a segment or a snapshot, encrypted or not, a replay ends with
// records or with a named damage. Check and a start agree on the damage.
func FuzzReplay(f *testing.F) {
	key := strings.Repeat("5c", keySize)
	for _, sealed := range []bool{false, true} {
		path := filepath.Join(f.TempDir(), "keys")
		if err := os.WriteFile(path, []byte(key), 0o600); err != nil {
			f.Fatal(err)
		}
		var keys *Keys
		if sealed {
			keys, _ = LoadKeys(path)
		}
		for _, kind := range []struct {
			magic    string
			snapshot bool
		}{{segmentMagic, false}, {snapshotMagic, true}} {
			h := newHead(1, keys)
			c, err := newCodec(h, keys)
			if err != nil {
				f.Fatal(err)
			}
			records := c.appendRecord(h.encode(kind.magic), setRecord())
			f.Add(kind.snapshot, c.appendRecord(records, []byte("no record of the store's")))
			f.Add(kind.snapshot, c.appendEnd(records, 1))
			f.Add(kind.snapshot, c.appendEnd(h.encode(kind.magic), 0))
			f.Add(kind.snapshot, records[:len(records)-1])
		}
	}
	f.Add(false, []byte("coat"))
	f.Fuzz(func(t *testing.T, snapshot bool, b []byte) {
		dir, keys := t.TempDir(), keys(t, key)
		prefix := segmentPrefix
		if snapshot {
			prefix = snapshotPrefix
		}
		writeFile(t, filepath.Join(dir, fileName(prefix, 1)), b)
		report, err := Check(dir, keys)
		_, j, started := tryOpen(Config{Dir: dir, Values: true, Fsync: Never, Keys: keys})
		if started == nil {
			j.Close()
		}
		if refused := err != nil || report.Damage != nil; refused != (started != nil) {
			t.Fatalf("the check says %+v, %v; the start says %v", report, err, started)
		}
	})
}

// setRecord returns the record of a set as a store makes it.
func setRecord() (record []byte) {
	s := store.New(store.Limits{})
	s.OnChange(func(b []byte) { record = bytes.Clone(b) })
	s.Apply(setCommand("key", "value"))
	return record
}

// BenchmarkReplay measures the replay of 200,000 sessions of 1 KiB. cpu-ms/op is the CPU time,
// which other load on the machine hardly changes.
func BenchmarkReplay(b *testing.B) {
	const sessions = 200_000
	cfg := Config{Dir: b.TempDir(), Values: true, Fsync: Never}
	s, j := open(b, cfg)
	data := bytes.Repeat([]byte("x"), 1<<10)
	for i := range sessions {
		s.Apply(&store.Command{
			Op: store.OpSessionCommit, Now: now, Space: store.Space{Tenant: "default"},
			Key: fmt.Appendf(nil, "%032x", i*7919), Value: data, TTL: 86_400_000 + int64(i*7919%86_400_000),
		})
		if i%100 == 0 {
			check.Must(b, j.Commit())
		}
	}
	check.Must(b, j.Close())
	b.SetBytes(sessions << 10)
	before := processorTime(b)
	for b.Loop() {
		_, j := open(b, cfg)
		check.Must(b, j.Close())
	}
	b.ReportMetric(float64(processorTime(b)-before)/1e6/float64(b.N), "cpu-ms/op")
}

// processorTime returns the CPU time of this process in nanoseconds.
func processorTime(b *testing.B) int64 {
	var u syscall.Rusage
	check.Must(b, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return u.Utime.Nano() + u.Stime.Nano()
}
