package store

import (
	"time"
	"unsafe"

	"github.com/cespare/xxhash/v2"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// replacedGrace is how long an ID counts as just replaced. It covers requests that the browser sent
// before it received the new cookie. A browser that never receives the new cookie cannot store a
// session for this long.
const replacedGrace = 10 * time.Second

// replacement records that a session continues under a new ID.
type replacement struct {
	graceEnd  int64  // ms
	successor uint64 // hash of the new ID, which makes OpSessionReplace idempotent
}

const replacementCost = int64(unsafe.Sizeof(replacement{}))

// justReplaced reports whether the ID is in its grace period. x may be nil.
func (x *session) justReplaced(now int64) bool {
	return x != nil && x.replaced != nil && now < x.replaced.graceEnd
}

// endedFor reports whether an open must get an empty, unwritable session. Treating the ID as
// unknown would make PHP issue a new cookie, which would overwrite the cookie of a concurrent
// login. x may be nil.
func (x *session) endedFor(c *command.SessionOpen) bool {
	if x == nil || x.destroyed == 0 || x.has(c.Now) {
		return false
	}
	return x.justReplaced(c.Now) || c.WaitingSince != 0 && x.destroyed > c.WaitingSince
}

// replaceSession is the commit point of an ID regeneration. The caller has copied the session at
// Revision to the ID NewKey, and discards that copy if this command is refused.
func (sh *shard) replaceSession(x *session, c *command.SessionReplace) command.Result {
	successor := xxhash.Sum64(c.NewKey)
	if x != nil && x.replaced != nil && x.replaced.successor == successor {
		return command.Result{Applied: true}
	}
	if reason := sh.checkWrite(x, &c.Guard, c.Now); reason != command.NoReason {
		return command.Refuse(reason)
	}
	if x.changedSince(c.Revision, c.Now) {
		return command.Refuse(command.Conflict)
	}
	x = sh.makeSession(x, &c.Header)
	x.replaced = &replacement{graceEnd: later(c.Now, replacedGrace.Milliseconds()), successor: successor}
	if !c.KeepData {
		x.tombstone = max(x.tombstone, x.replaced.graceEnd)
		if x.has(c.Now) {
			x.tombstone = later(c.Now, remember)
		}
		sh.setData(x, nil)
		x.destroyed = sh.next(c.Now)
	}
	if x.hold.is(c.Token) {
		c.Response.Released = true
		sh.setHold(x, hold{})
	}
	sh.settle(x, c.Now)
	return command.Result{Applied: true}
}
