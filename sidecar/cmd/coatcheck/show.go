package main

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// printJSON writes one value on one line.
func printJSON(w io.Writer, v any) error { return json.NewEncoder(w).Encode(v) }

// print writes an answer: with --json as an object with one entry, otherwise as a line of text.
func (a *asker) print(cmd *cobra.Command, entry wire.Pair, words any) error {
	if a.json {
		return printJSON(cmd.OutOrStdout(), wire.Pairs{entry})
	}
	_, err := fmt.Fprintln(cmd.OutOrStdout(), words)
	return err
}

// show prints the answer to a command. If it is no, the exit code says so.
func (a *asker) show(cmd *cobra.Command, name string, answer any, err error) error {
	if err != nil {
		return err
	}
	return errors.Join(a.print(cmd, pair(name, answer), answer), yes(answer != false))
}

// bytesEntry returns the JSON entry for a binary string. JSON strings are UTF-8, so other bytes are
// encoded.
func bytesEntry(key string, b []byte) wire.Pair {
	if utf8.Valid(b) {
		return pair(key, string(b))
	}
	return pair(key+"_base64", base64.StdEncoding.EncodeToString(b))
}

// shown returns a name that is safe to print on a terminal. It quotes names that could be mistaken
// for something else.
func shown(s string) string {
	if s != "" && strings.IndexFunc(s, isUnfit) < 0 && utf8.ValidString(s) {
		return s
	}
	return strconv.Quote(s)
}

func isUnfit(r rune) bool { return !unicode.IsGraphic(r) || unicode.IsSpace(r) || r == '"' }

// duration shows a number of milliseconds, short ones exactly.
func duration(ms int64) string {
	d := time.Duration(ms) * time.Millisecond
	if d >= 10*time.Second {
		d = d.Round(time.Second)
	}
	return d.String()
}

// shownOrDash shows a name that may be empty.
func shownOrDash(s string) string {
	if s == "" {
		return "-"
	}
	return shown(s)
}

// cell shows a value of an answer. Values whose keys end in _ms are times.
func cell(key string, value any) string {
	switch v := value.(type) {
	case nil:
		return "-"
	case string:
		return shownOrDash(v)
	case bool:
		if v {
			return "yes"
		}
		return "no"
	}
	if strings.HasSuffix(key, "_ms") {
		return duration(number(value))
	}
	return fmt.Sprint(value)
}

// printTable prints a line for each row. A column is its heading and, after a colon, its key.
func printTable(w io.Writer, columns string, list []row) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	var heads, keys []string
	for column := range strings.SplitSeq(columns, ",") {
		head, key, _ := strings.Cut(column, ":")
		heads, keys = append(heads, head), append(keys, key)
	}
	fmt.Fprintln(table, strings.Join(heads, "\t"))
	for _, r := range list {
		cells := make([]string, len(keys))
		for i, key := range keys {
			cells[i] = cell(key, r[key])
		}
		fmt.Fprintln(table, strings.Join(cells, "\t"))
	}
	return table.Flush()
}

// repeat shows something again and again until it is interrupted. On a terminal it replaces what it
// showed before, and leaves out lines that do not fit.
func repeat(cmd *cobra.Command, interval time.Duration, show func(io.Writer) error) error {
	if interval <= 0 {
		return fmt.Errorf("--interval is %s; it must be greater than 0", interval)
	}
	out := cmd.OutOrStdout()
	for tick := time.NewTicker(interval); ; <-tick.C {
		var b bytes.Buffer
		if err := show(&b); err != nil {
			return err
		}
		text := b.String()
		if f, ok := out.(*os.File); ok && isTerminal(out) {
			lines := strings.SplitAfter(text, "\n")
			if size, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ); err == nil && size.Row > 1 {
				lines = lines[:min(len(lines), int(size.Row)-1)]
			}
			const home, noWrap, clear, wrap = "\x1b[H", "\x1b[?7l", "\x1b[J", "\x1b[?7h"
			text = home + noWrap + clear + strings.Join(lines, "") + wrap
		}
		if _, err := io.WriteString(out, text); err != nil {
			return err
		}
	}
}

// isTerminal reports whether w is a terminal.
func isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	_, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS)
	return err == nil
}

// row is one map of a list that the daemon answered.
type row map[string]any

func (r row) text(key string) string { s, _ := r[key].(string); return s }
func (r row) flag(key string) bool   { b, _ := r[key].(bool); return b }
func (r row) number(key string) int64 {
	return number(r[key])
}

func (r row) rows(key string) []row { return rows(r[key]) }

// rows returns the maps of a list.
func rows(v any) []row {
	list, _ := v.([]any)
	found := make([]row, 0, len(list))
	for _, e := range list {
		if m, ok := e.(map[string]any); ok {
			found = append(found, m)
		}
	}
	return found
}

// number returns an integer of an answer, whose type depends on its size.
func number(v any) int64 {
	if u, ok := v.(uint64); ok {
		return int64(u)
	}
	n, _ := v.(int64)
	return n
}
