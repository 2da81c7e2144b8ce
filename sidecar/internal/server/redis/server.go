package redis

import (
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/server"
	"github.com/coatcheck/coatcheck/sidecar/internal/session"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// Config configures a Server.
type Config struct {
	Address      string           // for logs
	Tenant       *tenant.Tenant   // of all clients
	Password     *Password        // nil disables authentication
	Site         *session.Site    // nil unless this is a Unix socket of the default tenant
	Connections  *ConnectionLimit // shared by all listeners
	MaxArguments int              // limit for one command
	MaxCommand   int              // maximum size of a command or value in bytes
	MaxReply     int              // maximum reply size in bytes
	IdleTimeout  time.Duration
	Timeout      time.Duration // for receiving a command; extended by 1 s per MiB
	Version      string        // daemon version, reported by INFO
	Eviction     string        // memory.eviction, reported by CONFIG GET
	Batching     bool          // execute pipelines in batches, to save round trips between nodes
	Log          *slog.Logger
	Metrics      *Metrics

	// GroupOfKey returns a key's replication group, from 0 to 63. It is nil on a standalone daemon.
	GroupOfKey func(key []byte) int
	// Store predicts whether queued writes fit. It is nil in a cluster, where other nodes may hold the keys.
	Store *store.Store
	// SplitTransactions executes a transaction that spans groups as one transaction per group.
	SplitTransactions bool
}

// memoryTimeout bounds the wait for reply memory. It exceeds the write timeout, so stalled clients
// are disconnected and their memory is freed first.
const memoryTimeout = 12 * time.Second

// Server serves one listener and its connections.
type Server struct {
	cfg    Config
	locker *locks.Locker
	net    *server.Server
	table  map[string]*commandSpec
	// subcommands is keyed by names such as "client|id".
	subcommands map[string]*commandSpec
	scripts     *scriptCache
	started     time.Time
	lastID      atomic.Int64
	inputBytes  atomic.Int64 // reported by INFO
	outputBytes atomic.Int64 // reported by INFO
}

// New returns a server for the listener. Close closes the listener.
func New(cfg Config, listener net.Listener, l *locks.Locker) *Server {
	s := &Server{
		cfg:         cfg,
		locker:      l,
		net:         server.New(listener, cfg.Log.With("resp", cfg.Address), memoryTimeout),
		table:       newTable(),
		subcommands: byName(subcommands()),
		scripts:     newScriptCache(),
		started:     time.Now(),
	}
	for name, cmd := range s.table {
		cmd.successes = cfg.Metrics.successes[name]
	}
	return s
}

// Serve accepts connections until Close is called.
func (s *Server) Serve() error { return s.net.Serve(s.accept) }

// accept starts serving a connection, or rejects it if a limit is reached.
func (s *Server) accept(nc net.Conn) {
	c, err := newConn(s, nc)
	if err != nil {
		s.net.Log.Warn("connection rejected", "error", err)
		nc.Close()
		return
	}
	if errReply := s.admit(c); errReply != "" {
		c.w.fail(errReply)
		c.Reject()
		return
	}
	if !s.net.Go(c.Conn, c.serve) {
		c.releaseQuotas()
		c.Close()
	}
}

// admit acquires the connection's quotas.
func (s *Server) admit(c *conn) errorReply {
	if err := c.admitToSite(); err != nil {
		s.cfg.Metrics.rejected.Inc()
		c.Warn("connection rejected", "error", err)
		return errorReply("NOPERM " + err.Error())
	}
	if !s.cfg.Connections.acquire(c) {
		s.cfg.Metrics.rejected.Inc()
		c.Warn("connection rejected: connection limit reached", "limit", s.cfg.Connections.limit)
		return errMaxClients
	}
	if s.requiresPassword() {
		return ""
	}
	errReply := c.grantAccess()
	if errReply != "" {
		s.cfg.Connections.release(c)
	}
	return errReply
}

// Connections returns the number of open connections.
func (s *Server) Connections() int { return s.net.Connections() }

// Close stops accepting connections and closes each open one after replying to the commands already
// read.
func (s *Server) Close() { s.net.Close() }
