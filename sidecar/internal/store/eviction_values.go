package store

import (
	"cmp"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// Eviction selects the values that may be evicted, in addition to those that were written as
// evictable. The policies are those of Redis's maxmemory-policy.
type Eviction uint8

// Eviction policies.
const (
	NoEviction  Eviction = iota // none
	VolatileLRU                 // those that have a TTL
	AllKeysLRU                  // all
)

// valueClass returns the class of a value. expiresAt is 0 if it has no TTL.
func (s *Store) valueClass(isCacheEntry bool, expiresAt int64) command.MemoryClass {
	policy := s.limits.Eviction
	if isCacheEntry || policy == AllKeysLRU || policy == VolatileLRU && expiresAt != 0 {
		return command.EvictableValues
	}
	return command.UnevictableValues
}

func (v *value) class() command.MemoryClass {
	if int(v.listIndex) < v.bucket.evictableCount {
		return command.EvictableValues
	}
	return command.UnevictableValues
}

// charges returns the memory that is charged for the bucket. Its own overhead can be reclaimed only
// by evicting all of its values.
func (b *bucket) charges() (evictable, unevictable int64) {
	if b.unevictableBytes == 0 {
		return b.bytes, 0
	}
	unevictable = b.unevictableBytes + bucketCost(b.name.Bucket)
	return b.bytes - unevictable, unevictable
}

// chargeValue sets the memory that is charged for a value, and updates its class.
func (sh *shard) chargeValue(v *value, cost int64) {
	sh.chargeValueAs(v, sh.store.valueClass(v.isCacheEntry, v.dueAt), cost)
}

func (sh *shard) chargeValueAs(v *value, class command.MemoryClass, cost int64) {
	b := v.bucket
	evictableBefore, unevictableBefore := b.charges()
	if v.class() == command.UnevictableValues {
		b.unevictableBytes -= v.cost
	}
	if class == command.UnevictableValues {
		b.unevictableBytes += cost
	}
	b.bytes += cost - v.cost
	v.cost = cost
	b.moveToClass(v, class)
	evictable, unevictable := b.charges()
	sh.chargeClass(command.EvictableValues, evictable-evictableBefore)
	sh.chargeClass(command.UnevictableValues, unevictable-unevictableBefore)
}

// moveToClass moves a value across the boundary that divides valueList.
func (b *bucket) moveToClass(v *value, class command.MemoryClass) {
	if v.class() == class {
		return
	}
	boundary := b.evictableCount
	if class == command.EvictableValues {
		b.evictableCount++
	} else {
		b.evictableCount--
		boundary--
	}
	other := b.valueList[boundary]
	b.valueList[v.listIndex], b.valueList[boundary] = other, v
	other.listIndex, v.listIndex = v.listIndex, other.listIndex
}

// LRU is approximated by sampling, as in Redis.
const (
	lruSamplesPerBucket = 5
	lruSampleBuckets    = 8
	// lruSampleShards is how many shards must yield only recent values before a session is evicted instead.
	lruSampleShards = 4
)

// evictValue evicts one of the tenant's values that has not been used after a time in Unix
// milliseconds, and reports whether it found one.
func (e *evictor) evictValue(t *tenant, unusedAfter int64) bool {
	if t.usage.classBytes[command.EvictableValues].Load() == 0 {
		return false
	}
	for visited, sampled := 0, 0; visited < command.Shards && sampled < lruSampleShards; visited++ {
		sh := &t.shards[e.nextShard%command.Shards]
		e.nextShard++
		switch freed, wasSampled := sh.evictValue(e.header.Now, unusedAfter); {
		case freed > 0:
			e.recordEviction(t, command.EvictableValues, freed)
			return true
		case wasSampled:
			sampled++
		}
	}
	return false
}

// evictValue removes the oldest value of a sample, unless it has been used after the given time. It
// returns the bytes freed, and whether the shard had values to sample.
func (sh *shard) evictValue(now, unusedAfter int64) (freed int64, wasSampled bool) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.classBytes[command.EvictableValues] == 0 || !sh.store.mayEvict(sh.number) {
		return 0, false
	}
	victim := sh.sampleLRU()
	if victim.lastUse() > unusedAfter {
		return 0, true
	}
	freed = victim.cost
	sh.deleteValue(victim, now)
	return freed, true
}

// sampleLRU returns the least recently used of a sample of the evictable values. The shard must
// have one.
func (sh *shard) sampleLRU() (oldest *value) {
	first, sampledBuckets := sh.randomIndex(len(sh.bucketList)), 0
	for i := 0; i < len(sh.bucketList) && sampledBuckets < lruSampleBuckets; i++ {
		b := sh.bucketList[(first+i)%len(sh.bucketList)]
		if b.evictableCount == 0 {
			continue
		}
		sampledBuckets++
		for range min(lruSamplesPerBucket, b.evictableCount) {
			v := b.valueList[sh.randomIndex(b.evictableCount)]
			if oldest == nil || v.isOlderThan(oldest) {
				oldest = v
			}
		}
	}
	return oldest
}

// lastUse returns the time of the last read or write in Unix milliseconds. Reads count in whole
// seconds, and are unknown after a restart or a failover.
func (v *value) lastUse() int64 { return max(int64(v.lastAccess)*1000, int64(v.revision>>logicalBits)) }

// recordAccess notes a read or a write at a time in Unix milliseconds.
func (v *value) recordAccess(now int64) {
	elapsed := max(v.lastAccess, uint32(now/1000)) - v.lastAccess
	v.lastAccess += elapsed
	v.cachedSeconds -= uint8(min(uint32(v.cachedSeconds), elapsed))
}

// lastPossibleUse is like lastUse, but assumes that near caches serve the value for as long as they
// may. That guess decides between values, and must never cost a session.
func (v *value) lastPossibleUse() int64 { return v.lastUse() + int64(v.cachedSeconds)*1000 }

// isOlderThan orders values by their last possible use, and then by their last write.
func (v *value) isOlderThan(other *value) bool {
	return cmp.Or(cmp.Compare(v.lastPossibleUse(), other.lastPossibleUse()), cmp.Compare(v.revision, other.revision)) < 0
}

// randomIndex returns a pseudorandom number in [0, n). A per-shard xorshift generator (Marsaglia,
// 2003) keeps eviction deterministic.
func (sh *shard) randomIndex(n int) int {
	sh.randomState ^= sh.randomState << 13
	sh.randomState ^= sh.randomState >> 7
	sh.randomState ^= sh.randomState << 17
	return int(sh.randomState % uint64(n))
}
