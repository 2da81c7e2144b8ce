package migrate

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strconv"
	"syscall"
	"time"
)

// Query is a [Source] that runs a command, such as a database client, once for each pass.
//
// Each line of the output has three columns, separated by a tab or "|": the session's ID, its expiry
// as a Unix time in seconds, and its data. The data is hexadecimal, except for Laravel, whose table
// already contains base64.
type Query struct {
	Command []string // the program and its arguments
	PHP     PHP
	Timeout time.Duration // for each line, and for the exit after the last one
	Stderr  io.Writer     // receives the command's error messages
}

// String identifies the arguments by their hash, because they may contain credentials.
func (q Query) String() string {
	digest := sha256.Sum256(fmt.Appendf(nil, "%q", q.Command))
	return fmt.Sprintf("the output of %s (command %x)", q.Command[0], digest[:8])
}

// Each implements Source. It visits nothing until the command has succeeded. That also keeps the
// query short, which matters because a reader blocks the site's writes in SQLite and MyISAM.
func (q Query) Each(ctx context.Context, skipped Tally, visit func(Session) error) error {
	rows, err := q.runCommand(ctx)
	if err != nil {
		return err
	}
	for _, row := range rows {
		if row.Expires.Before(time.Now()) {
			skipped[Expired]++
			continue
		}
		s := q.PHP.decodeItem(row.ID, row.Data, row.Expires, false, skipped)
		if s == nil {
			continue
		}
		s.Precedence = ReplacesAny // the operator may have corrected the query's lifetime since an earlier run
		if err := visit(*s); err != nil {
			return err
		}
	}
	return nil
}

// Get implements Source. A query reads a snapshot, so a session that Each did not visit is gone.
func (Query) Get(context.Context, string) (*Session, error) { return nil, nil }

// Close implements Source.
func (Query) Close() error { return nil }

// runCommand returns the rows that the command prints.
func (q Query) runCommand(ctx context.Context) ([]Session, error) {
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	cmd := exec.CommandContext(ctx, q.Command[0], q.Command[1:]...)
	cmd.Stderr = q.Stderr
	// Without a terminal, a password prompt fails in the first pass instead of stalling the final one.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	output, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	cmd.Cancel = func() error {
		// A child that has left the process group could otherwise keep the pipe open.
		return errors.Join(syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL), output.Close())
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	watchdog := time.AfterFunc(q.Timeout, func() {
		abort(fmt.Errorf("the command printed no line for %s; check the database, or raise --timeout", q.Timeout))
	})
	defer watchdog.Stop()

	rows, err := q.readRows(output, func() { watchdog.Reset(q.Timeout) })
	if err != nil {
		abort(err)
	}
	if err := cmd.Wait(); err != nil {
		abort(fmt.Errorf("the command failed: %w", err))
	}
	if firstErr := context.Cause(ctx); firstErr != nil {
		return nil, fmt.Errorf("line %d: %w", len(rows)+1, firstErr)
	}
	return rows, nil
}

// maxLineBytes fits the largest session that any daemon accepts, in hexadecimal.
const maxLineBytes = 2 * maxFrameBytes

// readRows calls onRow after each row. On error, it also returns the preceding rows.
func (q Query) readRows(output io.Reader, onRow func()) (rows []Session, err error) {
	lines := bufio.NewScanner(output)
	lines.Buffer(nil, maxLineBytes)
	lines.Split(scanCompleteLines)
	for lines.Scan() {
		row, err := q.parseRow(lines.Bytes())
		if err != nil {
			return rows, err
		}
		rows = append(rows, row)
		onRow()
	}
	return rows, lines.Err()
}

// scanCompleteLines is like bufio.ScanLines, but rejects a last line that may have been truncated.
func scanCompleteLines(data []byte, atEOF bool) (advance int, line []byte, err error) {
	advance, line, err = bufio.ScanLines(data, false)
	isTruncated := atEOF && advance == 0 && len(data) > 0
	if isTruncated {
		return 0, nil, errors.New("the output ends in the middle of the line")
	}
	return advance, line, err
}

// unixTimeBits admits any plausible time in seconds, but not the current time in milliseconds.
const unixTimeBits = 36

// parseRow never quotes the line in an error, because any column may be a session's ID or data.
func (q Query) parseRow(line []byte) (Session, error) {
	separator := []byte("\t")
	if !bytes.Contains(line, separator) {
		separator = []byte("|")
	}
	columns := bytes.Split(line, separator)
	count := len(columns)
	if count < 3 {
		return Session{}, fmt.Errorf("expected 3 columns, found %d; print the ID, expiry and data, separated by a tab or |", count)
	}
	id := bytes.Join(columns[:count-2], separator) // a visitor may have chosen one that contains "|"
	expiry, err := strconv.ParseUint(string(columns[count-2]), 10, unixTimeBits)
	if err != nil {
		return Session{}, errors.New("the second column is not a Unix time in seconds; check the query, and turn off column headers")
	}
	encoding, decode := "hexadecimal", hex.AppendDecode
	if q.PHP.Format == Laravel {
		encoding, decode = "base64", base64.StdEncoding.AppendDecode
	}
	data, err := decode(nil, columns[count-1])
	if err != nil {
		return Session{}, fmt.Errorf("the third column is not %s; check the query and --format", encoding)
	}
	return Session{ID: string(id), Data: data, Expires: time.Unix(int64(expiry), 0)}, nil
}
