package cli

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
	var r remote
	var interval time.Duration
	cmd := &cobra.Command{
		Use:   "top",
		Short: "Show the status page in the terminal",
		Long: `Show locks, waiters, recent metrics, memory usage, php-fpm workers and cluster
members. The display refreshes until interrupted; if standard output is not a
terminal, it is printed once.

The output covers all tenants, so it requires root or the daemon's user.`,
		Example: "  coatcheck top\n  coatcheck top --json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if r.json || !isTerminal(cmd.OutOrStdout()) {
				return r.printOverview(cmd, cmd.OutOrStdout())
			}
			return watchOutput(cmd, interval, func(w io.Writer) error { return r.printOverview(cmd, w) })
		},
	}
	r.addFlags(cmd.Flags())
	cmd.Flags().DurationVar(&interval, "interval", 2*time.Second, "refresh interval")
	return cmd
}

//go:embed top.txt
var topTemplateText string

var topTemplate = template.Must(template.New("").Funcs(template.FuncMap{
	"count": admin.FormatCount, "size": admin.FormatSize, "duration": admin.FormatMillis, "name": formatName, "sparkline": sparkline,
	"sanitize": stripControlChars,
}).Parse(topTemplateText))

// stripControlChars prevents terminal escape injection through client-supplied names.
func stripControlChars(s string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return -1
		}
		return r
	}, s)
}

func (r *remote) printOverview(cmd *cobra.Command, w io.Writer) error {
	result, err := r.request(cmd.Context(), "server.overview", nil)
	if err != nil {
		return err
	}
	text, _ := result.(string)
	if r.json {
		_, err := fmt.Fprintln(w, text)
		return err
	}
	var o admin.Overview
	if err := json.Unmarshal([]byte(text), &o); err != nil {
		return fmt.Errorf("decode overview (the daemon's version may be incompatible): %w", err)
	}
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	return errors.Join(topTemplate.Execute(table, &o), table.Flush())
}

// sparkWidth is the width of a sparkline in columns.
const sparkWidth = 40

// sparkline draws values with block characters, downsampling to the maximum per column.
func sparkline(values []float64) string {
	const blocks = "▁▂▃▄▅▆▇█"
	if len(values) == 0 {
		return ""
	}
	steps := []rune(blocks)
	peak := slices.Max(values)
	width := (len(values)*sparkWidth + admin.HistorySize - 1) / admin.HistorySize
	line := make([]rune, 0, width)
	for i := range width {
		window := values[i*len(values)/width : (i+1)*len(values)/width]
		level := 0
		if peak > 0 && len(window) > 0 {
			level = int(slices.Max(window) / peak * float64(len(steps)-1))
		}
		line = append(line, steps[level])
	}
	return string(line)
}
