package store

import (
	"bytes"

	"github.com/coatcheck/coatcheck/sidecar/internal/phpsession"
)

// ConflictPolicy determines what a commit does if the session has changed since the client read it.
type ConflictPolicy uint8

const (
	// ConflictOverwrite stores the data regardless of the revision.
	ConflictOverwrite ConflictPolicy = iota
	// ConflictReject rejects the commit with Conflict, unless the client holds the lock.
	ConflictReject
	// ConflictMerge merges the declared keys, and applies ConflictReject to all other keys.
	ConflictMerge
)

// StaleRevision never matches the revision of a session. A client that does not have the stored
// data is given this revision.
const StaleRevision = 1

// SessionWrite holds the concurrency parameters of OpSessionCommit and OpSessionReplace.
type SessionWrite struct {
	// Revision is the revision that the client read, or 0 if the session did not exist.
	Revision   uint64
	OnConflict ConflictPolicy
	// CreateIfMissing makes a touch store Command.Value if the session does not exist.
	CreateIfMissing bool
	// Mergeable marks a write made in merge mode. A lock holder merges only with such writes, so
	// in locking mode the stored session is always exactly what one request wrote.
	Mergeable bool
	// KeepData makes OpSessionReplace keep the session under its old ID as well.
	KeepData bool
	// Merge is nil until the store has responded with CommitNeedsBase.
	Merge *MergeInput
}

// MergeInput is what a three-way merge needs besides the two conflicting versions.
type MergeInput struct {
	Base     []byte // the data that the client read
	Format   string // a phpsession.Format
	Keys     string // the declared key paths
	MaxBytes int    // limit for the merged session; 0: none
}

// CommitOutcome reports how a commit dealt with concurrent writes.
type CommitOutcome uint8

const (
	// CommitUncontended means that there was no concurrent write, or that it was not checked for.
	CommitUncontended CommitOutcome = iota
	// CommitNeedsBase means that nothing was stored or released. Retry with a MergeInput.
	CommitNeedsBase
	// CommitMerged means that the commit was merged with a concurrent write.
	CommitMerged
	// CommitOverwrote means that the lock holder discarded a concurrent write of undeclared keys.
	CommitOverwrote
)

// SessionResult is the session-specific part of a Result.
type SessionResult struct {
	// Revision is the value for SessionWrite.Revision in the client's next commit.
	Revision  uint64
	Outcome   CommitOutcome
	Mergeable bool // the stored data was written in merge mode
	// Replaced reports that the visitor has just been given a new ID.
	Replaced bool
	// Ended reports that the session was just replaced, or was destroyed while the client waited
	// for its lock. No lock is granted, and every commit with the returned fencing token fails.
	Ended bool
	// OverwrittenKeys lists the declared key paths under which a concurrent change was discarded.
	OverwrittenKeys []string
}

// checkWrite returns why the client may no longer write the session, or NoReason. x may be nil.
func (sh *shard) checkWrite(x *session, c *Command) Reason {
	if reason := sh.checkFencingToken(x, c); reason != NoReason {
		return reason
	}
	// Tombstones expire, and an expired session cannot be ended. A client without a lock must
	// therefore not recreate the session that it read.
	if len(c.Token) == 0 && c.Write.Revision != 0 && !x.has(c.Now) {
		return Destroyed
	}
	return NoReason
}

// changedSince reports whether the session differs from the one that the command's client read. An
// empty session is equivalent to a missing one.
func (x *session) changedSince(c *Command) bool {
	return x.has(c.Now) && x.written != c.Write.Revision && (c.Write.Revision != 0 || len(x.data) > 0)
}

// hasConcurrentWrite reports whether the commit has to apply its ConflictPolicy.
func (x *session) hasConcurrentWrite(c *Command) bool {
	if c.Touch || c.Write.OnConflict == ConflictOverwrite || !x.changedSince(c) {
		return false
	}
	isRetry := len(c.Token) > 0 && !x.hold.is(c.Token) && bytes.Equal(x.data, c.Value)
	return !isRetry
}

func (sh *shard) commitSession(x *session, c *Command) Result {
	if reason := sh.checkWrite(x, c); reason != NoReason {
		return refused(reason)
	}
	if c.Touch && !c.Write.CreateIfMissing && !x.has(c.Now) {
		return Result{}
	}
	if !x.hasConcurrentWrite(c) {
		return sh.writeSession(x, c)
	}
	holdsLock := x.hold.is(c.Token) && x.hold.live(c.Now)
	if c.Write.OnConflict == ConflictMerge && (c.Write.Mergeable || x.mergeable) {
		return Result{Value: x.data, Locked: holdsLock, Session: SessionResult{Outcome: CommitNeedsBase, Revision: x.written}}
	}
	if !holdsLock {
		return refused(Conflict)
	}
	r := sh.writeSession(x, c)
	r.Session.Outcome = CommitOverwrote
	return r
}

// writeSession applies a commit that has passed all concurrency checks. x may be nil.
func (sh *shard) writeSession(x *session, c *Command) Result {
	exists := x.has(c.Now)
	storesData := !c.Touch || !exists
	if need := x.growth(c, storesData); !sh.admits(c, need) {
		return sh.full(need)
	}
	x = sh.makeSession(x, c)
	ttl := c.TTL
	if !exists {
		x.removeLabel()
		x.replaced = nil
		if c.FirstTTL > 0 {
			ttl = min(ttl, c.FirstTTL)
		}
	}
	x.expiresAt = later(c.Now, ttl)
	revision := c.Write.Revision
	if storesData {
		sh.setData(x, append(make([]byte, 0, len(c.Value)), c.Value...))
		x.written = sh.next(c.Now)
		x.mergeable = c.Write.Mergeable
		revision = x.written
	}
	if c.Label != nil && string(c.Label) != x.labelText() {
		x.setLabel(string(c.Label))
		x.fresh = true
	}
	if len(c.Token) > 0 {
		x.grant = max(x.grant, c.Fence)
		sh.stamp = max(sh.stamp, c.Fence) // the fencing token may predate a restart
	}
	r := Result{Done: true, Fence: x.grant, Session: SessionResult{Revision: revision}}
	if c.Release && x.hold.is(c.Token) {
		r.Released = true
		sh.setHold(x, hold{})
	}
	sh.settle(x, c.Now)
	return r
}

// growth returns how much more memory the session needs after the commit. x may be nil.
func (x *session) growth(c *Command, storesData bool) int64 {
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

// mergeAndCommit completes a commit that resulted in CommitNeedsBase; current is that result. The
// merge runs outside the shard's mutex, so it is repeated if the session changes in the meantime.
func (s *Store) mergeAndCommit(c *Command, current Result) Result {
	input := c.Write.Merge
	if input == nil {
		return Result{Session: SessionResult{Outcome: CommitNeedsBase, Revision: c.Write.Revision}}
	}
	for {
		merged := phpsession.Merge(phpsession.Request{
			Format: phpsession.Format(input.Format), Keys: input.Keys,
			Base: input.Base, Stored: current.Value, Incoming: c.Value,
		})
		if merged.Conflict && !current.Locked {
			return refused(Conflict)
		}
		if input.MaxBytes > 0 && len(merged.Data) > input.MaxBytes {
			return Result{Status: Refused, Reason: TooLong, N: int64(len(merged.Data))}
		}
		commit := *c
		commit.Value = merged.Data
		if !merged.Conflict {
			commit.Label = nil // a client that changes the label does not merge
		}
		commit.Write.Revision = current.Session.Revision
		current = s.run(&commit)
		if current.Session.Outcome == CommitNeedsBase {
			continue
		}
		outcome := CommitMerged
		if merged.Conflict || current.Session.Outcome == CommitOverwrote {
			outcome = CommitOverwrote
		}
		current.Session = SessionResult{Revision: StaleRevision, Outcome: outcome, OverwrittenKeys: merged.Overwritten}
		return current
	}
}
