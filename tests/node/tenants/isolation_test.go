// Package tenants tests tenant isolation over the native and Redis protocols. No tenant may see
// another's data, delay it or exhaust its resources.
package tenants

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// writeSession opens a session, commits data and releases the lock.
func writeSession(t *testing.T, c *harness.Client, id string, data []byte) error {
	t.Helper()
	opened, err := c.Call(t.Context(), "session.open", harness.Params("id", id, "token", "t"))
	if err != nil {
		return err
	}
	_, err = c.Call(t.Context(), "session.commit", harness.Params("id", id, "token", "t", "fencing_token", harness.Field(t, opened, "fencing_token"),
		"data", data, "ttl_ms", 600_000, "release", true))
	return err
}

// All tenants use the same session ID, lock name and key concurrently.
func TestIsolation_IdenticalNamesDoNotCollide(t *testing.T) {
	d := startDaemon(t, "", "", "")
	clients := map[string]*harness.Client{"a": d.Dial("a"), "b": d.Dial("b"), "s": d.Dial("s")}
	for name, c := range clients {
		harness.Must(t, writeSession(t, c, "same", []byte("tenant "+name)))
		if o := c.MustCall("session.open", "id", "same", "token", "held"); harness.Field(t, o, "locked") != true {
			t.Errorf("%s: the session is locked by another tenant: %v", name, o)
		}
		c.MustCall("lock.acquire", "name", "same", "token", name, "bound", true)
		c.MustCall("kv.set", "key", "same", "value", name)
	}
	for name, c := range clients {
		if o := c.MustCall("session.open", "id", "same"); string(harness.Field(t, o, "data").([]byte)) != "tenant "+name {
			t.Errorf("tenant %s read the wrong session: %v", name, o)
		}
		if v := c.MustCall("kv.get", "key", "same"); string(v.([]byte)) != name {
			t.Errorf("tenant %s read the wrong value: %s", name, v)
		}
		c.MustFail(client.Busy, "wait_timeout", "lock.acquire", "name", "same", "token", "other")
	}
	if clients["a"].MustCall("lock.release", "name", "same", "token", "b") != false {
		t.Error("tenant b's token released tenant a's lock")
	}
	clients["b"].MustCall("session.destroy", "id", "same")
	if clients["a"].MustCall("session.exists", "id", "same") != true {
		t.Error("tenant b destroyed tenant a's session")
	}
	clients["b"].MustCall("kv.flush")
	if clients["a"].MustCall("kv.exists", "key", "same") != int64(1) || clients["b"].MustCall("kv.exists", "key", "same") != int64(0) {
		t.Error("tenant b's flush must remove its own key and no other")
	}
}

// Only the admin API lists all tenants, and it labels each entry.
func TestIsolation_ListingsAreScopedToTenant(t *testing.T) {
	d := startDaemon(t, "", "", "")
	a, b := d.Dial("a"), d.Dial("b")
	for i := range 3 {
		id := fmt.Sprint("session", i)
		harness.Must(t, writeSession(t, a, id, []byte("x")))
		a.MustCall("session.open", "id", id, "token", "t")
		a.MustCall("lock.acquire", "name", fmt.Sprint("lock", i), "token", "t")
		a.MustCall("kv.set", "key", fmt.Sprint("key", i), "value", "v")
	}
	b.MustCall("lock.acquire", "name", "of-b", "token", "t")
	for method, want := range map[string][2]int{"server.locks": {6, 1}, "server.sessions": {3, 0}, "lock.list": {3, 1}} {
		if got := [2]int{len(a.MustCall(method).([]any)), len(b.MustCall(method).([]any))}; got != want {
			t.Errorf("%s lists %v, want %v", method, got, want)
		}
	}
	if scan := b.MustCall("kv.scan").([]any); len(scan[1].([]any)) != 0 {
		t.Errorf("tenant b: kv.scan = %v, want no keys", scan)
	}
	for name, want := range map[string]int64{"sessions": 0, "values": 0, "locks": 1, "connections": 1} {
		if got := harness.Field(t, b.MustCall("server.status"), name); got != want {
			t.Errorf("tenant b: status field %s = %v, want %d", name, got, want)
		}
	}
	if b.MustCall("session.force_release", "id", "session0") != false || b.MustCall("session.force_release", "handle", harness.SessionHandle("session0")) != false ||
		b.MustCall("lock.force_release", "name", "lock0") != false || a.MustCall("lock.force_release", "name", "lock0") != true {
		t.Error("force release must affect the caller's tenant and no other")
	}
	locks := d.AdminGet("/v1/locks")
	if strings.Count(locks, `"tenant":"a"`) != 5 || strings.Count(locks, `"tenant":"b"`) != 1 {
		t.Errorf("unexpected /v1/locks response: %s", locks)
	}
	if sessions := d.AdminGet("/v1/sessions"); strings.Count(sessions, `"tenant":"a"`) != 3 {
		t.Errorf("unexpected /v1/sessions response: %s", sessions)
	}
	if status := d.AdminGet("/v1/status"); !strings.Contains(status, `"tenants":[{"tenant":"a",`) || !strings.Contains(status, `"locks":6`) {
		t.Errorf("unexpected /v1/status response: %s", status)
	}
}

// A RESP client sees the same data as its tenant's socket.
func TestIsolation_RedisListenersAreScopedToTenant(t *testing.T) {
	d := startDaemon(t, "", "", "")
	a, b := dialRedis(t, d, "a"), dialRedis(t, d, "b")
	a.Do("MSET", "k1", "v1", "k2", "v2")
	a.Do("SELECT", "3")
	a.Do("SET", "k3", "v3")
	d.Dial("b").MustCall("kv.set", "key", "own", "value", "native")
	for _, c := range []struct {
		command string
		want    string
	}{
		{"GET k1", "$null"},
		{"DBSIZE", ":1"},
		{"KEYS *", `*["own"]`},
		{"SCAN 0", `*["0" *["own"]]`},
		{"RANDOMKEY", `"own"`},
		{"GET own", `"native"`},
		{"DEL k1 k2", ":0"},
		{"FLUSHALL", "+OK"},
		{"DBSIZE", ":0"},
	} {
		if got := b.DoString(strings.Fields(c.command)...); got != c.want {
			t.Errorf("%s: %s, want %s", c.command, got, c.want)
		}
	}
	if info := b.Do("INFO").Text; !strings.Contains(info, "used_memory:0\r\n") || !strings.Contains(info, "connected_clients:2\r\n") || strings.Contains(info, "db0:") {
		t.Errorf("tenant b's INFO includes other tenants: %s", info)
	}
	if got := a.DoString("GET", "k3"); got != `"v3"` {
		t.Errorf("tenant b's FLUSHALL affected tenant a: GET = %s", got)
	}
	if v := d.Dial("a").MustCall("kv.get", "key", "k3", "bucket", "3"); string(v.([]byte)) != "v3" {
		t.Errorf("tenant a: kv.get = %s, want v3", v)
	}
	intruder := harness.DialRedis(t, d.Path("a-resp"))
	if reply := intruder.DoString("AUTH", "b"); !strings.HasPrefix(reply, "-WRONGPASS") {
		t.Errorf("AUTH with another tenant's password = %s, want WRONGPASS", reply)
	}
	if reply := intruder.DoString("GET", "k3"); !strings.HasPrefix(reply, "-NOAUTH") {
		t.Errorf("unauthenticated GET = %s, want NOAUTH", reply)
	}
}

// randomBytes returns incompressible data.
func randomBytes(n int) []byte {
	b := make([]byte, n)
	rand.NewChaCha8([32]byte{byte(n)}).Read(b)
	return b
}

// Both evictions and rejections are confined to the tenant that reached its limit.
func TestMemoryLimit_AffectsOnlyOwnTenant(t *testing.T) {
	harness.ForEachPace(t, 1<<20, checkTenantLimit)
}

func checkTenantLimit(t *testing.T, pace *harness.Pace) {
	d := startDaemon(t, "", "memory_limit = '1MiB'", "")
	a, b, redis := d.Dial("a"), d.Dial("b"), dialRedis(t, d, "a")
	const valueCount = 50
	for i := range valueCount {
		b.MustCall("kv.set", "key", fmt.Sprint("k", i), "value", randomBytes(10_000), "evictable", true)
	}
	for i := range 1000 {
		pace.Wait(10_000)
		a.MustCall("kv.set", "key", fmt.Sprint("k", i), "value", randomBytes(10_000), "evictable", true)
	}
	if n := harness.Field(t, a.MustCall("server.status"), "evicted"); n.(int64) < 800 {
		t.Errorf("tenant a evicted %v of 1000 values, want at least 800", n)
	}
	var err error
	for i := 0; err == nil && i < 1000; i++ {
		_, err = a.Call(t.Context(), "kv.set", harness.Params("key", fmt.Sprint("state", i), "value", randomBytes(10_000)))
	}
	e := harness.RequireError(t, "unevictable write above the limit", err, client.Refused, "full")
	if !strings.Contains(e.Message, "the tenant's memory_limit") {
		t.Errorf("error does not name the tenant's limit: %s", e.Message)
	}
	d.AwaitReplication()
	if reply := redis.DoString("SET", "k", string(randomBytes(20_000))); !strings.HasPrefix(reply, "-OOM") || !strings.Contains(reply, "the tenant's memory_limit") {
		t.Errorf("SET = %.200s, want OOM naming the tenant's limit", reply)
	}
	if reply := redis.DoString("CONFIG", "GET", "maxmemory"); reply != `*["maxmemory" "1048576"]` {
		t.Errorf("CONFIG GET maxmemory = %s, want the tenant's limit", reply)
	}
	if err := writeSession(t, b, "id", randomBytes(100_000)); err != nil {
		t.Errorf("tenant b's write failed: %v", err)
	}
	if s := b.MustCall("server.status"); harness.Field(t, s, "values") != int64(valueCount) || harness.Field(t, s, "evicted") != int64(0) {
		t.Errorf("tenant b's values were evicted: %v", s)
	}
	for _, store := range d.Reporters() {
		if n := store.Metric(`coatcheck_tenant_memory_bytes{tenant="a"}`); n <= 0 || n > 1<<20 {
			t.Errorf("tenant a uses %v bytes, want up to 1 MiB", n)
		}
	}
}

func TestSharedMemoryLimit_EvictsFromLargestTenant(t *testing.T) {
	harness.ForEachPace(t, 4<<20, checkSharedLimit)
}

func checkSharedLimit(t *testing.T, pace *harness.Pace) {
	d := startDaemon(t, "memory.limit = '4MiB'", "", "")
	if d.Cluster != nil {
		d.Cluster.AwaitBalance() // the leader of a single group could run out of tenant a's values
	}
	a, b := d.Dial("a"), d.Dial("b")
	for i := range 20 {
		b.MustCall("kv.set", "key", fmt.Sprint("k", i), "value", randomBytes(10_000), "evictable", true)
	}
	for i := range 1000 {
		pace.Wait(10_000)
		a.MustCall("kv.set", "key", fmt.Sprint("k", i), "value", randomBytes(10_000), "evictable", true)
	}
	if s := b.MustCall("server.status"); harness.Field(t, s, "values") != int64(20) {
		t.Errorf("tenant b's values were evicted: %v", s)
	}
	d.Reporters()[0].AwaitLog("tenant without a memory limit can exhaust memory.limit")
}

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// startDaemon starts a daemon with tenants a and b. Each has a Redis listener, whose password is the
// tenant's name.
func startDaemon(t *testing.T, global, a, b string) *harness.Daemon {
	t.Helper()
	table := func(name, settings string) string {
		file := t.TempDir() + "/password"
		harness.Must(t, os.WriteFile(file, []byte(name), 0o600))
		return fmt.Sprintf(`
[tenants.%[1]s]
socket = 'DIR/%[1]s'
resp = 'unix:DIR/%[1]s-resp'
resp_password_file = '%[2]s'
%[3]s
`, name, file, settings)
	}
	return harness.StartDaemon(t, global+table("a", a)+table("b", b))
}

// dialRedis returns an authenticated connection to a tenant's Redis listener.
func dialRedis(t *testing.T, d *harness.Daemon, tenant string) *harness.Redis {
	t.Helper()
	c := harness.DialRedis(t, d.Path(tenant+"-resp"))
	if reply := c.DoString("AUTH", tenant); reply != "+OK" {
		t.Fatalf("AUTH for %s: %s", tenant, reply)
	}
	return c
}

func TestIsolation_ContentionIsScopedToTenant(t *testing.T) {
	d := startDaemon(t, "", "", "")
	for _, name := range []string{"a", "b"} {
		c := d.Dial(name)
		c.MustCall("lock.acquire", "name", "same", "token", "t", "route", "route of "+name)
		c.MustFail(client.Busy, "wait_timeout", "lock.acquire", "name", "same", "token", "u", "wait_ms", 5)
	}
	for socket, want := range map[string]string{"a": "route of a", "b": "route of b", "s": ""} {
		report := harness.Field(t, d.Dial(socket).MustCall("server.status", "contention", true), "contention")
		got := ""
		for _, route := range harness.Field(t, report, "routes").([]any) {
			got += harness.Field(t, route, "route").(string)
		}
		if got != want {
			t.Errorf("socket %s lists %q, want %q", socket, got, want)
		}
	}
}
