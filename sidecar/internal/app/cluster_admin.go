package app

import (
	"context"
	"fmt"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/php"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// leaveTimeout bounds how long Leave waits for replicas to move to other nodes.
const leaveTimeout = time.Minute

var _ php.Cluster = (*clusterNode)(nil)

// clusterAdmin returns the cluster administration API, or a nil interface in standalone mode.
func (a *App) clusterAdmin() php.Cluster {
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

// forEachMember calls fn with the transport's and the engine's view of each member.
func (n *clusterNode) forEachMember(fn func(m transport.Member, status cluster.NodeStatus)) {
	peersByID := make(map[uint64]transport.Member)
	for _, m := range n.peers.Members() {
		peersByID[m.ID] = m
	}
	for _, status := range n.engine.Status().Nodes {
		m, known := peersByID[status.ID]
		if !known { // never connected to this node
			m.ID = status.ID
			m.Node = fmt.Sprintf("%016x", status.ID)
			m.Name = m.Node
		}
		fn(m, status)
	}
}

// Members implements php.Cluster.
func (n *clusterNode) Members(context.Context) (wire.Pairs, error) {
	var rows []wire.Pairs
	n.forEachMember(func(m transport.Member, status cluster.NodeStatus) {
		var lastContact any // nil if there has been no contact
		if status.SinceContact >= 0 {
			lastContact = status.SinceContact.Milliseconds()
		}
		rows = append(rows, wire.Pairs{
			{Key: "id", Value: m.Node},
			{Key: "name", Value: m.Name},
			{Key: "address", Value: m.Addr},
			{Key: "alive", Value: m.Alive},
			{Key: "eligible", Value: !status.Ineligible},
			{Key: "last_contact_ms", Value: lastContact},
			{Key: "leader_groups", Value: status.Leaders},
			{Key: "voter_groups", Value: status.Voters},
			{Key: "lagging_groups", Value: status.Lagging},
		})
	})
	return append(wire.Pairs{
		{Key: "cluster", Value: n.id},
		{Key: "node", Value: n.peers.Self().Node},
		{Key: "leaving", Value: n.leaving.Load()},
		{Key: "members", Value: rows},
	}, n.readiness()...), nil
}

// readiness returns the status fields that describe this node's cluster readiness.
func (n *clusterNode) readiness() wire.Pairs {
	reason := ""
	if err := n.engine.Ready(); err != nil {
		reason = err.Error()
	}
	return wire.Pairs{
		{Key: "ready", Value: reason == ""},
		{Key: "not_ready_reason", Value: reason},
		{Key: "groups", Value: cluster.Groups},
		{Key: "leaderless", Value: n.engine.Status().Leaderless},
	}
}

// countMembers returns the total and live member counts, and the local node's status.
func (n *clusterNode) countMembers() (members, alive int, local cluster.NodeStatus) {
	self := n.peers.Self().ID
	n.forEachMember(func(m transport.Member, status cluster.NodeStatus) {
		members++
		if m.Alive {
			alive++
		}
		if m.ID == self {
			local = status
		}
	})
	return members, alive, local
}

// summary returns the cluster's part of server.status.
func (n *clusterNode) summary() wire.Pairs {
	self := n.peers.Self()
	members, alive, local := n.countMembers()
	return append(wire.Pairs{
		{Key: "id", Value: n.id},
		{Key: "node", Value: self.Node},
		{Key: "name", Value: self.Name},
		{Key: "members", Value: members},
		{Key: "alive", Value: alive},
		{Key: "leader_groups", Value: local.Leaders},
	}, n.readiness()...)
}

// collect emits membership and leadership metrics.
func (n *clusterNode) collect(emit emitFunc) {
	members, alive, local := n.countMembers()
	ready := int64(1)
	if n.engine.Ready() != nil {
		ready = 0
	}
	emit("coatcheck_cluster_members", "Nodes that hold replicas or are connected.", int64(members))
	emit("coatcheck_cluster_members_alive", "Members that gossip reports as alive, including this node.", int64(alive))
	emit("coatcheck_cluster_groups_led", "Raft groups led by this node.", int64(local.Leaders))
	emit("coatcheck_cluster_replicas_lagging", "Replicas on this node that have not caught up with their leader.", int64(local.Lagging))
	emit("coatcheck_cluster_groups_leaderless", "Raft groups with no leader reachable from this node.", int64(n.engine.Status().Leaderless))
	emit("coatcheck_cluster_ready", "Whether this node is a ready cluster member (1) or not (0).", ready)
}

// refusedError returns the error for an administrative request that was rejected without effect.
func refusedError(reason, message string) error {
	return &wire.Error{Code: wire.Refused, Message: message, Details: wire.Pairs{{Key: "reason", Value: reason}}}
}

// changeMembership runs fn unless another join or leave is in progress.
func (n *clusterNode) changeMembership(fn func() error) error {
	select {
	case n.membershipChange <- struct{}{}:
		defer func() { <-n.membershipChange }()
		return fn()
	default:
		return refusedError("busy", "another join or leave is in progress")
	}
}

// Join implements php.Cluster.
func (n *clusterNode) Join(ctx context.Context, address string) error {
	return n.changeMembership(func() error {
		if address != "" {
			if err := n.peers.Join(ctx, address); err != nil {
				return &wire.Error{Code: wire.Unavailable, Message: err.Error()}
			}
		}
		n.cancelLeave()
		return nil
	})
}

// Leave implements php.Cluster. Afterwards the node continues to serve its clients by forwarding
// their requests to the leaders.
func (n *clusterNode) Leave(ctx context.Context) error {
	return n.changeMembership(func() error {
		if !n.hasEligiblePeer() {
			return refusedError("last_member", "no other node is eligible to take over: see coatcheck members")
		}
		n.leaving.Store(true)
		ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
		defer cancel()
		if err := n.engine.Leave(ctx); err != nil {
			n.cancelLeave()
			return &wire.Error{Code: wire.Unavailable, Message: "leave failed; this node remains a member: " + err.Error()}
		}
		return nil
	})
}

// hasEligiblePeer reports whether an eligible, responsive node can take over this node's replicas.
func (n *clusterNode) hasEligiblePeer() bool {
	self := n.peers.Self().ID
	for _, status := range n.engine.Status().Nodes {
		if status.ID != self && !status.Ineligible && status.SinceContact >= 0 && status.SinceContact < time.Second {
			return true
		}
	}
	return false
}

// cancelLeave makes the node eligible for replicas again, unless the daemon is stopping.
func (n *clusterNode) cancelLeave() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.stopping {
		n.engine.Resume()
		n.leaving.Store(false)
	}
}

// Forget implements php.Cluster. It permanently removes a stopped node, whose replicas are rebuilt
// elsewhere. If any group has lost quorum, it requires force. See cluster.Engine.Forget.
func (n *clusterNode) Forget(id string, force bool) error {
	if leaderless := n.engine.Status().Leaderless; leaderless > 0 && !force {
		return refusedError("no_quorum", fmt.Sprintf("%d of %d groups have no quorum: if the other nodes are only partitioned, "+
			"a lock could have two holders; use --force only if they are permanently stopped", leaderless, cluster.Groups))
	}
	var member transport.Member
	n.forEachMember(func(m transport.Member, _ cluster.NodeStatus) {
		if m.Node == id {
			member = m
		}
	})
	switch {
	case member.Node == "":
		return refusedError("unknown_member", fmt.Sprintf("forget %s: unknown member ID", id))
	case member.Alive:
		return refusedError("alive", fmt.Sprintf("forget %s (%s): node is still alive; stop it first", id, member.Name))
	}
	n.engine.Forget(member.ID, force)
	return nil
}

// Reload implements php.Cluster.
func (n *clusterNode) Reload() ([]string, error) {
	if err := n.peers.Reload(); err != nil {
		return nil, refusedError("invalid_config", err.Error())
	}
	return n.peers.SecretFingerprints(), nil
}
