package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

var (
	errNotLeader = fmt.Errorf("this host does not lead the key's group: %w", command.ErrUnavailable)
	errNoLease   = fmt.Errorf("a majority of the group's hosts is silent: %w", command.ErrUnavailable)
	errDeposed   = errors.New("another host leads the key's group now")
	errSilent    = errors.New("no majority of the group's hosts has confirmed it")
)

// mostBacklog is how many records may wait for a majority before plain writes must wait too.
const mostBacklog = 20_000

// confirm returns when a majority has everything that an answer depends on. t may be nil. It
// returns an error that wraps command.ErrUnavailable if nothing was done, and one that wraps
// command.ErrOutcomeUnknown if the change may have been made.
func (e *Engine) confirm(ctx context.Context, c command.Command, r command.Result, t *ticket) (err error) {
	if t == nil {
		return nil
	}
	began := time.Now()
	select {
	case <-t.done:
		err = t.result()
	case <-ctx.Done():
		err = errSilent
	}
	e.m.commit.Observe(time.Since(began).Seconds())
	return outcome(c, r, err)
}

// outcome returns the error for an answer that could not be confirmed.
func outcome(c command.Command, r command.Result, err error) error {
	switch {
	case err == nil:
		return nil
	case r.Changed && c.Op().Properties().Mutates:
		return fmt.Errorf("%w: %w", command.ErrOutcomeUnknown, err)
	}
	return fmt.Errorf("%w: %w", command.ErrUnavailable, err)
}

// decide applies a command for a client of a host. It returns the ticket that its answer must wait
// for; nil: none.
func (e *Engine) decide(c command.Command, asker uint64) (r command.Result, t *ticket, err error) {
	var one [1]*group
	groups := e.groupsOf(c, one[:0])
	leads := make([]*lead, 0, 1)
	now := e.cfg.Clock()
	c.Head().Now = 0
	for i, g := range groups {
		l, err := g.enter(now)
		if err != nil {
			leave(groups[:i])
			return r, nil, err
		}
		leads = append(leads, l)
		c.Head().Now = max(c.Head().Now, g.clock.now(now))
		g.asker.Store(asker)
	}
	defer leave(groups)
	e.stall()
	properties := command.PropertiesOf(c)
	switch {
	case !properties.Atomic:
		r = e.cfg.Store.ApplyWithClock(c, e.shardClock)
	case len(groups) > 1:
		return r, nil, command.ErrCrossGroup
	default:
		c.Head().Yield = nil // the group is blocked meanwhile
		groups[0].pending.step(func() { r = e.cfg.Store.ApplyWithClock(c, e.shardClock) })
	}
	e.stall()
	async := r.Changed && properties.Ack == command.AckLeader && groups[0].backlog() < mostBacklog
	if !async && !e.cfg.faults.noWait {
		t = e.await(c, r.Changed, groups, leads)
	}
	// A read that waits may have expired an entry, and that record must be proposed too.
	if r.Changed || t != nil {
		e.post(nil)
	}
	return r, t, nil
}

func (e *Engine) stall() {
	if stall := e.cfg.faults.stall; stall != nil {
		stall()
	}
}

// groupsOf appends the groups of a command's keys.
func (e *Engine) groupsOf(c command.Command, all []*group) []*group {
	if c.Op().SingleKey() {
		return append(all, &e.groups[groupOf(command.ShardOfKey(c.Head().Key))])
	}
	last := -1
	for shard := range command.ShardsOf(c).All() {
		if n := groupOf(shard); n != last {
			all, last = append(all, &e.groups[n]), n
		}
	}
	return all
}

// enter returns this host's lead if it may decide commands. The caller must call leave afterwards.
func (g *group) enter(now int64) (*lead, error) {
	g.inside.Add(1)
	l := g.lead.Load()
	switch {
	case l == nil || l.closed.Load():
		g.inside.Add(-1)
		return nil, errNotLeader
	case now >= l.until.Load():
		g.inside.Add(-1)
		return nil, errNoLease
	}
	return l, nil
}

func leave(groups []*group) {
	for _, g := range groups {
		g.inside.Add(-1)
	}
}

// backlog returns how many records wait for a majority.
func (g *group) backlog() uint64 { return g.pending.count.Load() - g.waiting.safe.Load() }

// await returns the ticket that the answer to an applied command must wait for; nil: none. For a
// change, a committed entry proves that this host was the leader. An answer that only reads needs
// the lease as proof.
func (e *Engine) await(c command.Command, changed bool, groups []*group, leads []*lead) *ticket {
	now := e.cfg.Clock()
	var t *ticket
	for i, g := range groups {
		w := wait{last: g.pending.count.Load(), since: now}
		if c.Op().SingleKey() {
			w.last = g.pending.last[command.ShardOfKey(c.Head().Key)%shardsPerGroup].Load()
		}
		l := leads[i]
		if !changed && (l.moved.Load() || now >= l.until.Load()) {
			// A heartbeat of this very millisecond may have been sent before.
			w.asked = now + 1
		}
		if w.asked == 0 && w.last <= g.waiting.safe.Load() && g.lead.Load() == l {
			continue
		}
		if t == nil {
			t = &ticket{done: make(chan struct{})}
			t.left.Store(1) // keeps it open until all waits are added
		}
		t.left.Add(1)
		if w.t = t; len(groups) == 1 && w.asked == 0 {
			t.group, t.last = g, w.last
		}
		g.waiting.add(w)
		if g.lead.Load() != l { // a copy may have replaced the change already
			t.err.Store(&errDeposed)
			g.waiting.fail(errDeposed, func(x wait) bool { return x.t == t })
		}
	}
	if t != nil {
		t.end(nil)
	}
	return t
}

// confirm extends the lease after heartbeats were answered, and releases answers that wait for
// that.
func (g *group) confirm() {
	heard := g.heard()
	if l := g.lead.Load(); l != nil && l.term == g.term {
		// A majority has the first entry of this term, which was sent after the election.
		l.until.Store(max(heard, g.turned) + lease + g.e.cfg.faults.longLease)
	}
	g.waiting.release(0, heard)
}

// lease is how long a lease lasts after the heartbeat that a majority has answered was sent, in ms.
// No other leader can be elected in this time.
const lease = (electionTicks - leaseMargin) * int64(Tick/time.Millisecond)

// heard returns when the last heartbeat was sent that a majority of the voters has answered.
func (g *group) heard() int64 {
	c := g.log.conf
	heard := g.heardBy(c.GetVoters())
	if out := c.GetVotersOutgoing(); len(out) > 0 {
		heard = min(heard, g.heardBy(out))
	}
	return heard
}

func (g *group) heardBy(voters []uint64) int64 {
	if len(voters) == 0 {
		return 0
	}
	asked := make([]int64, 0, 4)
	for _, id := range voters {
		if id == g.id {
			asked = append(asked, g.e.cfg.Clock())
		} else {
			asked = append(asked, g.remote(id).asked)
		}
	}
	slices.Sort(asked)
	return asked[(len(asked)-1)/2]
}

// answered handles the answer to a heartbeat.
func (g *group) answered(m *envelope) {
	x := g.remote(m.GetFrom())
	x.heard = g.e.cfg.Clock()
	if g.state == raft.StateLeader && m.GetTerm() == g.term && m.sent > x.asked {
		x.asked = m.sent
		g.confirm()
	}
}
