// Package privileged attacks the commands that root runs. Every attack is carried out by a process of
// an unprivileged user.
package privileged

import (
	"context"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// The attacker, who runs a site.
const (
	attacker    = "nobody"
	attackerUID = 65534
)

// host has a daemon that every user can reach, and a directory of the attacker.
type host struct {
	*harness.Daemon
	t    *testing.T
	site string
}

func newHost(t *testing.T) *host {
	t.Helper()
	t.Parallel()
	check.RequireRoot(t, "attack root as another user")
	h := &host{Daemon: harness.StartDaemon(t, "socket_mode = '0666'"), t: t, site: harness.NewDir(t)}
	harness.Must(t, os.Chown(h.site, attackerUID, attackerUID))
	return h
}

func (h *host) environment() []string {
	return append(harness.Environment(), "COATCHECK_SOCKET="+h.Socket(), "XDG_STATE_HOME="+h.Path("state"), "PATH="+harness.Dir+":"+os.Getenv("PATH"))
}

// attackerCommand returns a bash script that runs as the attacker, in the site's directory.
func (h *host) attackerCommand(script string, args ...string) *exec.Cmd {
	uid := strconv.Itoa(attackerUID)
	cmd := exec.Command("setpriv", "--reuid="+uid, "--regid="+uid, "--clear-groups", "--pdeathsig=keep", "bash", "-ec", script, "attack")
	cmd.Args = append(cmd.Args, args...)
	cmd.Dir = h.site
	cmd.Env = h.environment()
	return cmd
}

func (h *host) attack(script string, args ...string) {
	h.t.Helper()
	if output, err := h.attackerCommand(script, args...).CombinedOutput(); err != nil {
		h.t.Fatalf("%s: %v: %s", script, err, output)
	}
}

// startAttack runs a script in the background, and waits until it has created the file ready.
func (h *host) startAttack(ready, script string, args ...string) {
	h.t.Helper()
	process := harness.StartProcess(h.t, h.Path("attack.log"), h.attackerCommand(script, args...))
	harness.Eventually(h.t, harness.Timeout, ready+" exists", func() (bool, string) {
		_, err := os.Lstat(ready)
		return err == nil, process.Log()
	})
}

// storeSession stores a session of the attacker, without a prefix.
func (h *host) storeSession() {
	h.t.Helper()
	h.attack("mkdir seed; echo -n '* * * * * root id' >seed/sess_abc; coatcheck import --once --user nobody --state-dir seed/state --save-path '' seed")
}

type result struct {
	output    string
	code      int
	peakBytes int64
}

// command returns a coatcheck command of root, which is killed if it hangs.
func (h *host) command(args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(h.t.Context(), harness.Timeout)
	h.t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, harness.Binary, args...)
	cmd.Env = h.environment()
	return cmd
}

func (h *host) run(args ...string) result {
	h.t.Helper()
	cmd := h.command(args...)
	output, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		h.t.Fatal(err)
	}
	peakKiB := cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss
	return result{output: string(output), code: cmd.ProcessState.ExitCode(), peakBytes: peakKiB << 10}
}

func (h *host) expect(code int, text string, args ...string) result {
	h.t.Helper()
	r := h.run(args...)
	if r.code != code || !strings.Contains(r.output, text) {
		h.t.Errorf("%q: got exit code %d and %.600q, want %d and %q", args, r.code, r.output, code, text)
	}
	return r
}

func expectEntries(t *testing.T, dir string, want int) {
	t.Helper()
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != want {
		t.Errorf("%s has the entries %v (%v), want %d", dir, entries, err, want)
	}
}
