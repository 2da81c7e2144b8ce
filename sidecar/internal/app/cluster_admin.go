package app

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/native"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// verifyTimeout bounds a comparison of all replicas.
const verifyTimeout = time.Minute

var _ native.Cluster = (*clusterNode)(nil)

// clusterAdmin returns the cluster administration API, or a nil interface in standalone mode.
func (a *App) clusterAdmin() native.Cluster {
	if a.node == nil {
		return nil
	}
	return a.node
}

// membersFunc returns the callback that lists members, or nil in standalone mode.
func (a *App) membersFunc() func(context.Context) (wire.Pairs, error) {
	if a.node == nil {
		return nil
	}
	return a.node.Members
}

// Reload reloads the cluster's secrets and certificates. On failure it logs the error and retains
// the previous ones.
func (a *App) Reload() {
	if a.node == nil {
		a.log.Info("nothing to reload: only cluster secrets and certificates are reloadable")
		return
	}
	if _, err := a.node.Reload(); err != nil {
		a.log.Error("failed to reload secrets and certificates; keeping the previous ones", "error", err)
	}
}

func (n *clusterNode) isSelf(server string) bool {
	return n.cfg.IsServer() && server == n.peers.Self().Name
}

// fetchStatus is like Status, but does not wait long for an unresponsive server.
func (n *clusterNode) fetchStatus(ctx context.Context) (cluster.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	return n.Status(ctx)
}

// Members implements native.Cluster.
func (n *clusterNode) Members(ctx context.Context) (wire.Pairs, error) {
	status, err := n.Status(ctx)
	if err != nil {
		return nil, err
	}
	var rows []wire.Pairs
	for _, s := range status.Servers {
		var lastContact any // nil if there has been no contact
		if s.SinceContact >= 0 {
			lastContact = s.SinceContact.Milliseconds()
		}
		rows = append(rows, wire.Pairs{
			{Key: "name", Value: s.Name},
			{Key: "zone", Value: s.Zone},
			{Key: "address", Value: status.Addresses[s.Name]},
			{Key: "state", Value: string(s.State)},
			{Key: "alive", Value: s.Alive},
			{Key: "eligible", Value: !s.Ineligible},
			{Key: "suspect_log", Value: s.SuspectLog},
			{Key: "last_contact_ms", Value: lastContact},
			{Key: "leader_groups", Value: s.Leaders},
			{Key: "voter_groups", Value: s.Voters},
			{Key: "lagging_groups", Value: s.Lagging},
		})
	}
	return append(n.summary(), wire.Pairs{
		{Key: "uuid", Value: status.UUID},
		{Key: "version", Value: int64(status.Version)},
		{Key: "replicas", Value: status.Replicas},
		{Key: "under_replicated", Value: status.UnderReplicated},
		{Key: "rebalancing", Value: status.Rebalancing},
		{Key: "critical_zone", Value: status.CriticalZone},
		{Key: "agents", Value: len(status.Agents)},
		{Key: "servers", Value: rows},
	}...), nil
}

// summary describes the local node without contacting any other.
func (n *clusterNode) summary() wire.Pairs {
	notReady := errorText(n.CheckReady())
	notSafe := errorText(n.CheckSafeToStop())
	return wire.Pairs{
		{Key: "id", Value: n.cfg.ClusterID},
		{Key: "name", Value: n.peers.Self().Name},
		{Key: "role", Value: n.cfg.Role},
		{Key: "ready", Value: notReady == ""},
		{Key: "not_ready_reason", Value: notReady},
		{Key: "safe_to_stop", Value: notSafe == ""},
		{Key: "not_safe_reason", Value: notSafe},
		{Key: "groups", Value: membership.Groups},
		{Key: "leaderless", Value: n.Routes().CountUnavailable()},
	}
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

func boolToGauge(condition bool) int64 {
	if condition {
		return 1
	}
	return 0
}

// collect emits the cluster metrics that are computed at scrape time.
func (n *clusterNode) collect(emit emitFunc) {
	emit("coatcheck_cluster_ready", "Whether this node is ready to serve (1) or not (0).", boolToGauge(n.CheckReady() == nil))
	emit("coatcheck_cluster_groups_leaderless", "Raft groups with no leader reachable from this node.",
		int64(n.Routes().CountUnavailable()))
	emit("coatcheck_cluster_servers_reachable", "Other servers of the cluster that are in contact with this node.",
		int64(len(n.Routes().Reachable())))
	if n.Engine() != nil {
		n.collectServer(emit)
	}
}

func (n *clusterNode) collectServer(emit emitFunc) {
	status := n.Engine().Status()
	var members, alive int64
	for _, s := range status.Servers {
		if s.State == replica.ServerMember {
			members++
			alive += boolToGauge(s.Alive)
		}
	}
	local, _ := status.Server(n.peers.Self().Name) // always listed
	emit("coatcheck_cluster_members", "Servers in the cluster's membership.", members)
	emit("coatcheck_cluster_members_alive", "Members that are in contact with this server, including itself.", alive)
	emit("coatcheck_cluster_agents", "Agents connected to this server.", int64(len(n.peers.Agents())))
	emit("coatcheck_cluster_groups_led", "Raft groups led by this server.", int64(local.Leaders))
	emit("coatcheck_cluster_groups_under_replicated", "Raft groups with fewer healthy voters than the cluster's number of replicas.",
		int64(status.UnderReplicated))
	emit("coatcheck_cluster_groups_rebalancing", "Raft groups whose replicas are being moved.", int64(status.Rebalancing))
	emit("coatcheck_cluster_replicas_lagging", "Replicas on this server that are not known to have caught up.", int64(local.Lagging))
	emit("coatcheck_cluster_suspect_log", "Whether this server has replicas that are waiting after a power failure (1) or not (0).",
		boolToGauge(local.SuspectLog))
	emit("coatcheck_cluster_safe_to_stop", "Whether every group keeps a quorum without this server (1) or not (0).",
		boolToGauge(n.CheckSafeToStop() == nil))
}

// refusedError returns the error for an administrative request that was rejected without effect.
func refusedError(reason, message string) error {
	return &wire.Error{Code: wire.Refused, Message: message, Details: wire.Pairs{{Key: "reason", Value: reason}}}
}

// translateRejection converts a membership.ErrRejected for the client, and passes other errors on.
func translateRejection(err error) error {
	if errors.Is(err, membership.ErrRejected) {
		return refusedError("membership", err.Error())
	}
	return err
}

// Bootstrap implements native.Cluster.
func (n *clusterNode) Bootstrap(ctx context.Context, servers []string) error {
	return translateRejection(n.Node.Bootstrap(ctx, servers))
}

// AddServer implements native.Cluster.
func (n *clusterNode) AddServer(ctx context.Context, name, replaces string) error {
	change := membership.Change{Add: name, Remove: replaces}
	if replaces != "" {
		return n.removeKnownServer(ctx, change)
	}
	return translateRejection(n.ChangeMembership(ctx, change))
}

// RemoveServer implements native.Cluster.
func (n *clusterNode) RemoveServer(ctx context.Context, name string) error {
	return n.removeKnownServer(ctx, membership.Change{Remove: name})
}

func (n *clusterNode) removeKnownServer(ctx context.Context, change membership.Change) error {
	status, err := n.Status(ctx)
	if err != nil {
		return err
	}
	// Removal is idempotent, so a misspelled name would otherwise succeed.
	if _, known := status.Server(change.Remove); !known {
		return refusedError("unknown_member", fmt.Sprintf("%s is not a member; see coatcheck members", change.Remove))
	}
	return translateRejection(n.ChangeMembership(ctx, change))
}

// SetReplicas implements native.Cluster.
func (n *clusterNode) SetReplicas(ctx context.Context, replicas int) error {
	return translateRejection(n.ChangeMembership(ctx, membership.Change{Replicas: replicas}))
}

// Verify implements native.Cluster.
func (n *clusterNode) Verify(ctx context.Context) wire.Pairs {
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	var rows []wire.Pairs
	for _, v := range n.Node.Verify(ctx) {
		rows = append(rows, wire.Pairs{
			{Key: "group", Value: v.Group},
			{Key: "outcome", Value: v.Verdict.String()},
			{Key: "servers", Value: strings.Join(v.Servers, ",")},
		})
	}
	return wire.Pairs{{Key: "groups", Value: rows}}
}

// Reload implements native.Cluster.
func (n *clusterNode) Reload() ([]string, error) {
	if err := n.peers.Reload(); err != nil {
		return nil, refusedError("invalid_config", err.Error())
	}
	return n.peers.SecretFingerprints(), nil
}
