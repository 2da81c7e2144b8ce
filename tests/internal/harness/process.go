package harness

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// Timeouts are generous because a loaded machine can stall any process for seconds.
const (
	// Timeout bounds the wait for anything that must happen eventually.
	Timeout = 60 * time.Second
	// HalfLease bounds operations that must not wait for lease expiry. It is half the default
	// lease.
	HalfLease = 15 * time.Second
)

// Eventually polls condition until it succeeds. On timeout it fails the test and reports the last
// state that condition returned.
func Eventually(t testing.TB, timeout time.Duration, what string, condition func() (ok bool, state string)) {
	t.Helper()
	// Back off, so that polling does not add significant load.
	const maxInterval = 20 * time.Millisecond
	deadline := time.Now().Add(timeout)
	for interval := time.Millisecond; ; interval = min(interval*5/4, maxInterval) {
		ok, state := condition()
		if ok {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("timed out after %s waiting until %s; last state: %s", timeout, what, state)
		}
		<-time.After(interval)
	}
}

// Process is a child process whose output is appended to a log file.
type Process struct {
	cmd    *exec.Cmd
	log    string
	exited chan struct{} // closed when the process exits
}

// Run starts a program. The caller must stop it.
func Run(log string, cmd *exec.Cmd) (*Process, error) {
	out, err := os.OpenFile(log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, err
	}
	defer out.Close()
	cmd.Stdout, cmd.Stderr = out, out
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	// Leave no orphans if the test binary is killed.
	cmd.SysProcAttr.Pdeathsig = cmp.Or(cmd.SysProcAttr.Pdeathsig, syscall.SIGKILL)
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", cmd.Path, err)
	}
	p := &Process{cmd: cmd, log: log, exited: make(chan struct{})}
	go func() {
		_ = cmd.Wait() // its exit code is in cmd.ProcessState
		close(p.exited)
	}()
	return p, nil
}

// StartProcess starts a program, which is stopped after the test.
func StartProcess(t testing.TB, log string, cmd *exec.Cmd) *Process {
	t.Helper()
	p, err := Run(log, cmd)
	Must(t, err)
	t.Cleanup(func() {
		p.Stop()
		if t.Failed() {
			t.Logf("tail of %s:\n%s", log, p.Tail())
		}
	})
	return p
}

// PID returns the process ID.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// ReadMemoryStat returns a field of /proc/PID/status, such as VmRSS, in bytes.
func (p *Process) ReadMemoryStat(t testing.TB, field string) int64 {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.PID()))
	m := regexp.MustCompile(field + `:\s+(\d+) kB`).FindSubmatch(status)
	if err != nil || m == nil {
		t.Fatalf("read %s of process %d: %v", field, p.PID(), err)
	}
	kib, _ := strconv.ParseInt(string(m[1]), 10, 64)
	return kib << 10
}

// Running reports whether the process has started and not yet exited.
func (p *Process) Running() bool {
	if p == nil {
		return false
	}
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// ExitState returns the exit status and resource usage. The process must have exited.
func (p *Process) ExitState() *os.ProcessState { return p.cmd.ProcessState }

// Signal sends a signal. It is a no-op if the process has exited.
func (p *Process) Signal(s syscall.Signal) {
	if err := p.cmd.Process.Signal(s); err != nil && !errors.Is(err, os.ErrProcessDone) {
		panic(err) // a child process can always be signalled
	}
}

// Wait waits for the process to exit. On timeout it kills the process, along with the process group that
// it leads, and returns -1, false.
func (p *Process) Wait() (code int, exited bool) {
	select {
	case <-p.exited:
		return p.cmd.ProcessState.ExitCode(), true
	case <-time.After(Timeout):
		// The workers of a hung php-fpm would outlive it, and starve later tests. Other programs lead no group.
		_ = syscall.Kill(-p.PID(), syscall.SIGKILL)
		p.Kill()
		return -1, false
	}
}

// Stop sends SIGTERM, resumes the process if it is paused, and calls Wait.
func (p *Process) Stop() (code int, exited bool) {
	p.Signal(syscall.SIGTERM)
	p.Signal(syscall.SIGCONT)
	return p.Wait()
}

// Kill sends SIGKILL and waits for the process to exit.
func (p *Process) Kill() {
	p.Signal(syscall.SIGKILL)
	<-p.exited
}

// Pause sends SIGSTOP and waits until all threads have stopped.
func (p *Process) Pause(t testing.TB) {
	t.Helper()
	p.Signal(syscall.SIGSTOP)
	Eventually(t, Timeout, "the process has stopped", func() (bool, string) {
		threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", p.PID()))
		if err != nil || len(threads) == 0 {
			t.Fatalf("process %d has no threads: %v", p.PID(), err)
		}
		for _, thread := range threads {
			status, err := os.ReadFile(thread)
			if err != nil || !strings.Contains(string(status), "State:\tT") {
				return false, fmt.Sprintf("%s %v", status, err)
			}
		}
		return true, ""
	})
}

// Resume continues a paused process.
func (p *Process) Resume() { p.Signal(syscall.SIGCONT) }

// Children returns the PIDs of the direct children, such as php-fpm's workers.
func (p *Process) Children(t testing.TB) (pids []int) {
	t.Helper()
	content, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", p.PID()))
	Must(t, err)
	for field := range strings.FieldsSeq(string(content)) {
		pid, err := strconv.Atoi(field)
		Must(t, err)
		pids = append(pids, pid)
	}
	return pids
}

// fileLockWaiter captures the position of the lock in /proc/locks, the waiter's PID, and the file.
var fileLockWaiter = regexp.MustCompile(`(\d+): +-> FLOCK +ADVISORY +WRITE (\d+) (\S+)`)

// FileLockWaiters returns the PID of each thread that is blocked on an exclusive flock, as PHP is
// while it waits for a session file. Threads of one process have the same PID.
func FileLockWaiters(t testing.TB) (pids []int) {
	t.Helper()
	locks, err := os.ReadFile("/proc/locks")
	Must(t, err)
	// The kernel prints a lock and its waiters atomically, but repeats them at a later position if
	// other locks are taken between two reads.
	firstPositions := map[string]string{}
	for _, match := range fileLockWaiter.FindAllStringSubmatch(string(locks), -1) {
		position, file := match[1], match[3]
		if first, isListed := firstPositions[file]; isListed && first != position {
			continue
		}
		firstPositions[file] = position
		pid, err := strconv.Atoi(match[2])
		Must(t, err)
		pids = append(pids, pid)
	}
	return pids
}

// Log returns the log, or the error if it cannot be read.
func (p *Process) Log() string {
	content, err := os.ReadFile(p.log)
	if err != nil {
		return err.Error()
	}
	return string(content)
}

// AwaitOutput waits until the log contains text.
func (p *Process) AwaitOutput(t testing.TB, text string) {
	t.Helper()
	Eventually(t, Timeout, fmt.Sprintf("the output contains %q", text), func() (bool, string) {
		return strings.Contains(p.Log(), text), p.Tail()
	})
}

// Tail returns the last lines of the log.
func (p *Process) Tail() string {
	const maxLines = 60
	lines := strings.Split(strings.TrimSpace(p.Log()), "\n")
	return strings.Join(lines[max(0, len(lines)-maxLines):], "\n")
}

// Buffer captures output and is safe for concurrent use.
type Buffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *Buffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *Buffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}
