package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// executeWithRetry sends c to the current leader of its group, retrying until requestTimeout where
// that is safe.
func (ex *Executor) executeWithRetry(ctx context.Context, c command.Command) (command.Result, error) {
	key := c.Head().Key
	if batch, ok := c.(*command.Batch); ok {
		key = batch.Commands[0].Head().Key
	}
	leader := &ex.engine.routes[groupOf(command.ShardOfKey(key))]
	start := time.Now()
	backoff := time.Duration(0)
	var unknownErr error // set once an attempt may have taken effect
	for {
		// Subscribe before reading the route, so that no leader change is missed.
		changed := ex.engine.leaderChanged()
		r, err := ex.dispatchCommand(ctx, leader.Load().leader, c)
		switch {
		case err == nil && (unknownErr == nil || isConclusive(c, r)):
			return r, nil
		case err == nil:
			return command.Result{}, unknownErr
		case errors.Is(err, command.ErrOutcomeUnknown):
			unknownErr = err
			if !prepareRetry(c) {
				return command.Result{}, err
			}
		case !errors.Is(err, command.ErrUnavailable):
			return command.Result{}, cmp.Or(unknownErr, err)
		}
		if backoff == 0 { // create the timer lazily: most commands succeed on the first attempt
			var cancel context.CancelFunc
			ctx, cancel = context.WithDeadline(ctx, start.Add(requestTimeout))
			defer cancel()
			backoff = minRetryBackoff
		}
		if !waitForLeader(ctx, &backoff, changed) {
			return command.Result{}, cmp.Or(unknownErr, err)
		}
		ex.metrics.requestRetries.Inc()
	}
}

// prepareRetry reports whether c may be sent again after an attempt with an unknown outcome. If so,
// it marks the next attempt as a retry.
func prepareRetry(c command.Command) bool {
	id := &c.Head().RequestID
	if id.IsZero() {
		return command.PropertiesOf(c).Idempotent
	}
	id.Retry = true
	return true
}

// isConclusive reports whether the result of a retry also settles the earlier attempts.
func isConclusive(c command.Command, r command.Result) bool {
	if c.Head().RequestID.IsZero() {
		return command.IsConclusive(c, r)
	}
	// The caller repeats such a command with a larger limit, but under a new request ID.
	return r.Reason != command.ResponseTooLarge
}

const (
	requestTimeout = 4 * time.Second // includes retries; below the PHP client's 5 s timeout

	// A leader change cuts the backoff short.
	minRetryBackoff = 10 * time.Millisecond
	maxRetryBackoff = 160 * time.Millisecond
)

// waitForLeader waits for a leader change or for the backoff, which it then doubles. It returns
// false if ctx is done.
func waitForLeader(ctx context.Context, backoff *time.Duration, changed <-chan struct{}) bool {
	select {
	case <-changed:
	case <-time.After(*backoff):
	case <-ctx.Done():
	}
	*backoff = min(2**backoff, maxRetryBackoff)
	return ctx.Err() == nil
}

// dispatchCommand makes one attempt to execute c on the leader. The error wraps
// command.ErrUnavailable if c had no effect and can be retried, and command.ErrOutcomeUnknown if it
// may have taken effect.
func (ex *Executor) dispatchCommand(ctx context.Context, leader uint64, c command.Command) (command.Result, error) {
	switch leader {
	case 0:
		return command.Result{}, fmt.Errorf("the key's group has no leader: %w", command.ErrUnavailable)
	case ex.self:
		return ex.executeLocally(ctx, leader, c)
	}
	r, err := ex.forwardCommand(ctx, leader, c)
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
	return r, fmt.Errorf("node %s: %w", formatNodeID(leader), err)
}

// executeLocally executes c on this node, waits for the commit and wakes the affected waiters.
func (ex *Executor) executeLocally(ctx context.Context, requester uint64, c command.Command) (command.Result, error) {
	r, future, err := ex.engine.executeCommand(c, requester)
	if err == nil {
		err = ex.engine.waitForCommit(ctx, c, r, future)
	}
	ex.updateWaiters(requester, c, r, err)
	return r, err
}

// forwardCommand executes c on a remote leader.
func (ex *Executor) forwardCommand(ctx context.Context, leader uint64, c command.Command) (command.Result, error) {
	body := command.AppendRequest(append(make([]byte, 0, 256), requestCommand), c)
	to, body := ex.chooseNextHop(leader, body)
	response, err := ex.Call(ctx, to, body)
	if err == nil {
		response, err = ex.engine.awaitReceipt(ctx, response)
	}
	switch {
	case errors.Is(err, transport.ErrTooLarge): // a retry would fail too
		return command.Result{}, err
	case errors.Is(err, transport.ErrNotSent):
		return command.Result{}, fmt.Errorf("%w: %w", command.ErrUnavailable, err)
	case err != nil:
		return command.Result{}, fmt.Errorf("%w: %w", command.ErrOutcomeUnknown, err)
	}
	return decodeResponse(response, c)
}

// chooseNextHop returns the destination and payload of a request for the leader. If the leader is
// unreachable, the request is wrapped for a relay.
func (ex *Executor) chooseNextHop(leader uint64, request []byte) (uint64, []byte) {
	view := ex.engine.reachability.Load()
	if len(view.reachable) == 0 || !slices.Contains(view.unreachable, leader) {
		return leader, request
	}
	n := ex.relayCount.Add(1) // rotate, because a relay may be partitioned from the leader too
	head := appendMessage([]byte{requestRelay}, &relayHeader{Leader: leader})
	return view.reachable[n%uint64(len(view.reachable))], append(head, request...)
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
	to := header.Leader
	if slices.Contains(ex.engine.reachability.Load().unreachable, to) {
		return encodeError(responseNotExecuted, "leader is also unreachable from the relay node"), nil
	}
	response, err := ex.Call(ctx, to, request)
	if errors.Is(err, transport.ErrNotSent) {
		return encodeError(responseNotExecuted, err.Error()), nil
	}
	if err != nil {
		return nil, err
	}
	return ex.engine.awaitReceipt(ctx, response)
}

// Response kinds, sent as the first byte of the response to a command.
const (
	responseExecuted       byte = iota + 1 // followed by the result
	responseNotExecuted                    // followed by an errorResponse
	responseOutcomeUnknown                 // followed by an errorResponse
	responseCrossGroup                     // not executed: the keys span groups
	responseReceipt                        // followed by a receiptHeader and a response
	responseIncompatible                   // not executed: unsupported by the leader
)

// serveCommand executes a forwarded command. Anything that may block runs on a new goroutine.
func (ex *Executor) serveCommand(ctx context.Context, from uint64, body []byte, reply func([]byte, error)) {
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
	if !c.Op().SingleKey() {
		go ex.serveWithReservation(ctx, from, c, maxBytes, reply)
		return
	}
	r, future, err := ex.engine.executeCommand(c, from)
	if err == nil && r.Reason == command.ResponseTooLarge {
		go ex.serveWithReservation(ctx, from, c, maxBytes, reply)
		return
	}
	finish := func(head []byte, err error) {
		ex.updateWaiters(from, c, r, err)
		reply(append(head, encodeResponse(c, r, err)...), nil)
	}
	if err != nil || future == nil {
		finish(nil, err)
	} else if rcpt, ok := ex.engine.issueReceipt(from, future); ok {
		finish(rcpt.encode(), nil)
	} else {
		go func() { finish(nil, ex.engine.waitForCommit(ctx, c, r, future)) }()
	}
}

// serveWithReservation executes a command that may be slow or have a large response. The requester
// has reserved maxBytes for it. The leader buffers the response too, so it charges the tenant as it
// would for a local client.
func (ex *Executor) serveWithReservation(
	ctx context.Context, from uint64, c command.Command, maxBytes int64, reply func([]byte, error),
) {
	var memory tenant.Reservation
	defer func() { memory.Release() }()
	for {
		r, err := ex.executeLocally(ctx, from, c)
		if err == nil && r.Reason == command.ResponseTooLarge && r.RequiredBytes <= maxBytes {
			if memory.Capacity() == tenant.UnreservedBytes {
				memory = ex.Reservation(c.Head().Keyspace.Tenant)
			}
			if err = memory.Ensure(r.RequiredBytes, nil); err == nil {
				c.Head().MaxResponseBytes = r.RequiredBytes
				continue
			}
			err = fmt.Errorf("%w: %w", command.ErrUnavailable, err)
		}
		reply(encodeResponse(c, r, err), nil)
		return
	}
}

func encodeResponse(c command.Command, r command.Result, err error) []byte {
	kind := responseOutcomeUnknown
	switch {
	case err == nil:
		return command.AppendResponse([]byte{responseExecuted}, c, r)
	case errors.Is(err, command.ErrUnavailable):
		kind = responseNotExecuted
	case errors.Is(err, command.ErrCrossGroup):
		kind = responseCrossGroup
	case errors.Is(err, command.ErrIncompatible):
		kind = responseIncompatible
	}
	return encodeError(kind, err.Error())
}

// decodeResponse is the inverse of encodeResponse. It stores the typed response in c.
func decodeResponse(b []byte, c command.Command) (res command.Result, err error) {
	kind, body := splitKind(b)
	switch kind {
	case responseExecuted:
		if res, err = command.DecodeResponse(body, c); err != nil {
			err = fmt.Errorf("%w: %w", command.ErrOutcomeUnknown, err)
		}
		return res, err
	case responseNotExecuted:
		return res, fmt.Errorf("%w: %s", command.ErrUnavailable, decodeError(body))
	case responseIncompatible:
		return res, fmt.Errorf("%w: the leader does not support this %v request; upgrade it",
			command.ErrIncompatible, c.Op())
	case responseCrossGroup:
		return res, command.ErrCrossGroup
	}
	return res, fmt.Errorf("%w: %s", command.ErrOutcomeUnknown, decodeError(body))
}
