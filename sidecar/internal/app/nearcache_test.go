package app

import (
	"bytes"
	"encoding/binary"
	"maps"
	"net"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/nearcache"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// attachedClient is a connection that has mapped its tenant's region, if there is one.
type attachedClient struct {
	t      *testing.T
	conn   *net.UnixConn
	region []byte
}

func attachClient(t *testing.T, socket string) *attachedClient {
	t.Helper()
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: socket})
	check.Must(t, err)
	t.Cleanup(func() { conn.Close() })
	check.Must(t, conn.SetDeadline(time.Now().Add(waitTimeout)))
	c := &attachedClient{t: t, conn: conn}
	c.call("hello", "version", wire.Version, "client", "test")
	before := nearcache.Now()
	frame, control := c.call("cache.attach")
	var resp wire.CacheAttachResponse
	check.Must(t, wire.DecodeResult(frame, &resp))
	if resp.Size == 0 && len(control) == 0 {
		return c
	}
	if resp.NowMillis < before || resp.NowMillis > nearcache.Now() {
		t.Errorf("now_ms = %d for a request at %d", resp.NowMillis, before)
	}
	messages, err := unix.ParseSocketControlMessage(control)
	check.Must(t, err)
	fds, err := unix.ParseUnixRights(&messages[0])
	check.Must(t, err)
	defer unix.Close(fds[0])
	c.region, err = unix.Mmap(fds[0], 0, int(resp.Size), unix.PROT_READ, unix.MAP_SHARED)
	check.Must(t, err)
	t.Cleanup(func() { check.Must(t, unix.Munmap(c.region)) })
	return c
}

// call returns a short response and its control message.
func (c *attachedClient) call(method string, params ...any) (frame, control []byte) {
	c.t.Helper()
	_, err := c.conn.Write(wire.AppendRequest(nil, 1, method, pairs(params)))
	check.Must(c.t, err)
	buffer, control := make([]byte, 1<<10), make([]byte, unix.CmsgSpace(4))
	n, controlLen, _, _, err := c.conn.ReadMsgUnix(buffer, control)
	check.Must(c.t, err)
	frame, _, err = wire.NextFrame(buffer[:n], len(buffer))
	check.Must(c.t, err)
	_, _, err = wire.DecodeResponse(frame)
	check.Must(c.t, err)
	return frame, control[:controlLen]
}

func (c *attachedClient) cacheValue(value string) {
	c.call("kv.set", "key", "k", "value", value)
	c.call("kv.get", "key", "k")
	c.call("kv.get", "key", "k")
}

func nearCacheConfig(t *testing.T) config.Config {
	cfg := testConfig(t.TempDir())
	cfg.Memory.NearCache = nearcache.MinSize
	return cfg
}

func TestNearCache_IsPerTenant(t *testing.T) {
	cfg := nearCacheConfig(t)
	cfg.Tenants = []config.Tenant{{Name: "other", Socket: cfg.Socket + "2", Mode: 0o600}}
	startApp(t, cfg)
	clients := map[string]*attachedClient{"first secret": attachClient(t, cfg.Socket), "second secret": attachClient(t, cfg.Socket+"2")}
	for secret, c := range clients {
		c.cacheValue(secret)
	}
	for own, c := range clients {
		for secret := range clients {
			if found := bytes.Contains(c.region, []byte(secret)); found != (secret == own) {
				t.Errorf("the region with the %s contains the %s: %t", own, secret, found)
			}
		}
	}
}

func TestNearCache_EndsBeforeTheSocketsClose(t *testing.T) {
	cfg := nearCacheConfig(t)
	a := startApp(t, cfg)
	c := attachClient(t, cfg.Socket)
	isLive := func() bool { return binary.NativeEndian.Uint32(c.region[64:]) != 0 }
	if !isLive() {
		t.Error("a new region is not live")
	}
	for i, hook := range a.stopHooks {
		if hook.name == "sockets" {
			a.stopHooks[i].run = func() error {
				if isLive() {
					t.Error("the region is live when a successor can take the socket")
				}
				return hook.run()
			}
		}
	}
	check.Must(t, a.Stop())
}

func TestNearCache_ReportsStatistics(t *testing.T) {
	cfg := nearCacheConfig(t)
	startApp(t, cfg)
	c := attachClient(t, cfg.Socket)
	c.cacheValue("v")
	c.call("kv.get", "key", "k")
	c.call("cache.report", "hits", 5)
	c.call("kv.del", "key", "k")
	for path, wants := range map[string][]string{
		"/metrics": {
			`coatcheck_near_cache_hits_total{reader="extension",tenant="default"} 5`,
			`coatcheck_near_cache_hits_total{reader="daemon",tenant="default"} 1`,
			`coatcheck_near_cache_misses_total{tenant="default"} 2`,
			`coatcheck_near_cache_invalidations_total{tenant="default"} 1`,
		},
		"/v1/status": {`"size":1048576,"hits":6,"misses":2,"hit_percent":75,"invalidations":1`, `"memory":1048576`},
		"/":          {"75 % <small>invalidations: 1</small>"},
	} {
		_, body := adminGet(t, cfg, path)
		compact := func(s string) string { return strings.Join(strings.Fields(s), "") }
		for _, want := range wants {
			if !strings.Contains(compact(body), compact(want)) {
				t.Errorf("%s lacks %s", path, want)
			}
		}
	}
}

func TestNearCache_CanBeDisabled(t *testing.T) {
	cfg := nearCacheConfig(t)
	cfg.Memory.NearCache = 0
	startApp(t, cfg)
	c := attachClient(t, cfg.Socket)
	c.cacheValue("v")
	if c.region != nil {
		t.Error("a client received a region")
	}
}

func TestNearCache_AutoSizeFollowsTheLimits(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct {
		limit   config.AutoSize
		tenants []config.Tenant
		want    map[string]int64
	}{
		{0, nil, map[string]int64{"default": 32 * mib}},
		{4096 * mib, nil, map[string]int64{"default": 32 * mib}},
		{64 * mib, nil, map[string]int64{"default": 4 * mib}},
		{256 * mib, []config.Tenant{{Name: "b", MemoryLimit: 32 * mib}}, map[string]int64{"default": 8 * mib, "b": 2 * mib}},
	} {
		cfg := config.Default()
		cfg.Memory.Limit = c.limit
		cfg.Tenants = c.tenants
		got := newBackend(&environment{cfg: cfg, log: discardLogger}).nearCacheSizes()
		if !maps.Equal(got, c.want) {
			t.Errorf("with a limit of %d, sizes = %v, want %v", c.limit, got, c.want)
		}
	}
}

func TestNearCache_IsDiagnosedApartFromSessions(t *testing.T) {
	cfg := nearCacheConfig(t)
	cfg.Data = t.TempDir()
	a := startApp(t, cfg)
	attachClient(t, cfg.Socket)
	report := fetchDetails(t, a)
	if m := report.Contents; m.MemoryDetails.NearCacheBytes != nearcache.MinSize {
		t.Errorf("memory = %+v, want only the near cache", m)
	}
	if report.Details.Disk.SnapshotBytes != a.backend.store.EstimateEmptySnapshotSize() {
		t.Errorf("the snapshot of an empty store is estimated at %d bytes", report.Details.Disk.SnapshotBytes)
	}
}
