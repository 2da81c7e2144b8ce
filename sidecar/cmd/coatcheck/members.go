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
	var a asker
	cmd := &cobra.Command{
		Use:   "members",
		Short: "Show the hosts of the cluster",
		Long: `Show the hosts of the cluster as this host sees them. The keys are divided into
32 groups.

  LEADS   groups that the host leads: it decides all commands on their keys
  VOTES   groups of which the host has a copy that counts for the majority
  BEHIND  copies on the host that are incomplete, as far as this host can tell

Of two hosts, one leads all groups. The other has copies without a vote.

The last line is about this host.`,
		Example: "  coatcheck members\n  coatcheck members --json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			answer, err := a.ask(cmd.Context(), "cluster.members", nil)
			if err != nil {
				return err
			}
			if a.json {
				return printJSON(cmd.OutOrStdout(), answer)
			}
			cluster, _ := answer.(map[string]any)
			return printMembers(cmd.OutOrStdout(), cluster)
		},
	}
	a.addAll(cmd.Flags())
	return cmd
}

func printMembers(w io.Writer, cluster row) error {
	members := cluster.rows("members")
	slices.SortStableFunc(members, func(a, b row) int { return strings.Compare(a.text("name"), b.text("name")) })
	if err := printTable(w, "NAME:name,ID:id,ADDRESS:address,ALIVE:alive,SILENT FOR:last_contact_ms,LEADS:leads,VOTES:votes,BEHIND:behind", members); err != nil {
		return err
	}
	_, err := fmt.Fprintf(w, "\nthis host is %s of cluster %s: %s\n", cluster.text("node"), cluster.text("cluster"), stateOf(cluster))
	return err
}

// stateOf describes the state of this host.
func stateOf(cluster row) string {
	switch {
	case cluster.flag("leaving"):
		return "it has left or is leaving, and serves its clients by asking the other hosts"
	case cluster.flag("ready"):
		return "ready"
	}
	return cluster.text("not_ready_reason")
}

// clusterLine returns the line about the cluster in the output of status.
func clusterLine(c row) string {
	return fmt.Sprintf("%s: %d members, %d alive; %s leads %d of %d groups: %s", c.text("id"), c.number("members"),
		c.number("alive"), shown(c.text("name")), c.number("leader_groups"), c.number("groups"), stateOf(c))
}

// clusterChange is a command that changes the cluster.
type clusterChange struct {
	asker
	method string
	done   string // what is printed
}

func (c *clusterChange) command(cmd *cobra.Command, params func(args []string) wire.Pairs) *cobra.Command {
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if _, err := c.ask(cmd.Context(), c.method, params(args)); err != nil {
			return err
		}
		return c.print(cmd, pair("done", true), c.done)
	}
	c.addAll(cmd.Flags())
	return cmd
}

func newClusterJoin() *cobra.Command {
	c := clusterChange{method: "cluster.join", done: "this host joins; coatcheck members shows when it is ready"}
	return c.command(&cobra.Command{
		Use:   "join [HOST:PORT]",
		Short: "Connect this host to another one, or cancel a leave",
		Long: `Connect this host to the host with the gossip address HOST:PORT, as the setting
cluster.join does. The hosts that it finds are kept in the data directory, so
one call is enough. The command also cancels an earlier "coatcheck cluster
leave". For that, HOST:PORT is not needed.`,
		Example: "  coatcheck cluster join 10.0.0.1:7946\n  coatcheck cluster join",
		Args:    cobra.MaximumNArgs(1),
	}, func(args []string) (p wire.Pairs) {
		for _, address := range args {
			p = append(p, pair("address", address))
		}
		return p
	})
}

// leavePatience must be longer than the daemon waits for the other hosts.
const leavePatience = 90 * time.Second

func newClusterLeave() *cobra.Command {
	c := clusterChange{method: "cluster.leave", done: "the other hosts have taken over; until it stops or joins again, this host serves its clients by asking them"}
	cmd := c.command(&cobra.Command{
		Use:   "leave",
		Short: "Remove this host from the cluster for good",
		Long: `Move all copies of this host to other hosts, and wait until they are complete.
This host continues to serve its clients: it asks the other hosts. When its
daemon stops, the host is removed from the cluster. "coatcheck cluster join"
cancels the leave.

Use this command only for a host that will not come back. A restart needs no
leave: a daemon that gets SIGTERM first makes other hosts lead, and keeps its
copies. If the command is interrupted, or takes longer than a minute, the host
stays in the cluster.`,
		Example: "  coatcheck cluster leave && systemctl stop coatcheck",
		Args:    cobra.NoArgs,
	}, func([]string) wire.Pairs { return nil })
	cmd.Flags().Lookup("timeout").DefValue = leavePatience.String()
	c.timeout = leavePatience
	return cmd
}

func newClusterForget() *cobra.Command {
	c := clusterChange{method: "cluster.forget", done: "forgotten; coatcheck members lists the host until all groups have dropped it"}
	var force bool
	cmd := c.command(&cobra.Command{
		Use:   "forget ID",
		Short: "Remove a dead host from the cluster",
		Long: `Remove a dead host from the cluster. Other hosts get the copies that it had.
"coatcheck members" shows the ID. A host that is alive can't be removed: stop it
first.

If too many hosts are dead, there is no majority left that could agree to the
change. Then forget each dead host with --force. Three seconds after the last
one, each group without a majority continues with the newest copy that is left.
Data that only the dead hosts had is lost. If those hosts are alive after all,
two clients can hold the same lock. So use --force only if you know that they
are stopped for good.`,
		Example: "  coatcheck cluster forget 5f0c8a12be94d7e3",
		Args:    cobra.ExactArgs(1),
	}, func(args []string) wire.Pairs { return wire.Pairs{pair("id", args[0]), pair("force", force)} })
	cmd.Flags().BoolVar(&force, "force", false, "decide without a majority")
	return cmd
}

func newClusterReload() *cobra.Command {
	var a asker
	cmd := &cobra.Command{
		Use:   "reload",
		Short: "Make the daemon read its secrets and certificates again",
		Long: `Make the daemon read the files of cluster.secret_file and cluster.tls_* again,
as SIGHUP does. If a file can't be used, nothing changes. The command prints the
fingerprints of the secrets. The first secret is the one in use. Hosts with
equal fingerprints have equal secrets.`,
		Example: "  coatcheck cluster reload",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			secrets, err := a.reload(cmd.Context())
			if err != nil {
				return err
			}
			return a.printSecrets(cmd, secrets)
		},
	}
	a.addAll(cmd.Flags())
	return cmd
}
