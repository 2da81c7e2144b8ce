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

// backedUp returns a backup of dir.
func backedUp(t *testing.T, dir string) *bytes.Buffer {
	t.Helper()
	var b bytes.Buffer
	if _, err := Backup(dir, &b); err != nil {
		t.Fatal(err)
	}
	return &b
}

// restore restores a backup that must be sound.
func restore(t *testing.T, dir string, backup *bytes.Buffer, keys *Keys) {
	t.Helper()
	report, err := Restore(dir, bytes.NewReader(backup.Bytes()), keys)
	if err != nil || report.Damage != nil {
		t.Fatalf("%v %v", err, report.Damage)
	}
}

// TestABackupIsTheStateOfOneMoment makes backups while changes are written and snapshots replace
// the files. Two values always grow one after the other, so no backup may show the second one
// ahead, nor lack a change that was committed before the backup began.
func TestABackupIsTheStateOfOneMoment(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), Values: true}
	s, j := open(t, cfg)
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
				t.Error("the journal cannot be written")
				return
			}
		}
	}()
	for range 50 {
		committed, _ := strconv.Atoi(get(s, "second"))
		backup := backedUp(t, cfg.Dir)
		copied := Config{Dir: t.TempDir(), Values: true}
		restore(t, copied.Dir, backup, nil)
		state, journal := open(t, copied)
		first, _ := strconv.Atoi(get(state, "first"))
		second, _ := strconv.Atoi(get(state, "second"))
		journal.Close()
		if first < second || first > second+1 || first < committed-1 {
			t.Fatalf("%d and %d in a backup that began after %d", first, second, committed)
		}
	}
	close(stop)
	<-done
}

// TestARestoreSurvivesACrashAtEachStep repeats the replacement of the data from each state that a
// crash can leave.
func TestARestoreSurvivesACrashAtEachStep(t *testing.T) {
	crashes := map[string]func(t *testing.T, dir string) error{
		"none": func(*testing.T, string) error { return nil },
		"an old file is gone": func(_ *testing.T, dir string) error {
			return os.Remove(filepath.Join(dir, fileName(segmentPrefix, 1)))
		},
		"one of the new files is in its place": func(t *testing.T, dir string) error {
			for _, n := range listed(t, dir).segments {
				os.Remove(filepath.Join(dir, fileName(segmentPrefix, n)))
			}
			moving := filepath.Join(dir, replacing)
			return errors.Join(os.Remove(filepath.Join(dir, syncedName)), os.Rename(filepath.Join(dir, restored), moving),
				os.Rename(filepath.Join(moving, syncedName), filepath.Join(dir, syncedName)))
		},
	}
	for name, crashed := range crashes {
		t.Run(name, func(t *testing.T) {
			cfg := Config{Dir: t.TempDir(), Values: true}
			s, j := open(t, cfg)
			set(t, s, j, "k", "old")
			j.Tick()
			backup := backedUp(t, cfg.Dir)
			set(t, s, j, "k", "new")
			restore(t, cfg.Dir, backedUp(t, cfg.Dir), nil) // which the next one replaces
			restore(t, cfg.Dir, backup, nil)
			set(t, s, j, "k", "newer") // the daemon goes on meanwhile
			j.Close()
			check.Must(t, crashed(t, cfg.Dir))
			for range 2 { // the second start finds nothing to do
				comesBack(t, cfg, "k", "old")
			}
			if Restored(cfg.Dir) {
				t.Error("the restored files are still there")
			}
		})
	}
}

// TestABadBackupChangesNothing: neither garbage nor a damaged or sealed backup replaces anything.
func TestABadBackupChangesNothing(t *testing.T) {
	key := keys(t, keyA)
	sealed := Config{Dir: t.TempDir(), Values: true, Keys: key}
	s, j := open(t, sealed)
	set(t, s, j, "k", "sealed")
	j.Close()
	good := backedUp(t, sealed.Dir)
	restore(t, t.TempDir(), good, key)

	damaged := bytes.Clone(good.Bytes())
	damaged[bytes.Index(damaged, []byte(segmentMagic))+headSize+5] ^= 1
	for name, backup := range map[string][]byte{
		"garbage": []byte(strings.Repeat("x", 5000)), "empty": nil, "cut off": good.Bytes()[:good.Len()/2],
		"a missing key": good.Bytes(), "damaged": damaged,
	} {
		dir := t.TempDir()
		var with *Keys
		if name == "damaged" {
			with = key
		}
		report, err := Restore(dir, bytes.NewReader(backup), with)
		if err == nil && report.Damage == nil {
			t.Errorf("%s: it was accepted", name)
		}
		if entries, _ := os.ReadDir(dir); len(entries) != 0 {
			t.Errorf("%s: %s was left", name, entries[0].Name())
		}
	}
}

// TestABackupOfAnIncompleteDirectoryIsRefused: a backup of a directory whose data a start can't
// read is refused.
func TestABackupOfAnIncompleteDirectoryIsRefused(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), Values: true}
	s, j := open(t, cfg)
	set(t, s, j, "k", "1")
	check.Must(t, j.Snapshot())
	j.Close()
	check.Must(t, os.Remove(filepath.Join(cfg.Dir, fileName(snapshotPrefix, 2))))
	if _, err := Backup(cfg.Dir, &bytes.Buffer{}); !errors.Is(err, errNoSnapshot) {
		t.Errorf("%v", err)
	}
}
