package php

import (
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func (c *conn) lockCommand(op store.Op, p *wire.Params) *store.Command {
	cmd := c.command(op, p.Bucket, p.Key)
	cmd.Token, cmd.Lease = p.Token, p.Lease
	return cmd
}

func lockAcquire(c *conn, p *wire.Params, w *wire.Writer) error {
	cmd := c.lockCommand(store.OpLockAcquire, p)
	cmd.Shared, cmd.Limit = p.Shared || p.Slots > 0, int(p.Slots)
	cmd.Bound, cmd.Who = p.Bound, c.requester(p.Script)
	return c.contended(cmd, p.Wait, w, func(o outcome, w *wire.Writer) error {
		if o.Status == store.Busy {
			return busy(&o)
		}
		w.Map(2)
		w.Field("fence").Uint(o.Fence)
		w.Field("waited_ms").Int(o.waited.Milliseconds())
		return nil
	})
}

func lockRenew(c *conn, p *wire.Params, w *wire.Writer) error {
	cmd := c.lockCommand(store.OpLockRenew, p)
	cmd.Bound = p.Bound
	cmd.Who = c.who
	if cmd.Bound {
		c.watchPeerExit()
	}
	r, err := c.ask(cmd)
	w.Map(1)
	w.Field("fence").Uint(r.Fence)
	return err
}

// sessionIsLocked reports whether a token holds the lock of a session.
func sessionIsLocked(c *conn, p *wire.Params, w *wire.Writer) error {
	cmd, err := c.sessionCommand(store.OpSessionExists, p)
	if err != nil {
		return err
	}
	r, err := c.ask(cmd)
	w.Bool(r.Locked)
	return err
}

func lockForceRelease(c *conn, p *wire.Params, w *wire.Writer) error {
	r, err := c.ask(c.lockCommand(store.OpLockForce, p))
	if err == nil && r.Done {
		// Not a warning: frameworks do this routinely, such as Laravel after a unique job.
		c.s.net.Log.Info("lock released by force", "lock", locks.Short(string(p.Key)),
			"tenant", c.s.cfg.Tenant.Name, "pid", c.who.PID, "uid", c.peer.uid)
	}
	w.Bool(r.Done)
	return err
}

func lockInfo(c *conn, p *wire.Params, w *wire.Writer) error {
	cmd := c.lockCommand(store.OpLockInfo, p)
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

func lockList(c *conn, p *wire.Params, w *wire.Writer) error {
	cmd := c.command(store.OpListLocks, p.Bucket, nil)
	cmd.Match = p.StartsWith
	r, err := c.list(cmd, p.Limit)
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
