package cluster

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// members waits until the node knows the membership, and returns the cluster section of its status.
func (n *node) members() (cluster any) {
	t := n.cluster.t
	t.Helper()
	harness.Eventually(t, waitTimeout, "the membership is known", func() (bool, string) {
		cluster = harness.Field(t, n.callWithRetry("server.status", "members", true), "cluster")
		err := harness.Field(t, cluster, "members_error")
		return err == nil, fmt.Sprint(err)
	})
	return cluster
}

func (n *node) membershipVersion() int64 {
	n.cluster.t.Helper()
	return toInt64(harness.Field(n.cluster.t, n.members(), "version"))
}

// checkRefused asserts that a membership command is refused with an explanation, and has no effect.
func (n *node) checkRefused(explanation, method string, params ...any) {
	t := n.cluster.t
	t.Helper()
	version := n.membershipVersion()
	if err := n.Dial("s").MustFail(client.Refused, "membership", method, params...); !strings.Contains(err.Error(), explanation) {
		t.Errorf("%s %v: %v, want an error containing %q", method, params, err, explanation)
	}
	if n.membershipVersion() != version {
		t.Errorf("%s %v changed the membership", method, params)
	}
}

// startSpare starts a server on a new host, and waits until it can be added.
func (cl *cluster) startSpare(members ...*node) *node {
	cl.t.Helper()
	spare := cl.newNode(roleServer)
	spare.start()
	for _, n := range members {
		n.awaitServer(spare, "alive", true)
	}
	return spare
}

// describeServer returns the row of a server in this node's `coatcheck members`, or nil.
func (n *node) describeServer(server *node) map[string]any {
	n.cluster.t.Helper()
	rows, _ := harness.Field(n.cluster.t, n.members(), "servers").([]any)
	for _, row := range rows {
		if row, _ := row.(map[string]any); row["name"] == server.name {
			return row
		}
	}
	return nil
}

// awaitServer waits until a field in the row of a server has a value.
func (n *node) awaitServer(server *node, field string, want any) {
	n.cluster.t.Helper()
	what := fmt.Sprintf("%s reports %s=%v for %s", n, field, want, server)
	harness.Eventually(n.cluster.t, waitTimeout, what, func() (bool, string) {
		row := n.describeServer(server)
		return row[field] == want, fmt.Sprint(row)
	})
}

// Servers are added, replaced and removed through an agent until none of the original ones is left.
func TestMembership_ChangesFailNoRequest(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	cl := startCluster(t, config{agents: 2, netns: true, php: true})
	cl.seedSessions(shortOrLong(1000, 100_000))
	operator, a, b, c := cl.agents[0], cl.servers[0], cl.servers[1], cl.servers[2]
	w := cl.startSite(failoverTimeout)
	operator.checkRefused("3 replicas need at least as many servers", "cluster.forget", "name", a.name)
	_, err := operator.Call("cluster.join", "name", "absent")
	if err == nil || !strings.Contains(err.Error(), "absent is not reachable") {
		t.Errorf("adding an absent server: %v, want an error that names it", err)
	}
	operator.checkRefused("already bootstrapped", "cluster.bootstrap", "servers", []any{"absent"})

	d := cl.startSpare(a, b, c)
	w.runWithoutFailures("a server is added", func() {
		operator.MustCall("cluster.join", "name", d.name)
		cl.awaitSettled(a, b, c, d)
	})
	operator.checkRefused("5 replicas need at least as many servers", "cluster.set_replicas", "replicas", 5)

	e := cl.startSpare(a, b, c, d)
	w.runWithoutFailures("a server is replaced", func() {
		operator.MustCall("cluster.join", "name", e.name, "replaces", a.name)
		cl.awaitSettled(b, c, d, e)
		a.mustStop()
	})

	f := cl.startSpare(b, c, d, e)
	w.runFault("a server is killed", func() {
		c.Kill()
		for _, n := range []*node{b, d, e} {
			n.awaitServer(c, "alive", false)
			n.checkProbe("/safe-to-stop", http.StatusServiceUnavailable)
		}
		cl.awaitBalanced(recoveryTimeout, b, d, e)
	})
	operator.checkRefused("which is unreachable", "cluster.forget", "name", b.name)
	w.runWithoutFailures("a dead server is replaced", func() {
		operator.MustCall("cluster.join", "name", f.name, "replaces", c.name)
		cl.awaitSettled(b, d, e, f)
	})
	w.runWithoutFailures("a server is removed", func() {
		operator.MustCall("cluster.forget", "name", b.name)
		cl.awaitSettled(d, e, f)
		b.mustStop()
	})
	w.verify()
	operator.checkReplicasEqual()
	for _, n := range []*node{d, e, f} {
		n.checkSessionCount(shortOrLong(1000, 100_000))
		n.checkProbe("/safe-to-stop", http.StatusOK)
	}
}

// Three new servers with empty disks can reach each other two seconds before they can reach the
// cluster. They must not found a second one, even if they have the names of its members.
func TestLateNetwork_FoundsNoSecondCluster(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	cl := startCluster(t, config{agents: 2, netns: true, php: true})
	members, established := cl.servers[:3], cl.nodes[:5]
	uuid := harness.Field(t, members[0].members(), "uuid")
	w := cl.startSite(failoverTimeout)
	members[0].MustCall("lock.acquire", "name", "held", "token", "first", "lease_ms", time.Hour.Milliseconds())
	const newNames, sameNames = "new names", "the members' names"
	for _, names := range []string{newNames, sameNames} {
		var late []*node
		for _, member := range members {
			n := cl.newNode(roleServer)
			if names == sameNames {
				n.name = member.name
			}
			late = append(late, n)
		}
		partition(late, established, true, true)
		w.runFault("three late servers with "+names, func() {
			for _, n := range late {
				n.start()
				n.startPool()
			}
			for _, n := range late {
				for _, other := range late {
					n.awaitServer(other, "alive", true)
				}
			}
			w.attach(late...)
			w.runFor(2 * time.Second)
			for _, n := range late {
				n.checkProbe("/readyz", http.StatusServiceUnavailable)
				n.checkFoundedNoCluster(nil)
			}
			cl.heal()
			w.runFor(shortOrLong(3*time.Second, 30*time.Second))
			for _, n := range late {
				n.checkFoundedNoCluster(uuid)
			}
			w.detach(late...)
			for _, n := range late {
				n.Kill()
			}
			cl.awaitSettled(members...)
		})
	}
	w.verify()
	if version := members[0].membershipVersion(); version != 1 {
		t.Errorf("the membership changed to version %d", version)
	}
}

// checkFoundedNoCluster asserts that the server belongs to no cluster other than the given one, and
// does not grant the lock named "held".
func (n *node) checkFoundedNoCluster(uuid any) {
	t := n.cluster.t
	t.Helper()
	if got := harness.Field(t, n.members(), "uuid"); got != "" && got != uuid {
		t.Errorf("%s belongs to cluster %v, want %v or none", n, got, uuid)
	}
	if _, err := n.Call("lock.acquire", "name", "held", "token", "second"); err == nil {
		t.Errorf("%s granted a lock that is held", n)
	}
}

// All servers restart with each other's addresses, one of them late. It must keep its vote.
func TestRestart_WithSwappedAddresses(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	cl := startCluster(t, config{agents: 2, netns: true, php: true})
	punctual, late := cl.servers[:2], cl.servers[2]
	w := cl.startSite(recoveryTimeout)
	w.runFault("two servers restart with other addresses", func() {
		for _, n := range cl.servers {
			n.Kill()
		}
		cl.rotateAddresses(cl.servers...)
		for _, n := range punctual {
			n.start()
		}
		cl.awaitBalanced(recoveryTimeout, cl.nodesExcept(late)...)
	})
	w.runFor(shortOrLong(time.Second, 25*time.Second))
	for _, n := range punctual {
		for _, server := range cl.servers {
			if row := n.describeServer(server); row["state"] != "member" || toInt64(row["voter_groups"]) != numGroups {
				t.Errorf("%s reports %v, want a member that votes in all groups", n, row)
			}
		}
		n.AwaitMetric("coatcheck_cluster_groups_under_replicated", numGroups)
		n.checkProbe("/safe-to-stop", http.StatusServiceUnavailable)
	}
	w.runFault("the late server returns and another is killed", func() {
		late.start()
		cl.awaitSettled(cl.servers...)
		punctual[0].Kill()
	})
	w.verify()
}
