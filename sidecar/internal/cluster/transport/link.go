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
	maxHandshakes = 64 // at a time, of peers that are not authenticated yet
	acceptPause   = 100 * time.Millisecond
	maxGreeting   = 4 << 10 // bytes

	dialEvery   = 100 * time.Millisecond
	dialTimeout = 3 * time.Second        // for the connection, and again for the handshakes
	dialPause   = 200 * time.Millisecond // after a failed try
)

// greeting is the body of a hello or a welcome.
type greeting struct {
	Address         // of the sender
	To       uint64 `json:"to"` // the host that the sender wants to reach
	MaxFrame int    `json:"max_frame"`
}

// greet writes this host's greeting.
func (c *Cluster) greet(co *conn, k kind, to uint64) error {
	return co.put(frame{kind: k, body: encode(greeting{c.self, to, c.cfg.MaxFrame})}, co.most())
}

// encode returns JSON.
func encode(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic("cluster: encode a greeting: " + err.Error()) // strings and numbers always can be
	}
	return b
}

// decodeGreeting reads the greeting of a peer whose certificate is for node.
func decodeGreeting(b []byte, node string) (g greeting, err error) {
	if err := json.Unmarshal(b, &g); err != nil {
		return g, errors.New("the greeting cannot be read")
	}
	if err := g.parse(); err != nil {
		return g, err
	}
	if g.Name != node {
		return g, fmt.Errorf("the peer calls itself %s, and its certificate is for %s", g.Name, node)
	}
	if g.MaxFrame < minFrame || g.MaxFrame > maxFrame {
		return g, fmt.Errorf("the peer's largest frame is %d bytes", g.MaxFrame)
	}
	return g, nil
}

// readGreeting reads a frame of the wanted kind and the greeting in it.
func (co *conn) readGreeting(want kind, node string) error {
	f, err := readFrame(co.in, maxGreeting)
	switch {
	case err != nil:
		return err
	case f.kind == rejected:
		return fmt.Errorf("the peer refuses this host: %.500q", f.body)
	case f.kind != want:
		return fmt.Errorf("%w: another kind than a greeting", errFrame)
	}
	co.peer, err = decodeGreeting(f.body, node)
	return err
}

// connect dials the hosts with a higher id that have no connection. Hosts with a lower id dial this
// host, so each pair has one connection.
func (c *Cluster) connect(ctx context.Context) {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := maps.Clone(c.book)
	maps.Copy(all, c.alive) // gossip has the newer address
	for id, a := range all {
		if id < c.self.ID || c.dialed[id] || c.isTaken(a.Gossip) {
			continue
		}
		c.dialed[id] = true
		c.running.Go(func() {
			if co, err := c.dial(ctx, a); err == nil {
				c.use(ctx, co)
			} else {
				c.lost(ctx, a, err)
				select {
				case <-ctx.Done():
				case <-time.After(dialPause):
				}
			}
			c.mu.Lock()
			defer c.mu.Unlock()
			delete(c.dialed, id)
		})
	}
}

func (c *Cluster) lost(ctx context.Context, a Address, why error) {
	if ctx.Err() == nil {
		c.limited.Warn("no connection to a peer", "node", a.Node, "address", a.Addr, "error", why)
	}
}

// dial connects to a host.
func (c *Cluster) dial(ctx context.Context, to Address) (*conn, error) {
	d := net.Dialer{Timeout: dialTimeout}
	nc, err := d.DialContext(ctx, "tcp", to.Addr)
	if err != nil {
		return nil, err
	}
	co, node, err := c.secure(ctx, nc, tls.Client)
	if err == nil {
		err = c.greet(co, hello, to.ID)
	}
	if err == nil {
		err = co.readGreeting(welcome, node)
	}
	if err != nil {
		co.end(err)
		return nil, fmt.Errorf("handshake with %s: %w", to.Addr, err)
	}
	return co, nil
}

// accept accepts connections until the listener is closed.
func (c *Cluster) accept(ctx context.Context) {
	handshakes := make(chan struct{}, maxHandshakes)
	for {
		nc, err := c.listener.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil:
			c.limited.Warn("accept a peer connection", "error", err)
			time.Sleep(acceptPause) // the process may have too few file descriptors
			continue
		}
		select {
		case handshakes <- struct{}{}:
			c.running.Go(func() {
				co, err := c.admit(ctx, nc)
				<-handshakes
				switch {
				case err == nil:
					c.use(ctx, co)
				case ctx.Err() == nil:
					c.refused(nc, err)
				}
				co.end(err)
			})
		default:
			nc.Close()
			c.refused(nc, fmt.Errorf("%d handshakes are under way", maxHandshakes))
		}
	}
}

func (c *Cluster) refused(nc net.Conn, why error) {
	c.limited.Warn("a peer connection is refused", "from", nc.RemoteAddr().String(), "reason", why)
}

// admit does the server's side of the handshakes.
func (c *Cluster) admit(ctx context.Context, nc net.Conn) (*conn, error) {
	co, node, err := c.secure(ctx, nc, tls.Server)
	if err != nil {
		return co, err
	}
	if err := co.readGreeting(hello, node); err != nil {
		return co, fmt.Errorf("hello of %s: %w", node, err)
	}
	c.mu.Lock()
	why := c.checkCopy(co.peer.Address)
	c.mu.Unlock()
	if co.peer.To != c.self.ID {
		why = fmt.Errorf("node %016x is wanted, and node %s answers there", co.peer.To, c.self.Node)
	}
	if why != nil {
		// The peer is refused, even if this frame can't be sent.
		_ = co.put(frame{kind: rejected, body: []byte(why.Error())}, co.most())
		return co, fmt.Errorf("hello of %s: %w", node, why)
	}
	return co, c.greet(co, welcome, co.peer.ID)
}

// use serves a connection until it ends. It replaces the peer's earlier connection.
func (c *Cluster) use(ctx context.Context, co *conn) {
	a := co.peer.Address
	co.out.SetDeadline(time.Time{})
	c.mu.Lock()
	if old := c.conns[a.ID]; old != nil {
		old.end(errors.New("the peer has connected anew"))
	}
	c.conns[a.ID], c.book[a.ID] = co, a
	co.review(c.trust.Load()) // a Reload during the handshake did not
	c.mu.Unlock()
	c.cfg.Log.Info("a member has come", "node", a.Node, "name", a.Name, "peers", a.Addr)
	// Handlers may need seconds to end. The next connection does not wait for them.
	c.running.Go(func() { c.lost(ctx, a, co.serve(c)) })
	<-co.ctx.Done()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conns[a.ID] == co {
		delete(c.conns, a.ID)
	}
}
