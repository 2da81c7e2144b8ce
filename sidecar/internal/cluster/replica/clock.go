package replica

import "sync/atomic"

// groupClock is the clock by which a group's TTLs and lock leases expire. It tracks the leader. A
// new leader continues from its predecessor's time, so clock skew between servers does not shorten a
// lease. All values are in milliseconds.
type groupClock struct {
	offset atomic.Int64 // group time minus local time
	floor  atomic.Int64 // highest group time observed in the term

	// The remaining fields are guarded by Engine.mu.

	// synchronized means that offset has been confirmed since the server started. Until then it
	// relies on the wall clock, which may have been stepped.
	synchronized    bool
	term            uint64 // of the leader being tracked
	persistedOffset int64
	persistedTime   int64
}

// persistClock writes the clock to the WAL if its offset has drifted, or if the last record is older
// than maxAge. After a restart, this server may have to lead without any other's time.
func (g *group) persistClock(maxAge int64) {
	const maxDrift = 20
	c := &g.clock
	if !c.synchronized {
		return
	}
	offset := c.offset.Load()
	now := c.now(g.engine.cfg.Clock())
	if max(offset-c.persistedOffset, c.persistedOffset-offset) > maxDrift || now-c.persistedTime > maxAge {
		c.persistedOffset = offset
		c.persistedTime = now
		g.engine.appendToWAL(encodeClock(g.index, offset, now))
	}
}

// resume continues from the last WAL record. Time does not go back before the record, whatever the
// wall clock says.
func (c *groupClock) resume(localTime int64) {
	c.floor.Store(c.persistedTime)
	c.offset.Store(max(c.persistedOffset, c.persistedTime-localTime))
}

// syncToVoter corrects the clock of a candidate that has not been synchronized since it started.
// If the voter has not been either, the earlier time wins: a lease may run long, but never short.
func (c *groupClock) syncToVoter(voterTime int64, voterSynchronized bool, localTime int64) {
	if c.synchronized || !voterSynchronized && voterTime >= c.now(localTime) {
		return
	}
	c.offset.Store(max(voterTime, c.floor.Load()) - localTime)
	c.synchronized = voterSynchronized
}

// now converts a local time to group time, which is monotonic within a term.
func (c *groupClock) now(localTime int64) int64 {
	return max(localTime+c.offset.Load(), c.floor.Load())
}

// syncToLeader adjusts the clock to the group time at which the leader sent a heartbeat. It
// starts afresh in each term, because even the same leader may have adopted an earlier time in between.
func (c *groupClock) syncToLeader(term uint64, leaderTime, localTime int64) {
	floor := leaderTime
	offset := leaderTime - localTime
	if term == c.term {
		floor = max(floor, c.floor.Load())
		offset = max(offset, c.offset.Load()-1) // the lowest-latency heartbeat gives the best estimate
	}
	c.term = term
	c.synchronized = true
	c.floor.Store(floor)
	c.offset.Store(offset)
}

// slew moves the group time 1 ms toward the local clock. Leaders call it about once a second.
func (c *groupClock) slew(localTime int64) {
	offset := c.offset.Load()
	if offset == 0 {
		return
	}
	c.floor.Store(c.now(localTime))
	if offset > 0 {
		c.offset.Store(offset - 1)
	} else {
		c.offset.Store(offset + 1)
	}
}
