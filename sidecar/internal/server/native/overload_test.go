package native

import (
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// Completing a partial frame must clear the read deadline.
func TestMessageTimeout_IgnoresIdleConnections(t *testing.T) {
	const timeout = 100 * time.Millisecond
	srv := startServer(t, func(c *Config, _ *locks.Config) { c.MessageTimeout = timeout })
	r := srv.dialWithHello()
	ping := wire.AppendRequest(nil, 2, "server.ping", nil)
	r.send(ping[:7])
	check.Eventually(t, "the first half is read", func() bool { return sendQueueLen(r.Conn.(*net.UnixConn)) == 0 })
	r.send(ping[7:])
	r.expect(2)
	idle := time.NewTimer(3 * timeout)
	<-idle.C
	r.send(wire.AppendRequest(nil, 3, "server.ping", nil))
	r.expect(3)
}

// A waiter must not acquire the lock if there is no memory for its response.
func TestSessionOpen_ReservesOutputBufferBeforeGrant(t *testing.T) {
	const size = 4 << 20
	srv := startServer(t, func(c *Config, _ *locks.Config) {
		c.MaxFrame = 16 << 20
		c.Tenant = tenant.New("default", tenant.Limits{OutputBuffer: 2*size + size/2})
	}).startSibling(func(s *Server) { s.net.MemoryTimeout = time.Millisecond })
	srv.s.Ready()
	holder := srv.connect()
	r := srv.dialWithHello()
	for i, id := range []string{"a", "b"} {
		fencingToken := field(t, holder.mustCall("session.open", "id", id, "token", "h"), "fencing_token")
		holder.mustCall("session.commit", "id", id, "token", "h", "fencing_token", fencingToken, "data", make([]byte, size), "ttl_ms", 60_000)
		r.send(wire.AppendRequest(nil, uint32(100+i), "session.open", p("id", id, "token", "w", "wait_ms", 60_000)))
	}
	check.Eventually(t, "both requests are queued", func() bool { return srv.locker.Waiting() == 2 })
	holder.mustCall("session.release", "id", "a", "token", "h")
	check.Eventually(t, "the first response is buffered", func() bool { return srv.s.cfg.Tenant.OutputBuffer.Used() >= size })
	holder.mustCall("session.release", "id", "b", "token", "h")
	check.Eventually(t, "the second request is rejected", func() bool { return srv.s.cfg.Tenant.Rejections(tenant.ReasonOutputBuffer) == 1 })
	if srv.locker.Held() != 1 {
		t.Errorf("Held = %d, want 1", srv.locker.Held())
	}
	for range 2 { // the rejection may overtake the large response
		switch id, o, err := r.readResponse(); id {
		case 100:
			if err != nil || len(field(t, o, "data").([]byte)) != size {
				t.Errorf("first response: error %v, want the session data", err)
			}
		case 101:
			if detail(wantError(t, "second response", nil, err, wire.Unavailable), "reason") != "output_buffer" {
				t.Errorf("second response: error %v, want reason output_buffer", err)
			}
		default:
			t.Errorf("unexpected response ID %d", id)
		}
	}
	check.Eventually(t, "all quota is released", func() bool { return srv.s.cfg.Tenant.OutputBuffer.Used() == 0 })
}

// Memory retained by waits counts toward limits.input_buffer, above which new waits are rejected.
func TestWait_ChargesInputBuffer(t *testing.T) {
	srv := startServer(t, func(c *Config, _ *locks.Config) {
		c.Tenant = tenant.New("default", tenant.Limits{InputBuffer: 350 << 10})
	})
	quota := &srv.s.cfg.Tenant.InputBuffer
	name := strings.Repeat("k", 60_000)
	srv.connect().mustCall("lock.acquire", "name", name, "token", "holder")
	r := srv.dialWithHello()
	cli := srv.connect()
	version := field(t, cli.mustCall("kv.wait", "key", name), "version")
	r.send(wire.AppendRequest(nil, 2, "kv.wait", p("key", name, "version", version, "timeout_ms", 60_000)))
	check.Eventually(t, "the key is charged", func() bool { return quota.Used() == 2*60_000 })
	r.send(wire.AppendRequest(nil, 3, "lock.acquire", p("name", name, "token", "w", "wait_ms", 60_000)))
	check.Eventually(t, "the lock name and the waiter are charged", func() bool {
		return quota.Used() == 4*60_000+2+waitCost && srv.s.cfg.Tenant.Waiters.Used() == 2
	})
	for range 2 {
		cli.mustFail(wire.Unavailable, "input_buffer", "lock.acquire", "name", name, "token", "w2", "wait_ms", 60_000)
	}
	cli.mustCall("server.ping")
	if used := srv.s.cfg.Tenant.Waiters.Used(); used != 2 {
		t.Errorf("waiters = %d, want 2", used)
	}
	r.send(wire.AppendRequest(nil, 4, "server.end_request", nil))
	check.Eventually(t, "all quota is released", func() bool { return quota.Used() == 0 && srv.s.cfg.Tenant.Waiters.Used() == 0 })
}

func TestLog_OmitsSessionLocksDeniedWithoutWait(t *testing.T) {
	srv := startServer(t, nil)
	srv.connect().mustCall("session.open", "id", "abc", "token", "holder")
	for waitMillis := range 2 {
		srv.connect().mustCall("session.open", "id", "abc", "token", "other", "policy", "unlocked", "wait_ms", waitMillis)
		if isLogged := strings.Contains(srv.log.String(), "session lock wait timed out"); isLogged != (waitMillis > 0) {
			t.Errorf("after a wait of %d ms, the log is:\n%s", waitMillis, srv.log.String())
		}
	}
}

func TestLog_RateLimitsClientEvents(t *testing.T) {
	const n = 50
	srv := startServer(t, nil)
	holder := srv.connect()
	cli := srv.connect()
	holder.mustCall("session.open", "id", "abc", "token", "holder")
	for i := range n {
		cli.mustFail(wire.Busy, "", "session.open", "id", "abc", "token", "other", "wait_ms", 1)
		cli.mustFail(wire.Refused, "", "session.commit", "id", "abc", "token", "other", "fencing_token", 1<<40, "data", "x", "ttl_ms", 60_000)
		cli.mustCall("lock.acquire", "name", "l", "token", fmt.Sprint("t", i))
		cli.mustCall("lock.force_release", "name", "l")
		cli.mustCall("lock.acquire", "name", "bound", "token", fmt.Sprint("t", i), "bound", true)
		cli.mustCall("server.end_request")
	}
	for _, line := range []string{
		"session lock wait timed out", "session write rejected", "lock released by force", "released abandoned lock",
	} {
		// Each message is logged at most once every ten seconds.
		if got := strings.Count(srv.log.String(), line); got < 1 || got > 3 {
			t.Errorf("%s: logged %d times for %d events, want 1 to 3", line, got, n)
		}
	}
}

// Each request takes nearly half of the quota, so they can only be read one after the other.
func TestLargeRequests_QueueForInputBuffer(t *testing.T) {
	const clients, size = 8, 200 << 10
	srv := startServer(t, func(c *Config, _ *locks.Config) {
		c.Tenant = tenant.New("default", tenant.Limits{InputBuffer: 2*size + 1024})
	})
	var wg sync.WaitGroup
	for range clients {
		c := srv.connect()
		wg.Go(func() { c.mustCall("kv.set", "key", "k", "value", make([]byte, size)) })
	}
	wg.Wait()
	check.Eventually(t, "the quota is released", func() bool { return srv.s.cfg.Tenant.InputBuffer.Used() == 0 })
}
