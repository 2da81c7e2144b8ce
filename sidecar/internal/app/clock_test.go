package app

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/clock"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// fakeHost alters the clocks that the daemons of a test read.
type fakeHost struct {
	wallError atomic.Int64 // ms
	reboots   atomic.Int64
}

func newFakeHost(t *testing.T) *fakeHost {
	h := new(fakeHost)
	readHostClocks = func() clock.Host {
		host := clock.ReadHost()
		host.Wall += h.wallError.Load()
		host.BootID = fmt.Sprint("boot", h.reboots.Load())
		return host
	}
	t.Cleanup(func() { readHostClocks = clock.ReadHost })
	return h
}

func (h *fakeHost) step(d time.Duration) { h.wallError.Add(d.Milliseconds()) }

const testLifetime = 10 * time.Minute

var clockTestKey = command.ForKey(command.Keyspace{Tenant: config.DefaultTenant}, []byte("key"))

func mustExecute(t *testing.T, a *App, c command.Command) (r command.Result) {
	t.Helper()
	var err error
	waitFor(t, "the key has a leader", func() bool {
		r, err = a.backend.executor.Do(t.Context(), c)
		return !command.IsTransient(err)
	})
	check.Must(t, err)
	return r
}

func acquireCommand(token string) *command.LockAcquire {
	return &command.LockAcquire{Header: clockTestKey, Claim: command.Claim{Token: []byte(token), Lease: testLifetime}}
}

func createSessionAndLock(t *testing.T, a *App) {
	t.Helper()
	mustExecute(t, a, &command.SessionCommit{Header: clockTestKey, Value: []byte("data"), TTLMillis: testLifetime.Milliseconds()})
	mustExecute(t, a, acquireCommand("first"))
}

func assertLifetime(t *testing.T, what string, ms int64) {
	t.Helper()
	if left := time.Duration(ms) * time.Millisecond; left < testLifetime/2 || left > testLifetime+time.Minute {
		t.Errorf("%s expires in %v, want about %v", what, left, testLifetime)
	}
}

func assertSessionAndLock(t *testing.T, a *App) {
	t.Helper()
	if !mustExecute(t, a, &command.SessionExists{Header: clockTestKey}).Found {
		t.Error("the session has expired")
	}
	second := acquireCommand("second")
	r := mustExecute(t, a, second)
	if r.Status != command.Busy {
		t.Fatal("the lock was granted twice")
	}
	assertLifetime(t, "the lease", second.Response.Holder.Until-r.Now)
}

func TestWallClockStep_PreservesLifetimes(t *testing.T) {
	// Each returns the configuration of the next run.
	stops := map[string]func(t *testing.T, a *App, host *fakeHost) config.Config{
		"restart": func(_ *testing.T, a *App, _ *fakeHost) config.Config {
			a.Stop()
			return a.cfg
		},
		"kill": func(t *testing.T, a *App, _ *fakeHost) config.Config {
			cfg := a.cfg
			cfg.Data = filepath.Join(t.TempDir(), "data")
			check.Must(t, os.CopyFS(cfg.Data, os.DirFS(a.cfg.Data)))
			check.Must(t, os.Chmod(cfg.Data, 0o700))
			a.Stop()
			return cfg
		},
		"reboot": func(_ *testing.T, a *App, host *fakeHost) config.Config {
			a.Stop()
			host.reboots.Add(1)
			return a.cfg
		},
	}
	for name, stop := range stops {
		for _, step := range []time.Duration{2 * time.Hour, -2 * time.Hour} {
			t.Run(fmt.Sprint(name, step), func(t *testing.T) {
				host := newFakeHost(t)
				cfg := testConfig(t.TempDir())
				cfg.Data = filepath.Join(t.TempDir(), "data")
				a := startApp(t, cfg)
				createSessionAndLock(t, a)
				host.step(step)
				assertSessionAndLock(t, a)
				for range 2 {
					a = startApp(t, stop(t, a, host))
					assertSessionAndLock(t, a)
				}
			})
		}
	}
}

// startServers starts the first n servers, with as many replicas.
func (tc *testCluster) startServers(n int) {
	tc.t.Helper()
	for i := range n {
		tc.cfgs[i].Cluster.Replicas = n
		tc.start(i)
	}
}

func (tc *testCluster) stopServers(n int) {
	for _, a := range tc.apps[:n] {
		a.Stop()
	}
}

func (tc *testCluster) bootstrap(n int) {
	tc.t.Helper()
	waitFor(tc.t, "the cluster is bootstrapped", func() bool {
		return tc.apps[0].backend.clusterAdmin().Bootstrap(tc.t.Context(), foundingServers[:n]) == nil
	})
}

func TestWallClockStep_PreservesLifetimesInCluster(t *testing.T) {
	check.Slow(t)
	for _, servers := range []int{1, 3} {
		t.Run(fmt.Sprint(servers, " servers"), func(t *testing.T) {
			host := newFakeHost(t)
			tc := newTestCluster(t)
			tc.startServers(servers)
			tc.bootstrap(servers)
			createSessionAndLock(t, tc.apps[0])
			host.step(2 * time.Hour)
			tc.stopServers(servers)
			tc.startServers(servers)
			assertSessionAndLock(t, tc.apps[0])
		})
	}
}

// Backups and exports are read by other clocks than the daemon's.
func TestDump_HasUnixTimes(t *testing.T) {
	newFakeHost(t).step(-2 * time.Hour)
	cfg := testConfig(t.TempDir())
	createSessionAndLock(t, startApp(t, cfg))
	var chunk wire.DumpResponse
	check.Must(t, dial(t, cfg).CallInto(t.Context(), "server.dump", wire.Fields("offset", 0, "sessions_only", true), &chunk))
	_, n := binary.Uvarint(chunk.Data)
	session, _, err := store.DecodeSession(chunk.Data[n:], 0)
	check.Must(t, err)
	assertLifetime(t, "the session", session.ExpiresAt-time.Now().UnixMilli())
}
