package store

import (
	"bytes"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/session/phpsession"
)

// checkWrite returns why the client may no longer write the session, or NoReason. sess may be nil.
func (sh *shard) checkWrite(sess *session, c *command.SessionCommit) command.Reason {
	if reason := sh.checkFencingToken(sess, &c.Guard, c.Now); reason != command.NoReason {
		return reason
	}
	if c.Recreate && sh.hasAllTombstonesSince(c.FencingToken) {
		return command.NoReason
	}
	// Tombstones expire or are evicted, and an expired session cannot be revoked. A client without a
	// lock must therefore neither recreate the session that it read, nor overwrite its successor.
	if len(c.Token) == 0 && c.Revision != 0 && (!sess.exists(c.Now) || sess.wasCreatedAfter(c.Revision)) {
		return command.Destroyed
	}
	return command.NoReason
}

// hasAllTombstonesSince reports whether every destroy since an unlocked read can still fence it.
func (sh *shard) hasAllTombstonesSince(readToken uint64) bool {
	return sh.firstReadToken != 0 && readToken >= sh.firstReadToken && readToken > sh.maxPurgedToken
}

// wasCreatedAfter reports whether revision belongs to an earlier session with the same ID.
func (sess *session) wasCreatedAfter(revision uint64) bool {
	return revision != command.StaleRevision && revision < sess.firstRevision
}

// changedSince reports whether the session differs from the revision that a client read. An
// empty session is equivalent to a missing one.
func (sess *session) changedSince(revision uint64, now int64) bool {
	return sess.exists(now) && sess.dataRevision != revision && (revision != 0 || !phpsession.IsEmpty(sess.data))
}

// hasConcurrentWrite reports whether the commit has to apply its ConflictPolicy.
func (sess *session) hasConcurrentWrite(c *command.SessionCommit) bool {
	if c.Touch || c.OnConflict == command.ConflictOverwrite || !sess.changedSince(c.Revision, c.Now) {
		return false
	}
	isRetry := len(c.Token) > 0 && !sess.holder.hasToken(c.Token) && bytes.Equal(sess.data, c.Value)
	return !isRetry
}

func (sh *shard) commitSession(sess *session, c *command.SessionCommit) command.Result {
	if reason := sh.checkWrite(sess, c); reason != command.NoReason {
		return command.Refuse(reason)
	}
	if c.Touch && !c.CreateIfMissing && !sess.exists(c.Now) {
		return command.Result{}
	}
	if !sess.hasConcurrentWrite(c) {
		return sh.writeSession(sess, c)
	}
	holdsLock := sess.holder.hasToken(c.Token) && sess.holder.active(c.Now)
	if c.OnConflict == command.ConflictMerge {
		c.Response.Concurrent = &command.ConcurrentWrite{
			Data: sess.data, Revision: sess.dataRevision, Label: sess.labelText(), HoldsLock: holdsLock,
		}
		if holdsLock {
			c.Response.Concurrent.HeldMillis = c.Now - sess.holder.acquiredAt
		}
		return command.Result{}
	}
	if !holdsLock {
		return command.Refuse(command.Conflict)
	}
	r := sh.writeSession(sess, c)
	c.Response.Outcome = command.CommitOverwrote
	return r
}

// writeSession applies a commit that has passed all concurrency checks. sess may be nil.
func (sh *shard) writeSession(sess *session, c *command.SessionCommit) command.Result {
	exists := sess.exists(c.Now)
	storesData := !c.Touch || !exists
	isProtected := c.Protect || exists && sess.protected
	if storesData {
		isLabeled := len(c.Label) > 0 || c.Label == nil && exists && sess.label != nil
		need := demand{class: sessionClass(isLabeled, isProtected), bytes: sess.growth(c)}
		if !sh.fits(need) {
			return sh.outOfMemory(need)
		}
	}
	// The label describes the client's data, which a touch leaves in place only if it is current.
	c.Response.Changed = !storesData && sess.changedSince(c.Revision, c.Now)
	setsLabel := c.Label != nil && !c.Response.Changed
	importance := disposableIf(!storesData || c.Bookkeeping || sess.hasData(c.Value, c.Now))
	sh.dropExpiredData(sess, c.Now)
	sess = sh.claimSession(sess, &c.Header)
	sess.protected = isProtected
	expiresAt := saturatingAdd(c.Now, c.TTLMillis)
	shortensLifetime := exists && expiresAt < sess.expiresAt
	outlastsRepetition := exists && sess.expiresAt-c.Now >= command.MinBackgroundLifetime.Milliseconds()
	if keepsExpiry := sess.isCopy() || (shortensLifetime && c.KeepLongerTTL); !keepsExpiry {
		sess.expiresAt = expiresAt
	}
	sess.imported = false
	revision := c.Revision
	if storesData {
		sh.setData(sess, append(make([]byte, 0, len(c.Value)), c.Value...))
		sess.dataRevision = sh.nextRevision(c.Now)
		revision = sess.dataRevision
	}
	if !exists {
		sess.firstRevision = revision
	}
	if setsLabel && string(c.Label) != sess.labelText() {
		if sess.label != nil {
			sh.reportEnding(sess, command.EndUnlabeled, "", c.Now)
		}
		sess.setLabel(string(c.Label))
		sess.dirty = true
		importance = State // or ending the label's sessions would miss this one
	}
	if !exists {
		sh.reportReplacement(sess, c)
	}
	if len(c.Token) > 0 {
		sess.fencingToken = max(sess.fencingToken, c.FencingToken)
		sh.revision = max(sh.revision, c.FencingToken) // the fencing token may predate a restart
	}
	c.Response.Revision = revision
	c.Response.Unconfirmed = c.Provisional && !storesData && outlastsRepetition && !shortensLifetime && importance == Disposable
	if c.Release && sess.holder.hasToken(c.Token) {
		c.Response.Released = true
		sh.setHolder(sess, nil)
	}
	sh.saveSession(sess, c.Now, importance)
	return command.Result{Applied: true}
}

// hasData reports whether a request would read the same before and after a write of data. sess may be nil.
func (sess *session) hasData(data []byte, now int64) bool {
	if sess.exists(now) {
		return bytes.Equal(sess.data, data)
	}
	return phpsession.IsEmpty(data)
}

// growth returns how much more memory the session needs for the commit's data. sess may be nil.
func (sess *session) growth(c *command.SessionCommit) int64 {
	var oldLabel, delta int64
	if sess != nil {
		oldLabel = labelCost(len(sess.labelText()))
	}
	if c.Label != nil {
		delta = labelCost(len(c.Label)) - oldLabel
	}
	if sess == nil {
		return delta + sessionCost(c.Keyspace, len(c.Key), len(c.Value)) + ownerCost(c.Caller.User)
	}
	return delta + int64(len(c.Value)-cap(sess.data))
}
