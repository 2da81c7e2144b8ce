package main

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/app"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
)

// lonely is a daemon that is a cluster of one.
type lonely struct{ socket, secret string }

func newLonely(t *testing.T) *lonely {
	t.Helper()
	dir := t.TempDir()
	l := &lonely{filepath.Join(dir, "s"), filepath.Join(dir, "secret")}
	if err := os.WriteFile(l.secret, []byte("# of the shop\n"+transport.NewSecret()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg := config.Default()
	cfg.Socket, cfg.Data = l.socket, filepath.Join(dir, "data")
	cfg.Cluster.Expect, cfg.Cluster.ClusterID, cfg.Cluster.Name, cfg.Cluster.SecretFile = 1, "shop", "web1", l.secret
	cfg.Cluster.Bind = config.Addr{Network: "tcp", Address: "127.0.0.1:0"}
	cfg.Cluster.Advertise, cfg.Cluster.PeerBind = cfg.Cluster.Bind, cfg.Cluster.Bind
	a, err := app.Start(cfg, "test", newLog(&bytes.Buffer{}, cfg))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(a.Stop)
	eventually(t, "it decides", func() bool {
		_, out, _ := command("members", "--socket", l.socket)
		return strings.Contains(out, ": ready\n")
	})
	return l
}

// eventually waits for a condition.
func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(20 * time.Second); !condition(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("waited in vain: %s", what)
		}
	}
}

func TestMembers(t *testing.T) {
	l := newLonely(t)
	code, out, errOut := command("members", "--socket", l.socket)
	if code != exitOK || !strings.HasPrefix(out, "NAME  ID  ") || !strings.Contains(out, "\nweb1  ") || !strings.Contains(out, " of cluster shop: ready") {
		t.Errorf("members: %d %s%s", code, out, errOut)
	}
	if code, out, _ = command("members", "--json", "--socket", l.socket); code != exitOK || !strings.Contains(out, `"cluster":"shop"`) || !strings.Contains(out, `"leader_groups":32`) {
		t.Errorf("members --json: %d %s", code, out)
	}
	if _, out, _ = command("status", "--socket", l.socket); !strings.Contains(out, "shop: 1 members, 1 alive; web1 leads 32 of 32 groups: ready") ||
		!strings.Contains(out, "on this host, copies included") {
		t.Errorf("status: %s", out)
	}
}

func TestChangesOfAClusterThatCannotBe(t *testing.T) {
	l := newLonely(t)
	wants(t, exitRefused, "no other host", "cluster", "leave", "--socket", l.socket)
	wants(t, exitRefused, "no member has this id", "cluster", "forget", "0123456789abcdef", "--socket", l.socket)
	nobody, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	nobody.Close()
	wants(t, exitUnreachable, "join "+nobody.Addr().String(), "cluster", "join", nobody.Addr().String(), "--socket", l.socket)
	if code, out, errOut := command("cluster", "join", "--json", "--socket", l.socket); code != exitOK || out != "{\"done\":true}\n" {
		t.Errorf("join: %d %s%s", code, out, errOut)
	}
	wants(t, exitUsage, "accepts 1 arg", "cluster", "forget", "--socket", l.socket)
}

// secretsIn returns the secrets of a file.
func secretsIn(t *testing.T, path string) []string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	head, secrets, _ := strings.Cut(string(b), "\n")
	if head != "# of the shop" {
		t.Errorf("the comment is gone: %s", head)
	}
	return strings.Fields(secrets)
}

func TestTheSecretIsChangedStepByStep(t *testing.T) {
	l := newLonely(t)
	before, err := os.Stat(l.secret)
	if err != nil {
		t.Fatal(err)
	}
	old := secretsIn(t, l.secret)[0]
	step := func(name string) (string, []string) {
		t.Helper()
		code, out, errOut := command("cluster", "rotate-secret", name, l.secret, "--socket", l.socket)
		if code != exitOK {
			t.Fatalf("%s: %d %s", name, code, errOut)
		}
		return out, secretsIn(t, l.secret)
	}
	wants(t, exitFailed, "run the step add first", "cluster", "rotate-secret", "use", l.secret, "--socket", l.socket)
	wants(t, exitFailed, "must have two secrets", "cluster", "rotate-secret", "drop", l.secret, "--socket", l.socket)
	wants(t, exitUsage, "is not a step", "cluster", "rotate-secret", "twist", l.secret, "--socket", l.socket)
	said, now := step("add")
	if len(now) != 2 || now[0] != old || now[1] == old {
		t.Errorf("after add there are %d secrets, the old one first: %t", len(now), now[0] == old)
	}
	prints := strings.Fields(strings.TrimPrefix(said, "secrets in use: "))
	if len(prints) != 2 || strings.Contains(said, now[1]) {
		t.Errorf("add says %q", said)
	}
	wants(t, exitFailed, "finish the earlier change with drop", "cluster", "rotate-secret", "add", l.secret, "--socket", l.socket)
	next := now[1]
	if said, now = step("use"); len(now) != 2 || now[0] != next || now[1] != old || said != fmt.Sprintf("secrets in use: %s %s\n", prints[1], prints[0]) {
		t.Errorf("use says %q", said)
	}
	if said, now = step("drop"); len(now) != 1 || now[0] != next || said != "secrets in use: "+prints[1]+"\n" {
		t.Errorf("drop says %q", said)
	}
	after, err := os.Stat(l.secret)
	if err != nil || after.Mode() != before.Mode() || after.Sys().(*syscall.Stat_t).Uid != before.Sys().(*syscall.Stat_t).Uid {
		t.Errorf("the file is %v, was %v: %v", after.Mode(), before.Mode(), err)
	}
}

func TestAStepThatTheDaemonDoesNotTakeIsTakenBack(t *testing.T) {
	l := newLonely(t)
	other := l.secret + ".other" // not the daemon's: what it has read stays
	if err := os.WriteFile(other, []byte(transport.NewSecret()), 0o600); err != nil {
		t.Fatal(err)
	}
	before, _ := os.ReadFile(other)
	wants(t, exitUnreachable, other+" is unchanged", "cluster", "rotate-secret", "add", other, "--socket", l.socket+".none")
	wants(t, exitFailed, "the daemon has read another file", "cluster", "rotate-secret", "add", other, "--socket", l.socket)
	if err := os.Chmod(l.secret, 0o644); err != nil {
		t.Fatal(err)
	}
	wants(t, exitRefused, other+" is unchanged", "cluster", "rotate-secret", "add", other, "--socket", l.socket)
	if after, _ := os.ReadFile(other); !bytes.Equal(before, after) {
		t.Error("the file was changed all the same")
	}
	left, err := filepath.Glob(other + ".*")
	if err != nil || len(left) > 0 {
		t.Errorf("left behind: %v %v", left, err)
	}
}

// signalled sends this process a signal.
func signalled(t *testing.T, s syscall.Signal) {
	t.Helper()
	if err := syscall.Kill(os.Getpid(), s); err != nil {
		t.Fatal(err)
	}
}
