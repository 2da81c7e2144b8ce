package cli

import (
	_ "embed"
	"errors"
	"io"
	"slices"
	"text/tabwriter"
	"text/template"
	"time"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/display"
	"github.com/coatcheck/coatcheck/sidecar/internal/doctor"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func newTop() *cobra.Command {
	var r remote
	var interval time.Duration
	cmd := &cobra.Command{
		Use:   "top",
		Short: "Show the status page in the terminal",
		Long: `Show problems, locks, waiters, recent metrics, memory usage, php-fpm workers and
cluster members. The display refreshes until interrupted; if standard output is
not a terminal, it is printed once.

The output covers all tenants, so it requires root or the daemon's user.`,
		Example: "  coatcheck top\n  coatcheck top --json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if r.json || !isTerminal(cmd.OutOrStdout()) {
				return r.printTop(cmd, cmd.OutOrStdout())
			}
			return watchOutput(cmd, interval, func(w io.Writer) error { return r.printTop(cmd, w) })
		},
	}
	r.addFlags(cmd.Flags())
	cmd.Flags().DurationVar(&interval, "interval", 2*time.Second, "refresh interval")
	return cmd
}

//go:embed top.txt
var topTemplateText string

var topTemplate = template.Must(template.New("").Funcs(template.FuncMap{
	"count": display.FormatCount, "size": display.FormatSize, "duration": display.FormatMillis, "name": formatName, "sparkline": sparkline,
	"sanitize": display.EscapeLine,
}).Parse(topTemplateText))

// topReport is the data of top.
type topReport struct {
	status.Report
	Problems []doctor.Finding `json:"problems"`
}

func (r *remote) printTop(cmd *cobra.Command, w io.Writer) error {
	var report topReport
	if err := r.requestInto(cmd.Context(), "server.status", wire.Fields("members", true, "details", true), &report.Report); err != nil {
		return err
	}
	report.Problems = doctor.ListProblems(report.Report)
	if r.json {
		return printJSON(w, report)
	}
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	return errors.Join(topTemplate.Execute(table, &report), table.Flush())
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
	width := (len(values)*sparkWidth + status.HistorySize - 1) / status.HistorySize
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
