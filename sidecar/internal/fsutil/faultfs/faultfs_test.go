package faultfs

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func createFile(t *testing.T) (*FS, fsutil.Dir, fsutil.File) {
	t.Helper()
	path := t.TempDir()
	disk, err := New(path)
	check.Must(t, err)
	d, err := disk.OpenDir(path)
	check.Must(t, err)
	f, err := d.OpenFile("file", os.O_WRONLY|os.O_CREATE, 0o600)
	check.Must(t, err)
	t.Cleanup(func() { check.Must(t, errors.Join(f.Close(), d.Close())) })
	return disk, d, f
}

func writePage(f fsutil.File, fill string) error {
	_, err := f.Write([]byte(strings.Repeat(fill, PageSize)))
	return err
}

// recoverPages returns the first byte of each page of the file after a power failure.
func recoverPages(t *testing.T, disk *FS, outcome Outcome) (pages string) {
	t.Helper()
	target := t.TempDir()
	check.Must(t, disk.Crash(target, outcome))
	b, err := os.ReadFile(filepath.Join(target, "file"))
	if errors.Is(err, os.ErrNotExist) {
		return "missing"
	}
	check.Must(t, err)
	for i := 0; i < len(b); i += PageSize {
		pages += string(b[i])
	}
	return pages
}

func TestCrash_LosesAndReordersOnlyUnsyncedChanges(t *testing.T) {
	disk, d, f := createFile(t)
	check.Must(t, errors.Join(writePage(f, "a"), f.Sync()))
	if got := recoverPages(t, disk, LoseAll); got != "missing" {
		t.Errorf("before the directory is synced, the file is %q", got)
	}
	check.Must(t, errors.Join(d.Sync(), writePage(f, "b"), writePage(f, "c")))
	seen := map[string]bool{}
	for seed := range uint64(100) {
		seen[recoverPages(t, disk, Random(seed))] = true
	}
	if len(seen) != 7 || !seen["a"] || !seen["abc"] || !seen["a\x00c"] {
		t.Errorf("outcomes = %#v, want all 7 that keep the first page", seen)
	}
}

func TestSync_DropsDirtyPagesOnFailure(t *testing.T) {
	disk, d, f := createFile(t)
	check.Must(t, errors.Join(d.Sync(), writePage(f, "a")))
	disk.SetHook(func(Op) error { return syscall.EIO })
	if err := f.Sync(); !errors.Is(err, syscall.EIO) {
		t.Errorf("Sync() = %v, want EIO", err)
	}
	disk.SetHook(nil)
	check.Must(t, errors.Join(writePage(f, "b"), f.Sync()))
	if got := recoverPages(t, disk, KeepAll); got != "\x00b" {
		t.Errorf("pages = %q, want only the second", got)
	}
}

func TestCapacity_AdmitsWritesToAllocatedSpace(t *testing.T) {
	disk, d, f := createFile(t)
	check.Must(t, d.Allocate(f, PageSize))
	disk.SetCapacity(0)
	check.Must(t, writePage(f, "a"))
	for _, err := range []error{writePage(f, "b"), d.Allocate(f, 2*PageSize)} {
		if !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("error = %v, want ENOSPC", err)
		}
	}
}
