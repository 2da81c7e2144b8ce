package redis

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// startServer starts a server and returns it with its address.
func startServer(t *testing.T, options ...func(*Config)) (*Server, string) {
	t.Helper()
	s, listener := newServer(t, newMemoryExecutor(), options...)
	go s.Serve()
	return s, listener.Addr().String()
}

func newMemoryExecutor() command.Executor {
	return journal.NewLocal(store.New(store.Limits{}), func() int64 { return 1_000_000 }, nil)
}

// newServer returns a server that does not accept connections yet.
func newServer(t testing.TB, a command.Executor, options ...func(*Config)) (*Server, net.Listener) {
	t.Helper()
	listener, err := net.Listen("unix", filepath.Join(t.TempDir(), "resp.sock"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	registry := prometheus.NewRegistry()
	l := locks.New(a, locks.Config{Log: slog.New(slog.DiscardHandler), Metrics: locks.NewMetrics(registry)})
	cfg := Config{
		Tenant: tenant.New("test", tenant.Limits{InputBuffer: 1 << 20}), Connections: NewConnectionLimit(1000),
		MaxArguments: 100, MaxCommand: 1 << 20, MaxReply: 1 << 20, Timeout: time.Minute,
		Log: slog.New(slog.DiscardHandler), Metrics: NewMetrics(registry),
	}
	for _, f := range options {
		f(&cfg)
	}
	return New(cfg, listener, l), listener
}

func mustClose(t *testing.T, s *Server) {
	t.Helper()
	closed := make(chan struct{})
	go func() {
		s.Close()
		close(closed)
	}()
	select {
	case <-closed:
	case <-time.After(10 * time.Second):
		t.Fatal("timed out waiting for Close")
	}
}

// waitFor polls done and fails the test with message on timeout.
func waitFor(t *testing.T, limit time.Duration, message string, done func() bool) {
	t.Helper()
	for start := time.Now(); !done(); time.Sleep(5 * time.Millisecond) {
		if time.Since(start) > limit {
			t.Fatal(message)
		}
	}
}

// The edge-triggered poller reports the final bytes and EOF as a single event.
func TestServe_DetectsEOFAfterFinalBytes(t *testing.T) {
	s, path := startServer(t)
	defer s.Close()
	for _, last := range []string{"\r\n", "PING\r\n", "*1\r\n$4\r\nPI", "SET k v\r\n"} {
		for range 100 {
			c := dial(t, path)
			io.WriteString(c, last)
			c.Close()
		}
	}
	waitFor(t, 10*time.Second, "connections remain open after their clients disconnected", func() bool { return s.Connections() == 0 })
}

func TestClose_DisconnectsStreamingClient(t *testing.T) {
	s, path := startServer(t)
	c := dial(t, path)
	sent := make(chan error, 1)
	go func() {
		_, err := io.Copy(c, repeatReader("SET key value\r\n"))
		sent <- err
	}()
	c.expect("+OK")
	go io.Copy(io.Discard, c.r)
	mustClose(t, s)
	if err := <-sent; err == nil || errors.Is(err, net.ErrClosed) {
		t.Errorf("write error = %v, want a disconnect by the server", err)
	}
}

// repeatReader yields its string indefinitely.
type repeatReader string

func (r repeatReader) Read(b []byte) (n int, err error) {
	for n+len(r) <= len(b) {
		n += copy(b[n:], r)
	}
	return n, nil
}

// client is a minimal RESP client.
type client struct {
	net.Conn
	t testing.TB
	r *bufio.Reader
}

func dial(t testing.TB, path string) *client {
	t.Helper()
	nc, err := net.Dial("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { nc.Close() })
	nc.SetDeadline(time.Now().Add(20 * time.Second))
	return &client{nc, t, bufio.NewReader(nc)}
}

// send sends the words as one command.
func (c *client) send(words ...string) {
	c.t.Helper()
	if _, err := io.WriteString(c, encode(words...)); err != nil {
		c.t.Fatal(err)
	}
}

func encode(words ...string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "*%d\r\n", len(words))
	for _, word := range words {
		fmt.Fprintf(&b, "$%d\r\n%s\r\n", len(word), word)
	}
	return b.String()
}

// expect reads one line and fails the test unless it starts with prefix.
func (c *client) expect(prefix string) {
	c.t.Helper()
	if line, err := c.r.ReadString('\n'); err != nil || !strings.HasPrefix(line, prefix) {
		c.t.Fatalf("reply = %q, %v; want prefix %s", line, err, prefix)
	}
}

// readUntilClosed returns the remaining data and fails the test unless the server disconnects.
func (c *client) readUntilClosed() string {
	c.t.Helper()
	got, err := io.ReadAll(c.r)
	if err != nil && !errors.Is(err, syscall.ECONNRESET) {
		c.t.Fatalf("connection was not closed: %v; received %q", err, got)
	}
	return string(got)
}

// Buffers pinned by idle connections would bypass the input buffer limit.
func TestServe_IdleConnectionsReleaseBuffers(t *testing.T) {
	s, path := startServer(t)
	defer s.Close()
	const clients, size = 60, 400_000
	value, before := strings.Repeat("v", size), check.HeapBytes()
	for i := range clients {
		c := dial(t, path)
		switch i % 3 {
		case 0:
			c.send("SET", "k", value)
		case 1:
			c.send("MSET", "k", value, "l", "w")
		case 2:
			c.send("MSET", "k", value, "l", "w")
			c.send("SET", "l", "x") // has a shorter plan, so a part of the first plan remains
			c.expect("+OK")
		}
		c.expect("+OK")
	}
	var grown int64
	waitFor(t, 10*time.Second, "idle connections retain their input buffers", func() bool {
		grown = check.HeapBytes() - before
		return grown < clients*size/4
	})
	t.Logf("%d connections retain %d bytes", clients, grown)
}
