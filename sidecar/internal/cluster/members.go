package cluster

import (
	"cmp"
	"maps"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
)

// The members of a cluster are the hosts that the raft configuration of some group names, and the
// hosts that are connected. A forgotten host is no member, so the leaders remove its replicas. Only
// that change of the configurations is kept on disk.

// Host is an entry of this host's address book.
type Host struct {
	ID        uint64 // the last byte is 0: see hostOf
	Connected bool   // packets can be sent to it now
	Replaced  bool   // another host has its address, so it is forgotten without an operator
}

// forgetting says that a host is gone for good. Any packet of that host ends it.
type forgetting struct {
	own   bool // it began here, so this host tells the others
	until int  // tick in which it ends, unless it is renewed
	force bool // groups that have lost their majority are taken over
}

const (
	// forgetTicks is how long a host stays forgotten after the last configuration has dropped it.
	// All hosts hear of that configuration meanwhile.
	forgetTicks = 50

	// claimTicks is how long a host must hear of no leader and of no longer log until it takes a
	// group over.
	claimTicks = 30

	// takeOverTerms is added to the term by a takeover. If forgotten hosts return and elect a
	// leader, their term is lower. So they drop their replicas when they hear of the new leader.
	takeOverTerms = 1 << 16
)

// Forget makes the leaders remove the replicas of a host that is gone for good. With force, each
// group whose majority is on forgotten hosts is taken over by one host, as soon as every member is
// either alive or forgotten. If the forgotten hosts still run, two clients can then hold one lock.
func (e *Engine) Forget(host uint64, force bool) {
	e.cfg.Log.Warn("a member is forgotten by an operator", "node", hostName(host), "force", force)
	e.post(func() { e.peer(host).gone = forgetting{true, e.ticks + forgetTicks, force} })
}

// toldForgotten records that another host has forgotten a host.
func (e *Engine) toldForgotten(host uint64, force bool) {
	if !e.alive(host) {
		f := &e.peer(host).gone
		f.until, f.force = e.ticks+forgetTicks, f.force && e.isForgotten(host) || force
	}
}

func (e *Engine) isForgotten(host uint64) bool { return e.ticks < e.peer(host).gone.until }

// isForeign reports whether a host belongs to a cluster that began apart from this one. The logs of
// the two have the same indexes and terms, so they must never meet. A host without replicas takes
// the origin of the hosts that it hears.
func (e *Engine) isForeign(p *peer, is condition, origin uint64) bool {
	was := p.foreign
	p.foreign = false
	switch {
	case origin == e.origin || is&isFormed == 0:
	case e.origin == 0 || !e.formed():
		e.setOrigin(origin)
	case origin != 0:
		if p.foreign = true; !was {
			e.cfg.Log.Error("a host belongs to another cluster with the same id: stop one cluster, and delete its data directories",
				"node", hostName(p.id))
			e.greet(p) // so that it says so too
		}
	}
	return p.foreign
}

func (e *Engine) setOrigin(origin uint64) {
	e.origin = origin
	e.take(encodeOrigin(origin))
	for n := range e.routes {
		e.routes[n].Store(&route{})
	}
}

// replicasOf returns all replicas that a configuration names.
func replicasOf(c *pb.ConfState) []uint64 {
	return slices.Concat(c.GetVoters(), c.GetLearners(), c.GetVotersOutgoing())
}

// named returns the hosts that have replicas. complete is false if this host knows no configuration
// of some group.
func (e *Engine) named() (hosts map[uint64]bool, complete bool) {
	hosts, complete = map[uint64]bool{e.cfg.ID: true}, true
	for n, g := range e.all() {
		ids := replicasOf(e.confs[n])
		if g.node != nil {
			ids = append(ids, replicasOf(g.log.conf)...)
		}
		complete = complete && len(ids) > 0
		for _, id := range ids {
			hosts[hostOf(id)] = true
		}
	}
	return hosts, complete
}

// meet updates the lists of the members and of the forgotten hosts, and the plan.
func (e *Engine) meet() {
	named, complete := e.named()
	known := make(map[uint64]Host)
	for id := range named {
		known[id] = Host{ID: id}
	}
	for _, h := range e.cfg.Hosts() {
		if e.peer(h.ID).foreign {
			continue
		}
		if h.Connected || named[h.ID] || !complete { // an unknown configuration may name any host
			known[h.ID] = h
		} else if e.cfg.Drop != nil {
			e.cfg.Drop(h.ID)
		}
	}
	var staying []uint64
	was := e.hosts
	e.hosts, e.forgotten = nil, nil
	for _, id := range slices.Sorted(maps.Keys(known)) {
		h, f := known[id], &e.peer(id).gone
		if !e.isForgotten(h.ID) {
			*f = forgetting{}
		}
		if f.own || h.Replaced {
			f.own, f.until = true, e.ticks+forgetTicks
		}
		if e.isForgotten(h.ID) {
			e.forgotten = append(e.forgotten, h)
		} else if e.hosts = append(e.hosts, h); !e.isLeaving(id) {
			staying = append(staying, id)
		}
	}
	if !slices.Equal(e.plan.members, staying) {
		e.plan = planFor(staying)
	}
	if !slices.EqualFunc(was, e.hosts, func(a, b Host) bool { return a.ID == b.ID }) {
		e.met = e.ticks
	}
}

// tellAll adds an item to the packets for all connected members.
func (e *Engine) tellAll(m *item) {
	for _, h := range e.hosts {
		if h.Connected && h.ID != e.cfg.ID {
			e.enqueue(h.ID, m)
		}
	}
}

// tellForgotten tells the members which hosts this one has forgotten.
func (e *Engine) tellForgotten() {
	for _, h := range e.forgotten {
		if f := e.peer(h.ID).gone; f.own {
			e.tellAll(&item{Removal: &removalNotice{Node: h.ID, Force: f.force}})
		}
	}
}

// forced reports whether an operator has allowed a takeover. A new host may not know the forgotten
// host as a member.
func (e *Engine) forced() bool {
	return slices.ContainsFunc(e.peers, func(p *peer) bool { return p.gone.force && e.isForgotten(p.id) })
}

// claim takes over the groups that have lost their majority. All members tell each other the ends
// of their logs at every Tick, and only the host with the longest log takes a group. No host does
// so while a member is silent, because that member could take the group too.
func (e *Engine) claim() {
	forced := e.forced()
	agreed := forced && !slices.ContainsFunc(e.hosts, func(h Host) bool {
		return h.ID != e.cfg.ID && (!e.alive(h.ID) || e.peer(h.ID).is&isForced == 0)
	})
	for n, g := range e.all() {
		if forced {
			e.tellAll(&item{Group: n, Claim: new(newLogPosition(g.logEnd()))})
		}
		if !agreed || !g.isLost() {
			e.yielded[n] = e.ticks
		} else if e.ticks-e.yielded[n] > claimTicks {
			g.guard(g.takeOver)
		}
	}
}

// claimed leaves a takeover to another host if that host has the longer log.
func (g *group) claimed(from uint64, end position) {
	own := g.logEnd()
	if cmp.Or(cmp.Compare(end.term, own.term), cmp.Compare(end.index, own.index),
		cmp.Compare(from, g.e.cfg.ID)) > 0 {
		g.e.yielded[g.n] = g.e.ticks
	}
}

// logEnd returns the end of the log, which is 0 without a replica.
func (g *group) logEnd() position {
	if g.node == nil {
		return position{}
	}
	return g.log.end()
}

// isLost reports whether this host knows of no majority without the forgotten hosts.
func (g *group) isLost() bool {
	if g.logEnd().index == 0 {
		return true
	}
	lost := func(voters []uint64) bool {
		gone := 0
		for _, id := range voters {
			if g.e.isForgotten(hostOf(id)) {
				gone++
			}
		}
		return gone > 0 && 2*gone >= len(voters)
	}
	// A replica that is doubtful or makes a copy has not applied its last configuration.
	c := g.log.conf
	return !g.doubtful && g.pull == nil && (lost(c.GetVoters()) || lost(c.GetVotersOutgoing()))
}

// takeOver makes a new replica on this host the only voter. If no host has a log, the group begins
// again with the entries of this host's store, usually none.
func (g *group) takeOver() {
	id, hasCopy := max(g.id, g.e.cfg.ID)+1, g.logEnd().index > 0
	g.e.cfg.Log.Warn("this host takes over a group by force", "group", g.n, "has_copy", hasCopy)
	if !hasCopy {
		g.log, g.ahead = newStorage(base{position{1, 1}, &pb.ConfState{}}), spoiled
	}
	b := base{g.log.base().position, &pb.ConfState{Voters: []uint64{id}}}
	log := newStorage(b)
	for _, e := range g.log.after(b.index) {
		// A change of the configuration would give the others their votes back.
		if e.GetType() != pb.EntryNormal {
			e = &pb.Entry{Term: e.Term, Index: e.Index}
		}
		log.append([]*pb.Entry{e})
	}
	term := max(g.term, g.e.routes[g.n].Load().term) + takeOverTerms
	log.hard = &pb.HardState{Term: new(term), Vote: new(uint64(0)), Commit: new(b.index)}
	// The new log lacks the applied entries, so the disk needs the shards. They do not match the
	// old log, which a crash could leave.
	if hasCopy {
		g.e.take(encodeAhead(g.n, g.id, spoiled))
	}
	for shard := range shardsPerGroup {
		g.e.take(g.e.cfg.Store.Copy(nil, g.n*shardsPerGroup+shard))
	}
	g.open(id, log, g.ahead)
	g.keep()
	_ = g.node.Campaign() // it is the only voter
	g.e.touch(g)
}
