package replica

import (
	"fmt"
	"slices"
	"uuid"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica/replicapb"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// MembershipGroup is the group whose log orders the changes of the membership. Servers pass on only
// committed versions, so any server can adopt the highest version that it learns of.
const MembershipGroup = 0

// hasStandaloneData reports whether the store has data that belongs to no cluster, for example from
// a backup. Such a server can bootstrap a cluster, but never joins one, which would erase the data.
func (e *Engine) hasStandaloneData() bool { return !e.members.Exists() && e.cfg.Store.Size() > 0 }

// adoptMembership persists a committed membership, unless it is stale.
func (e *Engine) adoptMembership(m membership.Membership) {
	if m.Version <= e.members.Version || e.members.Exists() && m.UUID != e.members.UUID || e.hasStandaloneData() {
		return
	}
	e.installMembership(m)
}

func (e *Engine) installMembership(m membership.Membership) {
	// The first membership must be durable before other servers learn that this one has adopted it.
	if !e.members.Exists() {
		e.blockSends()
	}
	e.setMembership(m)
	e.appendToWAL(encodeMembership(m, e.founding))
	e.changedTick = e.ticks
	e.refreshHeader()
	e.cfg.Log.Info("cluster membership updated",
		"uuid", m.UUID, "version", m.Version, "replicas", m.Replicas, "servers", m.Names())
	e.warnIfZoneDiffers()
}

func (e *Engine) warnIfZoneDiffers() {
	if self, ok := e.members.Server(e.id); ok && self.Zone != e.cfg.Zone {
		e.cfg.Log.Warn("cluster.zone differs from the membership; run coatcheck cluster add to apply it",
			"configured", e.cfg.Zone, "effective", self.Zone)
	}
}

func (e *Engine) setMembership(m membership.Membership) {
	e.members = m
	e.uuid.Store(&m.UUID)
	e.placement = m.Placement()
}

// applyMembership adopts the membership in a committed entry.
func (e *Engine) applyMembership(encoded []byte) error {
	var m membership.Membership
	if _, err := decodeMessage(encoded, &m); err != nil {
		return err
	}
	e.adoptMembership(m)
	return nil
}

// contactServers sends a ping to every connected server, with the membership if it lacks it.
func (e *Engine) contactServers() {
	for _, id := range e.connected {
		e.enqueue(id, &item{Ping: &ping{SentAt: e.cfg.Clock()}})
		if p := e.peer(id); p.header.MembershipVersion < e.members.Version && !e.belongsToOtherCluster(p) {
			e.enqueue(id, &item{Membership: &e.members})
		}
	}
}

// Bootstrap founds a cluster of the named servers, and does nothing if they are members of one
// already. Unless next is 0, the caller must repeat the call on that server.
//
// The founder is the server that has data, or else the first by name. It creates the groups only
// after all named servers have adopted its UUID. A server adopts one UUID, so concurrent calls
// cannot found two clusters that have a server in common.
//
// The error wraps command.ErrUnavailable while a named server is unreachable, and otherwise
// membership.ErrRejected.
func (e *Engine) Bootstrap(names []string) (next uint64, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.members.Exists() {
		m, founder, err := e.planBootstrap(names)
		if err != nil || founder != e.id {
			return founder, err
		}
		e.cfg.Log.Info("bootstrapping cluster", "servers", m.Names())
		e.founding = true
		e.installMembership(m)
		e.maybeCreateGroups()
		e.processGroups()
	}
	for _, name := range names {
		if _, ok := e.members.Server(membership.ServerID(name)); !ok {
			return 0, membership.Reject("the cluster is already bootstrapped; use \"coatcheck cluster add %s\"", name)
		}
	}
	if !e.founding {
		return 0, nil
	}
	for _, server := range e.members.Servers {
		if e.belongsToOtherCluster(e.peer(server.ID())) {
			return 0, membership.Reject("server %s took part in a conflicting bootstrap; "+
				"stop the servers, reset their data directories and bootstrap once", server.Name)
		}
	}
	return e.id, nil
}

// maybeCreateGroups completes a bootstrap on its founder, once all members have adopted the UUID.
func (e *Engine) maybeCreateGroups() {
	if !e.founding || slices.ContainsFunc(e.members.Servers, func(s membership.Server) bool {
		return e.headerOf(s.ID()).ClusterUUID != e.members.UUID
	}) {
		return
	}
	for _, g := range e.allGroups() {
		if g.replicaID == 0 { // a crash may have interrupted an earlier call
			g.run(func() { g.foundReplica(position{Index: 1, Term: 1}) })
		}
	}
	e.founding = false
	e.appendToWAL(encodeMembership(e.members, e.founding))
	e.blockSends() // the groups must be durable before other servers learn of them
}

func (e *Engine) planBootstrap(names []string) (m membership.Membership, founder uint64, err error) {
	for _, id := range e.connected {
		header := e.headerOf(id)
		if header.ClusterUUID == "" || !e.isAlive(id) {
			continue
		}
		if e.hasStandaloneData() {
			return m, 0, membership.Reject("server %s belongs to cluster %s; stop it first", header.Name, header.ClusterUUID)
		}
		return m, 0, command.Unavailablef("server %s is joining cluster %s", e.cfg.Name, header.ClusterUUID)
	}
	var servers []membership.Server
	var withData []string
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		header := e.headerOf(membership.ServerID(name))
		switch {
		case !e.isAlive(membership.ServerID(name)):
			return m, 0, command.Unavailablef("server %s is not reachable from %s", name, e.cfg.Name)
		case header.Replicas != e.cfg.Replicas:
			return m, 0, membership.Reject("cluster.replicas is %d on %s, but %d on %s",
				header.Replicas, name, e.cfg.Replicas, e.cfg.Name)
		case header.Flags&flagHasStandaloneData != 0:
			withData = append(withData, name)
		}
		servers = append(servers, membership.Server{Name: name, Zone: header.Zone})
	}
	if len(withData) > 1 {
		return m, 0, membership.Reject("servers %s and %s both have data; empty the data directories of all but one",
			withData[0], withData[1])
	}
	if len(withData) == 0 && e.knowsOfQuarantine() {
		return m, 0, membership.Reject("%v", errQuarantined)
	}
	if m, err = membership.New(e.newUUID().String(), e.cfg.Replicas, servers); err != nil {
		return m, 0, fmt.Errorf("%w (cluster.replicas)", err)
	}
	if len(withData) == 1 {
		return m, membership.ServerID(withData[0]), nil
	}
	return m, m.Servers[0].ID(), nil
}

// MarkQuarantined states that this server has set a corrupt journal aside. It may be the only copy
// of a cluster's data, so no server then suggests or accepts the bootstrap of an empty cluster.
func (e *Engine) MarkQuarantined() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.hasQuarantine = true
}

// knowsOfQuarantine reports whether this or another running server has a quarantined journal.
func (e *Engine) knowsOfQuarantine() bool {
	return e.hasQuarantine || slices.ContainsFunc(e.connected, func(id uint64) bool {
		return e.isReachable(id) && e.headerOf(id).Flags&flagHasQuarantine != 0
	})
}

// foundReplica creates a group with the local replica as its only voter, and a log that starts at
// first. The other servers join it like any later one, and receive the store's contents in a snapshot.
func (g *group) foundReplica(first position) {
	id := membership.ReplicaID(g.engine.id, g.engine.cfg.Random.Uint64())
	log := newStorage(logBase{first, &pb.ConfState{Voters: []uint64{id}}})
	log.hardState = &pb.HardState{Term: new(first.Term), Vote: new(uint64(0)), Commit: new(first.Index)}
	if err := g.openReplica(id, log, consistentUpTo(first)); err != nil {
		g.fail(err)
		return
	}
	g.persistReplica()
	g.isFounder = true
	g.fail(g.raft.Campaign())
	g.engine.scheduleGroup(g)
}

var errChangePending = fmt.Errorf("the membership change is not committed yet: %w", command.ErrOutcomeUnknown)

// ChangeMembership proposes a change on the leader of MembershipGroup, and returns nil once the
// committed membership reflects it. Repeat the call until then, or until its error wraps
// membership.ErrRejected. The leaders move the replicas afterwards.
func (e *Engine) ChangeMembership(change membership.Change) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	g := &e.groups[MembershipGroup]
	if _, err := g.beginCommand(e.cfg.Clock()); err != nil {
		return err
	}
	defer g.endCommand()
	// An active leader has applied all entries of earlier terms. By waiting for its own, it never
	// commits two memberships with the same version.
	if g.proposedVersion > e.members.Version {
		return errChangePending
	}
	next, err := e.planChange(change)
	if err != nil || next.Version == e.members.Version {
		return err
	}
	g.proposedVersion = next.Version
	g.pending.addChange(&replicapb.Change{Membership: appendMessage(nil, &next)})
	e.scheduleGroup(g)
	e.processGroups()
	return errChangePending
}

// planChange returns the membership after a change, or the reason why the change is unsafe.
func (e *Engine) planChange(change membership.Change) (membership.Membership, error) {
	zones := make(map[string]string)
	for _, name := range change.Added() {
		added := membership.ServerID(name)
		header := e.headerOf(added)
		switch {
		case e.belongsToOtherCluster(e.peer(added)):
			return e.members, membership.Reject("server %s belongs to another cluster; empty its data directory", name)
		case !e.isAlive(added):
			return e.members, command.Unavailablef("server %s is not reachable from %s; start it first", name, e.cfg.Name)
		case header.Flags&flagHasStandaloneData != 0:
			return e.members, membership.Reject("server %s has data of its own; empty its data directory", name)
		}
		zones[name] = header.Zone
	}
	next, err := e.members.Apply(change, zones)
	if err != nil || next.Version == e.members.Version {
		return next, err
	}
	removesLiveServer := change.Remove != "" && e.isAlive(membership.ServerID(change.Remove))
	for index, voters := range next.Placement() {
		if err := e.groups[index].checkPlacement(voters, removesLiveServer); err != nil {
			return next, err
		}
	}
	return next, nil
}

// checkPlacement rejects a move to the given servers unless the group has a quorum before and after
// it. If mustComplete is set, no unreachable server may need a new replica either.
func (g *group) checkPlacement(servers []uint64, mustComplete bool) error {
	e := g.engine
	if !g.hasRecentNotice() || !isQuorum(g.notice.Config.Voters, e.isOnLiveServer) {
		return membership.Reject("group %d has no leader; restore its quorum first", g.index)
	}
	var unreachable []string
	for _, id := range servers {
		if e.isAlive(id) {
			continue
		}
		unreachable = append(unreachable, e.nameOf(id))
		if mustComplete && replicaOnServer(id, g.notice.Config.Voters) == 0 {
			return membership.Reject("replicas would move to %s, which is unreachable; restart, replace or remove it first",
				e.nameOf(id))
		}
	}
	if 2*len(unreachable) >= len(servers) {
		return membership.Reject("group %d would lose its quorum, because %v would be among its %d voters while unreachable",
			g.index, unreachable, len(servers))
	}
	return nil
}

// newUUID is like uuid.NewV4, but deterministic in a simulation.
func (e *Engine) newUUID() (id uuid.UUID) {
	_, _ = e.cfg.Random.Read(id[:]) // never fails
	id[6] = id[6]&0x0f | 0x40       // the version
	id[8] = id[8]&0x3f | 0x80       // the variant
	return id
}
