package cluster

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// A host is lost, and its server is replaced by an empty one with the same name at another address.
// The host then returns with the old server still running. Guarantees 1, 3 and 6 must hold whichever
// of the two each node connects to, and stopping the old server must be enough to recover.
//
// The tests run alone, because each rebuilds a server's replicas up to three times.

// One survivor reconnects to the old server, while the other stays connected to the successor.
func TestLostServer_ReturnsToOneSurvivor(t *testing.T) {
	check.Slow(t)
	s := replaceLostServer(t)
	s.reconnectToOld(s.survivors[0], s.cluster.agents[0])
	s.awaitOldVoter()
	s.checkGuarantees()
	s.survivors[1].awaitConnection(s.successor)
	s.stopOldAndVerify()
}

// As above, but the survivors are then partitioned from each other. Each side has two of the three
// names, so it would have a quorum in every group if votes were counted by name.
func TestLostServer_FormsNoSecondQuorum(t *testing.T) {
	check.Slow(t)
	s := replaceLostServer(t)
	oldSide := []*node{s.old, s.survivors[0], s.cluster.agents[0]}
	successorSide := without(s.cluster.nodes, oldSide...)
	s.reconnectToOld(s.survivors[0], s.cluster.agents[0])
	s.awaitOldVoter()
	partition(oldSide, successorSide, true, true)
	harness.Eventually(t, waitTimeout, "the sides have divided the groups", func() (bool, string) {
		var led, leaderless float64
		for _, n := range s.cluster.servers {
			led += n.Metric(groupsLedMetric)
		}
		for _, n := range s.cluster.agents {
			leaderless += n.Metric(leaderlessMetric)
		}
		// A group that was changing its voters needs both sides, and has no leader on either.
		isDivided := led > 0 && led <= numGroups && leaderless >= numGroups
		return isDivided, fmt.Sprintf("%v led, %v leaderless", led, leaderless)
	})
	s.checkGuarantees()
	s.survivors[0].awaitConnection(s.old)
	s.survivors[1].awaitConnection(s.successor)
	s.stopOldAndVerify()
}

// Both survivors reconnect to the old server, which replaces its successor in every group.
func TestLostServer_ReturnsToBothSurvivors(t *testing.T) {
	check.Slow(t)
	s := replaceLostServer(t)
	s.reconnectToOld(s.survivors[0], s.survivors[1], s.cluster.agents[0])
	s.awaitReplicasOn(s.old)
	s.checkGuarantees()
	s.stopOldAndVerify()
}

const (
	underReplicatedMetric = "coatcheck_cluster_groups_under_replicated"
	rebalancingMetric     = "coatcheck_cluster_groups_rebalancing"
)

// succession is a cluster under load in which two running servers have the same name.
type succession struct {
	t              *testing.T
	cluster        *cluster
	workload       *workload
	old, successor *node
	survivors      []*node

	fencedSession     string // locked through the old server before its loss, and written by others since
	staleFencingToken int64  // of that lock
}

// replaceLostServer partitions a server, and waits until a successor has taken over its replicas.
func replaceLostServer(t *testing.T) *succession {
	t.Helper()
	cl := startCluster(t, config{agents: 2, netns: true})
	s := &succession{t: t, cluster: cl, old: cl.servers[2], survivors: cl.servers[:2]}
	s.fencedSession = randomHex()
	for cl.leaderOf(s.fencedSession) != s.old {
		s.fencedSession = randomHex()
	}
	s.staleFencingToken = s.lockFencedSession(s.old, "stale")

	var sessions []*session
	for group := 0; group < numGroups; group += 3 {
		sessions = append(sessions, &session{id: keyOfGroup(group)})
	}
	s.workload = cl.newWorkload(sessions)
	s.workload.attach(cl.agents[0], cl.agents[1], s.old)
	s.workload.awaitProgress()

	s.successor = cl.newNode(roleServer)
	s.successor.name = s.old.name
	partition([]*node{s.old}, cl.nodesExcept(s.old), true, true)
	s.successor.start()
	s.awaitReplicasOn(s.successor)
	for _, n := range cl.agents {
		n.awaitConnection(s.successor)
	}
	s.workload.attach(s.successor)
	s.old.AwaitMetric(groupsLedMetric, 0)
	s.old.AwaitMetric(underReplicatedMetric, numGroups)

	fencingToken := s.lockFencedSession(s.successor, "current")
	s.successor.callWithRetry("session.commit", "id", s.fencedSession, "token", "current",
		"fencing_token", fencingToken, "data", "current", "ttl_ms", time.Hour.Milliseconds(), "release", true)
	return s
}

// lockFencedSession acquires the session's lock on a connection that stays open.
func (s *succession) lockFencedSession(n *node, token string) (fencingToken int64) {
	s.t.Helper()
	conn := n.Dial("s")
	params := harness.Params("id", s.fencedSession, "token", token, "lease_ms", lease.Milliseconds())
	harness.Eventually(s.t, waitTimeout, "the session is locked", func() (bool, string) {
		resp, err := conn.Call(s.t.Context(), "session.open", params)
		opened, _ := resp.(map[string]any)
		fencingToken = toInt64(opened["fencing_token"])
		return opened["locked"] == true, fmt.Sprint(resp, err)
	})
	return fencingToken
}

// awaitConnection waits until the node is connected to this server rather than to its namesake.
func (n *node) awaitConnection(server *node) {
	n.cluster.t.Helper()
	what := fmt.Sprintf("%s is connected to %s at %s", n, server, server.address)
	harness.Eventually(n.cluster.t, waitTimeout, what, func() (bool, string) {
		var latest string // from the log, because an agent's status is that of a server
		for line := range strings.Lines(n.Log()) {
			isConnection := strings.Contains(line, "peer connected") && strings.Contains(line, server.name)
			if isConnection {
				latest = line
			}
		}
		return strings.Contains(latest, server.peerAddress()), latest
	})
}

// reconnectToOld ends the old server's partition, and interrupts the connections of some nodes to
// the successor until they have connected to the old server instead.
func (s *succession) reconnectToOld(nodes ...*node) {
	s.t.Helper()
	partition([]*node{s.successor}, nodes, true, true)
	s.old.heal()
	for _, n := range nodes {
		n.awaitConnection(s.old)
	}
	s.successor.heal()
}

// awaitOldVoter waits until the old server has replaced its successor in a group. It hears only from
// leaders that are not connected to the successor, so it is the third healthy voter that they report.
func (s *succession) awaitOldVoter() {
	s.t.Helper()
	harness.Eventually(s.t, waitTimeout, "the old server votes again", func() (bool, string) {
		led := s.old.Metric(groupsLedMetric)
		unsettled := s.old.Metric(underReplicatedMetric) + s.old.Metric(rebalancingMetric)
		isVoter := led > 0 || unsettled < numGroups
		return isVoter, fmt.Sprintf("leads %v; %v under-replicated or rebalancing", led, unsettled)
	})
}

// awaitReplicasOn waits until the replicas of every group are healthy voters on the survivors and
// the given server. Unlike awaitSettled, it does not wait for probations to end.
func (s *succession) awaitReplicasOn(server *node) {
	s.t.Helper()
	start := time.Now()
	for _, n := range s.survivors {
		n.awaitConnection(server)
	}
	harness.Eventually(s.t, waitTimeout, "the replicas are in place", func() (bool, string) {
		for _, n := range append([]*node{server}, s.survivors...) {
			m := n.TryMetrics()
			moving, degraded := m[rebalancingMetric], m[underReplicatedMetric]
			isInPlace := m["coatcheck_cluster_ready"] == 1 && moving+degraded == 0
			if !isInPlace {
				return false, fmt.Sprintf("%s: %v rebalancing, %v under-replicated", n, moving, degraded)
			}
		}
		return true, ""
	})
	s.t.Logf("replicas in place on %s after %v", server.address, time.Since(start).Round(ms))
}

// checkGuarantees requests one lock of each group through all nodes at once, and attempts the stale
// write. It lets the workload run meanwhile, whose history is verified at the end.
func (s *succession) checkGuarantees() {
	s.t.Helper()
	from := s.workload.now()
	nodes := s.cluster.nodes
	grants := make([]int, numGroups)
	var clients sync.WaitGroup
	for group := range grants {
		names := slices.Repeat([]string{keyOfGroup(group)}, len(nodes))
		clients.Go(func() { grants[group] = lockKinds[1].countGrants(nodes, names...) })
	}
	for _, n := range nodes {
		clients.Go(func() {
			if resp, err := n.Call("session.commit", s.staleCommit()...); err == nil {
				s.t.Errorf("%s at %s accepted a former lock holder's write: %v", n, n.address, resp)
			}
		})
	}
	clients.Wait()
	if slices.Max(grants) != 1 {
		s.t.Errorf("lock holders by group = %v, want a maximum of 1", grants)
	}
	harness.Eventually(s.t, waitTimeout, "the workload has exercised this state", func() (bool, string) {
		const minOperations = 200
		counts := s.workload.countOutcomes(from)
		return counts[stored]+counts[unavailable] >= minOperations, formatOutcomes(counts)
	})
	s.t.Logf("on the agents, with both servers running: %s", formatOutcomes(s.workload.countOutcomes(from, s.old, s.successor)))
}

// staleCommit returns the parameters of a write by the former lock holder.
func (s *succession) staleCommit() []any {
	return []any{
		"id", s.fencedSession, "token", "stale", "fencing_token", s.staleFencingToken,
		"data", "stale", "ttl_ms", time.Hour.Milliseconds(),
	}
}

// stopOldAndVerify kills the old server, and checks that the cluster recovers without any loss.
func (s *succession) stopOldAndVerify() {
	s.t.Helper()
	s.old.MustBeRunning()
	s.old.Kill()
	s.cluster.heal()
	stoppedAt := time.Now()
	s.workload.detach(s.old)
	agent := s.cluster.agents[0]
	agent.awaitReplicasEqual() // first, because the metrics count the old server as healthy for a second
	s.t.Logf("cluster verify passed after %v", time.Since(stoppedAt).Round(ms))
	s.awaitReplicasOn(s.successor)
	s.workload.awaitProgress()
	s.workload.verify()

	agent.Dial("s").MustFail(client.Refused, "superseded", "session.commit", s.staleCommit()...)
	data := harness.Field(s.t, agent.callWithRetry("session.open", "id", s.fencedSession), "data")
	if got := fmt.Sprintf("%s", data); got != "current" {
		s.t.Errorf("the fenced session contains %q, want %q", got, "current")
	}
	agent.awaitReplicasEqual()
}

// awaitReplicasEqual waits until `cluster verify` passes. A comparison is incomplete while a stopped
// server is still a voter, but none may find a difference.
func (n *node) awaitReplicasEqual() {
	t := n.cluster.t
	t.Helper()
	harness.Eventually(t, waitTimeout, "all replicas have been compared", func() (bool, string) {
		findings := n.verifyReplicas()
		for group, finding := range findings {
			if !strings.HasPrefix(finding, "incomplete") {
				t.Fatalf("the replicas of group %d differ: %s", group, finding)
			}
		}
		return len(findings) == 0, fmt.Sprint(findings)
	})
}
