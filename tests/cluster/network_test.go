package cluster

import (
	"net"
	"slices"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// Peer traffic is delayed by 20 ms in each direction. Gossip is not delayed.
//
// The test runs alone because the proxies are part of its process. If other tests starved them, every
// server would be on probation, and leadership would stay uneven.
func TestNetwork_HighLatency(t *testing.T) {
	check.Slow(t)
	proxyAddress := func(n *node) string { return n.address + ":7948" }
	cl := startCluster(t, config{netns: true, php: true, peerAdvertise: proxyAddress, beforeStart: func(n *node) {
		n.startDelayProxy(proxyAddress(n), 20*time.Millisecond)
	}})
	cl.checkSteadyState(shortOrLong(2*time.Second, 20*time.Second))
}

// startDelayProxy starts a proxy that adds latency to the node's peer connections. Unlike netem, it
// works on every kernel.
func (n *node) startDelayProxy(listen string, delay time.Duration) {
	t := n.cluster.t
	t.Helper()
	l, err := openSocketInNetns(n, net.Listen, listen)
	harness.Must(t, err)
	harness.ServeDelayed(t, l, delay, func() (net.Conn, error) { return openSocketInNetns(n, net.Dial, n.peerAddress()) })
}

// One percent of the packets between nodes are dropped.
func TestNetwork_PacketLoss(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	cl := startCluster(t, config{netns: true, php: true})
	for _, n := range cl.nodes {
		n.run("iptables -w -A INPUT -i eth0 -m statistic --mode random --probability 0.01 -j DROP")
	}
	cl.checkSteadyState(shortOrLong(2*time.Second, 60*time.Second))
}

// checkSteadyState runs and verifies a workload, and logs its latency for local and remote leaders.
func (cl *cluster) checkSteadyState(duration time.Duration) {
	t := cl.t
	t.Helper()
	var uncontended []*session // one client each, so latency includes no lock wait
	for _, n := range cl.nodes {
		uncontended = append(uncontended, cl.newSessions(6, n)...)
	}
	w := cl.startWorkload(append(cl.newSessions(9, cl.nodes...), uncontended...)...)
	from := w.now()
	w.runFor(duration)
	counts := w.countOutcomes(from)
	w.stop()
	latencies := make(map[bool][]time.Duration) // keyed by whether the leader is local
	for _, s := range uncontended {
		for _, op := range s.history {
			if op.invoked >= from && op.outcome == stored {
				local := s.leader == s.nodes[0]
				latencies[local] = append(latencies[local], op.granted-op.invoked+op.completed-op.releasing)
			}
		}
	}
	for local, all := range latencies {
		slices.Sort(all)
		t.Logf("%d operations, local leader %v: p50 %v, p99 %v", len(all), local,
			median(all), all[len(all)*99/100])
	}
	t.Logf("in %v: %s", duration, formatOutcomes(counts))
	if failed := counts[unexpected] + counts[superseded] + counts[daemonDown] + counts[unavailable]; failed > 0 {
		t.Errorf("%d operations failed", failed)
	}
	w.verify()
}
