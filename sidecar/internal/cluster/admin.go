package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

const drainPollInterval = 20 * time.Millisecond

// Drain transfers leadership of all groups to other nodes in preparation for a shutdown. The node
// keeps its replicas. It returns an error if the node still leads a group when ctx is done.
func (e *Engine) Drain(ctx context.Context) error {
	e.post(func() { e.draining = true })
	return e.pollUntilSuccess(ctx, func() error {
		if leading := e.countGroups(func(g *group) bool { return g.leadership.Load() != nil }); leading > 0 {
			return fmt.Errorf("cannot transfer leadership of %d groups; their keys are unavailable until this node returns", leading)
		}
		return nil
	})
}

// Leave moves all replicas to other nodes. It returns an error if any remain when ctx is done.
func (e *Engine) Leave(ctx context.Context) error {
	e.post(func() {
		e.draining = true
		e.leaving = true
	})
	return e.pollUntilSuccess(ctx, e.checkNoReplicas)
}

func (e *Engine) checkNoReplicas() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if remaining := e.countGroups(func(g *group) bool { return g.raft != nil }); remaining > 0 {
		return fmt.Errorf("replicas of %d groups have not moved to other nodes yet", remaining)
	}
	return nil
}

// Resume makes a draining or leaving node eligible for leadership and replicas again.
func (e *Engine) Resume() {
	e.post(func() {
		e.draining = false
		e.leaving = false
	})
}

// pollUntilSuccess calls check until it succeeds or ctx is done, and returns its last result.
func (e *Engine) pollUntilSuccess(ctx context.Context, check func() error) error {
	ticker := time.NewTicker(drainPollInterval)
	defer ticker.Stop()
	for {
		err := check()
		if err == nil {
			return nil
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return err
		}
	}
}

// errNotReady is wrapped by every error that Ready returns.
var errNotReady = errors.New("node is not ready")

// Ready returns nil if every group has a reachable leader and the local replicas are caught up. The
// node can then serve all keys, and it is safe to stop another node. After the first success only
// voters are checked; otherwise rebalancing could make all nodes unready at the same time.
func (e *Engine) Ready() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	leaderless := 0
	lagging := 0
	for n := range e.groups {
		g := &e.groups[n]
		leading := g.leadership.Load() != nil
		if node := e.routes[n].Load().leader; !leading &&
			(node == 0 || node == e.cfg.ID || !e.isLeaderReachable(node)) {
			leaderless++
		}
		caughtUp := leading || g.caughtUp || e.leaving
		if e.wasReady {
			caughtUp = caughtUp || replicaOnNode(e.cfg.ID, e.confs[n].GetVoters()) == 0
		} else {
			planned := slices.Contains(e.plan.placeGroup(n, e.plan.members).voters, e.cfg.ID)
			caughtUp = (caughtUp || g.raft == nil && !planned) && !g.lacksVoters()
		}
		if !caughtUp {
			lagging++
		}
	}
	switch {
	case leaderless > 0:
		return fmt.Errorf("%w: %d of %d groups have no leader reachable from this node",
			errNotReady, leaderless, Groups)
	case lagging > 0:
		return fmt.Errorf("%w: replicas of %d of %d groups are catching up", errNotReady, lagging, Groups)
	}
	e.wasReady = true
	return nil
}

// lacksVoters reports whether the group is under-replicated because it was bootstrapped from a
// single node or has a replica on a forgotten one.
func (g *group) lacksVoters() bool {
	return g.leadership.Load() != nil && len(g.log.conf.GetVoters()) < len(g.desiredPlacement().voters) ||
		slices.ContainsFunc(g.engine.forgotten, func(member Node) bool {
			return replicaOnNode(member.ID, replicasOf(g.engine.confs[g.index])) != 0
		})
}

// HasUncleanReplicas reports whether any replica has yet to recover from an unclean shutdown.
func (e *Engine) HasUncleanReplicas() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.countGroups(func(g *group) bool { return g.unclean }) > 0
}

// NodeStatus is this node's view of a member.
type NodeStatus struct {
	ID      uint64
	Leaders int // number of groups that it leads
	// Voters is the number of groups in which it votes, among those replicated on this node.
	Voters int
	// Lagging is the number of its replicas that are not caught up. For other members, only groups
	// led by this node are counted.
	Lagging      int
	SinceContact time.Duration // time since its last packet; negative if there was none
	Ineligible   bool          // draining or degraded by a slow disk, so it should not lead
}

// Status is this node's view of the cluster.
type Status struct {
	Leaderless int // groups without a reachable leader
	Nodes      []NodeStatus
}

// Status returns this node's current view of the cluster.
func (e *Engine) Status() Status {
	e.mu.Lock()
	defer e.mu.Unlock()
	var s Status
	now := e.cfg.Clock()
	for n := range e.groups {
		if node := e.routes[n].Load().leader; node == 0 || !e.isLeaderReachable(node) {
			s.Leaderless++
		}
	}
	for _, member := range slices.Concat(e.members, e.forgotten) {
		status := NodeStatus{ID: member.ID, SinceContact: -1, Ineligible: !e.isEligibleToLead()}
		if member.ID == e.cfg.ID {
			status.SinceContact = 0
		} else if p := e.peer(member.ID); p.lastContact > 0 {
			status.SinceContact = time.Duration(now-p.lastContact) * time.Millisecond
			status.Ineligible = p.flags&flagIneligible != 0
		}
		for n := range e.groups {
			e.groups[n].addToStatus(member.ID, &status)
		}
		s.Nodes = append(s.Nodes, status)
	}
	return s
}

// addToStatus counts the node's role in this group toward its status.
func (g *group) addToStatus(node uint64, status *NodeStatus) {
	if g.engine.routes[g.index].Load().leader == node {
		status.Leaders++
	}
	if g.raft == nil {
		return
	}
	id := replicaOnNode(node, replicasOf(g.log.conf))
	leading := g.leadership.Load() != nil
	if id == 0 {
		return
	}
	if replicaOnNode(node, g.log.conf.GetVoters()) != 0 {
		status.Voters++
	}
	if leading && id != g.replicaID && !g.isCaughtUp(id) || !leading && id == g.replicaID && !g.caughtUp {
		status.Lagging++
	}
}
