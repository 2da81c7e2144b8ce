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
	fields := 5
	if o.Holder != nil {
		fields++
	}
	if o.Label != "" {
		fields++
	}
	w.Map(fields)
	writeValue(w.Field("data"), &o.Result)
	w.Field("found").Bool(o.Found)
	w.Field("fence").Uint(o.Fence)
	w.Field("locked").Bool(o.Locked)
	w.Field("waited_ms").Int(o.waited.Milliseconds())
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
		"lock", store.HandleOf(id), "tenant", c.s.cfg.Tenant.Name, "pid", who.PID, "script", who.Script,
		"waited", o.waited.Round(time.Millisecond).String(), "waiters", o.waiters,
	}
	if o.Holder != nil {
		attrs = append(attrs, "holder_pid", o.Holder.Who.PID, "holder_script", o.Holder.Who.Script)
	}
	c.s.net.Log.Warn("session lock not granted", attrs...)
}

func sessionCommit(c *conn, p *wire.Params, w *wire.Writer) error {
	cmd, err := c.sessionCommand(store.OpSessionCommit, p)
	switch {
	case err != nil:
		return err
	case p.Touch == (p.Value != nil):
		return c.misused("give either data or touch")
	case p.TTL < 1:
		return c.misused("ttl_ms is %d; it must be at least 1", p.TTL)
	}
	cmd.Fence, cmd.Value, cmd.TTL = uint64(p.Fence), p.Value, p.TTL
	cmd.Touch, cmd.Release, cmd.Label = p.Touch, p.Release, p.Label
	cmd.FirstTTL = c.s.cfg.FirstLifetime.Milliseconds()
	switch {
	case p.Base != nil:
		cmd.If, cmd.Match, cmd.Limit = store.ElseMerge, p.Base, c.s.cfg.MaxFrame-commitSlack
	case p.Merge:
		cmd.If = store.IfUnchanged
	}
	r, err := c.do(cmd)
	switch {
	case err != nil:
		return err
	case r.Reason == store.TooLong:
		return wire.TooLargeError("the merged session", int(r.N), cmd.Limit)
	case r.Status == store.Refused:
		c.s.cfg.Metrics.refusals.WithLabelValues(r.Reason.String()).Inc()
		c.logDenied(cmd, r.Reason)
		return refusal(&r)
	}
	c.noteMerge(cmd, &r)
	fields := 2
	if r.Version != 0 {
		fields++
	}
	w.Map(fields)
	w.Field("stored").Bool(r.Done)
	w.Field("released").Bool(r.Released)
	if r.Version != 0 {
		w.Field("changed").Bool(true)
	}
	return nil
}

// commitSlack is how much longer than its data a session.commit may be. A longer merged session
// could be read, but never written again.
const commitSlack = 8 << 10

// noteMerge counts a merged session, and logs the keys that both requests changed.
func (c *conn) noteMerge(cmd *store.Command, r *store.Result) {
	switch {
	case !r.Done || r.Version == 0:
		return
	case len(r.Keys) == 0:
		c.s.cfg.Metrics.merged.Inc()
		return
	}
	c.s.cfg.Metrics.conflicted.Inc()
	c.s.net.Log.Info("session merged, and the later request won", "session", store.HandleOf(cmd.Key),
		"tenant", c.s.cfg.Tenant.Name, "pid", c.who.PID, "keys", r.Keys)
}

func (c *conn) logDenied(cmd *store.Command, why store.Reason) {
	c.s.net.Log.Warn("session write refused", "lock", store.HandleOf(cmd.Key), "tenant", c.s.cfg.Tenant.Name,
		"pid", c.who.PID, "script", c.who.Script, "fence", cmd.Fence, "why", why.String())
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
