package cli

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/coatcheck/coatcheck/sidecar/internal/display"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// printJSON writes one value on one line.
func printJSON(w io.Writer, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(w, display.Escape(string(text))) // package json leaves DEL and C1 as they are
	return err
}

// printValue prints entry as a JSON object if --json is set, and text otherwise.
func (r *remote) printValue(cmd *cobra.Command, entry wire.Pair, text any) error {
	if r.json {
		return printJSON(cmd.OutOrStdout(), wire.Pairs{entry})
	}
	_, err := fmt.Fprintln(cmd.OutOrStdout(), text)
	return err
}

// printResult prints the result of a request. A false result also sets the exit code.
func (r *remote) printResult(cmd *cobra.Command, name string, result any, err error) error {
	if err != nil {
		return err
	}
	return errors.Join(r.printValue(cmd, pair(name, result), result), exitUnless(result != false))
}

// bytesEntry returns a JSON field for binary data, base64-encoded unless it is valid UTF-8.
func bytesEntry(key string, b []byte) wire.Pair {
	if utf8.Valid(b) {
		return pair(key, string(b))
	}
	return pair(key+"_base64", base64.StdEncoding.EncodeToString(b))
}

// formatName is like display.QuoteIfNeeded, but returns "-" for an empty name.
func formatName(s string) string {
	if s == "" {
		return "-"
	}
	return display.QuoteIfNeeded(s)
}

func formatBool(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

// formatCell formats a response field. By protocol convention, fields ending in _ms are durations.
func formatCell(key string, value any) string {
	switch v := value.(type) {
	case nil:
		return "-"
	case string:
		return formatName(v)
	case bool:
		return formatBool(v)
	}
	if strings.HasSuffix(key, "_ms") {
		return display.FormatMillis(toInt64(value))
	}
	return fmt.Sprint(value)
}

// printTable prints decoded maps. columns is a comma-separated list of HEADING:key pairs.
func printTable(w io.Writer, columns string, list []row) error {
	var headings, keys []string
	for column := range strings.SplitSeq(columns, ",") {
		heading, key, _ := strings.Cut(column, ":")
		headings = append(headings, heading)
		keys = append(keys, key)
	}
	return printColumns(w, headings, list, func(r row) (cells []string) {
		for _, key := range keys {
			cells = append(cells, formatCell(key, r[key]))
		}
		return cells
	})
}

// printColumns prints one aligned line for each item. The cells must have no control characters.
func printColumns[T any](w io.Writer, headings []string, items []T, formatCells func(T) []string) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, strings.Join(headings, "\t"))
	for _, item := range items {
		fmt.Fprintln(table, strings.Join(formatCells(item), "\t"))
	}
	return table.Flush()
}

// watchOutput calls render at every interval until interrupted. On a terminal, it redraws in place
// and truncates the output to the window's height.
func watchOutput(cmd *cobra.Command, interval time.Duration, render func(io.Writer) error) error {
	if interval <= 0 {
		return fmt.Errorf("--interval is %s; it must be greater than 0", interval)
	}
	out := cmd.OutOrStdout()
	for tick := time.NewTicker(interval); ; <-tick.C {
		var b bytes.Buffer
		if err := render(&b); err != nil {
			return err
		}
		text := b.String()
		if f, ok := out.(*os.File); ok && isTerminal(out) {
			lines := strings.SplitAfter(text, "\n")
			if _, rows, err := term.GetSize(int(f.Fd())); err == nil && rows > 1 {
				lines = lines[:min(len(lines), rows-1)]
			}
			const home, noWrap, erase, wrap = "\x1b[H", "\x1b[?7l", "\x1b[J", "\x1b[?7h"
			text = home + noWrap + erase + strings.Join(lines, "") + wrap
		}
		if _, err := io.WriteString(out, text); err != nil {
			return err
		}
	}
}

// isTerminal reports whether w is a terminal.
func isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// row is a decoded response map. Its accessors return zero values for missing fields.
type row map[string]any

func (r row) getString(key string) string { s, _ := r[key].(string); return s }
func (r row) getBool(key string) bool     { b, _ := r[key].(bool); return b }
func (r row) getInt(key string) int64 {
	return toInt64(r[key])
}

func (r row) getRows(key string) []row { return toRows(r[key]) }

// toRows converts a decoded list of maps.
func toRows(v any) []row {
	list, _ := v.([]any)
	found := make([]row, 0, len(list))
	for _, e := range list {
		if m, ok := e.(map[string]any); ok {
			found = append(found, m)
		}
	}
	return found
}

// toInt64 converts a decoded MessagePack integer, which may be signed or unsigned.
func toInt64(v any) int64 {
	if u, ok := v.(uint64); ok {
		return int64(u)
	}
	n, _ := v.(int64)
	return n
}
