package store

import "github.com/coatcheck/coatcheck/sidecar/internal/command"

// ApplyWithClock is like Apply, but refreshes c.Now from clock once a shard is locked. A delayed
// renewal therefore cannot move a deadline backwards, and a command that spans shards checks each
// entry against the clock that set its deadline. Sweeps, flushes and eviction do not refresh c.Now,
// so the caller must still set it unless the command has a single key.
func (s *Store) ApplyWithClock(c command.Command, clock command.ShardClock) command.Result {
	h := c.Head()
	h.Clock = clock
	r := s.Apply(c)
	h.Clock = nil
	return r
}

// refreshTime sets Now to the time of a shard that the caller has locked.
func refreshTime(c *command.Header, shard int) {
	if c.Clock != nil {
		c.Now = c.Clock(shard)
	}
}

// setBatchTimes sets Now on the commands in a chunk of c, whose shards the caller has locked. An
// atomic batch runs at a single instant; its shards must share a clock.
func setBatchTimes(c *command.Batch, commands []command.Command) {
	for i := range commands {
		if i == 0 || !c.IsAtomic() {
			refreshTime(&c.Header, command.ShardOfKey(commands[i].Head().Key))
		}
		commands[i].Head().Now = c.Now
	}
}
