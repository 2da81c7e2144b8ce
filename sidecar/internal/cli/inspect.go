package cli

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/display"
	"github.com/coatcheck/coatcheck/sidecar/internal/session/phpsession"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// scanTimeout is the default timeout of the commands that visit every entry.
const scanTimeout = time.Minute

func (r *remote) allowForScan(cmd *cobra.Command) {
	if !cmd.Flags().Changed("timeout") {
		r.timeout = scanTimeout
	}
}

func formatTime(unixMillis int64) string { return time.UnixMilli(unixMillis).Format(time.RFC3339) }

// printEndedSessions prints the history, and then how far back each server knows it.
func (l *listOptions) printEndedSessions(cmd *cobra.Command, params wire.Pairs) error {
	var history wire.EndedSessionsResponse
	if err := l.requestInto(cmd.Context(), "server.ended_sessions", append(params, pair("limit", l.limit)), &history); err != nil {
		return err
	}
	out := cmd.OutOrStdout()
	if l.json {
		return printJSON(out, history)
	}
	headings := []string{"TIME", "HANDLE", "CAUSE", "BY", "NEW HANDLE", "LABEL", "PREFIX", "USER"}
	if err := printColumns(out, headings, history.Sessions, func(s wire.EndedSession) []string {
		return []string{
			formatTime(s.EndedAt), formatName(s.Handle), formatName(s.Cause), formatName(s.By), formatName(s.Successor),
			formatName(s.Label), formatName(s.Prefix), formatName(s.User),
		}
	}); err != nil {
		return err
	}
	lines := []string{""}
	if len(history.Sessions) == l.limit {
		lines = append(lines, fmt.Sprintf("only the last %d are shown (--limit)", l.limit))
	}
	for _, server := range history.Servers {
		lines = append(lines, describeHistory(server))
	}
	_, err := fmt.Fprintln(out, strings.Join(lines, "\n"))
	return err
}

func describeHistory(h wire.ServerHistory) string {
	name := "the daemon"
	if h.Name != "" {
		name = "server " + display.QuoteIfNeeded(h.Name)
	}
	switch {
	case h.Absence != "":
		return name + " did not respond, so its part of the history is missing"
	case h.CompleteSince > h.StartedAt:
		return fmt.Sprintf("the history of %s is complete since %s; older entries were dropped", name, formatTime(h.CompleteSince))
	}
	return fmt.Sprintf("the history of %s is complete since %s, when it was last started", name, formatTime(h.StartedAt))
}

func newSessionsShow(daemon *remote) *cobra.Command {
	var filter prefixFlags
	cmd := &cobra.Command{
		Use:   "show HANDLE",
		Short: "Print the data of a session",
		Long: `Print the data of a session as a tree, if it is in PHP's serialization or JSON.
Of encrypted and other data, only the size is printed. Exits with 3 if no tenant
has the session.

The command neither waits for the session's lock nor extends its lifetime. It
requires root or the daemon's user on the main socket, and the daemon logs it.`,
		Example:           "  coatcheck sessions show fba24aae19927ca1",
		Args:              cobra.MatchAll(cobra.ExactArgs(1), checkHandles),
		ValidArgsFunction: daemon.completeSession,
		RunE: func(cmd *cobra.Command, args []string) error {
			params, err := filter.params(cmd)
			if err != nil {
				return err
			}
			daemon.allowForScan(cmd)
			var sessions []wire.SessionDataRow
			if err := daemon.requestInto(cmd.Context(), "server.read_sessions", append(params, pair("handle", args[0])), &sessions); err != nil {
				return err
			}
			if len(sessions) == 0 {
				return &exitError{exitFalse, fmt.Errorf("no session has this handle; try \"coatcheck sessions --ended --handle %s\"", args[0])}
			}
			if daemon.json {
				return printJSON(cmd.OutOrStdout(), sessions)
			}
			for _, s := range sessions {
				err = errors.Join(err, printSession(cmd.OutOrStdout(), s))
			}
			return err
		},
	}
	filter.register(cmd)
	return cmd
}

func printSession(w io.Writer, s wire.SessionDataRow) error {
	tree, isReadable := phpsession.FormatTree(string(s.Data))
	if !isReadable {
		tree = fmt.Sprintf("The %d bytes are encrypted, or in a format other than PHP's serialization and JSON.\n", s.Size)
	}
	headings := []string{"TENANT", "PREFIX", "BYTES", "EXPIRES IN", "LOCKED", "LABEL", "USER"}
	err := printColumns(w, headings, []wire.SessionRow{s.SessionRow}, func(s wire.SessionRow) []string {
		return []string{
			formatName(s.Tenant), formatName(s.Prefix), fmt.Sprint(s.Size), display.FormatMillis(s.TTLMillis), formatBool(s.Locked),
			formatName(s.Label), formatName(s.User),
		}
	})
	if err == nil {
		_, err = fmt.Fprint(w, "\n", tree)
	}
	return err
}

func (k *kvOptions) newBuckets() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "buckets",
		Short: "List the buckets that have keys",
		Long: `List the buckets that have keys, largest first. "" is the default bucket. The
sizes estimate memory. With more buckets than --limit, they can be too low.`,
		Example: "  coatcheck kv buckets",
		Args:    cobra.NoArgs,
	}
	limit := cmd.Flags().Int("limit", 1000, "maximum `NUMBER` of buckets to show")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		k.allowForScan(cmd)
		var buckets []wire.BucketRow
		if err := k.requestInto(cmd.Context(), "kv.buckets", wire.Fields("limit", *limit), &buckets); err != nil {
			return err
		}
		if k.json {
			return printJSON(cmd.OutOrStdout(), buckets)
		}
		if len(buckets) == *limit {
			cmd.PrintErrf("coatcheck: only the largest %d are shown (--limit)\n", *limit)
		}
		return printColumns(cmd.OutOrStdout(), []string{"ENTRIES", "BYTES", "SIZE", "BUCKET"}, buckets, func(b wire.BucketRow) []string {
			return []string{fmt.Sprint(b.Entries), fmt.Sprint(b.Bytes), display.FormatSize(b.Bytes), display.QuoteIfNeeded(b.Bucket)}
		})
	}
	return cmd
}

func (k *kvOptions) newLargest() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "largest",
		Short: "List the keys that take the most memory",
		Long: `List the keys that take the most memory, in all buckets or in --bucket. The
sizes include the key and its overhead, and are those after compression.`,
		Example: "  coatcheck kv largest --limit 10",
		Args:    cobra.NoArgs,
	}
	limit := cmd.Flags().Int("limit", 20, "`NUMBER` of keys to show")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		k.allowForScan(cmd)
		params := wire.Fields("limit", *limit)
		if cmd.Flags().Changed("bucket") {
			params = append(params, pair("bucket", k.bucket))
		}
		var values []wire.ValueRow
		if err := k.requestInto(cmd.Context(), "kv.largest", params, &values); err != nil {
			return err
		}
		if !k.json {
			return printColumns(cmd.OutOrStdout(), []string{"SIZE", "TYPE", "EXPIRES IN", "BUCKET", "KEY"}, values, formatValueRow)
		}
		objects := []wire.Pairs{}
		for _, v := range values {
			objects = append(objects, append(wire.Fields("bucket", v.Bucket, "type", v.Type, "bytes", v.Bytes, "ttl_ms", v.TTLMillis), bytesEntry("key", v.Key)))
		}
		return printJSON(cmd.OutOrStdout(), objects)
	}
	return cmd
}

func formatValueRow(v wire.ValueRow) []string {
	expiresIn := "-"
	if v.TTLMillis != nil {
		expiresIn = display.FormatMillis(*v.TTLMillis)
	}
	return []string{display.FormatSize(v.Bytes), formatName(v.Type), expiresIn, display.QuoteIfNeeded(v.Bucket), formatName(string(v.Key))}
}

// suggestBuckets tells where to look after a scan has found nothing.
func (k *kvOptions) suggestBuckets(cmd *cobra.Command) {
	const maxSuggestions = 5
	var buckets []wire.BucketRow
	if k.requestInto(cmd.Context(), "kv.buckets", wire.Fields("limit", maxSuggestions+1), &buckets) != nil {
		return // the scan itself has succeeded
	}
	var lines string
	for _, b := range buckets[:min(len(buckets), maxSuggestions)] {
		if b.Bucket != k.bucket {
			lines += fmt.Sprintf("  --bucket %s (%d)\n", display.QuoteIfNeeded(b.Bucket), b.Entries)
		}
	}
	if len(buckets) > maxSuggestions {
		lines += "  and more; see \"coatcheck kv buckets\"\n"
	}
	if lines != "" {
		cmd.PrintErrf("coatcheck: no keys match in bucket %s; these have keys:\n%s", display.QuoteIfNeeded(k.bucket), lines)
	}
}
