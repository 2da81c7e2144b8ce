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

// leaveTimeout is how long the other hosts may take to take over when an operator tells this host
// to leave.
const leaveTimeout = time.Minute

var _ php.Cluster = (*hosts)(nil)

// operable returns the operators' commands for the cluster, or nil without a cluster.
func (a *App) operable() php.Cluster {
	if a.hosts == nil {
		return nil
	}
	return a.hosts
}

// members returns the function that lists the members, or nil without a cluster.
func (a *App) members() func(context.Context) (wire.Pairs, error) {
	if a.hosts == nil {
		return nil
	}
	return a.hosts.Members
}

// Reload reads the cluster's secrets and certificates again. If this fails, it logs the error and
// the old ones stay in use.
func (a *App) Reload() {
	if a.hosts == nil {
		a.log.Info("nothing was read again: that is for the secrets and certificates of a cluster")
		return
	}
	if _, err := a.hosts.Reload(); err != nil {
		a.log.Error("the secrets and certificates cannot be read again; the old ones stay in use", "error", err)
	}
}

// each calls do with every member, and with what the engine knows of it.
func (h *hosts) each(do func(m transport.Host, x cluster.HostStatus)) {
	book := make(map[uint64]transport.Host)
	for _, m := range h.peers.Hosts() {
		book[m.ID] = m
	}
	for _, x := range h.engine.Status().Hosts {
		m, known := book[x.ID]
		if !known { // it was never connected to this host
			m.ID, m.Node = x.ID, fmt.Sprintf("%016x", x.ID)
			m.Name = m.Node
		}
		do(m, x)
	}
}

// Members is part of php.Cluster.
func (h *hosts) Members(context.Context) (wire.Pairs, error) {
	var rows []wire.Pairs
	h.each(func(m transport.Host, x cluster.HostStatus) {
		var heard any // nil: never
		if x.Heard >= 0 {
			heard = x.Heard.Milliseconds()
		}
		rows = append(rows, wire.Pairs{
			{Key: "id", Value: m.Node},
			{Key: "name", Value: m.Name},
			{Key: "address", Value: m.Addr},
			{Key: "alive", Value: m.Alive},
			{Key: "eligible", Value: !x.Unfit},
			{Key: "last_contact_ms", Value: heard},
			{Key: "leader_groups", Value: x.Leads},
			{Key: "voter_groups", Value: x.Votes},
			{Key: "lagging_groups", Value: x.Behind},
		})
	})
	return append(wire.Pairs{
		{Key: "cluster", Value: h.id},
		{Key: "node", Value: h.peers.Self().Node},
		{Key: "leaving", Value: h.away.Load()},
		{Key: "members", Value: rows},
	}, h.readiness()...), nil
}

// readiness returns whether this host is ready in the cluster, and the reason if it is not.
func (h *hosts) readiness() wire.Pairs {
	why := ""
	if err := h.engine.Ready(); err != nil {
		why = err.Error()
	}
	return wire.Pairs{
		{Key: "ready", Value: why == ""},
		{Key: "not_ready_reason", Value: why},
		{Key: "groups", Value: cluster.Groups},
		{Key: "leaderless", Value: h.engine.Status().Leaderless},
	}
}

// count returns how many members there are, how many of them are alive, and what this host has.
func (h *hosts) count() (members, alive int, own cluster.HostStatus) {
	self := h.peers.Self().ID
	h.each(func(m transport.Host, x cluster.HostStatus) {
		members++
		if m.Alive {
			alive++
		}
		if m.ID == self {
			own = x
		}
	})
	return members, alive, own
}

// summary returns the cluster's part of server.status.
func (h *hosts) summary() wire.Pairs {
	self := h.peers.Self()
	members, alive, own := h.count()
	return append(wire.Pairs{
		{Key: "id", Value: h.id},
		{Key: "node", Value: self.Node},
		{Key: "name", Value: self.Name},
		{Key: "members", Value: members},
		{Key: "alive", Value: alive},
		{Key: "leader_groups", Value: own.Leads},
	}, h.readiness()...)
}

// collect sends the metrics of the members and of the groups that this host leads.
func (h *hosts) collect(send func(name, help string, value int64, labels ...string)) {
	members, alive, own := h.count()
	ready := int64(1)
	if h.engine.Ready() != nil {
		ready = 0
	}
	send("coatcheck_cluster_members", "Nodes that hold replicas or are connected.", int64(members))
	send("coatcheck_cluster_members_alive", "Members that gossip reports as alive, including this node.", int64(alive))
	send("coatcheck_cluster_groups_led", "Raft groups led by this node.", int64(own.Leads))
	send("coatcheck_cluster_replicas_lagging", "Replicas on this node that have not caught up with their leader.", int64(own.Behind))
	send("coatcheck_cluster_groups_leaderless", "Raft groups with no leader reachable from this node.", int64(h.engine.Status().Leaderless))
	send("coatcheck_cluster_ready", "Whether this node is a ready cluster member (1) or not (0).", ready)
}

// refused returns the error for an operator's command that was refused. Nothing was changed.
func refused(reason, message string) error {
	return &wire.Error{Code: wire.Refused, Message: message, Details: wire.Pairs{{Key: "reason", Value: reason}}}
}

// move runs do, which joins or leaves the cluster. It returns an error if another join or leave is
// running.
func (h *hosts) move(do func() error) error {
	select {
	case h.moving <- struct{}{}:
		defer func() { <-h.moving }()
		return do()
	default:
		return refused("busy", "another join or leave is under way")
	}
}

// Join is part of php.Cluster.
func (h *hosts) Join(ctx context.Context, address string) error {
	return h.move(func() error {
		if address != "" {
			if err := h.peers.Join(ctx, address); err != nil {
				return &wire.Error{Code: wire.Unavailable, Message: err.Error()}
			}
		}
		h.comeBack()
		return nil
	})
}

// Leave is part of php.Cluster. Until the daemon stops, it still serves its clients by
// sending their requests to the leaders.
func (h *hosts) Leave(ctx context.Context) error {
	return h.move(func() error {
		if !h.hasOthers() {
			return refused("last_member", "no other host can take over: see coatcheck members")
		}
		h.away.Store(true)
		ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
		defer cancel()
		if err := h.engine.Leave(ctx); err != nil {
			h.comeBack()
			return &wire.Error{Code: wire.Unavailable, Message: "this host stays in the cluster: " + err.Error()}
		}
		return nil
	})
}

// hasOthers reports whether another host can take over.
func (h *hosts) hasOthers() bool {
	self := h.peers.Self().ID
	for _, x := range h.engine.Status().Hosts {
		if x.ID != self && !x.Unfit && x.Heard >= 0 && x.Heard < time.Second {
			return true
		}
	}
	return false
}

// comeBack cancels a leave, unless the daemon is stopping.
func (h *hosts) comeBack() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.ending {
		h.engine.Return()
		h.away.Store(false)
	}
}

// Forget is part of php.Cluster. It removes a stopped host, and the other hosts replace its
// copies. If a group has no majority left, Forget refuses, unless force is set. See
// cluster.Engine.Forget.
func (h *hosts) Forget(id string, force bool) error {
	if n := h.engine.Status().Leaderless; n > 0 && !force {
		return refused("no_quorum", fmt.Sprintf("%d of %d groups have no majority of their hosts: if the others are only cut off, "+
			"a lock could have two holders; use --force if you know that they are stopped for good", n, cluster.Groups))
	}
	var host transport.Host
	h.each(func(m transport.Host, _ cluster.HostStatus) {
		if m.Node == id {
			host = m
		}
	})
	switch {
	case host.Node == "":
		return refused("unknown_member", fmt.Sprintf("forget %s: no member has this id", id))
	case host.Alive:
		return refused("alive", fmt.Sprintf("forget %s (%s): it is alive: stop it first", id, host.Name))
	}
	h.engine.Forget(host.ID, force)
	return nil
}

// Reload is part of php.Cluster.
func (h *hosts) Reload() ([]string, error) {
	if err := h.peers.Reload(); err != nil {
		return nil, refused("invalid_config", err.Error())
	}
	return h.peers.Secrets(), nil
}
