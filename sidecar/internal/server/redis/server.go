package redis

import (
	"context"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/server"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// Config configures a Server.
type Config struct {
	Address      string        // for logs
	Tenants      *tenant.Set   // the tenants of the users
	Tenant       string        // the tenant of all clients if there are no users
	Users        Users         // users that may authenticate; empty: no login needed
	Connections  *tenant.Quota // shared by all tenants (redis.connections)
	MaxArguments int           // limit for one command
	MaxCommand   int           // limit for one command, in bytes; it also limits values
	OutputBuffer int           // limit for one reply, in bytes
	IdleTimeout  time.Duration
	Timeout      time.Duration // for a command to arrive completely, plus 1 s for each MiB
	Version      string        // of the daemon
	Log          *slog.Logger
	Metrics      *Metrics
}

// memoryTimeout is how long a reply may wait for memory. It is longer than a client may take to
// read its answers, so by then the clients that do not read have been disconnected.
const memoryTimeout = 12 * time.Second

// Server serves one listener and its connections.
type Server struct {
	cfg    Config
	locker *locks.Locker
	net    *server.Server
	table  map[string]*commandSpec
	// subcommands have names such as client|id
	subcommands map[string]*commandSpec
	scripts     *scripts
	login       *login
	started     time.Time
	lastID      atomic.Int64
	stop        context.CancelFunc // ends the checks of passwords

	unauthenticated *unauthenticated
}

// New returns a server for the listener. Close closes the listener.
func New(cfg Config, listener net.Listener, l *locks.Locker) *Server {
	running, stop := context.WithCancel(context.Background())
	s := &Server{
		cfg: cfg, locker: l, net: server.New(listener, cfg.Log.With("resp", cfg.Address), memoryTimeout),
		table: newTable(), subcommands: byName(subcommands()), scripts: newScripts(), login: newLogin(cfg.Users, running.Done()), started: time.Now(), stop: stop,
		unauthenticated: newUnauthenticated(cfg.Connections.Limit()),
	}
	for name, cmd := range s.table {
		cmd.served = cfg.Metrics.served[name]
	}
	return s
}

// Serve accepts connections until Close is called.
func (s *Server) Serve() error { return s.net.Serve(s.accept) }

// accept begins to serve a connection, or refuses it when a limit is reached.
func (s *Server) accept(nc net.Conn) {
	c, err := newConn(s, nc)
	if err != nil {
		s.net.Log.Warn("connection refused", "error", err)
		nc.Close()
		return
	}
	if f := s.admit(c); f != "" {
		c.w.fail(f)
		c.Reject()
		return
	}
	if !s.net.Go(c.Conn, c.serve) {
		c.giveBack()
		c.Close()
	}
}

// admit counts the connection against the limits. It returns a failure if a limit is reached.
func (s *Server) admit(c *conn) failure {
	known := s.login.open()
	if known && !s.cfg.Connections.TryAcquire(1) || !known && !s.admitUnauthenticated(c) {
		s.cfg.Metrics.turnedAway.Inc()
		c.Warn("connection rejected: connection limit reached", "limit", s.cfg.Connections.Limit())
		return errMaxClients
	}
	if !known {
		return ""
	}
	f := c.setUser(defaultUser, s.cfg.Tenant)
	if f != "" {
		s.cfg.Connections.Release(1)
	}
	return f
}

// Connections returns the number of open connections.
func (s *Server) Connections() int { return s.net.Connections() }

// Close stops accepting connections. Each open connection answers the commands that it has read,
// and is then closed.
func (s *Server) Close() {
	s.stop()
	s.net.Close()
}
