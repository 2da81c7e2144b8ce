package phpserver

import (
	"time"

	"github.com/coatcheck/coatcheck/sidecar/locks"
	"github.com/coatcheck/coatcheck/sidecar/store"
	"github.com/coatcheck/coatcheck/sidecar/wire"
)

func (c *conn) sessionCommand(op store.Op, p *wire.Params) (*store.Command, error) {
	if !wire.IsSessionID(p.Key) {
		return nil, failure(wire.Refused, "invalid_id", "the session id must be 1 to 256 of the characters A-Z a-z 0-9 , -")
	}
	cmd := c.command(op, nil, p.Key)
	cmd.Space.Bucket = c.sessionBucket(p.Prefix)
	cmd.Token = p.Token
	return cmd, nil
}

func sessionOpen(c *conn, p *wire.Params, w *wire.Writer) error {
	cmd, err := c.sessionCommand(store.OpSessionOpen, p)
	if err != nil {
		return err
	}
	goOn := string(p.Policy) == "unlocked" || string(p.Policy) == "readonly"
	if !goOn && len(p.Policy) > 0 && string(p.Policy) != "fail" {
		return c.misused("policy is %q; it can be fail, unlocked or readonly", p.Policy)
	}
	cmd.Lease, cmd.Who, cmd.WantOld = p.Lease, c.requester(p.Script), goOn
	who, id := cmd.Who, string(p.Key)
	return c.contended(cmd, p.Wait, w, func(o outcome, w *wire.Writer) error {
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

// onSession returns the handler of a method that runs one command on a session and answers whether
// it found or changed something.
func onSession(op store.Op) func(*conn, *wire.Params, *wire.Writer) error {
	return func(c *conn, p *wire.Params, w *wire.Writer) error {
		cmd, err := c.sessionCommand(op, p)
		if err != nil {
			return err
		}
		r, err := c.ask(cmd)
		w.Bool(r.Done || r.Found)
		return err
	}
}
