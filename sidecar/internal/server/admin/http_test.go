package admin

import (
	"bufio"
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const plainRequest = "GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"

// serveHTTP serves h, and returns a function that opens a connection.
func serveHTTP(t *testing.T, h http.HandlerFunc) (dial func() net.Conn) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check.Must(t, err)
	s := NewHTTPServer(h, slog.New(slog.DiscardHandler))
	go func() { _ = s.Serve(l) }() // returns ErrServerClosed
	t.Cleanup(func() { s.Close() })
	return func() net.Conn {
		nc, err := net.Dial("tcp", l.Addr().String())
		check.Must(t, err)
		t.Cleanup(func() { nc.Close() })
		check.Must(t, nc.SetDeadline(time.Now().Add(check.Timeout)))
		return nc
	}
}

func expectOK(t *testing.T, nc net.Conn) {
	t.Helper()
	response, err := http.ReadResponse(bufio.NewReader(nc), nil)
	check.Must(t, err)
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Fatalf("status = %s, want 200", response.Status)
	}
}

func TestHTTPServer_LimitsLinesPerRequestNotPerConnection(t *testing.T) {
	nc := serveHTTP(t, func(http.ResponseWriter, *http.Request) {})()
	for range maxRequestLines {
		_, err := io.WriteString(nc, plainRequest)
		check.Must(t, err)
		expectOK(t, nc)
	}
}

func TestHTTPServer_ShutdownCancelsRequests(t *testing.T) {
	servers := make(chan *http.Server, 1)
	nc := serveHTTP(t, func(_ http.ResponseWriter, r *http.Request) {
		servers <- r.Context().Value(http.ServerContextKey).(*http.Server)
		<-r.Context().Done() // as a CPU profile does
	})()
	io.WriteString(nc, plainRequest)
	ctx, cancel := context.WithTimeout(t.Context(), check.Timeout)
	defer cancel()
	check.Must(t, (<-servers).Shutdown(ctx))
	expectOK(t, nc)
}

func TestHTTPServer_IdleConnectionsDoNotDisplaceRequests(t *testing.T) {
	entered, proceed := make(chan struct{}), make(chan struct{})
	dial := serveHTTP(t, func(http.ResponseWriter, *http.Request) {
		close(entered)
		<-proceed
	})
	served := dial()
	_, err := io.WriteString(served, plainRequest)
	check.Must(t, err)
	<-entered
	oldestIdle := dial()
	for range maxWaitingConnections {
		dial()
	}
	_, err = io.ReadAll(oldestIdle)
	check.Must(t, err)
	close(proceed)
	expectOK(t, served)
}
