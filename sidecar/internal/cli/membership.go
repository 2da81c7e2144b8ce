package cli

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/schollz/progressbar/v3"
	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

const (
	clusterPollInterval = 100 * time.Millisecond
	defaultClusterWait  = 10 * time.Minute
)

// pollCluster calls attempt until it succeeds, fails permanently, or the deadline has passed, and
// returns its last error.
func pollCluster(ctx context.Context, deadline time.Time, attempt func() error) error {
	for {
		err := attempt()
		exit, ok := errors.AsType[*exitError](err)
		transient := ok && (exit.code == exitFalse || exit.code == exitUnreachable || exit.code == exitUnknown)
		if !transient || time.Now().After(deadline) {
			return err
		}
		select {
		case <-time.After(clusterPollInterval):
		case <-ctx.Done():
			return err
		}
	}
}

// awaitCluster polls the membership until check returns nil. The error of check is a negative
// result.
func (r *remote) awaitCluster(ctx context.Context, deadline time.Time, check func(cluster row) error) error {
	return pollCluster(ctx, deadline, func() error {
		cluster, err := r.requestMembers(ctx)
		if err != nil {
			return err
		}
		if err := check(cluster); err != nil {
			return &exitError{exitFalse, err}
		}
		return nil
	})
}

// serverState returns the state of a server in the result of requestMembers, or "".
func serverState(cluster row, name string) string {
	for _, server := range cluster.getRows("servers") {
		if server.getString("name") == name {
			return server.getString("state")
		}
	}
	return ""
}

// membershipCommand holds the options of a command that changes the membership.
type membershipCommand struct {
	remote
	wait time.Duration
}

func (c *membershipCommand) bind(cmd *cobra.Command) *cobra.Command {
	c.addFlags(cmd.Flags())
	cmd.Flags().DurationVar(&c.wait, "wait", defaultClusterWait, "how long to wait for completion; 0 does not wait")
	return cmd
}

// change requests a change, and waits until done reports that it has been carried out.
func (c *membershipCommand) change(
	cmd *cobra.Command, method string, params wire.Pairs, message string, done func(cluster row) bool,
) error {
	if _, err := c.request(cmd.Context(), method, params); err != nil {
		return err
	}
	return c.awaitCompletion(cmd, message, done)
}

func (c *membershipCommand) awaitCompletion(cmd *cobra.Command, message string, done func(cluster row) bool) error {
	if c.wait == 0 {
		return c.printValue(cmd, pair("done", false), "accepted; coatcheck members shows the progress")
	}
	meter := startProgress(cmd.ErrOrStderr(), fmt.Sprintf("groups in place, of %d:", replica.Groups), unknownTotal,
		progressbar.OptionShowTotalBytes(false))
	err := c.awaitCluster(cmd.Context(), time.Now().Add(c.wait), func(cluster row) error {
		meter.set(int(cluster.getInt("groups") - cluster.getInt("rebalancing")))
		if done(cluster) {
			return nil
		}
		return fmt.Errorf("not complete yet (%s); check coatcheck members for unreachable servers", describeGroups(cluster))
	})
	meter.stop()
	if err != nil {
		return &exitError{exitFalse, fmt.Errorf("the change was accepted and continues in the background: %w", err)}
	}
	return c.printValue(cmd, pair("done", true), message)
}

func isBalanced(cluster row) bool { return cluster.getInt("rebalancing") == 0 }

func newClusterBootstrap() *cobra.Command {
	var c membershipCommand
	return c.bind(&cobra.Command{
		Use:   "bootstrap NAME...",
		Short: "Create a cluster of the named servers",
		Long: `Create a cluster of the named servers. Run it once, on any node. Servers never
create a cluster by themselves.

The command waits until all named servers are running and connected. One of them
may have data from a standalone daemon or a backup, which becomes the cluster's
data; the others must be empty. If they form a cluster already, it does nothing.

Do not run it again for servers that have lost their disks while another member
of their cluster may still be running: there would be two clusters.`,
		Example: "  coatcheck cluster bootstrap web1 web2 web3",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, names []string) error {
			servers := make([][]byte, len(names))
			for i, name := range names {
				servers[i] = []byte(name)
			}
			announced := false
			err := pollCluster(cmd.Context(), time.Now().Add(c.wait), func() error {
				_, err := c.request(cmd.Context(), "cluster.bootstrap", wire.Pairs{pair("servers", servers)})
				if exit, ok := errors.AsType[*exitError](err); ok && exit.code == exitUnreachable && c.wait > 0 && !announced {
					announced = true
					cmd.PrintErrln("waiting:", err)
				}
				return err
			})
			if err != nil {
				return err
			}
			return c.awaitCompletion(cmd, "bootstrapped", func(cluster row) bool {
				return cluster.getString("uuid") != "" && cluster.getBool("ready") && isBalanced(cluster)
			})
		},
	})
}

func newClusterAdd() *cobra.Command {
	var c membershipCommand
	return c.bind(&cobra.Command{
		Use:   "add NAME",
		Short: "Add a server",
		Long: `Add a server and wait until it has received its share of the replicas. It must
be running, with an empty data directory, and be listed by "coatcheck members".

For a server that is a member already, the command applies a changed
cluster.zone. Agents need not be added.`,
		Example: "  coatcheck cluster add db4",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			name := args[0]
			return c.change(cmd, "cluster.join", wire.Pairs{pair("name", name)}, "added "+name, func(cluster row) bool {
				return serverState(cluster, name) == "member" && isBalanced(cluster)
			})
		},
	})
}

func newClusterReplace() *cobra.Command {
	var c membershipCommand
	return c.bind(&cobra.Command{
		Use:   "replace OLD NEW",
		Short: "Replace a server with another",
		Long: `Move the replicas of server OLD, which may be down, to the running server NEW,
and remove OLD. It can be stopped when the command has succeeded.

A server that keeps its name needs no command, even if its disk or its address
is new.`,
		Example: "  coatcheck cluster replace db2 db4",
		Args:    cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			old, name := args[0], args[1]
			params := wire.Pairs{pair("name", name), pair("replaces", old)}
			return c.change(cmd, "cluster.join", params, "replaced "+old+" with "+name, func(cluster row) bool {
				return serverState(cluster, name) == "member" && hasLeft(cluster, old)
			})
		},
	})
}

// hasLeft also requires balance, because a server that has just started does not know of all replicas.
func hasLeft(cluster row, name string) bool {
	state := serverState(cluster, name)
	return state != "member" && state != "leaving" && isBalanced(cluster)
}

func newClusterRemove() *cobra.Command {
	var c membershipCommand
	return c.bind(&cobra.Command{
		Use:   "remove NAME",
		Short: "Remove a server",
		Long: `Move the replicas of a server, which may be down, to the other servers and remove
it. It can be stopped when the command has succeeded.

The command is refused if fewer servers than replicas would remain, or if a
group would be left without a quorum of reachable voters.`,
		Example: "  coatcheck cluster remove db4",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			name := args[0]
			return c.change(cmd, "cluster.forget", wire.Pairs{pair("name", name)}, "removed "+name, func(cluster row) bool {
				return hasLeft(cluster, name)
			})
		},
	})
}

func newClusterSetReplicas() *cobra.Command {
	var c membershipCommand
	return c.bind(&cobra.Command{
		Use:   "set-replicas 1|3|5",
		Short: "Change the number of replicas",
		Long: `Change the number of servers that hold each key. The setting cluster.replicas
applies only when the cluster is bootstrapped.`,
		Example: "  coatcheck cluster set-replicas 5",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			replicas, err := strconv.ParseInt(args[0], 10, 64)
			if err != nil {
				return fmt.Errorf("the number of replicas must be 1, 3 or 5, not %q", args[0])
			}
			params := wire.Pairs{pair("replicas", replicas)}
			return c.change(cmd, "cluster.set_replicas", params, "replicas: "+args[0], func(cluster row) bool {
				return cluster.getInt("replicas") == replicas && isBalanced(cluster)
			})
		},
	})
}
