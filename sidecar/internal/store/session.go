package store

import (
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// remember is how long the store remembers an ended lease and a destroyed session. In this time it
// can tell whether a late write is still valid. Afterwards it refuses the write, so the value
// limits only the memory.
const remember = int64(time.Hour / time.Millisecond)

// session is everything that the store knows about one session id: the data, the lock, and what it
// needs to judge late writes.
type session struct {
	deadline
	space     *space
	key       string
	data      []byte       // nil: the session does not exist
	expiresAt int64        // of the data
	hold      hold         // the current or last grant; cleared when its own client releases it
	grant     uint64       // the fence of the last grant, also after its lock was released
	written   uint64       // stamp of the last write of the data
	destroyed uint64       // stamp of the last destruction; 0: none is remembered
	tombstone int64        // until when the destruction is remembered, ms
	cost      int64        // estimated memory, as charged
	label     *label       // nil: none
	replaced  *replacement // nil: the ID was not regenerated
	place     uint32       // in label.sessions
	fresh     bool         // data or label changed since they were last recorded
	mergeable bool         // see command.SessionCommit.Mergeable
}

func (x *session) drop(sh *shard) {
	sh.due.schedule(x, 0)
	sh.forgotten = max(sh.forgotten, x.grant, x.destroyed)
	sh.setData(x, nil)
	sh.setHold(x, hold{})
	sh.recharge(&x.cost, 0)
	delete(x.space.sessions, x.key)
	sh.tidy(x.space)
}

// setData replaces the data; nil removes it and the label.
func (sh *shard) setData(x *session, data []byte) {
	if x.data != nil {
		sh.records--
	}
	if data != nil {
		sh.records++
	} else {
		x.removeLabel()
	}
	x.data, x.fresh = data, true
}

// setHold replaces the session's grant; the zero hold ends it.
func (sh *shard) setHold(x *session, h hold) {
	x.hold = h
	switch {
	case h.token == "":
		delete(sh.held, x)
	case sh.held == nil:
		sh.held = map[*session]struct{}{x: {}}
	default:
		sh.held[x] = struct{}{}
	}
}

// has reports whether the session exists. It does not expire while it is locked, so a session that
// a request can still write can also be found and ended. x may be nil.
func (x *session) has(now int64) bool {
	return x != nil && x.data != nil && (now < x.expiresAt || x.hold.live(now))
}

func sessionCost(id, data int) int64 { return sessBase + roundUp(id) + int64(data) }

func (x *session) costs() int64 {
	cost := sessionCost(len(x.key), cap(x.data)) + x.holdCost() + labelCost(len(x.labelText()))
	if x.replaced != nil {
		cost += replacementCost
	}
	return cost
}

// holdCost returns the memory of the hold and of its place in shard.held.
func (x *session) holdCost() int64 {
	if x.hold.token == "" {
		return 0
	}
	return heldSlot + x.hold.cost(len(x.key))
}

// dropExpiredData must precede every grant or renewal, which would otherwise revive expired data.
// x may be nil.
func (sh *shard) dropExpiredData(x *session, now int64) {
	if x != nil && x.data != nil && !x.has(now) {
		sh.setData(x, nil)
	}
}

// settle drops the expired parts of a session, schedules the rest, and records the change.
func (sh *shard) settle(x *session, now int64) {
	sh.dropExpiredData(x, now)
	if x.tombstone <= now {
		x.tombstone = 0
	}
	at := x.end()
	if at <= now {
		sh.note(x.removalRecord())
		x.drop(sh)
		return
	}
	sh.due.schedule(x, at)
	sh.recharge(&x.cost, x.costs())
	sh.note(x.record(x.fresh))
	x.fresh = false
}

// record returns the session's record, with its data or without.
func (x *session) record(withData bool) record {
	r := record{kind: recSession, space: x.space.name, key: bytesOf(x.key), session: x}
	if withData {
		r.kind = recSessionData
	}
	return r
}

// end returns the time from which nothing of the session is needed any more.
func (x *session) end() int64 {
	var at int64
	if x.data != nil {
		at = x.expiresAt
	}
	if x.hold.token != "" {
		at = max(at, later(x.hold.until, remember))
	}
	return max(at, x.tombstone)
}

func (sh *shard) session(c *command.Header) *session {
	sp := sh.space(c)
	if sp == nil {
		return nil
	}
	x := sp.sessions[string(c.Key)]
	if x != nil && x.over(c.Now) {
		x.expire(sh, c.Now)
		return nil
	}
	return x
}

// makeSession returns x. If x is nil, it makes an entry for the command's id.
func (sh *shard) makeSession(x *session, c *command.Header) *session {
	if x != nil {
		return x
	}
	sp := sh.makeSpace(c)
	x = &session{space: sp, key: string(c.Key), fresh: true}
	sp.sessions[x.key] = x
	return x
}

// read adds the session's data to the response and returns r, or refuses if the data is too large.
// x may be nil.
func (x *session) read(r command.Result, c *command.SessionOpen) command.Result {
	switch {
	case !x.has(c.Now):
		return r
	case c.Exceeds(int64(len(x.data))):
		return command.RefuseSize(command.ResponseTooLarge, int64(len(x.data)))
	}
	r.Found = true
	c.Response.Value = x.data
	c.Response.Label = x.labelText()
	c.Response.Revision = x.written
	c.Response.Mergeable = x.mergeable
	c.Response.Replaced = x.justReplaced(c.Now)
	return r
}

func (sh *shard) openSession(x *session, c *command.SessionOpen) command.Result {
	if x.endedFor(c) {
		c.Response.FencingToken = x.destroyed - 1
		c.Response.Ended = true
		return command.Result{}
	}
	if len(c.Token) == 0 {
		// A later destruction of the session gets a higher stamp.
		c.Response.FencingToken = sh.next(c.Now)
		return x.read(command.Result{}, c)
	}
	held := x != nil && x.hold.live(c.Now)
	mine := x != nil && x.hold.is(c.Token)
	if !(held && mine) && (held || c.Queued) {
		r := command.Result{Status: command.Busy}
		if held {
			r = x.hold.busy(&c.Response.Grant)
		}
		c.Response.FencingToken = sh.next(c.Now)
		if !c.ReadIfBusy {
			return r
		}
		return x.read(r, c)
	}
	r := x.read(command.Result{}, c)
	if r.Status == command.Refused {
		return r
	}
	sh.dropExpiredData(x, c.Now)
	// A retry gets the same grant, because the client may not have received the first answer.
	if retry := mine && x.destroyed < x.hold.fence; !retry {
		h := newHold(&c.Claim, c.Now)
		if need := sessionCost(len(c.Key), 0) + heldSlot + h.cost(len(c.Key)); x == nil && !c.IgnoreLimits && !sh.fits(need) {
			return sh.full(need)
		}
		x = sh.makeSession(x, &c.Header)
		h.fence = sh.next(c.Now)
		sh.setHold(x, h)
		x.grant = h.fence
	}
	x.hold.until = later(c.Now, c.Lease.Milliseconds()) // never 0: a session's lock always has an end
	x.hold.ended = false
	sh.settle(x, c.Now)
	c.Response.Locked = true
	c.Response.FencingToken = x.hold.fence
	return r
}

// checkFencingToken returns why a write must be refused, or NoReason. x may be nil.
func (sh *shard) checkFencingToken(x *session, g *command.Guard, now int64) command.Reason {
	switch {
	case g.FencingToken > sh.latest(now):
		return command.NotHolder // no such fence was issued here; it would be higher than all later grants
	case x != nil && x.destroyed > g.FencingToken:
		return command.Destroyed
	case len(g.Token) == 0:
		return command.NoReason
	case (x == nil || x.grant == 0) && g.FencingToken <= sh.forgotten:
		// The old entry is gone. A write without a lock may have made a new one, which does not
		// know the earlier grants.
		return command.Forgotten
	case x == nil:
		return command.NoReason
	case x.grant > g.FencingToken:
		return command.Superseded
	case x.hold.token != "" && !x.hold.is(g.Token):
		return command.NotHolder
	}
	return command.NoReason
}

// endHold releases the session's lock if token holds it.
func (sh *shard) endHold(x *session, token []byte, now int64) bool {
	if !x.hold.is(token) {
		return false
	}
	held := x.hold.live(now)
	sh.setHold(x, hold{})
	sh.settle(x, now)
	return held
}

func (sh *shard) releaseSession(x *session, c *command.SessionRelease) command.Result {
	return command.Result{Applied: sh.endHold(x, c.Token, c.Now)}
}

func (sh *shard) revokeSession(x *session, c *command.SessionRevoke) command.Result {
	if !x.hold.is(c.Token) {
		return command.Result{}
	}
	return command.Result{Applied: sh.revokeLease(x, c.Now)}
}

func (sh *shard) forceReleaseSession(x *session, c *command.SessionForceRelease) command.Result {
	return command.Result{Applied: sh.revokeLease(x, c.Now)}
}

// revokeLease ends the session's lease and reports whether it had one. The grant is retained, so
// its holder may still write until another client acquires the lock.
func (sh *shard) revokeLease(x *session, now int64) bool {
	if !x.hold.live(now) {
		return false
	}
	x.hold.until = now
	x.hold.ended = true
	sh.settle(x, now)
	return true
}

// renewSession extends the lease of the last grant. This also works shortly after the lease ran
// out, if no other client got the lock. It does not work after an operator ended the lease, or
// after the client disconnected.
func (sh *shard) renewSession(x *session, c *command.SessionRenew) command.Result {
	if x == nil || !x.hold.is(c.Token) || x.hold.ended {
		return command.Refuse(command.NotHolder)
	}
	sh.dropExpiredData(x, c.Now)
	x.hold.until = later(c.Now, c.Lease.Milliseconds())
	sh.settle(x, c.Now)
	return command.Result{Applied: true}
}

// destroySession removes the session's data and leaves a tombstone, so that clients that read the
// session before can't write it again. If the session does not exist and no other client has its
// lock, no tombstone is needed. So invented session ids cost no memory.
func (sh *shard) destroySession(x *session, c *command.SessionDestroy) command.Result {
	r := command.Result{Found: x.has(c.Now)}
	mine := x.hold.is(c.Token)
	if !r.Found && x.tombstone == 0 && (x.hold.token == "" || mine) {
		c.Response.Released = sh.endHold(x, c.Token, c.Now)
		return r
	}
	if r.Found {
		x.replaced = nil
	}
	sh.setData(x, nil)
	x.destroyed = sh.next(c.Now)
	x.tombstone = later(c.Now, remember)
	if mine {
		c.Response.Released = x.hold.live(c.Now)
		sh.setHold(x, hold{})
	}
	sh.settle(x, c.Now)
	return r
}

func (sh *shard) sessionExists(x *session, c *command.SessionExists) command.Result {
	c.Response.Locked = x.hold.is(c.Token) && x.hold.live(c.Now)
	return command.Result{Found: x.has(c.Now)}
}
