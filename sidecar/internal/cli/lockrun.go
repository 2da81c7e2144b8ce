package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/display"
	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
)

// lockRun runs a command while it holds a lock.
type lockRun struct {
	boundLock
	wait  time.Duration
	grace time.Duration
	// keepsToItself is --close.
	keepsToItself bool
}

func newLockRun() *cobra.Command {
	var r lockRun
	cmd := &cobra.Command{
		Use:   "run NAME [flags] -- COMMAND [ARGUMENT...]",
		Short: "Run a command while holding a lock",
		Long: `Acquire a lock, run COMMAND, and release the lock when it exits.

COMMAND inherits standard input, output and error. COATCHECK_LOCK is set to the
lock's name and COATCHECK_FENCING_TOKEN to a number that increases with every
grant, which a database can use to reject writes from stale holders. INT, TERM,
HUP, QUIT, USR1, USR2 and WINCH are forwarded to COMMAND.

As with flock, the lock lasts until all processes that have inherited it from
COMMAND have exited. If COMMAND starts a service, pass --close. If this process
dies, even from SIGKILL, COMMAND receives SIGTERM.

The lock is lost if an operator revokes it, if the daemon is unresponsive for a
full lease, or if the daemon restarts without persistence. COMMAND then receives
SIGTERM, followed by SIGKILL after --grace. Without a controlling terminal, as
under cron, its entire process group is signaled.

The exit code is that of COMMAND, or 128+N if it was killed by signal N. If the
lock is busy, COMMAND is not started and the exit code is 75. See "coatcheck
help exit-codes" for the full list.`,
		Example: `  coatcheck lock run nightly -- /usr/local/bin/nightly --all
  coatcheck lock run deploy --wait 10m -- sh -c 'exec deploy --fencing-token "$COATCHECK_FENCING_TOKEN"'`,
		Args:              r.checkArgs,
		ValidArgsFunction: r.completeLock,
		RunE: func(cmd *cobra.Command, args []string) error {
			r.name = args[0]
			r.token = newToken()
			r.route = args[1]
			return r.run(cmd, args[1:])
		},
	}
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return &exitError{exitRunUsage, err} })
	flags := cmd.Flags()
	r.addConnectionFlags(flags)
	flags.StringVar(&r.bucket, "bucket", "", "`NAME` of the lock's bucket")
	flags.DurationVar(&r.lease, "lease", 30*time.Second, "time until the lock expires if this host fails")
	flags.DurationVar(&r.wait, "wait", 0, "maximum time to wait for the lock")
	flags.BoolVar(&r.shared, "shared", false, "acquire the lock in shared mode")
	flags.BoolVar(&r.keepsToItself, "close", false, "release the lock when COMMAND exits, even if its children go on")
	flags.IntVar(&r.slots, "slots", 0, "use the lock as a semaphore with at most `N` holders")
	flags.DurationVar(&r.grace, "grace", 10*time.Second, "delay between SIGTERM and SIGKILL if the lock is lost")
	return cmd
}

// minRunLease leaves enough time for a renewal to complete.
const minRunLease = 100 * time.Millisecond

func (r *lockRun) checkArgs(cmd *cobra.Command, args []string) error {
	var message string
	switch {
	case cmd.ArgsLenAtDash() != 1:
		message = "expected the lock's name, then --, then a command"
	case len(args) < 2:
		message = "missing command after --"
	case args[0] == "":
		message = "lock name must not be empty"
	case r.lease < minRunLease:
		message = fmt.Sprintf("--lease is %s; it must be at least %s", r.lease, minRunLease)
	case r.wait < 0 || r.grace < 0 || r.slots < 0:
		message = "--wait, --grace and --slots cannot be negative"
	default:
		return nil
	}
	return &exitError{exitRunUsage, errors.New(message)}
}

func (r *lockRun) run(cmd *cobra.Command, command []string) error {
	defer r.close()
	if err := r.acquire(cmd.Context(), r.wait); err != nil {
		return err
	}
	c, err := r.startChild(cmd, command)
	if err != nil {
		r.release(cmd.Context()) // the caller's next attempt could come before the daemon notices this exit
		return err
	}
	defer c.close()
	lost := r.supervise(cmd, c)
	if lost == nil && !c.heirs.areAlive() && !r.release(cmd.Context()) {
		lost = errNotHeld
	}
	if lost != nil {
		return &exitError{exitLost, fmt.Errorf("lock %s was lost while the command was running: %w", display.QuoteIfNeeded(r.name), lost)}
	}
	if code := c.exitCode(); code != exitOK {
		return &exitError{code: code}
	}
	return nil
}

// supervise forwards signals and renews the lock until the child exits. If the lock is lost, it
// terminates the child and returns the cause.
func (r *lockRun) supervise(cmd *cobra.Command, c *child) (lost error) {
	ctx, cancel := context.WithCancel(cmd.Context())
	defer cancel()
	renewErr := make(chan error, 1)
	go func() { renewErr <- r.keepAlive(ctx) }()
	var kill <-chan time.Time
	for {
		select {
		case s := <-c.signals:
			c.forwardSignal(s)
		case lost = <-renewErr:
			renewErr = nil
			fmt.Fprintf(cmd.ErrOrStderr(), "coatcheck: lock %s lost: sending SIGTERM, then SIGKILL in %s\n", display.QuoteIfNeeded(r.name), r.grace)
			c.terminate(syscall.SIGTERM)
			kill = time.After(r.grace)
		case <-kill:
			c.terminate(syscall.SIGKILL)
		case <-c.exited:
			cancel()
			if lost != nil {
				c.waitForGroup(kill)
				return lost
			}
			return <-renewErr
		}
	}
}

// child is the command that runs under the lock.
type child struct {
	cmd      *exec.Cmd
	ownGroup bool // runs in its own process group
	signals  chan os.Signal
	exited   chan struct{} // closed when the process exits
	tty      *os.File      // controlling terminal, or nil
	heirs    *heirs        // nil if the lock is not inherited
}

var forwardedSignals = []os.Signal{
	syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGWINCH,
}

func (r *lockRun) startChild(cmd *cobra.Command, command []string) (*child, error) {
	c := &child{
		cmd:     exec.Command(command[0], command[1:]...),
		signals: make(chan os.Signal, len(forwardedSignals)),
		exited:  make(chan struct{}),
	}
	c.tty, _ = os.OpenFile("/dev/tty", os.O_RDONLY|unix.O_NOCTTY, 0)
	c.ownGroup = c.tty == nil
	c.cmd.Stdin = cmd.InOrStdin()
	c.cmd.Stdout = cmd.OutOrStdout()
	c.cmd.Stderr = cmd.ErrOrStderr()
	c.cmd.Env = append(os.Environ(), "COATCHECK_LOCK="+r.name, "COATCHECK_FENCING_TOKEN="+strconv.FormatUint(r.fencingToken, 10))
	c.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: c.ownGroup}
	for _, s := range forwardedSignals {
		if !signal.Ignored(s) { // the command inherits ignored signals, for example from nohup
			signal.Notify(c.signals, s)
		}
	}
	var err error
	if liveness := r.liveness.File(); liveness == nil || r.keepsToItself {
		err = c.start()
	} else {
		c.heirs, err = startWithHeirs(liveness, c.start)
	}
	if err != nil {
		c.close()
		return nil, wrapStartError(command[0], err)
	}
	return c, nil
}

func (c *child) start() error {
	wait, err := platform.StartDependent(c.cmd)
	if err != nil {
		return err
	}
	go func() {
		defer close(c.exited)
		_ = wait() // the exit status is read from ProcessState
	}()
	return nil
}

func wrapStartError(command string, err error) error {
	code := exitNotExecutable
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		code = exitNotFound
	}
	return &exitError{code, fmt.Errorf("cannot run %s: %w", display.QuoteIfNeeded(command), err)}
}

// forwardSignal forwards a signal, unless the terminal has already sent it to the command.
func (c *child) forwardSignal(s os.Signal) {
	switch s {
	case syscall.SIGINT, syscall.SIGQUIT, syscall.SIGWINCH:
		if c.inForeground() {
			return
		}
	}
	_ = c.cmd.Process.Signal(s) // fails only if the child has exited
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

// terminate signals the child, or its entire process group if it has its own.
func (c *child) terminate(s syscall.Signal) {
	if c.ownGroup {
		_ = syscall.Kill(-c.cmd.Process.Pid, s) // the group may be empty
		return
	}
	_ = c.cmd.Process.Signal(s) // the child may have exited
}

// waitForGroup waits for the rest of the child's process group to exit, and kills it when deadline
// fires.
func (c *child) waitForGroup(deadline <-chan time.Time) {
	ticker := time.NewTicker(20 * time.Millisecond)
	defer ticker.Stop()
	for c.ownGroup && syscall.Kill(-c.cmd.Process.Pid, 0) == nil {
		select {
		case <-ticker.C:
		case <-deadline:
			c.terminate(syscall.SIGKILL)
			return
		}
	}
}

// exitCode follows the shell convention of 128+N for signal N.
func (c *child) exitCode() int {
	status := c.cmd.ProcessState.Sys().(syscall.WaitStatus)
	if status.Signaled() {
		return exitSignaled + int(status.Signal())
	}
	return status.ExitStatus()
}

func (c *child) close() {
	signal.Stop(c.signals)
	if c.tty != nil {
		c.tty.Close()
	}
	if c.heirs != nil {
		c.heirs.pipe.Close()
	}
}
