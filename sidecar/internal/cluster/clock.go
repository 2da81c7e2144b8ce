package cluster

import "sync/atomic"

// groupClock is the time of a group. It follows the leader's clock. A new leader continues with the
// time of the old one, even if its own clock differs, so that leases last as long as promised.
type groupClock struct {
	offset atomic.Int64 // added to this host's clock, ms
	floor  atomic.Int64 // latest time seen, ms
	leader uint64       // replica whose time is followed; guarded by Engine.mu
	kept   int64        // the offset on the disk, ms; guarded by Engine.mu
}

// keepClock writes the offset to the disk when it has changed noticeably. After a restart, this
// host may lead before it hears the time of another one.
func (g *group) keepClock() {
	const noise = 20 // ms
	if c, offset := &g.clock, g.clock.offset.Load(); max(offset-c.kept, c.kept-offset) > noise {
		c.kept = offset
		g.e.take(encodeClock(g.n, offset))
	}
}

// now returns the group's time, which never goes back.
func (c *groupClock) now(clock int64) int64 { return max(clock+c.offset.Load(), c.floor.Load()) }

// follow sets the time from a leader's message. time is the leader's time when it sent the message.
func (c *groupClock) follow(leader uint64, time, clock int64) {
	c.floor.Store(max(c.floor.Load(), time))
	offset := time - clock
	if leader == c.leader { // the fastest of its messages gives the best time
		offset = max(offset, c.offset.Load()-1)
	}
	c.leader = leader
	c.offset.Store(offset)
}

// slew moves a leader's group time towards its own clock, by one millisecond a second.
func (c *groupClock) slew(clock int64) {
	offset := c.offset.Load()
	if offset == 0 {
		return
	}
	c.floor.Store(c.now(clock))
	if offset > 0 {
		c.offset.Store(offset - 1)
	} else {
		c.offset.Store(offset + 1)
	}
}
