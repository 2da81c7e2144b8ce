package journal

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/check"
)

func mustBackup(t *testing.T, dir string) *bytes.Buffer {
	t.Helper()
	var b bytes.Buffer
	if _, err := Backup(dir, &b); err != nil {
		t.Fatal(err)
	}
	return &b
}

func mustRestore(t *testing.T, dir string, backup *bytes.Buffer, keys *Keys) {
	t.Helper()
	report, err := Restore(dir, bytes.NewReader(backup.Bytes()), keys)
	if err != nil || report.Corruption != nil {
		t.Fatalf("Restore() = %v, corruption: %v", err, report.Corruption)
	}
}

// Two counters are incremented in order while snapshots replace the files. No backup may show the
// second ahead of the first, or miss a write that was committed before the backup started.
func TestBackup_IsPointInTime(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), PersistValues: true}
	s, j := mustOpen(t, cfg)
	defer j.Close()
	set(t, s, j, "first", "0")
	set(t, s, j, "second", "0")
	stop, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for i := 1; ; i++ {
			select {
			case <-stop:
				return
			default:
			}
			s.Apply(setCommand("first", strconv.Itoa(i)))
			s.Apply(setCommand("second", strconv.Itoa(i)))
			if j.Commit() != nil || i%20 == 0 && j.Snapshot() != nil {
				t.Error("commit or snapshot failed")
				return
			}
		}
	}()
	for range 50 {
		committed, _ := strconv.Atoi(get(s, "second"))
		backup := mustBackup(t, cfg.Dir)
		copied := Config{Dir: t.TempDir(), PersistValues: true}
		mustRestore(t, copied.Dir, backup, nil)
		state, journal := mustOpen(t, copied)
		first, _ := strconv.Atoi(get(state, "first"))
		second, _ := strconv.Atoi(get(state, "second"))
		journal.Close()
		if first < second || first > second+1 || first < committed-1 {
			t.Fatalf("backup has counters %d and %d, but started after %d", first, second, committed)
		}
	}
	close(stop)
	<-done
}

func TestRestore_ResumesAfterCrash(t *testing.T) {
	crashes := map[string]func(t *testing.T, dir string) error{
		"none": func(*testing.T, string) error { return nil },
		"while removing old files": func(_ *testing.T, dir string) error {
			return os.Remove(filepath.Join(dir, fileName(segmentPrefix, 1)))
		},
		"while moving new files": func(t *testing.T, dir string) error {
			for _, n := range mustListFiles(t, dir).segments {
				os.Remove(filepath.Join(dir, fileName(segmentPrefix, n)))
			}
			moving := filepath.Join(dir, installingDir)
			return errors.Join(os.Remove(filepath.Join(dir, watermarkName)), os.Rename(filepath.Join(dir, stagedDir), moving),
				os.Rename(filepath.Join(moving, watermarkName), filepath.Join(dir, watermarkName)))
		},
	}
	for name, simulateCrash := range crashes {
		t.Run(name, func(t *testing.T) {
			cfg := Config{Dir: t.TempDir(), PersistValues: true}
			s, j := mustOpen(t, cfg)
			set(t, s, j, "k", "old")
			j.Tick()
			backup := mustBackup(t, cfg.Dir)
			set(t, s, j, "k", "new")
			mustRestore(t, cfg.Dir, mustBackup(t, cfg.Dir), nil) // superseded by the next restore
			mustRestore(t, cfg.Dir, backup, nil)
			set(t, s, j, "k", "newer") // the running daemon is not affected
			j.Close()
			check.Must(t, simulateCrash(t, cfg.Dir))
			for range 2 { // the second startup has nothing to install
				assertRecovered(t, cfg, "k", "old")
			}
			if HasStagedBackup(cfg.Dir) {
				t.Error("the backup is still staged")
			}
		})
	}
}

func TestRestore_RejectsInvalidBackup(t *testing.T) {
	key := mustLoadKeys(t, keyA)
	encrypted := Config{Dir: t.TempDir(), PersistValues: true, Keys: key}
	s, j := mustOpen(t, encrypted)
	set(t, s, j, "k", "encrypted")
	j.Close()
	good := mustBackup(t, encrypted.Dir)
	mustRestore(t, t.TempDir(), good, key)

	corrupt := bytes.Clone(good.Bytes())
	corrupt[bytes.Index(corrupt, []byte(segmentMagic))+headerSize+5] ^= 1
	for name, backup := range map[string][]byte{
		"garbage": []byte(strings.Repeat("x", 5000)), "empty": nil, "truncated": good.Bytes()[:good.Len()/2],
		"missing key": good.Bytes(), "corrupt": corrupt,
	} {
		dir := t.TempDir()
		var restoreKeys *Keys
		if name == "corrupt" {
			restoreKeys = key
		}
		report, err := Restore(dir, bytes.NewReader(backup), restoreKeys)
		if err == nil && report.Corruption == nil {
			t.Errorf("%s: Restore accepted the backup", name)
		}
		if entries, _ := os.ReadDir(dir); len(entries) != 0 {
			t.Errorf("%s: Restore left %s behind", name, entries[0].Name())
		}
	}
}

func TestBackup_RejectsMissingSnapshot(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), PersistValues: true}
	s, j := mustOpen(t, cfg)
	set(t, s, j, "k", "1")
	check.Must(t, j.Snapshot())
	j.Close()
	check.Must(t, os.Remove(filepath.Join(cfg.Dir, fileName(snapshotPrefix, 2))))
	if _, err := Backup(cfg.Dir, &bytes.Buffer{}); !errors.Is(err, errMissingSnapshot) {
		t.Errorf("Backup() = %v, want errMissingSnapshot", err)
	}
}
