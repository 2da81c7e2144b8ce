package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"strconv"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
)

// lockRun runs a command while it holds a lock.
type lockRun struct {
	hold
	wait  time.Duration
	grace time.Duration
}

func newLockRun() *cobra.Command {
	var r lockRun
	cmd := &cobra.Command{
		Use:   "run NAME [flags] -- COMMAND [ARGUMENT...]",
		Short: "Run a command while holding a lock",
		Long: `Run a command while holding a lock. No other client of the daemon can hold the
lock meanwhile.

The command uses the same standard input, output and error. Its environment
contains COATCHECK_LOCK, the name of the lock, and COATCHECK_FENCING_TOKEN, a number
that grows each time the lock is granted. A database that compares this number
can refuse writes of earlier holders. The signals INT, TERM, HUP, QUIT, USR1,
USR2 and WINCH are forwarded to the command.

The lock is renewed as long as the command runs. If this process dies, even by
SIGKILL, the lock is free at once, and the command gets SIGTERM. The lock can
also be lost while the command runs: an operator releases it, the daemon does
not answer for a whole lease, or the daemon restarts without its data. The
command then gets SIGTERM, and SIGKILL if it still runs after --grace. Without a
terminal, for example under cron, all processes that the command has started get
these signals.

The exit code is that of the command. If a signal ended the command, it is 128
plus the number of the signal. "coatcheck help exit-codes" lists further codes.
For example, 75 means that another client holds the lock, and that the command
was not started.`,
		Example: `  coatcheck lock run nightly -- /usr/local/bin/nightly --all
  coatcheck lock run deploy --wait 10m -- sh -c 'exec deploy --fence "$COATCHECK_FENCING_TOKEN"'`,
		Args:              r.checkArgs,
		ValidArgsFunction: r.completeLock,
		RunE: func(cmd *cobra.Command, args []string) error {
			r.name, r.token, r.script = args[0], newToken(), args[1]
			return r.run(cmd, args[1:])
		},
	}
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return &exitError{exitRunUsage, err} })
	flags := cmd.Flags()
	r.addTo(flags)
	flags.StringVar(&r.bucket, "bucket", "", "`NAME` of the bucket that the lock is in")
	flags.DurationVar(&r.lease, "lease", 30*time.Second, "`TIME` after which the lock is free if this machine fails")
	flags.DurationVar(&r.wait, "wait", 0, "longest `TIME` to wait for the lock")
	flags.BoolVar(&r.shared, "shared", false, "hold the lock together with other clients that use --shared")
	flags.IntVar(&r.slots, "slots", 0, "let at most `N` clients hold the lock at the same time")
	flags.DurationVar(&r.grace, "grace", 10*time.Second, "`TIME` that the command has to end after the lock is lost")
	return cmd
}

// minRunLease is the shortest lease. With a shorter one, a renewal could come too late.
const minRunLease = 100 * time.Millisecond

func (r *lockRun) checkArgs(cmd *cobra.Command, args []string) error {
	var wrong string
	switch {
	case cmd.ArgsLenAtDash() != 1:
		wrong = "write the lock's name, then --, then the command: coatcheck lock run NAME -- COMMAND"
	case len(args) < 2:
		wrong = "there is no command after --"
	case args[0] == "":
		wrong = "the lock's name is empty"
	case r.lease < minRunLease:
		wrong = fmt.Sprintf("--lease is %s; it must be at least %s", r.lease, minRunLease)
	case r.wait < 0 || r.grace < 0 || r.slots < 0:
		wrong = "--wait, --grace and --slots cannot be negative"
	default:
		return nil
	}
	return &exitError{exitRunUsage, errors.New(wrong)}
}

// run takes the lock, runs the command and releases the lock.
func (r *lockRun) run(cmd *cobra.Command, command []string) error {
	defer r.close()
	if err := r.acquire(cmd.Context(), r.wait); err != nil {
		return err
	}
	// The kernel signals the child when the thread that started it ends, not the process. So this
	// goroutine must keep its thread.
	runtime.LockOSThread()
	c, err := r.start(cmd, command)
	if err != nil {
		return err
	}
	defer c.close()
	lost := r.attend(cmd, c)
	if lost == nil && !r.release(cmd.Context()) {
		lost = errNotHeld
	}
	if lost != nil {
		return &exitError{exitLost, fmt.Errorf("lock %s was lost before the command ended: %w", shown(r.name), lost)}
	}
	if code := c.exitCode(); code != exitOK {
		return &exitError{code: code}
	}
	return nil
}

// attend waits until the command has ended. Meanwhile it forwards signals and renews the lock. If
// the lock was lost, it returns the reason.
func (r *lockRun) attend(cmd *cobra.Command, c *child) (lost error) {
	ctx, cancel := context.WithCancel(cmd.Context())
	defer cancel()
	kept := make(chan error, 1)
	go func() { kept <- r.keep(ctx) }()
	var kill <-chan time.Time
	for {
		select {
		case s := <-c.signals:
			c.pass(s)
		case lost = <-kept:
			kept = nil
			fmt.Fprintf(cmd.ErrOrStderr(), "coatcheck: lock %s is lost: the command gets SIGTERM, and SIGKILL in %s\n", shown(r.name), r.grace)
			c.end(syscall.SIGTERM)
			kill = time.After(r.grace)
		case <-kill:
			c.end(syscall.SIGKILL)
		case <-c.ended:
			cancel()
			if lost != nil {
				c.endRest(kill)
				return lost
			}
			return <-kept
		}
	}
}

// child is the command that runs under the lock.
type child struct {
	cmd     *exec.Cmd
	group   bool // it has a process group of its own
	signals chan os.Signal
	ended   chan struct{} // closed when it is over
	tty     *os.File      // the controlling terminal; nil: there is none
}

// passed lists the signals that are forwarded to the command.
var passed = []os.Signal{
	syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGWINCH,
}

func (r *lockRun) start(cmd *cobra.Command, command []string) (*child, error) {
	c := &child{
		cmd:     exec.Command(command[0], command[1:]...),
		signals: make(chan os.Signal, len(passed)),
		ended:   make(chan struct{}),
	}
	c.tty, _ = os.OpenFile("/dev/tty", os.O_RDONLY|unix.O_NOCTTY, 0)
	c.group = c.tty == nil
	c.cmd.Stdin, c.cmd.Stdout, c.cmd.Stderr = cmd.InOrStdin(), cmd.OutOrStdout(), cmd.ErrOrStderr()
	c.cmd.Env = append(os.Environ(), "COATCHECK_LOCK="+r.name, "COATCHECK_FENCING_TOKEN="+strconv.FormatUint(r.fence, 10))
	c.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM, Setpgid: c.group}
	for _, s := range passed {
		if !signal.Ignored(s) { // the command inherits ignored signals, for example from nohup
			signal.Notify(c.signals, s)
		}
	}
	if err := c.cmd.Start(); err != nil {
		c.close()
		return nil, notStarted(command[0], err)
	}
	go func() {
		defer close(c.ended)
		_ = c.cmd.Wait() // what it returns is in ProcessState
	}()
	return c, nil
}

func notStarted(command string, err error) error {
	code := exitNotExecutable
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		code = exitNotFound
	}
	return &exitError{code, fmt.Errorf("cannot run %s: %w", shown(command), err)}
}

// pass forwards a signal, unless the terminal has already sent it to the command.
func (c *child) pass(s os.Signal) {
	switch s {
	case syscall.SIGINT, syscall.SIGQUIT, syscall.SIGWINCH:
		if c.inForeground() {
			return
		}
	}
	_ = c.cmd.Process.Signal(s) // fails only if the command has ended
}

// inForeground reports whether the terminal sends its signals to our process group, and so to the
// command too.
func (c *child) inForeground() bool {
	if c.tty == nil {
		return false
	}
	group, err := unix.IoctlGetInt(int(c.tty.Fd()), unix.TIOCGPGRP)
	return err == nil && group == unix.Getpgrp()
}

// end sends a signal to end the command. If the command has its own process group, all processes of
// the group get the signal.
func (c *child) end(s syscall.Signal) {
	if c.group {
		_ = syscall.Kill(-c.cmd.Process.Pid, s) // there may be none left
		return
	}
	_ = c.cmd.Process.Signal(s) // it may have ended
}

// endRest waits until all processes of the command's group have ended. When timeUp fires, it kills
// the remaining ones.
func (c *child) endRest(timeUp <-chan time.Time) {
	look := time.NewTicker(20 * time.Millisecond)
	defer look.Stop()
	for c.group && syscall.Kill(-c.cmd.Process.Pid, 0) == nil {
		select {
		case <-look.C:
		case <-timeUp:
			c.end(syscall.SIGKILL)
			return
		}
	}
}

// exitCode returns the exit code for the command's result, as a shell does.
func (c *child) exitCode() int {
	status := c.cmd.ProcessState.Sys().(syscall.WaitStatus)
	if status.Signaled() {
		return exitSignalled + int(status.Signal())
	}
	return status.ExitStatus()
}

func (c *child) close() {
	signal.Stop(c.signals)
	if c.tty != nil {
		c.tty.Close()
	}
}
