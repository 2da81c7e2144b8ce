package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/display"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func newMembers() *cobra.Command {
	var r remote
	cmd := &cobra.Command{
		Use:   "members",
		Short: "List the cluster's servers",
		Long: `List the cluster's servers. Keys are partitioned into 32 Raft groups.

  STATE    member; leaving (removed, but it still has replicas); or non-member
  LEADER   groups that the server leads
  VOTER    groups in which the server has a voting replica
  LAGGING  replicas on the server that are not known to have caught up
  VERSION  the server's release, if it is connected to this node

If groups have no leader, a second table shows which servers have their data.
The last lines show the health of the groups and the state of the local node.`,
		Example: "  coatcheck members\n  coatcheck members --json",
		Args:    rejectArgsAndSuggest("coatcheck members", "list", "ls"),
		RunE: func(cmd *cobra.Command, _ []string) error {
			cluster, err := r.requestMembers(cmd.Context())
			if err != nil {
				return err
			}
			if r.json {
				return printJSON(cmd.OutOrStdout(), map[string]any(cluster))
			}
			return printMembers(cmd.OutOrStdout(), cluster)
		},
	}
	r.addFlags(cmd.Flags())
	return cmd
}

// requestMembers returns the cluster section of the status report, with its membership.
func (r *remote) requestMembers(ctx context.Context) (row, error) {
	result, err := r.request(ctx, "server.status", wire.Fields("members", true))
	if err != nil {
		return nil, err
	}
	report, _ := result.(map[string]any)
	cluster, ok := report["cluster"].(map[string]any)
	if !ok {
		return nil, &exitError{exitRefused, errors.New("clustering is disabled: cluster.role is not set")}
	}
	if reason := row(cluster).getString("members_error"); reason != "" {
		return nil, &exitError{exitUnreachable, errors.New(reason)}
	}
	return cluster, nil
}

func printMembers(w io.Writer, cluster row) error {
	servers := cluster.getRows("servers")
	if err := printTable(w, "NAME:name,ZONE:zone,ADDRESS:address,STATE:state,ALIVE:alive,LAST CONTACT:last_contact_ms,"+
		"LEADER:leader_groups,VOTER:voter_groups,LAGGING:lagging_groups,VERSION:version", servers); err != nil {
		return err
	}
	if survivors := cluster.getRows("survivors"); len(survivors) > 0 {
		fmt.Fprintln(w)
		if err := printTable(w, "MOST RECENT:most_recent,INTACT:intact,DIVERGED:diverged,EMPTY:empty,UNKNOWN:unknown,"+
			"QUORUM LOST:quorum_lost,LEADERLESS GROUPS:groups", survivors); err != nil {
			return err
		}
	}
	lines := []string{"", describeCluster(cluster)}
	if versions, _ := cluster["agent_versions"].([]any); len(versions) > 0 {
		line := "agents run:"
		for _, version := range versions {
			line += " " + formatCell("version", version)
		}
		lines = append(lines, line)
	}
	for _, agent := range cluster.getRows("vanished_agents") {
		lines = append(lines, fmt.Sprintf("agent %s at %s vanished %s ago",
			formatName(agent.getString("name")), agent.getString("ip"), display.FormatMillis(agent.getInt("since_ms"))))
	}
	if cluster.getInt("replicas") == 1 {
		lines = append(lines, "there is no redundancy; that takes three servers and three replicas")
	}
	if advice := cluster.getString("recovery_advice"); advice != "" {
		lines = append(lines, advice)
	}
	if zone := cluster.getString("critical_zone"); zone != "" {
		lines = append(lines, fmt.Sprintf("zone %s holds the quorum of a group; add servers in other zones to survive its loss", zone))
	}
	lines = append(lines, describeNode(cluster))
	_, err := fmt.Fprintln(w, strings.Join(lines, "\n"))
	return err
}

func describeCluster(c row) string {
	if c.getString("uuid") == "" && c.getString("recovery_advice") != "" {
		return fmt.Sprintf("cluster %s: no reachable server has a usable journal", c.getString("id"))
	}
	if c.getString("uuid") == "" {
		return fmt.Sprintf("cluster %s: not bootstrapped", c.getString("id"))
	}
	return fmt.Sprintf("cluster %s (%s): %d replicas, %d agents\n%s",
		c.getString("id"), c.getString("uuid"), c.getInt("replicas"), c.getInt("agents"), describeGroups(c))
}

func describeGroups(c row) string {
	return fmt.Sprintf("%d groups: %d leaderless, %d under-replicated, %d rebalancing",
		c.getInt("groups"), c.getInt("leaderless"), c.getInt("under_replicated"), c.getInt("rebalancing"))
}

// describeNode returns the role, name and readiness of the local node.
func describeNode(c row) string {
	state := "ready"
	if !c.getBool("ready") {
		state = "not ready: " + c.getString("not_ready_reason")
	}
	return fmt.Sprintf("%s %s: %s", c.getString("role"), display.QuoteIfNeeded(c.getString("name")), state)
}

// formatClusterSummary returns the cluster line of the status command.
func formatClusterSummary(c row) string {
	return fmt.Sprintf("%s: %d of %d groups leaderless; %s",
		c.getString("id"), c.getInt("leaderless"), c.getInt("groups"), describeNode(c))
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
