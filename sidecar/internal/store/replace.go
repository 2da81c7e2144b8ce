package store

import (
	"time"
	"unsafe"

	"github.com/cespare/xxhash/v2"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// replacedGrace is the grace period after a session ID is replaced. It covers requests that the
// browser sent before it received the new cookie. A browser that never receives the new cookie
// cannot store a session for this long.
const replacedGrace = 10 * time.Second

// replacement records that a session continues under a new ID.
type replacement struct {
	graceEnd  int64  // ms
	successor uint64 // hash of the new ID, which makes OpSessionReplace idempotent
}

const replacementCost = int64(unsafe.Sizeof(replacement{}))

// inGracePeriod reports whether the ID is in its grace period. sess may be nil.
func (sess *session) inGracePeriod(now int64) bool {
	return sess != nil && sess.replaced != nil && now < sess.replaced.graceEnd
}

// isEndedFor reports whether c must return an empty, read-only session. Treating the ID as
// unknown would make PHP issue a new cookie, which would overwrite the cookie of a concurrent
// login. sess may be nil.
func (sess *session) isEndedFor(c *command.SessionOpen) bool {
	if sess == nil || sess.destroyRevision == 0 || sess.exists(c.Now) {
		return false
	}
	return sess.inGracePeriod(c.Now) || c.WaitingSince != 0 && sess.destroyRevision > c.WaitingSince
}

// replaceSession is the commit point of an ID regeneration. The caller has copied the session at
// Revision to the ID NewKey, and discards that copy if this command is refused.
func (sh *shard) replaceSession(sess *session, c *command.SessionReplace) command.Result {
	successor := xxhash.Sum64(c.NewKey)
	if sess != nil && sess.replaced != nil && sess.replaced.successor == successor {
		return command.Result{Applied: true}
	}
	if reason := sh.checkWrite(sess, &c.Guard, c.Now); reason != command.NoReason {
		return command.Refuse(reason)
	}
	if sess.changedSince(c.Revision, c.Now) {
		return command.Refuse(command.Conflict)
	}
	sess = sh.ensureSession(sess, &c.Header)
	sess.replaced = &replacement{
		graceEnd: saturatingAdd(c.Now, replacedGrace.Milliseconds()), successor: successor,
	}
	if !c.KeepData {
		sess.tombstoneUntil = max(sess.tombstoneUntil, sess.replaced.graceEnd)
		if sess.exists(c.Now) {
			sess.tombstoneUntil = max(sess.tombstoneUntil, saturatingAdd(c.Now, retentionMillis))
		}
		sh.setData(sess, nil)
		sess.destroyRevision = sh.nextRevision(c.Now)
	}
	if sess.holder.hasToken(c.Token) {
		c.Response.Released = true
		sh.setHolder(sess, nil)
	}
	sh.saveSession(sess, c.Now)
	return command.Result{Applied: true}
}
