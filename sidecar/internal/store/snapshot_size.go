package store

import "github.com/coatcheck/coatcheck/sidecar/internal/command"

// shardStateBytes bounds the size of a shard's revision counters in a snapshot, with its framing.
const shardStateBytes = 80 + 9*removalSlots

// EstimateSnapshotSize estimates the bytes that a snapshot of all shards takes on disk. An entry is
// larger in memory than in a snapshot, unless the name of its keyspace is very long.
func (s *Store) EstimateSnapshotSize(withValues bool) int64 {
	size := s.Size()
	if !withValues {
		size -= s.total.valueBytes()
	}
	return max(0, size) + s.EstimateEmptySnapshotSize()
}

// EstimateEmptySnapshotSize returns the part of EstimateSnapshotSize that no entry accounts for.
func (s *Store) EstimateEmptySnapshotSize() (size int64) {
	for _, t := range s.tenants.Load().all {
		size += command.Shards * int64(shardStateBytes+len(t.name))
	}
	return size
}

// MeasureExpired returns the part of Size that belongs to sessions and values that have expired at
// now, but have not been removed. It visits every entry that has a TTL.
func (s *Store) MeasureExpired(now int64) (size int64) {
	for _, t := range s.tenants.Load().all {
		for i := range t.shards {
			size += t.shards[i].measureExpired(now)
		}
	}
	return size
}

func (sh *shard) measureExpired(now int64) (size int64) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for _, entry := range sh.deadlines {
		if sess, ok := entry.(*session); ok && sess.expired(now) {
			size += sess.estimateCost()
		}
	}
	for _, b := range sh.bucketDeadlines {
		for _, entry := range b.(*bucket).deadlines {
			if v := entry.(*value); v.expired(now) {
				size += v.cost
			}
		}
	}
	return size
}
