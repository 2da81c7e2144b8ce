package journal

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/check"
)

// TestSymbolicLinksAreNotFollowed: a start, a check and a repair refuse a symbolic link that has
// the name of a journal file.
func TestSymbolicLinksAreNotFollowed(t *testing.T) {
	whole := t.TempDir()
	s, j := open(t, Config{Dir: whole, Values: true})
	set(t, s, j, "k", "1")
	check.Must(t, j.Snapshot())
	check.Must(t, j.Close())
	for _, name := range []string{lockName, syncedName, fileName(segmentPrefix, 2), fileName(snapshotPrefix, 2)} {
		dir, elsewhere := copyOf(t, whole), filepath.Join(t.TempDir(), "file")
		path := filepath.Join(dir, name)
		check.Must(t, os.Rename(path, elsewhere))
		check.Must(t, os.Symlink(elsewhere, path))
		_, checked := Check(dir, nil)
		_, repaired := Repair(dir, nil)
		for what, err := range map[string]error{
			"start": start(Config{Dir: dir}), "check": checked, "repair": repaired,
		} {
			if err == nil || !strings.Contains(err.Error(), path+" is not a regular file") {
				t.Errorf("%s, %s: %v", name, what, err)
			}
		}
	}
}

// TestALinkInTheWayOfANewFileIsReplaced: the file that the link points to stays unchanged.
func TestALinkInTheWayOfANewFileIsReplaced(t *testing.T) {
	cfg, elsewhere := Config{Dir: t.TempDir(), Values: true}, filepath.Join(t.TempDir(), "file")
	writeFile(t, elsewhere, []byte("precious"))
	s, j := open(t, cfg)
	set(t, s, j, "k", "1")
	for _, name := range []string{fileName(segmentPrefix, 2), fileName(snapshotPrefix, 2) + ".new"} {
		check.Must(t, os.Symlink(elsewhere, filepath.Join(cfg.Dir, name)))
	}
	check.Must(t, j.Snapshot())
	check.Must(t, j.Close())
	if b, err := os.ReadFile(elsewhere); err != nil || string(b) != "precious" {
		t.Errorf("the file elsewhere is %q: %v", b, err)
	}
	comesBack(t, cfg, "k", "1")
}
