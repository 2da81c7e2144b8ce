package replica

import "sync/atomic"

// groupClock is the clock by which a group's TTLs and lock leases expire. It tracks the leader. A
// new leader continues from its predecessor's time, so clock skew between servers does not shorten a
// lease. All values are in milliseconds.
type groupClock struct {
	offset          atomic.Int64 // group time minus local time
	floor           atomic.Int64 // highest group time observed
	leader          uint64       // replica being tracked; guarded by Engine.mu
	persistedOffset int64        // guarded by Engine.mu
}

// persistClockOffset writes the offset to the WAL if it has drifted. After a restart, this server
// may become leader before it receives another server's time.
func (g *group) persistClockOffset() {
	const tolerance = 20 // ms
	c := &g.clock
	offset := c.offset.Load()
	if max(offset-c.persistedOffset, c.persistedOffset-offset) > tolerance {
		c.persistedOffset = offset
		g.engine.appendToWAL(encodeClock(g.index, offset))
	}
}

// now converts a local time to group time, which is monotonic.
func (c *groupClock) now(localTime int64) int64 {
	return max(localTime+c.offset.Load(), c.floor.Load())
}

// syncToLeader adjusts the clock to the group time at which the leader sent a heartbeat.
func (c *groupClock) syncToLeader(leader uint64, leaderTime, localTime int64) {
	c.floor.Store(max(c.floor.Load(), leaderTime))
	offset := leaderTime - localTime
	if leader == c.leader { // the lowest-latency heartbeat gives the best estimate
		offset = max(offset, c.offset.Load()-1)
	}
	c.leader = leader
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
