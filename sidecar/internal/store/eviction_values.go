package store

import (
	"sync/atomic"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store/layout"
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

func (sh *shard) classOf(v value) command.MemoryClass {
	return sh.store.valueClass(v.IsCacheEntry(), v.ExpiresAt)
}

// tier divides the evictable values, so that each part can be sampled by itself.
type tier uint8

// The values of command.Set.EvictLast are in two tiers, so that a flood of those that expire cannot take
// the protection from the others.
const (
	ordinaryTier tier = iota
	expiringLastTier
	lastTier
	tierCount
)

// tierSet says for each tier whether its values compete for eviction.
type tierSet [tierCount]bool

func (v value) tier() tier {
	switch {
	case v.Retention != layout.LastingCacheEntry:
		return ordinaryTier
	case v.ExpiresAt != 0:
		return expiringLastTier
	}
	return lastTier
}

// exposedTiers spares lastTier while it takes at most half of the tenant's cache, and expiringLastTier
// while it takes at most half of the rest.
func (t *tenant) exposedTiers() tierSet {
	cache, last := t.usage.classBytes[command.EvictableValues].Load(), t.tierBytes[lastTier].Load()
	return tierSet{
		ordinaryTier:     true,
		expiringLastTier: 2*t.tierBytes[expiringLastTier].Load() > cache-last,
		lastTier:         2*last > cache,
	}
}

func (sh *shard) addTierBytes(to tier, delta int64) {
	sh.tierBytes[to] += delta
	sh.tenant.tierBytes[to].Add(delta)
}

func (sh *shard) evictableCount(of tier) *atomic.Int64 {
	return &sh.tenant.evictableCounts[of][sh.number]
}

// LRU is approximated by sampling, as in Redis.
const (
	// minSampledValues is how many values compete for each eviction.
	minSampledValues = 15
	// maxSampledValues is how many values must all be recent before a session is evicted instead.
	maxSampledValues = 80
)

// valueCandidate is a value that was sampled for eviction.
type valueCandidate struct {
	shard   *shard  // nil if there is no candidate
	bucket  *bucket // guarded by shard.mu
	value   value   // guarded by shard.mu
	recency recency
}

// evictValue evicts one of the tenant's values in the tiers that has not been used after a time in
// Unix milliseconds. It reports whether it found one.
func (e *evictor) evictValue(t *tenant, tiers tierSet, unusedAfter int64) bool {
	for t.usage.classBytes[command.EvictableValues].Load() > 0 {
		victim := e.findOldValue(t, tiers, unusedAfter)
		if victim.shard == nil {
			return false
		}
		if freed := victim.shard.evictValue(victim, e); freed > 0 {
			e.recordEviction(t, command.EvictableValues, freed)
			return true
		}
	}
	return false
}

// findOldValue samples the tenant's values, and selects the oldest that has not been used after the
// given time.
func (e *evictor) findOldValue(t *tenant, tiers tierSet, unusedAfter int64) valueCandidate {
	if oldest := e.sampleValues(t, tiers, minSampledValues, unusedAfter); oldest.shard != nil {
		return oldest
	}
	return e.sampleValues(t, tiers, maxSampledValues-minSampledValues, unusedAfter)
}

// sampleValues is like findOldValue, for one sample of the given size from each tier.
func (e *evictor) sampleValues(t *tenant, tiers tierSet, size uint64, unusedAfter int64) (oldest valueCandidate) {
	var buffer [minSampledValues]valueCandidate
	sample := buffer[:0]
	for from := range tierCount {
		if tiers[from] {
			sample = e.drawValues(sample, t, from, size)
		}
	}
	// Each header is a cache miss, which a mutex would keep from overlapping with the next.
	for _, candidate := range sample {
		candidate.value.Prefetch()
	}
	for _, candidate := range sample {
		candidate.shard.mu.Lock()
		candidate.recency = candidate.value.recency()
		candidate.shard.mu.Unlock()
		isEligible := candidate.recency.lastUse <= unusedAfter
		if isEligible && (oldest.shard == nil || candidate.recency.isBefore(oldest.recency)) {
			oldest = candidate
		}
	}
	return oldest
}

// drawValues appends up to size of the tenant's values of a tier to sample, without their recency.
//
// Every value that may be evicted is equally likely to be drawn. Applications decide which values
// share a bucket or a shard, and those tend to be of the same age, so the sample is stratified: the
// values are ranked by shard and bucket, and one is drawn from each equal range of ranks.
func (e *evictor) drawValues(sample []valueCandidate, t *tenant, from tier, size uint64) []valueCandidate {
	var firstRanks [command.Shards + 1]uint64
	var total uint64
	for i := range command.Shards {
		if e.mayEvict(i) {
			total += uint64(t.evictableCounts[from][i].Load())
		}
		firstRanks[i+1] = total
	}
	size = min(size, total)
	lastDraw := t.valueDraws.Add(size)
	shardNumber := 0
	for stratum := range size {
		rank := (stratum*total + splitMix64(lastDraw-stratum)%total) / size
		for rank >= firstRanks[shardNumber+1] {
			shardNumber++
		}
		candidate := t.shards[shardNumber].findEvictable(from, int(rank-firstRanks[shardNumber]))
		if candidate.shard != nil {
			sample = append(sample, candidate)
		}
	}
	return sample
}

// findEvictable returns the shard's evictable value of the given rank. If concurrent commands have
// left fewer values, it returns the last one, if any.
func (sh *shard) findEvictable(from tier, rank int) valueCandidate {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	count := int(sh.evictableCount(from).Load())
	if count == 0 {
		return valueCandidate{}
	}
	index, offset := sh.bucketWeights[from].locate(min(rank, count-1))
	b := sh.bucketList[index]
	return valueCandidate{shard: sh, bucket: b, value: b.evictable[from][offset]}
}

// evictValue removes a candidate and returns the bytes freed, or 0 if a concurrent command has used,
// changed, relocated or removed it since it was sampled.
func (sh *shard) evictValue(victim valueCandidate, e *evictor) (freed int64) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	b, v := victim.bucket, victim.value
	isStored := sh.peekValue(&command.Header{Keyspace: b.name, Key: bytesOf(v.Key())}) == v
	isUnchanged := isStored && sh.classOf(v) == command.EvictableValues && v.recency() == victim.recency
	if !isUnchanged || !e.mayEvict(sh.number) {
		return 0
	}
	freed = chargeOf(b.name, v)
	sh.deleteValue(b, v, e.header.Now)
	return freed
}

// recordAccess notes a read or a write at a time in Unix milliseconds.
func (v value) recordAccess(now int64) {
	elapsed := max(v.LastAccess, uint32(now/1000)) - v.LastAccess
	v.LastAccess += elapsed
	v.CachedSeconds -= uint8(min(uint32(v.CachedSeconds), elapsed))
}

// recency is a value's place in the eviction order. Times are in Unix milliseconds.
type recency struct {
	// lastUse is the time of the last read or write. Reads count in whole seconds, and are unknown
	// after a restart or a failover.
	lastUse int64
	// lastPossibleUse assumes that near caches serve the value for as long as they may. That guess
	// decides between values, and must never cost a session.
	lastPossibleUse int64
	revision        uint64
}

func (v value) recency() recency {
	lastUse := max(int64(v.LastAccess)*1000, int64(v.Revision>>logicalBits))
	return recency{lastUse: lastUse, lastPossibleUse: lastUse + int64(v.CachedSeconds)*1000, revision: v.Revision}
}

// isBefore orders values by their last possible use, and then by their last write.
func (r recency) isBefore(other recency) bool {
	if r.lastPossibleUse != other.lastPossibleUse {
		return r.lastPossibleUse < other.lastPossibleUse
	}
	return r.revision < other.revision
}

// splitMix64 returns the nth output of the SplitMix64 generator (Steele, Lea and Flood, 2014). Its only
// state is a counter, which keeps eviction deterministic.
func splitMix64(n uint64) uint64 {
	z := n * 0x9e3779b97f4a7c15
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}
