package replica

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const probeKeys = 200

// requireKeyCounts runs SET NX on probeKeys keys across all groups, and checks how many were
// created and how many already existed. Failed requests count as neither.
func (node *simNode) requireKeyCounts(prefix string, created, existing int) {
	node.sim.t.Helper()
	got := make(map[bool]int)
	for n := range probeKeys {
		c := &command.Set{
			Header: command.ForKey(simKeyspace, fmt.Append(nil, prefix, n)), If: command.IfAbsent,
		}
		node.sendWithRetry(c, 300, func(r command.Result, err error) {
			if err == nil {
				got[r.Applied]++
			}
		})
	}
	node.sim.advance(1000)
	if got[true] != created || got[false] != existing {
		node.sim.t.Fatalf("node %d: %d keys created and %d existing, want %d and %d\n%s",
			node.index, got[true], got[false], created, existing, node.sim.logTail())
	}
}

// newPopulatedSimulation returns a converged cluster that contains the probe keys with prefix
// "old".
func newPopulatedSimulation(t *testing.T, seed uint64, nodes int, options ...func(*simulation)) *simulation {
	sim := newSimulation(t, seed, nodes, options...)
	sim.awaitConvergence()
	sim.advance(3000)
	sim.nodes[0].requireKeyCounts("old", probeKeys, 0)
	return sim
}

func withoutBootstrap(sim *simulation) { sim.manualBootstrap = true }

// requestChange models an operator's command: it repeats a change on the leader until it is
// committed or rejected, or the request times out.
func (sim *simulation) requestChange(change membership.Change, done func(error)) {
	deadline := sim.now + RequestTimeout.Milliseconds()
	var attempt func()
	attempt = func() {
		err := command.ErrUnavailable
		if leader, _ := sim.leaderOf(MembershipGroup); leader != nil && sim.now >= leader.pausedUntil {
			err = leader.engine.ChangeMembership(change)
		}
		if err == nil || errors.Is(err, membership.ErrRejected) || sim.now > deadline {
			done(err)
			return
		}
		sim.schedule(50, attempt)
	}
	attempt()
}

func (sim *simulation) changeMembership(change membership.Change) (result error) {
	sim.advance(3 * Tick.Milliseconds()) // a new server has to connect first
	finished := false
	sim.requestChange(change, func(err error) {
		result = err
		finished = true
	})
	for !finished {
		sim.advance(10)
	}
	sim.advance(Tick.Milliseconds())
	return result
}

func (sim *simulation) requireRejection(change membership.Change, reason string) {
	sim.t.Helper()
	if err := sim.changeMembership(change); !errors.Is(err, membership.ErrRejected) || !strings.Contains(err.Error(), reason) {
		sim.t.Fatalf("change %+v: error = %v, want a rejection with %q", change, err, reason)
	}
}

// requireMembers checks the members that each running server reports.
func (sim *simulation) requireMembers(want ...*simNode) {
	sim.t.Helper()
	var names []string
	for _, node := range want {
		names = append(names, node.name)
	}
	for _, node := range sim.nodes {
		if node.engine != nil && !slices.Equal(node.engine.members.Names(), names) {
			sim.t.Fatalf("node %d has the members %v, want %v", node.index, node.engine.members.Names(), names)
		}
	}
}

func TestBootstrap_NeverHappensByItself(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	for _, node := range sim.nodes {
		node.kill()
		node.replaceDisk()
		node.start()
	}
	sim.advance(60_000)
	sim.requireMembers()
	if err := sim.nodes[0].engine.CheckCaughtUp(sim.nodes[0].routes.IsAvailable); !errors.Is(err, ErrNotBootstrapped) {
		t.Errorf("CheckCaughtUp() = %v, want ErrNotBootstrapped", err)
	}
}

func TestBootstrap_ConcurrentCommandsFoundOneCluster(t *testing.T) {
	sim := newSimulation(t, 1, 3, withoutBootstrap)
	sim.nodes[2].kill()
	sim.advance(1000)
	if err := sim.bootstrap(sim.nodes...); !errors.Is(err, command.ErrUnavailable) {
		t.Fatalf("with a server down: error = %v, want ErrUnavailable", err)
	}
	sim.nodes[2].start()
	sim.advance(1000)
	names := []string{sim.nodes[0].name, sim.nodes[1].name, sim.nodes[2].name}
	for i, node := range sim.nodes {
		_, err := node.engine.Bootstrap(slices.Concat(names[i:], names[:i]))
		check.Must(t, err)
	}
	sim.awaitConvergence()
	sim.requireMembers(sim.nodes...)
	if n := strings.Count(sim.log.String(), "bootstrapping cluster"); n != 1 {
		t.Errorf("%d clusters were founded", n)
	}
	check.Must(t, sim.bootstrap(sim.nodes...))
	if err := sim.bootstrap(sim.nodes[0], sim.addNode(3)); !errors.Is(err, membership.ErrRejected) {
		t.Errorf("bootstrap with a new server: error = %v, want a rejection", err)
	}
}

func TestBootstrap_OverlappingCommandsNeverFoundTwoClusters(t *testing.T) {
	for seed := range uint64(10) {
		sim := newSimulation(t, seed, 4, withoutBootstrap)
		sim.advance(1000)
		for i, node := range sim.nodes[:2] {
			_, err := node.engine.Bootstrap([]string{node.name, sim.nodes[i+1].name, sim.nodes[i+2].name})
			check.Must(t, err)
		}
		sim.advance(3000)
		if n := sim.leaderCounts()[0]; n > 0 {
			t.Fatalf("seed %d: a server leads %d groups without the consent of its members", seed, n)
		}
		if err := sim.bootstrap(sim.nodes[:3]...); err == nil || !strings.Contains(err.Error(), "conflicting bootstrap") {
			t.Errorf("seed %d: error = %v, want a conflict", seed, err)
		}
	}
}

func TestBootstrap_ResumesAfterCrashOfFounder(t *testing.T) {
	sim := newSimulation(t, 1, 3, withoutBootstrap)
	sim.advance(1000)
	_, err := sim.nodes[0].engine.Bootstrap([]string{sim.nodes[0].name, sim.nodes[1].name, sim.nodes[2].name})
	check.Must(t, err)
	sim.restartAll()
	sim.awaitConvergence()
	sim.requireMembers(sim.nodes...)
}

func TestBootstrap_PreservesStandaloneData(t *testing.T) {
	sim := newSimulation(t, 1, 3, withoutBootstrap)
	for _, node := range sim.nodes[1:] {
		node.store.Apply(setnx([]byte("k"), 1))
		node.engine.groups[membership.GroupOfKey([]byte("k"))].pending.drain() // as if it had been replayed
	}
	sim.advance(1000)
	if err := sim.bootstrap(sim.nodes...); err == nil || !strings.Contains(err.Error(), "both have data") {
		t.Fatalf("two servers have data: error = %v", err)
	}
	sim.nodes[1].kill()
	sim.nodes[1].start() // without its data
	sim.advance(1000)
	check.Must(t, sim.bootstrap(sim.nodes...))
	sim.assertReplicasEqual()
	if sim.mustExecute(sim.nodes[0], setnx([]byte("k"), 1)).Applied {
		t.Error("standalone data was lost")
	}
}

func TestAdd_RejectsServerWithData(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	standalone := store.New(store.Limits{})
	node := sim.addNode(len(sim.nodes))
	node.kill()
	standalone.OnChange(func(record []byte) { node.disk.Append(record) })
	standalone.Apply(setnx([]byte("k"), 1))
	node.start()
	sim.advance(15_000)
	sim.requireRejection(membership.Change{Add: node.name}, "has data of its own")
	if node.store.Size() != standalone.Size() || !strings.Contains(sim.log.String(), "cannot join the cluster with existing data") {
		t.Errorf("want the data retained and an error logged; it has %d bytes:\n%s", node.store.Size(), sim.logTail())
	}
}

func TestMembership_IgnoresSilenceAndNewcomers(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 4)
	members := sim.nodes
	before := sim.replicaCounts()
	sim.nodes[0].kill()
	sim.addNode(4)
	sim.advance(30_000)
	sim.requireMembers(members...)
	sim.nodes[0].start()
	if after := sim.replicaCounts(); !slices.Equal(after, append(before, 0)) {
		t.Errorf("replica counts changed from %v to %v", before, after)
	}
}

func TestRemove_SurvivesRestartAndReturn(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 5)
	removed := sim.nodes[0]
	removed.kill()
	sim.advance(5000)
	check.Must(t, sim.changeMembership(membership.Change{Remove: removed.name}))
	sim.restartAll()
	sim.awaitConvergence()
	sim.requireMembers(sim.nodes[1:]...)
	removed.start()
	sim.advance(5000)
	sim.requireMembers(sim.nodes[1:]...)
	removed.requireKeyCounts("old", 0, probeKeys)
	if size := removed.store.Size(); size != 0 {
		t.Errorf("the removed server retains %d bytes", size)
	}
	check.Must(t, sim.changeMembership(membership.Change{Add: removed.name}))
	sim.assertReplicasEqual()
	sim.requireMembers(sim.nodes...)
}

// A failed election leaves a replica in a later term than the leader's. No Raft message tells the
// leader so if the replica is then removed, or fails.
func TestPlacement_ReachesReplicaInLaterTerm(t *testing.T) {
	for name, silence := range map[string]func(*simulation, *simNode){
		"removed": func(sim *simulation, node *simNode) {
			check.Must(sim.t, sim.changeMembership(membership.Change{Remove: node.name}))
			sim.advance(10_000)
		},
		"failed": func(_ *simulation, node *simNode) { node.postToReplicas((*group).stopRaft) },
	} {
		t.Run(name, func(t *testing.T) {
			sim := newPopulatedSimulation(t, 1, 4)
			node := sim.nodes[3]
			sim.isolate(node.index)
			sim.advance(5000)
			node.postToReplicas(func(g *group) {
				rejection := newRaftMessage(pb.MsgPreVoteResp, g, g, g.term+10)
				rejection.Reject = new(true)
				g.step(node.id, envelope{Message: rejection})
			})
			silence(sim, node)
			sim.nodes[0].requireKeyCounts("new", probeKeys, 0)
			clear(sim.blockedLinks)
			sim.advance(10_000)
			sim.assertReplicasEqual()
		})
	}
}

// postToReplicas calls f on the event loop for each running replica.
func (node *simNode) postToReplicas(f func(*group)) {
	node.engine.post(func() {
		for _, g := range node.engine.allGroups() {
			if g.raft != nil {
				f(g)
			}
		}
	})
}

func TestChange_RefusesToBreakQuorum(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	sim.requireRejection(membership.Change{Remove: sim.nodes[0].name}, "need at least as many servers")
	if err := sim.changeMembership(membership.Change{Add: "absent"}); !errors.Is(err, command.ErrUnavailable) {
		t.Fatalf("adding an absent server: error = %v, want ErrUnavailable", err)
	}
	check.Must(t, sim.changeMembership(membership.Change{Add: sim.addNode(3).name}))
	sim.awaitConvergence()
	sim.nodes[3].kill()
	sim.advance(5000)
	sim.requireRejection(membership.Change{Remove: sim.nodes[0].name}, "which is unreachable")
	sim.requireRejection(membership.Change{Replicas: 1}, "would lose its quorum")

	leader, _ := sim.leaderOf(MembershipGroup)
	for _, node := range sim.nodes[:3] { // lose some groups, but not the one that decides
		if !slices.Contains(leader.engine.placement[MembershipGroup], node.id) ||
			!slices.Contains(leader.engine.placement[MembershipGroup], sim.nodes[3].id) {
			node.kill()
			break
		}
	}
	sim.advance(8000)
	sim.requireRejection(membership.Change{Remove: sim.nodes[3].name}, "has no leader")
}

func TestReplace_TwoDeadServersOfFive(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 5, func(sim *simulation) { sim.replicas = 5 })
	dead := sim.nodes[:2]
	for _, node := range dead {
		node.kill()
	}
	sim.advance(5000)
	sim.nodes[2].requireKeyCounts("old", 0, probeKeys)
	for _, node := range dead {
		check.Must(t, sim.changeMembership(membership.Change{Add: sim.addNode(len(sim.nodes)).name, Remove: node.name}))
		sim.advance(5000)
		if _, listed := sim.nodes[2].engine.Status().Server(node.name); listed {
			t.Errorf("%s still has replicas", node.name)
		}
	}
	sim.assertReplicasEqual()
	sim.requireMembers(sim.nodes[2:]...)
}

func TestSetReplicas_GrowsAndShrinksSingleServer(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 1)
	for _, change := range []membership.Change{
		{Add: sim.addNode(1).name}, {Add: sim.addNode(2).name}, {Replicas: 3}, {Replicas: 1}, {Remove: sim.nodes[0].name},
	} {
		check.Must(t, sim.changeMembership(change))
		sim.assertReplicasEqual()
		sim.nodes[0].requireKeyCounts("old", 0, probeKeys)
	}
}

// A leader becomes its group's only voter, and loses power before that commit is on its disk. It
// returns in the joint configuration, so the removed voters must not have discarded their replicas.
func TestSetReplicas_SurvivesPowerFailureOfLastVoter(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	for _, node := range sim.nodes {
		node.disk.latency = 5
	}
	sim.requestChange(membership.Change{Replicas: 1}, func(error) {})
	g := sim.awaitLeader("is the only voter", func(g *group) bool { return len(replicasOf(g.log.conf)) == 1 })
	leader := sim.nodeByID(g.replicaID)
	leader.disk.full = true
	sim.advance(3 * Tick.Milliseconds())
	leader.losePower()
	leader.disk.full = false
	leader.start()
	sim.advanceUntil("the group has a leader again", func() bool {
		successor, _ := sim.leaderOf(g.index)
		return successor != nil
	})
	sim.awaitConvergence()
	leader.requireKeyCounts("old", 0, probeKeys)
}

// awaitLeader runs the simulation until the active leader of any group matches, and returns it.
func (sim *simulation) awaitLeader(what string, matches func(*group) bool) (leader *group) {
	sim.t.Helper()
	sim.advanceUntil("a leader "+what, func() bool {
		for index := range Groups {
			if node, _ := sim.leaderOf(index); node != nil && matches(&node.engine.groups[index]) {
				leader = &node.engine.groups[index]
				return true
			}
		}
		return false
	})
	return leader
}

func TestZones_SurviveLossOfOne(t *testing.T) {
	for zone := range 3 {
		sim := newPopulatedSimulation(t, 1, 6, func(sim *simulation) { sim.zones = 3 })
		agent := sim.addAgent()
		sim.nodes[zone].kill()
		sim.nodes[zone+3].kill()
		sim.advance(5000)
		agent.requireKeyCounts("old", 0, probeKeys)
	}
}

// The server is wiped once per seed, so -seeds exceeds any one-byte counter in "make test SUITE=seeds".
func TestWipedServer_RecoversAnyNumberOfTimes(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	node := sim.nodes[0]
	for range min(*seeds, 300) {
		node.kill()
		node.replaceDisk()
		node.start()
		start := sim.now
		sim.awaitConvergence()
		if elapsed := sim.now - start; elapsed > 10_000 {
			t.Fatalf("recovery took %d ms", elapsed)
		}
	}
	sim.assertReplicasEqual()
	node.requireKeyCounts("old", 0, probeKeys)
}

// An operator bootstraps new servers while the first cluster is down.
func TestClusterUUID_IsolatesClusters(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	first := sim.nodes
	for i, node := range first {
		node.kill()
		sim.addNode(3 + i)
	}
	sim.advance(1000)
	check.Must(t, sim.bootstrap(sim.nodes[3:]...))
	sim.advance(5000)
	sim.nodes[3].requireKeyCounts("new", probeKeys, 0)
	for _, node := range first {
		node.start()
	}
	sim.advance(30_000)
	sim.nodes[0].requireKeyCounts("old", 0, probeKeys)
	sim.nodes[3].requireKeyCounts("new", 0, probeKeys)
	sim.nodes[3].requireKeyCounts("old", probeKeys, 0)
	if !strings.Contains(sim.log.String(), "ignoring server of another cluster") {
		t.Errorf("cluster mismatch was not logged:\n%s", sim.logTail())
	}
}

// All servers lose power with unflushed records, and only a quorum returns.
func TestPowerFailure_QuorumResumesWithoutLoss(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	agent := sim.addAgent()
	sim.maxFlushDelay = 5
	sim.nodes[0].requireKeyCounts("new", probeKeys, 0)
	write := setnx(keysInGroup(0, 1)[0], 1)
	sim.mustExecute(agent, write)
	for _, node := range sim.nodes {
		node.losePower()
	}
	sim.nodes[1].start()
	sim.nodes[2].start()
	sim.advance(5000)
	agent.requireKeyCounts("new", 0, probeKeys)
	if sim.mustExecute(agent, write).Applied {
		t.Error("the last acknowledged write was lost")
	}
}

// Two voters are rolled back, as to a snapshot of their file systems. The third must discard the
// entries that they have lost.
func TestFollower_DetectsLeaderLogLoss(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	kept := []int{len(sim.nodes[0].disk.records), len(sim.nodes[1].disk.records)}
	sim.nodes[0].requireKeyCounts("lost", probeKeys, 0)
	sim.isolate(2)
	for i, node := range sim.nodes[:2] {
		node.kill()
		node.disk.truncate(kept[i])
		node.start()
	}
	sim.advance(20_000)
	sim.nodes[0].requireKeyCounts("new", probeKeys, 0)
	clear(sim.blockedLinks)
	sim.assertReplicasEqual()
}

func TestRestore_RejectsJournalOfAnotherServer(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	e := New(Config{Name: sim.nodes[0].name, Store: store.New(store.Limits{}), Clock: sim.nodes[0].clock, Random: new(rand.ChaCha8)})
	if !slices.ContainsFunc(sim.nodes[1].disk.records, func(record []byte) bool {
		err := e.Restore(record)
		return err != nil && strings.Contains(err.Error(), "belongs to server "+sim.nodes[1].name)
	}) {
		t.Error("Restore accepted the journal of another server")
	}
}

func TestDiscard_RequiresOtherReplicas(t *testing.T) {
	for servers, want := range map[int]bool{1: false, 3: true} {
		node := newPopulatedSimulation(t, 1, servers).nodes[0]
		e := New(Config{Name: node.name, Replicas: 5, Store: store.New(store.Limits{}), Clock: node.clock, Random: new(rand.ChaCha8)})
		check.Must(t, e.Restore(encodeMembership(node.engine.members, false)))
		if got := e.Discard(); got != want {
			t.Errorf("%d servers: Discard() = %v, want %v", servers, got, want)
		}
	}
}

func TestSafeToStop_RequiresHealthyQuorumElsewhere(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	node := sim.nodes[0]
	check.Must(t, node.engine.CheckSafeToStop())
	sim.nodes[1].kill()
	sim.advance((aliveTicks + 1) * Tick.Milliseconds())
	if node.engine.CheckSafeToStop() == nil {
		t.Fatal("safe to stop while another server is down")
	}
	sim.nodes[1].replaceDisk()
	sim.nodes[1].start()
	for start := sim.now; node.engine.CheckSafeToStop() != nil; sim.advance(10) {
		if sim.now-start > 60_000 {
			t.Fatal(node.engine.CheckSafeToStop())
		}
	}
	node.kill()
	sim.advance(5000)
	sim.nodes[1].requireKeyCounts("old", 0, probeKeys)
}
