package replica

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/routing"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// ErrNotBootstrapped means that the server knows of no cluster.
var ErrNotBootstrapped = errors.New("this server belongs to no cluster yet; " +
	"check cluster.join, or run \"coatcheck cluster bootstrap\" for a new cluster")

var (
	errStarting    = command.Unavailablef("the server is starting")
	errQuarantined = errors.New("the servers have set corrupt journals aside, which may be the only copies of the data; " +
		"keep them, and see coatcheck members")
)

// CheckStarted returns an error wrapping command.ErrUnavailable until Start has been called. Before
// that, the Engine does not know whether it belongs to a cluster.
func (e *Engine) CheckStarted() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.started {
		return errStarting
	}
	return nil
}

// CheckCaughtUp returns an error until the replicas that belong on this server have caught up and
// vote. It ignores the groups for which available is false. After its first complete success it
// always succeeds; otherwise rebalancing could make all servers unready at the same time.
func (e *Engine) CheckCaughtUp(available func(group int) bool) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case !e.started:
		return errStarting
	case !e.members.Exists() && !e.hasStandaloneData() && e.knowsOfQuarantine():
		return errQuarantined
	case !e.members.Exists():
		return ErrNotBootstrapped
	}
	lagging := e.countGroups(func(g *group) bool { return available(g.index) && g.isCatchingUp() })
	if lagging > 0 && !e.hasCaughtUp {
		return fmt.Errorf("replicas of %d of %d groups are catching up", lagging, Groups)
	}
	return nil
}

// isCatchingUp reports whether the group should have a healthy voter on this server, but does not.
func (g *group) isCatchingUp() bool {
	isHealthyVoter := g.raft != nil && g.hasRecentNotice() &&
		slices.Contains(g.notice.Config.Voters, g.replicaID) && slices.Contains(g.notice.Healthy, g.replicaID)
	return !isHealthyVoter && slices.Contains(g.placedServers(), g.engine.id)
}

// isReliable reports whether a replica is healthy according to both its leader and its server. The
// notice alone can be a second old, and predate a restart.
func (g *group) isReliable(id uint64) bool {
	server := membership.ServerOf(id)
	return slices.Contains(g.notice.Healthy, id) && g.engine.isAlive(server) && !g.hasHungRecently(server) &&
		g.engine.headerOf(server).Flags&(flagDraining|flagCatchingUp) == 0
}

// CheckSafeToStop returns nil if every group keeps a quorum of healthy voters without this server.
func (e *Engine) CheckSafeToStop() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	dependent := e.countGroups((*group).dependsOnThisServer)
	if dependent == 0 {
		return nil
	}
	err := fmt.Errorf("%d of %d groups have no quorum of healthy voters without this server", dependent, Groups)
	for _, server := range e.members.Servers {
		id := server.ID()
		if id != e.id && e.countGroups(func(g *group) bool { return g.hasHungRecently(id) }) > 0 {
			err = fmt.Errorf("%w; %s recently hung for %d ms", err, server.Name, e.headerOf(id).MaxDelayMillis)
		}
	}
	return err
}

func (g *group) dependsOnThisServer() bool {
	if !g.hasRecentNotice() {
		return g.raft != nil
	}
	isReliableElsewhere := func(id uint64) bool { return membership.ServerOf(id) != g.engine.id && g.isReliable(id) }
	for _, voters := range [][]uint64{g.notice.Config.Voters, g.notice.Config.VotersOutgoing} {
		if replicaOnServer(g.engine.id, voters) != 0 && !isQuorum(voters, isReliableElsewhere) {
			return true
		}
	}
	return false
}

// LocalState returns this server's part in routing. It does not block.
func (e *Engine) LocalState() routing.LocalState {
	state := routing.LocalState{ClusterUUID: *e.uuid.Load(), Electing: e.electing.Load()}
	now := e.cfg.Clock()
	for n := range e.groups {
		if l := e.gateOf(n).leadership.Load(); l != nil && now < l.leaseExpiry.Load() {
			state.Terms[n] = l.term
			state.Times[n] = e.gateOf(n).clock.now(now)
		}
	}
	return state
}

// refreshElecting updates the groups that have a quorum of running voters, but no active leader.
func (e *Engine) refreshElecting() {
	var electing uint64
	for _, g := range e.allGroups() {
		hasLeader := g.leader != raft.None && g.notice.Term == g.term
		if g.raft != nil && !hasLeader && isQuorum(g.log.conf.GetVoters(), e.isOnLiveServer) {
			electing |= 1 << g.index
		}
	}
	e.electing.Store(electing)
}

// ServerState is the relation of a server to the cluster.
type ServerState string

// The states of a server.
const (
	ServerMember    ServerState = "member"
	ServerLeaving   ServerState = "leaving"    // removed, but still in the configuration of a group
	ServerNonMember ServerState = "non-member" // running, but not added yet, or removed
)

// ServerStatus is one server's view of another, or of itself. It is sent to agents.
type ServerStatus struct {
	Name  string      `cbor:"1,keyasint,omitempty"`
	Zone  string      `cbor:"2,keyasint,omitempty"`
	State ServerState `cbor:"3,keyasint,omitempty"`
	Alive bool        `cbor:"4,keyasint,omitempty"`
	// SinceContact is the time since its last packet, or negative if there was none.
	SinceContact time.Duration `cbor:"5,keyasint,omitempty"`
	// Ineligible means that it is draining or on probation, so it should not lead.
	Ineligible bool `cbor:"6,keyasint,omitempty"`
	// AwaitsOperator means that Engine.AcceptDataLoss would resume groups from its replicas.
	AwaitsOperator bool `cbor:"7,keyasint,omitempty"`

	Leaders int `cbor:"8,keyasint,omitempty"`  // groups that it leads
	Voters  int `cbor:"9,keyasint,omitempty"`  // groups in which it votes
	Lagging int `cbor:"10,keyasint,omitempty"` // its replicas that are not known to be healthy

	HasQuarantine     bool          `cbor:"11,keyasint,omitempty"` // see Engine.MarkQuarantined
	HasStandaloneData bool          `cbor:"12,keyasint,omitempty"` // it can seed a new cluster
	FsyncLatency      time.Duration `cbor:"13,keyasint,omitempty"` // see Config.FsyncLatency
}

// Status is one server's view of the cluster. It is sent to agents.
type Status struct {
	UUID     string         `cbor:"1,keyasint,omitempty"` // empty before the bootstrap
	Version  uint64         `cbor:"2,keyasint,omitempty"` // of the membership
	Replicas int            `cbor:"3,keyasint,omitempty"`
	Servers  []ServerStatus `cbor:"4,keyasint,omitempty"` // sorted by name

	// UnderReplicated is the number of groups with fewer than Replicas healthy voters.
	UnderReplicated int `cbor:"5,keyasint,omitempty"`
	// Rebalancing is the number of groups whose replicas are not yet where they belong.
	Rebalancing int `cbor:"6,keyasint,omitempty"`
	// CriticalZone is the result of membership.Membership.CriticalZone.
	CriticalZone string `cbor:"7,keyasint,omitempty"`
	// Leaderless lists the groups of which this server has seen no leader for some seconds.
	Leaderless []LeaderlessGroup `cbor:"8,keyasint,omitempty"`
}

// Server returns the status of the named server.
func (s Status) Server(name string) (ServerStatus, bool) {
	i := slices.IndexFunc(s.Servers, func(server ServerStatus) bool { return server.Name == name })
	if i < 0 {
		return ServerStatus{}, false
	}
	return s.Servers[i], true
}

// Status returns this server's current view of the cluster.
func (e *Engine) Status() Status {
	e.mu.Lock()
	defer e.mu.Unlock()
	s := Status{UUID: e.members.UUID, Version: e.members.Version, Replicas: e.members.Replicas}
	ids := []uint64{e.id}
	for _, server := range e.members.Servers {
		ids = append(ids, server.ID())
	}
	for _, id := range e.connected {
		if e.isAlive(id) {
			ids = append(ids, id)
		}
	}
	for _, g := range e.allGroups() {
		for _, id := range replicasOf(g.notice.Config.toRaft()) {
			ids = append(ids, membership.ServerOf(id))
		}
	}
	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		s.Servers = append(s.Servers, e.serverStatus(id))
	}
	slices.SortFunc(s.Servers, func(a, b ServerStatus) int { return cmp.Compare(a.Name, b.Name) })
	if e.members.Exists() {
		s.CriticalZone = e.members.CriticalZone(e.placement)
		s.UnderReplicated = e.countGroups((*group).isUnderReplicated)
		s.Rebalancing = e.countGroups((*group).isRebalancing)
		for _, g := range e.allGroups() {
			if _, hasReported := g.reportOf(e.id); hasReported {
				s.Leaderless = append(s.Leaderless, g.describeLeaderless())
			}
		}
	}
	return s
}

func (e *Engine) serverStatus(id uint64) ServerStatus {
	header := e.headerOf(id)
	s := ServerStatus{
		Name: e.nameOf(id), Zone: header.Zone, State: ServerNonMember, Alive: e.isReachable(id),
		Ineligible: header.Flags&flagIneligible != 0, AwaitsOperator: header.Flags&flagAwaitsOperator != 0,
		HasQuarantine: header.Flags&flagHasQuarantine != 0, HasStandaloneData: header.Flags&flagHasStandaloneData != 0,
		FsyncLatency: time.Duration(header.FsyncMillis) * time.Millisecond,
	}
	if id != e.id {
		s.SinceContact = -1
		if lastContact := e.peer(id).lastContact; lastContact > 0 {
			s.SinceContact = time.Duration(e.cfg.Clock()-lastContact) * time.Millisecond
		}
	}
	for _, g := range e.allGroups() {
		replica := replicaOnServer(id, replicasOf(g.notice.Config.toRaft()))
		if replica == 0 {
			continue
		}
		s.State = ServerLeaving
		if g.notice.leader == id && g.hasRecentNotice() {
			s.Leaders++
		}
		if replicaOnServer(id, g.notice.Config.Voters) != 0 {
			s.Voters++
		}
		if !g.isKnownHealthy(replica) {
			s.Lagging++
		}
	}
	if member, ok := e.members.Server(id); ok {
		s.State = ServerMember
		s.Zone = member.Zone
	}
	return s
}

func (g *group) isKnownHealthy(id uint64) bool {
	return g.hasRecentNotice() && slices.Contains(g.notice.Healthy, id)
}

func (g *group) isUnderReplicated() bool {
	healthy := 0
	for _, id := range g.notice.Config.Voters {
		if g.isKnownHealthy(id) {
			healthy++
		}
	}
	return healthy < g.engine.members.Replicas
}

func (g *group) isRebalancing() bool {
	conf := g.notice.Config
	return len(conf.Voters) != len(g.placedServers()) || len(conf.Learners)+len(conf.VotersOutgoing) > 0 ||
		slices.ContainsFunc(g.placedServers(), func(server uint64) bool { return replicaOnServer(server, conf.Voters) == 0 })
}
