package php

import (
	"cmp"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// selectSessions returns a command for the sessions that pass every filter in req. An empty filter is
// an error, because ignoring it would select the sessions of other users.
func (c *conn) selectSessions(op store.Op, req wire.SessionFilter) (*store.Command, error) {
	switch {
	case req.ID != nil && len(req.ID) == 0:
		return nil, c.misused("id must not be empty")
	case req.Label != nil && len(req.Label) == 0:
		return nil, c.misused("label must not be empty")
	}
	cmd := c.command(op, nil, req.ID)
	if req.OwnUser {
		cmd.SessionUser = c.sessions.user
	}
	cmd.SessionPrefix = req.Prefix
	cmd.Handle = store.Handle(req.Handle)
	cmd.Label = req.Label
	return cmd, nil
}

func serverSessions(c *conn, req wire.ServerSessionsRequest, w *wire.Writer) error {
	cmd, err := c.selectSessions(store.OpListSession, req.SessionFilter)
	if err != nil {
		return err
	}
	r, err := c.list(cmd, req.Limit)
	w.List(len(r.Sessions))
	for _, s := range r.Sessions {
		w.Pairs(locks.Session(s, r.Now))
	}
	return err
}

// sessionEnd destroys the selected sessions. Running requests can no longer save them.
func sessionEnd(c *conn, req wire.SessionEndRequest, w *wire.Writer) error {
	if filtered := req.ID != nil || req.Handle != nil || req.Label != nil; filtered == req.All {
		return c.misused("pass either all, or at least one of id, handle and label")
	}
	cmd, err := c.selectSessions(store.OpEndSessions, req.SessionFilter)
	if err != nil {
		return err
	}
	cmd.ExceptID = req.ExceptID
	var r store.Result
	err = c.withEndBarrier(func() (err error) {
		if req.All {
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

func sessionForceRelease(c *conn, req wire.SessionForceReleaseRequest, w *wire.Writer) error {
	var cmd *store.Command
	var err error
	switch {
	case (req.ID == nil) == (req.Handle == nil):
		return c.misused("pass either id or handle")
	case req.ID != nil:
		cmd, err = c.sessionCommand(store.OpSessionForce, req.SessionRef, nil)
	default:
		cmd, err = c.selectSessions(store.OpUnlockSession, wire.SessionFilter{SessionRef: req.SessionRef, Handle: req.Handle})
	}
	if err != nil {
		return err
	}
	r, err := c.do(cmd)
	released := r.Done || r.N > 0
	if released {
		c.s.net.Log.Warn("lock released by force", "lock", cmp.Or(cmd.Handle, store.HandleOf(req.ID)),
			"tenant", c.s.cfg.Tenant.Name, "pid", c.who.PID, "uid", c.peer.uid)
	}
	w.Bool(released)
	return err
}
