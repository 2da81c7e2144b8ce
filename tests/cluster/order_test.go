package cluster

import (
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// interruptLink drops the packets between an agent and a server while requests runs. It then waits
// until TCP has delivered the attempts that were sent into the broken link.
func interruptLink(agent, server *node, requests func()) {
	partition([]*node{agent}, []*node{server}, true, true)
	requests()
	agent.heal()
	check.Eventually(agent.cluster.t, "TCP has retransmitted the requests", func() bool {
		for line := range strings.Lines(agent.run("ss -Htn state established dst " + server.address)) {
			if sendQueue := strings.Fields(line)[1]; sendQueue != "0" {
				return false
			}
		}
		return true
	})
	// The server reads this request after the delayed ones.
	agent.callWithRetry("kv.get", "key", keyOfGroup(0))
}

// The retry succeeds through a relay, and the first attempt arrives after the page has finished.
func TestLateAttempt_SessionOpenLeavesNoLock(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	cl := startCluster(t, config{netns: true, agents: 1, php: true})
	agent, id := cl.agents[0], keyOfGroup(0)
	leader := cl.leaderOf(id)
	pool := harness.StartPool(t, harness.NewDir(t), harness.PoolConfig{Ini: agent.SessionIni()})
	otherPool := harness.StartPool(t, harness.NewDir(t), harness.PoolConfig{Ini: leader.SessionIni()})
	pool.Get(id, "cluster_count.php").MustBeOK(t)
	interruptLink(agent, leader, func() { pool.Get(id, "cluster_count.php").MustBeOK(t) })
	if next := otherPool.Get(id, "cluster_count.php").MustBeOK(t); next.Latency > 10*time.Second {
		t.Errorf("no request holds the session, but the next page waited for %v", next.Latency)
	}
}

// The lock objects of Symfony and Laravel keep their token from one acquisition to the next.
func TestLateAttempt_ReleaseDoesNotFreeReacquiredLock(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	cl := startCluster(t, config{netns: true, agents: 1})
	agent, lock := cl.agents[0], keyOfGroup(0)
	leader := cl.leaderOf(lock)
	holder := agent.Dial("s")
	acquire := func() { holder.MustCall("lock.acquire", "name", lock, "token", "first", "lease_ms", 300_000) }
	acquire()
	interruptLink(agent, leader, func() {
		holder.MustCall("lock.release", "name", lock, "token", "first")
		acquire()
	})
	if grant, err := leader.Call("lock.acquire", "name", lock, "token", "second"); err == nil {
		t.Errorf("the first holder has a lease of 300 s, but the second was granted %v", grant)
	}
}
