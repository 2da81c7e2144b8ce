package cluster

import (
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/cachecheck"
	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// cacheFault is a failure of one node. Between inject and repair, every key is written through
// another node, so a copy that outlives its read lease shows up as a stale read.
type cacheFault struct {
	name           string
	inject, repair func(n *node)
}

var (
	killFault  = cacheFault{"is killed", func(n *node) { n.Kill() }, (*node).start}
	stopFault  = cacheFault{"restarts gracefully", (*node).mustStop, (*node).start}
	pauseFault = cacheFault{"is paused", func(n *node) { n.Pause(n.cluster.t) }, func(n *node) { n.Resume() }}
	cutFault   = cacheFault{"loses one link", func(n *node) {
		partition([]*node{n}, without(n.cluster.servers, n)[:1], true, true)
	}, (*node).heal}
	isolationFault = cacheFault{"loses all links", func(n *node) {
		partition([]*node{n}, n.cluster.nodesExcept(n), true, true)
	}, (*node).heal}
)

// PHP reads and writes on servers and agents.
func TestNearCache_IsLinearizable(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	cl := startCluster(t, config{netns: true, agents: 2})
	server, agent := cl.servers[0], cl.agents[0]
	type step struct {
		node  *node
		fault cacheFault
	}
	hosts := []*node{server, agent, cl.servers[1], cl.agents[1]}
	var steps []step
	for range shortOrLong(1, 4) {
		for _, fault := range []cacheFault{killFault, stopFault, pauseFault, cutFault, isolationFault} {
			steps = append(steps, step{agent, fault}, step{server, fault})
		}
	}
	var pools []*harness.Pool
	for _, n := range hosts {
		n.pool = harness.StartPool(t, n.Dir, harness.PoolConfig{Workers: cachecheck.Workers, Ini: n.SessionIni()})
		pools = append(pools, n.pool)
	}
	// A leader does not let a key be cached during the second after a write.
	w := cachecheck.Start(t, cachecheck.Config{
		Pools: pools, Keys: cl.keysOfEachLeader(2), WriteInterval: 5 * time.Second, TTL: 1800 * ms,
	})
	for _, s := range steps {
		w.AwaitHits(pools...)
		t.Log(s.node, s.fault.name)
		s.fault.inject(s.node)
		w.WriteAll(without(hosts, s.node)[0].pool)
		s.fault.repair(s.node)
		cl.awaitBalanced(recoveryTimeout, cl.nodes...)
	}
	w.AwaitHits(pools...)
	w.Flush(server.pool)
	w.AwaitExpiry(agent.pool)
	w.AwaitHits(pools...)
	w.Verify(50 * len(steps))
}

// keysOfEachLeader returns count keys for each server, which leads their groups.
func (cl *cluster) keysOfEachLeader(count int) (keys []string) {
	cl.t.Helper()
	led := make(map[*node]int)
	for group := 0; len(keys) < count*len(cl.servers); group = (group + 1) % numGroups {
		key := keyOfGroup(group)
		if leader := cl.leaderOf(key); led[leader] < count {
			led[leader]++
			keys = append(keys, key)
		}
	}
	return keys
}
