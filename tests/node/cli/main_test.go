// Package cli tests the output and exit codes of the CLI against a real daemon.
package cli

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

func TestMain(m *testing.M) {
	if os.Getenv("COATCHECK_TEST_CHILD") != "" {
		runChild()
		return
	}
	// Ignored signals (from nohup or a background job) are inherited across exec, whereas caught
	// signals are reset. Catch them so that child processes get the default disposition.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT)
	os.Exit(harness.Main(m))
}

// runChild is the helper process for lock run tests. It prints "ready" and its PID, then the number
// of each signal it receives, and exits when its standard input closes.
func runChild() {
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT,
		syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGWINCH)
	eof := make(chan struct{})
	go func() {
		defer close(eof)
		bufio.NewReader(os.Stdin).ReadString(0)
	}()
	fmt.Println("ready", os.Getpid())
	for {
		select {
		case s := <-signals:
			fmt.Println("signal", int(s.(syscall.Signal)))
		case <-eof:
			return
		}
	}
}

// childCommand returns the command line that re-executes the test binary as runChild.
func childCommand(t *testing.T) []string {
	t.Helper()
	path, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return []string{"env", "COATCHECK_TEST_CHILD=1", path}
}

// shell runs CLI commands against a daemon, in the daemon's directory.
type shell struct {
	*harness.Daemon
	t *testing.T
}

// newShell marks the test as parallel and starts a daemon with the given TOML lines.
func newShell(t *testing.T, settings ...string) *shell {
	t.Helper()
	t.Parallel()
	return &shell{harness.StartDaemon(t, strings.Join(settings, "\n")), t}
}

// env returns a clean environment that selects the test daemon and has coatcheck on its PATH.
func (sh *shell) env() []string {
	return append(harness.Environment(), "COATCHECK_SOCKET="+sh.Socket(), "PATH="+harness.Dir+":"+os.Getenv("PATH"))
}

type result struct {
	out, err string
	code     int
}

func (r result) String() string { return fmt.Sprintf("exit %d, out %q, err %q", r.code, r.out, r.err) }

func (sh *shell) command(args ...string) *exec.Cmd {
	cmd := exec.Command(harness.Binary, args...)
	cmd.Env, cmd.Dir = sh.env(), sh.Dir
	return cmd
}

// run runs coatcheck to completion.
func (sh *shell) run(args ...string) result {
	sh.t.Helper()
	return sh.runCommand(sh.command(args...))
}

// runWithInput is like run, with the given standard input.
func (sh *shell) runWithInput(input string, args ...string) result {
	sh.t.Helper()
	cmd := sh.command(args...)
	cmd.Stdin = strings.NewReader(input)
	return sh.runCommand(cmd)
}

// bash runs a line of bash, with coatcheck on its PATH.
func (sh *shell) bash(line string) result {
	sh.t.Helper()
	cmd := exec.Command("bash", "-c", line)
	cmd.Env, cmd.Dir = sh.env(), sh.Dir
	return sh.runCommand(cmd)
}

func (sh *shell) runCommand(cmd *exec.Cmd) result {
	sh.t.Helper()
	var out, errOut bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errOut
	if err := cmd.Start(); err != nil {
		sh.t.Fatal(err)
	}
	stop := time.AfterFunc(waitTimeout, func() { cmd.Process.Kill() })
	defer stop.Stop()
	if err := cmd.Wait(); err != nil && cmd.ProcessState == nil {
		sh.t.Fatal(err)
	}
	return result{out.String(), errOut.String(), cmd.ProcessState.ExitCode()}
}

// expect fails the test unless the command exits with this code and prints exactly this output.
func (sh *shell) expect(code int, out string, args ...string) result {
	sh.t.Helper()
	r := sh.run(args...)
	sh.check(r, code, out, args)
	return r
}

func (sh *shell) check(r result, code int, out string, name any) {
	sh.t.Helper()
	if r.code != code || r.out != out {
		sh.t.Fatalf("%v: %s; want exit %d, out %q", name, r, code, out)
	}
}

// waitTimeout bounds every wait in this package.
const waitTimeout = harness.Timeout

func eventually(t *testing.T, name string, condition func() (ok bool, state string)) {
	t.Helper()
	harness.Eventually(t, waitTimeout, name, condition)
}

// process is a command running in the background.
type process struct {
	t     *testing.T
	cmd   *exec.Cmd
	in    interface{ Close() error }
	lines chan string // standard output; closed at EOF
	err   harness.Buffer
}

// startCLI starts coatcheck in the background.
func (sh *shell) startCLI(args ...string) *process { return sh.startCommand(sh.command(args...)) }

func (sh *shell) startCommand(cmd *exec.Cmd) *process {
	sh.t.Helper()
	s := &process{t: sh.t, cmd: cmd, lines: make(chan string, 1024)}
	in, err := cmd.StdinPipe()
	if err != nil {
		sh.t.Fatal(err)
	}
	s.in = in
	out, w, err := os.Pipe() // Wait would close a StdoutPipe before it is drained
	if err != nil {
		sh.t.Fatal(err)
	}
	cmd.Stdout, cmd.Stderr = w, &s.err
	if err := cmd.Start(); err != nil {
		sh.t.Fatal(err)
	}
	w.Close()
	go func() {
		defer close(s.lines)
		defer out.Close()
		for scanner := bufio.NewScanner(out); scanner.Scan(); {
			s.lines <- scanner.Text()
		}
	}()
	sh.t.Cleanup(func() {
		s.in.Close()
		cmd.Process.Kill()
		cmd.Wait()
	})
	return s
}

// readLine returns the next line of the output.
func (s *process) readLine() string {
	s.t.Helper()
	select {
	case line, ok := <-s.lines:
		if !ok {
			s.t.Fatalf("%v: unexpected EOF; stderr: %s", s.cmd.Args, s.err.String())
		}
		return line
	case <-time.After(waitTimeout):
		s.t.Fatalf("%v: timed out waiting for output; stderr: %s", s.cmd.Args, s.err.String())
		return ""
	}
}

// expect fails the test unless the next line of output equals line.
func (s *process) expect(line string) {
	s.t.Helper()
	if got := s.readLine(); got != line {
		s.t.Fatalf("%v printed %q, want %q", s.cmd.Args, got, line)
	}
}

// expectEOF fails the test if there is any more output.
func (s *process) expectEOF() {
	s.t.Helper()
	select {
	case line, more := <-s.lines:
		if more {
			s.t.Fatalf("%v printed %q, want EOF", s.cmd.Args, line)
		}
	case <-time.After(waitTimeout):
		s.t.Fatalf("%v: timed out waiting for EOF", s.cmd.Args)
	}
}

func (s *process) signal(sig syscall.Signal) {
	s.t.Helper()
	if err := s.cmd.Process.Signal(sig); err != nil {
		s.t.Fatal(err)
	}
}

// wait returns the exit code, or -1 if the process was killed by a signal.
func (s *process) wait() int {
	s.t.Helper()
	stop := time.AfterFunc(waitTimeout, func() { s.cmd.Process.Kill() })
	defer stop.Stop()
	err := s.cmd.Wait()
	if _, exited := errors.AsType[*exec.ExitError](err); err != nil && !exited {
		s.t.Fatal(err)
	}
	return s.cmd.ProcessState.ExitCode()
}
