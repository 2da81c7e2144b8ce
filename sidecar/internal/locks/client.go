package locks

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store/container"
)

// Timeouts for releasing an abandoned lock. The first attempt is short because a request may be
// blocked on it. Retries run in the background.
const (
	releaseTimeout       = time.Second
	releaseRetryTimeout  = 5 * time.Second
	releaseRetryInterval = 500 * time.Millisecond
)

// Client tracks and renews the locks that are bound to one connection. It is safe for concurrent
// use.
type Client struct {
	locker *Locker

	watchPermit chan struct{} // binary semaphore; limits the client to one watch result at a time

	mu   sync.Mutex
	held map[holdID]*heldLock // nil after Close; guarded by mu

	detached []*heldLock // the latest grants of unbound locks, for Cancel; guarded by mu

	// All locks of a client share one renewal timer, because resetting a timer would cost more than
	// the acquisition itself.
	renewals      container.Heap[*heldLock, byRenewal] // the held locks that wait for a renewal; guarded by mu
	timer         *time.Timer                          // guarded by mu
	timerDeadline time.Time                            // zero if timer is not armed; guarded by mu
}

// MaxBoundLocks limits the locks of one client, because each takes a goroutine while it is renewed or released.
const MaxBoundLocks = 16_384

// ErrTooManyLocks is returned for a request that would bind more than MaxBoundLocks to a client.
var ErrTooManyLocks = fmt.Errorf("this connection holds %d locks, which is the limit; release some, or use detached locks", MaxBoundLocks)

// checkRoomFor returns ErrTooManyLocks unless the client has the lock, or may have one more.
func (c *Client) checkRoomFor(cmd command.Command, token []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.held) >= MaxBoundLocks && c.held[holdIDOf(cmd, token)] == nil {
		return ErrTooManyLocks
	}
	return nil
}

// holdID identifies a lock and the token that holds it.
type holdID struct {
	lockID
	token string
}

type heldLock struct {
	holdID
	client     *command.ClientInfo // nil if unknown
	user       string              // the client's session user
	acquiredAt time.Time
	lease      time.Duration
	opened     openedSession // zero for a named lock
	// request is the request that acquired the lock. Its ID is 0 if Cancel must not release it.
	request Request
	// granted is false if the outcome of the acquisition or of its release is unknown. Such a lock
	// is not renewed, but is still released when the request finishes.
	granted   bool
	renewAt   time.Time   // guarded by Client.mu
	place     uint32      // in Client.renewals; guarded by Client.mu
	abandoned atomic.Bool // set before the lock is released on the client's behalf
	changed   atomic.Bool // set once the holder has asked to change the session
}

// Do executes a command without waiting for a lock. To preserve FIFO order, SessionOpen and
// LockAcquire return Busy whenever the lock has waiters, unless their token already holds it.
func (c *Client) Do(ctx context.Context, cmd command.Command) (command.Result, error) {
	switch cmd := cmd.(type) {
	case *command.LockAcquire:
		cmd.Queued = c.locker.hasWaiters(cmd)
		return c.tryAcquire(ctx, cmd)
	case *command.SessionOpen:
		if !cmd.IgnoresLock() {
			cmd.Queued = c.locker.hasWaiters(cmd)
			return c.tryAcquire(ctx, cmd)
		}
	case *command.SessionCommit:
		if cmd.Background {
			c.checkBackground(cmd)
		}
	case *command.LockRenew:
		c.locker.background.supersede(cmd, cmd.Token)
		if cmd.Bound || c.findGranted(holdIDOf(cmd, cmd.Token)) != nil {
			return c.renewBound(ctx, cmd)
		}
	}
	if token := relinquishedToken(cmd); len(token) > 0 {
		return c.locker.relinquishLock(ctx, cmd, holdIDOf(cmd, token))
	}
	return c.locker.executeAndNotify(ctx, cmd)
}

// relinquishedToken returns the token whose lock cmd gives up, or nil. Batches contain no such
// commands.
func relinquishedToken(cmd command.Command) []byte {
	switch cmd := cmd.(type) {
	case *command.SessionCommit:
		if cmd.Release {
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

// relinquishLock executes a command that gives up the lock id, and stops its renewals.
func (l *Locker) relinquishLock(ctx context.Context, cmd command.Command, id holdID) (command.Result, error) {
	l.releases.begin(id)
	r, err := l.executeAndNotify(ctx, cmd)
	isCommit := cmd.Op() == command.OpSessionCommit
	mustResendCommit := isCommit && !r.Applied && r.Status != command.Refused
	switch {
	case wasExecuted(err) && !mustResendCommit:
		for _, holder := range l.bindings.list(id) {
			holder.untrackLock(id)
		}
	case cmd.Op() == command.OpLockRelease:
		for _, holder := range l.bindings.list(id) {
			holder.stopRenewing(id)
		}
	}
	// A commit that is applied has proved its lock, even if an earlier attempt has released it.
	hasReleased := wasExecuted(err) && (command.Unblocks(cmd, r) || isCommit && r.Applied)
	for _, h := range l.releases.end(id, hasReleased) {
		l.reportLostLock(h, reasonRenewalRefused)
	}
	return r, err
}

// renewBound renews a named lock and binds it to the client, which may have acquired it over an
// earlier connection.
func (c *Client) renewBound(ctx context.Context, cmd *command.LockRenew) (command.Result, error) {
	if err := c.checkRoomFor(cmd, cmd.Token); err != nil {
		return command.Result{}, err
	}
	cmd.Lease = c.locker.boundLease(cmd, cmd.Lease)
	r, err := c.locker.executeAndNotify(ctx, cmd)
	if err == nil && r.Status == command.OK {
		c.trackLock(ctx, &heldLock{
			holdID: holdIDOf(cmd, cmd.Token), client: cmd.Client, acquiredAt: time.Now(), lease: cmd.Lease,
			request: Request{WorkerScoped: requestOf(ctx).WorkerScoped}, granted: true,
		})
	}
	return r, err
}

// stopRenewing lets a lock expire after its release has failed. Otherwise a long-running process
// would hold it indefinitely.
func (c *Client) stopRenewing(id holdID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if h := c.held[id]; h != nil {
		c.locker.recordHoldEnd(h)
		c.renewals.Remove(h)
		c.held[h.holdID] = &heldLock{holdID: h.holdID, client: h.client, lease: h.lease, acquiredAt: h.acquiredAt}
	}
}

func (c *Client) findGranted(id holdID) *heldLock {
	c.mu.Lock()
	defer c.mu.Unlock()
	if h := c.held[id]; h != nil && h.granted {
		return h
	}
	return nil
}

func (c *Client) tryAcquire(ctx context.Context, cmd command.Acquirer) (command.Result, error) {
	claim := cmd.LockClaim()
	open, isSession := cmd.(*command.SessionOpen)
	isRead := isSession && open.ReadOnly
	if !isRead && !isDetached(cmd) {
		if err := c.checkRoomFor(cmd, claim.Token); err != nil {
			return command.Result{}, err
		}
	}
	mayBeHeld := c.locker.background.supersede(cmd, claim.Token)
	if isDetached(cmd) {
		return c.acquireDetached(ctx, cmd)
	}
	claim.Bound = !isRead
	claim.Lease = c.locker.boundLease(cmd, claim.Lease)
	r, err := c.locker.executeAndNotify(ctx, cmd)
	if isSession && err == nil && r.Status == command.Busy {
		open.Generation = open.Response.Generation
	}
	if isRead {
		return r, err
	}
	granted := err == nil && r.Status == command.OK
	// The store refuses a holder only for the size of the response. A cluster's retry can meet that
	// refusal after an earlier attempt has acquired the lock, if the session has grown in between.
	mayBeHeld = mayBeHeld || command.MayHaveExecuted(err) || r.Reason == command.ResponseTooLarge
	if !granted && !mayBeHeld {
		return r, err
	}
	h := newHeldLock(ctx, cmd)
	h.granted = granted
	if isSession && granted {
		h.opened = describeOpened(open, r)
	}
	if wasExecuted(err) && cmd.LockGrant().Reacquired {
		h.request.ID = 0
	}
	if c.trackLock(ctx, h) {
		return r, err
	}
	c.releaseAbandoned(h)
	if granted {
		return command.Result{}, ErrClosed
	}
	return r, err
}

// renewRetryInterval is the maximum delay before a failed renewal is retried.
const renewRetryInterval = time.Second

const minLease = 100 * time.Millisecond

// maxHold returns how long a lock may be renewed. lock.max_hold applies only to session locks.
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

func newHeldLock(ctx context.Context, cmd command.Acquirer) *heldLock {
	claim := cmd.LockClaim()
	return &heldLock{
		holdID: holdIDOf(cmd, claim.Token), client: claim.Client, acquiredAt: time.Now(),
		lease: claim.Lease, request: requestOf(ctx), user: cmd.Head().Caller.User,
	}
}

func holdIDOf(cmd command.Command, token []byte) holdID {
	return holdID{lockID: lockIDOf(cmd), token: string(token)}
}

func (id holdID) renewCommand(lease time.Duration) command.Command {
	header := command.ForKey(id.keyspace, []byte(id.key))
	if id.session {
		return &command.SessionRenew{Header: header, Token: []byte(id.token), Lease: lease}
	}
	return &command.LockRenew{Header: header, Token: []byte(id.token), Lease: lease}
}

// revokeCommand returns the command that frees the lock on behalf of its holder.
func (id holdID) revokeCommand() command.Command {
	header := command.ForKey(id.keyspace, []byte(id.key))
	if id.session {
		return &command.SessionRevoke{Header: header, Token: []byte(id.token)}
	}
	return &command.LockRelease{Header: header, Token: []byte(id.token)}
}

// logValue identifies the lock in logs.
func (id lockID) logValue() string {
	if id.session {
		return string(command.HandleOf(id.key))
	}
	return TruncateForLog(id.key)
}

// trackLock binds h to the client and, if it was granted, schedules its renewal. It returns false
// if the client is closed, or if ctx is done and the lock is not already tracked. The caller must
// then release the lock.
func (c *Client) trackLock(ctx context.Context, h *heldLock) bool {
	now := h.acquiredAt
	c.mu.Lock()
	defer c.mu.Unlock()
	old := c.held[h.holdID]
	if c.held == nil || ctx.Err() != nil && old == nil {
		return false
	}
	switch {
	case old == nil || !old.granted:
		if h.granted {
			c.locker.held.Add(1)
		}
	case h.granted: // reacquired with the same token
		h.acquiredAt = old.acquiredAt
		h.request = old.request
		h.changed.Store(old.changed.Load())
	default:
		return true
	}
	c.held[h.holdID] = h
	if old == nil {
		c.locker.bindings.add(h.holdID, c)
	} else {
		c.renewals.Remove(old)
	}
	h.renewAt = now.Add(h.lease / 3)
	if h.granted && c.locker.maxHold(h.session) > 0 {
		c.scheduleRenewal(h)
	}
	return true
}

func (c *Client) untrackLock(id holdID) {
	c.mu.Lock()
	h := c.held[id]
	delete(c.held, id)
	if h != nil {
		c.renewals.Remove(h)
		c.locker.bindings.remove(id, c)
	}
	c.mu.Unlock()
	if h != nil {
		c.locker.recordHoldEnd(h)
	}
}

// renewLease extends the lease of a tracked lock. It untracks the lock if it has been lost or has
// reached its maximum hold time.
func (c *Client) renewLease(h *heldLock) {
	task, end := c.locker.background.begin(h.holdID)
	defer end()
	if !c.isTracked(h) {
		return
	}
	remaining := c.locker.maxHold(h.session) - time.Since(h.acquiredAt)
	if remaining <= 0 {
		c.locker.reportLostLock(h, "lock.max_hold exceeded")
		c.untrackLock(h.holdID)
		return
	}
	cmd := h.renewCommand(max(time.Millisecond, min(h.lease, remaining)))
	ctx, cancel := context.WithTimeout(task, h.lease/3)
	defer cancel()
	r, err := c.locker.executeAndNotify(ctx, cmd)
	next := min(h.lease, remaining) / 3
	isSuperseded := task.Err() != nil
	if err != nil {
		next = min(next, renewRetryInterval)
	}
	if err != nil && !isSuperseded {
		c.locker.logRenewalFailure(h.lockID, err)
	}
	if r.Status == command.Refused {
		c.handleRefusedRenewal(h)
		return
	}
	// If the renewal raced with the release, it may have reacquired the session lock.
	if h.abandoned.Load() && !isSuperseded {
		c.releaseAbandoned(h)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	h.renewAt = time.Now().Add(max(time.Millisecond, next))
}

const reasonRenewalRefused = "lease expired or revoked"

// handleRefusedRenewal untracks h and reports its loss, unless its holder has released it or is
// doing so.
func (c *Client) handleRefusedRenewal(h *heldLock) {
	// A release untracks its lock before it ends, so under c.mu it cannot pass between these checks.
	c.mu.Lock()
	isTracked := c.held[h.holdID] == h
	isLost := isTracked && !c.locker.releases.addRefused(h)
	c.mu.Unlock()
	if isLost {
		c.locker.reportLostLock(h, reasonRenewalRefused)
	}
	if isTracked {
		c.untrackLock(h.holdID)
	}
}

func (l *Locker) logRenewalFailure(id lockID, err error) {
	l.limitedLog.Warn("failed to renew lock, retrying",
		"lock", id.logValue(), "tenant", id.keyspace.Tenant, "error", err)
}

// isTracked reports whether h is still renewed.
func (c *Client) isTracked(h *heldLock) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.held[h.holdID] == h
}

func (l *Locker) recordHoldEnd(h *heldLock) {
	if !h.granted {
		return
	}
	duration := time.Since(h.acquiredAt)
	l.held.Add(-1)
	l.cfg.Metrics.Hold.Observe(duration.Seconds())
	if h.session {
		mayHaveChanged := h.changed.Load() || h.abandoned.Load() // a killed holder may have meant to write
		l.contention.RecordHold(h.route(), h.request.Framework, duration, mayHaveChanged)
	}
}

func (l *Locker) reportLostLock(h *heldLock, reason string) {
	l.cfg.Metrics.Lost.Inc()
	l.cfg.Log.Warn("lock lost", append(h.logAttrs(), "reason", reason)...)
}

func (h *heldLock) logAttrs() []any {
	attrs := []any{
		"lock", h.logValue(), "tenant", h.keyspace.Tenant,
		"held", time.Since(h.acquiredAt).Round(time.Millisecond).String(),
	}
	if h.client != nil {
		attrs = append(attrs, "pid", h.client.PID, "route", h.client.Route)
	}
	return attrs
}

// TruncateForLog returns a lock name as it appears in logs. Ordinary names are unchanged, but a
// client can choose one of 64 KiB. Never pass it a session ID: use command.HandleOf.
func TruncateForLog(name string) string {
	const maxBytes = 256
	if len(name) <= maxBytes {
		return name
	}
	return name[:maxBytes] + "…"
}

// EndRequest releases all bound locks of the client. The caller must first cancel the contexts of
// pending waits, so that a concurrent grant is released as well.
func (c *Client) EndRequest() {
	c.releaseAll(c.replaceHeld(make(map[holdID]*heldLock)))
}

// Close releases all bound locks of the client and prevents it from acquiring more. After
// Locker.Stop, the locks are retained until their leases expire.
func (c *Client) Close() {
	remaining := c.replaceHeld(nil)
	if !c.locker.isStopping() {
		c.releaseAll(remaining)
		return
	}
	for _, h := range remaining {
		c.locker.recordHoldEnd(h)
	}
}

func (c *Client) replaceHeld(replacement map[holdID]*heldLock) map[holdID]*heldLock {
	c.mu.Lock()
	defer c.mu.Unlock()
	previous := c.held
	c.held = replacement
	for id, h := range previous {
		c.renewals.Remove(h)
		c.locker.bindings.remove(id, c)
	}
	return previous
}

// releaseAll releases locks concurrently, so that one unresponsive leader does not delay the rest.
func (c *Client) releaseAll(remaining map[holdID]*heldLock) {
	var wg sync.WaitGroup
	for _, h := range remaining {
		h.abandoned.Store(true)
		c.locker.recordHoldEnd(h)
		if len(remaining) == 1 {
			c.releaseAbandoned(h)
		} else {
			wg.Go(func() { c.releaseAbandoned(h) })
		}
	}
	wg.Wait()
}

// releaseAbandoned releases a lock on behalf of its holder. Transient failures are retried in the
// background for the duration of the lease.
func (c *Client) releaseAbandoned(h *heldLock) {
	task, end := c.locker.background.begin(h.holdID)
	err := c.locker.revokeLock(task, h, releaseTimeout)
	if err == nil || task.Err() != nil {
		end()
		return
	}
	retryable := errors.Is(err, command.ErrOutcomeUnknown) || errors.Is(err, command.ErrUnavailable) || errors.Is(err, command.ErrReadOnly)
	c.locker.cfg.Log.Warn("failed to release abandoned lock; it will expire",
		"lock", h.logValue(), "retrying", retryable, "error", err)
	if !retryable {
		end()
		return
	}
	go func() {
		defer end()
		c.locker.retryRevoke(task, h, time.Now().Add(h.lease))
	}()
}

// retryRevoke retries until the release succeeds, the deadline passes, ctx is done or the locker
// stops.
func (l *Locker) retryRevoke(ctx context.Context, h *heldLock, deadline time.Time) {
	ticker := time.NewTicker(releaseRetryInterval)
	defer ticker.Stop()
	for time.Now().Before(deadline) {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		case <-l.stopping:
			return
		}
		if l.revokeLock(ctx, h, releaseRetryTimeout) == nil {
			return
		}
	}
}

func (l *Locker) revokeLock(ctx context.Context, h *heldLock, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	r, err := l.executeAndNotify(ctx, h.revokeCommand())
	if !wasExecuted(err) {
		return err
	}
	if r.Applied {
		l.cfg.Metrics.Abandoned.Inc()
		l.limitedLog.Info("released abandoned lock", h.logAttrs()...)
	}
	return nil
}
