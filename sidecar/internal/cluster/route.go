package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/routing"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// executeWithRetry sends c to the current leader of its group, retrying until the request times
// out where that is safe.
func (ex *Executor) executeWithRetry(ctx context.Context, c command.Command) (command.Result, error) {
	key := c.Head().Key
	if batch, ok := c.(*command.Batch); ok {
		key = batch.Commands[0].Head().Key
	}
	group := membership.GroupOfKey(key)
	deadline := ex.deadlineOf(ctx)
	backoff := time.Duration(0)
	var unknownErr error // set once an attempt may have taken effect
	for {
		// Subscribe before reading the route, so that no leader change is missed.
		changed := ex.routes.Changed()
		r, err := ex.dispatchCommand(ctx, ex.routes.Route(group), c, deadline)
		switch {
		case err == nil:
			return r, nil
		case errors.Is(err, command.ErrOutcomeUnknown):
			unknownErr = err
			if !isRetryable(c) {
				return command.Result{}, err
			}
		case !command.IsTransient(err):
			return command.Result{}, cmp.Or(unknownErr, err)
		}
		if backoff == 0 { // create the timer lazily: most commands succeed on the first attempt
			var cancel context.CancelFunc
			ctx, cancel = ex.runtime.WithDeadline(ctx, deadline)
			defer cancel()
			backoff = minRetryBackoff
		}
		if !ex.waitForLeader(ctx, &backoff, changed) {
			return command.Result{}, cmp.Or(unknownErr, err)
		}
		ex.metrics.requestRetries.Inc()
	}
}

// deadlineOf returns the deadline of a request that starts now.
func (ex *Executor) deadlineOf(ctx context.Context) time.Time {
	deadline := ex.runtime.Now().Add(replica.RequestTimeout)
	if callers, ok := ctx.Deadline(); ok && callers.Before(deadline) {
		return callers
	}
	return deadline
}

// isRetryable reports whether c may be sent again after an attempt with an unknown outcome.
func isRetryable(c command.Command) bool {
	return !c.Head().RequestID.IsZero() || command.PropertiesOf(c).Idempotent
}

// The backoff between attempts. A leader change cuts it short.
const (
	minRetryBackoff = 10 * time.Millisecond
	maxRetryBackoff = 160 * time.Millisecond
)

// waitForLeader waits for a leader change or for the backoff, which it then doubles. It returns
// false if ctx is done.
func (ex *Executor) waitForLeader(ctx context.Context, backoff *time.Duration, changed <-chan struct{}) bool {
	backoffCtx, cancel := ex.runtime.WithDeadline(ctx, ex.runtime.Now().Add(*backoff))
	defer cancel()
	ex.runtime.Wait(backoffCtx, changed)
	*backoff = min(2**backoff, maxRetryBackoff)
	return ctx.Err() == nil
}

// dispatchCommand makes one attempt to execute c on the leader. The error wraps
// command.ErrUnavailable if c had no effect and can be retried, and command.ErrOutcomeUnknown if it
// may have taken effect.
func (ex *Executor) dispatchCommand(
	ctx context.Context, route routing.Route, c command.Command, deadline time.Time,
) (command.Result, error) {
	leader := route.Leader
	command.ConvertFillTimes(c, ex.earliestTimeOf, ex.runtime.Now)
	switch {
	case route.NoQuorum:
		return command.Result{}, command.ErrNoQuorum
	case leader == 0:
		return command.Result{}, fmt.Errorf("the key's group has no leader: %w", command.ErrUnavailable)
	case leader == ex.self:
		return ex.executeLocally(ctx, leader, c)
	}
	release, err := ex.awaitBudget(ctx, leader, c)
	if err != nil {
		return command.Result{}, err
	}
	defer release()
	r, err := ex.forwardCommand(ctx, leader, c, deadline)
	switch {
	case err == nil:
		ex.metrics.executed.Inc()
		return r, nil
	case errors.Is(err, command.ErrUnavailable), errors.Is(err, command.ErrReadOnly),
		errors.Is(err, command.ErrIncompatible):
		ex.metrics.notExecuted.Inc()
	default:
		ex.metrics.unknown.Inc()
	}
	return r, fmt.Errorf("server %s: %w", ex.serverName(leader), err)
}

// earliestTimeOf returns a time that a shard's clock has reached.
func (ex *Executor) earliestTimeOf(shard int) int64 {
	const roundingMillis = 2 // the estimate combines readings of two clocks
	return ex.routes.Time(membership.GroupOf(shard)) - roundingMillis
}

// executeLocally executes c on this server, waits for the commit and wakes the affected waiters.
func (ex *Executor) executeLocally(ctx context.Context, requester uint64, c command.Command) (command.Result, error) {
	release, err := ex.awaitBudget(ctx, ex.self, c)
	if err != nil {
		return command.Result{}, err
	}
	defer release()
	r, future, err := ex.engine.ExecuteYielding(c, command.CallOf(ctx).Yield)
	if future != nil && !isUnconfirmed(c) {
		err = ex.awaitCommit(ctx, c, r, future)
	}
	ex.updateWaiters(requester, c, r, err)
	return r, err
}

func (ex *Executor) awaitCommit(ctx context.Context, c command.Command, r command.Result, future *replica.Future) error {
	start := ex.runtime.Now()
	ex.runtime.Wait(ctx, future.Done())
	return ex.engine.Outcome(c, r, future, ex.runtime.Now().Sub(start))
}

// forwardCommand executes c on a remote leader, through a relay if the leader is unreachable.
func (ex *Executor) forwardCommand(
	ctx context.Context, leader uint64, c command.Command, deadline time.Time,
) (r command.Result, err error) {
	attempt := ex.newAttempt(c.Head().Keyspace.Tenant, groupsOf(c), deadline)
	defer func() {
		if errors.Is(err, command.ErrOutcomeUnknown) && command.PropertiesOf(c).Mutates {
			ex.attempts.abandon(attempt)
		}
	}()
	if isRetryable(c) {
		var cancel context.CancelCauseFunc
		ctx, cancel = context.WithCancelCause(ctx)
		defer cancel(nil)
		ex.attempts.track(attempt, pendingAttempt{leader: leader, cancel: cancel})
		defer ex.attempts.untrack(attempt)
	}
	request := make([]byte, 0, overheadBytes+store.WriteSize(c))
	nextHop := ex.routes.NextHop(leader)
	if nextHop != leader {
		request = command.AppendCBOR(append(request, requestRelay), &relayHeader{Leader: leader})
	}
	c.Head().Attempt = attempt
	request = command.AppendRequest(append(request, requestCommand), c)
	c.Head().Attempt = nil
	response, err := ex.call(ctx, nextHop, request)
	if err != nil {
		return command.Result{}, classifyCallError(err)
	}
	return decodeResponse(response, c)
}

// classifyCallError translates an error of the transport to one of package command.
func classifyCallError(err error) error {
	switch {
	case errors.Is(err, transport.ErrTooLarge): // a retry would fail too
		return err
	case errors.Is(err, transport.ErrNotSent):
		return fmt.Errorf("%w: %w", command.ErrUnavailable, err)
	}
	return fmt.Errorf("%w: %w", command.ErrOutcomeUnknown, err)
}

// relayRequest forwards a command to a leader that the requester cannot reach.
func (ex *Executor) relayRequest(ctx context.Context, body []byte) ([]byte, error) {
	var header relayHeader
	request, err := decodeMessage(body, &header)
	if err != nil {
		return nil, err
	}
	if kind, _ := splitKind(request); kind != requestCommand {
		return nil, fmt.Errorf("%w: cannot relay a request of kind %d", errMalformed, kind)
	}
	if !slices.Contains(ex.routes.Reachable(), header.Leader) {
		return encodeError(fmt.Errorf("%w: the leader is also unreachable from the relay", command.ErrUnavailable)), nil
	}
	response, err := ex.call(ctx, header.Leader, request)
	if err != nil {
		return encodeError(classifyCallError(err)), nil
	}
	return response, nil
}

// serveCommand executes a forwarded command. Anything that may block runs on a new goroutine.
func (ex *Executor) serveCommand(ctx context.Context, batch *replica.Batch, from uint64, body []byte, reply func([]byte, error)) {
	c, err := command.DecodeRequest(body)
	if errors.Is(err, command.ErrIncompatible) {
		reply(encodeResponse(nil, command.Result{}, err), nil)
		return
	}
	if err == nil && c.Op().Properties().Routing == command.Local {
		err = fmt.Errorf("%w: %v is never forwarded", errMalformed, c.Op())
	}
	if err != nil {
		reply(nil, err)
		return
	}
	maxBytes := c.Head().MaxResponseBytes
	c.Head().MaxResponseBytes = min(maxBytes, tenant.UnreservedBytes)
	if !c.Op().SingleKey() || isBulkWrite(c) {
		ex.runtime.Go(func() { ex.serveWithReservation(ctx, from, c, maxBytes, reply) })
		return
	}
	r, future, err := batch.Execute(c)
	if err == nil && r.Reason == command.ResponseTooLarge {
		ex.runtime.Go(func() { ex.serveWithReservation(ctx, from, c, maxBytes, reply) })
		return
	}
	finish := func(err error) {
		ex.updateWaiters(from, c, r, err)
		reply(encodeResponse(c, r, err), nil)
	}
	if err != nil || future == nil || isUnconfirmed(c) {
		finish(err)
		return
	}
	ex.runtime.Go(func() { finish(ex.awaitCommit(ctx, c, r, future)) })
}

// serveWithReservation executes a command that may be slow or have a large response. The requester
// has reserved maxBytes for it. The leader buffers the response too, so it charges the tenant as it
// would for a local client. Only the requester's settings limit the size of one response, because
// the leader's quota need not be sized for a Redis endpoint.
func (ex *Executor) serveWithReservation(
	ctx context.Context, from uint64, c command.Command, maxBytes int64, reply func([]byte, error),
) {
	var memory tenant.Reservation
	defer func() { memory.Release() }()
	for {
		r, err := ex.executeLocally(ctx, from, c)
		if err == nil && r.Reason == command.ResponseTooLarge && r.RequiredBytes <= maxBytes {
			if memory.Capacity() == tenant.UnreservedBytes {
				memory = ex.host.Reservation(c.Head().Keyspace.Tenant)
			}
			if err = memory.EnsureUpToLimit(r.RequiredBytes); err == nil {
				c.Head().MaxResponseBytes = r.RequiredBytes
				continue
			}
			err = fmt.Errorf("%w: %w", command.ErrUnavailable, err)
		}
		reply(encodeResponse(c, r, err), nil)
		return
	}
}
