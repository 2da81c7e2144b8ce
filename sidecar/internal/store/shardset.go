package store

import (
	"iter"
	"math/bits"

	"github.com/cespare/xxhash/v2"
)

// ShardSet is a set of shards. Its zero value is empty.
type ShardSet [Shards / 64]uint64

// AllShards returns the set of all shards.
func AllShards() ShardSet {
	var s ShardSet
	for i := range s {
		s[i] = ^uint64(0)
	}
	return s
}

// Add adds a shard.
func (s *ShardSet) Add(shard int) { s[shard/64] |= 1 << (shard % 64) }

// Remove removes the shards of other.
func (s *ShardSet) Remove(other ShardSet) {
	for i := range s {
		s[i] &^= other[i]
	}
}

func (s *ShardSet) union(other ShardSet) {
	for i := range s {
		s[i] |= other[i]
	}
}

// Has reports whether the shard is in the set.
func (s ShardSet) Has(shard int) bool { return s[shard/64]&(1<<(shard%64)) != 0 }

// Len returns the number of shards in the set.
func (s ShardSet) Len() (n int) {
	for _, w := range s {
		n += bits.OnesCount64(w)
	}
	return n
}

// All returns the shards in ascending order.
func (s ShardSet) All() iter.Seq[int] {
	return func(yield func(int) bool) {
		for i, w := range s {
			for ; w != 0; w &= w - 1 {
				if !yield(64*i + bits.TrailingZeros64(w)) {
					return
				}
			}
		}
	}
}

// only returns the shard if the set has exactly one, else -1.
func (s ShardSet) only() int {
	if s.Len() == 1 {
		for shard := range s.All() {
			return shard
		}
	}
	return -1
}

func oneShard(shard int) (s ShardSet) {
	s.Add(shard)
	return s
}

// Position returns the position of a key in the order of scans. The cursor of a scan is a position.
// The keys of a shard are next to each other.
func Position(key string) uint64 { return xxhash.Sum64String(key) >> 1 }

// ShardOfPosition returns the shard of a position.
func ShardOfPosition(at uint64) int { return int(at >> positionShift) }

// ShardOfKey returns the shard of a key. The key's session, lock and value are in the same shard.
func ShardOfKey(key []byte) int { return int(shardOf(key)) }

// Shards returns the shards that the command reads or changes: the shard of its key, the shards of
// a batch's commands, or the shards in Only. All shards are returned if Only is nil.
func (c *Command) Shards() (s ShardSet) {
	switch {
	case c.Op < opSingleKeys:
		s.Add(ShardOfKey(c.Key))
	case c.Op == OpRename:
		s.Add(ShardOfKey(c.Key))
		s.Add(ShardOfKey(c.NewKey))
	case c.Op == OpBatch:
		s = shardsOf(c.Batch)
	case c.Op == OpSweep:
		s.Add(int(c.Cursor % Shards))
	case (c.Op == OpListSession || c.Op == OpEndSessions || c.Op == OpListHeld) && len(c.Key) > 0:
		if at := ShardOfKey(c.Key); c.among(at) {
			s.Add(at)
		}
	case c.Only != nil:
		s = *c.Only
	default:
		s = AllShards()
	}
	return s
}

// shardsOf returns the shards of all commands of a batch.
func shardsOf(batch []Command) (s ShardSet) {
	for i := range batch {
		s.union(batch[i].Shards())
	}
	return s
}

// SingleKey reports whether the command works on its Key alone.
func (c *Command) SingleKey() bool { return c.Op < opSingleKeys }

// among reports whether a command without a key looks at a shard.
func (c *Command) among(shard int) bool { return c.Only == nil || c.Only.Has(shard) }
