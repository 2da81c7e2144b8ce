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

// askLeader asks the current leader of the command's group until it answers or the time is up.
func (a *Executor) askLeader(ctx context.Context, c command.Command) (command.Result, error) {
	key := c.Head().Key
	if batch, ok := c.(*command.Batch); ok {
		key = batch.Commands[0].Head().Key
	}
	leader := &a.engine.routes[groupOf(command.ShardOfKey(key))]
	began, pause := time.Now(), time.Duration(0)
	var unknown error // of a try that may have been served
	for {
		// This comes before the leader is looked up, so that no change is missed.
		changed := a.engine.leaderChanged()
		r, err := a.try(ctx, leader.Load().host, c)
		switch {
		case err == nil && (unknown == nil || command.Conclusive(c, r)):
			return r, nil
		case err == nil:
			return command.Result{}, unknown
		case errors.Is(err, command.ErrOutcomeUnknown):
			if unknown = err; !command.PropertiesOf(c).Idempotent {
				return command.Result{}, err
			}
		case !errors.Is(err, command.ErrUnavailable):
			return command.Result{}, cmp.Or(unknown, err)
		}
		if pause == 0 { // most commands need only one try, and no timer
			var cancel context.CancelFunc
			ctx, cancel = context.WithDeadline(ctx, began.Add(patience))
			defer cancel()
			pause = firstPause
		}
		if !waitForLeader(ctx, &pause, changed) {
			return command.Result{}, cmp.Or(unknown, err)
		}
		a.m.again.Inc()
	}
}

const (
	patience = 4 * time.Second // for a command, with all tries; PHP waits for 5 s

	// The pauses between two tries, if no leader changes in between.
	firstPause   = 10 * time.Millisecond
	longestPause = 160 * time.Millisecond
)

// waitForLeader waits until a command should be tried again: a leader has changed, or the pause is
// over. It returns false if ctx has ended.
func waitForLeader(ctx context.Context, pause *time.Duration, changed <-chan struct{}) bool {
	select {
	case <-changed:
	case <-time.After(*pause):
	case <-ctx.Done():
	}
	*pause = min(2**pause, longestPause)
	return ctx.Err() == nil
}

// try asks a host once. It returns an error that wraps command.ErrUnavailable if nothing was done,
// and one that wraps command.ErrOutcomeUnknown if the outcome is unknown.
func (a *Executor) try(ctx context.Context, leader uint64, c command.Command) (command.Result, error) {
	switch leader {
	case 0:
		return command.Result{}, fmt.Errorf("no host leads the key's group: %w", command.ErrUnavailable)
	case a.self:
		return a.decide(ctx, leader, c)
	}
	r, err := a.ask(ctx, leader, c)
	switch {
	case err == nil:
		a.m.decided.Inc()
		return r, nil
	case errors.Is(err, command.ErrUnavailable), errors.Is(err, command.ErrReadOnly), errors.Is(err, command.ErrIncompatible):
		a.m.notDecided.Inc()
	default:
		a.m.unknown.Inc()
	}
	return r, fmt.Errorf("host %s: %w", hostName(leader), err)
}

// decide decides a command on this host for asker. It wakes clients on other hosts that wait for
// what the command changed.
func (a *Executor) decide(ctx context.Context, asker uint64, c command.Command) (command.Result, error) {
	r, t, err := a.engine.decide(c, asker)
	if err == nil {
		err = a.engine.confirm(ctx, c, r, t)
	}
	a.noteDecided(asker, c, r, err)
	return r, err
}

// ask asks another host to decide a command.
func (a *Executor) ask(ctx context.Context, leader uint64, c command.Command) (command.Result, error) {
	body := command.AppendRequest(append(make([]byte, 0, 256), questionCommand), c)
	to, body := a.way(leader, body)
	answer, err := a.Call(ctx, to, body)
	if err == nil {
		answer, err = a.engine.redeem(ctx, answer)
	}
	switch {
	case errors.Is(err, transport.ErrTooLarge): // a retry would fail too
		return command.Result{}, err
	case errors.Is(err, transport.ErrNotSent):
		return command.Result{}, fmt.Errorf("%w: %w", command.ErrUnavailable, err)
	case err != nil:
		return command.Result{}, fmt.Errorf("%w: %w", command.ErrOutcomeUnknown, err)
	}
	return readAnswer(answer, c)
}

// way returns where to send a question for a leader: directly, or through another host if the
// connection to the leader is cut.
func (a *Executor) way(leader uint64, question []byte) (uint64, []byte) {
	now := a.engine.silent.Load()
	if len(now.others) == 0 || !slices.Contains(now.hosts, leader) {
		return leader, question
	}
	n := a.passed.Add(1) // take turns, because one of them may be cut off from the leader too
	head := appendMessage([]byte{questionPass}, &relayHeader{Leader: leader})
	return now.others[n%uint64(len(now.others))], append(head, question...)
}

// pass forwards a command to a leader that the asking host can't reach.
func (a *Executor) pass(ctx context.Context, body []byte) ([]byte, error) {
	var header relayHeader
	request, err := decodeMessage(body, &header)
	if err != nil {
		return nil, err
	}
	if kind, _ := splitKind(request); kind != questionCommand {
		return nil, fmt.Errorf("%w: cannot relay a request of kind %d", errMessage, kind)
	}
	to := header.Leader
	if slices.Contains(a.engine.silent.Load().hosts, to) {
		return encodeError(answerNotDecided, "the host that forwards commands cannot reach the leader either"), nil
	}
	answer, err := a.Call(ctx, to, request)
	if errors.Is(err, transport.ErrNotSent) {
		return encodeError(answerNotDecided, err.Error()), nil
	}
	if err != nil {
		return nil, err
	}
	return a.engine.redeem(ctx, answer)
}

// The first byte of an answer to a command.
const (
	answerDecided      byte = iota + 1 // the result
	answerNotDecided                   // an errorResponse; nothing was done
	answerUnknown                      // an errorResponse; it may have been done
	answerSeveral                      // the keys are in several groups; nothing was done
	answerReceipt                      // a receiptHeader, then the response
	answerIncompatible                 // the leader does not support the command; nothing was executed
)

// serveCommand decides a command for a host that considers this one the leader.
func (a *Executor) serveCommand(ctx context.Context, from uint64, body []byte, reply func([]byte, error)) {
	c, err := command.DecodeRequest(body)
	if errors.Is(err, command.ErrIncompatible) {
		reply(answerTo(nil, command.Result{}, err), nil)
		return
	}
	if err == nil && c.Op().Properties().Routing == command.Local {
		err = fmt.Errorf("%w: %v is never forwarded", errMessage, c.Op())
	}
	if err != nil {
		reply(nil, err)
		return
	}
	most := c.Head().MaxResponseBytes
	c.Head().MaxResponseBytes = min(most, tenant.UnreservedBytes)
	if !c.Op().SingleKey() {
		go a.serveSlowly(ctx, from, c, most, reply)
		return
	}
	r, t, err := a.engine.decide(c, from)
	if err == nil && r.Reason == command.ResponseTooLarge {
		go a.serveSlowly(ctx, from, c, most, reply)
		return
	}
	finish := func(head []byte, err error) {
		a.noteDecided(from, c, r, err)
		reply(append(head, answerTo(c, r, err)...), nil)
	}
	if err != nil || t == nil {
		finish(nil, err)
	} else if at, ok := a.engine.receipt(from, t); ok {
		finish(at.encode(), nil)
	} else {
		go func() { finish(nil, a.engine.confirm(ctx, c, r, t)) }()
	}
}

// serveSlowly decides a command that may take long, or whose result may be large. The asking host
// has reserved most bytes for the result. This host builds the answer too, so it reserves the
// memory as for its own clients: see locks.Reserver.
func (a *Executor) serveSlowly(ctx context.Context, from uint64, c command.Command, most int64, reply func([]byte, error)) {
	var memory tenant.Reservation
	defer func() { memory.Release() }()
	for {
		r, err := a.decide(ctx, from, c)
		if err == nil && r.Reason == command.ResponseTooLarge && r.RequiredBytes <= most {
			if memory.Capacity() == tenant.UnreservedBytes {
				memory = a.Reservation(c.Head().Keyspace.Tenant)
			}
			if err = memory.Ensure(r.RequiredBytes, nil); err == nil {
				c.Head().MaxResponseBytes = r.RequiredBytes
				continue
			}
			err = fmt.Errorf("%w: %w", command.ErrUnavailable, err)
		}
		reply(answerTo(c, r, err), nil)
		return
	}
}

// answerTo returns the answer with the outcome of a command.
func answerTo(c command.Command, r command.Result, err error) []byte {
	kind := answerUnknown
	switch {
	case err == nil:
		return command.AppendResponse([]byte{answerDecided}, c, r)
	case errors.Is(err, command.ErrUnavailable):
		kind = answerNotDecided
	case errors.Is(err, command.ErrCrossGroup):
		kind = answerSeveral
	case errors.Is(err, command.ErrIncompatible):
		kind = answerIncompatible
	}
	return encodeError(kind, err.Error())
}

// readAnswer reads the answer of serveCommand.
func readAnswer(b []byte, c command.Command) (res command.Result, err error) {
	kind, body := splitKind(b)
	switch kind {
	case answerDecided:
		if res, err = command.DecodeResponse(body, c); err != nil {
			err = fmt.Errorf("%w: %w", command.ErrOutcomeUnknown, err)
		}
		return res, err
	case answerNotDecided:
		return res, fmt.Errorf("%w: %s", command.ErrUnavailable, decodeError(body))
	case answerIncompatible:
		return res, fmt.Errorf("%w: the leader does not support this %v request; upgrade it", command.ErrIncompatible, c.Op())
	case answerSeveral:
		return res, command.ErrCrossGroup
	}
	return res, fmt.Errorf("%w: %s", command.ErrOutcomeUnknown, decodeError(body))
}
