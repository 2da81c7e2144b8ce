package store

// ShardClock returns the current time of a shard in milliseconds since 1970. It is called while the
// shard is locked, and must not block.
type ShardClock func(shard int) int64

// ApplyWithClock is like Apply, but refreshes c.Now from clock once a shard is locked. A delayed
// renewal therefore cannot move a deadline backwards, and a command that spans shards checks each
// entry against the clock that set its deadline. Sweeps, flushes and eviction do not refresh c.Now,
// so the caller must still set it unless the command has a single key.
func (s *Store) ApplyWithClock(c *Command, clock ShardClock) Result {
	c.clock = clock
	r := s.Apply(c)
	c.clock = nil
	return r
}

// refreshTime sets Now to the time of a shard that the caller has locked.
func (c *Command) refreshTime(shard int) {
	if c.clock != nil {
		c.Now = c.clock(shard)
	}
}

// setBatchTimes sets the time of some commands of batch c, whose shards the caller has locked. An
// atomic batch runs at a single instant; its shards must share a clock.
func (c *Command) setBatchTimes(commands []Command) {
	atomic := c.OneStep || c.If == IfAbsent
	for i := range commands {
		if i == 0 || !atomic {
			c.refreshTime(ShardOfKey(commands[i].Key))
		}
		commands[i].Now = c.Now
	}
}
