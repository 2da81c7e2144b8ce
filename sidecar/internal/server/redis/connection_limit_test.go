package redis

import (
	"bytes"
	"io"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"
)

func withPassword(c *Config) { c.Password = newPassword([]byte("secret")) }

func TestAdmit_EvictsIdleUnauthenticatedConnections(t *testing.T) {
	s, path := startServer(t, withPassword, func(c *Config) { c.Connections = NewConnectionLimit(10) })
	defer s.Close()
	var authenticated []*client
	for range 8 {
		for range 12 {
			dial(t, path)
		}
		c := dial(t, path)
		c.send("AUTH", "secret")
		c.expect("+OK")
		authenticated = append(authenticated, c)
	}
	for _, c := range authenticated {
		c.send("PING")
		c.expect("+PONG")
	}
	waitFor(t, 10*time.Second, "evicted connections are still open", func() bool { return s.Connections() <= 10 })
	for range 2 { // authenticated connections may use the whole limit
		c := dial(t, path)
		c.send("AUTH", "secret")
		c.expect("+OK")
	}
	dial(t, path).expect(string("-" + errMaxClients))
	for _, c := range authenticated {
		c.Close()
	}
	waitFor(t, 10*time.Second, "connection quota was not released", func() bool {
		l := s.cfg.Connections
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.open == 2
	})
}

func TestAdmit_EvictsUnauthenticatedConnectionOfOtherListener(t *testing.T) {
	limit := NewConnectionLimit(1)
	shareLimit := func(c *Config) { c.Connections = limit }
	flooded, floodedPath := startServer(t, shareLimit, withPassword)
	defer flooded.Close()
	other, otherPath := startServer(t, shareLimit)
	defer other.Close()
	idle := dial(t, floodedPath)
	idle.send("PING")
	idle.expect(string("-" + errNoAuth))
	c := dial(t, otherPath)
	c.send("PING")
	c.expect("+PONG")
	if got := idle.readUntilClosed(); got != "" {
		t.Errorf("the evicted client received %q", got)
	}
}

// The deadline applies to idle and active clients alike, but only until they authenticate.
func TestAuth_EnforcesDeadline(t *testing.T) {
	s, path := startServer(t, withPassword, func(c *Config) { c.Timeout = 300 * time.Millisecond })
	defer s.Close()
	authenticated := dial(t, path)
	authenticated.send("AUTH", "secret")
	authenticated.expect("+OK")
	const want = "-ERR no AUTH within 300ms (limits.message_timeout)\r\n"
	if got := dial(t, path).readUntilClosed(); got != want {
		t.Errorf("idle client received %q, want the timeout error", got)
	}
	active := dial(t, path)
	go func() {
		for {
			if _, err := io.WriteString(active, "\r\n"); err != nil { // not a command, so not counted
				return
			}
		}
	}()
	got := active.readUntilClosed()
	// A connection reset may truncate the final reply.
	if !strings.HasPrefix(want, got) {
		t.Errorf("active client received %q, want the timeout error", got)
	}
	authenticated.send("PING")
	authenticated.expect("+PONG")
}

// syncBuffer is a log destination that is safe for concurrent use.
type syncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (w *syncBuffer) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.b.Write(p)
}

func (w *syncBuffer) count(substring string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return strings.Count(w.b.String(), substring)
}

// Pipelining must not bypass the limit, and the resulting warnings must be rate-limited.
func TestAuth_DisconnectsAfterRepeatedFailures(t *testing.T) {
	log := &syncBuffer{}
	s, path := startServer(t, withPassword, func(c *Config) { c.Log = slog.New(slog.NewTextHandler(log, nil)) })
	defer s.Close()
	c := dial(t, path)
	for i := range maxAuthFailures - 1 {
		c.send("HELLO", "2", "AUTH", "default", string(rune('0'+i)))
		c.expect(string("-" + errWrongPass))
	}
	c.send("AUTH", "secret")
	c.expect("+OK")
	for range 3 {
		c = dial(t, path)
		c.send("AUTH", "default", "secretx")
		io.WriteString(c, strings.Repeat(encode("AUTH", "default", "wrong"), 50))
		if got := c.readUntilClosed(); strings.Count(got, "\r\n") != maxAuthFailures || strings.Count(got, string(errWrongPass)) != maxAuthFailures {
			t.Errorf("replies = %q, want %d WRONGPASS errors", got, maxAuthFailures)
		}
		io.WriteString(dial(t, path), "POST / HTTP/1.1\r\n")
	}
	const authWarning, httpWarning = "authentication failed", "HTTP request on the Redis endpoint"
	waitFor(t, 10*time.Second, "warnings were not logged", func() bool {
		return log.count(httpWarning) > 0 && log.count(authWarning) > 0
	})
	if n, m := log.count(authWarning), log.count(httpWarning); n != 1 || m != 1 {
		t.Errorf("logged %d authentication and %d HTTP warnings, want one of each", n, m)
	}
}

func TestAuth_LimitsInputAndRepliesUntilAuthenticated(t *testing.T) {
	s, path := startServer(t, withPassword)
	defer s.Close()
	noAuthReplies := strings.Repeat("-"+string(errNoAuth)+"\r\n", maxUnauthenticatedCommands)
	for _, c := range []struct{ input, want string }{
		{strings.Repeat("x", maxUnauthenticatedInput+1), "-ERR Protocol error: unauthenticated command is too large\r\n"},
		{strings.Repeat("PING\r\n", maxUnauthenticatedCommands+1), noAuthReplies + "-ERR Protocol error: too many commands before AUTH\r\n"},
	} {
		client := dial(t, path)
		if _, err := io.WriteString(client, c.input); err != nil {
			t.Fatal(err)
		}
		if got := client.readUntilClosed(); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
