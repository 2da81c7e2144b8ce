package cluster

import (
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// startLink starts a proxy on listen that delays the connections to target, and returns its address.
func startLink(b *testing.B, listen, target string, linkDelay time.Duration) string {
	b.Helper()
	l, err := net.Listen("tcp", listen)
	harness.Must(b, err)
	harness.ServeDelayed(b, l, linkDelay, func() (net.Conn, error) { return net.Dial("tcp", target) })
	return l.Addr().String()
}

// BenchmarkAgentVersusRedis compares an agent of three servers with phpredis and a replicated Redis
// on other hosts. Every link between hosts has the same delay.
func BenchmarkAgentVersusRedis(b *testing.B) {
	for _, delays := range []struct{ link, fsync time.Duration }{{}, {link: ms}, {link: ms, fsync: 5 * ms}} {
		name := fmt.Sprintf("link+%v,fsync+%v", delays.link, delays.fsync)
		b.Run(name, func(b *testing.B) { compareAgentWithRedis(b, delays.link, delays.fsync) })
	}
}

// compareAgentWithRedis delays each link by linkDelay in each direction. Without a delay, it uses no proxy.
func compareAgentWithRedis(b *testing.B, linkDelay, fsyncDelay time.Duration) {
	var redisAddress string
	redis, _ := startReplicatedRedis(b, func(primary string) string {
		redisAddress = primary
		if linkDelay > 0 {
			redisAddress = startLink(b, "127.0.0.1:0", primary, linkDelay)
		}
		return redisAddress
	})
	cfg := config{agents: 1, fsyncDelay: fsyncDelay}
	if linkDelay > 0 {
		cfg.peerAdvertise = func(n *node) string { return n.address + ":7948" }
		cfg.beforeStart = func(n *node) { startLink(b, cfg.peerAdvertise(n), n.peerAddress(), linkDelay) }
	}
	agent := startCluster(b, cfg).agents[0]
	agentTarget := benchTarget{name: "agent", Handler: "coatcheck", Socket: agent.Socket(), sessions: generateSessionIDs(nil)}
	targets := append(listRedisTargets(redisAddress), agentTarget)
	var workers []worker
	for _, clients := range []int{1, 16} {
		for len(workers) < clients {
			workers = append(workers, startWorker(b))
		}
		b.Run(fmt.Sprint("cycle/", clients), func(b *testing.B) { compareTargets(b, targets, workers) })
	}

	readers := slices.Clone(targets)
	for i := range readers {
		readers[i].run(b, workers[:1], 100*ms) // creates the session
		readers[i].ReadAndClose = true
	}
	b.Run("read_and_close", func(b *testing.B) { compareTargets(b, readers, workers[:1]) })

	var keys []string
	for i := range 100 {
		key, value := fmt.Sprint("key", i), strings.Repeat("v", 100)
		redis.Do("SET", key, value)
		agent.MustCall("kv.set", "key", key, "value", value)
		keys = append(keys, key)
	}
	targets = []benchTarget{targets[0], agentTarget}
	targets[0].name = "phpredis"
	for i := range targets {
		targets[i].Keys = keys
	}
	b.Run("mget", func(b *testing.B) { compareTargets(b, targets, workers[:1]) })
}

// BenchmarkIdleAgents prints what 50 idle agents cost themselves and three servers, and how long they
// take to become ready. One iteration takes 30 s.
func BenchmarkIdleAgents(b *testing.B) {
	const agents, period = 50, 30 * time.Second
	cl := startCluster(b, config{})
	measureIdleCost(b, "without agents", period, map[string][]*node{"server": cl.servers})
	var startTimes []time.Duration
	for range agents {
		agent := cl.newNode(roleAgent)
		start := time.Now()
		agent.start()
		agent.awaitReady()
		startTimes = append(startTimes, time.Since(start))
		agent.MustCall("kv.incr_by", "key", "visits")
	}
	slices.Sort(startTimes)
	fmt.Printf("ready after %v (median), %v (maximum)\n", median(startTimes).Round(ms), startTimes[agents-1].Round(ms))
	for b.Loop() {
		measureIdleCost(b, "with 50 agents", period, map[string][]*node{"server": cl.servers, "agent": cl.agents})
	}
}

// measureIdleCost prints the highest CPU usage and RSS among the nodes of each role.
func measureIdleCost(b *testing.B, title string, period time.Duration, roles map[string][]*node) {
	before := make(map[*node]time.Duration)
	for _, nodes := range roles {
		for _, n := range nodes {
			before[n] = readCPUTime(b, n)
		}
	}
	time.Sleep(period) // the measurement itself
	for role, nodes := range roles {
		var cpu time.Duration
		var rss int64
		for _, n := range nodes {
			cpu = max(cpu, readCPUTime(b, n)-before[n])
			rss = max(rss, n.RSS())
		}
		fmt.Printf("%s: %s: %.2f %% of a core, %.1f MiB\n", title, role, 100*cpu.Seconds()/period.Seconds(), float64(rss)/(1<<20))
	}
}

// readCPUTime returns the user and system time of a daemon, in steps of 10 ms.
func readCPUTime(b *testing.B, n *node) (total time.Duration) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", n.PID()))
	harness.Must(b, err)
	for _, field := range strings.Fields(string(stat))[13:15] {
		ticks, err := strconv.Atoi(field)
		harness.Must(b, err)
		total += time.Duration(ticks) * 10 * time.Millisecond
	}
	return total
}
