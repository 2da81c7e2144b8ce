package php

import (
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func lockAcquire(c *conn, req wire.LockAcquireRequest, w *wire.Writer) error {
	c.lockRequest.WorkerScoped = req.Worker
	cmd := &command.LockAcquire{
		Header: c.header(req.Bucket, req.Name),
		Claim: command.Claim{
			Token: req.Token, Lease: locks.Milliseconds(req.LeaseMillis),
			Bound: req.Bound, Client: c.clientInfoFor(req.Script),
		},
		Shared:     req.Shared || req.Slots > 0,
		MaxHolders: int(req.Slots),
	}
	return c.acquireOrWait(cmd, req.WaitMillis, w, func(res acquireResult, w *wire.Writer) error {
		if res.Status == command.Busy {
			return busyError(&res)
		}
		w.Map(2)
		w.Field("fencing_token").Uint(res.cmd.LockGrant().FencingToken)
		w.Field("waited_ms").Int(res.waited.Milliseconds())
		return nil
	})
}

func lockRenew(c *conn, req wire.LockRenewRequest, w *wire.Writer) error {
	c.lockRequest.WorkerScoped = req.Worker
	cmd := &command.LockRenew{
		Header: c.header(req.Bucket, req.Name), Token: req.Token,
		Lease: locks.Milliseconds(req.LeaseMillis), Bound: req.Bound, Client: c.clientInfo,
	}
	if cmd.Bound {
		c.watchPeerExit()
	}
	_, err := c.executeChecked(cmd)
	w.Map(1)
	w.Field("fencing_token").Uint(cmd.Response.FencingToken)
	return err
}

func lockRelease(c *conn, req wire.LockReleaseRequest, w *wire.Writer) error {
	return c.respondChanged(&command.LockRelease{Header: c.header(req.Bucket, req.Name), Token: req.Token}, w)
}

// sessionIsLocked reports whether a token holds the lock of a session.
func sessionIsLocked(c *conn, req wire.SessionLockRequest, w *wire.Writer) error {
	header, err := c.sessionHeader(req.SessionRef)
	if err != nil {
		return err
	}
	cmd := &command.SessionExists{Header: header, Token: req.Token}
	_, err = c.executeChecked(cmd)
	w.Bool(cmd.Response.Locked)
	return err
}

func lockForceRelease(c *conn, req wire.LockRef, w *wire.Writer) error {
	r, err := c.executeChecked(&command.LockForceRelease{Header: c.header(req.Bucket, req.Name)})
	if err == nil && r.Applied {
		// Not a warning: frameworks do this routinely, such as Laravel after a unique job.
		c.s.net.Log.Info("lock released by force", "lock", locks.TruncateForLog(string(req.Name)),
			"tenant", c.s.cfg.Tenant.Name, "pid", c.clientInfo.PID, "uid", c.peer.uid)
	}
	w.Bool(r.Applied)
	return err
}

func lockInfo(c *conn, req wire.LockInfoRequest, w *wire.Writer) error {
	cmd := &command.LockInspect{Header: c.header(req.Bucket, req.Name), Token: req.Token}
	r, err := c.executeChecked(cmd)
	if err != nil || !r.Found {
		w.Nil()
		return err
	}
	if err := c.memory.ensure(int64(len(cmd.Response.Lock.Holders)) * rowCost); err != nil {
		return err
	}
	w.Pairs(wire.Fields(
		"shared", cmd.Response.Lock.Shared, "owned", cmd.Response.Owned, "waiters", c.s.locker.Waiters(cmd),
		"holders", describeHolders(cmd.Response.Lock, r.Now),
	))
	return nil
}

func lockList(c *conn, req wire.LockListRequest, w *wire.Writer) error {
	cmd := &command.ListLocks{Header: c.header(req.Bucket, nil), NamePrefix: req.StartsWith, Limit: clampLimit(req.Limit)}
	r, err := c.listLocks(cmd, cmd.Limit)
	if err != nil {
		return err
	}
	w.List(len(cmd.Response.Locks))
	for _, l := range cmd.Response.Locks {
		w.Pairs(wire.Fields("name", l.Name, "shared", l.Shared, "holders", describeHolders(l, r.Now)))
	}
	return nil
}

func describeHolders(l command.LockInfo, now int64) []wire.Pairs {
	list := make([]wire.Pairs, 0, len(l.Holders))
	for i := range l.Holders {
		list = append(list, locks.DescribeHolder(&l.Holders[i], now))
	}
	return list
}
