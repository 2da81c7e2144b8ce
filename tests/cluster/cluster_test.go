package cluster

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/harness"
)

// cluster is a set of nodes under test.
type cluster struct {
	t          testing.TB
	config     config
	nodes      []*node
	secretFile string
	bridge     *node // namespace of the network bridge; runs no daemon
}

// config describes a cluster. The zero value is three persistent nodes on loopback.
type config struct {
	size       int    // defaults to 3
	netns      bool   // run each node in its own network namespace
	php        bool   // give each node a php-fpm pool
	standalone bool   // run independent daemons instead of a cluster
	unstarted  int    // number of trailing nodes that are not started
	program    string // path of an alternative binary; empty means the current build
	fsync      string // overrides journal.fsync

	// beforeStart, if set, is called for each node once its data directory exists.
	beforeStart func(n *node)

	// peerAdvertise, if set, overrides the peer address that a node advertises.
	peerAdvertise func(n *node) string
}

var clusterCount atomic.Int64

// startCluster starts a cluster and waits until it is ready. It is killed during test cleanup.
func startCluster(t testing.TB, cfg config) *cluster {
	t.Helper()
	cfg.size = cmp.Or(cfg.size, 3)
	cl := &cluster{t: t, config: cfg, secretFile: filepath.Join(harness.NewDir(t), "secret")}
	harness.Must(t, os.WriteFile(cl.secretFile, []byte("test-cluster-secret-0123456789abcdef0123\n"),
		0o600))
	subnet := clusterCount.Add(1)
	for i := range cfg.size {
		cl.nodes = append(cl.nodes, &node{
			Daemon: harness.NewDaemon(t, ""), cluster: cl, index: i, secretFile: cl.secretFile,
			address: fmt.Sprintf("127.%d.%d.%d", 64+os.Getpid()%128, subnet, i+1),
		})
	}
	t.Cleanup(func() { // a graceful stop would wait for leadership transfers
		for _, n := range cl.nodes {
			if n.Running() {
				n.Kill()
			}
		}
	})
	if cfg.netns {
		cl.setUpNetwork()
	}
	started := cl.nodes[:cfg.size-cfg.unstarted]
	for _, n := range started {
		if cfg.beforeStart != nil {
			harness.Must(t, os.Mkdir(n.dataDir(), 0o700))
			cfg.beforeStart(n)
		}
		n.start()
	}
	if cfg.standalone {
		return cl
	}
	cl.awaitBalanced(waitTimeout, started...)
	if cfg.php {
		for _, n := range cl.nodes {
			n.startPool()
		}
	}
	return cl
}

// node is a daemon with its network namespace and php-fpm pool.
type node struct {
	*harness.Daemon
	cluster    *cluster
	index      int
	address    string
	secretFile string
	netns      *harness.Process // keeps the network namespace alive; nil on loopback
	pool       *harness.Pool
}

func (n *node) String() string      { return fmt.Sprintf("node %d", n.index) }
func (n *node) dataDir() string     { return n.Path("data") }
func (n *node) peerAddress() string { return n.address + ":7947" }

// start launches the daemon. It waits for readiness only in standalone mode.
func (n *node) start() {
	cl := n.cluster
	cl.t.Helper()
	n.Wrapper = n.netnsCommand()
	if os.Getuid() == 0 {
		// A node that other suites starve of CPU misses heartbeats, a fault that no test injected.
		n.Wrapper = append([]string{"nice", "-n", "-10"}, n.Wrapper...)
	}
	n.Binary = cmp.Or(n.Binary, cl.config.program)
	n.Settings = "socket_mode = '0666'\ndata = 'DIR/data'\nresp = 'unix:DIR/resp'\n"
	if cl.config.php { // the tests inspect the sessions of the pools
		n.Settings += "[session]\nuser_aliases = ['*=test']\n"
	}
	if cl.config.fsync != "" {
		n.Settings += fmt.Sprintf("[journal]\nfsync = '%s'\n", cl.config.fsync)
	}
	if cl.config.standalone {
		n.Start()
		return
	}
	advertised := n.peerAddress()
	if cl.config.peerAdvertise != nil {
		advertised = cl.config.peerAdvertise(n)
	}
	var join []string
	for _, other := range cl.nodes {
		join = append(join, fmt.Sprintf("'%s:7946'", other.address))
	}
	n.Settings += fmt.Sprintf(`[cluster]
name = 'node%d'
bootstrap_expect = %d
cluster_id = 'test'
secret_file = '%s'
join = [%s]
bind = '%s:7946'
advertise = '%[5]s:7946'
peer_bind = '%s'
peer_advertise = '%s'
`, n.index, len(cl.nodes)-cl.config.unstarted, n.secretFile, strings.Join(join, ", "), n.address, n.peerAddress(),
		advertised)
	n.Launch()
}

// mustStop shuts the daemon down gracefully and asserts that it exits with code 0.
func (n *node) mustStop() {
	n.cluster.t.Helper()
	if code, _ := n.Stop(); code != 0 {
		n.cluster.t.Errorf("%s exited with code %d", n, code)
	}
}

// callWithRetry retries a request until it succeeds.
func (n *node) callWithRetry(method string, params ...any) (resp any) {
	n.cluster.t.Helper()
	harness.Eventually(n.cluster.t, waitTimeout, method+" succeeds", func() (bool, string) {
		var err error
		resp, err = n.Call(method, params...)
		return err == nil, fmt.Sprint(err)
	})
	return resp
}

// awaitMetricAbove waits until a metric exceeds value. The daemon may still be starting.
func (n *node) awaitMetricAbove(metric string, value float64) {
	n.cluster.t.Helper()
	harness.Eventually(n.cluster.t, waitTimeout, fmt.Sprint(metric, " > ", value), func() (bool, string) {
		n.MustBeRunning()
		got := n.TryMetrics()[metric]
		return got > value, fmt.Sprint(got)
	})
}

// numGroups is the number of Raft groups in a cluster.
const numGroups = 32

const groupsLedMetric = "coatcheck_cluster_groups_led"

// awaitBalanced waits until the given nodes are ready and together lead all groups. Each must lead
// at least one, except in a two-node cluster.
func (cl *cluster) awaitBalanced(timeout time.Duration, nodes ...*node) {
	cl.t.Helper()
	start := time.Now()
	what := fmt.Sprintf("%d nodes are ready and share leadership", len(nodes))
	harness.Eventually(cl.t, timeout, what, func() (bool, string) {
		var states []string
		balanced, totalLed := true, 0.0
		for _, n := range nodes {
			n.MustBeRunning()
			m := n.TryMetrics()
			if m == nil {
				return false, n.Tail()
			}
			ready, led := m["coatcheck_cluster_ready"], m[groupsLedMetric]
			totalLed += led
			balanced = balanced && ready == 1 && (led > 0 || m["coatcheck_cluster_members"] == 2)
			states = append(states, fmt.Sprintf("%s: ready %v, leads %v; %v lagging, %v leaderless",
				n, ready, led, m["coatcheck_cluster_replicas_lagging"],
				m["coatcheck_cluster_groups_leaderless"]))
		}
		return balanced && totalLed == numGroups, strings.Join(states, "; ")
	})
	cl.t.Logf("%d nodes balanced after %v", len(nodes), time.Since(start).Round(ms))
}

// leaderOf finds the leader of a session's group: the node that serves it without forwarding. It
// relies on request counters, so the cluster must be otherwise idle.
func (cl *cluster) leaderOf(id string) (leader *node) {
	cl.t.Helper()
	countForwarded := func(n *node) (total float64) {
		for name, value := range n.TryMetrics() {
			if strings.HasPrefix(name, "coatcheck_cluster_forwarded_requests_total") {
				total += value
			}
		}
		return total
	}
	harness.Eventually(cl.t, waitTimeout, "a node leads session "+id, func() (bool, string) {
		for _, leader = range cl.nodes {
			if !leader.Running() {
				continue
			}
			before := countForwarded(leader)
			leader.MustCall("session.exists", "id", id)
			if countForwarded(leader) == before {
				return true, ""
			}
		}
		return false, "every node forwarded the request"
	})
	return leader
}

func (cl *cluster) nodesExcept(excluded *node) []*node {
	return slices.DeleteFunc(slices.Clone(cl.nodes), func(n *node) bool { return n == excluded })
}
