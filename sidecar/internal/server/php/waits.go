package php

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/server"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

const (
	// maxWaits is how many requests of one connection may wait at the same time.
	maxWaits = 128
	// waitCost is an estimate of the memory for a wait's goroutine and timers.
	waitCost = 8 << 10
)

// waits are the requests of one connection that wait. Each has a goroutine, so the connection's own
// goroutine continues to read.
type waits struct {
	c       *conn
	running sync.WaitGroup
	slots   chan struct{}      // limits the number of waits; nil: there were none
	request context.Context    // for the waits of this PHP request; nil: there were none
	drop    context.CancelFunc // cancels request

	mu     sync.Mutex
	active []*wait // guarded by mu
}

// wait is a request that waits. Its run function waits and writes the result. The request's frame
// is gone by then, so run must not use it.
type wait struct {
	run   func(context.Context, *wire.Writer) error
	quota *tenant.Quota // the wait counts as 1 in this quota until it ends; nil: none
	kept  int64         // bytes of the request that the wait keeps; they count as unfinished

	after func() // set by run: called after the answer is sent; nil: nothing to do

	acquiresLock bool
	id           uint32
	cancel       context.CancelFunc
	finished     chan struct{} // closed when run has returned
}

// keeps returns how many bytes of its request a wait keeps. The key and the token are stored twice:
// in the command, and in the name that it waits for.
func keeps(key, token []byte) int64 { return 2 * int64(len(key)+len(token)) }

// over gives back the quotas that the wait has used.
func (w *wait) over(t *tenant.Tenant) {
	if w.quota != nil {
		w.quota.Release(1)
	}
	t.InputBuffer.Release(w.kept)
}

// answerLater answers the current request when w has waited. What its handler writes is not sent.
func (c *conn) answerLater(w *wait) error {
	if err := c.waits.reserve(w); err != nil {
		return err
	}
	c.later = true
	c.waits.start(&c.req, w)
	return nil
}

// start runs the wait in a goroutine of its own, which then sends the answer.
func (ws *waits) start(r *wire.Request, w *wait) {
	c := ws.c
	if ws.request == nil {
		ws.request, ws.drop = context.WithCancel(c.s.net.Context)
	}
	id, method, unanswered := r.ID, r.Method, r.Notification
	ctx := ws.register(w, id)
	ws.running.Go(func() {
		defer func() { <-ws.slots }()
		reserved := c.s.cfg.Tenant.NewReservation(c.s.net.MemoryTimeout)
		defer reserved.Release()
		var out []byte
		answer := wire.NewWriter(&out)
		answer.BeginResponse(id)
		err := w.run(locks.WithReserver(ctx, &reserver{c: c, reserved: &reserved}), answer)
		w.over(c.s.cfg.Tenant)
		ws.unregister(w)
		if w.after != nil {
			defer w.after()
		}
		switch {
		case errors.Is(err, locks.ErrClosed), errors.Is(err, context.Canceled):
			return // the client has disconnected or canceled the request
		case err != nil:
			out = nil
			answer.Error(id, asError(err))
		default:
			answer.EndFrame(0)
		}
		c.s.cfg.Metrics.count(method, err)
		if !unanswered {
			c.Send(out, reserved.ShrinkTo(len(out)))
		}
	})
}

// register makes w cancelable by its request ID, and returns its context.
func (ws *waits) register(w *wait, id uint32) context.Context {
	ctx, cancel := context.WithCancel(ws.request)
	w.id = id
	w.cancel = cancel
	w.finished = make(chan struct{})
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.active = append(ws.active, w)
	return ctx
}

func (ws *waits) unregister(w *wait) {
	w.cancel()
	close(w.finished)
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.active = slices.DeleteFunc(ws.active, func(other *wait) bool { return other == w })
}

// cancelRange cancels the waits of the given requests. It returns only when those for locks have
// finished: a canceled wait releases a late grant, which must happen before the client can retry
// with the same token.
func (ws *waits) cancelRange(requests locks.RequestRange) {
	ws.mu.Lock()
	canceled := slices.DeleteFunc(slices.Clone(ws.active), func(w *wait) bool { return !requests.Contains(w.id) })
	ws.mu.Unlock()
	for _, w := range canceled {
		w.cancel()
	}
	ws.c.Slot.Release()
	defer ws.c.Slot.Acquire()
	for _, w := range canceled {
		if w.acquiresLock {
			<-w.finished
		}
	}
}

// reserve reserves memory and a slot for a wait, or returns an error. The first wait of a
// connection does not pay waitCost, because limits.connections already limits these waits. PHP
// clients never have more than one.
func (ws *waits) reserve(w *wait) error {
	t := ws.c.s.cfg.Tenant
	if ws.slots == nil {
		ws.slots = make(chan struct{}, maxWaits)
	}
	if len(ws.slots) > 0 {
		w.kept += waitCost
	}
	if !t.InputBuffer.TryAcquire(w.kept) {
		w.kept = 0
		w.over(t)
		ws.c.ReportRejection(t, tenant.ReasonInputBuffer, "wait refused: too many unfinished messages", "limit", t.InputBuffer.Limit())
		return server.ErrInputBufferFull
	}
	select {
	case ws.slots <- struct{}{}:
		return nil
	default:
		w.over(t)
		return &wire.Error{Code: wire.Unavailable, Message: "too many requests of this connection wait already"}
	}
}

// cancel ends the waits of the PHP request that has ended. They get no answer.
func (ws *waits) cancel() {
	if ws.request != nil {
		ws.drop()
		ws.request = nil
	}
}
