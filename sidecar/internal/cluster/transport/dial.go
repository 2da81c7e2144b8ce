package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
)

const (
	// connectTimeout allows one retransmission of the SYN. A new attempt then notices a returning
	// host sooner than the kernel's exponential backoff would.
	connectTimeout = 1500 * time.Millisecond

	// A failed connect is cheap and is retried quickly. A failed handshake costs both nodes CPU
	// time. Both delays are jittered downwards by up to half.
	dialBackoff     = 200 * time.Millisecond
	slowDialBackoff = time.Second
)

var (
	// ErrHandshake is returned when a host accepts a connection, but is no server that this node may use.
	ErrHandshake = errors.New("handshake")

	errAlreadyConnected = errors.New("already connected to this server")
)

// target is an address to dial, and the server that is expected there.
type target struct {
	id   uint64 // anyServer for an agent's seed
	addr string
}

const anyServer = 0

// dialLoop keeps one attempt running for every target. All candidate addresses of a server are
// dialed concurrently, so that a stale one never delays the current one.
func (c *Cluster) dialLoop(ctx context.Context) {
	dialing := make(map[target]bool)
	finished := make(chan target)
	for ctx.Err() == nil {
		c.mu.Lock()
		targets, changed := c.dialTargets(), c.changed
		c.mu.Unlock()
		for _, to := range targets {
			if dialing[to] {
				continue
			}
			dialing[to] = true
			c.running.Go(func() {
				c.connect(ctx, to)
				select {
				case finished <- to:
				case <-ctx.Done():
				}
			})
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case to := <-finished:
			delete(dialing, to)
		}
	}
}

// dialTargets returns the candidate addresses of the disconnected servers that this node must
// dial. Of two servers, only the lower ID dials. The caller must hold c.mu.
func (c *Cluster) dialTargets() (targets []target) {
	add := func(a Address) {
		if c.servers[a.ID] == nil && (c.cfg.Agent || c.self.ID < a.ID) {
			targets = append(targets, target{a.ID, a.Addr})
		}
	}
	for _, a := range c.book {
		add(a)
	}
	for _, a := range c.discovered {
		add(a)
	}
	if !c.cfg.Agent {
		return targets
	}
	if len(c.servers) == 0 { // otherwise the reports name all that are running
		for _, a := range c.remembered {
			add(a)
		}
	}
	reached := make(map[string]bool)
	for _, co := range c.servers {
		reached[co.peer.Addr] = true
	}
	for _, addrs := range c.seeds {
		for _, addr := range addrs {
			if !reached[addr] && c.servers[c.seedServers[addr]] == nil {
				targets = append(targets, target{anyServer, addr})
			}
		}
	}
	return targets
}

// connect dials a target and serves the connection. It returns when the target may be dialed
// again.
func (c *Cluster) connect(ctx context.Context, to target) {
	start := time.Now()
	co, err := c.dial(ctx, to)
	if err == nil {
		c.runConn(ctx, co)
		sleep(ctx, jitter(dialBackoff)-time.Since(start)) // in case the peer closes it at once
		return
	}
	if errors.Is(err, errAlreadyConnected) {
		sleep(ctx, jitter(dialBackoff))
		return
	}
	if ctx.Err() == nil {
		c.limitedLog.Warn("peer connection failed", "address", to.addr, "error", err)
	}
	c.mu.Lock()
	spareSeed := to.id == anyServer && len(c.servers) > 0 // its return will be reported
	c.mu.Unlock()
	if spareSeed || errors.Is(err, ErrHandshake) {
		sleep(ctx, jitter(slowDialBackoff))
		return
	}
	sleep(ctx, jitter(dialBackoff))
}

func jitter(d time.Duration) time.Duration { return d - rand.N(d/2) }

// sleep returns after d, or earlier if ctx is done.
func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// dial connects to a server and returns the registered connection.
func (c *Cluster) dial(ctx context.Context, to target) (*conn, error) {
	return c.authenticateServer(ctx, to.addr, func(co *conn, name string) error { return c.greetServer(co, to, name) })
}

// CheckServer returns the reason why this node cannot connect to the server at a peer address. The
// error wraps ErrHandshake if the port is open.
func (c *Cluster) CheckServer(ctx context.Context, addr string) error {
	co, err := c.authenticateServer(ctx, addr, func(*conn, string) error { return nil })
	if err == nil {
		co.cancel(nil)
	}
	return err
}

// authenticateServer connects to a server, and passes the name in its certificate to greet.
func (c *Cluster) authenticateServer(ctx context.Context, addr string, greet func(co *conn, name string) error) (*conn, error) {
	d := net.Dialer{Timeout: connectTimeout}
	nc, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	if err := runChallenge(ctx, nc, c.handshakeTimeout(), c.credentials.Load().challengeListener); err != nil {
		return nil, fmt.Errorf("%w with %s: %w", ErrHandshake, addr, err)
	}
	co, name, err := c.handshakeTLS(ctx, nc, tls.Client)
	if err == nil {
		err = greet(co, name)
	}
	if err != nil {
		co.cancel(err)
		return nil, fmt.Errorf("%w with %s: %w", ErrHandshake, addr, err)
	}
	return co, nil
}

// greetServer exchanges greetings with the server that has the given name in its certificate, and
// registers the connection.
func (c *Cluster) greetServer(co *conn, to target, name string) error {
	id := membership.ServerID(name)
	if to.id != anyServer && to.id != id {
		return fmt.Errorf("node ID mismatch: dialed %016x but reached %s", to.id, name)
	}
	if !c.beginGreeting(id, to) {
		return errAlreadyConnected
	}
	defer c.endGreeting(id)
	if err := c.sendGreeting(co, kindHello, id); err != nil {
		return err
	}
	if err := co.readGreeting(kindWelcome, name); err != nil {
		return err
	}
	if co.peer.ID != id {
		return fmt.Errorf("node %s is not a server", co.peer.Node)
	}
	return c.register(co)
}

// beginGreeting reports whether a hello may be sent to a server. It must not be if another address
// led there first, because the server would replace that connection.
func (c *Cluster) beginGreeting(id uint64, to target) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if to.id == anyServer {
		c.seedServers[to.addr] = id
	}
	if c.servers[id] != nil || c.greeting[id] {
		return false
	}
	c.greeting[id] = true
	return true
}

func (c *Cluster) endGreeting(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.greeting, id)
}
