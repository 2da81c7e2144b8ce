package admin

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/admission"
)

// These limits apply before a request is authenticated, and together bound the memory of a flood.
const (
	maxWaitingConnections = 512 // idle, or sending a request
	maxServedConnections  = 256 // in a handler; more than all endpoints' maxConcurrentRequests
	maxClosingConnections = 64  // evicted, with a goroutine that has yet to exit
	maxHeaderBytes        = 16 << 10
	maxRequestLines       = 100       // a parsed header costs far more than its bytes
	maxBodyBytes          = 256 << 10 // fits a form with the longest lock name
	readTimeout           = 5 * time.Second
	idleTimeout           = time.Minute
)

var errTooManyLines = errors.New("the request has too many lines")

// HTTPServer serves a handler with bounded memory. A connection that has yet to send its request
// never displaces one that is being served.
type HTTPServer struct {
	*http.Server
	waiting, served *admission.Queue[net.Conn]
	// goroutines is a semaphore. On a busy host, it stops the listener from accepting faster than
	// evicted connections release their memory.
	goroutines chan struct{}
}

type connKey struct{}

// NewHTTPServer returns a server for h.
func NewHTTPServer(h http.Handler, log *slog.Logger) *HTTPServer {
	s := &HTTPServer{
		waiting: admission.NewConnQueue(maxWaitingConnections),
		served:  admission.NewConnQueue(maxServedConnections),

		goroutines: make(chan struct{}, maxWaitingConnections+maxServedConnections+maxClosingConnections),
	}
	// A CPU profile must not delay a restart, for which PHP's requests are waiting.
	requests, cancelRequests := context.WithCancel(context.Background())
	s.Server = &http.Server{
		BaseContext:    func(net.Listener) context.Context { return requests },
		Handler:        s.trackServed(http.MaxBytesHandler(h, maxBodyBytes)),
		ConnContext:    func(ctx context.Context, nc net.Conn) context.Context { return context.WithValue(ctx, connKey{}, nc) },
		ConnState:      s.trackWaiting,
		ReadTimeout:    readTimeout,
		IdleTimeout:    idleTimeout,
		MaxHeaderBytes: maxHeaderBytes,
		ErrorLog:       slog.NewLogLogger(log.Handler(), slog.LevelWarn),
	}
	s.RegisterOnShutdown(cancelRequests)
	return s
}

// Serve is like [http.Server.Serve].
func (s *HTTPServer) Serve(l net.Listener) error { return s.Server.Serve(lineLimitListener{l}) }

func (s *HTTPServer) trackWaiting(nc net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew: // on the listener's goroutine
		s.goroutines <- struct{}{}
		s.waiting.Add(nc, nc.RemoteAddr())
	case http.StateIdle:
		nc.(*lineLimitConn).lines.Store(0)
	case http.StateClosed:
		s.waiting.Remove(nc)
		<-s.goroutines
	}
}

func (s *HTTPServer) trackServed(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		nc := r.Context().Value(connKey{}).(net.Conn)
		s.waiting.Remove(nc)
		s.served.Add(nc, nc.RemoteAddr())
		defer s.waiting.Add(nc, nc.RemoteAddr())
		defer s.served.Remove(nc)
		h.ServeHTTP(w, r)
	})
}

type lineLimitListener struct{ net.Listener }

func (l lineLimitListener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &lineLimitConn{Conn: nc}, nil
}

// lineLimitConn enforces maxRequestLines, for which package http has no setting.
type lineLimitConn struct {
	net.Conn
	lines atomic.Int64 // received since the last response
}

func (c *lineLimitConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.lines.Add(int64(bytes.Count(b[:n], []byte{'\n'}))) > maxRequestLines {
		return 0, errTooManyLines
	}
	return n, err
}
