package php

import (
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func (c *conn) sessionHeader(session wire.SessionRef) (command.Header, error) {
	if !wire.IsSessionID(session.ID) {
		return command.Header{}, newError(wire.Refused, "invalid_id", "the session ID must consist of 1 to 256 characters from [A-Za-z0-9,-]")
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
	readIfBusy := string(req.Policy) == "unlocked" || string(req.Policy) == "readonly"
	if !readIfBusy && len(req.Policy) > 0 && string(req.Policy) != "fail" {
		return c.invalidRequest("policy is %q; it must be fail, unlocked or readonly", req.Policy)
	}
	cmd := &c.reused.open
	*cmd = command.SessionOpen{
		Header:     header,
		Claim:      command.Claim{Token: req.Token, Lease: locks.Milliseconds(req.LeaseMillis), Client: c.clientInfoFor(req.Script)},
		ReadIfBusy: readIfBusy,
	}
	client := cmd.Client
	id := string(req.ID)
	return c.acquireOrWait(cmd, req.WaitMillis, w, func(res acquireResult, w *wire.Writer) error {
		if res.Status == command.Busy {
			c.logBusy(id, client, res)
			if !readIfBusy {
				return busyError(&res)
			}
		}
		writeOpenResponse(w, &res)
		return nil
	})
}

func writeOpenResponse(w *wire.Writer, res *acquireResult) {
	opened := command.ResponseOf[command.SessionOpenResponse](res.cmd)
	fields := 6
	for _, present := range [...]bool{opened.Holder != nil, opened.Label != "", opened.Ended, opened.Replaced} {
		if present {
			fields++
		}
	}
	w.Map(fields)
	writeValue(w.Field("data"), &command.ValueResponse{Value: opened.Value})
	w.Field("found").Bool(res.Found)
	w.Field("fencing_token").Uint(opened.FencingToken)
	w.Field("locked").Bool(opened.Locked)
	w.Field("waited_ms").Int(res.waited.Milliseconds())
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
		w.Field("holder").Pairs(locks.DescribeHolder(opened.Holder, res.Now))
	}
}

// logBusy logs a failed session lock acquisition, identifying both the waiter and the holder.
func (c *conn) logBusy(id string, client *command.ClientInfo, res acquireResult) {
	attrs := []any{
		"session", command.HandleOf(id), "tenant", c.s.cfg.Tenant.Name, "pid", client.PID, "script", client.Script,
		"waited", res.waited.Round(time.Millisecond).String(), "waiters", res.waiters,
	}
	if holder := res.cmd.LockGrant().Holder; holder != nil {
		attrs = append(attrs, "holder_pid", holder.Client.PID, "holder_script", holder.Client.Script)
	}
	c.s.net.Log.Warn("failed to acquire session lock", attrs...)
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
	r, err := c.executeChecked(cmd)
	w.Bool(r.Applied || r.Found)
	return err
}
