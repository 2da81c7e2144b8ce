package store

import (
	"bytes"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/session/phpsession"
)

// A lock holder's "current time" may precede its lock, as REQUEST_TIME does after a wait. One that
// lies further ahead than rounding explains is a deadline.
const (
	maxSecondsBeforeLock = 120
	maxSecondsAhead      = 2
)

// mergeAndCommit completes a commit that found a concurrent write. The merge runs outside the
// shard's mutex, so it is retried if the session changes concurrently.
func (s execution) mergeAndCommit(c *command.SessionCommit) command.Result {
	stored := c.Response.Concurrent
	c.Response.Concurrent = nil
	input := c.Merge
	if input == nil {
		c.Response = command.SessionCommitResponse{Outcome: command.CommitNeedsBase, Revision: c.Revision}
		return command.Result{}
	}
	format := phpsession.Format(input.Format)
	for {
		merged := phpsession.Merge(phpsession.Request{
			Format: format, Keys: input.Keys,
			Base: input.Base, Stored: stored.Data, Incoming: c.Value,
			Current: currentPeriod(input, stored), TimedOut: input.TimedOut && !stored.HoldsLock,
		})
		if merged.Conflict && !mayOverwrite(c, stored, merged.Overlap) {
			return command.Refuse(command.Conflict)
		}
		if input.MaxBytes > 0 && len(merged.Data) > input.MaxBytes {
			return command.RefuseSize(command.TooLong, int64(len(merged.Data)))
		}
		commit := command.Clone(c)
		commit.Value = merged.Data
		if c.Label != nil && !format.EqualAt(input.LabelKey, merged.Data, c.Value) {
			commit.Label = nil // the key has the value of the concurrent write, which set the label
		}
		commit.Revision = stored.Revision
		if (stored.HoldsLock || input.TimedOut) && !merged.Conflict && bytes.Equal(merged.Data, stored.Data) {
			// A new revision would make other timed-out requests conflict.
			commit.Touch = true
			commit.CreateIfMissing = true
		}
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

// mayOverwrite decides between two conflicting writes, of which one stays whole. Taking even a removal
// from the other could leave one user's name beside another's second factor.
func mayOverwrite(c *command.SessionCommit, stored *command.ConcurrentWrite, overlap phpsession.Overlap) bool {
	if c.Merge.TimedOut && logsOut(c, stored) {
		return true
	}
	mayUndoLogout := overlap.Revives && c.Merge.LabelKey == "" && c.Label == nil
	return stored.HoldsLock && !overlap.StoredHasMore() && !mayUndoLogout && !undoesLabelChange(c, stored)
}

// logsOut reports whether the commit removes a label that the concurrent write has left as it was.
func logsOut(c *command.SessionCommit, stored *command.ConcurrentWrite) bool {
	hasNoLabel := c.Label != nil && len(c.Label) == 0
	return hasNoLabel && stored.Label != "" && stored.Label == string(c.Merge.BaseLabel)
}

// currentPeriod returns the Unix times that count as current for a client that holds the lock, or has
// timed out waiting for it.
func currentPeriod(input *command.MergeInput, stored *command.ConcurrentWrite) phpsession.Period {
	if !stored.HoldsLock && !input.TimedOut || input.UnixTime == 0 {
		return phpsession.Period{}
	}
	lockedAt := input.UnixTime - stored.HeldMillis/1000
	return phpsession.Period{Start: lockedAt - maxSecondsBeforeLock, End: input.UnixTime + maxSecondsAhead}
}

// undoesLabelChange reports whether storing the commit would undo a concurrent login or logout.
func undoesLabelChange(c *command.SessionCommit, stored *command.ConcurrentWrite) bool {
	if c.Label != nil && string(c.Label) == stored.Label {
		return false
	}
	input := c.Merge
	if input.BaseLabel != nil && string(input.BaseLabel) != stored.Label {
		return true
	}
	// An imported session has a user but no label yet, so only its data shows a logout.
	return len(input.BaseLabel) == 0 && phpsession.Format(input.Format).DiffersAt(input.LabelKey, input.Base, stored.Data)
}
