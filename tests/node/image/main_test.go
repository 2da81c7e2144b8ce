// Package image runs the commands in a file system like that of the daemon's container image: without
// /tmp, a shell, a writable home directory or an account for PHP's user.
package image

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

const (
	imageUID    = 10001
	unlistedUID = 54321
)

// container is a root file system in which only the volumes are writable.
type container struct {
	t    *testing.T
	root string
	uid  int
}

func newContainer(t *testing.T, uid int) *container {
	t.Helper()
	harness.SkipAgentRun(t, "the test starts its own daemon")
	check.RequireRoot(t, "change the root directory")
	if output, err := exec.Command("unshare", "--mount", "true").CombinedOutput(); err != nil {
		check.SkipUnlessCI(t, "cannot create a mount namespace: "+string(output))
	}
	c := &container{t: t, root: harness.NewDir(t), uid: uid}
	for _, dir := range []string{"etc", "pool", "run/coatcheck", "var/lib/coatcheck"} {
		harness.Must(t, os.MkdirAll(c.path(dir), 0o755))
	}
	harness.Must(t, os.Chown(c.path("run/coatcheck"), uid, uid))
	harness.Must(t, os.Chown(c.path("var/lib/coatcheck"), uid, uid))
	harness.Must(t, os.WriteFile(c.path("etc/passwd"), []byte("coatcheck:x:10001:10001::/:/\n"), 0o644))
	harness.Must(t, os.WriteFile(c.path("etc/group"), []byte("coatcheck:x:10001:\n"), 0o644))
	harness.Must(t, os.Link(harness.Binary, c.path("coatcheck")))
	return c
}

func (c *container) path(name string) string { return filepath.Join(c.root, name) }

// enterScript also mounts the libraries, which a build with the race detector needs.
const enterScript = `for dir in /proc /dev /lib*; do mkdir -p ".$dir"; mount --rbind "$dir" ".$dir"; done
exec chroot --userspec="+$0:+$0" . /coatcheck "$@"`

func (c *container) command(args ...string) *exec.Cmd {
	cmd := exec.Command("unshare", "--mount", "sh", "-ec", enterScript, strconv.Itoa(c.uid))
	cmd.Args = append(cmd.Args, args...)
	cmd.Dir = c.root
	cmd.Env = []string{
		"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/", "COATCHECK_DATA=/var/lib/coatcheck/data", "XDG_STATE_HOME=/var/lib/coatcheck/state",
	}
	return cmd
}

// expect runs a command, checks its exit code and that its output contains text, and returns the output.
func (c *container) expect(code int, text string, args ...string) string {
	c.t.Helper()
	cmd := c.command(args...)
	output, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != code || !strings.Contains(string(output), text) {
		c.t.Errorf("%q: got %v, want exit code %d and %q in:\n%s", args, err, code, text, output)
	}
	return string(output)
}

func (c *container) startDaemon(env ...string) *harness.Process {
	c.t.Helper()
	cmd := c.command("serve", "--admin", "unix:/run/coatcheck/admin")
	cmd.Env = append(cmd.Env, "COATCHECK_SOCKET_MODE=0666")
	cmd.Env = append(cmd.Env, env...)
	daemon := harness.StartProcess(c.t, filepath.Join(harness.NewDir(c.t), "log"), cmd)
	harness.Eventually(c.t, harness.Timeout, "the daemon serves requests", func() (bool, string) {
		return c.command("sessions").Run() == nil, daemon.Log()
	})
	return daemon
}

// startPool starts php-fpm with a read-only mount of the socket's directory. The container reaches
// it at /pool/fpm.sock.
func (c *container) startPool(conf ...string) *harness.Pool {
	c.t.Helper()
	const script = `mount -t tmpfs tmpfs /run; mkdir /run/coatcheck; mount --bind -o ro "$0" /run/coatcheck; exec "$@"`
	pool := harness.StartPool(c.t, c.path("pool"), harness.PoolConfig{
		Ini: []string{
			"extension=" + harness.Extension, "session.save_handler=coatcheck", `session.save_path=""`,
			"auto_prepend_file=" + filepath.Join(harness.Scripts, "prepend.php"), "output_buffering=On",
		},
		Conf:    conf,
		Wrapper: []string{"unshare", "--mount", "sh", "-ec", script, c.path("run/coatcheck")},
	})
	harness.Must(c.t, os.Chmod(c.path("pool/fpm.sock"), 0o666))
	return pool
}
