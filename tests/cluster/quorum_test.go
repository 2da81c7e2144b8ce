package cluster

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const (
	// noQuorumDelay is how long a group can be leaderless before its requests fail immediately.
	noQuorumDelay = 3 * time.Second
	// maxFailureLatency bounds the latency of such a request.
	maxFailureLatency = 100 * ms
)

// Six servers in three zones hold three replicas of each group. Losing a zone costs no group its
// quorum. Losing two servers in different zones does, but must affect only those groups.
func TestOutage_TwoOfSixServers(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	cl := startCluster(t, config{servers: 6, zones: 3, agents: 2, netns: true, php: true})
	agent := cl.agents[0]
	w := cl.startSite(failoverTimeout + lease)

	zone := []*node{cl.servers[0], cl.servers[3]}
	w.checkOutageIsTolerated("a zone vanishes", zone...)
	agent.checkRefused("would lose its quorum", "cluster.set_replicas", "replicas", 1)
	w.runFault("the zone returns", func() {
		reappear(zone...)
		cl.awaitSettled(cl.servers...)
	})

	lost := cl.servers[1:3]
	survivors := without(cl.nodes, lost...)
	vanish(lost...)
	var unavailable []string
	harness.Eventually(t, recoveryTimeout, "the metric counts the groups that fail", func() (bool, string) {
		var err error
		if unavailable, err = agent.findKeysWithoutQuorum(); err != nil {
			return false, err.Error()
		}
		for _, n := range survivors {
			if leaderless := int(n.Metric(leaderlessMetric)); leaderless != len(unavailable) {
				return false, fmt.Sprintf("%d groups fail, but %s reports %d", len(unavailable), n, leaderless)
			}
		}
		led := int(cl.sumMetric(groupsLedMetric))
		return len(unavailable) > 0 && led+len(unavailable) == numGroups,
			fmt.Sprintf("%d groups fail and %d have a leader", len(unavailable), led)
	})
	t.Logf("two servers in different zones vanish: %d of %d groups are unavailable", len(unavailable), numGroups)
	checkReady(survivors...)
	agent.checkFailsFast(unavailable[0])
	agent.checkRefused("restore its quorum first", "cluster.forget", "name", lost[0].name)
	reappear(lost...)
	cl.awaitSettled(cl.servers...)
	w.awaitProgress()
	w.verify()
	for _, n := range cl.nodes {
		n.AwaitMetric(leaderlessMetric, 0)
	}
}

func TestOutage_TwoOfFiveReplicas(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	cl := startCluster(t, config{servers: 5, replicas: 5, agents: 2, netns: true, php: true})
	w := cl.startSite(failoverTimeout + lease)
	w.checkOutageIsTolerated("two of five servers vanish", cl.servers[:2]...)
	w.verify()
}

// checkOutageIsTolerated unplugs servers, and asserts that all groups fail over.
func (w *workload) checkOutageIsTolerated(fault string, lost ...*node) {
	cl := w.cluster
	cl.t.Helper()
	survivors := without(cl.nodes, lost...)
	w.runFault(fault, func() {
		vanish(lost...)
		cl.awaitBalanced(recoveryTimeout, survivors...)
	})
	for _, n := range w.attached() {
		if unavailable, err := n.findKeysWithoutQuorum(); err != nil || len(unavailable) > 0 {
			cl.t.Errorf("%s: %d groups have no quorum on %s; error: %v", fault, len(unavailable), n, err)
		}
	}
	checkReady(survivors...)
}

// findKeysWithoutQuorum reads one key of each group, and returns those that fail for lack of a
// quorum. Any other failure is an error.
func (n *node) findKeysWithoutQuorum() (keys []string, err error) {
	for group := range numGroups {
		key := keyOfGroup(group)
		if _, err := n.Call("kv.get", "key", key); isNoQuorum(err) {
			keys = append(keys, key)
		} else if err != nil {
			return nil, fmt.Errorf("group %d: %w", group, err)
		}
	}
	return keys, nil
}

func isNoQuorum(err error) bool {
	var e *client.Error
	return errors.As(err, &e) && e.Code == client.Unavailable && harness.Detail(e, "reason") == "no_quorum"
}

// checkFailsFast asserts that requests for a key whose group is known to have no quorum fail
// immediately. It bounds the median, because a busy machine can delay any single request.
func (n *node) checkFailsFast(key string) {
	t := n.cluster.t
	t.Helper()
	const samples = 21
	c := n.Dial("s")
	call := func(method string, params ...any) func() time.Duration {
		return func() time.Duration {
			start := time.Now()
			c.MustFail(client.Unavailable, "no_quorum", method, params...)
			return time.Since(start)
		}
	}
	requests := map[string]func() time.Duration{
		"kv.get":       call("kv.get", "key", key),
		"kv.mget":      call("kv.mget", "keys", []any{key, randomHex(), randomHex()}),
		"kv.set":       call("kv.set", "key", key, "value", "v"),
		"kv.setnx":     call("kv.setnx", "key", key, "value", "v"),
		"lock.acquire": call("lock.acquire", "name", key, "token", "t", "wait_ms", 5000),
		"session_start()": func() time.Duration {
			p := n.pool.Get(key, "cluster_count.php").MustWarn(t, "lost its quorum")
			if p.Fields["started"] != false {
				t.Fatalf("a session started without a quorum: %s", p)
			}
			return time.Duration(p.Number("granted_ns") - p.Number("invoked_ns"))
		},
	}
	measured := make(map[string][]time.Duration)
	for range samples { // interleaved, so that a burst of load does not hit all samples of one kind
		for name, measure := range requests {
			measured[name] = append(measured[name], measure())
		}
	}
	for name, latencies := range measured {
		slices.Sort(latencies)
		t.Logf("%s without a quorum fails after: median %v, max %v", name, median(latencies), slices.Max(latencies))
		if median(latencies) > maxFailureLatency {
			t.Errorf("%s takes longer than %v to fail", name, maxFailureLatency)
		}
	}
}

// All servers vanish at once, and only two return.
func TestPowerFailure_QuorumResumesByItself(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	cl := startCluster(t, config{agents: 1, netns: true, php: true})
	agent, returned, missing := cl.agents[0], cl.servers[:2], cl.servers[2]
	w := cl.startSite(0)
	w.runFor(time.Second) // for canaries of every kind
	w.runFault("all servers vanish, and two return", func() {
		vanish(cl.servers...)
		agent.AwaitMetric(leaderlessMetric, numGroups)
		reappear(returned...)
		cl.awaitBalanced(recoveryTimeout, cl.nodesExcept(missing)...)
	})
	reappear(missing)
	cl.awaitSettled(cl.servers...)
	w.verify()
	agent.checkReplicasEqual()
}

// A power failure spares only what was synced, whatever journal.fsync says.
func TestDurability_ServersSyncBeforeTheyAcknowledge(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	const writes = 50
	cl := startCluster(t, config{})
	before := cl.sumMetric("coatcheck_journal_fsync_seconds_count")
	c := cl.servers[0].Dial("s")
	for range writes {
		c.MustCall("session.commit", "id", "id", "data", randomHex(), "ttl_ms", 60_000)
	}
	if syncs := cl.sumMetric("coatcheck_journal_fsync_seconds_count") - before; syncs < 2*writes {
		t.Errorf("%d sequential writes took %v fsyncs, want at least a quorum's for each", writes, syncs)
	}
}
