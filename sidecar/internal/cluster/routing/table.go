// Package routing tells a node, server or agent, where the leader of each group is.
//
// Every server sends its View to all nodes, when it becomes a leader and as a heartbeat. A node
// merges the views into a Table. A stale Table only delays requests: a server that is not the
// leader rejects them, and the sender retries.
//
// The package performs no I/O and measures silence in ticks, so a node that was paused does not
// blame it on the others.
package routing

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/coatcheck/coatcheck/sidecar/internal/clock"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
)

// Intervals, in ticks of 100 ms.
const (
	// HeartbeatTicks is the interval at which servers must send their View.
	HeartbeatTicks = 2
	// unreachableTicks is the silence after which requests for a server are relayed by another.
	unreachableTicks = 3 * HeartbeatTicks
	// noQuorumTicks is how long a group can go without a leader before its requests fail
	// immediately. It exceeds the longest election timeout, so that requests ride out a failover.
	noQuorumTicks = 30
	// maxElectionTicks replaces it while a quorum is holding an election, which a split vote prolongs.
	maxElectionTicks = 60
)

// View is what a server knows about the leaders. Like other messages between nodes, it evolves by
// adding fields.
type View struct {
	ClusterUUID string   `cbor:"1,keyasint,omitempty"` // empty if the server belongs to no cluster
	Leaders     []Leader `cbor:"2,keyasint,omitempty"`
	// Electing is a bitmap of the groups that have no leader, but a quorum to elect one.
	Electing uint64 `cbor:"3,keyasint,omitempty"`
}

// LocalState is what a server contributes to its View.
type LocalState struct {
	ClusterUUID string
	Terms       [membership.Groups]uint64 // of the groups whose lease it holds; 0 for the others
	Times       [membership.Groups]int64  // the clocks of the same groups, ms
	Electing    uint64                    // see View
}

// Leader is a server that holds the lease of a group. The sender of the View is that server, or has
// just heard so from it. Views do not repeat hearsay, so a dead leader disappears from all of them.
type Leader struct {
	Group  int    `cbor:"1,keyasint,omitempty"`
	Server uint64 `cbor:"2,keyasint,omitempty"`
	Term   uint64 `cbor:"3,keyasint,omitempty"`
	Time   int64  `cbor:"4,keyasint,omitempty"` // the group's clock, ms
}

// Route is where to send the requests of a group.
type Route struct {
	// Leader is the last known leader, or 0 if there is none.
	Leader uint64
	// NoQuorum means that the group has had no leader for longer than an election takes.
	NoQuorum bool
}

// Table holds a node's routes. It is safe for concurrent use, and its lookups do not block.
type Table struct {
	self       uint64
	now        clock.Func
	terms      [membership.Groups]atomic.Uint64
	offsets    [membership.Groups]atomic.Int64 // group time minus now
	routes     [membership.Groups]atomic.Pointer[Route]
	reachable  atomic.Pointer[[]uint64] // other servers of the cluster, sorted
	changed    atomic.Pointer[chan struct{}]
	relayCount atomic.Uint64

	mu      sync.Mutex // guards the fields below
	ticks   int
	uuid    string
	groups  [membership.Groups]groupState
	servers map[uint64]contact
}

type groupState struct {
	leader            Leader
	reportedTick      int // last View that listed the leader
	electingUntilTick int // extended by every View that reports an election
	firstHandTick     int // last View in which the leader listed itself; negative if there was none
}

// contact describes the last View of a server.
type contact struct {
	uuid string
	tick int
}

// NewTable returns the empty Table of the node self.
func NewTable(self uint64, now clock.Func) *Table {
	t := &Table{self: self, now: now, servers: make(map[uint64]contact)}
	t.changed.Store(new(make(chan struct{})))
	t.reachable.Store(new([]uint64))
	for group := range t.routes {
		t.routes[group].Store(&Route{})
	}
	return t
}

func (t *Table) switchCluster(uuid string) {
	t.uuid = uuid
	for group := range t.groups {
		t.groups[group] = groupState{reportedTick: t.groups[group].reportedTick}
	}
}

// Route returns the route of a group.
func (t *Table) Route(group int) Route { return *t.routes[group].Load() }

// Term returns the term of a group's last known leader.
func (t *Table) Term(group int) uint64 { return t.terms[group].Load() }

// Time estimates the clock of a group, in ms. It lags by the latency of the fastest recent View.
func (t *Table) Time(group int) int64 { return t.now() + t.offsets[group].Load() }

// IsAvailable reports whether a group has a leader, or is expected to have one again shortly.
func (t *Table) IsAvailable(group int) bool {
	route := t.Route(group)
	return route.Leader != 0 && !route.NoQuorum
}

// CountUnavailable returns the number of groups for which IsAvailable is false.
func (t *Table) CountUnavailable() (n int) {
	for group := range t.routes {
		if !t.IsAvailable(group) {
			n++
		}
	}
	return n
}

// Changed returns a channel that is closed when any route changes next.
func (t *Table) Changed() <-chan struct{} { return *t.changed.Load() }

// Reachable returns the other servers of the cluster that sent a View recently. The caller must not
// modify the slice.
func (t *Table) Reachable() []uint64 { return *t.reachable.Load() }

// NextHop returns the server to which a request for leader should be sent: the leader itself if it
// is reachable, and otherwise a relay.
func (t *Table) NextHop(leader uint64) uint64 {
	reachable := t.Reachable()
	if len(reachable) == 0 || slices.Contains(reachable, leader) {
		return leader
	}
	// Rotate, because a relay may be partitioned from the leader too.
	return reachable[t.relayCount.Add(1)%uint64(len(reachable))]
}

// UpdateLocal merges the state of this node, a server, and returns the View to send to the others.
func (t *Table) UpdateLocal(state LocalState) View {
	local := View{ClusterUUID: state.ClusterUUID, Electing: state.Electing}
	for group, term := range state.Terms {
		if term != 0 {
			local.Leaders = append(local.Leaders, Leader{Group: group, Server: t.self, Term: term, Time: state.Times[group]})
		}
	}
	t.Update(t.self, local)

	t.mu.Lock()
	defer t.mu.Unlock()
	for _, g := range t.groups {
		if g.leader.Server != 0 && g.leader.Server != t.self && state.ClusterUUID == t.uuid &&
			g.firstHandTick >= 0 && t.ticks-g.firstHandTick <= HeartbeatTicks+1 {
			g.leader.Time = t.Time(g.leader.Group)
			local.Leaders = append(local.Leaders, g.leader)
		}
	}
	return local
}

// Update merges the View of a server.
func (t *Table) Update(from uint64, view View) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.servers[from] = contact{uuid: view.ClusterUUID, tick: t.ticks}
	if view.ClusterUUID != t.uuid && t.shouldFollow(from, view) {
		t.switchCluster(view.ClusterUUID)
	}
	if view.ClusterUUID == t.uuid {
		for _, leader := range view.Leaders {
			t.updateLeader(from, leader)
		}
		for group := range t.groups {
			if view.Electing&(1<<group) != 0 {
				t.groups[group].electingUntilTick = t.ticks + unreachableTicks
			}
		}
	}
	t.publish()
}

// shouldFollow reports whether the node should switch to the cluster of a View. A server knows its
// cluster. An agent has no disk to remember it by, and must follow the servers through an offline
// recovery, but stays with a cluster for as long as that has any leader.
func (t *Table) shouldFollow(from uint64, view View) bool {
	if own := t.servers[t.self].uuid; own != "" {
		return view.ClusterUUID == own
	}
	if from == t.self {
		return false
	}
	if t.uuid == "" || len(view.Leaders) > 0 && t.CountUnavailable() == membership.Groups {
		return true
	}
	for _, c := range t.servers {
		if c.uuid == t.uuid {
			return false
		}
	}
	return true
}

func (t *Table) updateLeader(from uint64, leader Leader) {
	if leader.Group < 0 || leader.Group >= membership.Groups {
		return
	}
	g := &t.groups[leader.Group]
	if leader.Term < g.leader.Term {
		return
	}
	offset := leader.Time - t.now()
	if leader.Server == g.leader.Server && leader.Term == g.leader.Term {
		offset = max(offset, t.offsets[leader.Group].Load()-1) // the decay allows for clock drift
	} else {
		*g = groupState{leader: leader, firstHandTick: -1}
	}
	t.offsets[leader.Group].Store(offset)
	g.reportedTick = t.ticks
	if from == leader.Server {
		g.firstHandTick = t.ticks
	}
}

// Tick advances the Table's clock. Call it every 100 ms.
func (t *Table) Tick() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ticks++
	for id, c := range t.servers {
		if t.ticks-c.tick > noQuorumTicks {
			delete(t.servers, id)
		}
	}
	t.publish()
}

// publish makes the guarded state visible to lookups.
func (t *Table) publish() {
	changed := false
	for group := range t.groups {
		g := &t.groups[group]
		maxSilence := noQuorumTicks
		if t.ticks < g.electingUntilTick {
			maxSilence = maxElectionTicks
		}
		route := Route{Leader: g.leader.Server, NoQuorum: t.ticks-g.reportedTick > maxSilence}
		if c, ok := t.servers[route.Leader]; ok && c.uuid != t.uuid {
			route.Leader = 0 // the name now belongs to a server with another disk
		}
		if t.terms[group].Swap(g.leader.Term) != g.leader.Term || route != t.Route(group) {
			t.routes[group].Store(new(route))
			changed = true
		}
	}
	var reachable []uint64
	for id, c := range t.servers {
		if id != t.self && c.uuid == t.uuid && t.ticks-c.tick <= unreachableTicks {
			reachable = append(reachable, id)
		}
	}
	slices.Sort(reachable)
	t.reachable.Store(&reachable)
	if changed {
		close(*t.changed.Swap(new(make(chan struct{}))))
	}
}
