// Package doctor tests `coatcheck doctor` against real daemons and php-fpm pools.
package doctor

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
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

// pools is a php-fpm, and the arguments that name its pools.
type pools struct {
	*harness.Pool
	args []string
}

func doctorCommand(d *harness.Daemon, fpm pools, args ...string) *exec.Cmd {
	return exec.Command(harness.Binary, slices.Concat([]string{"doctor", "--socket", d.Socket()}, fpm.args, args)...)
}

// runDoctor checks a daemon and the pools of fpm.
func runDoctor(t *testing.T, d *harness.Daemon, fpm pools, args ...string) report {
	t.Helper()
	return runCommand(t, doctorCommand(d, fpm, append(args, "--json")...))
}

// socketAddress matches the address of a pool, which reports abbreviate to the name of its socket.
var socketAddress = regexp.MustCompile(`pool unix:\S*/([\w-]+)\.sock`)

// runCommand parses a report, and asserts what must hold for all of them.
func runCommand(t *testing.T, cmd *exec.Cmd) report {
	t.Helper()
	output, _ := cmd.CombinedOutput()
	r := report{t: t, code: cmd.ProcessState.ExitCode()}
	if err := json.Unmarshal(socketAddress.ReplaceAll(output, []byte("pool $1")), &r); err != nil {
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
	return fmt.Sprintf("[%s]\nlisten=DIR/%[1]s.sock\nuser=%s\nlisten.owner=%[2]s\npm=ondemand\npm.max_children=1\n%s", name, user, strings.Join(lines, "\n"))
}

var sectionPattern = regexp.MustCompile(`listen=(.*)\nuser=(.*)`)

// startPools starts php-fpm with the healthy pool "fpm" and the given sections.
func startPools(t *testing.T, d *harness.Daemon, sections ...string) pools {
	t.Helper()
	return startFPM(t, harness.NewDir(t), append(d.SessionIni(), `session.save_path=""`), sections...)
}

func startFPM(t *testing.T, dir string, ini []string, conf ...string) pools {
	t.Helper()
	conf = append([]string{"listen.owner=" + harness.WorkerName(t)}, conf...)
	fpm := pools{
		Pool: harness.StartPool(t, dir, harness.PoolConfig{Workers: 1, Ini: ini, Conf: conf}),
		args: []string{"--pool", "unix:" + dir + "/fpm.sock=" + harness.WorkerName(t)},
	}
	for _, match := range sectionPattern.FindAllStringSubmatch(strings.Join(conf, "\n"), -1) {
		fpm.args = append(fpm.args, "--pool", strings.Replace(match[1], "DIR", "unix:"+dir, 1)+"="+match[2])
	}
	return fpm
}

// expectNoProbeFiles asserts that no probe remains in a directory.
func expectNoProbeFiles(t *testing.T, directory string) {
	t.Helper()
	if files, err := filepath.Glob(directory + "/coatcheck-doctor-*"); err != nil || len(files) > 0 {
		t.Errorf("the probe left files behind: %v %v", files, err)
	}
}
