package crash

import (
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/harness"
)

// nobody is the id of a user that owns no files.
const nobody = 65534

func needsRoot(t *testing.T) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("root must run this test: it mounts a file system, or runs the daemon as another user")
	}
}

// smallDisk mounts a file system of 2 MiB for the test.
func smallDisk(t *testing.T) string {
	t.Helper()
	needsRoot(t)
	dir := t.TempDir()
	err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=2m")
	if errors.Is(err, syscall.EPERM) {
		t.Skip("this test mounts a small file system, which even root may not do here")
	}
	harness.Must(t, err)
	t.Cleanup(func() { harness.Must(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
	return dir
}

// takeAll fills a small disk with a file.
func takeAll(t *testing.T, disk, name string) {
	t.Helper()
	err := os.WriteFile(filepath.Join(disk, name), make([]byte, 3<<20), 0o600)
	if !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("the disk is not full: %v", err)
	}
}

// expect fails the test unless the text has all words.
func expect(t *testing.T, text string, words ...string) {
	t.Helper()
	for _, word := range words {
		if !strings.Contains(text, word) {
			t.Errorf("%q is not in: %s", word, text)
		}
	}
}

// TestAFullDiskIsSurvived: what can be read is read, and a page that changes its session is told
// why that is not stored. When the disk has room again, everything works again by itself. All
// changes that were acknowledged before and after are kept.
func TestAFullDiskIsSurvived(t *testing.T) {
	t.Parallel()
	disk := smallDisk(t)
	harness.Must(t, os.WriteFile(filepath.Join(disk, "ballast"), make([]byte, 1<<20), 0o600))
	d := place(t, filepath.Join(disk, "data"), harness.ForWorkers())
	d.Start()
	pool := harness.StartPool(t, d.Dir, harness.PHP{Ini: d.SessionIni()})
	for _, id := range []string{"stays", "leaves"} {
		pool.Get(id, "count.php").MustBeOK(t)
	}

	c := d.Dial("s")
	value := make([]byte, 16<<10)
	rand.Read(value) // what is random is not compressed
	put := func(n int) (e *client.Error) {
		t.Helper()
		_, err := c.Call(t.Context(), "kv.set", harness.P("key", fmt.Sprint(n), "value", value))
		if err != nil && !errors.As(err, &e) {
			t.Fatal(err)
		}
		return e
	}
	n, why := 0, put(0)
	for ; why == nil; why = put(n) {
		n++
	}
	if why.Code != client.Unreachable {
		t.Errorf("what was made but not kept is told as %s", why.Code)
	}
	expect(t, why.Message, "no space left on device", "the outcome is unknown")
	if next := put(n + 1); next == nil || next.Code != client.Unavailable {
		t.Errorf("the next change: %v", next)
	}
	if c.Ask("kv.get", "key", fmt.Sprint(n+1)) != nil {
		t.Error("the next change was refused and made")
	}
	status, body := d.TryPage("/readyz")
	if status != http.StatusServiceUnavailable {
		t.Errorf("readiness is %d", status)
	}
	expect(t, body, "no space left on device")
	d.Says("journal write failed; rejecting writes until it recovers")

	mustBeRead := func() {
		t.Helper()
		for _, mode := range []string{"0", "1"} {
			for _, script := range []string{"read.php", "untouched.php"} {
				a := pool.Get("stays", script, "ini[session.use_strict_mode]="+mode).MustBeOK(t)
				if data, _ := a.Facts["data"].(map[string]any); data["n"] != 1.0 {
					t.Errorf("%s finds another session: %s", script, a)
				}
			}
		}
	}
	takeAll(t, disk, "rest") // there can be room for a small change
	for range 2 {            // the second time shows that the first page left no lock
		mustBeRead()
		pool.Get("stays", "count.php").MustWarn(t, "failed to write session ad01acb9187fd88c",
			"no space left on device")
	}
	d.Kill()
	takeAll(t, disk, "rest-of-the-start")
	d.Launch()
	d.await(d.serves)
	mustBeRead()
	pool.Get("leaves", "destroy.php").MustWarn(t, "outcome unknown after attempting to destroy session 5681046bfe5f1461",
		"no space left on device")
	pool.Get("leaves", "count.php").MustWarn(t, "failed to write")

	for _, name := range []string{"ballast", "rest", "rest-of-the-start"} {
		harness.Must(t, os.Remove(filepath.Join(disk, name)))
	}
	d.Says("journal is writable again")
	for n := range 2 {
		if a := pool.Get("stays", "count.php").MustBeOK(t); a.Number("n") != n+2 {
			t.Errorf("the session counts to %d, want %d", a.Number("n"), n+2)
		}
		d.Kill()
		d.Start()
	}
	if a := pool.Get("leaves", "count.php").MustBeOK(t); a.Number("n") != 1 {
		t.Errorf("the logout had no effect: %s", a)
	}
	for i := range n {
		if got := d.Ask("kv.get", "key", fmt.Sprint(i)); text(got) != string(value) {
			t.Errorf("value %d of %d did not come back", i, n)
		}
	}
}

// TestDirectoriesThatAreRefused: the error names the directory, what is wrong and what to do.
func TestDirectoriesThatAreRefused(t *testing.T) {
	t.Parallel()
	ofRoot := func(t *testing.T) string {
		needsRoot(t)
		dir, err := os.MkdirTemp(harness.Dir, "") // mode 0700
		harness.Must(t, err)
		return dir
	}
	anothers := []string{"permission denied", "belongs to user 0, mode 0700", "runs as user 65534"}
	for name, x := range map[string]struct {
		make func(t *testing.T) (dir string)
		user uint32 // runs the daemon
		says []string
	}{
		"full": {func(t *testing.T) string {
			disk := smallDisk(t)
			takeAll(t, disk, "ballast")
			return disk
		}, 0, []string{"no space left on device"}},
		"read-only": {func(t *testing.T) string {
			disk := smallDisk(t)
			harness.Must(t, syscall.Mount("tmpfs", disk, "tmpfs",
				syscall.MS_REMOUNT|syscall.MS_RDONLY, ""))
			return disk
		}, 0, []string{"read-only file system", "must be writable"}},
		"of another user": {ofRoot, nobody, anothers},
		"in a directory of another user": {func(t *testing.T) string {
			return filepath.Join(ofRoot(t), "data")
		}, nobody, anothers},
		"a file": {func(t *testing.T) string {
			path := filepath.Join(t.TempDir(), "file")
			harness.Must(t, os.WriteFile(path, nil, 0o600))
			return path
		}, 0, []string{"not a directory", "remove the file"}},
		"for everybody": {func(t *testing.T) string {
			dir := t.TempDir()
			harness.Must(t, os.Chmod(dir, 0o777))
			return dir
		}, 0, []string{"other users can replace", "chmod go-w"}},
		"in use": {func(t *testing.T) string {
			first := place(t, "", "")
			first.Start()
			return first.data
		}, 0, []string{"another daemon uses this directory"}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := x.make(t)
			d := place(t, dir, "")
			if d.User = x.user; x.user != 0 {
				harness.Must(t, os.Chown(d.Dir, nobody, nobody))
			}
			expect(t, d.Refuses(), append(x.says, strings.TrimSuffix(dir, "/data"))...)
		})
	}
}

// TestRootGivesADirectoryToTheDaemon: root can do so by the directory's group, or with a sticky
// directory.
func TestRootGivesADirectoryToTheDaemon(t *testing.T) {
	t.Parallel()
	needsRoot(t)
	for _, mode := range []os.FileMode{0o770, 0o777 | os.ModeSticky} {
		t.Run(mode.String(), func(t *testing.T) {
			d := place(t, "", "")
			harness.Must(t, errors.Join(os.Mkdir(d.data, 0o700), os.Chown(d.Dir, nobody, nobody),
				os.Chown(d.data, 0, nobody), os.Chmod(d.data, mode)))
			d.User = nobody
			d.Start()
		})
	}
}

// unreadable is the exit code after which systemd does not start the daemon again.
const unreadable = 66

// TestDamageIsNamedWithTheCommandThatRepairs: after that command the daemon starts. When root runs
// it, the files still belong to the daemon's user.
func TestDamageIsNamedWithTheCommandThatRepairs(t *testing.T) {
	t.Parallel()
	d := place(t, "", "")
	if os.Geteuid() == 0 {
		d.User = nobody
		harness.Must(t, os.Chown(d.Dir, nobody, nobody))
	}
	d.Start()
	for i := range 3 {
		d.Ask("kv.set", "key", fmt.Sprint(i), "value", "v")
	}
	d.Kill()
	segment := filepath.Join(d.data, "journal-0000000000000001")
	b, err := os.ReadFile(segment)
	harness.Must(t, err)
	b[60] ^= 1 // in the first record
	harness.Must(t, os.WriteFile(segment, b, 0o600))
	expect(t, d.EndsWith(unreadable), segment, "offset ", "corrupt", "coatcheck journal repair "+d.data)
	out, err := exec.Command(harness.Program, "journal", "repair", d.data).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	d.Start()
}
