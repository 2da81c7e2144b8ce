package tenants

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestAllowedUIDs_RejectsOtherUsers(t *testing.T) {
	uid := os.Getuid()
	d := startDaemon(t, "", fmt.Sprintf("allowed_uids = [%d, 54321]", uid+1), fmt.Sprintf("allowed_uids = [%d]\nmode = '0666'", uid))
	for range 20 {
		_, err := d.TryDial("a")
		e := harness.RequireError(t, "disallowed UID", err, client.Refused, "uid")
		if harness.Detail(e, "uid") != int64(uid) || harness.Detail(e, "setting") != "tenants.a.allowed_uids" || !strings.Contains(e.Message, fmt.Sprint(uid)) {
			t.Fatalf("unexpected error details %v: %s", e.Details, e.Message)
		}
	}
	d.Dial("b").MustCall("server.ping")
	d.AwaitLog("connection rejected: UID not allowed")
	if n := strings.Count(d.Log(), "UID not allowed"); n > 3 {
		t.Errorf("20 rejections produced %d log lines, want at most 3", n)
	}
	if n := d.Metric(`coatcheck_tenant_rejections_total{reason="uid",tenant="a"}`); n != 20 {
		t.Errorf("rejection count = %v, want 20", n)
	}
	check.RequireRoot(t, "switch users")
	for socket, want := range map[string]string{"a": "pong", "b": "UID 54321 is not allowed to use this socket (tenants.b.allowed_uids)"} {
		harness.Must(t, errors.Join(os.Chmod(d.Path(socket), 0o666), os.Chmod(d.Dir, 0o755)))
		cmd := exec.Command(harness.Binary, "ping", "--socket", d.Path(socket))
		cmd.Env = harness.Environment()
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 54321, Gid: 54321}}
		if out, _ := cmd.CombinedOutput(); !strings.Contains(string(out), want) {
			t.Errorf("user 54321 at %s: %s; want %q", socket, out, want)
		}
	}
}

// The limit is shared by both protocols and does not affect other tenants.
func TestConnectionLimit_IsPerTenant(t *testing.T) {
	d := startDaemon(t, "", "connections = 3", "")
	first := d.Dial("a")
	d.Dial("a").MustCall("server.ping")
	dialRedis(t, d, "a").Do("PING")
	_, err := d.TryDial("a")
	e := harness.RequireError(t, "fourth connection", err, client.Unavailable, "connections")
	if want := "tenant a has reached its limit of 3 connections (tenants.a.connections)"; e.Message != want {
		t.Errorf("message = %q, want %q", e.Message, want)
	}
	if reply := harness.DialRedis(t, d.Path("a-resp")).DoString("AUTH", "a"); reply != "-ERR max number of clients reached: tenant a is limited to 3 connections (tenants.a.connections)" {
		t.Errorf("AUTH above the limit = %q", reply)
	}
	d.Dial("b").MustCall("server.ping")
	dialRedis(t, d, "b").Do("PING")
	d.AwaitLog("connection rejected: tenant connection limit reached")
	if n := d.Metric(`coatcheck_tenant_rejections_total{reason="connections",tenant="a"}`); n != 2 {
		t.Errorf("rejection count = %v, want 2", n)
	}
	first.Close()
	d.AwaitMetric(`coatcheck_tenant_connections{tenant="a"}`, 2)
	d.Dial("a").MustCall("server.ping")
}

// exhaustRateLimit sends requests until one is rate-limited, and returns its error.
func exhaustRateLimit(t *testing.T, c *harness.Client) *client.Error {
	t.Helper()
	for range 10_000 {
		if _, err := c.Call(t.Context(), "kv.get", harness.Params("key", "k")); err != nil {
			return harness.RequireError(t, "request above the limit", err, client.Refused, "rate")
		}
	}
	t.Fatal("none of 10,000 requests was rate-limited")
	return nil
}

// Requests that renew or release a lock, including the commit of a locked session, are exempt.
func TestRateLimit_ExemptsRenewalsAndReleases(t *testing.T) {
	d := startDaemon(t, "", "requests_per_second = 50", "")
	a, b, redis := d.Dial("a"), d.Dial("b"), dialRedis(t, d, "a")
	opened := a.MustCall("session.open", "id", "held", "token", "t")
	a.MustCall("lock.acquire", "name", "held", "token", "t", "lease_ms", 60_000)
	redis.Do("SET", "held", "token")
	for _, key := range []string{"renewed", "released"} {
		a.MustCall("kv.set", "key", key, "value", "token", "nx", true, "ttl_ms", 60_000)
	}
	e := exhaustRateLimit(t, a)
	wait, _ := harness.Detail(e, "retry_after_ms").(int64)
	if wait < 1 || wait > 1000 || harness.Detail(e, "setting") != "tenants.a.requests_per_second" ||
		!strings.Contains(e.Message, fmt.Sprintf("in %d ms", wait)) {
		t.Errorf("unexpected error details %v: %s", e.Details, e.Message)
	}
	for range 100 { // renewals are exempt
		a.MustCall("lock.renew", "name", "held", "token", "t", "lease_ms", 60_000)
		if renewed := a.MustCall("kv.expire_if_eq", "key", "renewed", "value", "token", "ttl_ms", 60_000); renewed != true {
			t.Fatal("SETNX lock was not renewed")
		}
	}
	if released := a.MustCall("kv.del_if_eq", "key", "released", "value", "token"); released != true {
		t.Error("SETNX lock was not released")
	}
	// Requests that do not involve a held lock are limited.
	a.MustFail(client.Refused, "rate", "session.commit", "id", "unlocked", "data", "x", "ttl_ms", 60_000)
	a.MustFail(client.Refused, "rate", "kv.del", "key", "renewed")
	a.MustFail(client.Refused, "rate", "kv.expire", "key", "renewed", "ttl_ms", 60_000)
	a.MustFail(client.Refused, "rate", "session.open", "id", "other", "token", "t")
	a.MustFail(client.Refused, "rate", "server.locks")
	a.MustCall("session.commit", "id", "held", "token", "t", "fencing_token", harness.Field(t, opened, "fencing_token"), "data", "committed", "ttl_ms", 60_000, "release", true)
	a.MustCall("session.release", "id", "held", "token", "t")
	a.MustCall("lock.release", "name", "held", "token", "t")
	d.Dial("a")
	if reply := redis.DoString("GET", "held"); !strings.HasPrefix(reply, "-THROTTLED more than 50 requests per second (tenants.a.requests_per_second); retry in ") {
		t.Errorf("GET = %s, want THROTTLED", reply)
	}
	if reply := redis.DoString("DELIFEQ", "held", "token"); reply != ":1" {
		t.Errorf("DELIFEQ = %s, want :1", reply)
	}
	b.MustCall("kv.get", "key", "k") // other tenants are unaffected
	d.AwaitLog("request rejected: tenant rate limit exceeded")
	if n := strings.Count(d.Log(), "request rejected: tenant rate limit exceeded"); n > 2 {
		t.Errorf("got %d log lines, want at most 2", n)
	}
	var o any
	harness.Eventually(t, harness.Timeout, "the rate limit admits a request", func() (served bool, state string) {
		var err error
		o, err = a.Call(t.Context(), "session.open", harness.Params("id", "held"))
		return err == nil, fmt.Sprint(err)
	})
	if string(harness.Field(t, o, "data").([]byte)) != "committed" {
		t.Errorf("the commit was lost: %v", o)
	}
}

// Above the limit, kv.wait is rejected. Lock waits count toward it but are never rejected.
func TestWaiterLimit_IsPerTenant(t *testing.T) {
	d := startDaemon(t, "", "waiters = 2", "")
	for _, tenant := range []string{"a", "b"} {
		d.Dial(tenant).MustCall("session.open", "id", "held", "token", "holder")
	}
	d.Dial("a").MustCall("session.open", "id", "held-too", "token", "holder")
	results := make(chan error, 4)
	wait := func(tenant, method string, params ...any) {
		c := d.Dial(tenant)
		go func() {
			ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
			defer cancel()
			_, err := c.Call(ctx, method, harness.Params(params...))
			results <- err
		}()
	}
	wait("a", "session.open", "id", "held", "token", "w", "wait_ms", 60_000)
	version := harness.Field(t, d.Dial("a").MustCall("kv.wait", "key", "k"), "version")
	wait("a", "kv.wait", "key", "k", "version", version, "timeout_ms", 60_000)
	awaitWaiters := func(tenant string, n float64) {
		d.AwaitMetric(fmt.Sprintf("coatcheck_tenant_waiters{tenant=%q}", tenant), n)
	}
	awaitWaiters("a", 2)
	wait("a", "session.open", "id", "held-too", "token", "w", "wait_ms", 60_000)
	awaitWaiters("a", 3)
	d.Dial("a").MustFail(client.Refused, "waiters", "kv.wait", "key", "k", "version", version, "timeout_ms", 60_000)
	wait("b", "session.open", "id", "held", "token", "w", "wait_ms", 60_000)
	awaitWaiters("b", 1)
	d.Dial("a").MustCall("session.force_release", "id", "held")
	d.Dial("a").MustCall("session.force_release", "id", "held-too")
	d.Dial("b").MustCall("session.force_release", "id", "held")
	d.Dial("a").MustCall("kv.set", "key", "k", "value", "v")
	for range cap(results) {
		if err := <-results; err != nil {
			t.Errorf("wait failed: %v", err)
		}
	}
	awaitWaiters("a", 0)
}

func TestSocket_ModeAndOwner(t *testing.T) {
	owner := os.Getuid()
	if owner == 0 {
		owner = 54321
	}
	d := startDaemon(t, "", "mode = '0600'", fmt.Sprintf("mode = '0606'\nowner = '%d'", owner))
	for socket, want := range map[string]os.FileMode{"a": 0o600, "b": 0o606} {
		info, err := os.Stat(d.Path(socket))
		if err != nil || info.Mode().Perm() != want {
			t.Errorf("%s is %v, %v; want mode %o", socket, info, err, want)
		}
	}
	if info, err := os.Stat(d.Path("b")); err != nil || int(info.Sys().(*syscall.Stat_t).Uid) != owner {
		t.Errorf("b belongs to %v, want %d", info, owner)
	}
}

// An unprivileged daemon cannot change a socket's owner, and must exit with an explanation.
func TestSocket_SettingOwnerRequiresRoot(t *testing.T) {
	harness.SkipAgentRun(t, "the daemon fails to start")
	uid := uint32(os.Getuid())
	d := harness.NewDaemon(t, "[tenants.a]\nsocket = 'DIR/a'\nowner = '12345'\n")
	if uid == 0 {
		uid, d.User = 54321, 54321
		harness.Must(t, os.Chown(d.Dir, int(uid), int(uid)))
	}
	d.MustFailToStart()
	for _, part := range []string{"tenant a: socket ", "only root can set the owner to 12345", fmt.Sprintf("UID %d", uid)} {
		if !strings.Contains(d.Log(), part) {
			t.Errorf("log does not contain %q", part)
		}
	}
}
