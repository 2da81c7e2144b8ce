package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/display"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func newContention() *cobra.Command {
	var r remote
	cmd := &cobra.Command{
		Use:   "contention",
		Short: "Show which routes make other requests wait",
		Long: `List the routes that held a session lock or a named lock while other requests
waited in the last hour, by the waiting time that they caused. A route that never
changed the session comes with the line that stops it from blocking others.

In the trial stage of a migration, no request waits. Those that would have are
counted as failed, although their pages are served.

In a cluster, the report covers all agents and servers.`,
		Example: "  coatcheck contention\n  coatcheck contention --json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var report status.Report
			if err := r.requestInto(cmd.Context(), "server.status", wire.Fields("contention", true), &report); err != nil {
				return err
			}
			if report.Contention == nil {
				return errors.New("the daemon's response has no contention report")
			}
			if missing := report.Contention.MissingNodes; len(missing) > 0 {
				fmt.Fprintf(cmd.ErrOrStderr(), "coatcheck: the report is incomplete and has no suggestions: no response from %s\n",
					display.EscapeLine(strings.Join(missing, ", ")))
			}
			if r.json {
				return printJSON(cmd.OutOrStdout(), report.Contention)
			}
			_, err := io.WriteString(cmd.OutOrStdout(), formatContention(report.Contention))
			return err
		},
	}
	r.addFlags(cmd.Flags())
	return cmd
}

func formatContention(report *status.Contention) string {
	if len(report.Routes) == 0 {
		return "No wait for a lock has ended in the last hour; \"coatcheck locks\" shows who is waiting now.\n"
	}
	var text strings.Builder
	for i, route := range report.Routes {
		if i > 0 {
			text.WriteString("\n")
		}
		writeBlockingRoute(&text, route)
	}
	if report.MoreRoutes > 0 {
		fmt.Fprintf(&text, "\nRoutes not shown: %d\n", report.MoreRoutes)
	}
	return text.String()
}

func writeBlockingRoute(text *strings.Builder, route status.BlockingRoute) {
	lock := "named lock"
	if route.Kind == "session" {
		lock = "session lock"
	}
	if route.User != "" {
		lock += " of " + display.EscapeLine(route.User)
	}
	fmt.Fprintf(text, "%s (%s)\n", formatRoute(route.Route), lock)
	table := tabwriter.NewWriter(text, 0, 0, 2, ' ', 0)
	heading := "Routes that waited:"
	if route.WaitedMS > 0 {
		fmt.Fprintf(table, "  Waiting caused:\t%s (waits: %d, failed: %d)\n", display.FormatMillis(route.WaitedMS), route.Waits, route.FailedWaits)
		fmt.Fprintf(table, "  Most blocked at once:\t%d on one host\n", route.MaxBlocked)
	} else {
		fmt.Fprintf(table, "  Waiting caused:\tnone (failed: %d, denied the lock without a wait)\n", route.FailedWaits)
		heading = "Routes that would wait:"
	}
	for _, waiter := range route.Waiters {
		fmt.Fprintf(table, "  %s\t%s\n", heading, formatWaiter(waiter))
		heading = ""
	}
	if route.MoreWaiters > 0 {
		fmt.Fprintf(table, "  \tand %d more\n", route.MoreWaiters)
	}
	if route.Holds > 0 {
		fmt.Fprintf(table, "  Mean hold time:\t%s (holds: %d)\n", display.FormatMillis(route.MeanHoldMS()), route.Holds)
		fmt.Fprintf(table, "  Session unchanged:\t%d of %d times\n", route.Unchanged, route.Holds)
	}
	if s := route.Suggestion; s != nil {
		fmt.Fprintf(table, "  Suggestion:\t%s:\n  \t%s\n", display.EscapeLine(s.Action), display.EscapeLine(s.Code))
	}
	_ = table.Flush() // a strings.Builder does not fail
}

func formatWaiter(waiter status.BlockedRoute) string {
	if waiter.WaitedMS == 0 {
		return fmt.Sprintf("%s (failed: %d)", formatRoute(waiter.Route), waiter.Waits)
	}
	return fmt.Sprintf("%s (%s)", formatRoute(waiter.Route), display.FormatMillis(waiter.WaitedMS))
}

func formatRoute(name string) string { return cmp.Or(display.EscapeLine(name), "(unnamed)") }
