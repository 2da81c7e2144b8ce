package app

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/preflight"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func writeTestFile(t *testing.T, content string, mode os.FileMode) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	check.Must(t, os.WriteFile(path, []byte(content), mode))
	check.Must(t, os.Chmod(path, mode))
	return path
}

func assertPreflightFails(t *testing.T, cfg config.Config, want string) {
	t.Helper()
	if err := preflight.Check(cfg, discardLogger); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("preflight.Check = %v, want an error with %q", err, want)
	}
}

func TestPreflight_PredictsStartWithoutDisturbingDaemon(t *testing.T) {
	dir := t.TempDir()
	valid := testConfig(dir)
	valid.Data = filepath.Join(dir, "data")
	valid.Journal.KeyFile = writeTestFile(t, strings.Repeat("a", 64), 0o600)
	running := startApp(t, valid)
	mustCall(t, dial(t, valid), "kv.set", "key", "k", "value", "v")

	otherKey := writeTestFile(t, strings.Repeat("b", 64), 0o600)
	public := writeTestFile(t, strings.Repeat("a", 64), 0o644)
	missing := filepath.Join(dir, "missing", "file")
	unixAddr := func(path string) config.Addr { return config.Addr{Network: "unix", Address: path} }
	mistakes := map[string]func(*config.Config){
		"not in the key file":       func(c *config.Config) { c.Journal.KeyFile = otherKey },
		"no key file is set":        func(c *config.Config) { c.Journal.KeyFile = "" },
		"accessible to other users": func(c *config.Config) { c.Journal.KeyFile = public },
		"admin_token_file":          func(c *config.Config) { c.AdminTokenFile = missing },
		"no such file": func(c *config.Config) {
			c.RESP = unixAddr(filepath.Join(dir, "resp"))
			c.RESPPasswordFile = missing
		},
		"not a directory":                 func(c *config.Config) { c.Data = public },
		"parent directory does not exist": func(c *config.Config) { c.Admin = unixAddr(missing) },
		"is not a socket":                 func(c *config.Config) { c.Socket = public },
		"cannot assign requested address": func(c *config.Config) { c.RESP = config.Addr{Network: "tcp", Address: "192.0.2.1:6379"} },
		"secret file": func(c *config.Config) {
			c.Cluster.Role = config.RoleAgent
			c.Cluster.SecretFile = missing
		},
	}
	for want, mistake := range mistakes {
		cfg := valid
		mistake(&cfg)
		assertPreflightFails(t, cfg, want)
	}
	check.Must(t, preflight.Check(valid, discardLogger))
	mustCall(t, dial(t, valid), "kv.set", "key", "k", "value", "w")

	running.Stop()
	for want, mistake := range mistakes {
		cfg := valid
		mistake(&cfg)
		a, err := Start(cfg, "test", discardLogger)
		if err == nil {
			a.Stop()
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Start = %v, want an error with %q", err, want)
		}
	}
	check.Must(t, preflight.Check(valid, discardLogger))
}

func TestPreflight_DetectsCorruptionUnderRunningDaemon(t *testing.T) {
	cfg := testConfig(t.TempDir())
	cfg.Data = filepath.Join(t.TempDir(), "data")
	running := startApp(t, cfg)
	mustCall(t, dial(t, cfg), "kv.set", "key", "k", "value", "marker")
	check.Must(t, running.backend.journal.Snapshot())
	snapshots, err := filepath.Glob(filepath.Join(cfg.Data, "snapshot-*"))
	check.Must(t, err)
	content, err := os.ReadFile(snapshots[0])
	check.Must(t, err)
	check.Must(t, os.WriteFile(snapshots[0], []byte(strings.Replace(string(content), "marker", "mArker", 1)), 0o600))
	assertPreflightFails(t, cfg, "coatcheck backup")
}

func TestPreflight_AcceptsPortInUseUnlessConfiguredTwice(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check.Must(t, err)
	defer l.Close()
	cfg := testConfig(t.TempDir())
	cfg.RESP = config.Addr{Network: "tcp", Address: l.Addr().String()}
	check.Must(t, preflight.Check(cfg, discardLogger))
	cfg.Admin = cfg.RESP
	assertPreflightFails(t, cfg, "also used by admin")

	_, port, err := net.SplitHostPort(l.Addr().String())
	check.Must(t, err)
	for _, host := range []string{"", "0.0.0.0", "::", "localhost"} {
		cfg.RESP.Address = net.JoinHostPort(host, port)
		assertPreflightFails(t, cfg, "also used by admin")
	}
	cfg.RESP.Address = net.JoinHostPort("127.0.0.1", "0")
	check.Must(t, preflight.Check(cfg, discardLogger))
}

// Files that root left behind would keep the daemon's user from starting.
func TestPreflight_CreatesNothing(t *testing.T) {
	dir := t.TempDir()
	cfg := testConfig(dir)
	for _, cfg.Data = range []string{dir, filepath.Join(dir, "missing", "data")} {
		check.Must(t, preflight.Check(cfg, discardLogger))
		if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
			t.Errorf("data = %s: found %v, %v", cfg.Data, entries, err)
		}
	}
}

func TestPreflight_ChecksClusterServer(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	tc.start(0)
	valid := tc.cfgs[0]
	check.Must(t, preflight.Check(valid, discardLogger))
	tc.stop(0)
	check.Must(t, preflight.Check(valid, discardLogger))

	cfg := valid
	cfg.Cluster.Name = "renamed"
	assertPreflightFails(t, cfg, "belongs to server")
	cfg = valid
	cfg.Cluster.TLSCert, cfg.Cluster.TLSKey, cfg.Cluster.TLSCA = "/missing", "/missing", "/missing"
	assertPreflightFails(t, cfg, "TLS private key")
}
