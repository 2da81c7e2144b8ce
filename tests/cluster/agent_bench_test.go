package cluster

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// maxAgentClients is the highest number of concurrent clients in BenchmarkAgentVersusRedis.
const maxAgentClients = 16

// testbed describes the disks and the network that all stores of a comparison run on.
type testbed struct {
	name         string
	ext4Features string        // the argument of mkfs.ext4 -O
	linkDelay    time.Duration // added to every link between hosts, in each direction
	fsyncDelay   time.Duration // added to every fsync
}

// mountDisk mounts a new loop device on dir.
func (bed testbed) mountDisk(b *testing.B, dir string) {
	b.Helper()
	// Lazy initialization would write to the disk during the measurement.
	harness.MountDiskAt(b, dir, 2<<30, "-O", bed.ext4Features, "-E", "lazy_itable_init=0")
	harness.Must(b, os.Chmod(dir, 0o700))
}

// startLink returns the address at which other hosts reach target: that of a new proxy if the links
// have a delay, and otherwise target itself.
func (bed testbed) startLink(b *testing.B, target string) string {
	b.Helper()
	if bed.linkDelay == 0 {
		return target
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	harness.Must(b, err)
	harness.ServeDelayed(b, l, bed.linkDelay, func() (net.Conn, error) { return net.Dial("tcp", target) })
	return l.Addr().String()
}

// startAgent starts three servers and an agent from a daemon binary.
func (bed testbed) startAgent(b *testing.B, program string) (*node, benchTarget) {
	b.Helper()
	links := make(map[*node]string)
	cl := startCluster(b, config{
		agents: 1, program: program, fsyncDelay: bed.fsyncDelay,
		peerAdvertise: func(n *node) string { return links[n] },
		beforeStart: func(n *node) {
			if n.role == roleServer {
				bed.mountDisk(b, n.dataDir())
				links[n] = bed.startLink(b, n.peerAddress())
			}
		},
	})
	agent := cl.agents[0]
	return agent, benchTarget{
		name: filepath.Base(program) + ", agent", Handler: "coatcheck", Socket: agent.Socket(),
		sessions: generateSessionIDs(nil), pids: listPIDs(cl.nodes...),
	}
}

// BenchmarkAgentVersusRedis compares an agent of three servers with a replicated Redis, and with etcd
// and Valkey, which also sync a quorum. BENCH_OLD=FILE adds another daemon binary.
// docs/performance.md describes the method.
func BenchmarkAgentVersusRedis(b *testing.B) {
	check.RequireRoot(b, "mount loop devices")
	for _, bed := range []testbed{
		{name: "journaled", ext4Features: "has_journal"},
		{name: "no_journal", ext4Features: "^has_journal"},
		{name: "link_delay", ext4Features: "has_journal", linkDelay: ms},
		{name: "slow_fsync", ext4Features: "has_journal", linkDelay: ms, fsyncDelay: 5 * ms},
	} {
		b.Run(bed.name, bed.compareStores)
	}
}

func (bed testbed) compareStores(b *testing.B) {
	quorumTargets := []benchTarget{bed.startEtcd(b), bed.startValkey(b)}
	var redisAddress string
	redis, _, redisPIDs := startReplicatedRedis(b, func(primary string) string {
		redisAddress = bed.startLink(b, primary)
		return redisAddress
	})
	agent, agentTarget := bed.startAgent(b, harness.Binary)
	targets := append(listRedisTargets(redisAddress, redisPIDs), agentTarget)
	for _, program := range listDaemonBinaries()[1:] {
		_, target := bed.startAgent(b, program)
		targets = append(targets, target)
	}
	var workers []worker
	for range maxAgentClients {
		workers = append(workers, startWorker(b))
	}
	writers := slices.Concat(targets, quorumTargets)
	for _, clients := range []int{1, maxAgentClients} {
		b.Run(fmt.Sprint("cycle/", clients), func(b *testing.B) { compareTargets(b, writers, workers[:clients]) })
	}

	b.Run("read_and_close", func(b *testing.B) {
		readers := slices.Clone(targets)
		for i := range readers {
			readers[i].run(b, workers[:1], 100*ms) // creates the session
			readers[i].ReadAndClose = true
		}
		compareTargets(b, readers, workers[:1])
	})

	b.Run("view", func(b *testing.B) {
		viewers := slices.Clone(targets)
		for i := range viewers {
			// A PHP request that has read another session counts as having changed its ID, and awaits its commit.
			viewers[i].workers = []worker{startWorker(b)}
			viewers[i].sessions = generateSessionIDs(nil)
			viewers[i].run(b, nil, 100*ms) // creates the session
			viewers[i].IsView = true
		}
		compareTargets(b, viewers, nil)
	})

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
			before[n] = harness.ReadCPUTime(b, n.PID())
		}
	}
	time.Sleep(period) // the measurement itself
	for role, nodes := range roles {
		var cpu time.Duration
		var rss int64
		for _, n := range nodes {
			cpu = max(cpu, harness.ReadCPUTime(b, n.PID())-before[n])
			rss = max(rss, n.RSS())
		}
		fmt.Printf("%s: %s: %.2f %% of a core, %.1f MiB\n", title, role, 100*cpu.Seconds()/period.Seconds(), float64(rss)/(1<<20))
	}
}
