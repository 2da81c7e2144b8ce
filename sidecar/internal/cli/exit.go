package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// Exit codes. Those from 64 follow sysexits.h where possible, and are unlikely to collide with the
// exit code of a child of lock run.
const (
	exitOK            = 0
	exitFailed        = 1
	exitUsage         = 2
	exitFalse         = 3
	exitWarning       = 4
	exitSkipped       = 5
	exitRunUsage      = 64
	exitTooLarge      = 65
	exitCorrupt       = 66 // RestartPreventExitStatus in the systemd unit
	exitUnreachable   = 69
	exitInternal      = 70
	exitUnknown       = 74
	exitBusy          = 75
	exitLost          = 76
	exitRefused       = 77
	exitNotExecutable = 126
	exitNotFound      = 127
	exitSignaled      = 128
)

// exitCodes documents the exit codes. The list in docs/commands.md is generated from it.
var exitCodes = []struct {
	code    int
	meaning string
}{
	{exitOK, "success"},
	{exitFailed, "`serve`, `check-config` or `journal` failed, corruption was found, or file I/O failed"},
	{exitUsage, "usage error"},
	{exitFalse, "negative result: key not found, condition not met, lock not held, or a check of `doctor` failed"},
	{exitWarning, "`doctor`: no check failed, but there are warnings"},
	{exitSkipped, "`doctor`: no problem was found, but some checks were skipped"},
	{exitRunUsage, "`lock run`: usage error"},
	{exitTooLarge, "value too large"},
	{exitCorrupt, "`serve`: the data is corrupt, or its encryption key or cluster settings are missing; restarting will not help"},
	{exitUnreachable, "the daemon or cluster is unavailable; the operation was not executed"},
	{exitInternal, "internal error or incompatible daemon version; see the daemon's log"},
	{exitUnknown, "no response; the operation may or may not have been executed"},
	{exitBusy, "`lock run`: another client holds the lock; the command was not started"},
	{exitLost, "`lock run`: the lock was lost while the command was running"},
	{exitRefused, "request rejected (such as not an integer, out of memory or permission denied); nothing changed"},
	{exitNotExecutable, "`lock run`: the command cannot be executed"},
	{exitNotFound, "`lock run`: command not found"},
	{exitSignaled, "`lock run`: the command was killed by a signal, whose number is added to 128"},
}

// exitError attaches an exit code to an error. If err is nil, no message is printed.
type exitError struct {
	code int
	err  error
}

func (e *exitError) Error() string {
	if e.err == nil {
		return fmt.Sprintf("exit code %d", e.code)
	}
	return e.err.Error()
}

func (e *exitError) Unwrap() error { return e.err }

// isUsageError is false for the exit code of a child of lock run, which has no message.
func (e *exitError) isUsageError() bool {
	return e.err != nil && (e.code == exitUsage || e.code == exitRunUsage)
}

// toExitError treats an error without an exit code, as cobra returns them, as a usage error.
func toExitError(err error) *exitError {
	if e, ok := errors.AsType[*exitError](err); ok {
		return e
	}
	return &exitError{code: exitUsage, err: err}
}

// wrapFailure attaches exitFailed to a non-nil error that has no exit code yet.
func wrapFailure(err error) error {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*exitError](err); ok {
		return &exitError{e.code, err}
	}
	return &exitError{exitFailed, err}
}

// exitUnless returns a silent exitFalse error unless ok is true.
func exitUnless(ok bool) error {
	if ok {
		return nil
	}
	return &exitError{code: exitFalse}
}

// wrapDialError attaches an exit code to a connection or handshake error.
func wrapDialError(err error) error {
	if e, ok := errors.AsType[*wire.Error](err); ok {
		return &exitError{exitCodeFor(e), err}
	}
	return &exitError{exitUnreachable, err}
}

// wrapCallError attaches an exit code to a request error. Without a response from the daemon, the
// outcome is unknown.
func wrapCallError(err error) error {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*wire.Error](err); ok {
		return &exitError{exitCodeFor(e), err}
	}
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("%w (--timeout)", err)
	}
	return &exitError{exitUnknown, fmt.Errorf("%w; the operation may or may not have been executed", err)}
}

// hasReason reports whether the daemon has responded with an error for this reason.
func hasReason(err error, reason string) bool {
	e, responded := errors.AsType[*wire.Error](err)
	return responded && slices.ContainsFunc(e.Details, func(d wire.Pair) bool { return d.Key == "reason" && d.Value == reason })
}

// exitCodeFor returns the exit code for an error that the daemon reported.
func exitCodeFor(e *wire.Error) int {
	switch e.Code {
	case wire.Busy:
		return exitBusy
	case wire.Refused:
		return exitRefused
	case wire.Unreachable:
		return exitUnknown
	case wire.TooLarge:
		return exitTooLarge
	case wire.Unavailable:
		return exitUnreachable
	}
	return exitInternal
}

// newExitCodes returns the exit-codes help topic.
func newExitCodes() *cobra.Command {
	var page strings.Builder
	page.WriteString("Exit codes:\n\n")
	for _, e := range exitCodes {
		fmt.Fprintf(&page, "  %3d  %s\n", e.code, e.meaning)
	}
	return &cobra.Command{Use: "exit-codes", Short: "Exit codes", Long: strings.TrimRight(page.String(), "\n")}
}
