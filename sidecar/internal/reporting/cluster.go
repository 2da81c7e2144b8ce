package reporting

import (
	"context"
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
)

// clusterNode is this daemon's part of a cluster.
type clusterNode struct {
	*cluster.Node

	cfg   config.Cluster
	peers *transport.Cluster
}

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
