package app

import (
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
)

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
	if expiry := n.peers.CertificateExpiry(); !expiry.IsZero() {
		emit("coatcheck_cluster_certificate_expiry_timestamp_seconds", "Unix time at which this node's certificate or its CA expires.",
			expiry.Unix())
	}
	if n.Engine() != nil {
		n.collectServer(emit)
	}
}

func (n *clusterNode) collectServer(emit emitFunc) {
	view := n.Engine().Status()
	var members, alive int64
	for _, s := range view.Servers {
		if s.State == replica.ServerMember {
			members++
			alive += boolToGauge(s.Alive)
		}
	}
	local, _ := view.Server(n.peers.Self().Name) // always listed
	emit("coatcheck_cluster_members", "Servers in the cluster's membership.", members)
	emit("coatcheck_cluster_members_alive", "Members that are in contact with this server, including itself.", alive)
	emit("coatcheck_cluster_agents", "Agents connected to this server.", int64(len(n.peers.Agents())))
	emit("coatcheck_cluster_groups_led", "Raft groups led by this server.", int64(local.Leaders))
	emit("coatcheck_cluster_groups_under_replicated", "Raft groups with fewer healthy voters than the cluster's number of replicas.",
		int64(view.UnderReplicated))
	emit("coatcheck_cluster_groups_rebalancing", "Raft groups whose replicas are being moved.", int64(view.Rebalancing))
	emit("coatcheck_cluster_replicas_lagging", "Replicas on this server that are not known to have caught up.", int64(local.Lagging))
	emit("coatcheck_cluster_awaits_operator", "Whether groups can only resume from this server if an operator accepts data loss (1) or not (0).",
		boolToGauge(local.AwaitsOperator))
	emit("coatcheck_cluster_safe_to_stop", "Whether every group keeps a quorum without this server (1) or not (0).",
		boolToGauge(n.CheckSafeToStop() == nil))
}
