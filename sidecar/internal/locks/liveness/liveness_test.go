package liveness

import (
	"io"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func openFile(t *testing.T, path string) *File {
	t.Helper()
	f, err := Open(path)
	check.Must(t, err)
	t.Cleanup(func() { f.Close() })
	return f
}

// registerClient registers a client and locks its byte.
func registerClient(t *testing.T, f *File, previousID int64) (*os.File, int64) {
	t.Helper()
	file, id, err := f.Register(previousID, true)
	check.Must(t, err)
	t.Cleanup(func() { file.Close() })
	setLock(t, file, unix.F_RDLCK, id)
	return file, id
}

func setLock(t *testing.T, file *os.File, lockType int16, id int64) {
	t.Helper()
	lock := unix.Flock_t{Type: lockType, Whence: io.SeekStart, Start: id, Len: 1}
	check.Must(t, unix.FcntlFlock(file.Fd(), unix.F_OFD_SETLK, &lock))
}

func isDead(f *File, id int64) bool {
	alive, known := f.IsAlive(id, os.Getpid())
	return known && !alive
}

func TestIsAlive_FollowsByteLockAfterRestart(t *testing.T) {
	path := filepath.Join(t.TempDir(), "liveness")
	f := openFile(t, path)
	first, a := registerClient(t, f, 0)
	second, b := registerClient(t, f, 0)
	setLock(t, first, unix.F_UNLCK, a)
	if isDead(f, a) {
		t.Error("client of the current run reported as dead")
	}
	setLock(t, first, unix.F_RDLCK, a)
	f = openFile(t, path) // simulate a restart
	if alive, known := f.IsAlive(a, os.Getpid()); !alive || !known {
		t.Errorf("alive = %t, known = %t; want both true", alive, known)
	}
	if a == b || isDead(f, a) || isDead(f, b) {
		t.Errorf("IDs = %d, %d, dead = %t, %t; want distinct live clients", a, b, isDead(f, a), isDead(f, b))
	}
	setLock(t, first, unix.F_UNLCK, a)
	second.Close()
	if !isDead(f, a) || !isDead(f, b) {
		t.Errorf("dead after unlock = %t, after close = %t; want both true", isDead(f, a), isDead(f, b))
	}
}

func TestRegister_KeepsIDAcrossRestart(t *testing.T) {
	path := filepath.Join(t.TempDir(), "liveness")
	first, id := registerClient(t, openFile(t, path), 0)
	f := openFile(t, path)
	if _, newID := registerClient(t, f, id); newID != id {
		t.Errorf("ID changed from %d to %d", id, newID)
	}
	first.Close()
	if isDead(f, id) {
		t.Error("client reported as dead although its new descriptor holds the lock")
	}
}

func TestIsAlive_SafeAgainstConcurrentClose(t *testing.T) {
	path := filepath.Join(t.TempDir(), "liveness")
	_, id := registerClient(t, openFile(t, path), 0)
	for range 100 {
		f := openFile(t, path) // simulate a restart
		var wg sync.WaitGroup
		wg.Go(func() {
			for range 100 {
				if isDead(f, id) {
					t.Error("live client reported as dead")
				}
			}
		})
		f.Close()
		openFile(t, path+"-other") // reuses the descriptor number
		wg.Wait()
	}
}

func TestCopiedFile_IgnoresOriginalIDs(t *testing.T) {
	dir := t.TempDir()
	file, id := registerClient(t, openFile(t, filepath.Join(dir, "liveness")), 0)
	file.Close()
	b, err := os.ReadFile(filepath.Join(dir, "liveness"))
	check.Must(t, err)
	check.Must(t, os.WriteFile(filepath.Join(dir, "copy"), b, 0o600))
	f := openFile(t, filepath.Join(dir, "copy"))
	if isDead(f, id) || isDead(f, 0) {
		t.Error("the copy reports an ID that it did not issue as dead")
	}
	if _, newID := registerClient(t, f, id); newID == id {
		t.Error("the copy accepted an ID of the original file")
	}
}

func TestOpen_RejectsPlantedFile(t *testing.T) {
	for name, plant := range map[string]func(target, path string) error{
		"symbolic link": os.Symlink,
		"hard link":     os.Link,
		"FIFO":          func(_, path string) error { return unix.Mkfifo(path, 0o600) },
	} {
		dir := t.TempDir()
		target, path := filepath.Join(dir, "secret"), filepath.Join(dir, "liveness")
		check.Must(t, os.WriteFile(target, []byte("secret"), 0o600))
		running := openFile(t, path)
		check.Must(t, os.Remove(path))
		check.Must(t, plant(target, path))
		if _, _, err := running.Register(0, true); err == nil {
			t.Errorf("a client received a %s", name)
		}
		if _, err := Open(path); err == nil {
			t.Errorf("opened a %s", name)
		}
	}
}

func TestOpen_RejectsFileOfAnotherUser(t *testing.T) {
	check.RequireRoot(t, "change the owner of a file")
	path := filepath.Join(t.TempDir(), "liveness")
	check.Must(t, os.WriteFile(path, nil, 0o600))
	check.Must(t, os.Chown(path, 65534, 65534))
	if _, err := Open(path); err == nil {
		t.Error("opened the file of another user")
	}
}
