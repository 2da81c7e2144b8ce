package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/display"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// remote holds the connection and output options of commands that talk to a running daemon.
type remote struct {
	socket  string
	timeout time.Duration
	json    bool
	user    string // whose sessions to access; empty means the caller
}

func (r *remote) addSocketFlag(flags *pflag.FlagSet) {
	socket := cmp.Or(os.Getenv("COATCHECK_SOCKET"), config.Default().Socket)
	flags.StringVar(&r.socket, "socket", socket, "`PATH` of the daemon's socket (COATCHECK_SOCKET)")
}

func (r *remote) addConnectionFlags(flags *pflag.FlagSet) {
	r.addSocketFlag(flags)
	flags.DurationVar(&r.timeout, "timeout", cmp.Or(r.timeout, 5*time.Second), "request timeout")
}

// addFlags registers the connection flags and --json.
func (r *remote) addFlags(flags *pflag.FlagSet) {
	r.addConnectionFlags(flags)
	flags.BoolVar(&r.json, "json", false, "print JSON")
}

// dial connects to the daemon. The caller must close the client.
func (r *remote) dial(ctx context.Context) (*client.Client, error) {
	if r.user != "" {
		return r.dialWith(ctx, r.dialAsUser)
	}
	return r.dialWith(ctx, client.Dial)
}

func (r *remote) dialWith(
	ctx context.Context, dial func(ctx context.Context, path, name string) (*client.Client, error),
) (*client.Client, error) {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	c, err := dial(ctx, r.socket, "coatcheck/"+Version)
	if err != nil {
		return nil, wrapDialError(err)
	}
	return c, nil
}

// call sends one request and returns its result.
func (r *remote) call(ctx context.Context, c *client.Client, method string, params wire.Pairs) (any, error) {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	result, err := c.Call(ctx, method, params)
	return result, wrapCallError(err)
}

// request sends a single request on a new connection.
func (r *remote) request(ctx context.Context, method string, params wire.Pairs) (any, error) {
	c, err := r.dial(ctx)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return r.call(ctx, c, method, params)
}

// requestInto is like request, but decodes the result into dst.
func (r *remote) requestInto(ctx context.Context, method string, params wire.Pairs, dst any) error {
	c, err := r.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	return wrapCallError(c.CallInto(ctx, method, params, dst))
}

func pair(key string, value any) wire.Pair { return wire.Pair{Key: key, Value: value} }

func newPing() *cobra.Command {
	var r remote
	cmd := &cobra.Command{
		Use:   "ping",
		Short: "Check that the daemon is responding",
		Long: `Check that the daemon is responding. Exits with 0 on success, which makes it
suitable for health checks.`,
		Example: "  coatcheck ping --socket /run/coatcheck/coatcheck.sock",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if _, err := r.request(cmd.Context(), "server.ping", nil); err != nil {
				return err
			}
			return r.printValue(cmd, pair("pong", true), "pong")
		},
	}
	r.addFlags(cmd.Flags())
	return cmd
}

func newStatus() *cobra.Command {
	var r remote
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show daemon and php-fpm status",
		Long: `Show the number of sessions, locks, waiters and connections. The output includes
php-fpm worker counts if the daemon was started with --fpm, and a cluster
summary if it is a cluster member.`,
		Example: "  coatcheck status --json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			result, err := r.request(cmd.Context(), "server.status", nil)
			if err != nil {
				return err
			}
			if r.json {
				return printJSON(cmd.OutOrStdout(), result)
			}
			report, _ := result.(map[string]any)
			return printStatus(cmd.OutOrStdout(), report)
		},
	}
	r.addFlags(cmd.Flags())
	return cmd
}

// printStatus prints one field per line, flattening nested maps to dotted keys.
func printStatus(w io.Writer, report row) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, key := range slices.Sorted(maps.Keys(report)) {
		nested, ok := report[key].(map[string]any)
		switch {
		case key == "cluster":
			fmt.Fprintf(table, "%s\t%s\n", key, formatClusterSummary(nested))
		case ok:
			for _, sub := range slices.Sorted(maps.Keys(nested)) {
				printStatusField(table, key+"."+sub, nested[sub])
			}
		default:
			printStatusField(table, key, report[key])
		}
	}
	return table.Flush()
}

func printStatusField(table io.Writer, key string, value any) {
	text := formatCell(key, value)
	switch {
	case key == "memory_limit" && toInt64(value) == 0:
		text = "unlimited"
	case key == "memory", key == "memory_limit", key == "near_cache.size", strings.HasSuffix(key, "_bytes"):
		text = display.FormatSize(toInt64(value))
	}
	fmt.Fprintf(table, "%s\t%s\n", strings.TrimSuffix(key, "_ms"), text)
}
