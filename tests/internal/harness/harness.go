// Package harness runs the processes that system tests need (the daemon, php-fpm, web servers,
// Redis and MariaDB) and provides clients for them.
//
//	func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }
//
//	func TestValue_SurvivesKill(t *testing.T) {
//		d := harness.StartDaemon(t, "data = 'DIR/data'")
//		d.Dial("s").MustCall("kv.set", "key", "k", "value", "v")
//		d.Kill()
//		d.Start()
//		d.Dial("s").MustCall("kv.get", "key", "k")
//	}
//
// Processes are stopped during test cleanup, and their log tails are printed if the test failed. A
// daemon crash fails the test.
//
// COATCHECK_TEST_AGENT=1 runs the same test through an agent of three servers; see [NewDaemon].
// COATCHECK_TEST_RACE=1 builds the daemon with the race detector. MODULES_DIR selects another build
// of the extension, and COATCHECK_TEST_DAEMON a daemon that is already built.
package harness

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// These are set by Main.
var (
	Root      string     // repository root
	Dir       string     // world-readable parent of all temporary files
	Binary    string     // path of the coatcheck binary
	Extension string     // path of a copy of the PHP extension; empty if it is not built
	Scripts   string     // a copy of tests/internal/scripts
	Worker    *user.User // user of php-fpm workers; nil means the current user
)

// Main builds the daemon, runs the tests and removes their files.
func Main(m *testing.M) int {
	defer func() { os.RemoveAll(Dir) }()
	if err := setUp(); err != nil {
		fmt.Fprintln(os.Stderr, "set up tests:", err)
		return 1
	}
	// Tests mostly wait, so parallelism can exceed the number of CPUs.
	if err := flag.Set("test.parallel", "4"); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return m.Run()
}

func setUp() (err error) {
	if Root, err = check.FindRoot(); err != nil {
		return err
	}
	if Dir, err = os.MkdirTemp("", "coatcheck-test."); err != nil {
		return err
	}
	if os.Getuid() == 0 { // workers running as root would bypass socket permissions
		if Worker, err = user.Lookup("www-data"); err != nil {
			if Worker, err = user.Lookup("nobody"); err != nil {
				return fmt.Errorf("look up an unprivileged user for php-fpm workers: %w", err)
			}
		}
	}
	Binary, Scripts = filepath.Join(Dir, "coatcheck"), filepath.Join(Dir, "php")
	return errors.Join(
		os.Chmod(Dir, 0o755), os.CopyFS(Scripts, os.DirFS(filepath.Join(Root, "tests/internal/scripts"))), copyExtension(), buildDaemon(),
	)
}

// copyExtension copies the extension, so that a rebuild does not affect running tests.
func copyExtension() error {
	modules := cmp.Or(os.Getenv("MODULES_DIR"), filepath.Join(Root, "phpext-shim/modules"))
	content, err := os.ReadFile(filepath.Join(modules, "coatcheck.so"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	Extension = filepath.Join(Dir, "coatcheck.so")
	return errors.Join(err, os.WriteFile(Extension, content, 0o644))
}

// buildDaemon uses the compiler flags of `make build` in order to share its build cache.
func buildDaemon() error {
	args, cgo := []string{"build", "-trimpath", "-ldflags=-s", "-o", Binary}, "CGO_ENABLED=0"
	if os.Getenv("COATCHECK_TEST_RACE") != "" {
		args = append(args, "-race")
		cgo = "CGO_ENABLED=1"
	} else if built := os.Getenv("COATCHECK_TEST_DAEMON"); built != "" {
		// Other users run the daemon too, and may have no access to the checkout.
		if out, err := exec.Command("install", "-m", "755", built, Binary).CombinedOutput(); err != nil {
			return fmt.Errorf("copy the daemon from %s: %w\n%s", built, err, out)
		}
		return nil
	}
	cmd := exec.Command("go", append(args, "./sidecar/cmd/coatcheck")...)
	cmd.Dir = Root
	cmd.Env = append(os.Environ(), cgo)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build the daemon: %w\n%s", err, out)
	}
	return nil
}

// NewDir creates a world-readable temporary directory. Unlike with t.TempDir, its path is always
// short enough for Unix sockets.
func NewDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp(Dir, "")
	Must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	Must(t, os.Chmod(dir, 0o755))
	return dir
}

// MkdirForWorkers creates dir if necessary and makes it writable by php-fpm workers.
func MkdirForWorkers(t testing.TB, dir string) {
	t.Helper()
	Must(t, os.MkdirAll(dir, 0o755))
	if worker := WorkerCredential(t); worker != nil {
		Must(t, os.Chown(dir, int(worker.Uid), int(worker.Gid)))
	}
}

// WorkerCredential returns the user that runs php-fpm's workers, or nil if that is the current one.
func WorkerCredential(t testing.TB) *syscall.Credential {
	t.Helper()
	if Worker == nil {
		return nil
	}
	var worker syscall.Credential
	_, err := fmt.Sscan(Worker.Uid+" "+Worker.Gid, &worker.Uid, &worker.Gid)
	Must(t, err)
	return &worker
}

// AsWorker makes cmd run as the user of php-fpm's workers, and returns it.
func AsWorker(t testing.TB, cmd *exec.Cmd) *exec.Cmd {
	t.Helper()
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: WorkerCredential(t)}
	return cmd
}

// WorkerName returns the name of the user that runs php-fpm's workers and owns their sessions.
func WorkerName(t testing.TB) string {
	t.Helper()
	if Worker != nil {
		return Worker.Username
	}
	current, err := user.Current()
	Must(t, err)
	return current.Username
}

// Must fails the test immediately if err is not nil.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Environment returns the process environment without variables that configure the daemon.
func Environment() []string {
	var env []string
	for _, variable := range os.Environ() {
		if !strings.HasPrefix(variable, "COATCHECK_") && !strings.HasPrefix(variable, "NOTIFY_SOCKET=") {
			env = append(env, variable)
		}
	}
	return append(env, "XDG_STATE_HOME="+filepath.Join(Dir, "state"))
}
