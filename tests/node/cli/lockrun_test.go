package cli

import (
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// holdLock starts the helper process under lock run, and returns its PID once it is ready.
func (sh *shell) holdLock(args ...string) (s *process, pid int) {
	sh.t.Helper()
	return sh.holdLockWith(childCommand(sh.t), args...)
}

func (sh *shell) holdLockWith(command []string, args ...string) (s *process, pid int) {
	sh.t.Helper()
	s = sh.startCLI(append(append(append([]string{"lock", "run"}, args...), "--"), command...)...)
	if _, err := fmt.Sscanf(s.readLine(), "ready %d", &pid); err != nil {
		sh.t.Fatal(err)
	}
	return s, pid
}

func (sh *shell) awaitWaiter() {
	sh.t.Helper()
	eventually(sh.t, "a process waits for the lock", func() (bool, string) {
		r := sh.run("locks", "--json")
		return strings.Contains(r.out, `"waiters":1`), r.String()
	})
}

func TestLockRun_PropagatesIOAndExitCode(t *testing.T) {
	sh := newShell(t)
	last := uint64(0)
	for range 3 { // stdio is inherited and the fencing token increases
		r := sh.runWithInput("in\x00", "lock", "run", "nightly", "--", "sh", "-c", "cat; echo err >&2; echo $COATCHECK_LOCK $COATCHECK_FENCING_TOKEN")
		number, hasPrefix := strings.CutPrefix(strings.TrimSpace(r.out), "in\x00nightly ")
		fencingToken, err := strconv.ParseUint(number, 10, 63)
		if r.code != 0 || !hasPrefix || r.err != "err\n" || err != nil || fencingToken <= last {
			t.Fatalf("%s; want a fencing token above %d", r, last)
		}
		last = fencingToken
	}
	for _, c := range []struct {
		command []string
		code    int
	}{
		{[]string{"true"}, 0},
		{[]string{"sh", "-c", "exit 3"}, 3},
		{[]string{"sh", "-c", "exit 255"}, 255},
		{[]string{"sh", "-c", "kill -KILL $$"}, 128 + int(syscall.SIGKILL)},
		{[]string{"sh", "-c", "kill -TERM $$"}, 128 + int(syscall.SIGTERM)},
		{[]string{"./no-such-command"}, 127},
		{[]string{"no-such-command"}, 127},
		{[]string{sh.Dir}, 126},
	} {
		r := sh.run(append([]string{"lock", "run", "l", "--"}, c.command...)...)
		if r.code != c.code {
			t.Errorf("%v: %s; want exit %d", c.command, r, c.code)
		}
		sh.expect(3, "false\n", "locks", "release", "l", "--force") // already released
	}
}

// The daemon would release the lock too, but only some time after lock run has exited.
func TestLockRun_ReleasesLockIfCommandCannotStart(t *testing.T) {
	sh := newShell(t)
	sh.expect(127, "", "lock", "run", "l", "--", "no-such-command")
	sh.AwaitMetric(`coatcheck_requests_total{method="lock.release",outcome="ok"}`, 1)
}

func TestLockRun_UsageErrors(t *testing.T) {
	sh := newShell(t)
	for _, args := range [][]string{
		{},
		{"l"},
		{"l", "true"},
		{"l", "--"},
		{"--", "l", "true"},
		{"l", "m", "--", "true"},
		{"", "--", "true"},
		{"l", "--lease", "1ms", "--", "true"},
		{"l", "--wait", "-1s", "--", "true"},
		{"l", "--no-such-flag", "--", "true"},
	} {
		sh.expect(64, "", append([]string{"lock", "run"}, args...)...)
	}
	sh.expect(69, "", "lock", "run", "l", "--socket", sh.Dir+"/nobody", "--", "true")
}

func TestLockRun_BusyReportsHolder(t *testing.T) {
	sh := newShell(t)
	s, _ := sh.holdLock("nightly")
	r := sh.expect(75, "", "lock", "run", "nightly", "--", "echo", "started")
	want := fmt.Sprintf("coatcheck: lock nightly is busy: held by PID %d (lock-run env) for ", s.cmd.Process.Pid)
	if !strings.HasPrefix(r.err, want) {
		t.Errorf("error = %q, want prefix %q", r.err, want)
	}
	sh.expect(0, "started\n", "lock", "run", "nightly", "--bucket", "other", "--", "echo", "started")
	s.in.Close()
	if code := s.wait(); code != 0 {
		t.Errorf("the holder exited with %d, want 0", code)
	}
	sh.expect(0, "started\n", "lock", "run", "nightly", "--", "echo", "started")
}

func TestLockRun_WaitSurvivesRestart(t *testing.T) {
	sh := newShell(t, "data = 'DIR/data'")
	holder, _ := sh.holdLock("l")
	sh.expect(75, "", "lock", "run", "l", "--wait", "60ms", "--", "true")
	waiter := sh.startCLI("lock", "run", "l", "--wait", "1h", "--", "echo", "granted")
	for range 2 {
		sh.awaitWaiter()
		sh.Restart()
	}
	sh.awaitWaiter()
	sh.Kill()
	sh.Start()
	holder.in.Close()
	waiter.expect("granted")
	if code := waiter.wait(); code != 0 {
		t.Fatalf("the waiter exited with %d, want 0", code)
	}
}

func TestLockRun_WaitsForStoppedDaemonUntilDeadline(t *testing.T) {
	check.Slow(t)
	const wait = 5 * time.Second
	sh := newShell(t)
	sh.MustCall("lock.acquire", "name", "l", "token", "holder")
	start := time.Now()
	waiter := sh.startCLI("lock", "run", "l", "--wait", wait.String(), "--timeout", "2s", "--", "echo", "granted")
	sh.awaitWaiter()
	sh.Stop()
	waiter.expectEOF()
	if code, elapsed := waiter.wait(), time.Since(start); code != 69 || elapsed < wait {
		t.Errorf("the waiter exited with %d after %s, want 69 after %s", code, elapsed, wait)
	}
	// Without a first connection, the path of the socket may be wrong.
	sh.expect(69, "", "lock", "run", "l", "--wait", "1h", "--", "true")
}

// With another token, the retry would wait for the lock that its first attempt holds.
func TestLockRun_RecoversGrantWhoseResponseWasLost(t *testing.T) {
	sh := newShell(t, "data = 'DIR/data'")
	proxyPath := sh.Path("proxy")
	proxy, err := net.Listen("unix", proxyPath)
	harness.Must(t, err)
	waiter := sh.startCLI("lock", "run", "l", "--socket", proxyPath, "--wait", "1h", "--lease", "1h", "--",
		"printenv", "COATCHECK_FENCING_TOKEN")
	front, err := proxy.Accept()
	harness.Must(t, err)
	back, err := net.Dial("unix", sh.Socket())
	harness.Must(t, err)
	defer back.Close()
	go io.Copy(back, front)

	// Relay only the response to the handshake, which carries a descriptor.
	response := make([]byte, 4096)
	control := make([]byte, syscall.CmsgSpace(4))
	n, controlLen, _, _, err := back.(*net.UnixConn).ReadMsgUnix(response, control)
	harness.Must(t, err)
	_, _, err = front.(*net.UnixConn).WriteMsgUnix(response[:n], control[:controlLen], nil)
	harness.Must(t, err)
	_, err = back.Read(response) // the grant
	harness.Must(t, err)
	granted := sh.locks()[0].Holders[0].FencingToken

	sh.Kill()
	proxy.Close()
	front.Close()
	harness.Must(t, os.Symlink(sh.Socket(), proxyPath))
	sh.Start()
	waiter.expect(fmt.Sprint(granted))
	if code := waiter.wait(); code != 0 {
		t.Errorf("the waiter exited with %d, want 0", code)
	}
}

// The lease starts at the grant. Counted from the request, it would expire before any renewal.
func TestLockRun_WaitLongerThanLease(t *testing.T) {
	const lease = 2 * time.Second
	sh := newShell(t)
	holder, _ := sh.holdLock("l")
	waiter := sh.startCLI("lock", "run", "l", "--wait", "1h", "--lease", lease.String(), "--",
		"sh", "-c", "echo granted; cat")
	sh.awaitWaiter()
	// A second waiter that times out shows that the first has waited for longer than its lease.
	sh.expect(75, "", "lock", "run", "l", "--wait", lease.String(), "--", "true")
	holder.in.Close()
	waiter.expect("granted")
	sh.expect(75, "", "lock", "run", "l", "--wait", lease.String(), "--", "true")
	waiter.in.Close()
	if code := waiter.wait(); code != 0 {
		t.Fatalf("the waiter exited with %d, want 0", code)
	}
}

func TestLockRun_Semaphore(t *testing.T) {
	sh := newShell(t)
	sh.holdLock("l", "--slots", "2")
	second, _ := sh.holdLock("l", "--slots", "2")
	sh.expect(75, "", "lock", "run", "l", "--slots", "2", "--", "echo", "third")
	second.in.Close()
	sh.expect(0, "free\n", "lock", "run", "l", "--slots", "2", "--wait", "1m", "--", "echo", "free")
}

// Covers the crash release guarantee for lock run.
func TestLockRun_CrashRelease(t *testing.T) {
	sh := newShell(t, "data = 'DIR/data'")
	s, pid := sh.holdLock("l", "--lease", "1h")
	s.signal(syscall.SIGKILL)
	s.expect("signal 15") // nobody watches its lock any longer
	sh.expect(75, "", "lock", "run", "l", "--", "true")
	s.in.Close()
	eventually(t, "the lock is released before its lease expires", func() (bool, string) {
		r := sh.run("lock", "run", "l", "--", "true")
		return r.code == 0, r.String()
	})
	for line := range s.lines { // the kernel may send the signal once for each dead thread
		if line != "signal 15" {
			t.Fatalf("the command printed %q, want only SIGTERM", line)
		}
	}
	eventually(t, "the command has exited", func() (bool, string) {
		err := syscall.Kill(pid, 0)
		return err == syscall.ESRCH || isZombie(pid), fmt.Sprint(err)
	})
}

// isZombie reports whether a process has exited but not been reaped, as happens in containers
// without an init process.
func isZombie(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	_, state, found := strings.Cut(string(stat), ") ")
	return err == nil && found && strings.HasPrefix(state, "Z")
}

// Simulates the same cron job starting four times concurrently.
func TestLockRun_MutualExclusion(t *testing.T) {
	sh := newShell(t)
	for round := range 50 {
		var racers [4]*process
		for i := range racers {
			racers[i] = sh.startCLI(append([]string{"lock", "run", "cron", "--"}, childCommand(t)...)...)
		}
		var winners []*process
		for _, r := range racers {
			// The winner holds the lock until all others have exited.
			if line, ok := <-r.lines; ok {
				if !strings.HasPrefix(line, "ready ") {
					t.Fatalf("round %d: a command printed %q", round, line)
				}
				winners = append(winners, r)
			} else if code := r.wait(); code != 75 {
				t.Fatalf("round %d: a loser exited with %d, want 75; stderr: %s", round, code, r.err.String())
			}
		}
		if len(winners) != 1 {
			t.Fatalf("round %d: %d commands ran, want 1", round, len(winners))
		}
		winners[0].in.Close()
		if code := winners[0].wait(); code != 0 {
			t.Fatalf("round %d: the winner exited with %d", round, code)
		}
	}
}

func TestLockRun_ForwardsSignals(t *testing.T) {
	sh := newShell(t)
	s, _ := sh.holdLock("l")
	for _, sig := range []syscall.Signal{
		syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGWINCH,
	} {
		s.signal(sig)
		s.expect(fmt.Sprint("signal ", int(sig)))
	}
	sh.expect(75, "", "lock", "run", "l", "--", "true")
	s.in.Close()
	if code := s.wait(); code != 0 {
		t.Fatalf("exit code %d, want 0", code)
	}
	s.expectEOF()
}

// nohup relies on ignored signals being inherited.
func TestLockRun_PreservesIgnoredSignals(t *testing.T) {
	sh := newShell(t)
	r := sh.bash(`trap "" HUP; coatcheck lock run l -- sh -c 'kill -HUP $$ $PPID; echo alive'`)
	sh.check(r, 0, "alive\n", "a command that ignores HUP")
}

func TestLockRun_TerminatesCommandOnLockLoss(t *testing.T) {
	sh := newShell(t)
	s, _ := sh.holdLock("l")
	sh.expect(0, "true\n", "locks", "release", "l", "--force")
	next, _ := sh.holdLock("l") // granted while the previous command is still running
	s.expect("signal 15")
	s.in.Close()
	if code := s.wait(); code != 76 {
		t.Fatalf("exit code %d, want 76", code)
	}
	if want := "coatcheck: lock l was lost while the command was running: it was revoked or its lease expired\n"; !strings.HasSuffix(s.err.String(), want) {
		t.Fatalf("error = %q, want suffix %q", s.err.String(), want)
	}
	next.in.Close()
	if code := next.wait(); code != 0 {
		t.Fatalf("the next holder exited with %d, want 0", code)
	}
	// The loss must be reported even if it happens just before the command exits.
	r := sh.run("lock", "run", "l", "--", "sh", "-c", "coatcheck locks release l --force")
	sh.check(r, 76, "true\n", "a command that loses its lock and exits")
}

func TestLockRun_KillsProcessGroupAfterGrace(t *testing.T) {
	sh := newShell(t)
	helper := filepath.Join(sh.Dir, "helper")
	script := `trap "" TERM; (echo $BASHPID > ` + helper + `; exec sleep 1000) & echo ready $$; while :; do wait; done`
	s, pid := sh.holdLockWith([]string{"bash", "-c", script}, "l", "--grace", "50ms")
	eventually(t, "the helper runs", func() (bool, string) {
		content, err := os.ReadFile(helper)
		return strings.HasSuffix(string(content), "\n"), fmt.Sprint(err)
	})
	sh.expect(0, "true\n", "locks", "release", "l", "--force")
	if code := s.wait(); code != 76 {
		t.Fatalf("exit code %d, want 76", code)
	}
	content, err := os.ReadFile(helper)
	if err != nil {
		t.Fatal(err)
	}
	helperPID, err := strconv.Atoi(strings.TrimSpace(string(content)))
	if err != nil {
		t.Fatal(err)
	}
	for _, pid := range []int{pid, helperPID} {
		eventually(t, "the command and its helper have exited", func() (bool, string) {
			err := syscall.Kill(pid, 0)
			return err == syscall.ESRCH || isZombie(pid), fmt.Sprint(pid, err)
		})
	}
}

// In each of these cases, the daemon may grant the lock to another client.
func TestLockRun_DaemonFailureLosesLock(t *testing.T) {
	for name, c := range map[string]struct {
		lease  string
		inject func(*shell)
	}{
		"killed":                        {"1s", func(sh *shell) { sh.Kill() }},
		"paused":                        {"1s", func(sh *shell) { sh.Pause(sh.t) }},
		"restarted without persistence": {"1h", func(sh *shell) { sh.Restart() }},
	} {
		t.Run(name, func(t *testing.T) {
			sh := newShell(t)
			if name == "restarted without persistence" && sh.Differs("Persistence") {
				t.Skip("a cluster always persists locks")
			}
			s, _ := sh.holdLock("l", "--lease", c.lease)
			c.inject(sh)
			s.expect("signal 15")
			if name == "paused" {
				sh.Resume()
			}
			s.in.Close()
			if code := s.wait(); code != 76 {
				t.Fatalf("exit code %d, want 76", code)
			}
		})
	}
}

func TestLockRun_LockSurvivesRestart(t *testing.T) {
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		t.Run(sig.String(), func(t *testing.T) {
			sh := newShell(t, "data = 'DIR/data'")
			s, _ := sh.holdLock("l", "--lease", "1h")
			fencingToken := sh.locks()[0].Holders[0].FencingToken
			if sig == syscall.SIGKILL {
				sh.Kill()
				sh.Start()
			} else {
				sh.Restart()
			}
			eventually(t, "lock run has reattached to its lock", func() (bool, string) {
				held := sh.locks()
				return len(held) == 1 && held[0].Holders[0].FencingToken == fencingToken && sh.connections() > 1, fmt.Sprint(held)
			})
			sh.expect(75, "", "lock", "run", "l", "--", "true")
			s.signal(syscall.SIGUSR1)
			s.expect("signal 10") // not preceded by SIGTERM
			s.signal(syscall.SIGKILL)
			s.in.Close() // let the child exit
			eventually(t, "the lock is released before its lease expires", func() (bool, string) {
				return len(sh.locks()) == 0, fmt.Sprint(sh.locks())
			})
		})
	}
}

// The journal restores the lock, but the daemon must detect that its holder is dead.
func TestLockRun_ReleasesOrphanedLockAfterRestart(t *testing.T) {
	sh := newShell(t, "data = 'DIR/data'")
	s, _ := sh.holdLock("l", "--lease", "1h")
	sh.Kill()
	s.signal(syscall.SIGKILL)
	s.in.Close() // let the child exit
	s.wait()
	sh.Start()
	sh.AwaitLog("released lock abandoned during daemon downtime")
	sh.expect(0, "", "lock", "run", "l", "--", "true")
}

// lock.max_hold limits only session locks.
func TestLockRun_IgnoresMaxHold(t *testing.T) {
	sh := newShell(t, "lock.max_hold = '2s'")
	s, _ := sh.holdLock("l", "--lease", "2s")
	eventually(t, "the lock has been held for twice lock.max_hold", func() (bool, string) {
		locks := sh.locks()
		if len(locks) != 1 || len(locks[0].Holders) != 1 {
			t.Fatalf("the lock was lost: %v", locks)
		}
		return locks[0].Holders[0].HeldMs > 4000, fmt.Sprint(locks)
	})
	s.signal(syscall.SIGKILL)
	s.in.Close() // let the child exit
	eventually(t, "the lock is free", func() (bool, string) { return len(sh.locks()) == 0, fmt.Sprint(sh.locks()) })
}
