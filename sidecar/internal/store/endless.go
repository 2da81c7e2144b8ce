package store

import "slices"

// ReleaseEndlessLocks releases the named locks without a lease in a shard that serves no requests, and returns
// the number of their holders. Like DiscardCache, it passes the records to emit.
func (s *Store) ReleaseEndlessLocks(shard int, now int64, emit func(record []byte)) (count int64) {
	locked, unlock := s.lockShardOfAllTenants(shard)
	defer unlock()
	for _, sh := range locked {
		var locks []*lock // a removal changes the indexes
		for ks := range sh.keyspaces.All() {
			locks = slices.AppendSeq(locks, ks.locks.All())
		}
		for _, l := range locks {
			for _, h := range slices.Clone(l.holders) {
				if h.expiresAt != 0 {
					continue
				}
				release := record{kind: recLockRelease, keyspace: l.keyspace.name, key: bytesOf(l.key), now: now, data: []byte(h.token)}
				emit(release.append(nil))
				l.release(release.data)
				count++
			}
			sh.reconcileLock(l)
		}
	}
	return count
}
