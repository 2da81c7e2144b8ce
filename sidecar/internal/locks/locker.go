package locks

import (
	"container/list"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/server"
)

var (
	// ErrStopping is returned when the daemon stops during a wait.
	ErrStopping = errors.New("the daemon is shutting down")
	// ErrClosed is returned when the client closes during a wait.
	ErrClosed = errors.New("the client has disconnected")
)

// Config configures a Locker.
type Config struct {
	Lease   time.Duration // default lease of bound locks
	MaxHold time.Duration // how long a session lock is renewed; 0: never renewed
	// LookAgain is how often a watch checks for changes that were made on other hosts. 0 means that
	// all changes are made on this host.
	LookAgain time.Duration
	// Needed reports whether a client still needs a bound lock that it took from an earlier daemon.
	// known is false if that can't be determined. A nil Needed means that it never can.
	Needed  func(tenant string, h *command.Hold) (needed, known bool)
	Log     *slog.Logger
	Metrics *Metrics
}

// Locker has the queues of this host. It is safe for concurrent use.
type Locker struct {
	arb command.Executor
	cfg Config

	stopping chan struct{} // closed by Stop
	stop     sync.Once
	leftover *slog.Logger // for unreleased locks, which a client can cause as often as it likes

	held     atomic.Int64 // number of bound locks of all clients
	waiting  atomic.Int64 // number of waiters in all queues
	watching atomic.Int64 // number of running watches

	mu      sync.Mutex
	queues  map[name]*list.List // of *waiter, in order of arrival; never empty; guarded by mu
	listed  map[name]*list.List // the same queues, by name.listed; guarded by mu
	watches map[name]*watched   // guarded by mu
}

type name struct {
	space   command.Keyspace
	session bool
	key     string
}

// listed returns the name as it appears in the store's listings: a session has its handle.
func (n name) listed() name {
	if n.session {
		n.key = string(command.HandleOf(n.key))
	}
	return n
}

// New returns a Locker that uses arb to decide.
func New(arb command.Executor, cfg Config) *Locker {
	return &Locker{
		arb:      arb,
		cfg:      cfg,
		leftover: server.RateLimitLog(cfg.Log),
		stopping: make(chan struct{}),
		queues:   make(map[name]*list.List),
		listed:   make(map[name]*list.List),
		watches:  make(map[name]*watched),
	}
}

// Stop ends all waits, because the daemon stops. After Stop, a client that closes keeps its locks
// until their leases end, because it continues with the next daemon.
func (l *Locker) Stop() { l.stop.Do(func() { close(l.stopping) }) }

func (l *Locker) isStopping() bool {
	select {
	case <-l.stopping:
		return true
	default:
		return false
	}
}

// Waiting returns the number of waiters for all locks.
func (l *Locker) Waiting() int { return int(l.waiting.Load()) }

// Held returns the number of bound locks that the clients of this host hold.
func (l *Locker) Held() int { return int(l.held.Load()) }

// Waiters returns the number of waiters for one lock.
func (l *Locker) Waiters(c command.Command) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	if q := l.queues[nameOf(c)]; q != nil {
		return q.Len()
	}
	return 0
}

// NewClient returns a new client. The caller must close it.
func (l *Locker) NewClient() *Client {
	c := &Client{l: l, held: make(map[heldName]*held), looks: make(chan struct{}, 1)}
	c.looked()
	return c
}

// Wake reports that a lock was released or a key was changed on another host. session says that the
// lock is a session's. An empty key means all keys of the space. Waiters and watches then check for
// themselves, so an unnecessary call does no harm.
func (l *Locker) Wake(space command.Keyspace, session bool, key string) {
	if key == "" {
		l.flushed(func(s command.Keyspace) bool { return s == space })
		return
	}
	n := name{space: space, session: session, key: key}
	l.wake(n)
	l.changed(n)
}

func nameOf(c command.Command) name {
	return name{space: c.Head().Keyspace, session: c.Op().Properties().Target == command.Sessions, key: string(c.Head().Key)}
}

func (l *Locker) do(ctx context.Context, c command.Command) (command.Result, error) {
	r, err := l.decide(ctx, c)
	if made(err) {
		l.tell(c, r)
	}
	return r, err
}

// made reports whether a command was carried out. With ErrNotKept it was, but the change may be
// lost when this daemon ends.
func made(err error) bool { return err == nil || errors.Is(err, command.ErrNotDurable) }

// tell wakes the waiters and watches that a command affects.
func (l *Locker) tell(c command.Command, r command.Result) {
	if l.waiting.Load() > 0 && command.Unblocks(c, r) { // nameOf allocates, so it runs only if needed
		l.wake(nameOf(c))
	}
	if l.watching.Load() > 0 && c.Op().Properties().ChangesVersion {
		l.changed(nameOf(c))
	}
	switch c := c.(type) {
	case *command.Rename:
		l.changed(name{space: c.Keyspace, key: string(c.NewKey)})
	case *command.Batch:
		for i, result := range c.Response.Results {
			l.tell(c.Commands[i], result)
		}
	case *command.Flush:
		l.flushed(func(k command.Keyspace) bool { return k == c.Keyspace })
	case *command.FlushTenant:
		l.flushed(func(k command.Keyspace) bool { return k.Tenant == c.Keyspace.Tenant })
	}
}

// Reserver provides the memory for large results. Reserve may wait for memory. It returns an error
// if there is none.
type Reserver interface{ Reserve(bytes int64) error }

type reserverKey struct{}

// WithReserver returns a context for commands that take the memory for their results from r.
// Results that fit in MaxResponseBytes need no memory from r.
func WithReserver(ctx context.Context, r Reserver) context.Context {
	return context.WithValue(ctx, reserverKey{}, r)
}

// decide runs a command. If the result is larger than MaxResponseBytes, it reserves memory for the
// result and runs the command again.
func (l *Locker) decide(ctx context.Context, c command.Command) (command.Result, error) {
	for {
		r, err := l.arb.Do(ctx, c)
		if err != nil || r.Reason != command.ResponseTooLarge {
			return r, err
		}
		reserver, ok := ctx.Value(reserverKey{}).(Reserver)
		if !ok {
			return r, nil
		}
		if err := reserver.Reserve(r.RequiredBytes); err != nil {
			return command.Result{}, err
		}
		c.Head().MaxResponseBytes = r.RequiredBytes
	}
}
