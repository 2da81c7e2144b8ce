package journal

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// startRunWithLocks is like startRun, with the locks "endless" and "leased".
func startRunWithLocks(t *testing.T) run {
	r := startRun(t, State)
	for name, lease := range map[string]time.Duration{"endless": 0, "leased": time.Hour} {
		r.store.Apply(&command.LockAcquire{Header: headerFor(name), Claim: command.Claim{Token: []byte("job"), Lease: lease}})
	}
	check.Must(t, errors.Join(r.journal.Commit(), r.journal.Sync()))
	return r
}

func isHeld(s *store.Store, name string) bool {
	return s.Apply(&command.LockInspect{Header: headerFor(name)}).Found
}

func (r run) copyTo(t *testing.T) string {
	dir := t.TempDir()
	check.Must(t, os.CopyFS(dir, os.DirFS(r.cfg.Dir)))
	return dir
}

// copyWithLaterWatermark reads the watermark after further writes.
func (r run) copyWithLaterWatermark(t *testing.T) string {
	dir := r.copyTo(t)
	set(t, r.store, r.journal, "later", "write")
	check.Must(t, r.journal.Sync())
	writeFile(t, filepath.Join(dir, watermarkName), readFile(t, filepath.Join(r.cfg.Dir, watermarkName)))
	return dir
}

func TestOpen_TreatsOnlyBackupsAndLiveCopiesAsStale(t *testing.T) {
	for name, test := range map[string]struct {
		prepare func(*testing.T, run) (dir string)
		isStale bool
	}{
		"live copy":                 {func(t *testing.T, r run) string { return r.copyTo(t) }, true},
		"live copy, watermark last": {func(t *testing.T, r run) string { return r.copyWithLaterWatermark(t) }, true},
		"live copy, watermark after a snapshot": {func(t *testing.T, r run) string {
			dir := r.copyTo(t)
			check.Must(t, r.journal.Snapshot())
			writeFile(t, filepath.Join(dir, watermarkName), readFile(t, filepath.Join(r.cfg.Dir, watermarkName)))
			return dir
		}, true},
		"live copy in the original's place": {func(t *testing.T, r run) string {
			dir := r.copyWithLaterWatermark(t)
			crash(r.journal)
			check.Must(t, errors.Join(os.RemoveAll(r.cfg.Dir), os.CopyFS(r.cfg.Dir, os.DirFS(dir))))
			return r.cfg.Dir
		}, true},
		"restore":                 {func(t *testing.T, r run) string { r.restore(t, DropCache); return r.cfg.Dir }, true},
		"restore that keeps them": {func(t *testing.T, r run) string { r.restore(t, KeepCache); return r.cfg.Dir }, false},
		"move":                    {func(t *testing.T, r run) string { check.Must(t, r.journal.Close()); return r.copyTo(t) }, false},
		"move in two passes": {func(t *testing.T, r run) string {
			dir := r.copyTo(t)
			check.Must(t, r.journal.Close())
			files, err := os.ReadDir(r.cfg.Dir)
			check.Must(t, err)
			for _, file := range files {
				writeFile(t, filepath.Join(dir, file.Name()), readFile(t, filepath.Join(r.cfg.Dir, file.Name())))
			}
			return dir
		}, false},
		"kill -9": {func(_ *testing.T, r run) string { crash(r.journal); return r.cfg.Dir }, false},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{Dir: test.prepare(t, startRunWithLocks(t)), PersistValues: true, PersistedClock: bootClock("first")}
			for range 2 { // the changes are in the journal
				s, j := mustOpen(t, cfg)
				if get(s, "state") != "kept" || !isHeld(s, "leased") {
					t.Errorf("the value is %s, and the lock with a lease is held = %t", get(s, "state"), isHeld(s, "leased"))
				}
				if isCached := get(s, "cached") == "page"; isCached == test.isStale || isHeld(s, "endless") == test.isStale {
					t.Errorf("cached = %t, and the lock without a lease is held = %t", isCached, isHeld(s, "endless"))
				}
				crash(j)
			}
		})
	}
}

func TestOpen_RefusesShorterEndOfOriginalAndOfServer(t *testing.T) {
	r := startRun(t, State)
	server := r.copyWithLaterWatermark(t)
	check.Must(t, os.Mkdir(filepath.Join(server, clusterDir), 0o700))
	crash(r.journal)
	writeFile(t, filepath.Join(r.cfg.Dir, firstSegment), readFile(t, filepath.Join(server, firstSegment)))
	for _, dir := range []string{r.cfg.Dir, server} {
		if err := openError(Config{Dir: dir}); !errors.Is(err, errCorrupt) {
			t.Errorf("Open() = %v, want corruption", err)
		}
	}
}

func TestOpen_RefusesLiveCopyThatMissedAFile(t *testing.T) {
	r := startRun(t, State)
	check.Must(t, r.journal.Snapshot())
	for _, prefix := range []string{snapshotPrefix, segmentPrefix} {
		dir := r.copyTo(t)
		check.Must(t, os.Remove(filepath.Join(dir, fileName(prefix, 2))))
		if err := openError(Config{Dir: dir}); !errors.Is(err, errIncompleteCopy) {
			t.Errorf("without %s: Open() = %v", fileName(prefix, 2), err)
		}
	}
}

func TestOpen_TellsDamageOfLiveCopyFromPaddingThatWasReadEarly(t *testing.T) {
	r := startRun(t, State)
	gap := int(r.journal.seg.size.Load())
	set(t, r.store, r.journal, "middle", "write")
	gapEnd := int(r.journal.seg.size.Load())
	set(t, r.store, r.journal, "last", "write")
	check.Must(t, r.journal.Sync())
	for name, test := range map[string]struct {
		alter     func(segment []byte)
		isDamaged bool
	}{
		"padding":                  {alter: func(b []byte) { clear(b[gap : gapEnd-3]) }},
		"end within a record":      {alter: func(b []byte) { clear(b[gap+5:]) }},
		"flipped bit":              {alter: func(b []byte) { b[gapEnd-3] ^= 1 }, isDamaged: true},
		"zeros within a record":    {alter: func(b []byte) { clear(b[gap+5 : gapEnd-3]) }, isDamaged: true},
		"zeros in place of header": {alter: func(b []byte) { clear(b[:gap]) }, isDamaged: true},
	} {
		dir := r.copyTo(t)
		segment := readFile(t, filepath.Join(dir, firstSegment))
		test.alter(segment)
		writeFile(t, filepath.Join(dir, firstSegment), segment)
		report, err := Check(dir, nil)
		check.Must(t, err)
		if err := openError(Config{Dir: dir}); (err != nil) != test.isDamaged || (report.Corruption != nil) != test.isDamaged {
			t.Errorf("%s: Open() = %v, and Check found %v", name, err, report.Corruption)
		}
	}
}
