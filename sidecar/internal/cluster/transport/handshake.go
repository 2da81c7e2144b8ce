package transport

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"time"
)

const (
	maxHandshakes = 64 // concurrent unauthenticated connections
	acceptBackoff = 100 * time.Millisecond
	maxGreeting   = 4 << 10 // bytes

	dialInterval = 100 * time.Millisecond
	dialTimeout  = 3 * time.Second        // applies separately to connecting and to the handshake
	dialBackoff  = 200 * time.Millisecond // delay after a failed attempt
)

// greeting is the body of a hello or welcome frame.
type greeting struct {
	Address         // the sender
	To       uint64 `json:"to"` // node ID of the intended recipient
	MaxFrame int    `json:"max_frame"`
}

func (c *Cluster) sendGreeting(co *conn, k kind, to uint64) error {
	return co.send(frame{kind: k, body: mustMarshal(greeting{c.self, to, c.cfg.MaxFrame})}, co.maxBacklog())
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

// dialPeers dials every disconnected peer with a higher ID. Only the lower ID dials, so each pair
// of nodes shares one connection.
func (c *Cluster) dialPeers(ctx context.Context) {
	c.mu.Lock()
	defer c.mu.Unlock()
	peers := maps.Clone(c.book)
	maps.Copy(peers, c.alive) // gossip addresses are more recent
	for id, a := range peers {
		if id < c.self.ID || c.dialed[id] || c.addressInUse(a.Gossip) {
			continue
		}
		c.dialed[id] = true
		c.running.Go(func() {
			if co, err := c.dial(ctx, a); err == nil {
				c.runConn(ctx, co)
			} else {
				c.logConnFailure(ctx, a, err)
				select {
				case <-ctx.Done():
				case <-time.After(dialBackoff):
				}
			}
			c.mu.Lock()
			defer c.mu.Unlock()
			delete(c.dialed, id)
		})
	}
}

func (c *Cluster) logConnFailure(ctx context.Context, a Address, cause error) {
	if ctx.Err() == nil {
		c.limitedLog.Warn("peer connection failed", "node", a.Node, "address", a.Addr, "error", cause)
	}
}

// dial connects to a peer and performs the client side of the handshake.
func (c *Cluster) dial(ctx context.Context, to Address) (*conn, error) {
	d := net.Dialer{Timeout: dialTimeout}
	nc, err := d.DialContext(ctx, "tcp", to.Addr)
	if err != nil {
		return nil, err
	}
	co, node, err := c.handshakeTLS(ctx, nc, tls.Client)
	if err == nil {
		err = c.sendGreeting(co, kindHello, to.ID)
	}
	if err == nil {
		err = co.readGreeting(kindWelcome, node)
	}
	if err != nil {
		co.cancel(err)
		return nil, fmt.Errorf("handshake with %s: %w", to.Addr, err)
	}
	return co, nil
}

// acceptLoop accepts peer connections until the listener is closed.
func (c *Cluster) acceptLoop(ctx context.Context) {
	handshakes := make(chan struct{}, maxHandshakes)
	for {
		nc, err := c.listener.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil:
			c.limitedLog.Warn("failed to accept peer connection", "error", err)
			time.Sleep(acceptBackoff) // typically out of file descriptors
			continue
		}
		select {
		case handshakes <- struct{}{}:
			c.running.Go(func() {
				co, err := c.acceptHandshake(ctx, nc)
				<-handshakes
				switch {
				case err == nil:
					c.runConn(ctx, co)
				case ctx.Err() == nil:
					c.logRejection(nc, err)
				}
				co.cancel(err)
			})
		default:
			nc.Close()
			c.logRejection(nc, fmt.Errorf("too many concurrent handshakes (limit %d)", maxHandshakes))
		}
	}
}

func (c *Cluster) logRejection(nc net.Conn, cause error) {
	c.limitedLog.Warn("rejected peer connection", "from", nc.RemoteAddr().String(), "reason", cause)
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
	cause := c.checkDuplicateID(co.peer.Address)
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

// runConn registers a connection, replacing any previous one to the same peer, and blocks until it
// closes.
func (c *Cluster) runConn(ctx context.Context, co *conn) {
	a := co.peer.Address
	co.out.SetDeadline(time.Time{})
	c.mu.Lock()
	if old := c.conns[a.ID]; old != nil {
		old.cancel(errors.New("replaced by a new connection"))
	}
	c.conns[a.ID] = co
	c.book[a.ID] = a
	co.reauthenticate(c.credentials.Load()) // Reload may have run during the handshake
	c.mu.Unlock()
	c.cfg.Log.Info("peer connected", "node", a.Node, "name", a.Name, "address", a.Addr)
	// serve waits for handlers, which can take seconds and must not delay reconnection.
	c.running.Go(func() { c.logConnFailure(ctx, a, co.serve(c)) })
	<-co.ctx.Done()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conns[a.ID] == co {
		delete(c.conns, a.ID)
	}
}
