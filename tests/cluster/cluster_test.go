package cluster

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// cluster is a set of nodes under test.
type cluster struct {
	t          testing.TB
	config     config
	nodes      []*node // all nodes in order of creation, running or not
	servers    []*node // the nodes that are servers
	agents     []*node // the nodes that are agents
	secretFile string
	subnet     string // the first three octets of all addresses
	bridge     *node  // namespace of the network bridge; runs no daemon
}

// config describes a cluster. The zero value is three servers on loopback.
type config struct {
	fsyncDelay time.Duration // added to every fsync
	probation  time.Duration // overrides shortProbation
	servers    int           // defaults to 3
	spares     int           // number of additional servers that are neither started nor members
	agents     int           // they follow the servers in cluster.nodes
	replicas   int           // defaults to 3, or to 1 if there are fewer servers
	zones      int           // servers are assigned to zones round-robin; zero means no zones
	netns      bool          // run each node in its own network namespace
	php        bool          // give each started node a php-fpm pool
	standalone bool          // run the servers as independent daemons instead of a cluster
	settings   string        // additional sections of each configuration file
	program    string        // path of an alternative binary; empty means the current build

	// beforeStart, if set, is called for each initial node once its data directory exists.
	beforeStart func(n *node)

	// peerAdvertise, if set, overrides the peer address that a server advertises.
	peerAdvertise func(n *node) string
}

// startCluster starts and bootstraps a cluster, and waits until it has settled. It is killed during
// test cleanup.
func startCluster(t testing.TB, cfg config) *cluster {
	t.Helper()
	cl := newCluster(t, cfg)
	members := cl.servers[:cl.config.servers]
	started := slices.Concat(members, cl.agents)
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
	cl.bootstrap(members...)
	for _, n := range started {
		n.awaitReady()
		if cfg.php {
			n.startPool()
		}
	}
	return cl
}

// newCluster creates the nodes of a cluster without starting them.
func newCluster(t testing.TB, cfg config) *cluster {
	t.Helper()
	cfg.servers = cmp.Or(cfg.servers, 3)
	if cfg.servers < 3 {
		cfg.replicas = cmp.Or(cfg.replicas, 1)
	}
	cfg.replicas = cmp.Or(cfg.replicas, 3)
	cl := &cluster{
		t: t, config: cfg, secretFile: filepath.Join(harness.NewDir(t), "secret"),
		subnet: harness.ReserveSubnet(t),
	}
	harness.Must(t, os.WriteFile(cl.secretFile, []byte("test-cluster-secret-0123456789abcdef0123\n"),
		0o600))
	if cfg.netns {
		cl.setUpNetwork()
	}
	for range cfg.servers + cfg.spares {
		cl.newNode(roleServer)
	}
	for range cfg.agents {
		cl.newNode(roleAgent)
	}
	return cl
}

// bootstrap founds the cluster once its servers can reach each other, and waits until it has
// settled.
func (cl *cluster) bootstrap(members ...*node) {
	cl.t.Helper()
	var names []any
	for _, n := range members {
		names = append(names, n.name)
	}
	members[0].callWithRetry("cluster.bootstrap", "servers", names)
	cl.awaitSettled(members...)
}

// role is a value of cluster.role.
type role string

const (
	roleServer role = "server"
	roleAgent  role = "agent"
)

// node is a daemon with its network namespace and php-fpm pool. Changes to its fields take effect
// at the next start.
type node struct {
	*harness.Daemon
	cluster    *cluster
	index      int // in cluster.nodes
	role       role
	name       string
	zone       string
	address    string
	secretFile string
	tls        string           // additional lines of the cluster section
	priority   []string         // see priorityCommand
	netns      *harness.Process // keeps the network namespace alive; nil on loopback
	pool       *harness.Pool
}

// newNode creates a node on a new host without starting it.
func (cl *cluster) newNode(r role) *node {
	cl.t.Helper()
	index := len(cl.nodes)
	n := &node{
		Daemon: harness.NewDaemon(cl.t, ""), cluster: cl, index: index, role: r,
		name: fmt.Sprint(r, index), address: fmt.Sprint(cl.subnet, ".", index+1), secretFile: cl.secretFile,
		priority: priorityCommand(),
	}
	cl.t.Cleanup(func() { // a graceful stop would wait for leadership transfers
		if n.Running() {
			n.Kill()
		}
	})
	cl.nodes = append(cl.nodes, n)
	if r == roleAgent {
		cl.agents = append(cl.agents, n)
	} else {
		if cl.config.zones > 0 {
			n.zone = fmt.Sprint("zone", len(cl.servers)%cl.config.zones)
		}
		cl.servers = append(cl.servers, n)
	}
	if cl.config.netns {
		n.connectToBridge()
	}
	return n
}

func (n *node) String() string      { return n.name }
func (n *node) dataDir() string     { return n.Path("data") }
func (n *node) peerAddress() string { return n.address + ":7947" }

// priorityCommand returns the command prefix that raises a process's priority, if permitted. A node
// that other suites starve of CPU misses heartbeats, a fault that no test injected.
func priorityCommand() []string {
	if os.Getuid() != 0 {
		return nil
	}
	return []string{"nice", "-n", "-10"}
}

// fsyncDelayCommand returns the command prefix that adds a delay, if any, to every fsync of a process.
func fsyncDelayCommand(t testing.TB, delay time.Duration) []string {
	if delay == 0 {
		return nil
	}
	// With -D, the process keeps the PID. With seccomp, other system calls are not slowed down.
	return []string{
		check.RequireProgram(t, "strace"), "-D", "-f", "--seccomp-bpf", "-o", "/dev/null",
		"-e", "trace=fsync,fdatasync", "-e", fmt.Sprintf("inject=fsync,fdatasync:delay_enter=%dus", delay.Microseconds()),
	}
}

// shortProbation lets leadership return to a server soon after each fault.
const shortProbation = 500 * time.Millisecond

// start launches the daemon. It waits for readiness only in standalone mode.
func (n *node) start() {
	cl := n.cluster
	cl.t.Helper()
	n.Wrapper = slices.Concat(n.priority, n.netnsCommand())
	if n.role == roleServer {
		n.Wrapper = append(n.Wrapper, fsyncDelayCommand(cl.t, cl.config.fsyncDelay)...)
	}
	n.Binary = cmp.Or(n.Binary, cl.config.program)
	n.Settings = "socket_mode = '0666'\nresp = 'unix:DIR/resp'\n"
	if n.role == roleServer {
		n.Settings += "data = 'DIR/data'\n"
	}
	n.Settings += cl.config.settings
	if cl.config.php { // the tests inspect the sessions of the pools
		n.Settings += "[session]\nuser_aliases = ['*=test']\n"
	}
	if cl.config.standalone {
		n.Start()
		return
	}
	n.Settings += fmt.Sprintf("[cluster]\nrole = '%s'\nsecret_file = '%s'\n", n.role, n.secretFile)
	n.Settings += fmt.Sprintf("probation = '%v'\n", cmp.Or(cl.config.probation, shortProbation))
	n.Settings += n.tls
	if n.role == roleServer {
		n.Settings += n.serverSettings()
	} else {
		n.Settings += fmt.Sprintf("servers = [%s]\n", cl.listServers((*node).advertisedAddress))
	}
	n.Launch()
}

func (n *node) serverSettings() string {
	join := n.cluster.listServers(func(server *node) string { return server.address + ":7946" })
	return fmt.Sprintf(`name = '%s'
zone = '%s'
replicas = %d
join = [%s]
bind = '%s:7946'
advertise = '%[5]s:7946'
peer_bind = '%s'
peer_advertise = '%s'
`, n.name, n.zone, n.cluster.config.replicas, join, n.address, n.peerAddress(), n.advertisedAddress())
}

// advertisedAddress returns the address at which other nodes connect to a server.
func (n *node) advertisedAddress() string {
	if advertise := n.cluster.config.peerAdvertise; advertise != nil {
		return advertise(n)
	}
	return n.peerAddress()
}

// listServers returns an address of each server, as the elements of a TOML array.
func (cl *cluster) listServers(address func(*node) string) string {
	var quoted []string
	for _, n := range cl.servers {
		quoted = append(quoted, "'"+address(n)+"'")
	}
	return strings.Join(quoted, ", ")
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

const (
	groupsLedMetric  = "coatcheck_cluster_groups_led"
	leaderlessMetric = "coatcheck_cluster_groups_leaderless"
)

// awaitSettled waits until all replicas are healthy and in place on the given members, and each of
// them leads its full share of the groups.
func (cl *cluster) awaitSettled(members ...*node) {
	cl.t.Helper()
	start := time.Now()
	for _, n := range members {
		harness.Eventually(cl.t, waitTimeout, fmt.Sprint(n, " has settled"), func() (bool, string) {
			n.MustBeRunning()
			m := n.TryMetrics()
			led, count := int(m[groupsLedMetric]), int(m["coatcheck_cluster_members"])
			moving, degraded := m["coatcheck_cluster_groups_rebalancing"], m["coatcheck_cluster_groups_under_replicated"]
			share := numGroups / len(members)
			return count == len(members) && moving+degraded == 0 && led >= share && led <= share+1,
				fmt.Sprintf("%d members; leads %d; %v rebalancing, %v under-replicated", count, led, moving, degraded)
		})
	}
	cl.t.Logf("%d servers settled after %v", len(members), time.Since(start).Round(ms))
}

// awaitBalanced waits until the given nodes are ready and together lead all groups. Each server must
// lead at least one.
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
			balanced = balanced && ready == 1 && (led > 0 || n.role == roleAgent)
			states = append(states, fmt.Sprintf("%s: ready %v, leads %v; %v lagging, %v leaderless",
				n, ready, led, m["coatcheck_cluster_replicas_lagging"], m[leaderlessMetric]))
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
		for _, leader = range cl.servers {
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

// keyOfGroup returns a random key of a group. It is computed independently of the daemon's code.
func keyOfGroup(group int) string {
	const groupBits = 5
	for {
		if key := randomHex(); int(xxhash.Sum64String(key)>>(64-groupBits)) == group {
			return key
		}
	}
}

func (cl *cluster) nodesExcept(excluded *node) []*node { return without(cl.nodes, excluded) }

func without(nodes []*node, excluded ...*node) []*node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n *node) bool { return slices.Contains(excluded, n) })
}
