package native

import (
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// call sends a request and returns its result.
func (r *rawConn) call(id uint32, method string, params ...any) any {
	r.t.Helper()
	r.send(wire.AppendRequest(nil, id, method, p(params...)))
	return r.expect(id)
}

func TestCancel_EndsOnlyItsOwnWait(t *testing.T) {
	srv := startServer(t, nil)
	holder := srv.connect()
	holder.mustCall("lock.acquire", "name", "l", "token", "holder")
	r := srv.dialWithHello()
	r.send(wire.AppendRequest(nil, 2, "lock.acquire", p("name", "l", "token", "a", "wait_ms", 600_000)))
	r.send(wire.AppendRequest(nil, 3, "lock.acquire", p("name", "l", "token", "b", "wait_ms", 600_000)))
	r.call(4, "server.cancel", "request_id", 2)
	holder.mustCall("lock.release", "name", "l", "token", "holder")
	r.expect(3)
}

func TestCancel_ReleasesOnlyNewGrants(t *testing.T) {
	for _, bound := range []bool{true, false} {
		r := startServer(t, nil).dialWithHello()
		r.call(2, "lock.acquire", "name", "old", "token", "t", "bound", bound)
		r.call(3, "session.open", "id", "old", "token", "t")
		r.call(4, "lock.acquire", "name", "old", "token", "t", "bound", bound)
		r.call(5, "lock.renew", "name", "old", "token", "t", "bound", bound)
		r.call(6, "lock.acquire", "name", "new", "token", "t", "bound", bound)
		r.call(7, "session.open", "id", "new", "token", "t")
		r.call(8, "server.cancel", "request_id", 4, "count", 4)
		for name, want := range map[string]bool{"old": true, "new": false} {
			if held := r.call(9, "lock.info", "name", name) != nil; held != want {
				t.Errorf("bound %v: lock %s held = %v", bound, name, held)
			}
			if held := r.call(10, "session.is_locked", "id", name, "token", "t"); held != want {
				t.Errorf("session %s held = %v", name, held)
			}
		}
	}
}

func TestEndRequest_WorkerScope(t *testing.T) {
	cli := startServer(t, nil).connect()
	cli.mustCall("lock.acquire", "name", "job", "token", "t", "bound", true)
	cli.mustCall("lock.acquire", "name", "loop", "token", "t", "bound", true, "worker", true)
	cli.mustCall("server.end_request", "worker", true)
	if cli.mustCall("lock.info", "name", "job") != nil || cli.mustCall("lock.info", "name", "loop") == nil {
		t.Errorf("held after a job: %v", cli.mustCall("lock.list"))
	}
	cli.mustCall("server.end_request")
	if cli.mustCall("lock.info", "name", "loop") != nil {
		t.Error("a worker-scoped lock outlived the PHP request")
	}
}

// After a timeout, a client neither reads the late response nor completes its request until it
// next uses the connection.
func TestLockHolder_ExemptFromIOTimeouts(t *testing.T) {
	srv := startServer(t, nil).startSibling(func(s *Server) {
		s.net.WriteTimeout = 10 * time.Millisecond
		s.cfg.MessageTimeout = time.Second
		s.Ready()
	})
	reader := srv.dialWithHello()
	reader.call(2, "lock.acquire", "name", "r", "token", "t", "bound", true)
	reader.call(3, "kv.set", "key", "k", "value", make([]byte, 900_000))
	reader.send(wire.AppendRequest(nil, 4, "kv.get", p("key", "k")))
	writer := srv.dialWithHello()
	writer.call(2, "lock.acquire", "name", "w", "token", "t", "bound", true)
	ping := wire.AppendRequest(nil, 3, "server.ping", nil)
	writer.send(ping[:5])

	lockless := srv.dialWithHello()
	lockless.send(ping[:5])
	_, result, err := lockless.readResponse()
	wantError(t, "an incomplete request without locks", result, err, wire.Protocol)

	reader.expect(4)
	writer.send(ping[5:])
	writer.expect(3)
}
