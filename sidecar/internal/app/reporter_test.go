package app

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/doctor"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// fetchDetails requests a complete report, as `coatcheck top` does.
func fetchDetails(t *testing.T, a *App) (o status.Report) {
	t.Helper()
	if err := dial(t, a.cfg).CallInto(t.Context(), "server.status", wire.Fields("members", true, "details", true), &o); err != nil {
		t.Fatal(err)
	}
	return o
}

// listProblems omits what depends on the test's configuration and disk.
func listProblems(report status.Report) []doctor.Finding {
	return slices.DeleteFunc(doctor.ListProblems(report), func(f doctor.Finding) bool { return f.Check == "disk" || f.Check == "cluster" })
}

func TestStatusDetails_ListsHoldersAndWaiters(t *testing.T) {
	cfg := testConfig(t.TempDir())
	checkDetailsListsHoldersAndWaiters(t, startApp(t, cfg), dial(t, cfg))
}

// An agent stores nothing, and shows the locks that are held through other nodes.
func TestStatusDetails_CoversClusterOnAgent(t *testing.T) {
	tc := newTestCluster(t)
	const memoryLimit = 30 << 20
	for i := range tc.cfgs {
		tc.cfgs[i].Memory.Limit = memoryLimit
	}
	agent := tc.addAgent()
	other := tc.addAgent()
	tc.startAll()
	a := tc.apps[agent]
	checkDetailsListsHoldersAndWaiters(t, a, dial(t, tc.cfgs[other]))

	var o status.Report
	waitFor(t, "both agents are counted", func() bool {
		o = fetchDetails(t, a)
		return o.Cluster.Agents == 2
	})
	if o.Scope != "cluster" || o.Contents == nil || o.MemoryLimit != memoryLimit || len(o.Cluster.Servers) != 3 ||
		o.Cluster.Servers[1].Zone != "zone2" || o.Cluster.Servers[1].State != "member" {
		t.Errorf("report = %+v, want three servers and the capacity of one", o)
	}
	if _, page := adminGet(t, a.cfg, "/"); !strings.Contains(page, ">zone2</td>") || !strings.Contains(page, "2 connected") {
		t.Errorf("the status page does not list the zones and the agents: %s", page)
	}
	for path, want := range map[string]string{
		"/v1/status": `"sessions":1,`, "/v1/locks": `"old29"`, "/v1/sessions": string(command.HandleOf("abcdefSECRET")),
	} {
		if code, body := adminGet(t, a.cfg, path); code != 200 || !strings.Contains(body, want) {
			t.Errorf("GET %s = %d %s, want %s", path, code, body, want)
		}
	}

	tc.crash(1)
	tc.crash(2)
	waitFor(t, "the agent knows of the outage", func() bool { return a.backend.ready() != nil })
	o = fetchDetails(t, a)
	problems := fmt.Sprint(doctor.ListProblems(o))
	if o.Contents != nil || !strings.Contains(problems, "have no leader") || !strings.Contains(problems, "server node2 is down") {
		t.Errorf("report = %+v, want it marked incomplete, with the cause", o)
	}
	if code, page := adminGet(t, a.cfg, "/"); code != 200 || !strings.Contains(page, "The locks are unknown") {
		t.Errorf("GET / without a quorum = %d %s", code, page)
	}
}

func TestStatus_IdentifiesLocalAgentAmongNamesakes(t *testing.T) {
	tc := newTestCluster(t)
	agents := []int{tc.addAgent(), tc.addAgent()}
	for _, i := range agents {
		tc.cfgs[i].Cluster.Name = "web"
	}
	tc.startAll()
	var positions []int
	for _, i := range agents {
		var list []status.Agent
		waitFor(t, "both agents are listed", func() bool {
			list = fetchDetails(t, tc.apps[i]).Cluster.AgentList
			return len(list) == 2
		})
		positions = append(positions, slices.IndexFunc(list, func(a status.Agent) bool { return a.Self }))
	}
	if slices.Sort(positions); !slices.Equal(positions, []int{0, 1}) {
		t.Errorf("the agents mark the rows %v as themselves, want one row each", positions)
	}
}

func TestStatus_ShowsTenantOnlyItsOwnUsage(t *testing.T) {
	dir := t.TempDir()
	cfg := testConfig(dir)
	cfg.Tenants = []config.Tenant{{Name: "shop", Socket: filepath.Join(dir, "shop.sock"), Mode: 0o600}}
	startApp(t, cfg)
	shopConfig := cfg
	shopConfig.Socket = cfg.Tenants[0].Socket
	shop, main := dial(t, shopConfig), dial(t, cfg)
	mustCall(t, shop, "kv.set", "key", "k", "value", "v")
	wantFields := []string{
		"connections", "evicted", "evicted_labeled_sessions", "evicted_sessions", "labeled_bytes", "locks", "memory", "memory_limit", "near_cache",
		"session_user", "sessions", "unevictable_bytes", "uptime_ms", "values", "version", "waiters",
	}
	for c, wantValues := range map[*client.Client]int64{shop: 1, main: 0} {
		report := mustCall(t, c, "server.status", "members", true).(map[string]any)
		if fields := slices.Sorted(maps.Keys(report)); !slices.Equal(fields, wantFields) || report["values"] != wantValues {
			t.Errorf("report = %v, want %d values and only the fields %v", report, wantValues, wantFields)
		}
	}
}

func checkDetailsListsHoldersAndWaiters(t *testing.T, a *App, holder *client.Client) {
	cfg := a.cfg
	waiter := dial(t, cfg)
	for i := range 2 * status.MaxLocks { // older, uncontended locks
		mustCall(t, holder, "lock.acquire", "name", fmt.Sprint("old", i), "token", "t")
	}
	mustCall(t, holder, "kv.set", "key", "k", "value", "v", "bucket", "pages")
	mustCall(t, holder, "session.commit", "id", "abcdefSECRET", "data", "x", "ttl_ms", 60_000)
	mustCall(t, holder, "session.open", "id", "abcdefSECRET", "token", "t", "route", "/srv/cart.php")
	done := make(chan error)
	go func() {
		_, err := waiter.Call(t.Context(), "session.open", wire.Pairs{
			{Key: "id", Value: "abcdefSECRET"}, {Key: "token", Value: "u"}, {Key: "wait_ms", Value: 60_000}, {Key: "route", Value: "/srv/pay.php"},
		})
		done <- err
	}()
	waitFor(t, "the second client waits", func() bool { return a.backend.locker.Waiting() == 1 })
	o := fetchDetails(t, a)
	if len(o.Details.Locks) != status.MaxLocks || o.Locks != 2*status.MaxLocks+1 || o.Details.Locks[0].Name != string(command.HandleOf("abcdefSECRET")) || o.Details.Locks[0].Holder.Route != "/srv/cart.php" || o.Details.Locks[0].Waiting != 1 ||
		len(o.Details.Locks[0].Waiters) != 1 || o.Details.Locks[0].Waiters[0].Route != "/srv/pay.php" || o.Waiters != 1 || o.Sessions != 1 {
		t.Errorf("report = %+v, want the contended session first, with its holder and waiter", o)
	}
	for _, l := range o.Details.Locks[1:] {
		if l.Holder.ElapsedMS > o.Details.Locks[1].Holder.ElapsedMS || !strings.HasPrefix(l.Name, "old") {
			t.Errorf("locks = %+v, want the uncontended ones next, oldest first", o.Details.Locks)
		}
	}
	usage := map[string]status.Category{}
	for _, u := range o.Tenants[0].MemoryDetails.Categories {
		usage[u.Name] = u
	}
	if usage["Bucket pages"].Entries != 1 || usage["Bucket pages"].Bytes == 0 || usage["Sessions and locks"].Bytes == 0 || len(listProblems(o)) != 0 {
		t.Errorf("memory %+v, problems %v", o.Tenants, listProblems(o))
	}
	code, body := adminGet(t, cfg, "/")
	if code != 200 || !strings.Contains(body, "/pay") || strings.Contains(body, "SECRET") {
		t.Errorf("GET / = %d %s, want the waiter listed and the session ID redacted", code, body)
	}
	mustCall(t, holder, "session.release", "id", "abcdefSECRET", "token", "t")
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestMemoryFull_IsAProblemButKeepsTheDaemonReady(t *testing.T) {
	cfg := testConfig(t.TempDir())
	cfg.Memory.Limit = 1 << 20
	a := startApp(t, cfg)
	c := dial(t, cfg)
	value := strings.Repeat("x", 10_000)
	for i := range 200 {
		mustCall(t, c, "kv.set", "key", fmt.Sprint("k", i), "value", fmt.Sprint(i, value), "evictable", true)
	}
	if o := fetchDetails(t, a); len(listProblems(o)) != 0 {
		t.Errorf("problems with a full cache = %q, want none", listProblems(o))
	}
	for i := range 200 {
		mustCall(t, c, "session.commit", "id", fmt.Sprint("id", i), "data", value, "label", "alice", "ttl_ms", 60_000)
	}
	var err error
	for i := 0; err == nil; i++ {
		_, err = c.Call(t.Context(), "kv.set", wire.Pairs{{Key: "key", Value: fmt.Sprint("state", i)}, {Key: "value", Value: value[:900]}})
	}
	if !strings.Contains(err.Error(), "may use half of memory.limit; see memory.eviction") {
		t.Errorf("write of an unevictable value = %v, want an error that names the settings", err)
	}
	if code, body := adminGet(t, cfg, "/readyz"); code != 200 {
		t.Errorf("/readyz = %d %s, want 200", code, body)
	}
	if o := fetchDetails(t, a); len(listProblems(o)) != 1 {
		t.Errorf("problems = %q, want the evicted sessions", listProblems(o))
	}
}
