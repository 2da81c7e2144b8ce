package transport

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/admission"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
)

const (
	// handshakeTimeout is long because concurrent handshakes share the CPU. If all of them timed
	// out together, so would their retries, and no agent would ever connect.
	handshakeTimeout = 20 * time.Second

	maxGreeting = 4 << 10 // bytes
)

// greeting is the body of a hello or welcome frame.
type greeting struct {
	Address         // the sender
	To       uint64 `json:"to"` // node ID of the intended recipient
	MaxFrame int    `json:"max_frame"`
	Version  string `json:"version,omitempty"` // of the sender's release
	// SaysGoodbye is set by an agent that announces a clean stop; see Cluster.ExpectDeparture.
	SaysGoodbye bool `json:"says_goodbye,omitempty"`
}

// VersionOf returns the release of this node or of a connected one, and otherwise the empty string.
func (c *Cluster) VersionOf(id uint64) string {
	if id == c.self.ID {
		return c.cfg.Version
	}
	if co := c.connTo(id); co != nil {
		return co.peer.Version
	}
	return ""
}

func (c *Cluster) sendGreeting(co *conn, k kind, to uint64) error {
	g := greeting{Address: c.self, To: to, MaxFrame: c.cfg.MaxFrame, Version: c.cfg.Version, SaysGoodbye: c.cfg.Agent && !c.cfg.IsTemporary}
	return co.send(frame{kind: k, body: mustMarshal(g)}, co.maxBacklog())
}

func mustMarshal(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic("cluster: encode JSON: " + err.Error()) // callers pass only strings and numbers
	}
	return b
}

// decodeGreeting decodes and validates a greeting. node is the name in the sender's certificate.
func decodeGreeting(b []byte, node string) (g greeting, err error) {
	if err := json.Unmarshal(b, &g); err != nil {
		return g, errors.New("malformed greeting")
	}
	if err := g.parse(); err != nil {
		return g, err
	}
	if g.Name != node {
		return g, fmt.Errorf("peer claims to be %s, but its certificate is for %s", g.Name, node)
	}
	if g.MaxFrame < minFrame || g.MaxFrame > maxFrame {
		return g, fmt.Errorf("peer's maximum frame size of %d bytes is out of range", g.MaxFrame)
	}
	return g, nil
}

// readGreeting reads a greeting frame of the given kind into co.peer.
func (co *conn) readGreeting(want kind, node string) error {
	f, err := readFrame(co.in, maxGreeting)
	switch {
	case err != nil:
		return err
	case f.kind == kindHandshakeRejected:
		return fmt.Errorf("peer rejected the handshake: %.500q", f.body)
	case f.kind != want:
		return fmt.Errorf("%w: expected a greeting", errInvalidFrame)
	}
	co.peer, err = decodeGreeting(f.body, node)
	return err
}

func (c *Cluster) handshakeTimeout() time.Duration {
	return cmp.Or(c.cfg.handshakeTimeout, handshakeTimeout)
}

// acceptPeers serves peer connections until the listener is closed.
func (c *Cluster) acceptPeers(ctx context.Context) {
	// A peer that has passed the challenge may still lack a certificate.
	handshakes := admission.NewConnQueue(maxUnauthenticated)
	c.acceptLoop(ctx, c.listener, func(nc net.Conn) {
		handshakes.Add(nc, nc.RemoteAddr())
		co, err := c.acceptHandshake(ctx, nc)
		handshakes.Remove(nc)
		if err == nil {
			err = c.register(co)
		}
		if err == nil {
			c.runConn(ctx, co)
		} else {
			c.logFailedHandshake(ctx, nc, err)
		}
		co.cancel(err)
	})
}

// acceptHandshake performs the server side of the handshake. The conn is non-nil even on error.
func (c *Cluster) acceptHandshake(ctx context.Context, nc net.Conn) (*conn, error) {
	co, node, err := c.handshakeTLS(ctx, nc, tls.Server)
	if err != nil {
		return co, err
	}
	if err := co.readGreeting(kindHello, node); err != nil {
		return co, fmt.Errorf("hello from %s: %w", node, err)
	}
	c.mu.Lock()
	cause := c.checkDuplicateName(co.peer.Address)
	c.mu.Unlock()
	if co.peer.To != c.self.ID {
		cause = fmt.Errorf("node ID mismatch: dialed %016x but reached %s", co.peer.To, c.self.Node)
	}
	if cause != nil {
		// Sending the reason is best effort; the connection is rejected either way.
		_ = co.send(frame{kind: kindHandshakeRejected, body: []byte(cause.Error())}, co.maxBacklog())
		return co, fmt.Errorf("hello from %s: %w", node, cause)
	}
	return co, c.sendGreeting(co, kindWelcome, co.peer.ID)
}

// checkDuplicateName returns an error if a is a server whose name is in use by the local node, or
// by a connected server at another address. The caller must hold c.mu.
func (c *Cluster) checkDuplicateName(a Address) error {
	var holder string
	switch co := c.servers[a.ID]; {
	case a.ID == c.self.ID:
		holder = c.self.Addr
	case co != nil && co.ctx.Err() == nil && co.peer.Addr != a.Addr:
		holder = co.peer.Addr
	default:
		return nil
	}
	return fmt.Errorf("duplicate server name %s, in use at %s: give each server its own cluster.name; "+
		"a server that has moved is accepted once its old connection times out", a.Name, holder)
}

// register makes a connection available for calls, replacing any previous one to the same peer.
func (c *Cluster) register(co *conn) error {
	a := co.peer.Address
	co.out.SetDeadline(time.Time{})
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.checkDuplicateName(a); err != nil {
		return err
	}
	conns := c.connsFor(a.ID)
	if old := conns[a.ID]; old != nil {
		old.cancel(errors.New("replaced by a new connection"))
	}
	if membership.IsServer(a.ID) {
		co.in = bufio.NewReaderSize(co.in, bufferSize)
		c.book[a.ID] = a
		c.notifyChange()
	}
	conns[a.ID] = co
	if co.peer.SaysGoodbye {
		delete(c.vanished, co.host())
	}
	co.reauthenticate(c.credentials.Load()) // Reload may have run during the handshake
	return nil
}

// unregister removes a closed connection, unless it has been replaced.
func (c *Cluster) unregister(co *conn) {
	id := co.peer.ID
	c.mu.Lock()
	defer c.mu.Unlock()
	conns := c.connsFor(id)
	if conns[id] != co {
		return
	}
	delete(conns, id)
	c.noteIfVanished(co)
	if c.cfg.Agent {
		maps.DeleteFunc(c.seedServers, func(_ string, server uint64) bool { return server == id })
		c.mergeReports()
	}
	if membership.IsServer(id) {
		c.notifyChange()
	}
}

// runConn serves a registered connection until it closes.
func (c *Cluster) runConn(ctx context.Context, co *conn) {
	a := co.peer.Address
	if membership.IsServer(a.ID) {
		c.cfg.Log.Info("peer connected", "node", a.Node, "name", a.Name, "address", a.Addr)
	} else {
		c.cfg.Log.Debug("agent connected", "node", a.Node, "name", a.Name)
		c.sendReport(co)
	}
	// serve waits for handlers, which can take seconds and must not delay reconnection.
	c.running.Go(func() {
		cause := co.serve(c)
		switch {
		case ctx.Err() != nil:
		case membership.IsServer(a.ID):
			c.limitedLog.Warn("peer connection failed", "node", a.Node, "address", a.Addr, "error", cause)
		default:
			c.cfg.Log.Debug("agent disconnected", "node", a.Node, "name", a.Name, "reason", cause)
		}
	})
	<-co.ctx.Done()
	c.unregister(co)
}
