package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// lookEvery is how often Retire and Leave check their progress.
const lookEvery = 20 * time.Millisecond

// Retire moves the lead of all groups to other hosts, before this host stops. This host keeps its
// replicas. If ctx ends first, the error says how many groups no other host could take.
func (e *Engine) Retire(ctx context.Context) error {
	e.post(func() { e.retired = true })
	return e.until(ctx, func() error {
		if led := e.count(func(g *group) bool { return g.lead.Load() != nil }); led > 0 {
			return fmt.Errorf("no other host can lead %d groups now: their keys wait until this one is back", led)
		}
		return nil
	})
}

// Leave moves all replicas to other hosts, for good. It returns an error if ctx ends first.
func (e *Engine) Leave(ctx context.Context) error {
	e.post(func() { e.retired, e.leaving = true, true })
	return e.until(ctx, e.left)
}

// left returns nil if this host has no replicas any more.
func (e *Engine) left() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if still := e.count(func(g *group) bool { return g.node != nil }); still > 0 {
		return fmt.Errorf("%d groups still have a copy here that no other host has completely", still)
	}
	return nil
}

// Return cancels a Retire or a Leave.
func (e *Engine) Return() { e.post(func() { e.retired, e.leaving = false, false }) }

// until calls check until it returns nil. If ctx ends first, it returns the last error.
func (e *Engine) until(ctx context.Context, check func() error) error {
	look := time.NewTicker(lookEvery)
	defer look.Stop()
	for {
		err := check()
		if err == nil {
			return nil
		}
		select {
		case <-look.C:
		case <-ctx.Done():
			return err
		}
	}
}

// errNotReady is wrapped by all errors of Ready.
var errNotReady = errors.New("this host is not ready")

// Ready returns nil if every group has a leader and this host's replicas are complete. This host
// then serves all keys, and another host may be stopped. After the first time, only replicas that
// vote count. Otherwise all hosts could look unready while they exchange replicas.
func (e *Engine) Ready() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	away, behind := 0, 0
	for n := range e.groups {
		g := &e.groups[n]
		led := g.lead.Load() != nil
		if host := e.routes[n].Load().host; !led && (host == 0 || host == e.cfg.ID || !e.canLead(host)) {
			away++
		}
		complete := led || g.whole || e.leaving
		if e.wasReady {
			complete = complete || on(e.cfg.ID, e.confs[n].GetVoters()) == 0
		} else {
			planned := slices.Contains(e.plan.place(n, e.plan.members).voters, e.cfg.ID)
			complete = (complete || g.node == nil && !planned) && !g.lacksVoters()
		}
		if !complete {
			behind++
		}
	}
	switch {
	case away > 0:
		return fmt.Errorf("%w: %d of %d groups have no leader that it can reach", errNotReady, away, Groups)
	case behind > 0:
		return fmt.Errorf("%w: its copies of %d of %d groups are behind", errNotReady, behind, Groups)
	}
	e.wasReady = true
	return nil
}

// lacksVoters reports whether the group has yet to get a voter: it began with the data of one host,
// or a voter is forgotten.
func (g *group) lacksVoters() bool {
	return g.lead.Load() != nil && len(g.log.conf.GetVoters()) < len(g.wanted().voters) ||
		slices.ContainsFunc(g.e.forgotten, func(h Host) bool { return on(h.ID, replicasOf(g.e.confs[g.n])) != 0 })
}

// Doubtful reports whether the disk may still lack acknowledged changes: see Config.Doubtful.
func (e *Engine) Doubtful() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.count(func(g *group) bool { return g.doubtful }) > 0
}

// HostStatus describes a host, as this one sees it.
type HostStatus struct {
	ID    uint64
	Leads int // number of groups that it leads
	// Votes is the number of groups in which it votes. Only groups with a copy on this host count.
	Votes int
	// Behind is the number of its incomplete copies, of groups that this host leads. For this host
	// it counts all incomplete copies.
	Behind int
	Heard  time.Duration // time since its last packet; negative: never
	Unfit  bool          // it should lead no group: it is stopping, or its disk is slow
}

// Status describes the cluster, as this host sees it.
type Status struct {
	Leaderless int // groups without a reachable leader
	Hosts      []HostStatus
}

// Status returns the state of the cluster, as this host sees it.
func (e *Engine) Status() Status {
	e.mu.Lock()
	defer e.mu.Unlock()
	var s Status
	now := e.cfg.Clock()
	for n := range e.groups {
		if host := e.routes[n].Load().host; host == 0 || !e.canLead(host) {
			s.Leaderless++
		}
	}
	for _, h := range slices.Concat(e.hosts, e.forgotten) {
		x := HostStatus{ID: h.ID, Heard: -1, Unfit: !e.fit()}
		if h.ID == e.cfg.ID {
			x.Heard = 0
		} else if p := e.peer(h.ID); p.heard > 0 {
			x.Heard, x.Unfit = time.Duration(now-p.heard)*time.Millisecond, p.is&isUnfit != 0
		}
		for n := range e.groups {
			e.groups[n].describe(h.ID, &x)
		}
		s.Hosts = append(s.Hosts, x)
	}
	return s
}

// describe adds a host's part in this group to its status.
func (g *group) describe(host uint64, x *HostStatus) {
	if g.e.routes[g.n].Load().host == host {
		x.Leads++
	}
	if g.node == nil {
		return
	}
	id, led := on(host, replicasOf(g.log.conf)), g.lead.Load() != nil
	if id == 0 {
		return
	}
	if on(host, g.log.conf.GetVoters()) != 0 {
		x.Votes++
	}
	if led && id != g.id && !g.isWhole(id) || !led && id == g.id && !g.whole {
		x.Behind++
	}
}
