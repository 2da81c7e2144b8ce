package php

import (
	"context"
	"errors"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func handleHello(c *conn, req wire.HelloRequest, w *wire.Writer) error {
	if req.Version != wire.Version {
		return c.invalidRequest("unsupported protocol version %d (the daemon supports version %d); upgrade the older side", req.Version, wire.Version)
	}
	if err := c.authorizeSessions(string(req.User)); err != nil {
		return err
	}
	info := command.ClientInfo{PID: c.peer.pid, SAPI: string(req.SAPI)}
	if info.PID == 0 { // the client is in another PID namespace
		info.PID = int(req.PID)
	}
	response := wire.Fields("version", wire.Version, "server", c.s.cfg.Version, "max_frame", c.s.cfg.MaxFrame)
	if req.LivenessID.Present && c.s.cfg.Liveness != nil {
		file, livenessID, err := c.s.cfg.Liveness.Register(req.LivenessID.Value)
		if err == nil {
			c.AttachFile(file)
		} else { // not fatal: the client's locks fall back to lease expiry
			c.Warn("failed to register client for liveness tracking", "error", err)
		}
		info.LivenessID = livenessID
		response = append(response, wire.Pair{Key: "liveness", Value: info.LivenessID})
	}
	c.clientInfo = &info
	c.handshakeDone = true
	w.Pairs(response)
	return nil
}

func serverPing(_ *conn, _ wire.EmptyRequest, w *wire.Writer) error {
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
	c.waits.cancelAll()
	if req.Worker {
		c.client.EndWorkerRequest()
	} else {
		c.client.EndRequest()
	}
	w.Nil()
	return nil
}

// serverStatus defers its response only if it has to query php-fpm.
func serverStatus(c *conn, _ wire.EmptyRequest, w *wire.Writer) error {
	status, err := c.s.cfg.Status()
	if err != nil || c.s.cfg.Pool == nil {
		w.Pairs(status)
		return err
	}
	return c.deferResponse(&wait{run: func(ctx context.Context, w *wire.Writer) error {
		w.Pairs(append(status, c.s.cfg.Pool(ctx)...))
		return nil
	}})
}

// acquireResult is the outcome of a lock acquisition, including any wait.
type acquireResult struct {
	command.Result
	cmd     command.Acquirer // carries the typed response
	waited  time.Duration
	waiters int // number of other waiters, if the lock is Busy
}

// acquireOrWait tries to acquire a lock and passes the result to respond. If the lock is
// unavailable and waitMillis is positive, it queues the request and defers the response.
func (c *conn) acquireOrWait(cmd command.Acquirer, waitMillis int64, w *wire.Writer, respond func(acquireResult, *wire.Writer) error) error {
	res := acquireResult{cmd: cmd}
	var err error
	res.Result, err = c.execute(cmd)
	if cmd.LockClaim().Bound {
		c.watchPeerExit()
	}
	// A leader election is waited out like a busy lock.
	leaderless := errors.Is(err, command.ErrUnavailable) && len(cmd.LockClaim().Token) > 0
	if waitMillis > 0 && (leaderless || err == nil && res.Status == command.Busy) {
		return c.deferResponse(c.newLockWait(detachCommand(cmd), locks.Milliseconds(waitMillis), respond))
	}
	return c.finishAcquire(&res, err, w, respond)
}

func (c *conn) finishAcquire(res *acquireResult, err error, w *wire.Writer, respond func(acquireResult, *wire.Writer) error) error {
	switch {
	case err != nil:
		return err
	case res.Status == command.Refused:
		return rejectionError(&res.Result)
	case res.Status == command.Busy:
		res.waiters = c.s.locker.Waiters(res.cmd)
	}
	return respond(*res, w)
}

// newLockWait builds the wait for a busy lock. It counts toward the tenant's waiter quota but may
// exceed it, because a rejected client could proceed without the lock and lose an update.
func (c *conn) newLockWait(cmd command.Acquirer, timeout time.Duration, respond func(acquireResult, *wire.Writer) error) *wait {
	pending := &wait{retainedBytes: retainedSize(cmd.Head().Key, cmd.LockClaim().Token), acquiresLock: true}
	var waitInQueue locks.WaitFunc
	start := time.Now()
	pending.beforeRun = func() {
		waitInQueue = c.client.Enqueue(cmd)
		pending.quota = &c.s.cfg.Tenant.Waiters
		pending.quota.ForceAcquire(1)
	}
	request := c.lockRequest
	pending.run = func(ctx context.Context, w *wire.Writer) error {
		r, err := waitInQueue(locks.WithRequest(ctx, &request), timeout)
		return c.finishAcquire(&acquireResult{Result: r, cmd: cmd, waited: time.Since(start)}, err, w, respond)
	}
	return pending
}
