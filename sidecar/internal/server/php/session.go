package php

import (
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func (c *conn) sessionCommand(op store.Op, session wire.SessionRef, token []byte) (*store.Command, error) {
	if !wire.IsSessionID(session.ID) {
		return nil, failure(wire.Refused, "invalid_id", "the session id must be 1 to 256 of the characters A-Z a-z 0-9 , -")
	}
	cmd := c.command(op, nil, session.ID)
	cmd.Space.Bucket = c.sessionBucket(session.Prefix)
	cmd.Token = token
	return cmd, nil
}

func sessionOpen(c *conn, req wire.SessionOpenRequest, w *wire.Writer) error {
	cmd, err := c.sessionCommand(store.OpSessionOpen, req.SessionRef, req.Token)
	if err != nil {
		return err
	}
	goOn := string(req.Policy) == "unlocked" || string(req.Policy) == "readonly"
	if !goOn && len(req.Policy) > 0 && string(req.Policy) != "fail" {
		return c.misused("policy is %q; it can be fail, unlocked or readonly", req.Policy)
	}
	cmd.Lease, cmd.Who, cmd.WantOld = req.LeaseMillis, c.requester(req.Script), goOn
	who, id := cmd.Who, string(req.ID)
	return c.contended(cmd, req.WaitMillis, w, func(o outcome, w *wire.Writer) error {
		if o.Status == store.Busy {
			c.logBusy(id, who, o)
			if !goOn {
				return busy(&o)
			}
		}
		writeOpened(w, &o)
		return nil
	})
}

func writeOpened(w *wire.Writer, o *outcome) {
	fields := 6
	for _, present := range [...]bool{o.Holder != nil, o.Label != "", o.Session.Ended, o.Session.Replaced} {
		if present {
			fields++
		}
	}
	w.Map(fields)
	writeValue(w.Field("data"), &o.Result)
	w.Field("found").Bool(o.Found)
	w.Field("fence").Uint(o.Fence)
	w.Field("locked").Bool(o.Locked)
	w.Field("waited_ms").Int(o.waited.Milliseconds())
	w.Field("revision").Uint(o.Session.Revision)
	if o.Session.Ended {
		w.Field("ended").Bool(true)
	}
	if o.Session.Replaced {
		w.Field("replaced").Bool(true)
	}
	if o.Label != "" {
		w.Field("label").Text(o.Label)
	}
	if o.Holder != nil {
		w.Field("holder").Pairs(locks.Holder(o.Holder, o.Now))
	}
}

// logBusy logs which client did not get a session's lock, which client holds it, and how long the
// first one waited.
func (c *conn) logBusy(id string, who *store.Who, o outcome) {
	attrs := []any{
		"session", store.HandleOf(id), "tenant", c.s.cfg.Tenant.Name, "pid", who.PID, "script", who.Script,
		"waited", o.waited.Round(time.Millisecond).String(), "waiters", o.waiters,
	}
	if o.Holder != nil {
		attrs = append(attrs, "holder_pid", o.Holder.Who.PID, "holder_script", o.Holder.Who.Script)
	}
	c.s.net.Log.Warn("session lock not granted", attrs...)
}

func sessionRelease(c *conn, req wire.SessionLockRequest, w *wire.Writer) error {
	return c.runSessionOp(store.OpSessionRelease, req.SessionRef, req.Token, w)
}

func sessionDestroy(c *conn, req wire.SessionDestroyRequest, w *wire.Writer) error {
	return c.runSessionOp(store.OpSessionDestroy, req.SessionRef, req.Token, w)
}

func sessionExists(c *conn, req wire.SessionRef, w *wire.Writer) error {
	return c.runSessionOp(store.OpSessionExists, req, nil, w)
}

// runSessionOp executes op and responds with whether it found or changed the session.
func (c *conn) runSessionOp(op store.Op, session wire.SessionRef, token []byte, w *wire.Writer) error {
	cmd, err := c.sessionCommand(op, session, token)
	if err != nil {
		return err
	}
	r, err := c.ask(cmd)
	w.Bool(r.Done || r.Found)
	return err
}
