package command

import "time"

// ConvertFillTimes sets Since in the fills of c, for one attempt. Every error makes a fill look older,
// provided that shardClock is not ahead of the key's shard.
func ConvertFillTimes(c Command, shardClock ShardClock, wallClock func() time.Time) {
	switch c := c.(type) {
	case *Batch:
		for _, member := range c.Commands {
			ConvertFillTimes(member, shardClock, wallClock)
		}
	case *Set:
		if c.ReadAfterMicros != 0 {
			now := shardClock(ShardOfKey(c.Key)) // first, in case of a stall between the two clocks
			ageMillis := max(0, wallClock().UnixMicro()-c.ReadAfterMicros)/1000 + 1
			c.Since = max(1, now-ageMillis)
		}
	}
}
