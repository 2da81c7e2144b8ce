package routing

import (
	"slices"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
)

const agent, serverA, serverB = 1, 2 << 32, 3 << 32

func viewOf(uuid string, leader, term uint64) View {
	return View{ClusterUUID: uuid, Leaders: []Leader{{Group: 0, Server: leader, Term: term}}}
}

func assertRoute(t *testing.T, table *Table, want Route) {
	t.Helper()
	if got := table.Route(0); got != want {
		t.Fatalf("route = %+v, want %+v", got, want)
	}
}

func TestUpdate_KeepsHighestTerm(t *testing.T) {
	table := NewTable(agent, stoppedClock)
	changed := table.Changed()
	table.Update(serverB, viewOf("x", serverB, 2))
	table.Update(serverA, viewOf("x", serverA, 1))
	table.Update(serverA, View{ClusterUUID: "x", Leaders: []Leader{{Group: membership.Groups}, {Group: -1}}})
	assertRoute(t, table, Route{Leader: serverB})
	select {
	case <-changed:
	default:
		t.Error("waiting requests were not woken")
	}
}

func TestTick_ReportsLostQuorum(t *testing.T) {
	table := NewTable(agent, stoppedClock)
	table.Update(serverA, viewOf("x", serverA, 1))
	for range noQuorumTicks {
		table.Tick()
		table.Update(serverA, View{ClusterUUID: "x"}) // reachable, but without a lease
	}
	assertRoute(t, table, Route{Leader: serverA})
	table.Tick()
	assertRoute(t, table, Route{Leader: serverA, NoQuorum: true})
	table.Update(serverB, viewOf("x", serverB, 2))
	assertRoute(t, table, Route{Leader: serverB})
}

func TestTick_WaitsLongerForRunningElection(t *testing.T) {
	table := NewTable(agent, stoppedClock)
	table.Update(serverA, viewOf("x", serverA, 1))
	for range maxElectionTicks {
		table.Tick()
		table.Update(serverB, View{ClusterUUID: "x", Electing: 1})
		assertRoute(t, table, Route{Leader: serverA})
	}
	table.Tick()
	assertRoute(t, table, Route{Leader: serverA, NoQuorum: true})
}

func TestNextHop_RelaysToUnreachableLeader(t *testing.T) {
	table := NewTable(agent, stoppedClock)
	table.Update(serverA, viewOf("x", serverA, 1))
	for tick := range 2 * noQuorumTicks {
		table.Update(serverB, viewOf("x", serverA, 1))
		want := uint64(serverA)
		if tick > unreachableTicks {
			want = serverB
		}
		if got := table.NextHop(serverA); got != want {
			t.Fatalf("tick %d: next hop = %x, want %x", tick, got, want)
		}
		table.Tick()
	}
	assertRoute(t, table, Route{Leader: serverA})
}

// Otherwise two servers could keep telling each other that a dead leader is alive.
func TestUpdateLocal_RepeatsOnlyFirstHandReports(t *testing.T) {
	table := NewTable(4<<32, stoppedClock)
	table.Update(serverB, viewOf("x", serverA, 1))
	if view := table.UpdateLocal(LocalState{ClusterUUID: "x"}); len(view.Leaders) > 0 {
		t.Errorf("view repeats hearsay: %+v", view)
	}
	first := viewOf("x", serverA, 1)
	table.Update(serverA, first)
	if view := table.UpdateLocal(LocalState{ClusterUUID: "x"}); !slices.Equal(view.Leaders, first.Leaders) {
		t.Errorf("view = %+v, want %+v", view, first)
	}
	for range unreachableTicks {
		table.Tick()
	}
	if view := table.UpdateLocal(LocalState{ClusterUUID: "x"}); len(view.Leaders) > 0 {
		t.Errorf("view lists a silent leader: %+v", view)
	}
}

func TestUpdate_FollowsOneClusterAtATime(t *testing.T) {
	table := NewTable(agent, stoppedClock)
	table.Update(serverA, viewOf("old", serverA, 9))
	table.Update(serverB, viewOf("new", serverB, 1))
	assertRoute(t, table, Route{Leader: serverA})
	if slices.Contains(table.Reachable(), serverB) {
		t.Error("a server of another cluster may be used as a relay")
	}
	for range noQuorumTicks + 1 {
		table.Tick()
	}
	table.Update(serverB, viewOf("new", serverB, 1))
	table.Update(serverA, viewOf("old", serverA, 9))
	assertRoute(t, table, Route{Leader: serverB})
}

// After an offline recovery, one old server returns and is the first to reach a new agent.
func TestUpdate_PrefersClusterWithLeaders(t *testing.T) {
	table := NewTable(agent, stoppedClock)
	table.Update(serverA, View{ClusterUUID: "old"})
	table.Update(serverB, viewOf("new", serverB, 1))
	table.Update(serverA, View{ClusterUUID: "old"})
	assertRoute(t, table, Route{Leader: serverB})
}

// The operator bootstraps restored servers through an agent that kept running.
func TestUpdate_ReachesServersAfterClusterIsGone(t *testing.T) {
	table := NewTable(agent, stoppedClock)
	table.Update(serverA, viewOf("old", serverA, 1))
	for range noQuorumTicks + 1 {
		table.Tick()
	}
	table.Update(serverA, View{})
	if !slices.Contains(table.Reachable(), serverA) {
		t.Error("the server that awaits its bootstrap is not reachable")
	}
	assertRoute(t, table, Route{NoQuorum: true})
}

func TestUpdate_ServerStaysInItsCluster(t *testing.T) {
	table := NewTable(serverA, stoppedClock)
	table.UpdateLocal(LocalState{ClusterUUID: "own"})
	table.Update(serverB, viewOf("other", serverB, 1))
	assertRoute(t, table, Route{})
}

func stoppedClock() int64 { return 0 }

func TestTime_FollowsFastestView(t *testing.T) {
	now := int64(0)
	table := NewTable(agent, func() int64 { return now })
	report := func(term uint64, time int64) {
		table.Update(serverA, View{ClusterUUID: "uuid", Leaders: []Leader{{Server: serverA, Term: term, Time: time}}})
	}
	report(1, 5000)
	now = 3000
	report(1, 5200) // delayed
	if got := table.Time(0); got != 7999 {
		t.Errorf("after a delayed view: time = %d, want 7999", got)
	}
	report(2, 6000)
	if got := table.Time(0); got != 6000 {
		t.Errorf("in a new term: time = %d, want 6000", got)
	}
}
