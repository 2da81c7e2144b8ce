package transport

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/loglimit"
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

// Handler processes requests and one-way messages from peers. It runs on the connection's read loop,
// so neither it nor its Receiver may block.
type Handler interface {
	// Batch must call deliver once, which passes on everything that one read from a socket has
	// delivered. The work that those frames can share belongs after that call.
	Batch(deliver func(Receiver))
}

// Receiver takes the requests and messages of one batch.
type Receiver interface {
	// Serve handles a request and takes ownership of it. It must call reply exactly once, and may
	// do so after returning. ctx is canceled when the connection closes.
	Serve(ctx context.Context, from uint64, request []byte, reply func(response []byte, err error))

	// Receive handles a one-way message and takes ownership of body. Messages of the same
	// stream are delivered in order, as are those of Send.
	Receive(from uint64, topic byte, body []byte)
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
	listener         net.Listener  // accepts peer connections; nil on an agent
	keyring          *memberlist.Keyring
	memberlist       *memberlist.Memberlist

	stop     context.CancelFunc
	running  sync.WaitGroup
	reloadMu sync.Mutex
	reportMu sync.Mutex // orders the reports to agents; acquired before mu

	mu          sync.Mutex    // guards the fields below
	changed     chan struct{} // closed and replaced when servers, book, discovered or seeds change
	servers     map[uint64]*conn
	agents      map[uint64]*conn
	book        map[uint64]Address      // other servers (see Members); includes every key of servers
	discovered  map[string]Address      // unverified addresses, from gossip or, on an agent, from reports
	seeds       map[string][]string     // resolved addresses by seed
	seedServers map[string]uint64       // on an agent, the server last reached at each seed address
	greeting    map[uint64]bool         // servers to which a hello is in flight
	joins       map[string]*joinAttempt // by gossip address
	remembered  map[uint64]Address      // on an agent, every server that it has learned of
	vanished    map[agentHost]time.Time // on a server; see VanishedAgents
	probes      map[string]func()       // on a server, by ID; see AwaitProbe
}

// notifyChange wakes the background loops. The caller must hold c.mu.
func (c *Cluster) notifyChange() {
	close(c.changed)
	c.changed = make(chan struct{})
}

// Start connects to the cluster in the background. A server first opens its gossip and peer
// listeners. On error it releases all resources.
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
	if cfg.resolve == nil {
		cfg.resolve = resolveAddrs
	}
	return &Cluster{
		cfg:         cfg,
		limitedLog:  loglimit.Wrap(cfg.Log),
		changed:     make(chan struct{}),
		servers:     make(map[uint64]*conn),
		agents:      make(map[uint64]*conn),
		book:        make(map[uint64]Address),
		discovered:  make(map[string]Address),
		seeds:       make(map[string][]string),
		seedServers: make(map[string]uint64),
		greeting:    make(map[uint64]bool),
		joins:       make(map[string]*joinAttempt),
		remembered:  make(map[uint64]Address),
		vanished:    make(map[agentHost]time.Time),
		probes:      make(map[string]func()),
	}
}

func (c *Cluster) start(ctx context.Context) error {
	creds, err := c.cfg.loadCredentials()
	if err != nil {
		return err
	}
	c.credentials.Store(creds)
	seeds, err := c.cfg.parseSeeds()
	if err != nil {
		return err
	}
	if c.cfg.Agent {
		c.startAgent(ctx, creds.node)
	} else if err := c.startServer(ctx, creds.node); err != nil {
		return err
	}
	c.cfg.Log.Info("cluster transport started", "cluster", c.cfg.ID, "node", c.self.Node, "name", c.self.Name,
		"agent", c.cfg.Agent, "gossip", c.self.Gossip, "address", c.self.Addr, "secrets", c.SecretFingerprints(),
		"certificates_from_files", creds.fromFiles)
	for _, seed := range seeds {
		c.running.Go(func() { c.resolveLoop(ctx, seed) })
	}
	c.running.Go(func() { c.dialLoop(ctx) })
	c.running.Go(func() { runPeriodically(ctx, time.Minute, c.warnIfCertExpiring) })
	return nil
}

// startAgent never fails, because an agent can do without the servers that it remembers.
func (c *Cluster) startAgent(ctx context.Context, name string) {
	c.self = newAddress(membership.AgentID(rand.Uint64()), name)
	if remembered, err := stateDir(c.cfg.Dir).loadBook(c.cfg.bookOwner()); err == nil {
		c.remembered = remembered
	} else {
		c.cfg.Log.Info("ignoring the servers that this agent knew before", "reason", err)
	}
	c.running.Go(func() { c.saveLoop(ctx, c.remembered) })
}

// startServer loads the server's state, opens its listeners and starts the loops that agents lack.
func (c *Cluster) startServer(ctx context.Context, name string) error {
	bind, advertise, err := c.cfg.resolveGossipAddrs()
	if err != nil {
		return err
	}
	if err := stateDir(c.cfg.Dir).pinName(name); err != nil {
		return err
	}
	if c.book, err = stateDir(c.cfg.Dir).loadBook(c.cfg.bookOwner()); err != nil {
		return err
	}
	if c.listener, err = net.Listen("tcp", c.cfg.PeerBind); err != nil {
		return fmt.Errorf("listen for peers: %w", err)
	}
	addr, err := c.cfg.resolvePeerAddr(advertise, c.listener.Addr().(*net.TCPAddr).Port)
	if err != nil {
		return err
	}
	c.self = newAddress(membership.ServerID(name), name)
	c.self.Addr = addr.String()
	delete(c.book, c.self.ID) // the book may have been copied from another server
	if err := c.startGossip(ctx, bind, advertise); err != nil {
		return err
	}
	c.running.Go(func() { c.acceptPeers(ctx) })
	c.running.Go(func() { c.joinLoop(ctx) })
	c.running.Go(func() { c.reportLoop(ctx) })
	c.running.Go(func() { c.saveLoop(ctx, c.book) })
	return nil
}

// runPeriodically calls fn immediately and then after each interval, until ctx is done.
func runPeriodically(ctx context.Context, interval time.Duration, fn func()) {
	for ctx.Err() == nil {
		fn()
		sleep(ctx, interval)
	}
}

// drainQuietPeriod is how long Drain must see no new request before it assumes that peers have
// rerouted their traffic.
const drainQuietPeriod = 100 * time.Millisecond

// Drain rejects new requests and waits until in-flight requests have completed and no more arrive,
// or until ctx is done. Call it before Close so that no peer is left waiting for a response. On
// an agent it does not wait.
func (c *Cluster) Drain(ctx context.Context) {
	c.draining.Store(true)
	if c.cfg.Agent {
		return
	}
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
	return c.connsFor(id)[id]
}

// connsFor returns the map that holds the connection to a node. The caller must hold c.mu.
func (c *Cluster) connsFor(id uint64) map[uint64]*conn {
	if membership.IsServer(id) {
		return c.servers
	}
	return c.agents
}

// Call sends a request to a peer and waits for the response. It takes ownership of body.
//
// It returns ErrNotSent if the request was not executed, and does so immediately if there is no
// connection. It returns ErrNoResponse if the request may have been executed; the error also wraps
// ErrRemote if the peer's Handler failed.
func (c *Cluster) Call(ctx context.Context, id uint64, body []byte) ([]byte, error) {
	co := c.connTo(id)
	if co == nil {
		return nil, fmt.Errorf("%w: no connection", ErrNotSent) // the caller names the node
	}
	return co.roundTrip(ctx, body)
}

// maxMessageBacklog is the send queue size, in bytes, above which one-way messages are dropped.
const maxMessageBacklog = 32 << 20

// Send sends a copy of body as a best-effort, one-way message, ahead of any queued data. It is for
// small messages. It never blocks: the message is dropped if there is no connection or the send
// queue is full.
func (c *Cluster) Send(id uint64, topic byte, body []byte) {
	if co := c.connTo(id); co != nil {
		_ = co.send(frame{kindMessage, uint64(topic), body}, maxMessageBacklog)
	}
}

// SendData is like Send, but subject to flow control. The message is the concatenation of parts,
// which must never be modified. It keeps its order only within its stream, which must be below
// MessageStreams.
func (c *Cluster) SendData(id uint64, topic, stream byte, parts [][]byte) {
	if co := c.connTo(id); co != nil {
		_ = co.sendInStream(stream, kindMessage, uint64(topic), maxMessageBacklog, parts...)
	}
}

// IsCongested reports whether data for a node has to wait. If not, Send overtakes no message.
func (c *Cluster) IsCongested(id uint64) bool {
	co := c.connTo(id)
	return co != nil && co.isCongested()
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
	if !c.cfg.Agent {
		if err := c.setGossipKeys(creds.secrets); err != nil {
			return fmt.Errorf("cluster: %w", err)
		}
	}
	c.credentials.Store(creds)
	c.mu.Lock()
	conns := slices.AppendSeq(slices.Collect(maps.Values(c.servers)), maps.Values(c.agents))
	c.mu.Unlock()
	for _, co := range conns {
		co.reauthenticate(creds)
	}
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

// CertificateExpiry returns when the loaded TLSCert or one of its issuers expires, or the zero time
// if there is none. After that, the node cannot start in any TLSMode.
func (c *Cluster) CertificateExpiry() time.Time { return c.credentials.Load().expiry }

func (c *Cluster) warnIfCertExpiring() {
	if expiry := c.CertificateExpiry(); !expiry.IsZero() && time.Until(expiry) < certExpiryWarning {
		c.cfg.Log.Warn("TLS certificate expires soon; renew it or peers will reject this node", "expires", expiry, "file", c.cfg.TLSCert)
	}
}
