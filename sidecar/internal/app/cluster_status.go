package app

import (
	"context"
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
)

// describe returns the cluster section of a report. Without q.Members, it contacts no other node.
func (n *clusterNode) describe(ctx context.Context, q status.Query) *status.Cluster {
	c := &status.Cluster{
		ID:             n.cfg.ClusterID,
		Name:           n.peers.Self().Name,
		Role:           n.cfg.Role,
		NotReadyReason: errorText(n.CheckReady()),
		NotSafeReason:  errorText(n.CheckSafeToStop()),
		Groups:         membership.Groups,
		Leaderless:     n.Routes().CountUnavailable(),
	}
	c.Ready = c.NotReadyReason == ""
	c.SafeToStop = c.NotSafeReason == ""
	if !q.Members {
		return c
	}
	if q.Details { // the status page must not wait long for an unresponsive server
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, statusTimeout)
		defer cancel()
	}
	view, err := n.Status(ctx)
	if err != nil {
		c.MembersError = err.Error()
		return c
	}
	c.Membership = n.describeMembership(view)
	if q.Details {
		for _, agent := range view.Agents {
			c.AgentList = append(c.AgentList, status.Agent{Name: agent.Name, Version: agent.Version, Self: agent.ID == n.peers.Self().ID})
		}
	}
	return c
}

func (n *clusterNode) describeMembership(view cluster.Status) *status.Membership {
	m := &status.Membership{
		UUID:            view.UUID,
		Version:         int64(view.Version),
		Replicas:        view.Replicas,
		UnderReplicated: view.UnderReplicated,
		Rebalancing:     view.Rebalancing,
		CriticalZone:    view.CriticalZone,
		Agents:          len(view.Agents),
		Survivors:       describeSurvivors(view.Leaderless),
		RecoveryAdvice:  adviseRecovery(view.Status),
	}
	for _, agent := range view.Agents {
		if agent.Version != "" && !slices.Contains(m.AgentVersions, agent.Version) {
			m.AgentVersions = append(m.AgentVersions, agent.Version)
		}
	}
	slices.Sort(m.AgentVersions)
	for _, agent := range view.Vanished {
		m.VanishedAgents = append(m.VanishedAgents, status.VanishedAgent{Name: agent.Name, IP: agent.IP, SinceMS: agent.Since.Milliseconds()})
	}
	for _, s := range view.Servers {
		server := status.Server{
			Name:           s.Name,
			Zone:           s.Zone,
			Address:        view.Addresses[s.Name],
			Version:        n.peers.VersionOf(membership.ServerID(s.Name)),
			State:          string(s.State),
			Self:           n.cfg.IsServer() && s.Name == n.peers.Self().Name,
			Alive:          s.Alive,
			Eligible:       !s.Ineligible,
			AwaitsOperator: s.AwaitsOperator,
			LeaderGroups:   s.Leaders,
			VoterGroups:    s.Voters,
			LaggingGroups:  s.Lagging,
			HasQuarantine:  s.HasQuarantine,
			FsyncMS:        s.FsyncLatency.Milliseconds(),
		}
		if s.SinceContact >= 0 {
			server.LastContactMS = new(s.SinceContact.Milliseconds())
		}
		m.Servers = append(m.Servers, server)
	}
	return m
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
