package app

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// waitTimeout is generous so that tests pass on a heavily loaded machine.
const waitTimeout = 60 * time.Second

var discardLogger = slog.New(slog.DiscardHandler)

// testConfig returns the default configuration with its sockets in dir.
func testConfig(dir string) config.Config {
	cfg := config.Default()
	cfg.Socket = filepath.Join(dir, "s")
	cfg.Admin = config.Addr{Network: "unix", Address: filepath.Join(dir, "admin")}
	return cfg
}

func startApp(t *testing.T, cfg config.Config) *App {
	t.Helper()
	a, err := Start(cfg, "test", discardLogger)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.Stop() })
	return a
}

func dial(t *testing.T, cfg config.Config) *client.Client {
	t.Helper()
	c, err := client.Dial(t.Context(), cfg.Socket, "test")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// pairs builds request parameters from alternating names and values.
func pairs(params []any) (p wire.Pairs) {
	for i := 0; i < len(params); i += 2 {
		p = append(p, wire.Pair{Key: params[i].(string), Value: params[i+1]})
	}
	return p
}

// mustCall sends a request and fails the test on error. It retries wire.Unavailable, which
// guarantees no effect, because nodes on a loaded machine can lose contact for seconds.
func mustCall(t *testing.T, c *client.Client, method string, params ...any) any {
	t.Helper()
	var result any
	var err error
	for deadline := time.Now().Add(waitTimeout); ; time.Sleep(time.Millisecond) {
		result, err = c.Call(t.Context(), method, pairs(params))
		if e, ok := errors.AsType[*wire.Error](err); !ok || e.Code != wire.Unavailable || time.Now().After(deadline) {
			break
		}
	}
	if err != nil {
		t.Fatalf("%s: %v", method, err)
	}
	return result
}

// adminGet returns the status code and body of an admin endpoint.
func adminGet(t *testing.T, cfg config.Config, path string) (int, string) {
	t.Helper()
	httpClient := &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", cfg.Admin.Address)
		},
	}}
	r, err := httpClient.Get("http://admin" + path)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	body, err := io.ReadAll(r.Body)
	if err != nil {
		t.Fatal(err)
	}
	return r.StatusCode, string(body)
}

func assertNotListening(t *testing.T, path string) {
	t.Helper()
	if nc, err := net.Dial("unix", path); err == nil {
		nc.Close()
		t.Errorf("%s is still accepting connections", path)
	}
}

func waitFor(t *testing.T, description string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(waitTimeout); !condition(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out after %v waiting until %s", waitTimeout, description)
		}
	}
}

func TestStart_MultipleAppsAreIsolated(t *testing.T) {
	var apps []*App
	var cfgs []config.Config
	for i := range 3 {
		cfg := testConfig(t.TempDir())
		if i == 2 {
			cfg.Data = filepath.Join(filepath.Dir(cfg.Socket), "data")
		}
		cfgs = append(cfgs, cfg)
		apps = append(apps, startApp(t, cfg))
		mustCall(t, dial(t, cfg), "kv.set", "key", "who", "value", fmt.Sprint(i))
	}
	for i, cfg := range cfgs {
		if got := mustCall(t, dial(t, cfg), "kv.get", "key", "who"); string(got.([]byte)) != fmt.Sprint(i) {
			t.Errorf("app %d returned the value written to app %s", i, got)
		}
		if code, body := adminGet(t, cfg, "/readyz"); code != 200 {
			t.Errorf("app %d is not ready: %s", i, body)
		}
		_, status := adminGet(t, cfg, "/v1/status")
		var s map[string]any
		if err := json.Unmarshal([]byte(status), &s); err != nil || s["values"] != 1.0 || s["version"] != "test" {
			t.Errorf("app %d: %s", i, status)
		}
	}
	apps[1].Stop()
	assertNotListening(t, cfgs[1].Socket)
	assertNotListening(t, cfgs[1].Admin.Address)
	for _, i := range []int{0, 2} {
		mustCall(t, dial(t, cfgs[i]), "server.ping")
	}
	startApp(t, cfgs[1])
	if got := mustCall(t, dial(t, cfgs[1]), "kv.get", "key", "who"); got != nil {
		t.Errorf("value = %s after an in-memory restart, want nil", got)
	}
}

func TestStart_RollsBackOnFailure(t *testing.T) {
	occupied, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer occupied.Close()
	usedAddr := config.Addr{Network: "tcp", Address: occupied.Addr().String()}
	for name, c := range map[string]struct {
		misconfigure func(t *testing.T, cfg *config.Config)
		want         string
	}{
		"missing socket directory": {func(_ *testing.T, c *config.Config) { c.Socket = filepath.Join(c.Socket, "no", "dir") }, "parent directory does not exist; create it"},
		"admin address in use":     {func(_ *testing.T, c *config.Config) { c.Admin = usedAddr }, "listen for admin"},
		"admin path is a file": {func(t *testing.T, c *config.Config) {
			if err := os.WriteFile(c.Admin.Address, nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}, "is not a socket"},
		"data directory is a file": {func(t *testing.T, c *config.Config) {
			c.Data = filepath.Join(filepath.Dir(c.Socket), "data")
			if err := os.WriteFile(c.Data, nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}, "data"},
		"Redis address in use": {func(_ *testing.T, c *config.Config) { c.RESP = usedAddr }, "listen for resp"},
	} {
		t.Run(name, func(t *testing.T) {
			validCfg := testConfig(t.TempDir())
			cfg := validCfg
			c.misconfigure(t, &cfg)
			a, err := Start(cfg, "test", discardLogger)
			if err == nil {
				a.Stop()
				t.Fatal("Start succeeded, want an error")
			}
			if !strings.Contains(err.Error(), c.want) {
				t.Errorf("error = %q, want it to contain %q", err, c.want)
			}
			assertNotListening(t, validCfg.Socket)
			if cfg.Admin == validCfg.Admin && name != "admin path is a file" {
				assertNotListening(t, validCfg.Admin.Address)
			}
			os.Remove(validCfg.Admin.Address)
			startApp(t, validCfg) // fails if the first attempt leaked a resource
			mustCall(t, dial(t, validCfg), "server.ping")
		})
	}
}

func TestStop_IsIdempotent(t *testing.T) {
	cfg := testConfig(t.TempDir())
	a := startApp(t, cfg)
	a.Stop()
	other := startApp(t, cfg) // on the same paths
	a.Stop()
	mustCall(t, dial(t, cfg), "server.ping")
	other.Stop()
}

func TestStop_ComponentOrder(t *testing.T) {
	cfg := testConfig(t.TempDir())
	cfg.Data = filepath.Join(filepath.Dir(cfg.Socket), "data")
	cfg.RESP = config.Addr{Network: "unix", Address: filepath.Join(filepath.Dir(cfg.Socket), "resp")}
	a := startApp(t, cfg)
	assertStopOrder(t, a, []stopOrder{
		{"admin", "sockets", "sessions are served while HTTP requests drain"},
		{"admin", "housekeeping", "writes committed during the drain must be synced"},
		{"sockets", "journal", "final commits must be journaled"},
		{"housekeeping", "journal", "a closed journal must not be ticked"},
		{"near cache readers", "sockets", "a successor's writes would not invalidate the regions"},
		{"sockets", "near cache", "requests must not touch an unmapped region"},
		{"resp", "journal", "final writes must be journaled"},
	})
}

// stopOrder requires one component to stop before another.
type stopOrder struct{ first, then, reason string }

func assertStopOrder(t *testing.T, a *App, all []stopOrder) {
	t.Helper()
	var components []string
	for _, u := range slices.Backward(a.stopHooks) {
		components = append(components, u.name)
	}
	for _, o := range all {
		i, j := slices.Index(components, o.first), slices.Index(components, o.then)
		if i < 0 || j < 0 || i > j {
			t.Errorf("stop order = %v; %s must precede %s: %s", components, o.first, o.then, o.reason)
		}
	}
}

// Stop does not wait for lock holders. With a data directory, the lock stays exclusive across the
// restart.
func TestRestart_LockHolderCanCommit(t *testing.T) {
	for _, data := range []string{"", "data"} {
		cfg := testConfig(t.TempDir())
		if data != "" {
			cfg.Data = filepath.Join(filepath.Dir(cfg.Socket), data)
		}
		a := startApp(t, cfg)
		o := mustCall(t, dial(t, cfg), "session.open", "id", "abc", "token", "t")
		a.Stop()
		startApp(t, cfg)
		c := dial(t, cfg)
		if data != "" {
			_, err := c.Call(t.Context(), "session.open", wire.Pairs{{Key: "id", Value: "abc"}, {Key: "token", Value: "u"}})
			if e, ok := errors.AsType[*wire.Error](err); !ok || e.Code != wire.Busy {
				t.Errorf("competing session.open = %v, want Busy", err)
			}
		}
		r := mustCall(t, c, "session.commit", "id", "abc", "token", "t", "fencing_token", o.(map[string]any)["fencing_token"], "data", "x", "ttl_ms", 9999, "release", true)
		if r.(map[string]any)["stored"] != true {
			t.Errorf("data directory %q: commit = %v, want it stored", data, r)
		}
	}
}

func TestGuarantee6_AcknowledgedWritesSurviveRestart(t *testing.T) {
	cfg := testConfig(t.TempDir())
	cfg.Data = filepath.Join(filepath.Dir(cfg.Socket), "data")
	a := startApp(t, cfg)
	c := dial(t, cfg)
	mustCall(t, c, "session.commit", "id", "abc", "data", "kept", "ttl_ms", 60_000)
	held := mustCall(t, c, "lock.acquire", "name", "l", "token", "t")
	a.Stop()
	startApp(t, cfg)
	c = dial(t, cfg)
	if o := mustCall(t, c, "session.open", "id", "abc").(map[string]any); fmt.Sprintf("%s", o["data"]) != "kept" {
		t.Errorf("session after restart = %v, want its data preserved", o)
	}
	if again := mustCall(t, c, "lock.acquire", "name", "l", "token", "t"); fmt.Sprint(again.(map[string]any)["fencing_token"]) != fmt.Sprint(held.(map[string]any)["fencing_token"]) {
		t.Errorf("lock after restart = %v, want the fencing token of %v", again, held)
	}
}

func TestHousekeeping_RemovesExpiredValues(t *testing.T) {
	cfg := testConfig(t.TempDir())
	a := startApp(t, cfg)
	c := dial(t, cfg)
	for i := range 500 {
		mustCall(t, c, "kv.set", "key", fmt.Sprint(i), "value", "v", "ttl_ms", 1)
	}
	waitFor(t, "expired values are removed", func() bool { return a.backend.stats().Values == 0 })
}

// The admin socket is private to the daemon's user. Unauthenticated TCP exposes all tenants to
// every local user, which warrants a warning if there is more than one tenant.
func TestAdmin_RestrictsSocketAndWarnsOnTCP(t *testing.T) {
	const warning = "admin endpoint exposes all tenants to every local user"
	for name, c := range map[string]struct {
		unix, tenants, wantWarning bool
	}{
		"Unix socket":       {unix: true, tenants: true},
		"single-tenant TCP": {},
		"multi-tenant TCP":  {tenants: true, wantWarning: true},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			cfg := testConfig(dir)
			if !c.unix {
				cfg.Admin = config.Addr{Network: "tcp", Address: "127.0.0.1:0"}
			}
			if c.tenants {
				cfg.Tenants = []config.Tenant{{Name: "shop", Socket: filepath.Join(dir, "shop"), Mode: 0o660}}
			}
			var log bytes.Buffer
			a, err := Start(cfg, "test", slog.New(slog.NewTextHandler(&log, nil)))
			if err != nil {
				t.Fatal(err)
			}
			defer a.Stop()
			if c.unix {
				if info, err := os.Stat(cfg.Admin.Address); err != nil || info.Mode().Perm() != 0o600 {
					t.Errorf("socket mode = %v, %v; want 0600", info.Mode(), err)
				}
			}
			a.Stop()
			if got := strings.Contains(log.String(), warning); got != c.wantWarning {
				t.Errorf("warning logged = %v, want %v: %s", got, c.wantWarning, &log)
			}
			if c.unix {
				assertNotListening(t, cfg.Admin.Address)
			}
		})
	}
}
