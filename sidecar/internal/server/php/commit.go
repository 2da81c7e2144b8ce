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

func sessionCommit(c *conn, req wire.SessionCommitRequest, w *wire.Writer) error {
	cmd, err := c.commitCommand(req)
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

func (c *conn) commitCommand(req wire.SessionCommitRequest) (*store.Command, error) {
	cmd, err := c.sessionCommand(store.OpSessionCommit, req.SessionRef, req.Token)
	policy, isPolicy := conflictPolicies[string(req.OnConflict)]
	switch {
	case err != nil:
		return nil, err
	case !req.Touch && req.Data == nil:
		return nil, c.misused("data or touch is required")
	case req.TTLMillis < 1:
		return nil, c.misused("ttl_ms is %d; it must be at least 1", req.TTLMillis)
	case !isPolicy:
		return nil, c.misused("on_conflict is %q; it must be overwrite, reject or merge", req.OnConflict)
	}
	cmd.Fence, cmd.Value, cmd.TTL = uint64(req.FencingToken), req.Data, req.TTLMillis
	cmd.Touch, cmd.Release, cmd.Label = req.Touch, req.Release, req.Label
	cmd.FirstTTL = c.s.cfg.FirstLifetime.Milliseconds()
	cmd.Write = store.SessionWrite{
		Revision:        uint64(req.Revision),
		OnConflict:      policy,
		CreateIfMissing: req.Touch && req.Data != nil,
		Mergeable:       policy == store.ConflictMerge && len(req.Token) == 0,
	}
	if req.MergeBase != nil {
		cmd.Write.Merge = &store.MergeInput{
			Base: req.MergeBase, Format: string(req.Format), Keys: string(req.MergeKeys),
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
