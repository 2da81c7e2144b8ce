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

// warnExpiry is how long before the end of its certificate a host logs warnings.
const warnExpiry = 30 * 24 * time.Hour

var (
	// ErrNotSent is returned by Call when the peer did not serve the question and never will: there
	// is no connection, the queue is full, or the peer refused it.
	ErrNotSent = errors.New("nothing was sent to the peer")

	// ErrNoAnswer is returned by Call when the peer may have served the question: the connection
	// was lost, or the context ended, after the question was written.
	ErrNoAnswer = errors.New("the peer did not answer")

	// ErrFailed is returned by Call, together with ErrNoAnswer, when the peer's Handler returned an
	// error.
	ErrFailed = errors.New("the peer failed")

	// ErrTooLarge is returned by Call, together with ErrNotSent, when the question is larger than
	// the frame limit.
	ErrTooLarge = errors.New("larger than a frame may be")
)

// Handler handles the questions and messages of peers.
type Handler interface {
	// Serve answers a question of a peer, which it owns. It must call reply once, which may be
	// after it has returned. The context ends when the peer's connection ends.
	Serve(ctx context.Context, from uint64, question []byte, reply func(answer []byte, err error))

	// Receive handles a message of a peer and owns body. The messages on one connection come in the
	// order in which they were sent. Nothing else is read from it before Serve or Receive returns.
	Receive(from uint64, body []byte)
}

// Cluster connects this host to the other hosts of a cluster.
type Cluster struct {
	cfg      Config
	limited  *slog.Logger // for lines that other hosts can cause
	self     Address      // does not change after Start
	trust    atomic.Pointer[trust]
	handler  atomic.Pointer[Handler]
	asked    atomic.Uint64 // number of questions of all peers
	open     atomic.Int64  // number of these that are being served
	draining atomic.Bool   // new ones are refused
	listener net.Listener  // for peers
	ring     *memberlist.Keyring
	list     *memberlist.Memberlist

	stop      context.CancelFunc
	running   sync.WaitGroup
	reloading sync.Mutex

	mu     sync.Mutex
	book   map[uint64]Address // the other hosts that were connected; guarded by mu
	alive  map[uint64]Address // the other hosts that gossip reports as alive; guarded by mu
	conns  map[uint64]*conn   // guarded by mu
	dialed map[uint64]bool    // a goroutine makes or holds the connection; guarded by mu
}

// Start joins the cluster in the background. Hosts reports the hosts that it finds. If Start
// returns an error, it has released everything.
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
		cfg: cfg, limited: server.RateLimitLog(cfg.Log),
		alive: make(map[uint64]Address), conns: make(map[uint64]*conn), dialed: make(map[uint64]bool),
	}
}

// start opens the ports and starts the goroutines.
func (c *Cluster) start(ctx context.Context) error {
	t, err := c.cfg.readTrust()
	if err != nil {
		return err
	}
	c.trust.Store(t)
	for _, seed := range c.cfg.Join {
		if _, _, err := net.SplitHostPort(seed); err != nil {
			return fmt.Errorf("join %q: must be host:port", seed)
		}
	}
	bind, err := netip.ParseAddrPort(c.cfg.Bind)
	if err != nil {
		return fmt.Errorf("bind %q: must be ip:port", c.cfg.Bind)
	}
	advertise, err := advertised(c.cfg.Advertise, int(bind.Port()))
	if err != nil {
		return err
	}
	id, err := disk(c.cfg.Dir).loadNode()
	if err != nil {
		return err
	}
	if c.book, err = disk(c.cfg.Dir).loadBook(c.cfg.ID); err != nil {
		return err
	}
	delete(c.book, id) // older files list this host too
	if c.listener, err = net.Listen("tcp", c.cfg.PeerBind); err != nil {
		return fmt.Errorf("listen for peers: %w", err)
	}
	peerAdvertise := cmp.Or(c.cfg.PeerAdvertise, net.JoinHostPort(advertise.Addr().String(), "0"))
	addr, err := advertised(peerAdvertise, c.listener.Addr().(*net.TCPAddr).Port)
	if err != nil {
		return err
	}
	c.self = Address{id, fmt.Sprintf("%016x", id), t.node, addr.String(), advertise.String()}
	if err := c.startGossip(bind, advertise); err != nil {
		return err
	}
	c.cfg.Log.Info("cluster", "id", c.cfg.ID, "node", c.self.Node, "name", c.self.Name,
		"gossip", c.self.Gossip, "peers", c.self.Addr, "secrets", c.Secrets(),
		"certificates_from_files", t.files)
	c.running.Go(func() { c.accept(ctx) })
	c.running.Go(func() { every(ctx, dialEvery, func() { c.connect(ctx) }) })
	c.running.Go(func() { every(ctx, rejoinEvery, func() { c.rejoin(ctx) }) })
	c.running.Go(func() { every(ctx, time.Minute, c.warnOfExpiry) })
	c.running.Go(func() {
		var saved map[uint64]Address
		every(ctx, dialEvery, func() { saved = c.save(saved) })
		c.save(saved)
	})
	return nil
}

// every calls do now and after each interval, until ctx ends.
func every(ctx context.Context, interval time.Duration, do func()) {
	for ctx.Err() == nil {
		do()
		select {
		case <-ctx.Done():
		case <-time.After(interval):
		}
	}
}

// quiet is how long no question must arrive until Drain considers that the peers ask other hosts.
const quiet = 100 * time.Millisecond

// Drain refuses new questions, and returns when the others are answered and no more arrive. So no
// peer waits for an answer when Close follows. It gives up when ctx ends.
func (c *Cluster) Drain(ctx context.Context) {
	c.draining.Store(true)
	look := time.NewTicker(quiet)
	defer look.Stop()
	for was, now := uint64(0), c.asked.Load()+1; now != was || c.open.Load() > 0; {
		select {
		case <-look.C:
			was, now = now, c.asked.Load()
		case <-ctx.Done():
			return
		}
	}
}

// Close stops everything without telling the peers, as a crash does. It waits for running handlers,
// so they must not call it.
func (c *Cluster) Close() error {
	c.stop()
	if c.listener != nil {
		c.listener.Close()
	}
	if c.list != nil {
		_ = c.list.Shutdown() // its only error is nil
	}
	c.running.Wait()
	return nil
}

// Handle sets the handler for peers. Questions are refused until it is set.
func (c *Cluster) Handle(h Handler) { c.handler.Store(&h) }

// connTo returns the connection to a host, or nil.
func (c *Cluster) connTo(id uint64) *conn {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.conns[id]
}

// Call asks a peer a question and returns the answer. body must not change during the call. Call
// returns ErrNotSent if the peer did not serve the question and never will. Without a connection it
// does so at once. It returns ErrNoAnswer if the peer may have served the question, together with
// ErrFailed if the Handler returned an error.
func (c *Cluster) Call(ctx context.Context, id uint64, body []byte) ([]byte, error) {
	co := c.connTo(id)
	if co == nil {
		return nil, fmt.Errorf("%w: no connection to node %016x", ErrNotSent, id)
	}
	return co.ask(ctx, body)
}

// mostMessages is how many bytes may wait for a peer before new messages to it are dropped.
const mostMessages = 16 << 20

// Send sends a peer a message, which has no answer. It never waits: it drops the message if there
// is no connection or if too many bytes wait to be written. It copies body.
func (c *Cluster) Send(id uint64, body []byte) {
	if co := c.connTo(id); co != nil {
		_ = co.put(frame{kind: message, body: body}, mostMessages)
	}
}

// Join connects to the hosts at a gossip address, host:port. One call is enough, because the hosts
// that it finds are kept in the address book.
func (c *Cluster) Join(ctx context.Context, address string) error {
	addrs, err := lookup(ctx, address)
	if err == nil {
		_, err = c.list.Join(addrs)
	}
	if err != nil {
		return fmt.Errorf("join %s: %w", address, err)
	}
	return nil
}

// Reload reads the secrets and certificates again and uses them from now on. It closes connections
// to peers that are no longer trusted. If it returns an error, nothing has changed.
//
// To change a secret while the cluster runs, do these steps on all hosts before the next one:
//
//   - Add the new secret after the old one in the file, and reload.
//   - Move the new secret before the old one, and reload.
//   - Remove the old secret, and reload.
//
// Calls that are running when a connection is replaced get no answer.
func (c *Cluster) Reload() error {
	c.reloading.Lock()
	defer c.reloading.Unlock()
	t, err := c.cfg.readTrust()
	if err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	if name := c.trust.Load().node; t.node != name {
		return fmt.Errorf("cluster: the certificate is for node %q now, and this host is named %q: that needs a restart", t.node, name)
	}
	if err := c.setKeys(t.secrets); err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	c.trust.Store(t)
	c.mu.Lock()
	for _, co := range c.conns {
		co.review(t)
	}
	c.mu.Unlock()
	c.cfg.Log.Info("secrets and certificates are read again", "secrets", c.Secrets())
	c.warnOfExpiry()
	return nil
}

// Secrets returns the fingerprints of the secrets. The first secret is the one in use. Hosts with
// equal fingerprints have equal secrets.
func (c *Cluster) Secrets() (fingerprints []string) {
	for _, s := range c.trust.Load().secrets {
		fingerprints = append(fingerprints, s.print)
	}
	return fingerprints
}

// warnOfExpiry logs a warning if this host's certificate expires soon.
func (c *Cluster) warnOfExpiry() {
	if t := c.trust.Load(); t.files && time.Until(t.cert.Leaf.NotAfter) < warnExpiry {
		c.cfg.Log.Warn("this host's certificate ends soon; the peers will refuse it then", "ends", t.cert.Leaf.NotAfter, "file", c.cfg.TLSCert)
	}
}
