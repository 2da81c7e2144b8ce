package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// writeTimeout is how long a client may take to accept an answer.
	writeTimeout = 10 * time.Second
	// lastAnswers is the time that clients have, when the server closes, to finish their messages
	// and to accept the answers.
	lastAnswers = 500 * time.Millisecond
)

// Server accepts connections and serves them. Change its fields only before Serve.
type Server struct {
	Listener net.Listener
	// Log is for lines that a client can cause as often as it likes.
	Log *slog.Logger
	// WriteTimeout is how long a client may take to accept an answer.
	WriteTimeout time.Duration
	// MemoryTimeout is how long an answer may wait for memory.
	MemoryTimeout time.Duration
	// Grace is how long Close waits for the clients together.
	Grace time.Duration

	// Context is for what the server's clients wait for. It ends when Close has waited for Grace.
	Context context.Context

	cancel  context.CancelFunc // ends Context
	buffers sync.Pool          // of *buffers that no connection uses now
	leaving atomic.Int32       // rejected connections that may still read the reason

	mu     sync.Mutex
	conns  map[*Conn]struct{} // guarded by mu
	closed bool               // guarded by mu
	wg     sync.WaitGroup     // one for each connection
}

// New returns a server for the listener. Close closes the listener. An answer waits for
// memory for at most memoryTimeout.
func New(l net.Listener, log *slog.Logger, memoryTimeout time.Duration) *Server {
	ctx, cancel := context.WithCancel(context.Background())
	return &Server{
		Log: LimitLog(log), WriteTimeout: writeTimeout, MemoryTimeout: memoryTimeout, Grace: lastAnswers,
		Context: ctx, cancel: cancel, Listener: l,
		buffers: sync.Pool{New: func() any { return new(buffers) }}, conns: make(map[*Conn]struct{}),
	}
}

// Serve passes each new connection to accept, until Close is called.
func (s *Server) Serve(accept func(net.Conn)) error {
	for {
		nc, err := s.Listener.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return nil
		case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE):
			s.Log.Error("cannot accept a connection: no file descriptors left; raise LimitNOFILE")
			time.Sleep(50 * time.Millisecond) // accept would fail at once again
		case err != nil:
			return fmt.Errorf("accept on %s: %w", s.Listener.Addr(), err)
		default:
			accept(nc)
		}
	}
}

// Go calls serve in a new goroutine, which serves the connection until it ends. After Close it does
// nothing and returns false.
func (s *Server) Go(c *Conn, serve func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return false
	}
	s.conns[c] = struct{}{}
	s.wg.Go(func() {
		serve()
		s.mu.Lock()
		delete(s.conns, c)
		s.mu.Unlock()
	})
	return true
}

// Connections returns the number of open connections.
func (s *Server) Connections() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.conns)
}

// Close stops accepting connections, and returns when all have ended. Each connection answers the
// messages that have arrived. A client in the middle of a message may finish it within Grace.
func (s *Server) Close() {
	s.Listener.Close()
	late := time.AfterFunc(s.Grace, func() {
		s.cancel()
		s.each((*Conn).Close)
	})
	defer late.Stop()
	s.each((*Conn).end)
	s.wg.Wait()
}

// each calls f for each connection. No connection is added later.
func (s *Server) each(f func(*Conn)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for c := range s.conns {
		f(c)
	}
}

// Limits for rejected clients that still read the reason: the time for each, the bytes that are
// read from each, and the number of such clients at a time. Further clients are closed at once and
// may miss the reason.
const (
	lingerTime   = time.Second
	lingerBytes  = 64 << 10
	maxLingering = 256
)

// reject closes a rejected connection after the reason was written to it. It first reads what the
// client still sends: a client that writes to a closed connection gets an error and may never read
// the reason.
func (s *Server) reject(nc net.Conn) {
	half, ok := nc.(interface{ CloseWrite() error })
	if n := s.leaving.Add(1); !ok || n > maxLingering {
		s.leaving.Add(-1)
		nc.Close()
		return
	}
	go func() {
		defer s.leaving.Add(-1)
		defer nc.Close()
		nc.SetReadDeadline(time.Now().Add(lingerTime))
		if half.CloseWrite() == nil {
			_, _ = io.CopyN(io.Discard, nc, lingerBytes) // until the peer closes, or its time is up
		}
	}()
}
