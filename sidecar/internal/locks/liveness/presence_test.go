package liveness

import (
	"io"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/tests/check"
)

func open(t *testing.T, path string) *File {
	t.Helper()
	f, err := Open(path)
	check.Must(t, err)
	t.Cleanup(func() { f.Close() })
	return f
}

// client gets a file and a number, and shows that it is there.
func client(t *testing.T, f *File, earlier int64) (*os.File, int64) {
	t.Helper()
	file, number, err := f.Give(earlier)
	check.Must(t, err)
	t.Cleanup(func() { file.Close() })
	setLock(t, file, unix.F_RDLCK, number)
	return file, number
}

func setLock(t *testing.T, file *os.File, kind int16, number int64) {
	t.Helper()
	lock := unix.Flock_t{Type: kind, Whence: io.SeekStart, Start: number, Len: 1}
	check.Must(t, unix.FcntlFlock(file.Fd(), unix.F_OFD_SETLK, &lock))
}

func gone(f *File, number int64) bool {
	present, known := f.Present(number)
	return known && !present
}

func TestAClientIsGoneWhenItHasNoLock(t *testing.T) {
	path := filepath.Join(t.TempDir(), "presence")
	f := open(t, path)
	first, a := client(t, f, 0)
	second, b := client(t, f, 0)
	setLock(t, first, unix.F_UNLCK, a)
	if gone(f, a) {
		t.Error("a daemon judges its own client by the file")
	}
	setLock(t, first, unix.F_RDLCK, a)
	f = open(t, path) // the next daemon
	if present, known := f.Present(a); !present || !known {
		t.Errorf("a client that is there: %t, and that is known: %t", present, known)
	}
	if a == b || gone(f, a) || gone(f, b) {
		t.Errorf("clients %d and %d are there; gone: %t, %t", a, b, gone(f, a), gone(f, b))
	}
	setLock(t, first, unix.F_UNLCK, a)
	second.Close()
	if !gone(f, a) || !gone(f, b) {
		t.Errorf("one has no lock any more, the other has died; gone: %t, %t", gone(f, a), gone(f, b))
	}
}

// TestAClientKeepsItsNumberOverARestart, for as long as it needs the locks that have it.
func TestAClientKeepsItsNumberOverARestart(t *testing.T) {
	path := filepath.Join(t.TempDir(), "presence")
	first, number := client(t, open(t, path), 0)
	f := open(t, path)
	if _, again := client(t, f, number); again != number {
		t.Errorf("the number was %d and is %d", number, again)
	}
	first.Close()
	if gone(f, number) {
		t.Error("it is there by its new file")
	}
}

// TestNoClientIsGoneWhenTheFileIsClosed: the file is closed while another goroutine asks, and its
// descriptor is used again.
func TestNoClientIsGoneWhenTheFileIsClosed(t *testing.T) {
	path := filepath.Join(t.TempDir(), "presence")
	_, number := client(t, open(t, path), 0)
	for range 100 {
		f := open(t, path) // the next daemon
		var asking sync.WaitGroup
		asking.Go(func() {
			for range 100 {
				if gone(f, number) {
					t.Error("a client that is there is gone")
				}
			}
		})
		f.Close()
		open(t, path+"-other")
		asking.Wait()
	}
}

// TestNumbersOfOtherFilesAreNotKnown: those of another host, or from before a backup was restored.
func TestNumbersOfOtherFilesAreNotKnown(t *testing.T) {
	dir := t.TempDir()
	file, number := client(t, open(t, filepath.Join(dir, "presence")), 0)
	file.Close()
	b, err := os.ReadFile(filepath.Join(dir, "presence"))
	check.Must(t, err)
	check.Must(t, os.WriteFile(filepath.Join(dir, "copy"), b, 0o600))
	f := open(t, filepath.Join(dir, "copy"))
	if gone(f, number) || gone(f, 0) {
		t.Error("a copy of the file judges the clients of the file")
	}
	if _, again := client(t, f, number); again == number {
		t.Error("a copy of the file gives the same number")
	}
}
