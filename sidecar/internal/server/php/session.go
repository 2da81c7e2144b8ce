package php

import (
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func (c *conn) sessionHeader(session wire.SessionRef) (command.Header, error) {
	if !wire.IsSessionID(session.ID) {
		return command.Header{}, failure(wire.Refused, "invalid_id", "the session id must be 1 to 256 of the characters A-Z a-z 0-9 , -")
	}
	header := c.header(nil, session.ID)
	header.Keyspace.Bucket = c.sessionBucket(session.Prefix)
	return header, nil
}

func sessionOpen(c *conn, req wire.SessionOpenRequest, w *wire.Writer) error {
	header, err := c.sessionHeader(req.SessionRef)
	if err != nil {
		return err
	}
	goOn := string(req.Policy) == "unlocked" || string(req.Policy) == "readonly"
	if !goOn && len(req.Policy) > 0 && string(req.Policy) != "fail" {
		return c.misused("policy is %q; it can be fail, unlocked or readonly", req.Policy)
	}
	cmd := &c.reused.open
	*cmd = command.SessionOpen{
		Header:     header,
		Claim:      command.Claim{Token: req.Token, Lease: locks.Milliseconds(req.LeaseMillis), Client: c.requester(req.Script)},
		ReadIfBusy: goOn,
	}
	who, id := cmd.Client, string(req.ID)
	return c.contended(cmd, req.WaitMillis, w, func(o outcome, w *wire.Writer) error {
		if o.Status == command.Busy {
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
	opened := command.ResponseOf[command.SessionOpenResponse](o.cmd)
	fields := 6
	for _, present := range [...]bool{opened.Holder != nil, opened.Label != "", opened.Ended, opened.Replaced} {
		if present {
			fields++
		}
	}
	w.Map(fields)
	writeValue(w.Field("data"), &command.ValueResponse{Value: opened.Value})
	w.Field("found").Bool(o.Found)
	w.Field("fence").Uint(opened.FencingToken)
	w.Field("locked").Bool(opened.Locked)
	w.Field("waited_ms").Int(o.waited.Milliseconds())
	w.Field("revision").Uint(opened.Revision)
	if opened.Ended {
		w.Field("ended").Bool(true)
	}
	if opened.Replaced {
		w.Field("replaced").Bool(true)
	}
	if opened.Label != "" {
		w.Field("label").Text(opened.Label)
	}
	if opened.Holder != nil {
		w.Field("holder").Pairs(locks.Holder(opened.Holder, o.Now))
	}
}

// logBusy logs which client did not get a session's lock, which client holds it, and how long the
// first one waited.
func (c *conn) logBusy(id string, who *command.ClientInfo, o outcome) {
	attrs := []any{
		"session", command.HandleOf(id), "tenant", c.s.cfg.Tenant.Name, "pid", who.PID, "script", who.Script,
		"waited", o.waited.Round(time.Millisecond).String(), "waiters", o.waiters,
	}
	if holder := o.cmd.LockGrant().Holder; holder != nil {
		attrs = append(attrs, "holder_pid", holder.Client.PID, "holder_script", holder.Client.Script)
	}
	c.s.net.Log.Warn("session lock not granted", attrs...)
}

func sessionRelease(c *conn, req wire.SessionLockRequest, w *wire.Writer) error {
	return c.runSessionOp(&command.SessionRelease{Token: req.Token}, req.SessionRef, w)
}

func sessionDestroy(c *conn, req wire.SessionDestroyRequest, w *wire.Writer) error {
	return c.runSessionOp(&command.SessionDestroy{Token: req.Token}, req.SessionRef, w)
}

func sessionExists(c *conn, req wire.SessionRef, w *wire.Writer) error {
	return c.runSessionOp(&command.SessionExists{}, req, w)
}

// runSessionOp executes cmd and responds with whether it found or changed the session.
func (c *conn) runSessionOp(cmd command.Command, session wire.SessionRef, w *wire.Writer) error {
	header, err := c.sessionHeader(session)
	if err != nil {
		return err
	}
	*cmd.Head() = header
	r, err := c.ask(cmd)
	w.Bool(r.Applied || r.Found)
	return err
}
