package php

import (
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func (c *conn) lockCommand(op store.Op, lock wire.LockRef, token []byte) *store.Command {
	cmd := c.command(op, lock.Bucket, lock.Name)
	cmd.Token = token
	return cmd
}

func lockAcquire(c *conn, req wire.LockAcquireRequest, w *wire.Writer) error {
	c.lockRequest.WorkerScoped = req.Worker
	cmd := c.lockCommand(store.OpLockAcquire, req.LockRef, req.Token)
	cmd.Lease = req.LeaseMillis
	cmd.Shared, cmd.Limit = req.Shared || req.Slots > 0, int(req.Slots)
	cmd.Bound, cmd.Who = req.Bound, c.requester(req.Script)
	return c.contended(cmd, req.WaitMillis, w, func(o outcome, w *wire.Writer) error {
		if o.Status == store.Busy {
			return busy(&o)
		}
		w.Map(2)
		w.Field("fence").Uint(o.Fence)
		w.Field("waited_ms").Int(o.waited.Milliseconds())
		return nil
	})
}

func lockRenew(c *conn, req wire.LockRenewRequest, w *wire.Writer) error {
	c.lockRequest.WorkerScoped = req.Worker
	cmd := c.lockCommand(store.OpLockRenew, req.LockRef, req.Token)
	cmd.Lease = req.LeaseMillis
	cmd.Bound = req.Bound
	cmd.Who = c.who
	if cmd.Bound {
		c.watchPeerExit()
	}
	r, err := c.ask(cmd)
	w.Map(1)
	w.Field("fence").Uint(r.Fence)
	return err
}

func lockRelease(c *conn, req wire.LockReleaseRequest, w *wire.Writer) error {
	return c.respondChanged(c.lockCommand(store.OpLockRelease, req.LockRef, req.Token), w)
}

// sessionIsLocked reports whether a token holds the lock of a session.
func sessionIsLocked(c *conn, req wire.SessionLockRequest, w *wire.Writer) error {
	cmd, err := c.sessionCommand(store.OpSessionExists, req.SessionRef, req.Token)
	if err != nil {
		return err
	}
	r, err := c.ask(cmd)
	w.Bool(r.Locked)
	return err
}

func lockForceRelease(c *conn, req wire.LockRef, w *wire.Writer) error {
	r, err := c.ask(c.lockCommand(store.OpLockForce, req, nil))
	if err == nil && r.Done {
		// Not a warning: frameworks do this routinely, such as Laravel after a unique job.
		c.s.net.Log.Info("lock released by force", "lock", locks.Short(string(req.Name)),
			"tenant", c.s.cfg.Tenant.Name, "pid", c.who.PID, "uid", c.peer.uid)
	}
	w.Bool(r.Done)
	return err
}

func lockInfo(c *conn, req wire.LockInfoRequest, w *wire.Writer) error {
	cmd := c.lockCommand(store.OpLockInfo, req.LockRef, req.Token)
	r, err := c.ask(cmd)
	if err != nil || !r.Found {
		w.Nil()
		return err
	}
	if err := c.memory.take(int64(len(r.Locks[0].Holds)) * rowCost); err != nil {
		return err
	}
	w.Pairs(wire.Fields(
		"shared", r.Locks[0].Shared, "owned", r.Done, "waiters", c.s.locker.Waiters(cmd),
		"holders", holders(r.Locks[0], r.Now),
	))
	return nil
}

func lockList(c *conn, req wire.LockListRequest, w *wire.Writer) error {
	cmd := c.command(store.OpListLocks, req.Bucket, nil)
	cmd.Match = req.StartsWith
	r, err := c.list(cmd, req.Limit)
	w.List(len(r.Locks))
	for _, l := range r.Locks {
		w.Pairs(wire.Fields("name", l.Name, "shared", l.Shared, "holders", holders(l, r.Now)))
	}
	return err
}

func holders(l store.LockInfo, now int64) []wire.Pairs {
	list := make([]wire.Pairs, 0, len(l.Holds))
	for i := range l.Holds {
		list = append(list, locks.Holder(&l.Holds[i], now))
	}
	return list
}
