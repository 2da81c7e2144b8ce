package locks

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// Time limits for releasing the lock of a client that has gone or did not release it. The first try
// is short, because a request may wait for it. If the result is unknown, more tries follow after a
// pause.
const (
	firstRelease = time.Second
	laterRelease = 5 * time.Second
	releasePause = 500 * time.Millisecond
)

// Client is one connection and its bound locks. It is safe for concurrent use.
type Client struct {
	l *Locker

	looks chan struct{} // has an element unless a watch reads its key and uses the result

	mu   sync.Mutex
	held map[heldName]*held // nil: the client has closed; guarded by mu

	detached []*held // the latest grants of unbound locks, for Cancel; guarded by mu

	// One timer renews all locks of the client. It is not set again for each lock, because that
	// would cost more than taking the lock.
	timer *time.Timer // guarded by mu
	armed time.Time   // when timer fires; zero: it is not set; guarded by mu
}

// heldName identifies a lock and the token that holds it.
type heldName struct {
	name
	token string
}

type held struct {
	heldName
	client *command.ClientInfo // nil: unknown
	since  time.Time
	lease  time.Duration
	// request is the request that acquired the lock. Its ID is 0 if Cancel must not release it.
	request Request
	// granted is false if the host that decides did not answer: the lock may have been granted.
	// Such a lock is not renewed, but it is released with the others.
	granted bool
	due     time.Time   // when to renew the lock next; guarded by Client.mu
	asks    bool        // a renewal is running; guarded by Client.mu
	swept   atomic.Bool // the client or its request has ended, and the lock is being released
}

// Do runs a command without waiting. SessionOpen and LockAcquire also return Busy when other
// clients wait for the lock, unless the command's token already holds it.
func (c *Client) Do(ctx context.Context, cmd command.Command) (command.Result, error) {
	switch cmd := cmd.(type) {
	case *command.LockAcquire:
		cmd.Queued = c.l.queued(cmd)
		return c.attempt(ctx, cmd)
	case *command.SessionOpen:
		if len(cmd.Token) > 0 {
			cmd.Queued = c.l.queued(cmd)
			return c.attempt(ctx, cmd)
		}
	case *command.LockRenew:
		if cmd.Bound || c.find(heldNameOf(cmd, cmd.Token)) != nil {
			return c.renewBound(ctx, cmd)
		}
	}
	r, err := c.l.do(ctx, cmd)
	if made(err) {
		if token := relinquishedToken(cmd, r); len(token) > 0 {
			c.forget(heldNameOf(cmd, token))
		}
	} else if release, ok := cmd.(*command.LockRelease); ok {
		c.stopRenewing(heldNameOf(cmd, release.Token))
	}
	return r, err
}

// relinquishedToken returns the token whose lock needs no more renewals after cmd, or nil.
func relinquishedToken(cmd command.Command, r command.Result) []byte {
	switch cmd := cmd.(type) {
	case *command.SessionCommit:
		if cmd.Release && (r.Applied || r.Status == command.Refused) {
			return cmd.Token
		}
	case *command.SessionReplace:
		if r.Applied {
			return cmd.Token
		}
	case *command.SessionRelease:
		return cmd.Token
	case *command.SessionDestroy:
		return cmd.Token
	case *command.LockRelease:
		return cmd.Token
	}
	return nil
}

// renewBound renews a named lock and binds it to the client, which may have acquired it over an
// earlier connection.
func (c *Client) renewBound(ctx context.Context, cmd *command.LockRenew) (command.Result, error) {
	cmd.Lease = c.l.boundLease(cmd, cmd.Lease)
	r, err := c.l.do(ctx, cmd)
	if err == nil && r.Status == command.OK {
		c.keep(ctx, &held{
			heldName: heldNameOf(cmd, cmd.Token), client: cmd.Client, since: time.Now(), lease: cmd.Lease,
			request: Request{WorkerScoped: requestOf(ctx).WorkerScoped}, granted: true,
		})
	}
	return r, err
}

// stopRenewing lets a lock expire after its release has failed. Otherwise a long-running process
// would hold it indefinitely.
func (c *Client) stopRenewing(n heldName) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if h := c.held[n]; h != nil {
		c.l.ended(h)
		c.held[n] = &held{heldName: n, client: h.client, lease: h.lease, since: h.since}
	}
}

func (c *Client) find(n heldName) *held {
	c.mu.Lock()
	defer c.mu.Unlock()
	if h := c.held[n]; h != nil && h.granted {
		return h
	}
	return nil
}

func (c *Client) attempt(ctx context.Context, cmd command.Acquirer) (command.Result, error) {
	claim := cmd.LockClaim()
	open, isSession := cmd.(*command.SessionOpen)
	if !isSession && !claim.Bound {
		return c.acquireDetached(ctx, cmd)
	}
	claim.Bound = true
	claim.Lease = c.l.boundLease(cmd, claim.Lease)
	r, err := c.l.acquire(ctx, cmd)
	if isSession && r.Status == command.Busy && open.WaitingSince == 0 {
		open.WaitingSince = open.Response.FencingToken
	}
	ended := isSession && open.Response.Ended
	granted := err == nil && r.Status == command.OK && !ended
	if !granted && !errors.Is(err, command.ErrOutcomeUnknown) {
		return r, err
	}
	h := newHeld(ctx, cmd)
	h.granted = granted
	if made(err) && cmd.LockGrant().Reacquired {
		h.request.ID = 0
	}
	if c.keep(ctx, h) {
		return r, err
	}
	c.lapse(h)
	if granted {
		return command.Result{}, ErrClosed
	}
	return r, err
}

// acquire tries once to acquire a lock. It first releases holders that exited while the daemon was
// down.
func (l *Locker) acquire(ctx context.Context, cmd command.Acquirer) (command.Result, error) {
	r, err := l.do(ctx, cmd)
	for err == nil && r.Status == command.Busy && l.settleEarlier(ctx, nameOf(cmd), cmd.LockGrant().Holder, r.Now) {
		r, err = l.do(ctx, cmd)
	}
	return r, err
}

// renewalPause is the longest pause before the next try after a failed renewal.
const renewalPause = time.Second

const minLease = 100 * time.Millisecond

// maxHold returns for how long a lock is renewed. Only session locks are limited, so that
// a stuck request cannot lock a visitor out.
func (l *Locker) maxHold(isSession bool) time.Duration {
	if isSession {
		return l.cfg.MaxHold
	}
	return math.MaxInt64
}

// boundLease returns the lease of a bound lock: the requested one or the default, but at least
// minLease and at most the maximum hold time.
func (l *Locker) boundLease(cmd command.Command, lease time.Duration) time.Duration {
	if lease <= 0 {
		lease = l.cfg.Lease
	}
	lease = max(lease, minLease)
	if limit := l.maxHold(cmd.Op().Properties().Target == command.Sessions); limit > 0 {
		lease = min(lease, limit)
	}
	return lease
}

func newHeld(ctx context.Context, cmd command.Acquirer) *held {
	claim := cmd.LockClaim()
	return &held{
		heldName: heldNameOf(cmd, claim.Token), client: claim.Client, since: time.Now(),
		lease: claim.Lease, request: requestOf(ctx),
	}
}

func heldNameOf(cmd command.Command, token []byte) heldName {
	return heldName{name: nameOf(cmd), token: string(token)}
}

func (n heldName) renewCommand(lease time.Duration) command.Command {
	header := command.ForKey(n.space, []byte(n.key))
	if n.session {
		return &command.SessionRenew{Header: header, Token: []byte(n.token), Lease: lease}
	}
	return &command.LockRenew{Header: header, Token: []byte(n.token), Lease: lease}
}

// revokeCommand returns the command that frees the lock on behalf of its holder.
func (n heldName) revokeCommand() command.Command {
	header := command.ForKey(n.space, []byte(n.key))
	if n.session {
		return &command.SessionRevoke{Header: header, Token: []byte(n.token)}
	}
	return &command.LockRelease{Header: header, Token: []byte(n.token)}
}

// forLog identifies the lock in logs.
func (n name) forLog() string {
	if n.session {
		return string(command.HandleOf(n.key))
	}
	return Short(n.key)
}

// keep remembers a bound lock, and starts to renew it if it was granted. It returns false if the
// client has closed, or if ctx, the context of the request, has ended and the lock is new.
func (c *Client) keep(ctx context.Context, h *held) bool {
	now := h.since
	c.mu.Lock()
	defer c.mu.Unlock()
	old := c.held[h.heldName]
	if c.held == nil || ctx.Err() != nil && old == nil {
		return false
	}
	switch {
	case old == nil || !old.granted:
		if h.granted {
			c.l.held.Add(1)
		}
	case h.granted: // the client repeated the request for the lock
		h.since = old.since
		h.request = old.request
	default:
		return true
	}
	c.held[h.heldName] = h
	h.due = now.Add(h.lease / 3)
	if h.granted && c.l.maxHold(h.session) > 0 && (c.armed.IsZero() || h.due.Before(c.armed)) {
		c.arm(h.due)
	}
	return true
}

// arm sets the timer. The caller holds c.mu.
func (c *Client) arm(at time.Time) {
	c.armed = at
	if c.timer == nil {
		c.timer = time.AfterFunc(time.Until(at), c.renewDue)
	} else {
		c.timer.Reset(time.Until(at))
	}
}

// renewDue renews the locks that are due, and sets the timer for the others. Each lock is renewed
// separately, because different hosts may own them. While this runs, c.armed is in the past. So
// keep does not set the timer, and leaves that to renewDue.
func (c *Client) renewDue() {
	now := time.Now()
	var due []*held
	c.mu.Lock()
	for _, h := range c.held {
		if h.granted && !h.asks && !h.due.After(now) {
			h.asks = true
			due = append(due, h)
		}
	}
	c.rearm()
	c.mu.Unlock()
	for _, h := range due {
		if len(due) == 1 {
			c.renewOne(h) // in the timer's goroutine
		} else {
			go c.renewOne(h)
		}
	}
}

// renewOne renews a lock for which asks is set.
func (c *Client) renewOne(h *held) {
	c.renew(h)
	c.mu.Lock()
	defer c.mu.Unlock()
	h.asks = false
	c.rearm()
}

// rearm sets the timer for the next lock that is due. It skips locks that are being renewed,
// because renewOne calls rearm again. The caller holds c.mu.
func (c *Client) rearm() {
	var next time.Time
	for _, h := range c.held {
		if h.granted && !h.asks && (next.IsZero() || h.due.Before(next)) {
			next = h.due
		}
	}
	if c.armed = next; !next.IsZero() {
		c.arm(next)
	}
}

func (c *Client) forget(n heldName) {
	c.mu.Lock()
	h := c.held[n]
	delete(c.held, n)
	c.mu.Unlock()
	if h != nil {
		c.l.ended(h)
	}
}

// renew extends a lease. It does nothing if the lock is no longer renewed, and it gives the lock up
// when the longest hold is reached.
func (c *Client) renew(h *held) {
	if !c.isTracked(h) {
		return
	}
	left := c.l.maxHold(h.session) - time.Since(h.since)
	if left <= 0 {
		c.l.lost(h, "it reached lock.max_hold")
		c.forget(h.heldName)
		return
	}
	cmd := h.renewCommand(max(time.Millisecond, min(h.lease, left)))
	ctx, cancel := context.WithTimeout(context.Background(), h.lease/3)
	defer cancel()
	r, err := c.l.do(ctx, cmd)
	next := min(h.lease, left) / 3
	if err != nil {
		c.l.notRenewed(h.name, err)
		next = min(next, renewalPause)
	}
	if r.Status == command.Refused {
		if c.isTracked(h) { // otherwise it was released during the renewal
			c.l.lost(h, "its lease had ended")
			c.forget(h.heldName)
		}
		return
	}
	// The client has ended. The renewal may have arrived after the release, and taken the session's
	// lock again.
	if h.swept.Load() {
		c.lapse(h)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	h.due = time.Now().Add(max(time.Millisecond, next))
}

func (l *Locker) notRenewed(n name, err error) {
	l.cfg.Log.Warn("could not renew a lock, trying again",
		"lock", n.forLog(), "error", err)
}

// isTracked reports whether h is still renewed.
func (c *Client) isTracked(h *held) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.held[h.heldName] == h
}

func (l *Locker) ended(h *held) {
	if h.granted {
		l.held.Add(-1)
		l.cfg.Metrics.Hold.Observe(time.Since(h.since).Seconds())
	}
}

func (l *Locker) lost(h *held, why string) {
	l.cfg.Metrics.Lost.Inc()
	l.cfg.Log.Warn("a lock is not renewed any more", append(h.attrs(), "why", why)...)
}

func (h *held) attrs() []any {
	attrs := []any{
		"lock", h.forLog(), "tenant", h.space.Tenant,
		"held", time.Since(h.since).Round(time.Millisecond).String(),
	}
	if w := h.client; w != nil {
		attrs = append(attrs, "pid", w.PID, "script", w.Script)
	}
	return attrs
}

// Short truncates a client-chosen name for logs. Never pass it a session ID: use command.HandleOf.
func Short(s string) string {
	const shown = 6
	if len(s) <= shown {
		return s
	}
	return s[:shown] + "…"
}

// EndRequest releases the bound locks that the client's request did not release. The caller first
// cancels the contexts of the request's waits. So a lock that is granted at that moment is released
// too.
func (c *Client) EndRequest() { c.releaseAll(c.replaceHeld(make(map[heldName]*held))) }

// Close is like EndRequest, and no lock is granted afterwards. If the daemon is stopping, the locks
// stay until their leases end.
func (c *Client) Close() {
	left := c.replaceHeld(nil)
	if !c.l.isStopping() {
		c.releaseAll(left)
		return
	}
	for _, h := range left {
		c.l.ended(h)
	}
}

func (c *Client) replaceHeld(by map[heldName]*held) (left map[heldName]*held) {
	c.mu.Lock()
	defer c.mu.Unlock()
	left, c.held = c.held, by
	return left
}

// releaseAll releases locks in parallel, so that an owner that does not answer does not delay the
// others.
func (c *Client) releaseAll(left map[heldName]*held) {
	var released sync.WaitGroup
	for _, h := range left {
		h.swept.Store(true)
		c.l.ended(h)
		if len(left) == 1 {
			c.lapse(h)
		} else {
			released.Go(func() { c.lapse(h) })
		}
	}
	released.Wait()
}

// lapse releases a lock for a client that has gone. If the release may not have arrived, it tries
// again in the background until the lease has certainly ended.
func (c *Client) lapse(h *held) {
	err := c.l.lapse(h, firstRelease)
	if err == nil {
		return
	}
	again := errors.Is(err, command.ErrOutcomeUnknown) || errors.Is(err, command.ErrUnavailable) || errors.Is(err, command.ErrReadOnly)
	c.l.cfg.Log.Warn("could not release the lock of a client that has disconnected; it is free when its lease ends",
		"lock", h.forLog(), "trying_again", again, "error", err)
	if again {
		go c.l.lapseLater(h, time.Now().Add(h.lease))
	}
}

// lapseLater repeats the release until it succeeds, the lease must have ended, or the daemon stops.
func (l *Locker) lapseLater(h *held, until time.Time) {
	pause := time.NewTicker(releasePause)
	defer pause.Stop()
	for time.Now().Before(until) {
		select {
		case <-pause.C:
		case <-l.stopping:
			return
		}
		if l.lapse(h, laterRelease) == nil {
			return
		}
	}
}

// settleEarlier handles a holder that got the lock from a daemon that has ended since. No
// connection here shows that it is alive. If the client no longer needs the lock, settleEarlier
// releases it and returns true. Otherwise the client keeps the lock, as if the daemon had not
// restarted.
func (l *Locker) settleEarlier(ctx context.Context, n name, holder *command.Hold, now int64) bool {
	if holder == nil || !holder.Bound || l.cfg.Needed == nil {
		return false
	}
	needed, known := l.cfg.Needed(n.space.Tenant, holder)
	if !known {
		return false
	}
	grant := heldName{n, holder.Token}
	if needed {
		// The lease is extended when another client wants the lock, until the longest hold. Until
		// then it does not matter whether the lease has ended.
		lease := min(l.cfg.Lease, l.maxHold(n.session)-Milliseconds(max(0, now-holder.Since)))
		if lease >= time.Millisecond && holder.Until-now <= lease.Milliseconds()/2 {
			if _, err := l.do(ctx, grant.renewCommand(lease)); err != nil {
				l.notRenewed(n, err)
			}
		}
		return false
	}
	r, err := l.do(ctx, grant.revokeCommand())
	if !made(err) || !r.Applied {
		return false
	}
	l.cfg.Metrics.Swept.Inc()
	l.cfg.Log.Info("lock released: its client ended while no daemon was running",
		"lock", n.forLog(), "tenant", n.space.Tenant, "pid", holder.Client.PID, "script", holder.Client.Script)
	return true
}

func (l *Locker) lapse(h *held, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	r, err := l.do(ctx, h.revokeCommand())
	if !made(err) {
		return err
	}
	if r.Applied {
		l.cfg.Metrics.Swept.Inc()
		l.leftover.Info("lock released: its client ended without releasing it", h.attrs()...)
	}
	return nil
}
