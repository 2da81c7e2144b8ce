package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// sentinelConfig describes three hosts that each run Redis, Sentinel and php-fpm.
type sentinelConfig struct {
	downAfter     time.Duration // how long Sentinel takes to detect a failure
	redisSettings string        // additional lines of redis.conf
}

// sentinelServiceName is the name under which failover.php looks up the primary.
const sentinelServiceName = "sessions"

const redisConf = `save ""
appendonly yes
appendfsync everysec
repl-diskless-sync-delay 0
`

// With the default failover-timeout, a split vote would delay the failover by six minutes.
const sentinelConf = `sentinel monitor %[1]s %[2]s 6379 2
sentinel down-after-milliseconds %[1]s %[3]d
sentinel failover-timeout %[1]s 5000
`

// startSite starts the hosts, with the primary on the first. Their nodes provide only the network
// namespaces and directories, and run no daemon.
func (cfg sentinelConfig) startSite(b *testing.B) failoverSite {
	cl := newCluster(b, config{netns: true})
	first := cl.nodes[0]
	primary := first.startRedis("redis", redisConf+cfg.redisSettings)
	for _, n := range cl.nodesExcept(first) {
		n.startRedis("redis", redisConf+cfg.redisSettings+"replicaof "+first.address+" 6379\n")
	}
	// Sentinel looks for replicas when it starts, and then only every 10 s.
	cl.awaitRedisPrimary()
	for _, n := range cl.nodes {
		conf := fmt.Sprintf(sentinelConf, sentinelServiceName, first.address, cfg.downAfter.Milliseconds())
		n.startRedis("sentinel", conf, "--sentinel")
		n.startShopPool([]string{
			"extension=igbinary", "extension=redis", "session.save_handler=redis",
			// phpredis also retries a lock that Redis refuses, so unlimited retries would outlast the fault.
			"redis.session.locking_enabled=1", "redis.session.lock_retries=50", "redis.session.lock_wait_time=20000",
			"redis.session.lock_expire=2", // a lock that the fault leaves behind must not prolong the pause
			"auto_prepend_file=" + filepath.Join(harness.Scripts, "prepend.php"),
			"output_buffering=On", "display_errors=On", "html_errors=Off",
		})
	}
	cl.awaitSentinels()
	return failoverSite{
		hosts:         cl.nodes,
		killStore:     primary.Kill,
		restartStore:  func() { first.startRedis("redis", redisConf+cfg.redisSettings) },
		awaitRecovery: cl.awaitSentinels,
	}
}

// startRedis starts redis-server in the node's namespace, at the same priority as a daemon. Its
// configuration file, log and socket are named after instance.
func (n *node) startRedis(instance, conf string, options ...string) *harness.Process {
	t := n.cluster.t
	t.Helper()
	file := n.Path(instance + ".conf")
	socket := n.Path(instance + ".sock")
	conf += fmt.Sprintf("protected-mode no\ndir %s\nunixsocket %s\n", n.Dir, socket)
	harness.Must(t, os.WriteFile(file, []byte(conf), 0o600))
	server := []string{check.RequireProgram(t, "redis-server"), file}
	command := slices.Concat(priorityCommand(), n.netnsCommand(), server, options)
	p := harness.StartProcess(t, n.Path(instance+".log"), exec.Command(command[0], command[1:]...))
	t.Cleanup(p.Kill) // a graceful stop would wait for the replicas
	harness.AwaitRedis(t, p, socket)
	return p
}

// fetchRedisInfo returns a section of an instance's INFO. It connects each time, because Sentinel
// disconnects the clients of a server that it reconfigures.
func (n *node) fetchRedisInfo(instance, section string) (string, error) {
	c := redis.NewClient(&redis.Options{Network: "unix", Addr: n.Path(instance + ".sock")})
	defer c.Close()
	return c.Info(n.cluster.t.Context(), section).Result()
}

// awaitRedisPrimary waits until one Redis has both others as its replicas, and returns its host.
func (cl *cluster) awaitRedisPrimary() (primary *node) {
	cl.t.Helper()
	harness.Eventually(cl.t, waitTimeout, "a Redis primary has two replicas", func() (bool, string) {
		var states []string
		for _, primary = range cl.nodes {
			info, err := primary.fetchRedisInfo("redis", "replication")
			if strings.Count(info, "state=online") == 2 {
				return true, ""
			}
			states = append(states, fmt.Sprint(info, err))
		}
		return false, strings.Join(states, "\n")
	})
	return primary
}

// awaitSentinels waits until every Sentinel knows the primary, its replicas and the other Sentinels.
func (cl *cluster) awaitSentinels() {
	cl.t.Helper()
	want := fmt.Sprintf("status=ok,address=%s:6379,slaves=2,sentinels=3", cl.awaitRedisPrimary().address)
	for _, n := range cl.nodes {
		harness.Eventually(cl.t, waitTimeout, "Sentinel reports "+want, func() (bool, string) {
			info, err := n.fetchRedisInfo("sentinel", "sentinel")
			return strings.Contains(info, want), fmt.Sprint(info, err)
		})
	}
}
