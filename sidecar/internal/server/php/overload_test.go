package php

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
	"github.com/coatcheck/coatcheck/tests/check"
)

// TestWhoIsSilentBetweenMessagesIsNotCutOff: A client that finishes a message slowly is served too.
func TestWhoIsSilentBetweenMessagesIsNotCutOff(t *testing.T) {
	const timeout = 100 * time.Millisecond
	h := open(t, func(c *Config, _ *locks.Config) { c.Timeout = timeout })
	r := h.greeted()
	slow := wire.AppendRequest(nil, 2, "server.ping", nil)
	r.send(slow[:7])
	check.Until(t, "the first half is read", func() bool { return unsent(r.Conn.(*net.UnixConn)) == 0 })
	r.send(slow[7:])
	r.expect(2)
	quiet := time.NewTimer(3 * timeout)
	<-quiet.C
	r.send(wire.AppendRequest(nil, 3, "server.ping", nil))
	r.expect(3)
}

// TestAGrantedSessionIsCountedBeforeItsAnswerIsMade: A client that can't get the answer does not
// get the lock. The error says why.
func TestAGrantedSessionIsCountedBeforeItsAnswerIsMade(t *testing.T) {
	const size = 4 << 20
	h := open(t, func(c *Config, _ *locks.Config) {
		c.MaxFrame = 16 << 20
		c.Tenant = tenant.New("default", tenant.Limits{OutputBuffer: 2*size + size/2}, nil)
	}).another(func(s *Server) { s.net.MemoryTimeout = time.Millisecond })
	h.s.Ready()
	holder, r := h.visit(), h.greeted()
	for i, id := range []string{"a", "b"} {
		fence := field(t, holder.ask("session.open", "id", id, "token", "h"), "fence")
		holder.ask("session.commit", "id", id, "token", "h", "fence", fence, "data", make([]byte, size), "ttl_ms", 60_000)
		r.send(wire.AppendRequest(nil, uint32(100+i), "session.open", p("id", id, "token", "w", "wait_ms", 60_000)))
	}
	check.Until(t, "both wait", func() bool { return h.l.Waiting() == 2 })
	holder.ask("session.release", "id", "a", "token", "h")
	check.Until(t, "the first answer is not read", func() bool { return h.s.cfg.Tenant.OutputBuffer.Used() >= size })
	holder.ask("session.release", "id", "b", "token", "h")
	check.Until(t, "the second is refused", func() bool { return h.s.cfg.Tenant.Rejections(tenant.ReasonOutputBuffer) == 1 })
	if h.l.Held() != 1 {
		t.Errorf("%d locks are held, want that of the first answer", h.l.Held())
	}
	for range 2 { // in any order: the refusal may be sent while the answer is made
		switch id, o, err := r.next(); id {
		case 100:
			if err != nil || len(field(t, o, "data").([]byte)) != size {
				t.Errorf("the first session is answered with %v", err)
			}
		case 101:
			if detail(wantError(t, "the second", nil, err, wire.Unavailable), "reason") != "output_buffer" {
				t.Errorf("the second session is answered with %v", err)
			}
		default:
			t.Errorf("an answer has the id %d", id)
		}
	}
	check.Until(t, "nothing is counted any more", func() bool { return h.s.cfg.Tenant.OutputBuffer.Used() == 0 })
}

// TestWhatWaitsKeepIsCounted: The memory that waits keep counts as unfinished messages. Above the
// limit, waits are refused.
func TestWhatWaitsKeepIsCounted(t *testing.T) {
	h := open(t, func(c *Config, _ *locks.Config) {
		c.Tenant = tenant.New("default", tenant.Limits{InputBuffer: 350 << 10}, nil)
	})
	quota := &h.s.cfg.Tenant.InputBuffer
	name := strings.Repeat("k", 60_000)
	h.visit().ask("lock.acquire", "name", name, "token", "holder")
	r, v := h.greeted(), h.visit()
	version := field(t, v.ask("kv.wait", "key", name), "version")
	r.send(wire.AppendRequest(nil, 2, "kv.wait", p("key", name, "version", version, "timeout_ms", 60_000)))
	check.Until(t, "the key is counted", func() bool { return quota.Used() == 2*60_000 })
	r.send(wire.AppendRequest(nil, 3, "lock.acquire", p("name", name, "token", "w", "wait_ms", 60_000)))
	check.Until(t, "the lock's name is counted", func() bool { return quota.Used() == 4*60_000+2+waitCost })
	for range 2 {
		v.fails(wire.Unavailable, "input_buffer", "lock.acquire", "name", name, "token", "w2", "wait_ms", 60_000)
	}
	v.ask("server.ping")
	if used := h.s.cfg.Tenant.Waiters.Used(); used != 2 {
		t.Errorf("%d wait, want 2", used)
	}
	r.send(wire.AppendRequest(nil, 4, "server.end_request", nil))
	check.Until(t, "nothing is counted any more", func() bool { return quota.Used() == 0 && h.s.cfg.Tenant.Waiters.Used() == 0 })
}

// TestWhatAClientCausesAtWillIsNotAFloodInTheLog.
func TestWhatAClientCausesAtWillIsNotAFloodInTheLog(t *testing.T) {
	const n = 50
	h := open(t, nil)
	holder, v := h.visit(), h.visit()
	holder.ask("session.open", "id", "abc", "token", "holder")
	for i := range n {
		v.fails(wire.Busy, "", "session.open", "id", "abc", "token", "other")
		v.fails(wire.Refused, "", "session.commit", "id", "abc", "token", "other", "fence", 1<<40, "data", "x", "ttl_ms", 60_000)
		v.ask("lock.acquire", "name", "l", "token", fmt.Sprint("t", i))
		v.ask("lock.force_release", "name", "l")
		v.ask("lock.acquire", "name", "bound", "token", fmt.Sprint("t", i), "bound", true)
		v.ask("server.end_request")
	}
	for _, line := range []string{
		"session lock not granted", "session write refused", "lock released by force", "lock released: its client ended without releasing it",
	} {
		// The line is logged once in ten seconds.
		if got := strings.Count(h.log.String(), line); got < 1 || got > 3 {
			t.Errorf("%s: %d lines for %d times", line, got, n)
		}
	}
}
