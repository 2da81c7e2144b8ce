package store

import (
	"iter"
	"sync/atomic"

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
	sh.moveToClass(v, class)
	evictable, unevictable := b.charges()
	sh.chargeClass(command.EvictableValues, evictable-evictableBefore)
	sh.chargeClass(command.UnevictableValues, unevictable-unevictableBefore)
}

// moveToClass moves a value across the boundary that divides valueList.
func (sh *shard) moveToClass(v *value, class command.MemoryClass) {
	if v.class() == class {
		return
	}
	b := v.bucket
	boundary := b.evictableCount
	if class == command.EvictableValues {
		b.evictableCount++
		sh.evictableCount().Add(1)
	} else {
		b.evictableCount--
		sh.evictableCount().Add(-1)
		boundary--
	}
	other := b.valueList[boundary]
	b.valueList[v.listIndex], b.valueList[boundary] = other, v
	other.listIndex, v.listIndex = v.listIndex, other.listIndex
}

func (sh *shard) evictableCount() *atomic.Int64 { return &sh.tenant.evictableCounts[sh.number] }

// LRU is approximated by sampling, as in Redis.
const (
	lruSamplesPerBucket = 5
	lruSampleBuckets    = 8
	// minSampledValues is how many values, of several shards, compete for each eviction. Writes reach the
	// shards at random, so taking from each in turn would leave some with only the values that are in use.
	minSampledValues = 15
	// maxSampledValues is how many values must all be recent before a session is evicted instead.
	maxSampledValues = 80
)

// valueCandidate is a value that was sampled for eviction.
type valueCandidate struct {
	shard   *shard // nil if there is no candidate
	value   *value // guarded by shard.mu
	recency recency
}

// evictValue evicts one of the tenant's values that has not been used after a time in Unix
// milliseconds, and reports whether it found one.
func (e *evictor) evictValue(t *tenant, unusedAfter int64) bool {
	for t.usage.classBytes[command.EvictableValues].Load() > 0 {
		victim := e.findOldValue(t, unusedAfter)
		if victim.shard == nil {
			return false
		}
		if freed := victim.shard.evictValue(victim, e.header); freed > 0 {
			e.recordEviction(t, command.EvictableValues, freed)
			return true
		}
	}
	return false
}

// findOldValue samples the tenant's values, and selects the oldest that has not been used after the
// given time.
func (e *evictor) findOldValue(t *tenant, unusedAfter int64) (oldest valueCandidate) {
	var sampled int64
	for sh := range e.drawShards(t) {
		candidate := sh.sampleValue()
		if candidate.shard == nil {
			continue
		}
		sampled += min(lruSamplesPerBucket, sh.evictableCount().Load())
		isOldest := oldest.shard == nil || candidate.recency.isBefore(oldest.recency)
		if isOldest && candidate.recency.lastUse <= unusedAfter {
			oldest = candidate
		}
		hasVictim := oldest.shard != nil && sampled >= minSampledValues
		if hasVictim || sampled >= maxSampledValues {
			break
		}
	}
	return oldest
}

// drawShards yields the shards from which the tenant's values may be evicted, in a pseudorandom order.
// Each is weighted by its number of values, because clients can choose keys that fill a single shard.
func (e *evictor) drawShards(t *tenant) iter.Seq[*shard] {
	return func(yield func(*shard) bool) {
		var weights [command.Shards]uint64
		var total uint64
		for i := range weights {
			if e.store.mayEvict(i, e.header) {
				weights[i] = uint64(t.evictableCounts[i].Load())
				total += weights[i]
			}
		}
		for total > 0 {
			random := splitMix64(t.shardDraws.Add(1))
			drawn := 0
			for offset := random % total; offset >= weights[drawn]; drawn++ {
				offset -= weights[drawn]
			}
			if !yield(&t.shards[drawn]) {
				return
			}
			total -= weights[drawn]
			weights[drawn] = 0
		}
	}
}

// sampleValue returns the shard's candidate for eviction, if it has one.
func (sh *shard) sampleValue() valueCandidate {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.classBytes[command.EvictableValues] == 0 {
		return valueCandidate{}
	}
	v := sh.sampleLRU()
	return valueCandidate{shard: sh, value: v, recency: v.recency()}
}

// evictValue removes a candidate and returns the bytes freed, or 0 if a concurrent command has used,
// changed or removed it since it was sampled.
func (sh *shard) evictValue(victim valueCandidate, requester *command.Header) (freed int64) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	v := victim.value
	isStored := sh.peekValue(&command.Header{Keyspace: v.bucket.name, Key: bytesOf(v.key)}) == v
	isUnchanged := isStored && v.class() == command.EvictableValues && v.recency() == victim.recency
	if !isUnchanged || !sh.store.mayEvict(sh.number, requester) {
		return 0
	}
	freed = v.cost
	sh.deleteValue(v, requester.Now)
	return freed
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
			if oldest == nil || v.recency().isBefore(oldest.recency()) {
				oldest = v
			}
		}
	}
	return oldest
}

// recordAccess notes a read or a write at a time in Unix milliseconds.
func (v *value) recordAccess(now int64) {
	elapsed := max(v.lastAccess, uint32(now/1000)) - v.lastAccess
	v.lastAccess += elapsed
	v.cachedSeconds -= uint8(min(uint32(v.cachedSeconds), elapsed))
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

func (v *value) recency() recency {
	lastUse := max(int64(v.lastAccess)*1000, int64(v.revision>>logicalBits))
	return recency{lastUse: lastUse, lastPossibleUse: lastUse + int64(v.cachedSeconds)*1000, revision: v.revision}
}

// isBefore orders values by their last possible use, and then by their last write.
func (r recency) isBefore(other recency) bool {
	if r.lastPossibleUse != other.lastPossibleUse {
		return r.lastPossibleUse < other.lastPossibleUse
	}
	return r.revision < other.revision
}

// randomIndex returns a pseudorandom number in [0, n).
func (sh *shard) randomIndex(n int) int {
	sh.randomState++
	return int(splitMix64(sh.randomState) % uint64(n))
}

// splitMix64 returns the nth output of the SplitMix64 generator (Steele, Lea and Flood, 2014). Its only
// state is a counter, which keeps eviction deterministic.
func splitMix64(n uint64) uint64 {
	z := n * 0x9e3779b97f4a7c15
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}
