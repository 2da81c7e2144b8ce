// Package harness starts what the end-to-end tests need: the built daemon, php-fpm with a web
// server, and Redis. It has clients for them, and one way to wait for a condition.
//
//	func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }
//
//	func TestAValueSurvivesAKill(t *testing.T) {
//		d := harness.StartDaemon(t, "data = 'DIR/data'")
//		d.Dial("s").Ask("kv.set", "key", "k", "value", "v")
//		d.Kill()
//		d.Start()
//		d.Dial("s").Ask("kv.get", "key", "k")
//	}
//
// Everything that a test starts ends with the test. If the test fails, it prints the ends of the
// logs. A daemon that crashes fails its test.
//
// COATCHECK_TEST_RACE=1 builds the daemon with the race detector.
package harness

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// These are set by Main.
var (
	Root      string     // the checkout
	Dir       string     // has all files that the tests make; every user can read it
	Program   string     // the built daemon, which is also the operator's command
	Extension string     // a copy of the PHP extension; empty: it is not built
	Scripts   string     // a copy of tests/php
	Worker    *user.User // runs php-fpm's workers; nil: the user that runs the tests
)

// Main builds the daemon, runs the tests and removes their files.
func Main(m *testing.M) int {
	defer func() { os.RemoveAll(Dir) }()
	if err := prepare(); err != nil {
		fmt.Fprintln(os.Stderr, "prepare the tests:", err)
		return 1
	}
	// Tests mostly wait, so more of them than there are processors run at the same time.
	flag.Set("test.parallel", "4")
	return m.Run()
}

func prepare() (err error) {
	if Root, err = filepath.Abs("../.."); err != nil {
		return err
	}
	if Dir, err = os.MkdirTemp("", "coatcheck-test."); err != nil {
		return err
	}
	if os.Getuid() == 0 { // root could open any socket
		if Worker, err = user.Lookup("www-data"); err != nil {
			if Worker, err = user.Lookup("nobody"); err != nil {
				return fmt.Errorf("root runs the tests, and php-fpm's workers need another user: %w", err)
			}
		}
	}
	Program, Scripts = filepath.Join(Dir, "coatcheck"), filepath.Join(Dir, "php")
	return errors.Join(
		os.Chmod(Dir, 0o755), os.CopyFS(Scripts, os.DirFS(filepath.Join(Root, "tests/php"))), copyExtension(), build(),
	)
}

// copyExtension copies the extension, so that a new build does not disturb running tests.
func copyExtension() error {
	built, err := os.ReadFile(filepath.Join(Root, "phpext-shim/modules/coatcheck.so"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	Extension = filepath.Join(Dir, "coatcheck.so")
	return errors.Join(err, os.WriteFile(Extension, built, 0o644))
}

// build uses the same flags for the compiler as `make build`, so that only the linker has work.
func build() error {
	args, cgo := []string{"build", "-trimpath", "-ldflags=-s", "-o", Program}, "CGO_ENABLED=0"
	if os.Getenv("COATCHECK_TEST_RACE") != "" {
		args, cgo = append(args, "-race"), "CGO_ENABLED=1"
	}
	cmd := exec.Command("go", append(args, "./sidecar/cmd/coatcheck")...)
	cmd.Dir, cmd.Env = Root, append(os.Environ(), cgo)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build the daemon: %w\n%s", err, out)
	}
	return nil
}

// Missing skips a test that needs something. In CI it fails the test instead.
func Missing(t testing.TB, what string) {
	t.Helper()
	if os.Getenv("CI") != "" {
		t.Fatal(what)
	}
	t.Skip(what)
}

// Find returns the path of the first of these programs that is installed. It skips the test if
// there is none.
func Find(t testing.TB, names ...string) string {
	t.Helper()
	for _, name := range names {
		for _, dir := range []string{"", "/usr/sbin/", "/usr/local/sbin/"} {
			if path, err := exec.LookPath(dir + name); err == nil {
				return path
			}
		}
	}
	Missing(t, names[0]+" is not installed: run tools/install.sh test")
	return ""
}

// NewDir makes a directory that every user can read. It is removed after the test. Its path is
// short enough for sockets, which that of t.TempDir may not be.
func NewDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp(Dir, "")
	Must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	Must(t, os.Chmod(dir, 0o755))
	return dir
}

// GiveToWorkers makes a directory, unless it exists, into which php-fpm's workers may write.
func GiveToWorkers(t testing.TB, dir string) {
	t.Helper()
	Must(t, os.MkdirAll(dir, 0o755))
	if Worker != nil {
		uid, uidErr := strconv.Atoi(Worker.Uid)
		gid, gidErr := strconv.Atoi(Worker.Gid)
		Must(t, errors.Join(uidErr, gidErr, os.Chown(dir, uid, gid)))
	}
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

// Must fails the test if there is an error.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Environment returns the environment of the tests without the settings of a daemon.
func Environment() []string {
	var env []string
	for _, variable := range os.Environ() {
		if !strings.HasPrefix(variable, "COATCHECK_") && !strings.HasPrefix(variable, "NOTIFY_SOCKET=") {
			env = append(env, variable)
		}
	}
	return env
}
