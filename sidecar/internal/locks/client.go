package locks

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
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
	cmd   store.Command // renews the lock
	since time.Time
	lease time.Duration
	// request is the request that acquired the lock. Its ID is 0 if Cancel must not release it.
	request Request
	// granted is false if the host that decides did not answer: the lock may have been granted.
	// Such a lock is not renewed, but it is released with the others.
	granted bool
	due     time.Time   // when to renew the lock next; guarded by Client.mu
	asks    bool        // a renewal is running; guarded by Client.mu
	swept   atomic.Bool // the client or its request has ended, and the lock is being released
}

// Do runs a command without waiting. OpSessionOpen and OpLockAcquire also return Busy when other
// clients wait for the lock, unless the command's token already holds it.
func (c *Client) Do(ctx context.Context, cmd *store.Command) (store.Result, error) {
	if cmd.Op == store.OpLockAcquire || cmd.Op == store.OpSessionOpen && len(cmd.Token) > 0 {
		cmd.Queued = c.l.queued(cmd)
		return c.attempt(ctx, cmd)
	}
	if cmd.Op == store.OpLockRenew && (cmd.Bound || c.find(cmd) != nil) {
		return c.renewBound(ctx, cmd)
	}
	r, err := c.l.do(ctx, cmd)
	if made(err) {
		c.note(cmd, r)
	} else if cmd.Op == store.OpLockRelease {
		c.stopRenewing(cmd)
	}
	return r, err
}

// renewBound renews a named lock and binds it to the client, which may have acquired it over an
// earlier connection.
func (c *Client) renewBound(ctx context.Context, cmd *store.Command) (store.Result, error) {
	cmd.Lease = c.l.boundLease(cmd)
	r, err := c.l.do(ctx, cmd)
	if err == nil && r.Status == store.OK {
		c.keep(ctx, cmd, true, Request{WorkerScoped: requestOf(ctx).WorkerScoped})
	}
	return r, err
}

// stopRenewing lets a lock expire after its release has failed. Otherwise a long-running process
// would hold it indefinitely.
func (c *Client) stopRenewing(cmd *store.Command) {
	n := heldNameOf(cmd)
	c.mu.Lock()
	defer c.mu.Unlock()
	if h := c.held[n]; h != nil {
		c.l.ended(h)
		c.held[n] = &held{cmd: h.cmd, since: h.since}
	}
}

// note updates the client's locks after a command. A lock that the command released is no longer
// renewed.
func (c *Client) note(cmd *store.Command, r store.Result) {
	switch cmd.Op {
	case store.OpSessionCommit:
		if cmd.Release && (r.Done || r.Status == store.Refused) {
			c.forget(cmd)
		}
	case store.OpSessionReplace:
		if r.Done {
			c.forget(cmd)
		}
	case store.OpSessionRelease, store.OpSessionDestroy, store.OpLockRelease:
		c.forget(cmd)
	}
}

func (c *Client) find(cmd *store.Command) *held {
	c.mu.Lock()
	defer c.mu.Unlock()
	if h := c.held[heldNameOf(cmd)]; h != nil && h.granted {
		return h
	}
	return nil
}

func (c *Client) attempt(ctx context.Context, cmd *store.Command) (store.Result, error) {
	if cmd.Op == store.OpLockAcquire && !cmd.Bound {
		return c.acquireDetached(ctx, cmd)
	}
	cmd.Bound = true
	cmd.Lease = c.l.boundLease(cmd)
	r, err := c.l.acquire(ctx, cmd)
	if r.Status == store.Busy && cmd.WaitingSince == 0 {
		cmd.WaitingSince = r.Fence
	}
	granted := err == nil && r.Status == store.OK && !r.Session.Ended
	request := requestOf(ctx)
	if r.Reacquired {
		request.ID = 0
	}
	if !granted && !errors.Is(err, journal.ErrUnreachable) || c.keep(ctx, cmd, granted, request) {
		return r, err
	}
	c.lapse(&held{cmd: renewal(cmd), since: time.Now()})
	if granted {
		return store.Result{}, ErrClosed
	}
	return r, err
}

// acquire tries once to acquire a lock. It first releases holders that exited while the daemon was
// down.
func (l *Locker) acquire(ctx context.Context, cmd *store.Command) (store.Result, error) {
	r, err := l.do(ctx, cmd)
	for err == nil && r.Status == store.Busy && l.settleEarlier(ctx, cmd, r.Holder, r.Now) {
		r, err = l.do(ctx, cmd)
	}
	return r, err
}

// renewalPause is the longest pause before the next try after a failed renewal.
const renewalPause = time.Second

const minLease = 100 * time.Millisecond

// maxHold returns for how long the lock of cmd is renewed. Only session locks are limited, so that
// a stuck request cannot lock a visitor out.
func (l *Locker) maxHold(cmd *store.Command) time.Duration {
	if cmd.Op.OfSession() {
		return l.cfg.MaxHold
	}
	return math.MaxInt64
}

// boundLease returns the lease of a bound lock in milliseconds. It is what the client asked for,
// but at least minLease and at most the longest hold.
func (l *Locker) boundLease(cmd *store.Command) int64 {
	ms := cmd.Lease
	if ms <= 0 {
		ms = l.cfg.Lease.Milliseconds()
	}
	ms = max(ms, minLease.Milliseconds())
	if limit := l.maxHold(cmd); limit > 0 {
		ms = min(ms, limit.Milliseconds())
	}
	return ms
}

// renewal returns the command that renews the lock that cmd takes.
func renewal(cmd *store.Command) store.Command {
	op := store.OpLockRenew
	if cmd.Op == store.OpSessionOpen {
		op = store.OpSessionRenew
	}
	return store.Command{
		Op: op, Space: cmd.Space, Key: slices.Clone(cmd.Key), Token: slices.Clone(cmd.Token), Lease: cmd.Lease, Who: cmd.Who,
	}
}

// releaseOf returns the command that releases a lock, for the command that renews it.
func releaseOf(renew store.Command) *store.Command {
	if renew.Op == store.OpSessionRenew {
		renew.Op = store.OpSessionLapse
	} else {
		renew.Op = store.OpLockRelease
	}
	return &renew
}

func heldNameOf(cmd *store.Command) heldName {
	return heldName{name: nameOf(cmd), token: string(cmd.Token)}
}

// keep remembers a bound lock, and starts to renew it if it was granted. It returns false if the
// client has closed, or if ctx, the context of the request, has ended and the lock is new.
func (c *Client) keep(ctx context.Context, cmd *store.Command, granted bool, request Request) bool {
	now, n := time.Now(), heldNameOf(cmd)
	h := &held{cmd: renewal(cmd), since: now, request: request, lease: Milliseconds(cmd.Lease), granted: granted}
	c.mu.Lock()
	defer c.mu.Unlock()
	old := c.held[n]
	if c.held == nil || ctx.Err() != nil && old == nil {
		return false
	}
	switch {
	case old == nil || !old.granted:
		if granted {
			c.l.held.Add(1)
		}
	case granted: // the client repeated the request for the lock
		h.since = old.since
		h.request = old.request
	default:
		return true
	}
	c.held[n] = h
	h.due = now.Add(h.lease / 3)
	if granted && c.l.maxHold(cmd) > 0 && (c.armed.IsZero() || h.due.Before(c.armed)) {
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

func (c *Client) forget(cmd *store.Command) {
	n := heldNameOf(cmd)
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
	left := c.l.maxHold(&h.cmd) - time.Since(h.since)
	if left <= 0 {
		c.l.lost(h, "it reached lock.max_hold")
		c.forget(&h.cmd)
		return
	}
	cmd := h.cmd
	cmd.Lease = max(1, min(h.lease, left).Milliseconds())
	ctx, cancel := context.WithTimeout(context.Background(), h.lease/3)
	defer cancel()
	r, err := c.l.do(ctx, &cmd)
	next := min(h.lease, left) / 3
	if err != nil {
		c.l.notRenewed(&cmd, err)
		next = min(next, renewalPause)
	}
	if r.Status == store.Refused {
		if c.isTracked(h) { // otherwise it was released during the renewal
			c.l.lost(h, "its lease had ended")
			c.forget(&h.cmd)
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

func (l *Locker) notRenewed(cmd *store.Command, err error) {
	l.cfg.Log.Warn("could not renew a lock, trying again",
		"lock", logName(cmd), "error", err)
}

// isTracked reports whether h is still renewed.
func (c *Client) isTracked(h *held) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.held[heldNameOf(&h.cmd)] == h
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
		"lock", logName(&h.cmd), "tenant", h.cmd.Space.Tenant,
		"held", time.Since(h.since).Round(time.Millisecond).String(),
	}
	if w := h.cmd.Who; w != nil {
		attrs = append(attrs, "pid", w.PID, "script", w.Script)
	}
	return attrs
}

// logName returns how logs identify the lock of a command.
func logName(cmd *store.Command) string {
	if cmd.Op.OfSession() {
		return string(store.HandleOf(cmd.Key))
	}
	return Short(string(cmd.Key))
}

// Short truncates a client-chosen name for logs. Never pass it a session ID: use store.HandleOf.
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
	again := errors.Is(err, journal.ErrUnreachable) || errors.Is(err, journal.ErrNotDecided) || errors.Is(err, journal.ErrCannotKeep)
	c.l.cfg.Log.Warn("could not release the lock of a client that has disconnected; it is free when its lease ends",
		"lock", logName(&h.cmd), "trying_again", again, "error", err)
	if again {
		go c.l.lapseLater(h, time.Now().Add(Milliseconds(h.cmd.Lease)))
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
func (l *Locker) settleEarlier(ctx context.Context, cmd *store.Command, holder *store.Hold, now int64) bool {
	if holder == nil || !holder.Bound || l.cfg.Needed == nil {
		return false
	}
	needed, known := l.cfg.Needed(cmd.Space.Tenant, holder)
	if !known {
		return false
	}
	renew := renewal(cmd)
	renew.Token = []byte(holder.Token)
	if needed {
		// The lease is extended when another client wants the lock, until the longest hold. Until
		// then it does not matter whether the lease has ended.
		renew.Lease = min(l.cfg.Lease, l.maxHold(cmd)-Milliseconds(max(0, now-holder.Since))).Milliseconds()
		if renew.Lease > 0 && holder.Until-now <= renew.Lease/2 {
			if _, err := l.do(ctx, &renew); err != nil {
				l.notRenewed(&renew, err)
			}
		}
		return false
	}
	r, err := l.do(ctx, releaseOf(renew))
	if !made(err) || !r.Done {
		return false
	}
	l.cfg.Metrics.Swept.Inc()
	l.cfg.Log.Info("lock released: its client ended while no daemon was running",
		"lock", logName(cmd), "tenant", cmd.Space.Tenant, "pid", holder.Who.PID, "script", holder.Who.Script)
	return true
}

func (l *Locker) lapse(h *held, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	r, err := l.do(ctx, releaseOf(h.cmd))
	if !made(err) {
		return err
	}
	if r.Done {
		l.cfg.Metrics.Swept.Inc()
		l.leftover.Info("lock released: its client ended without releasing it", h.attrs()...)
	}
	return nil
}
