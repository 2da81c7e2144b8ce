package transport

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// awaitMember waits until c's view of a node satisfies want.
func awaitMember(t *testing.T, c *Cluster, id uint64, state string, want func(m Member, ok bool) bool) {
	t.Helper()
	eventually(t, fmt.Sprintf("%s to report that %x %s", c.self.Name, id, state), func() bool { return want(findMember(c, id)) }, func() string {
		m, ok := findMember(c, id)
		return m.Name + map[bool]string{true: " is a member", false: " is not a member"}[ok]
	})
}

func isAlive(m Member, ok bool) bool    { return ok && m.Alive }
func isDead(m Member, ok bool) bool     { return ok && !m.Alive }
func isReplaced(m Member, ok bool) bool { return ok && m.Replaced && !m.Alive }

// withSamePorts returns cfg pinned to c's current ports, for restarting the node.
func withSamePorts(cfg Config, c *Cluster) Config {
	cfg.Bind = c.self.Gossip
	cfg.Advertise = c.self.Gossip
	cfg.PeerBind = c.Self().Addr
	return cfg
}

func TestRejoin_UsesAddressBookAfterRestart(t *testing.T) {
	dir := t.TempDir()
	var restartCfg Config
	nodes := startCluster(t, 3, fastFailureDetection, func(c *Config) {
		if c.Name == "web3" {
			c.Dir = dir
			restartCfg = *c
		}
	})
	before := nodes[2].Self()
	restartCfg = withSamePorts(restartCfg, nodes[2])
	restartCfg.Join = nil // it must rely on its address book
	nodes[2].Close()
	awaitMember(t, nodes[0], before.ID, "died", isDead)
	restarted := startNode(t, restartCfg)
	awaitFullMesh(t, nodes[0], nodes[1], restarted)
	awaitMember(t, nodes[0], before.ID, "is alive", isAlive)
	if n := len(nodes[1].Members()); n != 3 {
		t.Errorf("got %d members, want 3", n)
	}
}

func TestRejoin_RetriesDeadPeers(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var restartCfg Config
	nodes := startCluster(t, 2, fastFailureDetection, func(c *Config) {
		if c.Name == "web2" {
			restartCfg = *c
			restartCfg.Dir = dir
			c.Dir = dir
		}
	})
	restartCfg = withSamePorts(restartCfg, nodes[1])
	restartCfg.Join = nil
	nodes[1].Close()
	awaitMember(t, nodes[0], nodes[1].Self().ID, "died", isDead)
	if err := os.Remove(filepath.Join(dir, membersFile.name)); err != nil {
		t.Fatal(err)
	}
	awaitFullMesh(t, nodes[0], startNode(t, restartCfg)) // it knows no peers, so it must be contacted
}

func TestDial_OneConnectionPerPairAcrossRestarts(t *testing.T) {
	var cfgs []Config
	nodes := startCluster(t, 2, func(c *Config) {
		setNodeID(t, c, uint64(len(cfgs)+1)<<8)
		cfgs = append(cfgs, *c)
	})
	for i := range nodes {
		nodes[i].Close()
		awaitMember(t, nodes[1-i], nodes[i].self.ID, "is not connected", func(m Member, _ bool) bool { return !m.Connected })
		start := time.Now()
		nodes[i] = startNode(t, withSamePorts(cfgs[i], nodes[i]))
		awaitFullMesh(t, nodes...)
		t.Logf("reconnected after %s", time.Since(start))
		low, high := nodes[0].awaitConn(t, nodes[1]).out, nodes[1].awaitConn(t, nodes[0]).out
		if low.LocalAddr().String() != high.RemoteAddr().String() || low.RemoteAddr().String() != nodes[1].self.Addr {
			t.Errorf("nodes do not share a connection: remote addresses are %s and %s", low.RemoteAddr(), high.RemoteAddr())
		}
	}
}

func TestGossip_DoesNotGrantMembership(t *testing.T) {
	cfg, logs := testConfig(t, 1)
	configureCert(t, &cfg, newTestCA(t), cfg.ID)
	c := startNode(t, cfg)
	other, _ := testConfig(t, 2) // has the secret but no certificate
	other.Join = []string{c.self.Gossip}
	startNode(t, other)
	eventually(t, "discovery through gossip", func() bool { return logs.hasLine("gossip reports node up") }, logs.String)
	if nodes := c.Members(); len(nodes) != 1 {
		t.Errorf("unexpected members: %+v", nodes)
	}
}

func TestHandshake_RejectsDuplicateNodeID(t *testing.T) {
	first, to, co := startPair(t)
	cfg, _ := testConfig(t, 3)
	setNodeID(t, &cfg, first.self.ID)
	_, err := startNode(t, cfg).dial(t.Context(), to.self)
	if err == nil || !strings.Contains(err.Error(), "duplicate node ID") || co.ctx.Err() != nil {
		t.Errorf("duplicate's dial error = %v; original's connection error = %v", err, co.ctx.Err())
	}
}

func TestGossip_RejectsClonedDataDirectory(t *testing.T) {
	dir, copied := t.TempDir(), t.TempDir()
	nodes := startCluster(t, 2, func(c *Config) {
		if c.Name == "web2" {
			c.Dir = dir
		}
	})
	b, err := os.ReadFile(filepath.Join(dir, nodeFile.name))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(copied, nodeFile.name), b, 0o600); err != nil {
		t.Fatal(err)
	}
	cfg, logs := testConfig(t, 3)
	cfg.Dir = copied
	cfg.Join = []string{nodes[0].self.Gossip}
	clone := startNode(t, cfg)
	eventually(t, "the clone to log the duplicate ID", func() bool {
		return logs.hasLine("rejected gossip", "duplicate node ID", "empty the copy")
	}, logs.String)
	if n := len(clone.Members()); n != 1 {
		t.Errorf("clone has %d members, want 1", n)
	}
	awaitFullMesh(t, nodes...) // the original node stays connected
}

func TestRejoin_DisklessNodeReplacesOldID(t *testing.T) {
	var restartCfg Config
	nodes := startCluster(t, 2, fastFailureDetection, func(c *Config) { restartCfg = *c })
	before := nodes[1].Self().ID
	restartCfg = withSamePorts(restartCfg, nodes[1])
	nodes[1].Close()
	restarted := startNode(t, restartCfg)
	awaitFullMesh(t, nodes[0], restarted)
	awaitMember(t, nodes[0], before, "is replaced", isReplaced)
}

func TestJoin_ResolvesSeedHostnames(t *testing.T) {
	nodes := startCluster(t, 1)
	_, port, err := net.SplitHostPort(nodes[0].self.Gossip)
	if err != nil {
		t.Fatal(err)
	}
	cfg, logs := testConfig(t, 2)
	cfg.Join = []string{"no-such-host.invalid:1", net.JoinHostPort("localhost", port)}
	awaitFullMesh(t, nodes[0], startNode(t, cfg))
	if !logs.hasLine("failed to resolve", "no-such-host.invalid:1") {
		t.Errorf("unresolvable seed was not logged:\n%s", logs)
	}
}

func TestStart_ReleasesPortOnFailure(t *testing.T) {
	occupied, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer occupied.Close()
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := free.Addr().String()
	free.Close()
	cfg, _ := testConfig(t, 1)
	cfg.Bind = occupied.Addr().String()
	cfg.PeerBind = addr
	if c, err := Start(cfg); err == nil || !strings.Contains(err.Error(), cfg.Bind) {
		t.Fatalf("got %v, %v", c, err)
	}
	restarted, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatalf("peer port was not released: %v", err)
	}
	restarted.Close()
}

func TestStart_RejectsInvalidConfig(t *testing.T) {
	for want, configure := range map[string]func(*Config){
		"a valid secret is required": func(c *Config) { c.SecretFile = secretFile(t, "") },
		"too short":                  func(c *Config) { c.SecretFile = secretFile(t, "fifteen letters") },
		"not routable":               func(c *Config) { c.Advertise = "0.0.0.0:7946" },
		"must be ip:port":            func(c *Config) { c.Bind = "localhost:1" },
		"must be host:port":          func(c *Config) { c.Join = []string{"web1"} },
		"secret file":                func(c *Config) { c.SecretFile = "/no/such/file" },
		"no such file":               func(c *Config) { c.Dir = "/no/such/directory" },
		"TLS private key":            func(c *Config) { c.TLSCert, c.TLSKey, c.TLSCA = "/no/cert", "/no/key", "/no/ca" },
	} {
		cfg, _ := testConfig(t, 1)
		configure(&cfg)
		c, err := Start(cfg)
		if err == nil {
			c.Close()
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v", want, err)
		}
	}
}
