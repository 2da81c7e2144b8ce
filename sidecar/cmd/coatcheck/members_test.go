package main

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/app"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
)

// singleNode is a running one-node cluster.
type singleNode struct{ socket, secret string }

func startSingleNode(t *testing.T) *singleNode {
	t.Helper()
	dir := t.TempDir()
	node := &singleNode{filepath.Join(dir, "s"), filepath.Join(dir, "secret")}
	if err := os.WriteFile(node.secret, []byte("# a comment\n"+transport.NewSecret()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg := config.Default()
	cfg.Socket = node.socket
	cfg.Data = filepath.Join(dir, "data")
	cfg.Cluster.BootstrapExpect = 1
	cfg.Cluster.ClusterID = "shop"
	cfg.Cluster.Name = "web1"
	cfg.Cluster.SecretFile = node.secret
	cfg.Cluster.Bind = config.Addr{Network: "tcp", Address: "127.0.0.1:0"}
	cfg.Cluster.Advertise = cfg.Cluster.Bind
	cfg.Cluster.PeerBind = cfg.Cluster.Bind
	a, err := app.Start(cfg, "test", newLogger(&bytes.Buffer{}, cfg))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(a.Stop)
	eventually(t, "the node is ready", func() bool {
		_, out, _ := runCLI("members", "--socket", node.socket)
		return strings.Contains(out, ": ready\n")
	})
	return node
}

// eventually waits for a condition.
func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(20 * time.Second); !condition(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

func TestMembers(t *testing.T) {
	node := startSingleNode(t)
	code, out, errOut := runCLI("members", "--socket", node.socket)
	if code != exitOK || !strings.HasPrefix(out, "NAME  ID  ") || !strings.Contains(out, "\nweb1  ") || !strings.Contains(out, " of cluster shop: ready") {
		t.Errorf("members: %d %s%s", code, out, errOut)
	}
	if !regexp.MustCompile(`(?m)^web1 .* 32 +32 +0$`).MatchString(out) {
		t.Errorf("want 32 groups led, 32 voting and 0 lagging replicas:\n%s", out)
	}
	if code, out, _ = runCLI("members", "--json", "--socket", node.socket); code != exitOK || !strings.Contains(out, `"cluster":"shop"`) || !strings.Contains(out, `"leader_groups":32`) {
		t.Errorf("members --json: %d %s", code, out)
	}
	if _, out, _ = runCLI("status", "--socket", node.socket); !strings.Contains(out, "shop: 1 members, 1 alive; web1 leads 32 of 32 groups: ready") ||
		!strings.Contains(out, "local replicas") {
		t.Errorf("status: %s", out)
	}
}

func TestCluster_InvalidMembershipChanges(t *testing.T) {
	node := startSingleNode(t)
	assertFails(t, exitRefused, "no other node", "cluster", "leave", "--socket", node.socket)
	assertFails(t, exitRefused, "unknown member ID", "cluster", "forget", "0123456789abcdef", "--socket", node.socket)
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	closed.Close()
	assertFails(t, exitUnreachable, "join "+closed.Addr().String(), "cluster", "join", closed.Addr().String(), "--socket", node.socket)
	if code, out, errOut := runCLI("cluster", "join", "--json", "--socket", node.socket); code != exitOK || out != "{\"done\":true}\n" {
		t.Errorf("join: %d %s%s", code, out, errOut)
	}
	assertFails(t, exitUsage, "accepts 1 arg", "cluster", "forget", "--socket", node.socket)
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
