package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func newClusterSafeToStop() *cobra.Command {
	var r remote
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "safe-to-stop",
		Short: "Check that the cluster can do without this node",
		Long: `Check that every group keeps a quorum of healthy voters without this node. Exits
with 0 if so, and with 3 otherwise. An agent is always safe to stop.

A server that has hung does not count as healthy for one to two times
cluster.probation, unless all servers are about as slow.

The check reserves nothing, so stop one server at a time.`,
		Example: "  coatcheck cluster safe-to-stop --wait 5m && systemctl restart coatcheck",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			deadline := time.Now().Add(wait)
			// Another server may have just been killed, or have started to hang.
			time.Sleep(max(replica.StatusDelay, min(wait, replica.HangDetectionDelay)))
			err := pollCluster(cmd.Context(), deadline, func() error {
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

Large groups take turns. The command gives up if none finishes for a minute, or
if the daemon does not respond within --timeout.

Exits with 0 if all replicas are equal, and with 3 otherwise.`,
		Example: "  coatcheck cluster verify",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			result, err := r.verifyReplicas(cmd.Context(), cmd.ErrOrStderr())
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
	return cmd
}

// verifyProgressInterval separates the requests for the progress of a verification.
const verifyProgressInterval = 250 * time.Millisecond

// verifyReplicas returns the result of a verification, and shows its progress if w is a terminal. The
// duration depends on the size of the store, so the timeout applies to the requests for progress.
func (r *remote) verifyReplicas(ctx context.Context, w io.Writer) (any, error) {
	c, err := r.dial(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var result any
	done := make(chan error, 1)
	go func() {
		defer c.Close()
		var callErr error
		result, callErr = c.Call(ctx, "cluster.verify", nil)
		done <- wrapCallError(callErr)
	}()
	meter := startProgress(w, "comparing groups", replica.Groups)
	defer meter.stop()
	for {
		select {
		case err := <-done:
			return result, err
		case <-time.After(verifyProgressInterval):
		}
		response, err := r.request(ctx, "cluster.verify", wire.Pairs{pair("progress", true)})
		if err != nil {
			return nil, err
		}
		state, _ := response.(map[string]any)
		meter.set(int(row(state).getInt("finished")))
	}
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
		Short: "Resume the groups that cannot recover by themselves",
		Long: `Resume the groups that cannot recover by themselves. "coatcheck members" shows
which servers have their data. First start all servers, and restart the one that
reports the problem: either can bring back an intact replica.

If too many of a group's replicas are lost to form a quorum, it continues from
the one with the most recent log, or empty if there is none. All members must be
running, so that no quorum can exist elsewhere. If a host is lost, start a server
with its name and an empty data directory, and never start the old one again.

If all replicas of a group have diverged, it continues from one of them.

Acknowledged writes can be lost, and writes that were never acknowledged can take
effect. A deleted key or an ended session can return, and a lock can have two
holders. The cache entries of all groups are dropped.`,
		Example: "  coatcheck cluster accept-data-loss",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			resumed, err := r.request(cmd.Context(), "cluster.accept_data_loss", nil)
			if err != nil {
				return err
			}
			return r.printValue(cmd, pair("resumed", resumed), fmt.Sprintf("resumed %v groups", resumed))
		},
	}
	r.timeout = dropCacheTimeout
	r.addFlags(cmd.Flags())
	return cmd
}

// dropCacheTimeout covers the elections of resumed groups, and the removal of a large cache.
const dropCacheTimeout = 5 * time.Minute
