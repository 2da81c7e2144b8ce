package store

import "github.com/coatcheck/coatcheck/sidecar/internal/command"

// isInUse reports whether the session has data or a lock holder. sess may be nil.
func (sess *session) isInUse(now int64) bool {
	return sess != nil && (sess.exists(now) || sess.holder.active(now))
}

// excludes reports whether another user is using the ID. sess may be nil.
func (sess *session) excludes(c *command.Header) bool {
	return sess != nil && !c.Caller.MayAccess(sess.owner) && sess.isInUse(c.Now)
}

// claimSession returns the entry that the caller is about to lock or write, creating it if sess is
// nil. Like the name of a deleted file, an ID that is no longer in use can pass to another user.
// The entry keeps its fencing history, so the previous owner's stale writes are still rejected.
func (sh *shard) claimSession(sess *session, c *command.Header) *session {
	if sess != nil && c.Caller.MayAccess(sess.owner) {
		return sess
	}
	sess = sh.ensureSession(sess, c)
	sess.owner = c.Caller.User
	return sess
}
