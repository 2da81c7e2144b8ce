package php

import (
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// commitOverhead is how much larger than its data a session.commit may be. A merged session above
// the remainder of a frame could be read but never written again.
const commitOverhead = 8 << 10

var conflictPolicies = map[string]store.ConflictPolicy{
	"":          store.ConflictOverwrite,
	"overwrite": store.ConflictOverwrite,
	"reject":    store.ConflictReject,
	"merge":     store.ConflictMerge,
}

func sessionCommit(c *conn, p *wire.Params, w *wire.Writer) error {
	cmd, err := c.commitCommand(p)
	if err != nil {
		return err
	}
	r, err := c.do(cmd)
	switch {
	case err != nil:
		return err
	case r.Reason == store.TooLong:
		return wire.TooLargeError("the merged session", int(r.N), cmd.Write.Merge.MaxBytes)
	case r.Status == store.Refused:
		c.reportRejectedCommit(cmd, r.Reason)
		return refusal(&r)
	}
	c.reportConcurrentCommit(cmd, &r.Session)
	w.Map(3)
	w.Field("stored").Bool(r.Done)
	w.Field("released").Bool(r.Released)
	w.Field("revision").Uint(r.Session.Revision)
	return nil
}

func (c *conn) commitCommand(p *wire.Params) (*store.Command, error) {
	cmd, err := c.sessionCommand(store.OpSessionCommit, p)
	policy, isPolicy := conflictPolicies[string(p.OnConflict)]
	switch {
	case err != nil:
		return nil, err
	case !p.Touch && p.Value == nil:
		return nil, c.misused("data or touch is required")
	case p.TTL < 1:
		return nil, c.misused("ttl_ms is %d; it must be at least 1", p.TTL)
	case !isPolicy:
		return nil, c.misused("on_conflict is %q; it must be overwrite, reject or merge", p.OnConflict)
	}
	cmd.Fence, cmd.Value, cmd.TTL = uint64(p.Fence), p.Value, p.TTL
	cmd.Touch, cmd.Release, cmd.Label = p.Touch, p.Release, p.Label
	cmd.FirstTTL = c.s.cfg.FirstLifetime.Milliseconds()
	cmd.Write = store.SessionWrite{
		Revision:        uint64(p.Revision),
		OnConflict:      policy,
		CreateIfMissing: p.Touch && p.Value != nil,
		Mergeable:       policy == store.ConflictMerge && len(p.Token) == 0,
	}
	if p.Base != nil {
		cmd.Write.Merge = &store.MergeInput{
			Base: p.Base, Format: string(p.Format), Keys: string(p.MergeKeys),
			MaxBytes: c.s.cfg.MaxFrame - commitOverhead,
		}
	}
	return cmd, nil
}

// reportRejectedCommit logs and counts a rejected commit, unless it had nothing to write.
func (c *conn) reportRejectedCommit(cmd *store.Command, reason store.Reason) {
	if cmd.Touch && cmd.Label == nil && reason != store.Full {
		return
	}
	c.s.cfg.Metrics.refusals.WithLabelValues(reason.String()).Inc()
	c.s.net.Log.Warn("session write refused", c.commitAttrs(cmd, "fence", cmd.Fence, "why", reason.String())...)
}

// reportConcurrentCommit logs and counts the concurrent changes that a commit merged or discarded.
func (c *conn) reportConcurrentCommit(cmd *store.Command, r *store.SessionResult) {
	metrics := c.s.cfg.Metrics
	switch r.Outcome {
	case store.CommitMerged:
		metrics.merges.Inc()
	case store.CommitOverwrote:
		metrics.sessionOverwrites.Inc()
		c.s.net.Log.Warn("lock holder overwrote a concurrent session write", c.commitAttrs(cmd)...)
	}
	if len(r.OverwrittenKeys) > 0 {
		metrics.keyOverwrites.Inc()
		c.s.net.Log.Info("merge overwrote a concurrent change", c.commitAttrs(cmd, "keys", r.OverwrittenKeys)...)
	}
}

func (c *conn) commitAttrs(cmd *store.Command, more ...any) []any {
	attrs := []any{"session", store.HandleOf(cmd.Key), "tenant", c.s.cfg.Tenant.Name, "pid", c.who.PID, "script", c.who.Script}
	return append(attrs, more...)
}
