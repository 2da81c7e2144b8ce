package fsutil

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// assertOnlyFile checks the contents of a file, and that its directory contains nothing else.
func assertOnlyFile(t *testing.T, path, want string) {
	t.Helper()
	if got, err := os.ReadFile(path); err != nil || string(got) != want {
		t.Errorf("contents = %q, %v; want %q", got, err, want)
	}
	if entries, err := os.ReadDir(filepath.Dir(path)); err != nil || len(entries) != 1 {
		t.Errorf("directory = %v, %v; want one file", entries, err)
	}
}

func TestWriteFile_ReplacesContentsAndMode(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state")
	check.Must(t, os.WriteFile(path, []byte("old"), 0o644))
	check.Must(t, WriteFile(path, []byte("new")))
	assertOnlyFile(t, path, "new")
	info, err := os.Stat(path)
	check.Must(t, err)
	if info.Mode() != 0o600 {
		t.Errorf("mode = %v, want 0600", info.Mode())
	}
}

func TestReplace_KeepsOldFileOnError(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "state")
	check.Must(t, WriteFile(path, []byte("old")))
	injected := errors.New("injected")
	err := Replace(path, func(f *os.File) error {
		if temps, err := filepath.Glob(filepath.Join(dir, ".state*")); len(temps) != 1 {
			t.Errorf("temporary files = %v, %v; want one", temps, err)
		}
		_, err := f.WriteString("partial")
		return errors.Join(err, injected)
	})
	if !errors.Is(err, injected) {
		t.Errorf("Replace() = %v, want %v", err, injected)
	}
	assertOnlyFile(t, path, "old")
}
