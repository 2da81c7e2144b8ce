package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// The exit codes of all commands. Codes from 64 on follow sysexits.h where it has a suitable one,
// because few commands that run under `lock run` use these codes.
const (
	exitOK            = 0
	exitFailed        = 1
	exitUsage         = 2
	exitNo            = 3
	exitRunUsage      = 64
	exitTooLarge      = 65
	exitUnreadable    = 66 // the systemd unit knows it too
	exitUnreachable   = 69
	exitFault         = 70
	exitUnknown       = 74
	exitTaken         = 75
	exitLost          = 76
	exitRefused       = 77
	exitNotExecutable = 126
	exitNotFound      = 127
	exitSignalled     = 128
)

// exitCodes is the table of exit codes. docs/commands.md repeats it.
var exitCodes = []struct {
	code    int
	meaning string
}{
	{exitOK, "done; the answer is yes"},
	{exitFailed, "`serve` or `check-config` failed, `journal` failed or found damage, or a file could not be written or read"},
	{exitUsage, "the command line is wrong"},
	{exitNo, "the answer is no: the key does not exist, the condition was not met, or nobody held the lock"},
	{exitRunUsage, "the command line of `lock run` is wrong"},
	{exitTooLarge, "the value is too large for the daemon"},
	{exitUnreadable, "`serve`: the data is damaged, or encrypted with a missing key. Another start would fail too"},
	{exitUnreachable, "the daemon cannot be reached, is stopping, or cannot reach the other hosts; nothing was done"},
	{exitFault, "an error of the daemon, or a daemon of another version; see its log"},
	{exitUnknown, "there was no answer: the command may or may not have been done"},
	{exitTaken, "`lock run`: another client holds the lock; the command was not started"},
	{exitLost, "`lock run`: the lock was lost before the command ended"},
	{exitRefused, "the daemon refused: the value is not an integer, memory is full, this user is not allowed, and so on; nothing was changed"},
	{exitNotExecutable, "`lock run`: the command cannot be executed"},
	{exitNotFound, "`lock run`: the command does not exist"},
	{exitSignalled, "and more: a signal ended the command of `lock run`; its number is added"},
}

// exitError is an error with its own exit code. Without err the command prints no message.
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

// failed returns the error for a failure of the daemon itself or of its settings.
func failed(err error) error {
	if err == nil {
		return nil
	}
	return &exitError{exitFailed, err}
}

// yes returns nil if answer is true, and an error with exitNo otherwise.
func yes(answer bool) error {
	if answer {
		return nil
	}
	return &exitError{code: exitNo}
}

// unreachable returns the error for a failed connection.
func unreachable(err error) error {
	if e, ok := errors.AsType[*wire.Error](err); ok {
		return &exitError{codeOf(e), err}
	}
	return &exitError{exitUnreachable, err}
}

// unanswered returns the error for a failed request: the daemon's own error, or that it did not
// answer.
func unanswered(err error) error {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*wire.Error](err); ok {
		return &exitError{codeOf(e), err}
	}
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("%w (--timeout)", err)
	}
	return &exitError{exitUnknown, fmt.Errorf("%w; it may or may not have been done", err)}
}

// codeOf returns the exit code for an error that the daemon reported.
func codeOf(e *wire.Error) int {
	switch e.Code {
	case wire.Busy:
		return exitTaken
	case wire.Refused:
		return exitRefused
	case wire.Unreachable:
		return exitUnknown
	case wire.TooLarge:
		return exitTooLarge
	case wire.Unavailable:
		return exitUnreachable
	}
	return exitFault
}

// newExitCodes returns a help page. It is not a command that can run.
func newExitCodes() *cobra.Command {
	var page strings.Builder
	page.WriteString("The exit codes of all commands:\n\n")
	for _, e := range exitCodes {
		fmt.Fprintf(&page, "  %3d  %s\n", e.code, e.meaning)
	}
	return &cobra.Command{Use: "exit-codes", Short: "The exit codes of all commands", Long: strings.TrimRight(page.String(), "\n")}
}
