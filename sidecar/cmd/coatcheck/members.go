package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func newMembers() *cobra.Command {
	var r remote
	cmd := &cobra.Command{
		Use:   "members",
		Short: "List cluster members",
		Long: `List the cluster's members as seen from this node. Keys are partitioned into 32
Raft groups.

  LEADER   groups that the node leads
  VOTER    groups in which the node has a voting replica
  LAGGING  replicas on the node that are known not to have caught up

In a two-node cluster, one node leads every group and the other is a learner.
The last line shows the state of the local node.`,
		Example: "  coatcheck members\n  coatcheck members --json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			result, err := r.request(cmd.Context(), "cluster.members", nil)
			if err != nil {
				return err
			}
			if r.json {
				return printJSON(cmd.OutOrStdout(), result)
			}
			cluster, _ := result.(map[string]any)
			return printMembers(cmd.OutOrStdout(), cluster)
		},
	}
	r.addFlags(cmd.Flags())
	return cmd
}

func printMembers(w io.Writer, cluster row) error {
	members := cluster.getRows("members")
	slices.SortStableFunc(members, func(x, y row) int { return strings.Compare(x.getString("name"), y.getString("name")) })
	if err := printTable(w, "NAME:name,ID:id,ADDRESS:address,ALIVE:alive,LAST CONTACT:last_contact_ms,"+
		"LEADER:leader_groups,VOTER:voter_groups,LAGGING:lagging_groups", members); err != nil {
		return err
	}
	_, err := fmt.Fprintf(w, "\nlocal node %s of cluster %s: %s\n", cluster.getString("node"), cluster.getString("cluster"), describeNodeState(cluster))
	return err
}

func describeNodeState(cluster row) string {
	switch {
	case cluster.getBool("leaving"):
		return "draining or drained; forwarding requests to other nodes"
	case cluster.getBool("ready"):
		return "ready"
	}
	return cluster.getString("not_ready_reason")
}

// formatClusterSummary returns the cluster line of the status command.
func formatClusterSummary(c row) string {
	return fmt.Sprintf("%s: %d members, %d alive; %s leads %d of %d groups: %s", c.getString("id"), c.getInt("members"),
		c.getInt("alive"), quoteIfNeeded(c.getString("name")), c.getInt("leader_groups"), c.getInt("groups"), describeNodeState(c))
}

// membershipChange describes a command that changes cluster membership.
type membershipChange struct {
	remote
	method  string
	message string // printed on success
}

func (c *membershipChange) bindCommand(cmd *cobra.Command, params func(args []string) wire.Pairs) *cobra.Command {
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if _, err := c.request(cmd.Context(), c.method, params(args)); err != nil {
			return err
		}
		return c.printValue(cmd, pair("done", true), c.message)
	}
	c.addFlags(cmd.Flags())
	return cmd
}

func newClusterJoin() *cobra.Command {
	c := membershipChange{method: "cluster.join", message: "joining; run coatcheck members to check readiness"}
	return c.bindCommand(&cobra.Command{
		Use:   "join [HOST:PORT]",
		Short: "Join a cluster, or cancel a leave",
		Long: `Join the cluster through the node whose gossip address is HOST:PORT, like the
cluster.join setting. Discovered members are persisted, so this is needed only
once.

The command also cancels a previous "coatcheck cluster leave", in which case
HOST:PORT is optional.`,
		Example: "  coatcheck cluster join 10.0.0.1:7946\n  coatcheck cluster join",
		Args:    cobra.MaximumNArgs(1),
	}, func(args []string) (p wire.Pairs) {
		for _, address := range args {
			p = append(p, pair("address", address))
		}
		return p
	})
}

// leaveTimeout must exceed the daemon's own timeout for draining.
const leaveTimeout = 90 * time.Second

func newClusterLeave() *cobra.Command {
	c := membershipChange{method: "cluster.leave", message: "node drained; it forwards requests to other nodes until it is stopped or rejoins"}
	cmd := c.bindCommand(&cobra.Command{
		Use:   "leave",
		Short: "Drain this node and remove it from the cluster",
		Long: `Move this node's replicas to other nodes and wait for them to catch up. The node
keeps serving clients by forwarding their requests, and is removed from the
cluster when it stops. Use "coatcheck cluster join" to cancel.

Use this only to decommission a node. A restart does not require it: on SIGTERM
the daemon transfers leadership and retains its replicas. If the command is
interrupted or takes longer than a minute, the node remains a member.`,
		Example: "  coatcheck cluster leave && systemctl stop coatcheck",
		Args:    cobra.NoArgs,
	}, func([]string) wire.Pairs { return nil })
	cmd.Flags().Lookup("timeout").DefValue = leaveTimeout.String()
	c.timeout = leaveTimeout
	return cmd
}

func newClusterForget() *cobra.Command {
	c := membershipChange{method: "cluster.forget", message: "removal started; coatcheck members lists the node until all groups have removed it"}
	var force bool
	cmd := c.bindCommand(&cobra.Command{
		Use:   "forget ID",
		Short: "Remove a failed node from the cluster",
		Long: `Remove a failed node and rebuild its replicas on other nodes. Run "coatcheck
members" to find its ID. A running node must be stopped first.

If quorum is permanently lost, remove each failed node with --force. Three
seconds after the last removal, each group without a quorum recovers from its
most up-to-date surviving replica. Writes that reached only the failed nodes are
lost. If those nodes are in fact still running, this causes a split brain in
which two clients can hold the same lock.`,
		Example: "  coatcheck cluster forget 5f0c8a12be94d7e3",
		Args:    cobra.ExactArgs(1),
	}, func(args []string) wire.Pairs { return wire.Pairs{pair("id", args[0]), pair("force", force)} })
	cmd.Flags().BoolVar(&force, "force", false, "remove the node without a quorum (unsafe)")
	return cmd
}

func newClusterReload() *cobra.Command {
	var r remote
	cmd := &cobra.Command{
		Use:   "reload",
		Short: "Reload cluster secrets and certificates",
		Long: `Reload cluster.secret_file and cluster.tls_*, as SIGHUP does. If any file is
invalid, the current configuration stays in effect.

Prints the fingerprints of the secrets, active secret first. Compare them across
nodes to verify that the secrets match.`,
		Example: "  coatcheck cluster reload",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			secrets, err := r.reloadSecrets(cmd.Context())
			if err != nil {
				return err
			}
			return r.printFingerprints(cmd, secrets)
		},
	}
	r.addFlags(cmd.Flags())
	return cmd
}
