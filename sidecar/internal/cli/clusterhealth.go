package cli

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
)

func newClusterSafeToStop() *cobra.Command {
	var r remote
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "safe-to-stop",
		Short: "Check that the cluster can do without this node",
		Long: `Check that every group keeps a quorum of healthy voters without this node. Exits
with 0 if so, and with 3 otherwise. An agent is always safe to stop.

The check reserves nothing, so stop one server at a time.`,
		Example: "  coatcheck cluster safe-to-stop --wait 5m && systemctl restart coatcheck",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			time.Sleep(replica.StatusDelay) // the caller may have just killed another server
			err := pollCluster(cmd.Context(), time.Now().Add(wait), func() error {
				// Unlike requestMembers, this works on an agent that reaches no server.
				result, err := r.request(cmd.Context(), "server.status", nil)
				if err != nil {
					return err
				}
				status, _ := result.(map[string]any)
				cluster, ok := status["cluster"].(map[string]any)
				switch {
				case !ok:
					return &exitError{exitRefused, errors.New("clustering is disabled, or this is a tenant's socket")}
				case !row(cluster).getBool("safe_to_stop"):
					return &exitError{exitFalse, errors.New(row(cluster).getString("not_safe_reason"))}
				}
				return nil
			})
			if err != nil {
				return err
			}
			return r.printValue(cmd, pair("safe_to_stop", true), "safe to stop")
		},
	}
	r.addFlags(cmd.Flags())
	cmd.Flags().DurationVar(&wait, "wait", 0, "how long to wait until it is safe")
	return cmd
}

// verifyTimeout must exceed the daemon's own timeout for a verification.
const verifyTimeout = 90 * time.Second

func newClusterVerify() *cobra.Command {
	var r remote
	cmd := &cobra.Command{
		Use:   "verify",
		Short: "Compare the replicas of every group",
		Long: `Compare the checksums of all voting replicas at the same log index. Leaders also
do this every cluster.verify_interval. Groups with a finding are listed:

  repaired    the listed servers were outvoted, and are rebuilding their replica
  unresolved  the replicas differ, and no majority agrees
  incomplete  the group has no leader, or the listed servers did not respond

Exits with 0 if all replicas are equal, and with 3 otherwise.`,
		Example: "  coatcheck cluster verify",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			result, err := r.request(cmd.Context(), "cluster.verify", nil)
			if err != nil {
				return err
			}
			verification, _ := result.(map[string]any)
			groups := row(verification).getRows("groups")
			findings := slices.DeleteFunc(slices.Clone(groups), func(g row) bool { return g.getString("outcome") == "equal" })
			if r.json {
				err = printJSON(cmd.OutOrStdout(), result)
			} else {
				err = printFindings(cmd.OutOrStdout(), findings, len(groups))
			}
			if err != nil {
				return err
			}
			return exitUnless(len(findings) == 0)
		},
	}
	r.addFlags(cmd.Flags())
	cmd.Flags().Lookup("timeout").DefValue = verifyTimeout.String()
	r.timeout = verifyTimeout
	return cmd
}

func printFindings(w io.Writer, findings []row, groups int) error {
	if len(findings) > 0 {
		if err := printTable(w, "GROUP:group,OUTCOME:outcome,SERVERS:servers", findings); err != nil {
			return err
		}
	}
	_, err := fmt.Fprintf(w, "the replicas of %d of %d groups are equal\n", groups-len(findings), groups)
	return err
}

func newClusterAcceptDataLoss() *cobra.Command {
	var r remote
	cmd := &cobra.Command{
		Use:   "accept-data-loss",
		Short: "Resume after a power failure without all servers",
		Long: `Resume the groups that are waiting for an unreachable server after a power
failure.

With journal.fsync = "everysec", a server that lost power may have lost the last
second of writes. If too many were affected to form a quorum, a group waits for
all of its voters, because the missing one may still have those writes. This
command stops waiting. Sessions can then revert to an earlier state, and a lock
granted in that second can be granted again.`,
		Example: "  coatcheck cluster accept-data-loss",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			resumed, err := r.request(cmd.Context(), "cluster.accept_data_loss", nil)
			if err != nil {
				return err
			}
			return r.printValue(cmd, pair("resumed", resumed), fmt.Sprintf("resumed %v replicas", resumed))
		},
	}
	r.addFlags(cmd.Flags())
	return cmd
}
