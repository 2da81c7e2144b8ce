package php

import (
	"context"
	"errors"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func greet(c *conn, req wire.HelloRequest, w *wire.Writer) error {
	if req.Version != wire.Version {
		return c.misused("this daemon speaks version %d of the protocol, not %d; update the older side", wire.Version, req.Version)
	}
	if err := c.authorizeSessions(string(req.User)); err != nil {
		return err
	}
	who := command.ClientInfo{PID: c.peer.pid, SAPI: string(req.SAPI)}
	if who.PID == 0 { // the client is in another PID namespace
		who.PID = int(req.PID)
	}
	answer := wire.Fields("version", wire.Version, "server", c.s.cfg.Version, "max_frame", c.s.cfg.MaxFrame)
	if req.LivenessID.Present && c.s.cfg.Presence != nil {
		file, number, err := c.s.cfg.Presence.Register(req.LivenessID.Value)
		if err == nil {
			c.AttachFile(file)
		} else { // the client is served without it
			c.Warn("a client's locks would outlast its requests after an outage", "error", err)
		}
		who.LivenessID = number
		answer = append(answer, wire.Pair{Key: "presence", Value: who.LivenessID})
	}
	c.who = &who
	c.greeted = true
	w.Pairs(answer)
	return nil
}

func ping(c *conn, _ wire.EmptyRequest, w *wire.Writer) error {
	w.Bool(true)
	return nil
}

// cancelRequests abandons requests that have timed out in the client.
func cancelRequests(c *conn, req wire.CancelRequest, w *wire.Writer) error {
	requests := locks.RequestRange{First: req.FirstID, Count: max(1, req.Count)}
	c.waits.cancelRange(requests)
	c.client.Cancel(requests)
	w.Nil()
	return nil
}

func endRequest(c *conn, req wire.EndRequest, w *wire.Writer) error {
	c.waits.cancel()
	if req.Worker {
		c.client.EndWorkerRequest()
	} else {
		c.client.EndRequest()
	}
	w.Nil()
	return nil
}

// status answers server.status. It waits only when it asks the php-fpm pool.
func status(c *conn, _ wire.EmptyRequest, w *wire.Writer) error {
	status, err := c.s.cfg.Status()
	if err != nil || c.s.cfg.Pool == nil {
		w.Pairs(status)
		return err
	}
	return c.answerLater(&wait{run: func(ctx context.Context, w *wire.Writer) error {
		w.Pairs(append(status, c.s.cfg.Pool(ctx)...))
		return nil
	}})
}

type outcome struct {
	command.Result
	cmd     command.Acquirer // has the response
	waited  time.Duration
	waiters int // number of other waiters, if the lock is Busy
}

// contended tries to take a lock. It answers at once if it gets the lock or if waitMS is 0.
// Otherwise the answer is sent when the wait is over.
func (c *conn) contended(cmd command.Acquirer, waitMS int64, w *wire.Writer, answer func(outcome, *wire.Writer) error) error {
	o := outcome{cmd: cmd}
	var err error
	o.Result, err = c.do(cmd)
	if cmd.LockClaim().Bound {
		c.watchPeerExit()
	}
	// The lock's owner in the cluster is changing.
	undecided := errors.Is(err, command.ErrUnavailable) && len(cmd.LockClaim().Token) > 0
	if waitMS > 0 && (undecided || err == nil && o.Status == command.Busy) {
		return c.answerLater(c.wait(own(cmd), locks.Milliseconds(waitMS), answer))
	}
	return c.conclude(&o, err, w, answer)
}

func (c *conn) conclude(o *outcome, err error, w *wire.Writer, answer func(outcome, *wire.Writer) error) error {
	switch {
	case err != nil:
		return err
	case o.Status == command.Refused:
		return refusal(&o.Result)
	case o.Status == command.Busy:
		o.waiters = c.s.locker.Waiters(o.cmd)
	}
	return answer(*o, w)
}

// wait returns the wait for a busy lock. It counts against the tenant's waiters, but is never
// refused for their number. A refused client would continue without the lock, and an update would
// be lost.
func (c *conn) wait(cmd command.Acquirer, patience time.Duration, answer func(outcome, *wire.Writer) error) *wait {
	later := &wait{quota: &c.s.cfg.Tenant.Waiters, kept: keeps(cmd.Head().Key, cmd.LockClaim().Token), acquiresLock: true}
	later.quota.ForceAcquire(1)
	request := c.lockRequest
	later.run = func(ctx context.Context, w *wire.Writer) error {
		began := time.Now()
		r, err := c.client.Wait(locks.WithRequest(ctx, &request), cmd, patience)
		return c.conclude(&outcome{Result: r, cmd: cmd, waited: time.Since(began)}, err, w, answer)
	}
	return later
}
