package store

import (
	"math"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

func (s execution) dropCache(c *command.DropCache) command.Result {
	s.forEachShard(c, func(w *walker) bool {
		w.logInvalidation(invalidation{kind: scopeTenant, at: c.Now})
		c.Response.Count += w.removeCacheEntries(c.Limit, c.Now, w.emitRecord)
		return true
	})
	return command.Result{Applied: true, Changed: c.Response.Count > 0}
}

// DiscardCache is like command.DropCache for a whole shard that serves no requests. It bypasses the
// sink, and passes the records to emit, which must not retain them. now is in Unix milliseconds.
func (s *Store) DiscardCache(shard int, now int64, emit func(record []byte)) (count int64) {
	locked, unlock := s.lockShardOfAllTenants(shard)
	defer unlock()
	var b []byte
	for _, sh := range locked {
		count += sh.removeCacheEntries(math.MaxInt, now, func(r record) {
			b = r.append(b[:0])
			emit(b)
		})
	}
	return count
}

// removeCacheEntries spares the values that only the eviction policy makes evictable: they may be state.
func (sh *shard) removeCacheEntries(limit int, now int64, emit func(record)) int64 {
	type entry struct {
		bucket *bucket
		key    string // a removal can relocate the other values
	}
	var entries []entry
	for _, b := range sh.bucketList {
		for _, values := range b.evictable {
			for i := 0; i < len(values) && len(entries) < limit; i++ {
				if values[i].IsCacheEntry() {
					entries = append(entries, entry{b, values[i].Key()})
				}
			}
		}
	}
	for _, e := range entries {
		emit(sh.removeValue(e.bucket, e.bucket.values.Get(e.key), now))
	}
	return int64(len(entries))
}
