package journal

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestDirectory_RejectsSymlinks(t *testing.T) {
	intact := t.TempDir()
	s, j := mustOpen(t, Config{Dir: intact, PersistValues: true})
	set(t, s, j, "k", "1")
	check.Must(t, j.Snapshot())
	check.Must(t, j.Close())
	for _, name := range []string{lockName, watermarkName, fileName(segmentPrefix, 2), fileName(snapshotPrefix, 2)} {
		dir, target := copyDir(t, intact), filepath.Join(t.TempDir(), "file")
		path := filepath.Join(dir, name)
		check.Must(t, os.Rename(path, target))
		check.Must(t, os.Symlink(target, path))
		_, checkErr := Check(dir, nil)
		_, repairErr := Repair(dir, RepairOptions{})
		for scenario, err := range map[string]error{
			"open": openError(Config{Dir: dir}), "check": checkErr, "repair": repairErr,
		} {
			if err == nil || !strings.Contains(err.Error(), path+" is not a regular file") {
				t.Errorf("%s, %s: %v", name, scenario, err)
			}
		}
	}
}

func TestSnapshot_ReplacesSymlinkWithoutFollowingIt(t *testing.T) {
	cfg, target := Config{Dir: t.TempDir(), PersistValues: true}, filepath.Join(t.TempDir(), "file")
	writeFile(t, target, []byte("untouched"))
	s, j := mustOpen(t, cfg)
	set(t, s, j, "k", "1")
	for _, name := range []string{fileName(segmentPrefix, 2), fileName(snapshotPrefix, 2)} {
		check.Must(t, os.Symlink(target, filepath.Join(cfg.Dir, name)))
	}
	check.Must(t, j.Snapshot())
	check.Must(t, j.Close())
	if b, err := os.ReadFile(target); err != nil || string(b) != "untouched" {
		t.Errorf("symlink target = %q, %v; want it unchanged", b, err)
	}
	assertRecovered(t, cfg, "k", "1")
}
