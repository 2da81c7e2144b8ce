package store

import "github.com/coatcheck/coatcheck/sidecar/internal/command"

// shardStateBytes bounds the size of a shard's revision counters in a snapshot, with its framing.
const shardStateBytes = 80 + 9*removalSlots

// maxFreeNameLen is how many bytes of a keyspace's names cost an entry nothing. Memory holds the names
// once, but every record repeats them. Charging for the rest bounds a snapshot at about 1.5 times the
// store's size, which the default memory limit needs on a small disk.
const maxFreeNameLen = 64

func nameLen(k command.Keyspace) int64 { return int64(len(k.Tenant) + len(k.Bucket)) }

// nameCost returns what each value, session and lock holder is charged for its keyspace's names.
func nameCost(k command.Keyspace) int64 { return nameLen(k) - freeNameBytes(k) }

func freeNameBytes(k command.Keyspace) int64 { return min(nameLen(k), maxFreeNameLen) }

// chargeOf returns what a value is charged: its memory, and what its records repeat beyond that.
func chargeOf(k command.Keyspace, v value) int64 {
	_, tail, _ := v.parts()
	return v.cost() + nameCost(k) + tailRecordsCost(k, len(v.Key()), len(tail))
}

// tailRecordsCost is charged for the further records that a string's tail takes in a snapshot.
func tailRecordsCost(k command.Keyspace, keyLen, tailLen int) int64 {
	records := (tailLen + recordChunkSize - 1) / recordChunkSize
	return int64(records) * (recordOverhead + nameLen(k) + int64(keyLen))
}

func (sh *shard) addFreeNameBytes(delta int64) {
	sh.freeNameBytes += delta
	sh.store.freeNameBytes.Add(delta)
}

// EstimateSnapshotSize estimates generously the bytes that a snapshot of all shards takes on disk.
// The overhead of a session or a lock covers the free part of its names, but that of a value does not.
func (s *Store) EstimateSnapshotSize(withValues bool) int64 {
	size := s.Size()
	if withValues {
		size += s.freeNameBytes.Load()
	} else {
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

// MeasureExpired returns the part of EstimateSnapshotSize that belongs to sessions and values that have
// expired at now, but have not been removed. It may visit every entry.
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
	for _, entry := range sh.bucketDeadlines {
		b := entry.(*bucket)
		if !b.expired(now) {
			continue
		}
		for v := range b.values.All() {
			if v.expired(now) {
				size += chargeOf(b.name, v) + freeNameBytes(b.name)
			}
		}
	}
	return size
}
