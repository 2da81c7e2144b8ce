package cli

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/app"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// testNode is a running server or agent.
type testNode struct {
	socket, secret string
	app            *app.App
}

// testCluster starts in-process nodes. Each server has its own loopback address.
type testCluster struct {
	t        *testing.T
	secret   string
	network  string // the first three octets of the servers' addresses
	replicas int
}

var clusterCount atomic.Int32

func newTestCluster(t *testing.T, replicas int) *testCluster {
	t.Helper()
	tc := &testCluster{
		t: t, secret: filepath.Join(t.TempDir(), "secret"), replicas: replicas,
		network: fmt.Sprintf("127.%d.%d", 64+os.Getpid()%60, clusterCount.Add(1)%250),
	}
	if err := os.WriteFile(tc.secret, []byte("# a comment\n"+transport.NewSecret()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return tc
}

func (tc *testCluster) startNode(cfg config.Config) *testNode {
	tc.t.Helper()
	cfg.Socket = filepath.Join(tc.t.TempDir(), "s")
	cfg.Cluster.ClusterID = "shop"
	cfg.Cluster.SecretFile = tc.secret
	cfg.Cluster.Probation = 100 * time.Millisecond // other tests starve these nodes of CPU at times
	a, err := app.Start(cfg, "test", slog.New(slog.DiscardHandler))
	if err != nil {
		tc.t.Fatal(err)
	}
	tc.t.Cleanup(func() { a.Stop() })
	return &testNode{socket: cfg.Socket, secret: tc.secret, app: a}
}

// startServer starts the server webN in the zone zoneN.
func (tc *testCluster) startServer(n int) *testNode {
	tc.t.Helper()
	cfg := config.Default()
	cfg.Data = filepath.Join(tc.t.TempDir(), "data")
	cfg.Cluster.Role = config.RoleServer
	cfg.Cluster.Name = fmt.Sprint("web", n)
	cfg.Cluster.Zone = fmt.Sprint("zone", n)
	cfg.Cluster.Replicas = tc.replicas
	cfg.Cluster.Bind = config.Addr{Network: "tcp", Address: fmt.Sprintf("%s.%d:7946", tc.network, n)}
	cfg.Cluster.Advertise = cfg.Cluster.Bind
	cfg.Cluster.PeerBind = config.Addr{Network: "tcp", Address: fmt.Sprintf("%s.%d:7947", tc.network, n)}
	cfg.Cluster.Join = []string{tc.network + ".1:7946"}
	return tc.startNode(cfg)
}

// startAgent starts the agent php1, which is configured with the address of web1.
func (tc *testCluster) startAgent() *testNode {
	tc.t.Helper()
	cfg := config.Default()
	cfg.Cluster.Role = config.RoleAgent
	cfg.Cluster.Name = "php1"
	cfg.Cluster.Servers = []string{tc.network + ".1:7947"}
	return tc.startNode(cfg)
}

// startSingleNode starts and bootstraps a cluster of one server.
func startSingleNode(t *testing.T) *testNode {
	t.Helper()
	node := newTestCluster(t, 1).startServer(1)
	node.expect(t, exitOK, `^bootstrapped\n$`, "cluster", "bootstrap", "web1")
	return node
}

// run runs a command on the node, and returns its standard output followed by its standard error.
func (n *testNode) run(args ...string) (code int, output string) {
	code, out, errOut := runCLI(append(args, "--socket", n.socket)...)
	return code, out + errOut
}

// expect checks a command's exit code, and that its output matches a regular expression.
func (n *testNode) expect(t *testing.T, wantCode int, pattern string, args ...string) {
	t.Helper()
	if code, output := n.run(args...); code != wantCode || !regexp.MustCompile(pattern).MatchString(output) {
		t.Fatalf("coatcheck %s: exit code %d, want %d and %s in:\n%s", strings.Join(args, " "), code, wantCode, pattern, output)
	}
}

// awaitOutput waits until the output of a command matches a regular expression.
func (n *testNode) awaitOutput(t *testing.T, pattern string, args ...string) {
	t.Helper()
	eventually(t, fmt.Sprintf("coatcheck %s prints %s", strings.Join(args, " "), pattern), func() bool {
		_, output := n.run(args...)
		return regexp.MustCompile(pattern).MatchString(output)
	})
}

// eventually waits for a condition.
func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !condition(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

func TestMembers(t *testing.T) {
	node := startSingleNode(t)
	node.awaitOutput(t, `(?m)^web1 +zone1 +127\S+:7947 +member +yes .* 32 +32 +0 +test$`, "members")
	node.expect(t, exitOK, `(?s)^NAME +ZONE .*\ncluster shop \([-0-9a-f]{36}\): 1 replicas, 0 agents\n`+
		`32 groups: 0 leaderless, 0 under-replicated, 0 rebalancing\n`+
		`there is no redundancy; that takes three servers and three replicas\nserver web1: ready\n$`, "members")
	node.expect(t, exitOK, `"id":"shop".*"leader_groups":32`, "members", "--json")
	node.expect(t, exitOK, `(?s)shop: 0 of 32 groups leaderless; server web1: ready\n.*local replicas`, "status")
}

func TestCluster_InvalidMembershipChanges(t *testing.T) {
	check.Slow(t)
	node := startSingleNode(t)
	node.expect(t, exitRefused, "need at least as many servers", "cluster", "remove", "web1")
	node.expect(t, exitRefused, "web9 is not a member", "cluster", "remove", "web9")
	node.expect(t, exitUnreachable, "web2 is not reachable", "cluster", "add", "web2")
	node.expect(t, exitUnreachable, "web2 is not reachable", "cluster", "replace", "web1", "web2")
	node.expect(t, exitRefused, "need at least as many servers", "cluster", "set-replicas", "3")
	node.expect(t, exitRefused, "must be 1, 3 or 5", "cluster", "set-replicas", "2")
	node.expect(t, exitRefused, "must be 1, 3 or 5", "cluster", "set-replicas", "0")
	node.expect(t, exitRefused, "already bootstrapped", "cluster", "bootstrap", "web1", "web2")
	node.expect(t, exitOK, `^\{"done":true\}\n$`, "cluster", "add", "web1", "--json")
	node.expect(t, exitUsage, "must be 1, 3 or 5", "cluster", "set-replicas", "many")
	node.expect(t, exitUsage, "accepts 1 arg", "cluster", "remove")
	node.expect(t, exitUsage, "accepts 1 arg", "cluster", "add")
	node.expect(t, exitUsage, "accepts 2 arg", "cluster", "replace", "web1")
	node.expect(t, exitUsage, "at least 1 arg", "cluster", "bootstrap")
}

func TestCluster_CommandsNeedAClusterNode(t *testing.T) {
	cfg := config.Default()
	cfg.Socket = filepath.Join(t.TempDir(), "s")
	a, err := app.Start(cfg, "test", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.Stop() })
	standalone := &testNode{socket: cfg.Socket}
	missing := &testNode{socket: cfg.Socket + ".none"}
	for _, command := range []string{
		"bootstrap a --wait 0", "add a", "replace a b", "remove a", "set-replicas 3", "safe-to-stop", "verify", "accept-data-loss",
	} {
		args := strings.Fields("cluster " + command)
		standalone.expect(t, exitRefused, "clustering is disabled", args...)
		missing.expect(t, exitUnreachable, "no such socket", args...)
	}
}

// An operator grows a cluster from one server to three and replaces one, all through an agent.
func TestCluster_ChangesMembershipThroughAgent(t *testing.T) {
	check.Slow(t)
	tc := newTestCluster(t, 1)
	web1 := tc.startServer(1)
	agent := tc.startAgent()
	agent.awaitOutput(t, `cluster shop: not bootstrapped\nagents run: \S+\nagent php1: not ready`, "members")
	agent.expect(t, exitUnreachable, "web2 is not reachable", "cluster", "bootstrap", "web1", "web2", "--wait", "0")
	agent.expect(t, exitOK, `^bootstrapped\n$`, "cluster", "bootstrap", "web1")
	agent.expect(t, exitOK, `^\{"done":true\}\n$`, "cluster", "bootstrap", "web1", "--json")
	agent.expect(t, exitOK, "", "kv", "set", "key", "kept")
	agent.expect(t, exitOK, `^safe to stop\n$`, "cluster", "safe-to-stop")
	web1.expect(t, exitFalse, "32 of 32 groups have no quorum", "cluster", "safe-to-stop")

	servers := make(map[int]*testNode)
	for n := 2; n <= 4; n++ {
		servers[n] = tc.startServer(n)
	}
	for n := range servers {
		web1.awaitOutput(t, fmt.Sprintf(`web%d .* non-member +yes`, n), "members")
	}
	agent.expect(t, exitOK, `^accepted; `, "cluster", "add", "web2", "--wait", "0")
	agent.expect(t, exitOK, `^added web3\n$`, "cluster", "add", "web3")
	agent.expect(t, exitOK, `^replicas: 3\n$`, "cluster", "set-replicas", "3")
	web1.expect(t, exitOK, `^\{"safe_to_stop":true\}\n$`, "cluster", "safe-to-stop", "--wait", "1m", "--json")
	agent.expect(t, exitOK, `^the replicas of 32 of 32 groups are equal\n$`, "cluster", "verify")
	agent.expect(t, exitOK, `^resumed 0 groups\n$`, "cluster", "accept-data-loss")
	agent.expect(t, exitRefused, "need at least as many servers", "cluster", "remove", "web3")

	servers[2].app.Stop()
	web1.awaitOutput(t, `web2 .* member +no`, "members")
	web1.expect(t, exitFalse, "no quorum of healthy voters", "cluster", "safe-to-stop")
	agent.expect(t, exitFalse, "accepted and continues in the background", "cluster", "replace", "web2", "web4", "--wait", "1ns")
	agent.awaitOutput(t, `(?s)web4 +zone4 \S* +\S+ +member .*0 under-replicated, 0 rebalancing`, "members")
	agent.expect(t, exitOK, `^replicas: 1\n$`, "cluster", "set-replicas", "1")
	agent.expect(t, exitOK, `^removed web3\n$`, "cluster", "remove", "web3")
	agent.expect(t, exitOK, `^replaced web4 with web3\n$`, "cluster", "replace", "web4", "web3")
	agent.expect(t, exitRefused, "typo is not a member", "cluster", "replace", "typo", "web3")
	agent.expect(t, exitOK, "kept", "kv", "get", "key")
}

func TestAgent_ReportsClusterAndOutage(t *testing.T) {
	tc := newTestCluster(t, 1)
	server := tc.startServer(1)
	agent := tc.startAgent()
	agent.expect(t, exitOK, "bootstrapped", "cluster", "bootstrap", "web1")
	agent.expect(t, exitOK, "", "kv", "set", "key", "value")
	agent.expect(t, exitOK, `(?s)agent php1: ready\n.*scope +cluster\n.*values +1\n`, "status")
	agent.awaitOutput(t, `(?s)Scope: cluster\n.*default: Values +1 .*\nweb1 +zone1 +\S+ +member +healthy .*Agents: 1\n`, "top")

	server.app.Stop()
	agent.awaitOutput(t, "32 of 32 groups leaderless", "status")
	agent.expect(t, exitOK, `(?s)agent php1: not ready: no server is reachable.*\nerror .*lost its quorum`, "status")
	agent.expect(t, exitOK, `! the memory usage is unknown`, "top")
	agent.expect(t, exitOK, "safe to stop", "cluster", "safe-to-stop")
	agent.expect(t, exitUnreachable, "no server is reachable", "members")
	agent.expect(t, exitUnreachable, "no server is reachable", "cluster", "accept-data-loss")
	agent.expect(t, exitUnreachable, "lost its quorum", "kv", "get", "key")
	agent.expect(t, exitRefused, "restore its quorum first", "cluster", "add", "web2")
	agent.expect(t, exitFalse, `(?s)\n31 +incomplete.*the replicas of 0 of 32 groups are equal`, "cluster", "verify")
}

// readSecrets returns the secrets in a file and checks that its comment was preserved.
func readSecrets(t *testing.T, path string) []string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	head, secrets, _ := strings.Cut(string(b), "\n")
	if head != "# a comment" {
		t.Errorf("comment was not preserved; first line: %s", head)
	}
	return strings.Fields(secrets)
}

func TestRotateSecret(t *testing.T) {
	node := startSingleNode(t)
	before, err := os.Stat(node.secret)
	if err != nil {
		t.Fatal(err)
	}
	old := readSecrets(t, node.secret)[0]
	step := func(name string) (string, []string) {
		t.Helper()
		code, out, errOut := runCLI("cluster", "rotate-secret", name, node.secret, "--socket", node.socket)
		if code != exitOK {
			t.Fatalf("%s: %d %s", name, code, errOut)
		}
		return out, readSecrets(t, node.secret)
	}
	assertFails(t, exitFailed, "run the add step first", "cluster", "rotate-secret", "use", node.secret, "--socket", node.socket)
	assertFails(t, exitFailed, "expected two secrets", "cluster", "rotate-secret", "drop", node.secret, "--socket", node.socket)
	assertFails(t, exitUsage, "unknown step", "cluster", "rotate-secret", "twist", node.secret, "--socket", node.socket)
	out, secrets := step("add")
	if len(secrets) != 2 || secrets[0] != old || secrets[1] == old {
		t.Errorf("after add there are %d secrets, the old one first: %t", len(secrets), secrets[0] == old)
	}
	fingerprints := strings.Fields(strings.TrimPrefix(out, "secrets in use: "))
	if len(fingerprints) != 2 || strings.Contains(out, secrets[1]) {
		t.Errorf("add printed %q", out)
	}
	assertFails(t, exitFailed, "finish the previous rotation", "cluster", "rotate-secret", "add", node.secret, "--socket", node.socket)
	next := secrets[1]
	if out, secrets = step("use"); len(secrets) != 2 || secrets[0] != next || secrets[1] != old || out != fmt.Sprintf("secrets in use: %s %s\n", fingerprints[1], fingerprints[0]) {
		t.Errorf("use printed %q", out)
	}
	if out, secrets = step("drop"); len(secrets) != 1 || secrets[0] != next || out != "secrets in use: "+fingerprints[1]+"\n" {
		t.Errorf("drop printed %q", out)
	}
	after, err := os.Stat(node.secret)
	if err != nil || after.Mode() != before.Mode() || after.Sys().(*syscall.Stat_t).Uid != before.Sys().(*syscall.Stat_t).Uid {
		t.Errorf("mode or owner changed: got mode %v, want %v: %v", after.Mode(), before.Mode(), err)
	}
}

func TestRotateSecret_RollsBackOnFailure(t *testing.T) {
	node := startSingleNode(t)
	other := node.secret + ".other" // a file that the daemon does not use
	if err := os.WriteFile(other, []byte(transport.NewSecret()), 0o600); err != nil {
		t.Fatal(err)
	}
	before, _ := os.ReadFile(other)
	assertFails(t, exitUnreachable, other+" is unchanged", "cluster", "rotate-secret", "add", other, "--socket", node.socket+".none")
	assertFails(t, exitFailed, "not the daemon's cluster.secret_file", "cluster", "rotate-secret", "add", other, "--socket", node.socket)
	if err := os.Chmod(node.secret, 0o644); err != nil {
		t.Fatal(err)
	}
	assertFails(t, exitRefused, other+" is unchanged", "cluster", "rotate-secret", "add", other, "--socket", node.socket)
	if after, _ := os.ReadFile(other); !bytes.Equal(before, after) {
		t.Error("the file was not rolled back")
	}
	leftovers, err := filepath.Glob(other + ".*")
	if err != nil || len(leftovers) > 0 {
		t.Errorf("leaked temporary files: %v %v", leftovers, err)
	}
}

func signalSelf(t *testing.T, s syscall.Signal) {
	t.Helper()
	if err := syscall.Kill(os.Getpid(), s); err != nil {
		t.Fatal(err)
	}
}
