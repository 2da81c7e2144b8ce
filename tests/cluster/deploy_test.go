package cluster

import (
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// maxAgentStartup is the time from the start of an agent's process until /readyz returns 200.
const maxAgentStartup = 2 * time.Second

// deployment adds and retires web hosts, as an orchestrator with a load balancer does.
type deployment struct {
	*workload
	startups []time.Duration // of the added agents
}

// Web hosts run agents, so they can come and go. The scenarios share one cluster and one history.
func TestAgents_SurviveDeploysAndScaling(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	cl := startCluster(t, config{agents: 3, netns: true, php: true})
	d := &deployment{workload: cl.startSite(failoverTimeout)}
	for range shortOrLong(1, 5) {
		d.runWithoutFailures("rolling deploy", func() {
			for _, old := range d.attached() {
				d.addHosts(1)
				d.retireHosts(old)
			}
		})
		d.runWithoutFailures("blue/green deploy", func() {
			blue := d.attached()
			d.addHosts(len(blue))
			d.retireHosts(blue...)
		})
		d.runWithoutFailures("scaling from 3 to 8 to 3 hosts", func() {
			d.addHosts(5)
			d.awaitProgress()
			for _, n := range d.attached() {
				n.checkConnectsOnlyToServers()
			}
			d.retireHosts(d.attached()[:5]...)
		})
	}
	d.runWithoutFailures("three hosts with a late network", func() { d.addLateHosts(3) })
	d.checkHostsCanVanish(d.attached()[:2]...)
	d.checkAgentRelays(d.attached()[0], cl.servers[0])
	d.verify()

	slices.Sort(d.startups)
	t.Logf("%d agents were ready after: median %v, max %v", len(d.startups), median(d.startups).Round(ms),
		slices.Max(d.startups).Round(ms))
	// Short mode shares the machine with other suites, which can delay any single start.
	if shortOrLong(median(d.startups), slices.Max(d.startups)) > maxAgentStartup {
		t.Errorf("agents take longer than %v to become ready", maxAgentStartup)
	}
	for _, n := range cl.servers {
		if version := n.membershipVersion(); version != 1 {
			t.Errorf("agents changed the membership of %s to version %d", n, version)
		}
	}
}

// addHosts starts new hosts and attaches each as soon as it is ready.
func (d *deployment) addHosts(count int) {
	for range count {
		n := d.cluster.newNode(roleAgent)
		start := time.Now()
		n.start()
		n.awaitReady()
		d.startups = append(d.startups, time.Since(start))
		n.startPool()
		d.attach(n)
	}
	d.runFor(d.maxPause()) // every new client sends a request
}

// addLateHosts starts new hosts that can reach each other two seconds before they can reach the
// servers. They must not be ready until then.
func (d *deployment) addLateHosts(count int) {
	cl := d.cluster
	var late []*node
	for range count {
		late = append(late, cl.newNode(roleAgent))
	}
	partition(late, cl.servers, true, true)
	for _, n := range late {
		n.start()
		n.startPool()
		n.callWithRetry("server.ping")
	}
	d.runFor(2 * time.Second)
	for _, n := range late {
		n.checkProbe("/readyz", http.StatusServiceUnavailable)
	}
	for _, n := range late {
		n.heal()
	}
	for _, n := range late {
		n.awaitReady()
		d.attach(n)
	}
}

// retireHosts drains hosts and sends SIGTERM to all their processes.
func (d *deployment) retireHosts(nodes ...*node) {
	d.detach(nodes...)
	for _, n := range nodes {
		n.pool.Signal(syscall.SIGTERM)
		n.Signal(syscall.SIGTERM)
	}
	for _, n := range nodes {
		if code, _ := n.Wait(); code != 0 {
			d.t.Errorf("%s exited with code %d", n, code)
		}
	}
	checkReady(d.attached()...)
}

// checkConnectsOnlyToServers asserts that an agent listens on no port and that all its sockets lead
// to servers.
func (n *node) checkConnectsOnlyToServers() {
	t := n.cluster.t
	t.Helper()
	peers := make(map[string]bool)
	for socket := range strings.Lines(n.run("ss --no-header --numeric --all --tcp --udp")) {
		fields := strings.Fields(socket)
		peer := fields[len(fields)-1]
		peers[peer] = true
		if !slices.ContainsFunc(n.cluster.servers, func(server *node) bool { return server.peerAddress() == peer }) {
			t.Errorf("%s has a socket that leads to no server: %s", n, socket)
		}
	}
	if len(peers) != len(n.cluster.servers) {
		t.Errorf("%s is connected to %v, want all servers", n, peers)
	}
}

// checkHostsCanVanish unplugs hosts while they are serving. Requests on the other hosts may have to
// wait for a lease to expire, but must not fail otherwise.
func (d *deployment) checkHostsCanVanish(nodes ...*node) {
	d.awaitProgress()
	from := d.now()
	d.runFault("two of six agents vanish", func() {
		vanish(nodes...)
		d.detach(nodes...)
	})
	d.checkNoFailures(from, nodes...)
	checkReady(d.attached()...)
}

// checkAgentRelays cuts an agent off from one server, whose groups must remain available to it.
func (d *deployment) checkAgentRelays(agent, server *node) {
	d.runFault("an agent is partitioned from a server", func() {
		partition([]*node{agent}, []*node{server}, true, true)
		agent.AwaitMetric("coatcheck_cluster_servers_reachable", float64(len(d.cluster.servers)-1))
	})
	from := d.now()
	d.runFor(shortOrLong(noQuorumDelay, 30*time.Second)) // the agent must not give up on the leader
	for group := range numGroups {
		agent.MustCall("lock.acquire", "name", keyOfGroup(group), "token", "t")
	}
	d.awaitProgress()
	d.checkNoFailures(from)
	checkReady(agent)
	if leaderless := agent.Metric(leaderlessMetric); leaderless != 0 {
		d.t.Errorf("%s reports %v leaderless groups", agent, leaderless)
	}
}
