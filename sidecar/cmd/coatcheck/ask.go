package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// asker is a command that sends requests to a running daemon.
type asker struct {
	socket  string
	timeout time.Duration
	json    bool
	user    string // whose sessions to access; empty means the caller
}

// addTo adds the flags that select the daemon.
func (a *asker) addTo(flags *pflag.FlagSet) {
	socket := cmp.Or(os.Getenv("COATCHECK_SOCKET"), config.Default().Socket)
	flags.StringVar(&a.socket, "socket", socket, "`PATH` of the daemon's socket (COATCHECK_SOCKET)")
	flags.DurationVar(&a.timeout, "timeout", 5*time.Second, "longest `TIME` to wait for an answer")
}

// addAll adds the flags of a command that prints an answer.
func (a *asker) addAll(flags *pflag.FlagSet) {
	a.addTo(flags)
	flags.BoolVar(&a.json, "json", false, "print JSON")
}

// dial connects. The caller closes the client.
func (a *asker) dial(ctx context.Context) (*client.Client, error) {
	if a.user != "" {
		return a.dialBy(ctx, a.dialAsUser)
	}
	return a.dialBy(ctx, client.Dial)
}

func (a *asker) dialBy(
	ctx context.Context, dial func(ctx context.Context, path, name string) (*client.Client, error),
) (*client.Client, error) {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	c, err := dial(ctx, a.socket, "coatcheck/"+version)
	if err != nil {
		return nil, unreachable(err)
	}
	return c, nil
}

// call sends one request and returns its result.
func (a *asker) call(ctx context.Context, c *client.Client, method string, params wire.Pairs) (any, error) {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	result, err := c.Call(ctx, method, params)
	return result, unanswered(err)
}

// ask connects, calls one method and returns its result.
func (a *asker) ask(ctx context.Context, method string, params wire.Pairs) (any, error) {
	c, err := a.dial(ctx)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return a.call(ctx, c, method, params)
}

func pair(key string, value any) wire.Pair { return wire.Pair{Key: key, Value: value} }

func newPing() *cobra.Command {
	var a asker
	cmd := &cobra.Command{
		Use:   "ping",
		Short: "Check that the daemon answers",
		Long: `Check that the daemon answers. The exit code is 0 only if it does, so health
checks can use this command.`,
		Example: "  coatcheck ping --socket /run/coatcheck/coatcheck.sock",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if _, err := a.ask(cmd.Context(), "server.ping", nil); err != nil {
				return err
			}
			return a.print(cmd, pair("pong", true), "pong")
		},
	}
	a.addAll(cmd.Flags())
	return cmd
}

func newStatus() *cobra.Command {
	var a asker
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the state of the daemon and its php-fpm pool",
		Long: `Show the state of the daemon: sessions, locks, waiting requests and connections.
If the daemon knows the address of php-fpm (--fpm), the busy and idle workers
are shown too. In a cluster, one line is about the cluster.`,
		Example: "  coatcheck status --json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			result, err := a.ask(cmd.Context(), "server.status", nil)
			if err != nil {
				return err
			}
			if a.json {
				return printJSON(cmd.OutOrStdout(), result)
			}
			status, _ := result.(map[string]any)
			printStatus(cmd.OutOrStdout(), status)
			return nil
		},
	}
	a.addAll(cmd.Flags())
	return cmd
}

// printStatus prints one value a line. Lines about the php-fpm pool begin with its name.
func printStatus(w io.Writer, status row) {
	for _, key := range slices.Sorted(maps.Keys(status)) {
		part, ok := status[key].(map[string]any)
		switch {
		case key == "cluster":
			fmt.Fprintf(w, "%-14s %s\n", key, clusterLine(part))
		case ok:
			for _, sub := range slices.Sorted(maps.Keys(part)) {
				fmt.Fprintf(w, "%-14s %s\n", key+"."+sub, cell(sub, part[sub]))
			}
		default:
			fmt.Fprintf(w, "%-14s %s\n", strings.TrimSuffix(key, "_ms"), cell(key, status[key]))
		}
	}
}
