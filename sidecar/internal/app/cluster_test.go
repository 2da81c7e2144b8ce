package app

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// testCluster is an in-process three-node cluster. Each node has a unique loopback address to avoid
// port conflicts.
type testCluster struct {
	t    *testing.T
	cfgs [3]config.Config
	apps [3]*App
}

// clusterCount gives each test cluster its own subnet.
var clusterCount atomic.Int32

// newTestCluster configures three nodes without starting them.
func newTestCluster(t *testing.T, persistent bool) *testCluster {
	t.Helper()
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte(transport.NewSecret()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	tc := &testCluster{t: t}
	var join []string
	network := fmt.Sprintf("127.%d.%d", 1+os.Getpid()%60, clusterCount.Add(1)%250)
	for i := range tc.cfgs {
		host := fmt.Sprintf("%s.%d", network, i+1)
		cfg := testConfig(t.TempDir())
		if persistent {
			cfg.Data = filepath.Join(filepath.Dir(cfg.Socket), "data")
		}
		gossip := host + ":7946"
		join = append(join, gossip)
		cfg.Cluster.ClusterID = "test-cluster"
		cfg.Cluster.Name = fmt.Sprintf("node%d", i+1)
		cfg.Cluster.Bind = config.Addr{Network: "tcp", Address: gossip}
		cfg.Cluster.Advertise = cfg.Cluster.Bind
		cfg.Cluster.PeerBind = config.Addr{Network: "tcp", Address: host + ":7947"}
		cfg.Cluster.BootstrapExpect = 3
		cfg.Cluster.SecretFile = secret
		tc.cfgs[i] = cfg
	}
	for i := range tc.cfgs {
		tc.cfgs[i].Cluster.Join = join
	}
	return tc
}

// startAll starts every node and waits until each leads some groups.
func (tc *testCluster) startAll() {
	tc.t.Helper()
	for i := range tc.cfgs {
		tc.start(i)
	}
	tc.awaitLeaders(3)
}

func (tc *testCluster) start(i int) {
	tc.t.Helper()
	tc.apps[i] = startApp(tc.t, tc.cfgs[i])
}

// awaitLeaders waits until all running nodes are ready and leadership is spread over n nodes.
func (tc *testCluster) awaitLeaders(n int) {
	tc.t.Helper()
	waitFor(tc.t, fmt.Sprintf("%d nodes lead all groups", n), func() bool {
		for _, a := range tc.apps {
			if a == nil {
				continue
			}
			leaders := 0
			for _, h := range a.node.engine.Status().Nodes {
				if h.Leaders > 0 {
					leaders++
				}
			}
			if leaders != n || a.ready() != nil {
				return false
			}
		}
		return true
	})
}

// crash disconnects a node without transferring leadership.
func (tc *testCluster) crash(i int) {
	tc.apps[i].node.stopTicker()
	tc.apps[i].node.peers.Close()
}

// stop shuts a node down gracefully.
func (tc *testCluster) stop(i int) {
	tc.t.Helper()
	tc.apps[i].Stop()
	tc.apps[i] = nil
}

// assertValueOnAllNodes reads key0, key1 and so on through every running node.
func (tc *testCluster) assertValueOnAllNodes(keys int, value string) {
	tc.t.Helper()
	for i, a := range tc.apps {
		if a == nil {
			continue
		}
		c := dial(tc.t, tc.cfgs[i])
		for k := range keys {
			if got := mustCall(tc.t, c, "kv.get", "key", fmt.Sprint("key", k)); fmt.Sprintf("%s", got) != value {
				tc.t.Errorf("node %d: key%d = %v, want %s", i+1, k, got, value)
			}
		}
	}
}

// forEachStorageMode runs test against an in-memory and a persistent cluster.
func forEachStorageMode(t *testing.T, test func(t *testing.T, tc *testCluster)) {
	t.Parallel()
	for name, persistent := range map[string]bool{"memory": false, "data": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newTestCluster(t, persistent))
		})
	}
}

// workload is a background client that runs until it is stopped or fails.
type workload struct {
	done     chan struct{}
	stop     atomic.Bool
	requests atomic.Int64
	err      error // read after done
}

// startWorkload sends session and KV requests through node i, spread over many groups.
func (tc *testCluster) startWorkload(i int) *workload {
	w := &workload{done: make(chan struct{})}
	c := dial(tc.t, tc.cfgs[i])
	go func() {
		defer close(w.done)
		for n := 0; !w.stop.Load() && w.err == nil; n++ {
			w.err = tc.simulateRequest(c, n)
			w.requests.Add(1)
		}
	}()
	return w
}

// simulateRequest mimics a PHP request: it increments a locked session counter and a KV counter.
func (tc *testCluster) simulateRequest(c *client.Client, n int) error {
	id, token := fmt.Sprint("visitor", n%20), fmt.Sprint("token", n)
	r, err := c.Call(tc.t.Context(), "session.open", wire.Pairs{{Key: "id", Value: id}, {Key: "token", Value: token}, {Key: "wait_ms", Value: 30_000}})
	if err != nil {
		return fmt.Errorf("request %d: open: %w", n, err)
	}
	opened := r.(map[string]any)
	if got, want := fmt.Sprintf("%s", opened["data"]), strings.Repeat("x", n/20); got != want {
		return fmt.Errorf("request %d: %s: want %d visits, got %d", n, id, len(want), len(got))
	}
	r, err = c.Call(tc.t.Context(), "session.commit", wire.Pairs{
		{Key: "id", Value: id},
		{Key: "token", Value: token},
		{Key: "fencing_token", Value: opened["fencing_token"]},
		{Key: "data", Value: strings.Repeat("x", n/20+1)},
		{Key: "ttl_ms", Value: 600_000},
		{Key: "release", Value: true},
	})
	if err != nil {
		return fmt.Errorf("request %d: commit: %w", n, err)
	}
	if stored := r.(map[string]any)["stored"]; stored != true {
		return fmt.Errorf("request %d: commit: stored = %v", n, stored)
	}
	if _, err := c.Call(tc.t.Context(), "kv.incr_by", wire.Pairs{{Key: "key", Value: fmt.Sprint("n", n%50)}}); err != nil {
		return fmt.Errorf("request %d: incr_by: %w", n, err)
	}
	return nil
}

// awaitProgress waits for that many more requests to succeed.
func (w *workload) awaitProgress(t *testing.T, requests int64) {
	t.Helper()
	want := w.requests.Load() + requests
	waitFor(t, "the workload makes progress", func() bool {
		select {
		case <-w.done:
			t.Fatalf("workload failed: %v", w.err)
		default:
		}
		return w.requests.Load() >= want
	})
}

// finish stops the workload and reports its error.
func (w *workload) finish(t *testing.T) {
	t.Helper()
	w.stop.Store(true)
	<-w.done
	if w.err != nil {
		t.Errorf("workload failed: %v", w.err)
	}
}

func TestCluster_WritesAreVisibleOnAllNodes(t *testing.T) {
	forEachStorageMode(t, func(t *testing.T, tc *testCluster) {
		tc.startAll()
		c := dial(t, tc.cfgs[0])
		for k := range 64 {
			mustCall(t, c, "kv.set", "key", fmt.Sprint("key", k), "value", "v")
		}
		mustCall(t, c, "session.commit", "id", "abc", "data", "kept", "ttl_ms", 60_000)
		tc.assertValueOnAllNodes(64, "v")
		mustCall(t, dial(t, tc.cfgs[1]), "lock.acquire", "name", "l", "token", "t")
		_, err := dial(t, tc.cfgs[2]).Call(t.Context(), "lock.acquire", wire.Pairs{{Key: "name", Value: "l"}, {Key: "token", Value: "u"}})
		if e, ok := errors.AsType[*wire.Error](err); !ok || e.Code != wire.Busy {
			t.Errorf("acquiring a lock held through another node = %v, want Busy", err)
		}
		if s := mustCall(t, dial(t, tc.cfgs[2]), "session.open", "id", "abc").(map[string]any); fmt.Sprintf("%s", s["data"]) != "kept" {
			t.Errorf("session read through another node = %v, want the committed data", s)
		}
	})
}

// A stopping node transfers leadership first, so clients of other nodes see no errors and retain
// their locks.
func TestCluster_GracefulRestartIsTransparent(t *testing.T) {
	forEachStorageMode(t, func(t *testing.T, tc *testCluster) {
		tc.startAll()
		holder := dial(t, tc.cfgs[1])
		held := mustCall(t, holder, "lock.acquire", "name", "l", "token", "t", "lease_ms", 600_000)
		w := tc.startWorkload(0)
		w.awaitProgress(t, 50)
		tc.stop(2)
		w.awaitProgress(t, 50)
		tc.awaitLeaders(2)
		tc.start(2)
		tc.awaitLeaders(3)
		w.awaitProgress(t, 50)
		w.finish(t)
		again := mustCall(t, holder, "lock.acquire", "name", "l", "token", "t", "lease_ms", 600_000)
		if fmt.Sprint(again) == "" || fmt.Sprint(again.(map[string]any)["fencing_token"]) != fmt.Sprint(held.(map[string]any)["fencing_token"]) {
			t.Errorf("fencing token changed: before %v, after %v", held, again)
		}
	})
}

// Session labels and handles must survive a leader change.
func TestCluster_RevokesSessionsAfterFailover(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, false)
	tc.startAll()
	const n = 40
	c := dial(t, tc.cfgs[0])
	for i := range n {
		mustCall(t, c, "session.commit", "id", fmt.Sprint("login", i), "data", "x", "ttl_ms", 600_000, "label", "user:42")
	}
	tc.stop(0)
	tc.awaitLeaders(2)
	c = dial(t, tc.cfgs[1])
	if got := mustCall(t, c, "server.sessions", "label", "user:42"); len(got.([]any)) != n {
		t.Errorf("the user has %d sessions, want %d", len(got.([]any)), n)
	}
	holder := dial(t, tc.cfgs[2])
	for i := range n / 2 {
		id := fmt.Sprint("login", i)
		handle := string(command.HandleOf(id))
		mustCall(t, holder, "session.open", "id", id, "token", "t")
		if mustCall(t, c, "session.force_release", "handle", handle) != true {
			t.Errorf("session %s was not released by its handle", id)
		}
		if revoked := mustCall(t, c, "session.end", "handle", handle); revoked != int64(1) {
			t.Errorf("revoking %s by handle affected %v sessions, want 1", id, revoked)
		}
	}
	if revoked := mustCall(t, c, "session.end", "label", "user:42"); fmt.Sprint(revoked) != fmt.Sprint(n/2) {
		t.Errorf("revoked %v sessions, want %d", revoked, n/2)
	}
	if remaining := mustCall(t, dial(t, tc.cfgs[2]), "server.sessions"); len(remaining.([]any)) != 0 {
		t.Errorf("remaining sessions = %v, want none", remaining)
	}
}

// A node that has left forwards its clients' requests to the leaders, and can rejoin.
func TestCluster_ForwardsRequestsAfterLeave(t *testing.T) {
	forEachStorageMode(t, func(t *testing.T, tc *testCluster) {
		tc.startAll()
		w := tc.startWorkload(2) // on the node that will leave
		w.awaitProgress(t, 50)
		operator := dial(t, tc.cfgs[2])
		mustCall(t, operator, "cluster.leave")
		tc.awaitLeaders(1) // in a two-node cluster, one node leads every group
		w.awaitProgress(t, 50)
		waitFor(t, "the departed node reports ready", func() bool {
			m := mustCall(t, operator, "cluster.members").(map[string]any)
			code, _ := adminGet(t, tc.cfgs[2], "/readyz")
			return m["leaving"] == true && m["ready"] == true && len(m["members"].([]any)) == 3 && code == 200
		})
		mustCall(t, operator, "cluster.leave") // idempotent
		mustCall(t, operator, "cluster.join", "address", tc.cfgs[0].Cluster.Bind.Address)
		tc.awaitLeaders(3)
		w.awaitProgress(t, 50)
		w.finish(t)
	})
}

func TestStart_ClusterRequiresJournalValues(t *testing.T) {
	t.Parallel()
	cfg := newTestCluster(t, true).cfgs[0]
	cfg.Journal.Values = false
	a, err := Start(cfg, "test", slog.New(slog.DiscardHandler))
	if err == nil {
		a.Stop()
	}
	if err == nil || !strings.Contains(err.Error(), "journal.values") {
		t.Errorf("Start() = %v, want an error that names journal.values", err)
	}
	for _, address := range []config.Addr{cfg.Cluster.Bind, cfg.Cluster.PeerBind} {
		listener, err := net.Listen(address.Network, address.Address)
		if err != nil {
			t.Fatalf("failed start leaked a cluster listener: %v", err)
		}
		listener.Close()
	}
}

func TestCluster_NotReadyWithoutQuorum(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, true)
	tc.start(0)
	awaitNotReady := func() {
		t.Helper()
		waitFor(t, "/readyz reports leaderless groups", func() bool {
			code, body := adminGet(t, tc.cfgs[0], "/readyz")
			return code == 503 && strings.Contains(body, "have no leader")
		})
	}
	awaitNotReady()
	_, err := dial(t, tc.cfgs[0]).Call(t.Context(), "kv.get", wire.Pairs{{Key: "key", Value: "k"}})
	if e, ok := errors.AsType[*wire.Error](err); !ok || e.Code != wire.Unavailable {
		t.Errorf("kv.get without quorum = %v, want Unavailable", err)
	}
	tc.start(1)
	tc.start(2)
	tc.awaitLeaders(3)
	c := dial(t, tc.cfgs[0])
	mustCall(t, c, "session.commit", "id", "abc", "data", "kept", "ttl_ms", 600_000)
	waitFor(t, "the session is replicated locally", func() bool { // this node may lag the quorum
		return fmt.Sprint(mustCall(t, c, "server.status").(map[string]any)["sessions"]) == "1"
	})
	ids := []string{tc.apps[1].node.peers.Self().Node, tc.apps[2].node.peers.Self().Node}
	awaitRefusal(t, c, "alive", "cluster.forget", "id", ids[0])
	awaitRefusal(t, c, "unknown_member", "cluster.forget", "id", "0123456789abcd00")
	tc.crash(1)
	tc.crash(2)
	awaitNotReady()
	awaitRefusal(t, c, "no_quorum", "cluster.forget", "id", ids[0])
	tc.stop(0)
	tc.start(0)
	awaitNotReady()
	for _, id := range ids {
		waitFor(t, "the dead member is forcibly removed", func() bool {
			_, err := dial(t, tc.cfgs[0]).Call(t.Context(), "cluster.forget", wire.Pairs{{Key: "id", Value: id}, {Key: "force", Value: true}})
			return err == nil
		})
	}
	waitFor(t, "removed members leave the address book", func() bool { return len(tc.apps[0].node.peers.Members()) == 1 })
	waitFor(t, "the remaining node is ready", func() bool { return tc.apps[0].ready() == nil })
	if s := mustCall(t, dial(t, tc.cfgs[0]), "session.open", "id", "abc").(map[string]any); fmt.Sprintf("%s", s["data"]) != "kept" {
		t.Errorf("session after recovery = %v, want its data preserved", s)
	}
}

// guideConfigPattern matches the example configuration in docs/guides/cluster.md.
var guideConfigPattern = regexp.MustCompile(`(?m)^    \[cluster\]\n(?:    .+\n)+`)

// The example is used verbatim, except for the addresses and the secret's path.
func TestCluster_DocumentedConfigWorks(t *testing.T) {
	t.Parallel()
	guide, err := os.ReadFile("../../../docs/guides/cluster.md")
	if err != nil {
		t.Fatal(err)
	}
	block := guideConfigPattern.FindString(string(guide))
	if lines := strings.Count(block, "\n"); lines == 0 || lines > 10 {
		t.Fatalf("example in docs/guides/cluster.md has %d lines, want 1 to 10", lines)
	}
	tc := newTestCluster(t, true)
	original := tc.cfgs
	for i := range tc.cfgs {
		text := block
		for n, cfg := range original {
			from := fmt.Sprintf("10.0.0.%d", n+1)
			if n == 0 { // outside the join list, the first address stands for the local node
				host, join, _ := strings.Cut(text, "join =")
				host = strings.ReplaceAll(host, from+":7946", original[i].Cluster.Bind.Address)
				text = strings.ReplaceAll(host, from+":7947", original[i].Cluster.PeerBind.Address) + "join =" + join
			}
			text = strings.ReplaceAll(text, from+":7946", cfg.Cluster.Bind.Address)
		}
		text = strings.ReplaceAll(text, "/etc/coatcheck/cluster.secret", original[i].Cluster.SecretFile)
		file := filepath.Join(filepath.Dir(original[i].Socket), "coatcheck.toml")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		cfg, warnings, err := config.Load(file, nil, map[string]string{"socket": original[i].Socket, "data": original[i].Data})
		if err != nil || len(warnings) > 0 {
			t.Fatalf("%v %v\n%s", err, warnings, text)
		}
		tc.cfgs[i] = cfg
	}
	tc.startAll()
	mustCall(t, dial(t, tc.cfgs[0]), "kv.set", "key", "key0", "value", "v")
	tc.assertValueOnAllNodes(1, "v")
}

// awaitRefusal polls until method is refused with reason, since failure detection is asynchronous.
func awaitRefusal(t *testing.T, c *client.Client, reason, method string, params ...any) {
	t.Helper()
	waitFor(t, fmt.Sprintf("%s %v is refused as %s", method, params, reason), func() bool {
		_, err := c.Call(t.Context(), method, pairs(params))
		e, ok := errors.AsType[*wire.Error](err)
		return ok && e.Code == wire.Refused && len(e.Details) > 0 && e.Details[0].Value == reason
	})
}

func TestCluster_ReportsMembersAndStatus(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, false)
	tc.startAll()
	waitFor(t, "/v1/members lists three healthy nodes", func() bool {
		code, body := adminGet(t, tc.cfgs[0], "/v1/members")
		var m struct {
			Cluster, Node string
			Ready         bool
			Members       []struct {
				ID, Name, Address string
				Alive, Eligible   bool
				LeaderGroups      int  `json:"leader_groups"`
				VoterGroups       int  `json:"voter_groups"`
				LaggingGroups     int  `json:"lagging_groups"`
				LastContactMS     *int `json:"last_contact_ms"`
			}
		}
		if err := json.Unmarshal([]byte(body), &m); code != 200 || err != nil {
			t.Fatalf("/v1/members: %d %v %s", code, err, body)
		}
		leads := 0
		for _, h := range m.Members {
			leads += h.LeaderGroups
			if !h.Alive || !h.Eligible || h.LastContactMS == nil || h.LeaderGroups == 0 || h.VoterGroups != 32 || h.LaggingGroups > 0 || !strings.HasPrefix(h.Name, "node") || h.Address == "" {
				return false
			}
		}
		return m.Cluster == "test-cluster" && m.Ready && len(m.Members) == 3 && leads == 32
	})
	_, body := adminGet(t, tc.cfgs[0], "/v1/status")
	for _, want := range []string{`"scope":"local replicas"`, `"cluster":{"id":"test-cluster"`, `"members":3,"alive":3,"leader_groups":`} {
		if !strings.Contains(body, want) {
			t.Errorf("/v1/status does not contain %s: %s", want, body)
		}
	}
}

func TestStop_TransfersLeadershipBeforeClosingSockets(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, true)
	tc.cfgs[0].RESP = config.Addr{Network: "unix", Address: filepath.Join(filepath.Dir(tc.cfgs[0].Socket), "resp")}
	tc.start(0)
	assertStopOrder(t, tc.apps[0], []stopOrder{
		{"leadership", "sockets", "clients are served during leadership transfer"},
		{"leadership", "resp", "Redis clients are served during leadership transfer"},
		{"sockets", "cluster", "final commits must be forwarded to the leaders"},
		{"cluster", "journal", "replicated entries must be journaled"},
	})
}

func TestCluster_RotatesSecrets(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, true)
	tc.startAll()
	file := tc.cfgs[0].Cluster.SecretFile // shared by all nodes
	w := tc.startWorkload(0)
	old, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	next := transport.NewSecret() + "\n"
	for _, text := range []string{string(old) + next, next + string(old), next} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		for i := range tc.cfgs {
			secrets := mustCall(t, dial(t, tc.cfgs[i]), "cluster.reload").(map[string]any)["secrets"].([]any)
			if want := strings.Count(text, "\n"); len(secrets) != want {
				t.Errorf("%d secrets are in use, want %d", len(secrets), want)
			}
		}
	}
	if err := os.WriteFile(file, []byte("short\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	awaitRefusal(t, dial(t, tc.cfgs[0]), "invalid_config", "cluster.reload")
	tc.apps[0].Reload() // the SIGHUP path only logs the error
	w.stop.Store(true)
	<-w.done
	if e, ok := errors.AsType[*wire.Error](w.err); w.err != nil && (!ok || e.Code != wire.Unreachable) {
		t.Errorf("workload error = %v, want nil or Unreachable while peers reconnect", w.err)
	}
	tc.awaitLeaders(3)
}
