package store

import (
	"cmp"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// retentionMillis is how long expired leases and tombstones are retained to validate late writes.
// Later writes are rejected, so the value bounds memory use without affecting safety.
const retentionMillis = int64(time.Hour / time.Millisecond)

// session holds the data, lock and fencing history of one session ID.
type session struct {
	deadline
	keyspace        *keyspace
	key             string
	data            []byte              // nil if the session does not exist
	expiresAt       int64               // expiry of data; 0 after a destroy, but see endSession
	holder          *lockHolder         // current or last holder; nil after release
	fencingToken    uint64              // of the latest grant; survives release
	dataRevision    uint64              // revision of the last write
	firstRevision   uint64              // revision of the write that created the data
	destroyRevision uint64              // revision of the last destroy, or 0
	tombstoneUntil  int64               // expiry of the tombstone, or 0
	label           *label              // nil if unlabeled
	owner           string              // the Unix user that created the session
	waitersUntil    int64               // when the last waiter times out; not recorded, as waiters poll
	lastUse         int64               // reads update it without a record, so replicas may differ
	cost            uint32              // estimated memory, as charged
	labelIndex      uint32              // index into label.sessions
	lruIndex        uint32              // 1-based index into shard.lru[class], or 0
	class           command.MemoryClass // as charged
	protected       bool                // see command.ProtectedSessions
	imported        bool                // the last write or touch was an import
	dirty           bool                // data or label changed since they were last recorded
	mayReleaseLate  bool                // the holder's release may arrive after its request has ended; not recorded
	hasShortWaiter  bool                // a request has met a holder, and would not have outwaited a late release; not recorded
}

// IndexKey implements container.Keyed.
func (sess *session) IndexKey() string { return sess.key }

func (sess *session) drop(sh *shard) {
	sh.deadlines.schedule(sess, 0)
	sh.maxPurgedToken = max(sh.maxPurgedToken, sess.fencingToken, sess.destroyRevision)
	sh.setData(sess, nil)
	sh.setHolder(sess, nil)
	sh.chargeSession(sess, 0)
	sess.keyspace.sessions.RemoveAndRelocate(sess, (*session).relocate)
	sh.shrinkKeyspace(sess.keyspace)
}

// setData replaces the data; nil removes it and the label.
func (sh *shard) setData(sess *session, data []byte) {
	if data == nil {
		sess.removeLabel()
	}
	if sess.isCounted() {
		sh.sessionCount--
	}
	sess.data = data
	sess.dirty = true
	if sess.isCounted() {
		sh.sessionCount++
	}
}

func (sess *session) isCounted() bool { return sess.data != nil && !sess.isCopy() }

// setHolder replaces the session's lock holder. nil releases the lock.
func (sh *shard) setHolder(sess *session, h *lockHolder) {
	switch {
	case h == nil && sess.holder != nil:
		sess.keyspace.locked.Remove(sess)
	case h != nil && sess.holder == nil:
		sess.keyspace.locked.Insert(sess)
	}
	sess.holder = h
}

// exists reports whether the session has live data. Data does not expire while it is locked, so a
// session that a request can still write can also be listed and destroyed. sess may be nil.
func (sess *session) exists(now int64) bool {
	return sess != nil && sess.data != nil && (now < sess.expiresAt || sess.holder.active(now))
}

func sessionCost(keyspace command.Keyspace, idLen, dataLen int) int64 {
	return sessionOverhead + nameCost(keyspace) + allocSize(idLen) + int64(dataLen)
}

// ownerCost is charged to every session, although those of one connection share the string: root in
// a tenant's container can give each a name of its own.
func ownerCost(name string) int64 { return allocSize(len(name)) }

func (sess *session) estimateCost() int64 {
	return sessionCost(sess.keyspace.name, len(sess.key), cap(sess.data)) + ownerCost(sess.owner) +
		sess.holderCost() + labelCost(len(sess.labelText()))
}

// holderCost estimates the memory usage of the lock holder and its slot in keyspace.locked.
func (sess *session) holderCost() int64 {
	if sess.holder == nil {
		return 0
	}
	return sessionHolderOverhead + sess.holder.cost(len(sess.key))
}

// dropExpiredData must precede every grant or renewal, which would otherwise revive expired data.
// sess may be nil.
func (sh *shard) dropExpiredData(sess *session, now int64) {
	if sess != nil && sess.data != nil && !sess.exists(now) {
		sh.reportEnding(sess, command.EndExpired, "", now)
		sh.setData(sess, nil)
	}
}

// saveSession must follow every change to a session. It discards expired state, updates the
// deadline and memory accounting, and emits a record.
func (sh *shard) saveSession(sess *session, now int64, importance Importance) {
	sh.dropExpiredData(sess, now)
	if sess.tombstoneUntil <= now {
		sess.tombstoneUntil = 0
	}
	purgeAt := sess.purgeTime()
	if purgeAt <= now {
		sh.emitRecord(sess.removalRecord(importance))
		sess.drop(sh)
		return
	}
	sh.deadlines.schedule(sess, purgeAt)
	sess.lastUse = now
	sh.chargeSession(sess, sess.estimateCost())
	change := sess.record(sess.dirty)
	change.now = now
	change.importance = importance
	sh.emitRecord(change)
	sess.dirty = false
}

func (sess *session) record(withData bool) record {
	r := record{kind: recSessionMeta, keyspace: sess.keyspace.name, key: bytesOf(sess.key), session: sess}
	if withData {
		r.kind = recSessionData
	}
	return r
}

// purgeTime returns when the data, lock history and tombstone will all have expired.
func (sess *session) purgeTime() int64 {
	var purgeAt int64
	if sess.data != nil {
		purgeAt = sess.expiresAt
	}
	if sess.holder != nil {
		purgeAt = max(purgeAt, saturatingAdd(sess.holder.expiresAt, retentionMillis))
	}
	return max(purgeAt, sess.tombstoneUntil)
}

func (sh *shard) lookupSession(c *command.Header) *session {
	sess := sh.peekSession(c)
	if sess != nil && sess.expired(c.Now) {
		sess.expire(sh, c.Now)
		return nil
	}
	return sess
}

// peekSession is like lookupSession but ignores expiry.
func (sh *shard) peekSession(c *command.Header) *session {
	if ks := sh.lookupKeyspace(c); ks != nil {
		return ks.sessions.Get(stringOf(c.Key))
	}
	return nil
}

// ensureSession returns sess, or a new empty entry if sess is nil.
func (sh *shard) ensureSession(sess *session, c *command.Header) *session {
	if sess != nil {
		return sess
	}
	ks := sh.ensureKeyspace(c)
	sess = &session{keyspace: ks, key: string(c.Key), dirty: true}
	ks.sessions.Insert(sess)
	return sess
}

// read adds the session's data to the response and returns r, or refuses if the data is too large.
// sess may be nil.
func (sess *session) read(r command.Result, c *command.SessionOpen) command.Result {
	switch {
	case !sess.exists(c.Now):
		c.Response.Ended = sess.wasEnded(c.Now)
		return r
	case c.ExceedsResponseLimit(int64(len(sess.data))):
		return command.RefuseSize(command.ResponseTooLarge, int64(len(sess.data)))
	}
	r.Found = true
	c.Response.Value = sess.data
	c.Response.Revision = sess.dataRevision
	return r
}

func (sh *shard) openSession(sess *session, c *command.SessionOpen) command.Result {
	if sh.hasMovedToCopy(sess, c) {
		c.Response.Moved = true
		c.Response.Generation = c.Generation
		return command.Result{Status: command.Busy}
	}
	if !sess.exists(c.Now) {
		return sh.lockAndRead(sess, c)
	}
	isPromoted := !sess.protected && !c.SameRequest
	sess.protected = sess.protected || isPromoted
	r := sh.lockAndRead(sess, c)
	switch {
	case c.Response.Locked: // already saved
	case isPromoted:
		// Like an expiry, this is recorded without counting as a write. A read must not wait for
		// the disk or a quorum, and the next request repeats the change if it is lost.
		sh.recordIncidentally(func() { sh.saveSession(sess, c.Now, Disposable) })
	default:
		sess.lastUse = c.Now
		sh.chargeSession(sess, int64(sess.cost))
	}
	return r
}

func (sh *shard) lockAndRead(sess *session, c *command.SessionOpen) command.Result {
	held := sess != nil && sess.holder.active(c.Now)
	isHolder := sess != nil && sess.holder.hasToken(c.Token)
	isBusy := held && !isHolder || !held && c.Queued
	if isBusy && !c.IgnoresLock() {
		r := command.Result{Status: command.Busy}
		if held {
			r = sess.holder.busyResult(&c.Response.Grant)
			sess.hasShortWaiter = sess.hasShortWaiter || c.Wait < command.BackgroundCommitTime
			sess.reportLateRelease(c)
		}
		sess.addWaiter(c)
		c.Response.FencingToken = sh.nextRevision(c.Now)
		if !c.ReadIfBusy {
			return r
		}
		return sess.read(r, c)
	}
	if len(c.Token) == 0 {
		// A subsequent destroy gets a higher revision and so fences off this reader.
		c.Response.FencingToken = sh.nextRevision(c.Now)
		sh.firstReadToken = cmp.Or(sh.firstReadToken, c.Response.FencingToken)
		return sess.read(command.Result{}, c)
	}
	// A stored session can be locked in a full store, but not with the memory of other tenants.
	if sess != nil && !isHolder && sh.tenant.usage.exceedsLimit() {
		return sh.outOfMemory(demand{class: command.ProbationarySessions, bytes: sessionHolderOverhead})
	}
	r := sess.read(command.Result{}, c)
	if r.Status == command.Refused {
		return r
	}
	sh.dropExpiredData(sess, c.Now)
	// Open is idempotent: the response may have been lost, so a retry gets the same grant.
	if retry := isHolder && sess.destroyRevision < sess.holder.fencingToken; !retry {
		h := newHolder(&c.Claim, c.Now)
		need := demand{
			class: command.ProbationarySessions,
			bytes: sessionCost(c.Keyspace, len(c.Key), 0) + ownerCost(c.Caller.User) + sessionHolderOverhead + h.cost(len(c.Key)),
		}
		if sess == nil && !sh.fits(need) {
			return sh.outOfMemory(need)
		}
		sess = sh.claimSession(sess, &c.Header)
		h.fencingToken = sh.nextRevision(c.Now)
		sh.setHolder(sess, &h)
		sess.fencingToken = h.fencingToken
	}
	sess.holder.expiresAt = saturatingAdd(c.Now, c.Lease.Milliseconds()) // never 0
	sess.holder.revoked = false
	sh.saveSession(sess, c.Now, Disposable)
	c.Response.Locked = true
	// The visitor's next request will probably have the same lock_wait.
	sess.mayReleaseLate = !sess.hasShortWaiter && c.Wait >= command.BackgroundCommitTime
	sess.reportLateRelease(c)
	c.Response.Label = []byte{}
	if sess.label != nil {
		c.Response.Label = bytesOf(sess.label.text)
	}
	c.Response.FencingToken = sess.holder.fencingToken
	return r
}

// reportLateRelease tells the holder, or a request that it blocks, whether it may commit in the background.
func (sess *session) reportLateRelease(c *command.SessionOpen) {
	switch {
	case !sess.mayReleaseLate:
	case sess.data == nil:
		c.Response.ExpiresAt = c.Now
	default:
		c.Response.ExpiresAt = max(sess.expiresAt, c.Now)
	}
}

// checkFencingToken returns why a write must be refused, or NoReason. sess may be nil.
func (sh *shard) checkFencingToken(sess *session, g *command.Guard, now int64) command.Reason {
	switch {
	case g.FencingToken > sh.maxRevision(now):
		return command.NotHolder // never issued; accepting it would fence off future holders
	case sess != nil && sess.destroyRevision > g.FencingToken:
		return command.Destroyed
	case len(g.Token) == 0:
		return command.NoReason
	case (sess == nil || sess.fencingToken == 0) && g.FencingToken <= sh.maxPurgedToken:
		// The original entry was purged. An unlocked write may have recreated it, but without its
		// fencing history.
		return command.TokenExpired
	case sess == nil:
		return command.NoReason
	case sess.fencingToken > g.FencingToken:
		return command.Superseded
	case sess.holder != nil && !sess.holder.hasToken(g.Token):
		return command.NotHolder
	}
	return command.NoReason
}

// releaseSessionLock releases the lock if token matches, and reports whether its lease was active.
func (sh *shard) releaseSessionLock(sess *session, token []byte, now int64) bool {
	if !sess.holder.hasToken(token) {
		return false
	}
	held := sess.holder.active(now)
	sh.setHolder(sess, nil)
	sh.saveSession(sess, now, Disposable)
	return held
}

func (sh *shard) releaseSession(sess *session, c *command.SessionRelease) command.Result {
	return command.Result{Applied: sh.releaseSessionLock(sess, c.Token, c.Now)}
}

func (sh *shard) revokeSession(sess *session, c *command.SessionRevoke) command.Result {
	if !sess.holder.hasToken(c.Token) {
		return command.Result{}
	}
	return command.Result{Applied: sh.revokeLease(sess, c.Now)}
}

func (sh *shard) forceReleaseSession(sess *session, c *command.SessionForceRelease) command.Result {
	return command.Result{Applied: sh.revokeLease(sess, c.Now)}
}

// revokeLease revokes the session's lease and reports whether it had one. The grant is retained, so
// its holder may still write until another client acquires the lock.
func (sh *shard) revokeLease(sess *session, now int64) bool {
	if !sess.holder.active(now) {
		return false
	}
	sess.holder.expiresAt = now
	sess.holder.revoked = true
	sh.saveSession(sess, now, Disposable)
	return true
}

// renewSession extends the latest holder's lease. An expired lease can be renewed until another
// client acquires the lock. A lease revoked by an operator or a disconnect cannot.
func (sh *shard) renewSession(sess *session, c *command.SessionRenew) command.Result {
	if sess == nil || !sess.holder.hasToken(c.Token) || sess.holder.revoked {
		return command.Refuse(command.NotHolder)
	}
	sh.dropExpiredData(sess, c.Now)
	sess.holder.expiresAt = saturatingAdd(c.Now, c.Lease.Milliseconds())
	sh.saveSession(sess, c.Now, Disposable)
	return command.Result{Applied: true}
}

// destroySession deletes the data and leaves a tombstone that stops earlier readers from writing it
// back. A nonexistent session that no other client has locked or awaits gets no tombstone, so forged
// IDs cannot consume memory. sess may be nil.
func (sh *shard) destroySession(sess *session, c *command.SessionDestroy) command.Result {
	if !sess.exists(c.Now) {
		sh.firstReadToken = 0 // it may have expired under a running request
	}
	if sess == nil {
		return command.Result{}
	}
	if !c.Caller.MayAccess(sess.owner) {
		return command.Result{} // only the tombstone or the lock history is left
	}
	r := command.Result{Found: sess.exists(c.Now)}
	isHolder := sess.holder.hasToken(c.Token)
	leavesCopy := isHolder && sess.mayHaveWaiters(c.Now)
	isUnknown := !r.Found && sess.tombstoneUntil == 0 && (sess.holder == nil || isHolder)
	if isUnknown && !leavesCopy {
		c.Response.Released = sh.releaseSessionLock(sess, c.Token, c.Now)
		return r
	}
	if leavesCopy {
		sh.leaveCopy(sess, &c.Header)
	}
	// A tombstone is evicted first, because the purge watermark then fences late writes. But only
	// the tombstone can lead waiters to the copy, and stop an import from reviving the session.
	wasImported := sess.tombstoneUntil != 0 && sess.destroyRevision == 0
	sess.protected = leavesCopy || wasImported || !r.Found && sess.protected
	sh.reportEnding(sess, command.EndDestroyed, "", c.Now)
	sh.leaveTombstone(sess, c.Now)
	sess.expiresAt = 0
	if isHolder {
		c.Response.Released = sess.holder.active(c.Now)
		sh.setHolder(sess, nil)
	}
	sh.saveSession(sess, c.Now, State)
	return r
}

// leaveTombstone deletes the data, and fences off its readers. The caller must save the session.
func (sh *shard) leaveTombstone(sess *session, now int64) {
	sess.waitersUntil = 0
	sh.setData(sess, nil)
	sess.destroyRevision = sh.nextRevision(now)
	sess.tombstoneUntil = max(sess.tombstoneUntil, saturatingAdd(now, retentionMillis))
}

func (sh *shard) sessionExists(sess *session, c *command.SessionExists) command.Result {
	c.Response.Locked = sess.holder.hasToken(c.Token) && sess.holder.active(c.Now)
	return command.Result{Found: sess.exists(c.Now)}
}
