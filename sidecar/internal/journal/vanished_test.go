package journal

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func assertLocked(t *testing.T, cfg Config) {
	t.Helper()
	if err := openError(cfg); err == nil || !strings.Contains(err.Error(), "another daemon") {
		t.Errorf("a second daemon got %v", err)
	}
}

func assertDirectoryLost(t *testing.T, j *Journal) {
	t.Helper()
	if err := j.Ready(); err == nil || !strings.Contains(err.Error(), "was deleted, moved or replaced") {
		t.Errorf("Ready() = %v", err)
	}
}

func TestTick_RecoversFromDeletedFiles(t *testing.T) {
	for _, pattern := range []string{"*", segmentPrefix + "*", snapshotPrefix + "*", lockName, watermarkName} {
		t.Run(pattern, func(t *testing.T) {
			cfg := Config{Dir: t.TempDir(), PersistValues: true, PersistedClock: bootClock("first")}
			s, j := mustOpen(t, cfg)
			set(t, s, j, "in snapshot", "1")
			check.Must(t, j.Snapshot())
			set(t, s, j, "in segment", "2")
			paths, err := filepath.Glob(filepath.Join(cfg.Dir, pattern))
			if err != nil || len(paths) == 0 {
				t.Fatalf("files = %v, %v", paths, err)
			}
			for _, path := range paths {
				check.Must(t, os.Remove(path))
			}
			tick(j)
			set(t, s, j, "later", "3")
			assertLocked(t, cfg)
			crash(j)
			assertRecovered(t, cfg, "in snapshot", "1", "in segment", "2", "later", "3")
		})
	}
}

func TestTick_RejectsWritesWhileDirectoryIsGone(t *testing.T) {
	cfg := Config{Dir: filepath.Join(t.TempDir(), "data"), PersistValues: true}
	s, j := mustOpen(t, cfg)
	set(t, s, j, "before", "1")
	check.Must(t, os.Rename(cfg.Dir, cfg.Dir+".moved"))
	tick(j)
	assertDirectoryLost(t, j)
	check.Must(t, os.Rename(cfg.Dir+".moved", cfg.Dir))
	tick(j)
	set(t, s, j, "after", "2")
	crash(j)
	assertRecovered(t, cfg, "before", "1", "after", "2")
}

// The copy has the right name and files, but the daemon's writes would go to the original.
func TestTick_RejectsWritesWhileDirectoryIsReplaced(t *testing.T) {
	cfg := Config{Dir: filepath.Join(t.TempDir(), "data"), PersistValues: true}
	original := cfg.Dir + ".original"
	s, j := mustOpen(t, cfg)
	set(t, s, j, "before", "1")
	check.Must(t, os.Rename(cfg.Dir, original))
	check.Must(t, os.CopyFS(cfg.Dir, os.DirFS(original)))
	tick(j)
	assertDirectoryLost(t, j)
	check.Must(t, os.RemoveAll(cfg.Dir))
	check.Must(t, os.Rename(original, cfg.Dir))
	tick(j)
	set(t, s, j, "after", "2")
	crash(j)
	assertRecovered(t, cfg, "before", "1", "after", "2")
}

// Tools such as rsync replace a file by renaming a copy over it.
func TestTick_RecoversFromReplacedFiles(t *testing.T) {
	for _, pattern := range []string{segmentPrefix + "*", lockName} {
		t.Run(pattern, func(t *testing.T) {
			cfg := Config{Dir: t.TempDir(), PersistValues: true}
			s, j := mustOpen(t, cfg)
			set(t, s, j, "before", "1")
			paths, err := filepath.Glob(filepath.Join(cfg.Dir, pattern))
			if err != nil || len(paths) != 1 {
				t.Fatalf("files = %v, %v", paths, err)
			}
			content, err := os.ReadFile(paths[0])
			check.Must(t, err)
			check.Must(t, os.WriteFile(paths[0]+".copy", content, 0o600))
			check.Must(t, os.Rename(paths[0]+".copy", paths[0]))
			set(t, s, j, "unnoticed", "2")
			tick(j)
			set(t, s, j, "later", "3")
			assertLocked(t, cfg)
			crash(j)
			assertRecovered(t, cfg, "before", "1", "unnoticed", "2", "later", "3")
		})
	}
}

func TestTick_RecoversFromEmptiedFiles(t *testing.T) {
	for name, test := range map[string]struct {
		pattern     string
		laterWrites int // before the journal looks at its files
	}{
		"segment":                {pattern: segmentPrefix + "*"},
		"segment that has grown": {pattern: segmentPrefix + "*", laterWrites: 1},
		"snapshot":               {pattern: snapshotPrefix + "*"},
		"every file":             {pattern: "*"},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{Dir: t.TempDir(), PersistValues: true, PersistedClock: bootClock("first")}
			s, j := mustOpen(t, cfg)
			set(t, s, j, "in snapshot", "1")
			check.Must(t, j.Snapshot())
			set(t, s, j, "in segment", "2")
			paths, err := filepath.Glob(filepath.Join(cfg.Dir, test.pattern))
			check.Must(t, err)
			for _, path := range paths {
				check.Must(t, os.Truncate(path, 0))
			}
			for range test.laterWrites {
				set(t, s, j, "in segment", "2")
			}
			tick(j)
			set(t, s, j, "later", "3")
			crash(j)
			assertRecovered(t, cfg, "in snapshot", "1", "in segment", "2", "later", "3")
		})
	}
}
