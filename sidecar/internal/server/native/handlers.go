package native

import (
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/contention"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func handleHello(c *conn, req wire.HelloRequest) (wire.HelloResponse, error) {
	if req.Version != wire.Version {
		return wire.HelloResponse{}, c.invalidRequest("unsupported protocol version %d (the daemon supports version %d); upgrade the older side", req.Version, wire.Version)
	}
	if err := c.authorizeSessions(string(req.User)); err != nil {
		return wire.HelloResponse{}, err
	}
	info := command.ClientInfo{PID: c.peer.pid, SAPI: string(req.SAPI)}
	if info.PID == 0 { // the client is in another PID namespace
		info.PID = int(req.PID)
	}
	if c.s.cfg.Liveness != nil {
		info.LivenessScope = c.s.cfg.Liveness.Scope()
	}
	resp := wire.HelloResponse{Version: wire.Version, MinorVersion: wire.MinorVersion, ServerVersion: c.s.cfg.Version, MaxFrame: c.s.cfg.MaxFrame}
	resp.NearCache = c.s.cfg.NearCache != nil
	if req.LivenessID.Present && c.s.cfg.Liveness != nil && !c.req.Notification {
		var err error
		if info.LivenessID, err = c.respondWithLivenessFile(resp, req); err != nil {
			// Not fatal: the client's locks fall back to lease expiry.
			c.Warn("failed to register client for liveness tracking", "error", err)
			resp.LivenessID = new(int64)
		}
	}
	c.clientInfo = &info
	c.handshakeDone = true
	c.s.handshakes.record(c.s.cfg.Tenant.Name, c.peer.uid, req)
	return resp, nil
}

// respondWithLivenessFile sends the response to hello together with the liveness file, and returns
// the client's liveness ID. On error it has sent nothing.
func (c *conn) respondWithLivenessFile(resp wire.HelloResponse, req wire.HelloRequest) (int64, error) {
	diesWithPID := c.peer.pid != 0 && string(req.SAPI) != wire.LockRunSAPI
	file, id, err := c.s.cfg.Liveness.Register(req.LivenessID.Value, diesWithPID)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	if req.LockLiveness {
		if err := platform.LockByte(file.Fd(), id); err != nil {
			return 0, fmt.Errorf("lock liveness file: %w", err)
		}
	}
	resp.LivenessID = &id
	if err := c.respondWithFile(resp, file); err != nil {
		return 0, err
	}
	return id, nil
}

// setLiveness need not verify the ID, because a false one affects only the client's own locks.
func setLiveness(c *conn, req wire.SetLivenessRequest) (wire.NilResponse, error) {
	info := *c.clientInfo
	info.LivenessID = req.LivenessID
	c.clientInfo = &info
	return wire.NilResponse{}, nil
}

// respondWithFile sends the response to the current request together with a descriptor. On error it
// has sent nothing.
func (c *conn) respondWithFile(resp wire.Response, file *os.File) error {
	var frame []byte
	w := wire.NewWriter(&frame)
	w.BeginResponse(c.req.ID)
	resp.Encode(w)
	w.EndFrame(0)
	if err := c.PassFile(c.peer.uid, file, frame); err != nil {
		return err
	}
	c.responseDeferred = true
	c.s.cfg.Metrics.countRequest(c.req.Method, nil)
	return nil
}

func serverPing(_ *conn, _ wire.EmptyRequest) (wire.BoolResponse, error) {
	return true, nil
}

// cancelRequests abandons requests that have timed out in the client.
func cancelRequests(c *conn, req wire.CancelRequest) (wire.NilResponse, error) {
	requests := locks.RequestRange{First: req.FirstID, Count: max(1, req.Count)}
	c.waits.cancelRange(requests)
	c.client.Cancel(requests)
	return wire.NilResponse{}, nil
}

func endRequest(c *conn, req wire.EndRequest) (wire.NilResponse, error) {
	c.waits.cancelAll()
	if req.Worker {
		c.client.EndWorkerRequest()
	} else {
		c.client.EndRequest()
	}
	return wire.NilResponse{}, nil
}

// serverStatus defers its response only if it has to query php-fpm.
func serverStatus(c *conn, req wire.StatusRequest) (wire.StatusResponse, error) {
	query := status.Query{Tenant: c.s.cfg.Tenant.Name, Members: req.Members, Contention: req.Contention, SessionUser: c.sessions.Listable().User}
	query.Capacity = req.Capacity
	if req.Details {
		if err := c.requireOperator("view all tenants"); err != nil {
			return wire.StatusResponse{}, err
		}
		query.Tenant = ""
		query.Details = true
	}
	access := c.sessions
	hidesNamedLocks := req.Contention && !c.seesNamedLocks()
	respond := func(ctx context.Context) (wire.StatusResponse, error) {
		report := c.s.cfg.Status(ctx, query)
		report.SessionUser = access.Caller().User
		report.IsUserUnknown = access.IsUserUnknown()
		if hidesNamedLocks && report.Contention != nil {
			isNamed := func(r status.BlockingRoute) bool { return r.Kind != "session" }
			report.Contention.Routes = slices.DeleteFunc(report.Contention.Routes, isNamed)
		}
		return wire.StatusResponse(report), nil
	}
	if c.s.cfg.StatusMayBlock || req.Members || req.Details || req.Contention || req.Capacity {
		return deferResponse(c, &wait{}, respond)
	}
	return respond(c.s.net.Context)
}

// acquireResult is the outcome of a lock acquisition, including any wait.
type acquireResult struct {
	command.Result
	cmd       command.Acquirer // carries the typed response
	waited    time.Duration
	waiters   int    // number of other waiters, if the lock is Busy
	blockedBy string // the route that held the lock for most of the wait, if known
}

// acquireOrWait tries to acquire a lock and passes the result to respond. If the lock is
// unavailable and waitMillis is positive, it queues the request and defers the response.
func acquireOrWait[R wire.Response](c *conn, cmd command.Acquirer, waitMillis int64, respond func(acquireResult) (R, error)) (R, error) {
	res := acquireResult{cmd: cmd}
	var err error
	res.Result, err = c.execute(cmd)
	if cmd.LockClaim().Bound {
		c.watchPeerExit()
	}
	// A leader election is waited out like a busy lock, but a lost quorum is not.
	open, isSession := cmd.(*command.SessionOpen)
	ignoresLock := isSession && open.IgnoresLock()
	leaderless := locks.MayRetry(cmd, err) && !ignoresLock
	isBusy := err == nil && res.Status == command.Busy
	timeout := locks.Milliseconds(max(0, waitMillis))
	if isBusy {
		timeout = max(timeout, c.s.locker.MinWait(cmd))
	}
	if timeout > 0 && (leaderless || isBusy) {
		return waitForLock(c, &res, timeout, respond)
	}
	return finishAcquire(c, &res, err, respond)
}

func finishAcquire[R wire.Response](c *conn, res *acquireResult, err error, respond func(acquireResult) (R, error)) (R, error) {
	var none R
	switch {
	case err != nil:
		return none, err
	case res.Status == command.Refused:
		return none, rejectionError(&res.Result)
	case res.Status == command.Busy:
		res.waiters = c.s.locker.Waiters(res.cmd)
	}
	return respond(*res)
}

// waitForLock queues a request for a busy lock. It counts toward the tenant's waiter quota but may
// exceed it, because a rejected client could proceed without the lock and lose an update.
func waitForLock[R wire.Response](c *conn, first *acquireResult, timeout time.Duration, respond func(acquireResult) (R, error)) (R, error) {
	cmd := detachCommand(first.cmd)
	blocker := first.cmd.LockGrant().Holder
	blockedAt := first.Now
	pending := &wait{retainedBytes: retainedSize(cmd.Head().Key, cmd.LockClaim().Token), acquiresLock: true}
	var waitInQueue locks.WaitFunc
	var recorded *contention.Wait
	start := time.Now()
	pending.beforeRun = func() {
		recorded = c.s.locker.BeginWait(cmd, blocker, blockedAt)
		waitInQueue = c.client.Enqueue(cmd)
		pending.quota = &c.s.cfg.Tenant.Waiters
		pending.quota.ForceAcquire(1)
	}
	request := c.lockRequest
	return deferResponse(c, pending, func(ctx context.Context) (R, error) {
		r, err := waitInQueue(locks.WithRequest(ctx, &request), timeout)
		res := acquireResult{Result: r, cmd: cmd, waited: time.Since(start)}
		res.blockedBy = recorded.End(err == nil && r.Status == command.OK)
		c.s.logSlowWait(&res, err)
		return finishAcquire(c, &res, err, respond)
	})
}
