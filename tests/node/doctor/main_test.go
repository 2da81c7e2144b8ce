// Package doctor tests `coatcheck doctor` against real daemons and php-fpm pools.
package doctor

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// password appears in the pools' settings, and must never appear in the output or php-fpm's log.
const password = "hunter2secret"

// nobody is the UID and GID of a user outside the socket's group.
const nobody = 65534

type finding struct{ Check, Subject, Status, Message, Fix string }

type report struct {
	Status   string
	Findings []finding

	t    *testing.T
	code int
}

func doctorCommand(d *harness.Daemon, pid int, args ...string) *exec.Cmd {
	return exec.Command(harness.Binary, append([]string{"doctor", "--socket", d.Socket(), "--fpm-pid", strconv.Itoa(pid)}, args...)...)
}

// runDoctor checks a daemon and the php-fpm master with the given PID.
func runDoctor(t *testing.T, d *harness.Daemon, pid int, args ...string) report {
	t.Helper()
	return runCommand(t, doctorCommand(d, pid, append(args, "--json")...))
}

// runCommand parses a report, and asserts what must hold for all of them.
func runCommand(t *testing.T, cmd *exec.Cmd) report {
	t.Helper()
	output, _ := cmd.CombinedOutput()
	r := report{t: t, code: cmd.ProcessState.ExitCode()}
	if err := json.Unmarshal(output, &r); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	if strings.Contains(string(output), password) {
		t.Errorf("the report contains a password: %s", output)
	}
	if want := map[string]int{"ok": 0, "failed": 3, "warning": 4, "skipped": 5}[r.Status]; r.code != want {
		t.Errorf("status %s has exit code %d, want %d", r.Status, r.code, want)
	}
	for _, f := range r.Findings {
		if (f.Fix == "") != (f.Status == "ok") {
			t.Errorf("a finding needs a fix unless it is ok: %+v", f)
		}
	}
	return r
}

// expect asserts that there is a finding whose message or fix contains text.
func (r report) expect(subject, check, status, text string) {
	r.t.Helper()
	var candidates []finding
	for _, f := range r.Findings {
		if !strings.HasPrefix(f.Subject+" ", subject+" ") {
			continue
		}
		if f.Check == check && f.Status == status && strings.Contains(f.Message+"\n"+f.Fix, text) {
			return
		}
		candidates = append(candidates, f)
	}
	r.t.Errorf("%s: want %s %s with %q, got %+v", subject, check, status, text, candidates)
}

func (r report) expectStatus(status string) {
	r.t.Helper()
	if r.Status != status {
		r.t.Errorf("status is %s, want %s: %+v", r.Status, status, r.Findings)
	}
}

func runAsNobody(cmd *exec.Cmd) *exec.Cmd {
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	return cmd
}

// poolSection returns the configuration of an additional pool.
func poolSection(name, user string, lines ...string) string {
	return fmt.Sprintf("[%s]\nlisten=DIR/%[1]s.sock\nuser=%s\npm=ondemand\npm.max_children=1\n%s", name, user, strings.Join(lines, "\n"))
}

// startPools starts php-fpm with the healthy pool "test" and the given sections.
func startPools(t *testing.T, d *harness.Daemon, sections ...string) *harness.Pool {
	t.Helper()
	return harness.StartPool(t, harness.NewDir(t), harness.PoolConfig{
		Workers: 1, Ini: append(d.SessionIni(), `session.save_path=""`), Conf: sections,
	})
}

// expectNoProbeFiles asserts that no probe remains in a directory.
func expectNoProbeFiles(t *testing.T, directory string) {
	t.Helper()
	if files, err := filepath.Glob(directory + "/coatcheck-doctor-*"); err != nil || len(files) > 0 {
		t.Errorf("the probe left files behind: %v %v", files, err)
	}
}
