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
)

const testSecret = "correct horse battery staple"

// patience is the time limit for a condition to become true.
const patience = time.Minute

// until waits until a condition is true. see describes the last state for the failure message.
func until(t testing.TB, what string, condition func() bool, see func() string) {
	t.Helper()
	deadline := time.NewTimer(patience)
	defer deadline.Stop()
	look := time.NewTicker(2 * time.Millisecond)
	defer look.Stop()
	for !condition() {
		select {
		case <-deadline.C:
			t.Fatalf("%s: not within %s; last seen: %s", what, patience, see())
		case <-look.C:
		}
	}
}

// brisk makes gossip travel fast. The time to notice a dead host is that of a LAN, because the
// machine may be busy.
func brisk(c *memberlist.Config) {
	c.GossipInterval, c.PushPullInterval = 20*time.Millisecond, 2*time.Second
}

// hasty makes gossip notice a dead host within seconds.
func hasty(c *Config) {
	c.tune = func(c *memberlist.Config) {
		brisk(c)
		c.ProbeInterval, c.ProbeTimeout, c.SuspicionMult = 400*time.Millisecond, 300*time.Millisecond, 1
	}
}

// logbook records log lines.
type logbook struct {
	mu    sync.Mutex
	lines []string
}

func (l *logbook) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, string(b))
	return len(b), nil
}

func (l *logbook) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Join(l.lines, "")
}

func (l *logbook) has(parts ...string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.lines, func(line string) bool {
		return !slices.ContainsFunc(parts, func(p string) bool { return !strings.Contains(line, p) })
	})
}

// testConfig returns the configuration of the nth host, 127.0.0.n.
func testConfig(t testing.TB, n int) (Config, *logbook) {
	book := &logbook{}
	ip := fmt.Sprintf("127.0.0.%d:0", n)
	return Config{
		ID: "test", Name: fmt.Sprintf("web%d", n), Bind: ip, Advertise: ip, PeerBind: ip,
		SecretFile: secretFile(t, testSecret), MaxFrame: 32 << 20,
		Log:  slog.New(slog.NewTextHandler(book, &slog.HandlerOptions{Level: slog.LevelDebug})),
		tune: brisk,
	}, book
}

// begin starts a host that stops when the test ends.
func begin(t testing.TB, cfg Config) *Cluster {
	t.Helper()
	c, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// gather starts n hosts of one cluster and waits until all are connected.
func gather(t *testing.T, n int, change ...func(*Config)) []*Cluster {
	t.Helper()
	var all []*Cluster
	for i := range n {
		cfg, _ := testConfig(t, i+1)
		if i > 0 {
			cfg.Join = []string{all[0].self.Gossip}
		}
		for _, f := range change {
			f(&cfg)
		}
		all = append(all, begin(t, cfg))
	}
	meshed(t, all...)
	return all
}

// meshed waits until all hosts are connected.
func meshed(t *testing.T, all ...*Cluster) {
	t.Helper()
	for _, c := range all {
		until(t, c.Self().Name+" has all others", func() bool {
			for _, o := range all {
				if o == c {
					continue
				}
				if co := c.connTo(o.self.ID); co == nil || co.ctx.Err() != nil {
					return false
				}
			}
			return true
		}, func() string { return fmt.Sprint(c.Hosts()) })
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

// withID gives a host a data directory with a node id, which decides whether it dials.
func withID(t *testing.T, cfg *Config, id uint64) {
	t.Helper()
	cfg.Dir = t.TempDir()
	if err := disk(cfg.Dir).write(nodeFile, fmt.Appendf(nil, "%016x\n", id)); err != nil {
		t.Fatal(err)
	}
}

// memberOf returns a member as c sees it.
func memberOf(c *Cluster, id uint64) (Host, bool) {
	all := c.Hosts()
	i := slices.IndexFunc(all, func(m Host) bool { return m.ID == id })
	if i < 0 {
		return Host{}, false
	}
	return all[i], true
}

// serving is a Handler that answers questions.
type serving func(ctx context.Context, from uint64, body []byte) ([]byte, error)

func (f serving) Serve(ctx context.Context, from uint64, body []byte, reply func([]byte, error)) {
	go func() { reply(f(ctx, from, body)) }()
}

func (serving) Receive(uint64, []byte) {}

func echo(_ context.Context, _ uint64, body []byte) ([]byte, error) { return body, nil }

func TestThreeHostsFindEachOtherAndAnswer(t *testing.T) {
	dir := authority(t)
	for what, change := range map[string]func(*Config){
		"with a secret":     func(*Config) {},
		"with certificates": func(c *Config) { certify(t, c, dir, c.ID) },
	} {
		t.Run(what, func(t *testing.T) {
			all := gather(t, 3, change)
			for _, c := range all {
				c.Handle(serving(func(_ context.Context, from uint64, body []byte) ([]byte, error) {
					return fmt.Appendf(nil, "%016x to %s: %s", from, c.Self().Name, body), nil
				}))
			}
			for _, from := range all {
				members := from.Hosts()
				if len(members) != 3 || !slices.IsSortedFunc(members, func(a, b Host) int { return cmp.Compare(a.ID, b.ID) }) {
					t.Errorf("the members are %v", members)
				}
				for _, to := range all {
					if from == to {
						continue
					}
					got, err := from.Call(t.Context(), to.Self().ID, []byte("well?"))
					if want := from.Self().Node + " to " + to.Self().Name + ": well?"; err != nil || string(got) != want {
						t.Errorf("got %q, %v; want %q", got, err, want)
					}
				}
			}
		})
	}
}

func TestQuestionsBeforeHandleAreNotSent(t *testing.T) {
	all := gather(t, 2)
	if _, err := all[0].Call(t.Context(), all[1].Self().ID, nil); !errors.Is(err, ErrNotSent) {
		t.Errorf("got %v", err)
	}
	if _, err := all[0].Call(t.Context(), uint64(256), nil); !errors.Is(err, ErrNotSent) || !strings.Contains(err.Error(), "no connection") {
		t.Errorf("a stranger: %v", err)
	}
}
