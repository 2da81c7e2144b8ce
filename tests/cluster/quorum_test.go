package cluster

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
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

// All servers lose power and only two return. The third may hold the only record of acknowledged
// writes, so they must wait for it until an operator accepts the loss.
func TestPowerFailure_WaitsForOperator(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	// Servers resume by themselves after 10 s if all voters are running.
	const longerThanAutomaticRecovery = 13 * time.Second
	cl := startCluster(t, config{agents: 1, netns: true, php: true, fsync: "everysec"})
	agent, returned, missing := cl.agents[0], cl.servers[:2], cl.servers[2]
	w := cl.startSite(0)
	w.runFor(time.Second) // for canaries of every kind
	vanish(cl.servers...)
	for _, n := range cl.servers {
		n.simulateReboot()
	}
	reappear(returned...)
	for _, n := range returned {
		n.awaitMetricAbove("coatcheck_cluster_suspect_log", 0)
	}
	from := w.now()
	agent.AwaitMetric(leaderlessMetric, numGroups)
	agent.checkFailsFast(randomHex())
	w.runFor(from + longerThanAutomaticRecovery - w.now())
	for _, s := range w.sessions {
		if last, served := s.storedSince(from, agent.index); served {
			t.Errorf("a write succeeded while a voter was missing; the last operation was %s", last)
		}
	}
	if recoveries := cl.sumMetric("coatcheck_cluster_unclean_recoveries_total"); recoveries != 0 {
		t.Errorf("%v replicas resumed without the operator", recoveries)
	}
	for _, n := range cl.nodesExcept(missing) {
		n.checkProbe("/healthz", http.StatusOK)
		n.checkProbe("/readyz", http.StatusServiceUnavailable)
	}

	w.runFault("the operator accepts data loss", func() {
		if resumed := toInt64(agent.MustCall("cluster.accept_data_loss")); resumed != 2*numGroups {
			t.Errorf("%d replicas resumed, want %d", resumed, 2*numGroups)
		}
		cl.awaitBalanced(recoveryTimeout, cl.nodesExcept(missing)...)
	})
	reappear(missing)
	cl.awaitSettled(cl.servers...)
	w.verify() // the simulated power failure spares the page cache, so nothing may be lost
	agent.checkReplicasEqual()
}

// simulateReboot makes a killed server believe that its host has lost power, by changing the boot
// ID in its shutdown marker.
func (n *node) simulateReboot() {
	t := n.cluster.t
	t.Helper()
	path := filepath.Join(n.dataDir(), "cluster", "run")
	marker, err := os.ReadFile(path)
	harness.Must(t, err)
	if !strings.HasPrefix(string(marker), "running ") {
		t.Fatalf("shutdown marker = %q, want that of a running server", marker)
	}
	harness.Must(t, os.WriteFile(path, []byte("running earlier-boot\n"), 0o600))
}
