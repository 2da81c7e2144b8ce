package php

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks/liveness"
	"github.com/coatcheck/coatcheck/sidecar/internal/server"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// memoryTimeout is how long an answer may wait for memory. It is shorter than the 5 s that PHP
// clients wait for an answer.
const memoryTimeout = 4 * time.Second

// Config configures a Server.
type Config struct {
	Path string                   // path of the socket
	File server.SocketPermissions // mode and owner of the socket
	// Listener is set when the socket is already open. The Server does not remove its file.
	Listener    net.Listener
	Tenant      *tenant.Tenant // the tenant that the socket serves
	Connections *tenant.Quota  // shared by all servers (limits.connections)
	MaxFrame    int            // in bytes
	// FirstLifetime is how long a session may live that was written once; 0: as long as others.
	FirstLifetime time.Duration
	Timeout       time.Duration // for hello, and for the rest of a message that has begun to arrive
	Version       string        // of the daemon; hello returns it to clients
	// UserAliases maps a user name, a UID or "*" to the user whose sessions it shares.
	UserAliases map[string]string
	// Status returns the answer to server.status for this tenant.
	Status func() (wire.Pairs, error)
	// Pool returns what server.status reports about the php-fpm pool. It asks php-fpm, which can
	// take some time. It is nil if no pool is configured, or if the pool belongs to another tenant.
	Pool func(context.Context) wire.Pairs
	// Overview returns the data of the status page as JSON.
	Overview func(context.Context) ([]byte, error)
	// Presence shows after an outage which clients still need their locks. Nil turns this off.
	Presence *liveness.File
	// Cluster reads and changes the cluster's members. It is nil without a cluster.
	Cluster Cluster
	Log     *slog.Logger
	Metrics *Metrics
}

// Server serves one socket and its connections.
type Server struct {
	cfg    Config
	locker *locks.Locker
	net    *server.Server
	ready  atomic.Bool // set by Ready
	held   sync.Map    // session bucket to *hold, for each running import
}

// ErrStarting is returned for requests that arrive before Ready is called.
var ErrStarting = errors.New("the daemon is starting")

// Ready lets the server run requests. Until then it answers them with ErrStarting.
func (s *Server) Ready() { s.ready.Store(true) }

// Listen opens the socket, unless cfg has a Listener. It replaces a socket file that no daemon
// listens on any more. It returns an error if the socket is in use.
func Listen(cfg Config, l *locks.Locker) (*Server, error) {
	listener := cfg.Listener
	if listener == nil {
		var err error
		if listener, err = server.ListenUnix(cfg.Path, cfg.File); err != nil {
			return nil, err
		}
	}
	return &Server{cfg: cfg, locker: l, net: server.New(listener, cfg.Log.With("socket", cfg.Path), memoryTimeout)}, nil
}

// TouchSocket updates the modification time of the socket's file. If a client can't connect and the
// file was modified a moment ago, the client knows that the daemon restarts, and waits for it.
func (s *Server) TouchSocket() {
	if s.cfg.Listener == nil {
		now := time.Now()
		_ = os.Chtimes(s.cfg.Path, now, now) // after an error clients only don't wait
	}
}

// Serve accepts connections until Close is called.
func (s *Server) Serve() error { return s.net.Serve(s.accept) }

// accept begins to serve a connection, or sends the reason why it is refused.
func (s *Server) accept(nc net.Conn) {
	c, err := newConn(s, nc)
	if err != nil { // the connection is closed already
		nc.Close()
		return
	}
	if e := c.admit(); e != nil {
		c.Out = wire.AppendError(nil, 0, e)
		c.Reject()
		return
	}
	if !s.net.Go(c.Conn, c.serve) {
		c.giveBack()
		c.Close()
	}
}

// admit counts the connection against the limits. It returns an error if the user is not allowed or
// a limit is reached.
func (c *conn) admit() *wire.Error {
	s, t := c.s, c.s.cfg.Tenant
	switch {
	case !t.AllowsUID(c.peer.uid):
		return c.denyUser()
	case !s.cfg.Connections.TryAcquire(1):
		s.cfg.Metrics.turnedAway.Inc()
		c.Warn("connection refused: too many", "limit", s.cfg.Connections.Limit())
		return tooMany("limits.connections", "on this daemon", s.cfg.Connections.Limit())
	case !c.JoinTenant(t):
		s.cfg.Connections.Release(1)
		c.ReportRejection(c.s.cfg.Tenant, tenant.ReasonConnections, "connection refused: the tenant has too many", "limit", t.Connections.Limit())
		return tooMany(t.Setting("connections"), "of tenant "+t.Name, t.Connections.Limit())
	}
	return nil
}

func (c *conn) giveBack() {
	c.LeaveTenant()
	c.s.cfg.Connections.Release(1)
}

func (c *conn) denyUser() *wire.Error {
	setting, uid := c.s.cfg.Tenant.Setting("allowed_uids"), c.peer.uid
	c.ReportRejection(c.s.cfg.Tenant, tenant.ReasonUID, "connection refused: the user is not allowed", "setting", setting)
	return failure(wire.Refused, tenant.ReasonUID.String(), fmt.Sprintf("the user with number %d may not use this socket (%s)", uid, setting),
		"uid", uid, "setting", setting)
}

func tooMany(setting, whose string, limit int64) *wire.Error {
	return overLimit(wire.Unavailable, tenant.ReasonConnections,
		fmt.Sprintf("%d connections %s are open, which is the limit (%s)", limit, whose, setting), limit, setting)
}

// Connections returns the number of open connections.
func (s *Server) Connections() int { return s.net.Connections() }

// Close stops listening, answers the requests that have arrived, and closes the connections.
// Requests that wait get an error that says that the daemon stops, so that their clients can wait
// at the next daemon. Locks stay held until their leases end, so that their holders can commit to
// the next daemon.
//
// The socket's file stays: see TouchSocket.
func (s *Server) Close() {
	s.TouchSocket()
	s.net.Listener.Close() // first, so that no client asks this daemon again
	s.locker.Stop()
	s.net.Close()
}
