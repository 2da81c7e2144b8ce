package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/coatcheck/coatcheck/sidecar/internal/server"
)

// certExpiryWarning is how long before its certificate expires a node starts logging warnings.
const certExpiryWarning = 30 * 24 * time.Hour

var (
	// ErrNotSent is returned by Call when the request was not and never will be executed: there is
	// no connection, the send queue is full, or the peer rejected it. It is always safe to retry.
	ErrNotSent = errors.New("request not executed")

	// ErrNoResponse is returned by Call when the outcome is unknown: after the request was sent,
	// the connection was lost, the request timed out or the context was canceled.
	ErrNoResponse = errors.New("no response from peer")

	// ErrRemote is returned by Call, together with ErrNoResponse, when the peer's Handler fails.
	ErrRemote = errors.New("remote error")

	// ErrTooLarge is returned by Call, together with ErrNotSent, when the request exceeds the
	// maximum frame size.
	ErrTooLarge = errors.New("frame too large")
)

// Handler processes requests and one-way messages from peers. Its methods run on the connection's
// read loop, so they must not block.
type Handler interface {
	// Serve handles a request and takes ownership of it. It must call reply exactly once, and may
	// do so after returning. ctx is canceled when the connection closes.
	Serve(ctx context.Context, from uint64, request []byte, reply func(response []byte, err error))

	// Receive handles a one-way message and takes ownership of body. Messages on the same
	// connection are delivered in order.
	Receive(from uint64, body []byte)
}

// Cluster manages the local node's connections to its peers. It is safe for concurrent use.
type Cluster struct {
	cfg              Config
	limitedLog       *slog.Logger // rate-limited, for events that remote hosts can trigger
	self             Address      // immutable after Start
	credentials      atomic.Pointer[credentials]
	handler          atomic.Pointer[Handler]
	requestsReceived atomic.Uint64 // total, from all peers
	inFlight         atomic.Int64  // requests being served
	draining         atomic.Bool   // new requests are rejected
	listener         net.Listener  // accepts peer connections
	keyring          *memberlist.Keyring
	memberlist       *memberlist.Memberlist

	stop     context.CancelFunc
	running  sync.WaitGroup
	reloadMu sync.Mutex

	mu     sync.Mutex
	book   map[uint64]Address // peers that have authenticated at least once; guarded by mu
	alive  map[uint64]Address // peers that gossip reports as alive; guarded by mu
	conns  map[uint64]*conn   // guarded by mu
	dialed map[uint64]bool    // peers with a running dial goroutine; guarded by mu
}

// Start opens the gossip and peer listeners and joins the cluster in the background. On error it
// releases all resources.
func Start(cfg Config) (*Cluster, error) {
	c := newCluster(cfg)
	ctx, stop := context.WithCancel(context.Background())
	c.stop = stop
	if err := c.start(ctx); err != nil {
		c.Close()
		return nil, fmt.Errorf("cluster: %w", err)
	}
	return c, nil
}

func newCluster(cfg Config) *Cluster {
	cfg.MaxFrame = min(max(cfg.MaxFrame, minFrame), maxFrame)
	return &Cluster{
		cfg: cfg, limitedLog: server.RateLimitLog(cfg.Log),
		alive: make(map[uint64]Address), conns: make(map[uint64]*conn), dialed: make(map[uint64]bool),
	}
}

func (c *Cluster) start(ctx context.Context) error {
	creds, err := c.cfg.loadCredentials()
	if err != nil {
		return err
	}
	c.credentials.Store(creds)
	for _, seed := range c.cfg.Join {
		if _, _, err := net.SplitHostPort(seed); err != nil {
			return fmt.Errorf("join %q: must be host:port", seed)
		}
	}
	bind, err := netip.ParseAddrPort(c.cfg.Bind)
	if err != nil {
		return fmt.Errorf("bind %q: must be ip:port", c.cfg.Bind)
	}
	advertise, err := resolveAdvertiseAddr(c.cfg.Advertise, int(bind.Port()))
	if err != nil {
		return err
	}
	id, err := stateDir(c.cfg.Dir).loadNodeID()
	if err != nil {
		return err
	}
	if c.book, err = stateDir(c.cfg.Dir).loadBook(c.cfg.ID); err != nil {
		return err
	}
	delete(c.book, id) // older files include the local node
	if c.listener, err = net.Listen("tcp", c.cfg.PeerBind); err != nil {
		return fmt.Errorf("listen for peers: %w", err)
	}
	peerAdvertise := cmp.Or(c.cfg.PeerAdvertise, net.JoinHostPort(advertise.Addr().String(), "0"))
	addr, err := resolveAdvertiseAddr(peerAdvertise, c.listener.Addr().(*net.TCPAddr).Port)
	if err != nil {
		return err
	}
	c.self = Address{id, fmt.Sprintf("%016x", id), creds.node, addr.String(), advertise.String()}
	if err := c.startGossip(bind, advertise); err != nil {
		return err
	}
	c.cfg.Log.Info("cluster transport started", "cluster", c.cfg.ID, "node", c.self.Node, "name", c.self.Name,
		"gossip", c.self.Gossip, "address", c.self.Addr, "secrets", c.SecretFingerprints(),
		"certificates_from_files", creds.fromFiles)
	c.running.Go(func() { c.acceptLoop(ctx) })
	c.running.Go(func() { runPeriodically(ctx, dialInterval, func() { c.dialPeers(ctx) }) })
	c.running.Go(func() { runPeriodically(ctx, rejoinInterval, func() { c.rejoin(ctx) }) })
	c.running.Go(func() { runPeriodically(ctx, time.Minute, c.warnIfCertExpiring) })
	c.running.Go(func() {
		var saved map[uint64]Address
		runPeriodically(ctx, dialInterval, func() { saved = c.saveBook(saved) })
		c.saveBook(saved)
	})
	return nil
}

// runPeriodically calls fn immediately and then after each interval, until ctx is done.
func runPeriodically(ctx context.Context, interval time.Duration, fn func()) {
	for ctx.Err() == nil {
		fn()
		select {
		case <-ctx.Done():
		case <-time.After(interval):
		}
	}
}

// drainQuietPeriod is how long Drain must see no new request before it assumes that peers have
// rerouted their traffic.
const drainQuietPeriod = 100 * time.Millisecond

// Drain rejects new requests and waits until in-flight requests have completed and no more arrive,
// or until ctx is done. Call it before Close so that no peer is left waiting for a response.
func (c *Cluster) Drain(ctx context.Context) {
	c.draining.Store(true)
	ticker := time.NewTicker(drainQuietPeriod)
	defer ticker.Stop()
	for previous, current := uint64(0), c.requestsReceived.Load()+1; current != previous || c.inFlight.Load() > 0; {
		select {
		case <-ticker.C:
			previous, current = current, c.requestsReceived.Load()
		case <-ctx.Done():
			return
		}
	}
}

// Close shuts down the transport without notifying peers, so to them it looks like a crash. It
// waits for running handlers and must not be called from one.
func (c *Cluster) Close() error {
	c.stop()
	if c.listener != nil {
		c.listener.Close()
	}
	if c.memberlist != nil {
		_ = c.memberlist.Shutdown() // always returns nil
	}
	c.running.Wait()
	return nil
}

// Handle registers the handler. Until then, requests are rejected and messages are dropped.
func (c *Cluster) Handle(h Handler) { c.handler.Store(&h) }

// connTo returns the connection to a node, or nil if there is none.
func (c *Cluster) connTo(id uint64) *conn {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.conns[id]
}

// Call sends a request to a peer and waits for the response. The caller must not modify body until
// Call returns.
//
// It returns ErrNotSent if the request was not executed, and does so immediately if there is no
// connection. It returns ErrNoResponse if the request may have been executed; the error also wraps
// ErrRemote if the peer's Handler failed.
func (c *Cluster) Call(ctx context.Context, id uint64, body []byte) ([]byte, error) {
	co := c.connTo(id)
	if co == nil {
		return nil, fmt.Errorf("%w: no connection to node %016x", ErrNotSent, id)
	}
	return co.roundTrip(ctx, body)
}

// maxMessageBacklog is the send queue size, in bytes, above which one-way messages are dropped.
const maxMessageBacklog = 16 << 20

// Send sends a copy of body as a best-effort, one-way message. It never blocks: the message is
// dropped if there is no connection or the send queue is full.
func (c *Cluster) Send(id uint64, body []byte) {
	if co := c.connTo(id); co != nil {
		_ = co.send(frame{kind: kindMessage, body: body}, maxMessageBacklog)
	}
}

// Join joins the cluster through a gossip address (host:port). It need not be repeated after a
// restart because the discovered peers are persisted in the address book.
func (c *Cluster) Join(ctx context.Context, address string) error {
	addrs, err := resolveAddrs(ctx, address)
	if err == nil {
		_, err = c.memberlist.Join(addrs)
	}
	if err != nil {
		return fmt.Errorf("join %s: %w", address, err)
	}
	return nil
}

// Reload reloads the secrets and certificates and disconnects peers that are no longer trusted,
// which fails their in-flight calls with ErrNoResponse. On error the previous credentials remain in
// effect.
//
// To rotate a secret without downtime, complete each step on all nodes before starting the next:
//
//  1. Append the new secret to the file and reload.
//  2. Move the new secret to the first line and reload.
//  3. Remove the old secret and reload.
func (c *Cluster) Reload() error {
	c.reloadMu.Lock()
	defer c.reloadMu.Unlock()
	creds, err := c.cfg.loadCredentials()
	if err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	if name := c.credentials.Load().node; creds.node != name {
		return fmt.Errorf("cluster: new certificate is for node %q, but this node is %q; renaming a node requires a restart", creds.node, name)
	}
	if err := c.setGossipKeys(creds.secrets); err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	c.credentials.Store(creds)
	c.mu.Lock()
	for _, co := range c.conns {
		co.reauthenticate(creds)
	}
	c.mu.Unlock()
	c.cfg.Log.Info("reloaded secrets and certificates", "secrets", c.SecretFingerprints())
	c.warnIfCertExpiring()
	return nil
}

// SecretFingerprints returns the fingerprints of the configured secrets, primary first. They let
// operators compare secrets across nodes without revealing them.
func (c *Cluster) SecretFingerprints() (fingerprints []string) {
	for _, s := range c.credentials.Load().secrets {
		fingerprints = append(fingerprints, s.fingerprint)
	}
	return fingerprints
}

func (c *Cluster) warnIfCertExpiring() {
	if creds := c.credentials.Load(); creds.fromFiles && time.Until(creds.cert.Leaf.NotAfter) < certExpiryWarning {
		c.cfg.Log.Warn("TLS certificate expires soon; renew it or peers will reject this node", "expires", creds.cert.Leaf.NotAfter, "file", c.cfg.TLSCert)
	}
}
