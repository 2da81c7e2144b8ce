package store

import (
	"bytes"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/phpsession"
)

// checkWrite returns why the client may no longer write the session, or NoReason. x may be nil.
func (sh *shard) checkWrite(x *session, g *command.Guard, now int64) command.Reason {
	if reason := sh.checkFencingToken(x, g, now); reason != command.NoReason {
		return reason
	}
	// Tombstones expire, and an expired session cannot be ended. A client without a lock must
	// therefore not recreate the session that it read.
	if len(g.Token) == 0 && g.Revision != 0 && !x.has(now) {
		return command.Destroyed
	}
	return command.NoReason
}

// changedSince reports whether the session differs from the revision that a client read. An
// empty session is equivalent to a missing one.
func (x *session) changedSince(revision uint64, now int64) bool {
	return x.has(now) && x.written != revision && (revision != 0 || len(x.data) > 0)
}

// hasConcurrentWrite reports whether the commit has to apply its ConflictPolicy.
func (x *session) hasConcurrentWrite(c *command.SessionCommit) bool {
	if c.Touch || c.OnConflict == command.ConflictOverwrite || !x.changedSince(c.Revision, c.Now) {
		return false
	}
	isRetry := len(c.Token) > 0 && !x.hold.is(c.Token) && bytes.Equal(x.data, c.Value)
	return !isRetry
}

func (sh *shard) commitSession(x *session, c *command.SessionCommit) command.Result {
	if reason := sh.checkWrite(x, &c.Guard, c.Now); reason != command.NoReason {
		return command.Refuse(reason)
	}
	if c.Touch && !c.CreateIfMissing && !x.has(c.Now) {
		return command.Result{}
	}
	if !x.hasConcurrentWrite(c) {
		return sh.writeSession(x, c)
	}
	holdsLock := x.hold.is(c.Token) && x.hold.live(c.Now)
	if c.OnConflict == command.ConflictMerge && (c.Mergeable || x.mergeable) {
		c.Response.Concurrent = &command.ConcurrentWrite{Data: x.data, Revision: x.written, HoldsLock: holdsLock}
		return command.Result{}
	}
	if !holdsLock {
		return command.Refuse(command.Conflict)
	}
	r := sh.writeSession(x, c)
	c.Response.Outcome = command.CommitOverwrote
	return r
}

// writeSession applies a commit that has passed all concurrency checks. x may be nil.
func (sh *shard) writeSession(x *session, c *command.SessionCommit) command.Result {
	exists := x.has(c.Now)
	storesData := !c.Touch || !exists
	if need := x.growth(c, storesData); !c.IgnoreLimits && !sh.fits(need) {
		return sh.full(need)
	}
	x = sh.makeSession(x, &c.Header)
	ttl := c.TTLMillis
	if !exists {
		x.removeLabel()
		x.replaced = nil
		if c.FirstTTLMillis > 0 {
			ttl = min(ttl, c.FirstTTLMillis)
		}
	}
	x.expiresAt = later(c.Now, ttl)
	revision := c.Revision
	if storesData {
		sh.setData(x, append(make([]byte, 0, len(c.Value)), c.Value...))
		x.written = sh.next(c.Now)
		x.mergeable = c.Mergeable
		revision = x.written
	}
	if c.Label != nil && string(c.Label) != x.labelText() {
		x.setLabel(string(c.Label))
		x.fresh = true
	}
	if len(c.Token) > 0 {
		x.grant = max(x.grant, c.FencingToken)
		sh.stamp = max(sh.stamp, c.FencingToken) // the fencing token may predate a restart
	}
	c.Response.Revision = revision
	if c.Release && x.hold.is(c.Token) {
		c.Response.Released = true
		sh.setHold(x, hold{})
	}
	sh.settle(x, c.Now)
	return command.Result{Applied: true}
}

// growth returns how much more memory the session needs after the commit. x may be nil.
func (x *session) growth(c *command.SessionCommit, storesData bool) int64 {
	var oldLabel, need int64
	if x != nil {
		oldLabel = labelCost(len(x.labelText()))
	}
	if c.Label != nil {
		need = labelCost(len(c.Label)) - oldLabel
	}
	switch {
	case !storesData:
		return need
	case x == nil:
		return need + sessionCost(len(c.Key), len(c.Value))
	}
	return need + int64(len(c.Value)-cap(x.data))
}

// mergeAndCommit completes a commit that found a concurrent write. The merge runs outside the
// shard's mutex, so it is repeated if the session changes in the meantime.
func (s *Store) mergeAndCommit(c *command.SessionCommit) command.Result {
	stored := c.Response.Concurrent
	c.Response.Concurrent = nil
	input := c.Merge
	if input == nil {
		c.Response = command.SessionCommitResponse{Outcome: command.CommitNeedsBase, Revision: c.Revision}
		return command.Result{}
	}
	for {
		merged := phpsession.Merge(phpsession.Request{
			Format: phpsession.Format(input.Format), Keys: input.Keys,
			Base: input.Base, Stored: stored.Data, Incoming: c.Value,
		})
		if merged.Conflict && !stored.HoldsLock {
			return command.Refuse(command.Conflict)
		}
		if input.MaxBytes > 0 && len(merged.Data) > input.MaxBytes {
			return command.RefuseSize(command.TooLong, int64(len(merged.Data)))
		}
		commit := command.Clone(c)
		commit.Value = merged.Data
		if !merged.Conflict {
			commit.Label = nil // a client that changes the label does not merge
		}
		commit.Revision = stored.Revision
		r := s.run(commit)
		stored = commit.Response.Concurrent
		if stored != nil {
			continue
		}
		outcome := command.CommitMerged
		if merged.Conflict || commit.Response.Outcome == command.CommitOverwrote {
			outcome = command.CommitOverwrote
		}
		c.Response = command.SessionCommitResponse{
			Released: commit.Response.Released, Revision: command.StaleRevision,
			Outcome: outcome, OverwrittenKeys: merged.Overwritten,
		}
		return r
	}
}
