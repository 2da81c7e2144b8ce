package main

import (
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"text/template"
	"time"
	"unicode"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/server/admin"
)

func newTop() *cobra.Command {
	var a asker
	var interval time.Duration
	cmd := &cobra.Command{
		Use:   "top",
		Short: "Show the status page in the terminal",
		Long: `Show the status page in the terminal: locks and the requests that wait for them,
the last hour, memory, php-fpm and the cluster. On a terminal the command
repeats this until it is interrupted. Otherwise it prints the page once. The
page shows all tenants, so only root and the user of the daemon may use this
command.`,
		Example: "  coatcheck top\n  coatcheck top --json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if a.json || !isTerminal(cmd.OutOrStdout()) {
				return a.top(cmd, cmd.OutOrStdout())
			}
			return repeat(cmd, interval, func(w io.Writer) error { return a.top(cmd, w) })
		},
	}
	a.addAll(cmd.Flags())
	cmd.Flags().DurationVar(&interval, "interval", 2*time.Second, "`TIME` between two updates")
	return cmd
}

//go:embed top.txt
var page string

var overview = template.Must(template.New("").Funcs(template.FuncMap{
	"count": admin.Count, "size": admin.Size, "span": admin.Span, "shown": shownOrDash, "sparkline": sparkline,
	"plain": plain,
}).Parse(page))

// plain drops control characters. PHP scripts choose the names of buckets, and a terminal obeys
// what it is sent.
func plain(s string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return -1
		}
		return r
	}, s)
}

// top prints what the status page shows, in its order.
func (a *asker) top(cmd *cobra.Command, w io.Writer) error {
	answer, err := a.ask(cmd.Context(), "server.overview", nil)
	if err != nil {
		return err
	}
	text, _ := answer.(string)
	if a.json {
		_, err := fmt.Fprintln(w, text)
		return err
	}
	var o admin.Overview
	if err := json.Unmarshal([]byte(text), &o); err != nil {
		return fmt.Errorf("read the daemon's answer; is it of another version? %w", err)
	}
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	return errors.Join(overview.Execute(table, &o), table.Flush())
}

// sparkWidth is the width of a sparkline in columns.
const sparkWidth = 40

// sparkline draws values with block characters. Each column shows the highest value of its time.
func sparkline(values []float64) string {
	const blocks = "▁▂▃▄▅▆▇█"
	if len(values) == 0 {
		return ""
	}
	steps, most := []rune(blocks), slices.Max(values)
	width := (len(values)*sparkWidth + admin.HistorySize - 1) / admin.HistorySize
	line := make([]rune, 0, width)
	for i := range width {
		part := values[i*len(values)/width : (i+1)*len(values)/width]
		level := 0
		if most > 0 && len(part) > 0 {
			level = int(slices.Max(part) / most * float64(len(steps)-1))
		}
		line = append(line, steps[level])
	}
	return string(line)
}
