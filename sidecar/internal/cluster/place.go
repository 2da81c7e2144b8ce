package cluster

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/cespare/xxhash/v2"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// most is the largest number of voters in a group.
const most = 3

// placement lists the hosts that should have replicas of a group. The first voter should lead.
type placement struct{ voters, learners []uint64 }

// plan says for each group in which order the members should get its replicas and its lead.
type plan struct {
	members []uint64 // without those that leave
	order   [Groups][]uint64
}

// planFor makes the plan by rendezvous hashing with bounded loads. So all hosts get equal shares,
// and a host that joins or leaves moves little more than its own.
func planFor(members []uint64) plan {
	type choice struct{ group, host, weight uint64 }
	var choices []choice
	for _, host := range members {
		for group := range uint64(Groups) {
			seed := binary.AppendUvarint(binary.AppendUvarint(nil, host), group)
			choices = append(choices, choice{group, host, xxhash.Sum64(seed)})
		}
	}
	slices.SortFunc(choices, func(a, b choice) int { return cmp.Compare(a.weight, b.weight) })
	p, load, chosen := plan{members: members}, make(map[uint64]int), 0
	for _, size := range []int{1, most, len(members)} { // leaders, other voters, spare hosts
		size = min(size, len(members))
		for limit := size * Groups / max(1, len(members)); chosen < size*Groups; limit++ {
			for _, c := range choices {
				if has := p.order[c.group]; len(has) < size && load[c.host] < limit && !slices.Contains(has, c.host) {
					p.order[c.group] = append(has, c.host)
					load[c.host]++
					chosen++
				}
			}
		}
	}
	return p
}

// place places a group on the first of some of the members.
func (p *plan) place(group int, hosts []uint64) (at placement) {
	for _, host := range p.order[group] {
		if len(at.voters) < most && slices.Contains(hosts, host) {
			at.voters = append(at.voters, host)
		}
	}
	return at
}

// pairOf places a group on two hosts. Only one of them votes, so it can continue without the other.
// The voter is the decider if that is one of the two, and else the first.
func pairOf(hosts []uint64, decider uint64) placement {
	at := max(0, slices.Index(hosts, decider))
	return placement{voters: []uint64{hosts[at]}, learners: []uint64{hosts[1-at]}}
}

// steadyTicks is how long the list of members must be unchanged before a healthy host gives a
// replica to another host. A host that comes back without its disk counts as two members for some
// seconds.
const steadyTicks = 100

// place adds replicas on the hosts that should have them, and removes others. A new replica is a
// learner until it is complete. Then all changes are made in one step, so that there are never
// fewer copies than before.
func (g *group) place() {
	c := g.log.conf
	if g.lead.Load() == nil {
		return
	}
	// The last change must end first. The core may have forgotten it.
	if len(c.GetVotersOutgoing()) > 0 {
		g.change()
		return
	}
	want := g.wanted()
	voters, ready := g.replicasOn(want.voters)
	learners, _ := g.replicasOn(want.learners)
	if !ready || len(voters) < len(want.voters) || !g.hasMajority(voters) { // hosts may have failed
		return
	}
	var changes []*pb.ConfChangeSingle
	change := func(kind pb.ConfChangeType, id uint64) {
		changes = append(changes, &pb.ConfChangeSingle{Type: kind.Enum(), NodeId: new(id)})
	}
	for _, id := range voters {
		if !slices.Contains(c.GetVoters(), id) {
			change(pb.ConfChangeAddNode, id)
		}
	}
	promotes := len(changes) > 0
	for _, id := range c.GetVoters() {
		switch {
		case slices.Contains(voters, id):
		case g.e.ticks-g.e.met < steadyTicks && g.e.alive(hostOf(id)) && !g.e.isLeaving(hostOf(id)):
			if promotes { // otherwise the removal of other voters need not wait
				return
			}
		case id == g.id: // it is removed when another host leads
		case slices.Contains(learners, id):
			change(pb.ConfChangeAddLearnerNode, id)
		default:
			change(pb.ConfChangeRemoveNode, id)
		}
	}
	for _, id := range c.GetLearners() {
		if !slices.Contains(voters, id) && !slices.Contains(learners, id) {
			change(pb.ConfChangeRemoveNode, id)
		}
	}
	if len(changes) > 0 {
		g.change(changes...)
	}
}

// change proposes a change of the group's configuration. place tries again later if it fails.
// Without arguments, it ends the last change.
func (g *group) change(changes ...*pb.ConfChangeSingle) {
	_ = g.node.ProposeConfChange(&pb.ConfChangeV2{Changes: changes})
	g.e.touch(g)
}

// spareTicks is how long a voter must be silent until a spare host gets its replica: ten minutes,
// so that a reboot moves no data.
const spareTicks = 6000

// wanted returns the hosts that should have replicas. It considers members that are alive or have a
// vote. Of two members, the leader of group 0 decides on all groups. So no restart and no new
// follower changes the decider.
func (g *group) wanted() placement {
	e := g.e
	members := e.plan.members
	var hosts, overdue []uint64
	for _, host := range members {
		switch votes := on(host, g.log.conf.GetVoters()) != 0; {
		case e.alive(host), votes && e.ticks-e.peer(host).seen < spareTicks:
			hosts = append(hosts, host)
		case votes:
			overdue = append(overdue, host)
		}
	}
	if len(members) == 2 {
		decider := e.routes[0].Load().host
		if !slices.Contains(members, decider) || !e.alive(decider) {
			decider = e.cfg.ID
		}
		if at := pairOf(members, decider); e.alive(at.voters[0]) {
			return at
		}
	}
	if len(hosts) < most {
		hosts = append(hosts, overdue...)
	}
	return e.plan.place(g.n, hosts)
}

// on returns the replica that a host has, or 0. Of several ids, the highest is the current one.
func on(host uint64, replicas []uint64) (id uint64) {
	for _, x := range replicas {
		if hostOf(x) == host {
			id = max(id, x)
		}
	}
	return id
}

// isLeaving reports whether a host should have no replicas.
func (e *Engine) isLeaving(host uint64) bool {
	if host == e.cfg.ID {
		return e.leaving
	}
	return e.peer(host).is&isLeaving != 0
}

// replicasOn returns the replicas on the given hosts. It invites a host to make a replica if the
// host has none, or if its replica is silent while the host is alive. ready is false if a replica
// is not complete yet.
func (g *group) replicasOn(hosts []uint64) (ids []uint64, ready bool) {
	ready = true
	for _, host := range hosts {
		id := on(host, replicasOf(g.log.conf))
		if id != 0 {
			ids = append(ids, id)
		}
		if id == g.id || !g.e.alive(host) {
			continue
		}
		if !g.answers(id) && g.canLose(id) {
			g.e.enqueue(host, &item{Group: g.n, Invite: &replicaInvite{Term: g.term, LastReplicaID: id}})
		}
		ready = ready && g.answers(id) && g.isWhole(id)
	}
	return ids, ready
}

// canLose reports whether the group has a majority without a silent replica. A host gives up its
// old replica when it makes a new one.
func (g *group) canLose(id uint64) bool {
	voters := g.log.conf.GetVoters()
	return g.hasMajority(voters) || !slices.Contains(voters, id)
}

// hasMajority reports whether most of the given voters answer.
func (g *group) hasMajority(voters []uint64) bool {
	answering := 0
	for _, id := range voters {
		if id == g.id || g.answers(id) {
			answering++
		}
	}
	return 2*answering > len(voters)
}

// answers reports whether a replica was heard from lately.
func (g *group) answers(id uint64) bool {
	return id != 0 && g.e.cfg.Clock()-g.remote(id).heard < electionTicks*Tick.Milliseconds()
}

// isWhole reports whether a replica has all committed entries, or nearly all.
func (g *group) isWhole(id uint64) bool {
	const nearly = 100 // entries that may be on their way
	p := g.progress(id)
	return p.State == tracker.StateReplicate && p.Match+nearly >= g.log.applied
}

// invited handles an invitation of the leader. It makes a replica if this host has none that takes
// part. last is the replica that the leader knows of. A host that lost data may have forgotten it.
func (g *group) invited(from, term, last uint64) {
	if term < g.term {
		return
	}
	if g.node == nil || g.doubtful || g.id < last {
		id := max(g.id, g.e.cfg.ID, last) + 1
		if hostOf(id) != g.e.cfg.ID {
			g.e.cfg.Log.Error("a replica was broken too often; start this host without its data directory",
				"group", g.n)
			return
		}
		g.open(id, newStorage(base{}), position{})
		g.keep()
	}
	g.e.enqueue(from, &item{Group: g.n, Accept: &replicaAccept{ReplicaID: g.id}})
}

// accepted adds a replica that another host has made.
func (g *group) accepted(id uint64) {
	if g.lead.Load() != nil && !slices.Contains(slices.Concat(g.log.conf.GetVoters(), g.log.conf.GetLearners()), id) {
		g.change(&pb.ConfChangeSingle{Type: pb.ConfChangeAddLearnerNode.Enum(), NodeId: new(id)})
	}
}

// What a leader tells a host about its replica.
const (
	partNone   uint64 = iota // it should have none
	partBehind               // it is not complete, or has yet to get its vote
	partWhole
	partUnknown // the leader is new, or the voters are changing
)

// tell tells all hosts that this host leads the group, its configuration, and the state of their
// replicas.
func (g *group) tell(isNew bool) {
	if g.lead.Load() == nil {
		return
	}
	g.e.confs[g.n] = g.log.conf
	all, conf := replicasOf(g.log.conf), newGroupConfig(g.log.conf)
	want, joint := g.wanted(), len(g.log.conf.GetVotersOutgoing()) > 0
	for _, h := range g.e.hosts {
		if h.ID == g.e.cfg.ID || !h.Connected {
			continue
		}
		part := partNone
		switch id := on(h.ID, all); {
		case id == 0:
		case isNew, joint:
			part = partUnknown
		case !g.isWhole(id), slices.Contains(want.voters, h.ID) && !slices.Contains(g.log.conf.GetVoters(), id):
			part = partBehind
		default:
			part = partWhole
		}
		g.e.enqueue(h.ID, &item{Group: g.n, Leadership: &leadershipNotice{Term: g.term, ReplicaStatus: part, Config: conf}})
	}
	g.e.learn(g.n, g.e.cfg.ID, g.term)
}

// told records that a host leads the group. It drops this host's replica if the leader says that it
// should have none.
func (g *group) told(from, term, part uint64, conf *pb.ConfState) {
	g.e.learn(g.n, from, term)
	if term == g.e.routes[g.n].Load().term {
		g.e.confs[g.n] = conf
	}
	g.e.yielded[g.n] = g.e.ticks
	g.decides = max(g.decides, term)
	if g.doubtful {
		g.since = g.e.cfg.Clock()
	}
	if part == partUnknown {
		g.e.wake() // the new leader decides commands from now on
	} else {
		g.whole = part == partWhole
	}
	isNew := g.node != nil && g.log.applied == 0 && g.e.cfg.Clock()-g.since < movePause
	// The shards can hold data without a running replica, and no log would ever expire that data.
	if part != partNone || g.ahead == dropped || term < g.term || isNew {
		return
	}
	g.drop()
}

// moving is a transfer of the lead to another replica.
type moving struct {
	to    uint64 // the new leader; 0: no transfer is running
	since int64  // ms
	asked bool   // the raft core has started the transfer
	pause int64  // no new transfer starts before this time, ms
}

// The times of a transfer of the lead, in ms.
const (
	moveTime  = 1_000  // how long it may take
	movePause = 10_000 // pause after a failed transfer

	// transferTime is how long after it was sent a message may ask a follower to take over, or ask
	// for votes for that. A later election could fall into the leader's lease.
	transferTime = 1_000
)

// move transfers the lead if another host should lead the group.
func (g *group) move() {
	now := g.e.cfg.Clock()
	l := g.lead.Load()
	if l != nil && g.moving.to == 0 && now-g.moving.since > moveTime+transferTime {
		l.moved.Store(false)
	}
	if l == nil || g.moving.to != 0 || now < g.moving.pause || g.e.ticks-g.reconfigured < chores {
		// A follower does not stand for election before it knows the last configuration.
		return
	}
	hinders := isUnfit
	if g.e.fit() { // there is no hurry
		hinders |= isCopying
	}
	for _, host := range g.wanted().voters {
		id := on(host, g.log.conf.GetVoters())
		if id == 0 {
			continue
		}
		if id == g.id && g.e.fit() {
			return
		}
		isHeard := now-g.remote(id).heard < 3*Tick.Milliseconds()
		if id != g.id && isHeard && g.isWhole(id) && g.e.peer(host).is&hinders == 0 {
			l.closed.Store(true)
			g.moving = moving{to: id, since: now}
			g.handOver(l)
			return
		}
	}
}

// handOver asks the other replica to take over when all commands decided here are committed.
func (g *group) handOver(l *lead) {
	now := g.e.cfg.Clock()
	switch {
	case now-g.moving.since > moveTime:
		g.moving = moving{since: g.moving.since, pause: now + movePause}
		l.closed.Store(false)
		g.e.wake()
	case !g.moving.asked && g.inside.Load() == 0 && !g.pending.any() && len(g.marks) == 0:
		g.moving.asked = true
		l.moved.Store(true)
		g.node.TransferLeader(g.moving.to)
		g.e.touch(g)
	}
}

// steadyMet is how many ticks the list of members must be unchanged before a cluster begins.
const steadyMet = 3

// form starts a cluster if enough hosts have met and none of them belongs to one. The host with the
// lowest id starts it, or the host that has entries from the time when it was alone.
func (e *Engine) form() {
	if e.formed() || e.ticks-e.met < steadyMet {
		return
	}
	own, met := e.said&hasEntries, []uint64{e.cfg.ID}
	for _, h := range e.hosts {
		if h.ID == e.cfg.ID || !h.Connected && !e.alive(h.ID) {
			continue
		}
		is := e.peer(h.ID).is
		if own != 0 && is&(hasEntries|isFormed) == hasEntries && (e.ticks-e.met)%steadyTicks == steadyMet {
			e.cfg.Log.Error("no cluster begins, because several hosts have data: empty the data directories of all but one",
				"node", hostName(h.ID))
		}
		// A host that is connected and silent may still read its journal.
		if !e.alive(h.ID) || is&(isFormed|hasEntries) != 0 || own == 0 && h.ID < e.cfg.ID {
			return
		}
		met = append(met, h.ID)
	}
	if len(met) < e.cfg.Expect {
		return
	}
	e.cfg.Log.Info("this host begins the cluster", "hosts", len(met))
	e.setOrigin(e.cfg.ID + uint64(e.cfg.Clock()))
	if own != 0 {
		met = met[:1] // the others join it and copy its entries
	}
	for n := range e.groups {
		at := e.plan.place(n, met)
		if len(met) == 2 {
			at = pairOf(met, e.cfg.ID)
		}
		conf := &pb.ConfState{Voters: firstReplicas(at.voters), Learners: firstReplicas(at.learners)}
		for _, host := range slices.Concat(at.voters, at.learners) {
			if host == e.cfg.ID {
				e.groups[n].start(conf)
			} else {
				e.enqueue(host, &item{Group: n, Bootstrap: new(newGroupConfig(conf))})
			}
		}
	}
	e.holding = true // no host may know of a replica that this one could forget
	e.touch(&e.groups[0])
	e.met = e.ticks // until the next try, if the hosts do not hear of it
	e.said |= isFormed
}

// firstReplicas returns the ids of the first replicas that hosts have.
func firstReplicas(hosts []uint64) (ids []uint64) {
	for _, host := range hosts {
		ids = append(ids, host+1)
	}
	return ids
}

// start makes the first replica of a group in a new cluster. The first voter stands for election at
// once.
func (g *group) start(conf *pb.ConfState) {
	id := g.e.cfg.ID + 1
	if g.id != 0 || !slices.Contains(replicasOf(conf), id) {
		return
	}
	first := position{1, 1}
	log := newStorage(base{first, conf})
	log.hard = &pb.HardState{Term: new(first.term), Vote: new(uint64(0)), Commit: new(first.index)}
	g.open(id, log, first)
	g.keep()
	if conf.GetVoters()[0] == id {
		_ = g.node.Campaign() // it is a voter
	}
	g.e.touch(g)
}
