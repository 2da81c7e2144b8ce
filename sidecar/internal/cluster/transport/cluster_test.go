package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
)

const testSecret = "correct horse battery staple"

// testTimeout is generous so that tests pass on a heavily loaded machine.
const testTimeout = time.Minute

// eventually polls condition until it holds. describe supplies the state to report on timeout.
func eventually(t testing.TB, description string, condition func() bool, describe func() string) {
	t.Helper()
	deadline := time.NewTimer(testTimeout)
	defer deadline.Stop()
	ticker := time.NewTicker(2 * time.Millisecond)
	defer ticker.Stop()
	for !condition() {
		select {
		case <-deadline.C:
			t.Fatalf("waiting for %s: timed out after %s; last state: %s", description, testTimeout, describe())
		case <-ticker.C:
		}
	}
}

// fastGossip speeds up dissemination. It keeps the default failure detection timing to avoid false
// positives under load.
func fastGossip(c *memberlist.Config) {
	c.GossipInterval = 20 * time.Millisecond
	c.PushPullInterval = 2 * time.Second
}

// logBuffer captures log lines. It is safe for concurrent use.
type logBuffer struct {
	mu    sync.Mutex
	lines []string
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, string(b))
	return len(b), nil
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Join(l.lines, "")
}

func (l *logBuffer) hasLine(substrings ...string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.lines, func(line string) bool {
		return !slices.ContainsFunc(substrings, func(p string) bool { return !strings.Contains(line, p) })
	})
}

// testConfig returns the configuration and captured log for a node on 127.0.0.n.
func testConfig(t testing.TB, n int) (Config, *logBuffer) {
	logs := &logBuffer{}
	ip := fmt.Sprintf("127.0.0.%d:0", n)
	return Config{
		ID: "test", Name: fmt.Sprintf("web%d", n), Bind: ip, Advertise: ip, PeerBind: ip,
		SecretFile: secretFile(t, testSecret), MaxFrame: 32 << 20,
		Log:        slog.New(slog.NewTextHandler(logs, &slog.HandlerOptions{Level: slog.LevelDebug})),
		tuneGossip: fastGossip,
	}, logs
}

// startNode starts a node and closes it during test cleanup.
func startNode(t testing.TB, cfg Config) *Cluster {
	t.Helper()
	c, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// startCluster starts n nodes and waits until they are fully connected.
func startCluster(t *testing.T, n int, configure ...func(*Config)) []*Cluster {
	t.Helper()
	var nodes []*Cluster
	for i := range n {
		cfg, _ := testConfig(t, i+1)
		if i > 0 {
			cfg.Join = []string{nodes[0].self.Gossip}
		}
		for _, f := range configure {
			f(&cfg)
		}
		nodes = append(nodes, startNode(t, cfg))
	}
	awaitFullMesh(t, nodes...)
	return nodes
}

// awaitFullMesh waits until every node is connected to every other node.
func awaitFullMesh(t *testing.T, nodes ...*Cluster) {
	t.Helper()
	for _, c := range nodes {
		eventually(t, c.Self().Name+" to connect to all peers", func() bool {
			for _, o := range nodes {
				if o == c {
					continue
				}
				if co := c.connTo(o.self.ID); co == nil || co.ctx.Err() != nil {
					return false
				}
			}
			return true
		}, func() string { return fmt.Sprint(c.Members()) })
	}
}

func secretFile(t testing.TB, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// namesByID returns n server names in the order of their IDs, to control which server dials.
func namesByID(n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprintf("web%d", i+1))
	}
	slices.SortFunc(names, func(a, b string) int { return cmp.Compare(membership.ServerID(a), membership.ServerID(b)) })
	return names
}

func targetOf(c *Cluster) target { return target{c.self.ID, c.self.Addr} }

// findMember returns c's view of a node.
func findMember(c *Cluster, id uint64) (Member, bool) {
	nodes := c.Members()
	i := slices.IndexFunc(nodes, func(m Member) bool { return m.ID == id })
	if i < 0 {
		return Member{}, false
	}
	return nodes[i], true
}

// requestFunc adapts a function to a Handler that serves each request in its own goroutine.
type requestFunc func(ctx context.Context, from uint64, body []byte) ([]byte, error)

func (f requestFunc) Serve(ctx context.Context, from uint64, body []byte, reply func([]byte, error)) {
	go func() { reply(f(ctx, from, body)) }()
}

func (f requestFunc) Batch(deliver func(Receiver)) { deliver(f) }
func (requestFunc) Receive(uint64, byte, []byte)   {}

func echo(_ context.Context, _ uint64, body []byte) ([]byte, error) { return body, nil }

func TestCluster_DiscoveryAndCalls(t *testing.T) {
	dir := newTestCA(t)
	for description, configure := range map[string]func(*Config){
		"with a secret":     func(*Config) {},
		"with certificates": func(c *Config) { configureCert(t, c, dir, c.ID) },
	} {
		t.Run(description, func(t *testing.T) {
			nodes := startCluster(t, 3, configure)
			for _, c := range nodes {
				c.Handle(requestFunc(func(_ context.Context, from uint64, body []byte) ([]byte, error) {
					return fmt.Appendf(nil, "%016x to %s: %s", from, c.Self().Name, body), nil
				}))
			}
			for _, from := range nodes {
				members := from.Members()
				if len(members) != 3 || !slices.IsSortedFunc(members, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) }) {
					t.Errorf("unexpected members: %v", members)
				}
				for _, to := range nodes {
					if from == to {
						continue
					}
					got, err := from.Call(t.Context(), to.Self().ID, []byte("ping"))
					if want := from.Self().Node + " to " + to.Self().Name + ": ping"; err != nil || string(got) != want {
						t.Errorf("got %q, %v; want %q", got, err, want)
					}
				}
			}
		})
	}
}

func TestCall_NotSentWithoutHandlerOrConnection(t *testing.T) {
	nodes := startCluster(t, 2)
	if _, err := nodes[0].Call(t.Context(), nodes[1].Self().ID, nil); !errors.Is(err, ErrNotSent) {
		t.Errorf("unexpected result: err = %v", err)
	}
	if _, err := nodes[0].Call(t.Context(), uint64(256), nil); !errors.Is(err, ErrNotSent) || !strings.Contains(err.Error(), "no connection") {
		t.Errorf("call to unknown node: got %v, want ErrNotSent", err)
	}
}
