package shell

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// holdLock runs child under a lock. It returns when the child is running, with its pid.
func (h *shell) holdLock(args ...string) (s *started, pid int) {
	h.t.Helper()
	return h.holdWith(self(h.t), args...)
}

func (h *shell) holdWith(command []string, args ...string) (s *started, pid int) {
	h.t.Helper()
	s = h.begin(append(append(append([]string{"lock", "run"}, args...), "--"), command...)...)
	if _, err := fmt.Sscanf(s.line(), "ready %d", &pid); err != nil {
		h.t.Fatal(err)
	}
	return s, pid
}

func TestTheExitCodeIsTheCommands(t *testing.T) {
	h := open(t)
	last := uint64(0)
	for range 3 { // its streams are the command's too, and the fence grows
		r := h.runWith("in\x00", "lock", "run", "nightly", "--", "sh", "-c", "cat; echo err >&2; echo $COATCHECK_LOCK $COATCHECK_FENCING_TOKEN")
		number, named := strings.CutPrefix(strings.TrimSpace(r.out), "in\x00nightly ")
		fence, err := strconv.ParseUint(number, 10, 63)
		if r.code != 0 || !named || r.err != "err\n" || err != nil || fence <= last {
			t.Fatalf("%s; want a fence above %d", r, last)
		}
		last = fence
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
		{[]string{h.Dir}, 126},
	} {
		r := h.run(append([]string{"lock", "run", "l", "--"}, c.command...)...)
		if r.code != c.code {
			t.Errorf("%v: %s; want exit %d", c.command, r, c.code)
		}
		h.expect(3, "false\n", "locks", "release", "l", "--force") // nothing is left behind
	}
}

func TestWrongCommandLinesOfLockRun(t *testing.T) {
	h := open(t)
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
		h.expect(64, "", append([]string{"lock", "run"}, args...)...)
	}
	h.expect(69, "", "lock", "run", "l", "--socket", h.Dir+"/nobody", "--", "true")
}

func TestATakenLockIsToldWithItsHolder(t *testing.T) {
	h := open(t)
	s, _ := h.holdLock("nightly")
	r := h.expect(75, "", "lock", "run", "nightly", "--", "echo", "started")
	if want := fmt.Sprintf("coatcheck: lock nightly is taken: process %d (coatcheck/dev env) has held it for ", s.cmd.Process.Pid); !strings.HasPrefix(r.err, want) {
		t.Errorf("the error is %q, want it to begin with %q", r.err, want)
	}
	h.expect(0, "started\n", "lock", "run", "nightly", "--bucket", "other", "--", "echo", "started")
	s.in.Close()
	if code := s.code(); code != 0 {
		t.Errorf("the holder exited with %d, want 0", code)
	}
	h.expect(0, "started\n", "lock", "run", "nightly", "--", "echo", "started")
}

func TestAWaitGoesOnWithTheNextDaemon(t *testing.T) {
	h := open(t, "data = 'DIR/data'")
	holder, _ := h.holdLock("l")
	h.expect(75, "", "lock", "run", "l", "--wait", "60ms", "--", "true")
	waiter := h.begin("lock", "run", "l", "--wait", "1h", "--", "echo", "granted")
	for range 2 {
		eventually(t, "a process waits for the lock", func() (bool, string) {
			r := h.run("locks", "--json")
			return strings.Contains(r.out, `"waiters":1`), r.String()
		})
		h.Restart()
	}
	holder.in.Close()
	waiter.expect("granted")
	if code := waiter.code(); code != 0 {
		t.Fatalf("the waiter exited with %d, want 0", code)
	}
}

func TestSlotsOfALock(t *testing.T) {
	h := open(t)
	h.holdLock("l", "--slots", "2")
	second, _ := h.holdLock("l", "--slots", "2")
	h.expect(75, "", "lock", "run", "l", "--slots", "2", "--", "echo", "third")
	second.in.Close()
	h.expect(0, "free\n", "lock", "run", "l", "--slots", "2", "--wait", "1m", "--", "echo", "free")
}

// This tests the promise "a dead holder frees at once" for lock run.
func TestADeadHolderFreesAtOnce(t *testing.T) {
	h := open(t)
	s, pid := h.holdLock("l", "--lease", "1h")
	s.signal(syscall.SIGKILL)
	eventually(t, "the lock is free, an hour before its lease ends", func() (bool, string) {
		r := h.run("lock", "run", "l", "--", "true")
		return r.code == 0, r.String()
	})
	s.expect("signal 15") // the command must not continue as if it held the lock
	s.in.Close()
	for line := range s.lines { // the kernel may send the signal once for each dead thread
		if line != "signal 15" {
			t.Fatalf("the command printed %q, want nothing but its signal", line)
		}
	}
	eventually(t, "the command has gone", func() (bool, string) {
		err := syscall.Kill(pid, 0)
		return err == syscall.ESRCH || zombie(pid), fmt.Sprint(err)
	})
}

// zombie reports whether a process has ended and its parent has not waited for it. In some
// containers no process does that.
func zombie(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	_, state, found := strings.Cut(string(stat), ") ")
	return err == nil && found && strings.HasPrefix(state, "Z")
}

// Two hosts with two crontab lines each start the same job at the same time, fifty times.
func TestOfRacingCronsOneRuns(t *testing.T) {
	h := open(t)
	for round := range 50 {
		var racers [4]*started
		for i := range racers {
			racers[i] = h.begin(append([]string{"lock", "run", "cron", "--"}, self(t)...)...)
		}
		var winners []*started
		for _, r := range racers {
			// The winner holds the lock until the others have been told that it is taken.
			if line, started := <-r.lines; started {
				if !strings.HasPrefix(line, "ready ") {
					t.Fatalf("round %d: a command printed %q", round, line)
				}
				winners = append(winners, r)
			} else if code := r.code(); code != 75 {
				t.Fatalf("round %d: a loser exited with %d, want 75; it said %s", round, code, r.err.String())
			}
		}
		if len(winners) != 1 {
			t.Fatalf("round %d: %d commands run, want 1", round, len(winners))
		}
		winners[0].in.Close()
		if code := winners[0].code(); code != 0 {
			t.Fatalf("round %d: the winner exited with %d", round, code)
		}
	}
}

func TestSignalsReachTheCommand(t *testing.T) {
	h := open(t)
	s, _ := h.holdLock("l")
	for _, sig := range []syscall.Signal{
		syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGWINCH,
	} {
		s.signal(sig)
		s.expect(fmt.Sprint("signal ", int(sig)))
	}
	h.expect(75, "", "lock", "run", "l", "--", "true")
	s.in.Close()
	if code := s.code(); code != 0 {
		t.Fatalf("exit code %d, want 0", code)
	}
	s.silent()
}

// Signals that nohup makes the shell ignore must stay ignored.
func TestIgnoredSignalsStayIgnored(t *testing.T) {
	h := open(t)
	r := h.bash(`trap "" HUP; coatcheck lock run l -- sh -c 'kill -HUP $$ $PPID; echo alive'`)
	h.check(r, 0, "alive\n", "a command that ignores HUP")
}

func TestALostLockEndsTheCommand(t *testing.T) {
	h := open(t)
	s, _ := h.holdLock("l")
	h.expect(0, "true\n", "locks", "release", "l", "--force")
	next, _ := h.holdLock("l") // the next holder does not wait for the end of the last command
	s.expect("signal 15")
	s.in.Close()
	if code := s.code(); code != 76 {
		t.Fatalf("exit code %d, want 76", code)
	}
	if want := "coatcheck: lock l was lost before the command ended: an operator released it, or its lease ended\n"; !strings.HasSuffix(s.err.String(), want) {
		t.Fatalf("the error is %q, want it to end with %q", s.err.String(), want)
	}
	next.in.Close()
	if code := next.code(); code != 0 {
		t.Fatalf("the next holder exited with %d, want 0", code)
	}
	// The loss must be reported even if it happens just before the command ends.
	r := h.run("lock", "run", "l", "--", "sh", "-c", "coatcheck locks release l --force")
	h.check(r, 76, "true\n", "a command that loses its lock and ends")
}

func TestACommandThatStaysIsKilledWithWhatItStarted(t *testing.T) {
	h := open(t)
	helper := filepath.Join(h.Dir, "helper")
	script := `trap "" TERM; (echo $BASHPID > ` + helper + `; exec sleep 1000) & echo ready $$; while :; do wait; done`
	s, pid := h.holdWith([]string{"bash", "-c", script}, "l", "--grace", "50ms")
	eventually(t, "the helper runs", func() (bool, string) {
		content, err := os.ReadFile(helper)
		return strings.HasSuffix(string(content), "\n"), fmt.Sprint(err)
	})
	h.expect(0, "true\n", "locks", "release", "l", "--force")
	if code := s.code(); code != 76 {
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
		eventually(t, "the command and its helper have gone", func() (bool, string) {
			err := syscall.Kill(pid, 0)
			return err == syscall.ESRCH || zombie(pid), fmt.Sprint(pid, err)
		})
	}
}

// TestALossOfTheDaemonIsALoss: a daemon that does not answer for a whole lease, or has forgotten
// the lock, may give it to another client.
func TestALossOfTheDaemonIsALoss(t *testing.T) {
	for what, c := range map[string]struct {
		lease string
		act   func(*shell)
	}{
		"it is dead":       {"1s", func(h *shell) { h.Kill() }},
		"it stands still":  {"1s", func(h *shell) { h.Pause(h.t) }},
		"it has forgotten": {"1h", func(h *shell) { h.Restart() }},
	} {
		t.Run(what, func(t *testing.T) {
			h := open(t)
			s, _ := h.holdLock("l", "--lease", c.lease)
			c.act(h)
			s.expect("signal 15")
			if what == "it stands still" {
				h.Resume()
			}
			s.in.Close()
			if code := s.code(); code != 76 {
				t.Fatalf("exit code %d, want 76", code)
			}
		})
	}
}

func TestADaemonThatComesBackStillHasTheLock(t *testing.T) {
	for _, end := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		t.Run(end.String(), func(t *testing.T) {
			h := open(t, "data = 'DIR/data'")
			s, _ := h.holdLock("l", "--lease", "1h")
			fence := h.locks()[0].Holders[0].Fence
			h.Signal(end)
			h.Wait()
			h.Start()
			eventually(t, "the command has taken its lock up again", func() (bool, string) {
				held := h.locks()
				return len(held) == 1 && held[0].Holders[0].Fence == fence && h.connections() > 1, fmt.Sprint(held)
			})
			h.expect(75, "", "lock", "run", "l", "--", "true")
			s.signal(syscall.SIGUSR1)
			s.expect("signal 10") // and none before it
			s.signal(syscall.SIGKILL)
			eventually(t, "the lock is free, an hour before its lease ends", func() (bool, string) {
				return len(h.locks()) == 0, fmt.Sprint(h.locks())
			})
		})
	}
}

// TestAHolderThatDiesWithTheDaemonLeavesNothing: the journal restores the lock, and the daemon then
// frees it.
func TestAHolderThatDiesWithTheDaemonLeavesNothing(t *testing.T) {
	h := open(t, "data = 'DIR/data'")
	s, _ := h.holdLock("l", "--lease", "1h")
	h.Kill()
	s.signal(syscall.SIGKILL)
	s.in.Close() // the command ends, too
	s.code()
	h.Start()
	if held := h.locks(); len(held) != 1 {
		t.Fatalf("the lock did not come back: %v", held)
	}
	h.expect(0, "", "lock", "run", "l", "--", "true")
}

// lock.max_hold limits only session locks.
func TestALongCommandOutlivesTheLongestHold(t *testing.T) {
	h := open(t, "lock.max_hold = '2s'")
	s, _ := h.holdLock("l", "--lease", "2s")
	eventually(t, "the lock has been held for twice the longest hold", func() (bool, string) {
		locks := h.locks()
		if len(locks) != 1 || len(locks[0].Holders) != 1 {
			t.Fatalf("the lock is lost: %v", locks)
		}
		return locks[0].Holders[0].HeldMs > 4000, fmt.Sprint(locks)
	})
	s.signal(syscall.SIGKILL)
	eventually(t, "the lock is free", func() (bool, string) { return len(h.locks()) == 0, fmt.Sprint(h.locks()) })
}
