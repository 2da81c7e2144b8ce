package php

import (
	"cmp"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// selectSessions returns a command for the sessions that pass every filter in p. An empty filter is
// an error, because ignoring it would select the sessions of other users.
func (c *conn) selectSessions(op store.Op, p *wire.Params) (*store.Command, error) {
	switch {
	case p.Key != nil && len(p.Key) == 0:
		return nil, c.misused("id must not be empty")
	case p.Label != nil && len(p.Label) == 0:
		return nil, c.misused("label must not be empty")
	}
	cmd := c.command(op, nil, p.Key)
	if p.OwnUser {
		cmd.SessionUser = c.sessions.user
	}
	cmd.SessionPrefix = p.Prefix
	cmd.Handle = store.Handle(p.Handle)
	cmd.Label = p.Label
	cmd.ExceptID = p.Except
	return cmd, nil
}

func serverSessions(c *conn, p *wire.Params, w *wire.Writer) error {
	cmd, err := c.selectSessions(store.OpListSession, p)
	if err != nil {
		return err
	}
	r, err := c.list(cmd, p.Limit)
	w.List(len(r.Sessions))
	for _, s := range r.Sessions {
		w.Pairs(locks.Session(s, r.Now))
	}
	return err
}

// sessionEnd destroys the selected sessions. Running requests can no longer save them.
func sessionEnd(c *conn, p *wire.Params, w *wire.Writer) error {
	if filtered := p.Key != nil || p.Handle != nil || p.Label != nil; filtered == p.All {
		return c.misused("pass either all, or at least one of id, handle and label")
	}
	cmd, err := c.selectSessions(store.OpEndSessions, p)
	if err != nil {
		return err
	}
	var r store.Result
	err = c.withEndBarrier(func() (err error) {
		if p.All {
			r.N, err = c.endShardByShard(*cmd)
		} else {
			r, err = c.do(cmd)
		}
		return err
	})
	if r.N > 0 {
		c.s.net.Log.Info("sessions ended", "number", r.N, "tenant", c.s.cfg.Tenant.Name, "pid", c.who.PID, "uid", c.peer.uid)
	}
	w.Int(r.N)
	return err
}

// endShardByShard bounds the number of records that wait for the disk or a quorum at a time.
func (c *conn) endShardByShard(cmd store.Command) (ended int64, err error) {
	for shard := range store.Shards {
		cmd.Only = new(store.ShardSet)
		cmd.Only.Add(shard)
		r, err := c.do(&cmd)
		ended += r.N
		if err != nil {
			return ended, err
		}
	}
	return ended, nil
}

func sessionForceRelease(c *conn, p *wire.Params, w *wire.Writer) error {
	var cmd *store.Command
	var err error
	switch {
	case (p.Key == nil) == (p.Handle == nil):
		return c.misused("pass either id or handle")
	case p.Key != nil:
		cmd, err = c.sessionCommand(store.OpSessionForce, p)
	default:
		cmd, err = c.selectSessions(store.OpUnlockSession, p)
	}
	if err != nil {
		return err
	}
	r, err := c.do(cmd)
	released := r.Done || r.N > 0
	if released {
		c.s.net.Log.Warn("lock released by force", "lock", cmp.Or(cmd.Handle, store.HandleOf(p.Key)),
			"tenant", c.s.cfg.Tenant.Name, "pid", c.who.PID, "uid", c.peer.uid)
	}
	w.Bool(released)
	return err
}
