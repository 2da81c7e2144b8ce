package store

import (
	"iter"
	"sync/atomic"
	"unsafe"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// Estimated overhead per entry, in bytes: the struct plus its slots in the map, the deadline heap
// and the sampling list. Go maps have a load factor between 7/16 and 7/8.
const (
	mapSlot           = 38
	heapSlot          = 20
	listSlot          = 10
	lockedSessionSlot = 20
	valueOverhead     = int64(unsafe.Sizeof(value{})) + mapSlot + heapSlot + listSlot
	sessionOverhead   = int64(unsafe.Sizeof(session{})) + mapSlot + heapSlot
	lockOverhead      = int64(unsafe.Sizeof(lock{})) + mapSlot + heapSlot
)

// sessionHolderOverhead is what a session needs in addition while it has a lock holder.
const sessionHolderOverhead = holderSize + lockedSessionSlot

// bucketOverhead is the memory usage of an empty bucket in one shard, measured with Go 1.26.
const bucketOverhead = 380

// bucketCost estimates the memory usage of an empty bucket. Charging for it stops clients from
// bypassing the limit by creating many buckets. The default bucket exists in nearly every shard and
// is free.
func bucketCost(name string) int64 {
	if name == "" {
		return 0
	}
	return bucketOverhead + allocSize(len(name))
}

// allocSize approximates the allocator's size class for n bytes.
func allocSize(n int) int64 { return int64(n+15) &^ 15 }

func valueCost(keyLen int) int64 { return valueOverhead + allocSize(keyLen) }

// Eviction is the policy for evicting values when a memory limit is reached.
type Eviction uint8

// Eviction policies.
const (
	EvictLRU         Eviction = iota // approximate LRU, by sampling
	EvictVolatileTTL                 // shortest TTL first; values without a TTL are exempt
	EvictNone                        // reject writes instead
)

// Limits bounds the memory usage of a store. 0 means no limit.
type Limits struct {
	Total    int64            // bytes, across all tenants
	Tenant   int64            // default bytes per tenant
	Tenants  map[string]int64 // per-tenant overrides; must not be modified after New
	Eviction Eviction
}

func (l Limits) forTenant(tenant string) int64 {
	if limit, ok := l.Tenants[tenant]; ok {
		return limit
	}
	return l.Tenant
}

// usage is the memory that a tenant or the whole store uses, and its limit.
type usage struct {
	bytes      atomic.Int64
	valueBytes atomic.Int64 // the evictable share of bytes
	evicted    atomic.Int64 // cumulative number of evictions
	limit      int64
}

// fitsAfterEviction reports whether need would fit after every value was evicted.
func (u *usage) fitsAfterEviction(need int64) bool {
	return u.limit == 0 || u.bytes.Load()-u.valueBytes.Load()+need <= u.limit
}

func (u *usage) fits(need int64) bool { return u.limit == 0 || u.bytes.Load()+need <= u.limit }

func (sh *shard) charge(delta int64) {
	sh.bytes += delta
	sh.tenant.usage.bytes.Add(delta)
	sh.store.total.bytes.Add(delta)
}

// updateCharge sets the memory that is charged for a session or a lock.
func (sh *shard) updateCharge(charged *int64, cost int64) {
	sh.charge(cost - *charged)
	*charged = cost
}

// chargeValues adds to the memory that the tenant's values use.
func (sh *shard) chargeValues(delta int64) {
	sh.charge(delta)
	sh.valueBytes += delta
	sh.tenant.usage.valueBytes.Add(delta)
	sh.store.total.valueBytes.Add(delta)
}

// chargeValue sets the memory that is charged for a value.
func (sh *shard) chargeValue(v *value, cost int64) {
	v.bucket.bytes += cost - v.cost
	sh.chargeValues(cost - v.cost)
	v.cost = cost
}

// fits reports whether need more bytes are within the limits. Nothing is reserved, so concurrent
// commands can overshoot a limit by their combined size.
func (sh *shard) fits(need int64) bool {
	return need <= 0 || sh.store.total.fits(need) && sh.tenant.usage.fits(need)
}

// outOfMemory returns a rejection that identifies the exceeded limit.
func (sh *shard) outOfMemory(need int64) command.Result {
	r := command.RefuseSize(command.Full, need)
	u, perTenant := &sh.tenant.usage, true
	if u.fits(need) {
		u = &sh.store.total
		perTenant = false
	}
	r.Memory = &command.MemoryUsage{Bytes: u.bytes.Load(), Limit: u.limit, PerTenant: perTenant}
	return r
}

// largestTenant returns the tenant whose values use the most memory. Evicting from it first
// protects small tenants under a shared limit. Ties are broken by name for determinism.
func (s *Store) largestTenant() (largest *tenant) {
	maxBytes := int64(-1)
	for _, t := range s.tenants.Load().all {
		if n := t.usage.valueBytes.Load(); n > maxBytes || n == maxBytes && t.name < largest.name {
			maxBytes = n
			largest = t
		}
	}
	return largest
}

// evictFor evicts values until need bytes are available and reports whether it succeeded. A tenant
// limit evicts only that tenant's values. The global limit evicts from the largest tenant first.
// Sessions and locks are never evicted. The caller must not hold a shard mutex.
func (s *Store) evictFor(c *command.Header, need int64) bool {
	if s.limits.Eviction == EvictNone {
		return false
	}
	requester := s.tenant(c.Keyspace.Tenant)
	if !s.total.fitsAfterEviction(need) || !requester.usage.fitsAfterEviction(need) {
		return false // the write will be refused anyway, so evict nothing
	}
	fitsTenant := func() bool { return requester.usage.fits(need) }
	if !s.evictUntil(c, fitsTenant, func() *tenant { return requester }) {
		return false
	}
	fitsTotal := func() bool { return s.total.fits(need) }
	if s.evictUntil(c, fitsTotal, s.largestTenant) {
		return true
	}
	for _, t := range s.tenants.Load().all { // the largest tenant has no values left to evict
		if s.evictUntil(c, fitsTotal, func() *tenant { return t }) {
			return true
		}
	}
	return false
}

// evictUntil evicts from the tenant that pickTenant returns, cycling through its shards, until done
// returns true. It returns false if nothing is left to evict or the command is canceled.
func (s *Store) evictUntil(c *command.Header, done func() bool, pickTenant func() *tenant) bool {
	shardIndex := command.ShardOfKey(c.Key)
	for emptyShards, evicted := 0, 0; emptyShards < command.Shards; shardIndex++ {
		if done() {
			return true
		}
		if pickTenant().shards[shardIndex%command.Shards].evict(c.Now) == 0 {
			emptyShards++
			continue
		}
		emptyShards = 0
		evicted++
		if evicted%yieldInterval == 0 && !yieldCommand(c) {
			return false
		}
	}
	return done()
}

// Excess yields each tenant that needs background eviction, with the bytes to evict to restore a
// headroom of 1/32 of the limit.
func (s *Store) Excess() iter.Seq2[string, int64] {
	excess := func(u *usage) int64 {
		if u.limit == 0 || s.limits.Eviction == EvictNone {
			return 0
		}
		return min(u.valueBytes.Load(), u.bytes.Load()-u.limit+u.limit/32)
	}
	return func(yield func(string, int64) bool) {
		largest := s.largestTenant()
		for _, t := range s.tenants.Load().all {
			bytes := excess(&t.usage)
			if t == largest {
				bytes = max(bytes, excess(&s.total))
			}
			if bytes > 0 && !yield(t.name, bytes) {
				return
			}
		}
	}
}

// Evict frees the given number of bytes from a tenant's shard, evicting at most 256 values per
// call. now is in Unix milliseconds.
func (s *Store) Evict(tenant string, shard int, bytes, now int64) {
	t := s.tenants.Load().byName[tenant]
	if t == nil || s.limits.Eviction == EvictNone {
		return
	}
	for n := 0; n < yieldInterval && bytes > 0; n++ {
		freed := t.shards[shard].evict(now)
		if freed == 0 {
			return
		}
		bytes -= freed
	}
}

// evict removes one value and returns the bytes freed, or 0 if there is no candidate.
func (sh *shard) evict(now int64) int64 {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if canEvict := sh.store.canEvict; canEvict != nil && !canEvict(sh.number) {
		return 0
	}
	victim := sh.nextToExpire()
	if sh.store.limits.Eviction == EvictLRU {
		victim = sh.sampleLRU()
	}
	if victim == nil {
		return 0
	}
	sh.tenant.usage.evicted.Add(1)
	sh.store.total.evicted.Add(1)
	cost := victim.cost
	sh.deleteValue(victim, now)
	return cost
}

// nextToExpire returns the value with the earliest deadline, or nil if none has a TTL.
func (sh *shard) nextToExpire() *value {
	if len(sh.bucketDeadlines) == 0 {
		return nil
	}
	return sh.bucketDeadlines[0].(*bucket).deadlines[0].(*value)
}

// LRU is approximated by sampling, as in Redis.
const (
	lruSamplesPerBucket = 5
	lruSampleBuckets    = 8
)

// sampleLRU returns the least recently used value of a sample, or nil if the shard is empty.
func (sh *shard) sampleLRU() (oldest *value) {
	if len(sh.bucketList) == 0 {
		return nil
	}
	first := sh.randomIndex(len(sh.bucketList))
	for i := range min(lruSampleBuckets, len(sh.bucketList)) {
		b := sh.bucketList[(first+i)%len(sh.bucketList)]
		for range min(lruSamplesPerBucket, len(b.valueList)) {
			v := b.valueList[sh.randomIndex(len(b.valueList))]
			if oldest == nil || v.lastAccess < oldest.lastAccess {
				oldest = v
			}
		}
	}
	return oldest
}

// randomIndex returns a pseudorandom number in [0, n). A per-shard xorshift generator (Marsaglia,
// 2003) keeps eviction deterministic.
func (sh *shard) randomIndex(n int) int {
	sh.randomState ^= sh.randomState << 13
	sh.randomState ^= sh.randomState >> 7
	sh.randomState ^= sh.randomState << 17
	return int(sh.randomState % uint64(n))
}
