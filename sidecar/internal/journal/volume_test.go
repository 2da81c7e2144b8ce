package journal

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestMakeDir_SubdirectoryOfVolume(t *testing.T) {
	check.RequireRoot(t, "create a root-owned volume")
	for _, mode := range []fs.FileMode{0o775 | fs.ModeSetgid, 0o777 | fs.ModeSetgid, 0o777, 0o777 | fs.ModeSticky} {
		t.Run(mode.String(), func(t *testing.T) {
			volume := t.TempDir()
			check.Must(t, os.Chown(volume, 0, 4711))
			check.Must(t, os.Chmod(volume, mode))
			dir := filepath.Join(volume, "data")
			check.Must(t, MakeDir(dir))

			remount := func() { check.Must(t, os.Chmod(dir, 0o770|fs.ModeSetgid)) }
			remount()
			if mode&fs.ModeSetgid == 0 {
				if MakeDir(dir) == nil {
					t.Error("accepted a group-writable directory outside an fsGroup volume")
				}
				return
			}
			check.Must(t, MakeDir(dir))
			info, err := os.Stat(dir)
			check.Must(t, err)
			if info.Mode().Perm() != 0o700 {
				t.Errorf("mode = %s, want 0700", info.Mode())
			}

			remount()
			planted := filepath.Join(dir, lockName)
			check.Must(t, os.WriteFile(planted, nil, 0o600))
			check.Must(t, os.Chown(planted, 4711, 4711))
			if MakeDir(dir) == nil {
				t.Error("accepted another user's file")
			}
		})
	}
}
