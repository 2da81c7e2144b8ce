package store

import (
	"iter"
	"sync/atomic"
	"unsafe"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// The estimated memory of an entry beside its bytes: its struct, its slot in a map (Go's maps keep
// groups of eight slots between 7/16 and 7/8 full), and its places in the heap of deadlines and in
// the list.
const (
	mapSlot   = 38
	heapSlot  = 20
	listSlot  = 10
	heldSlot  = 20
	valueBase = int64(unsafe.Sizeof(value{})) + mapSlot + heapSlot + listSlot
	sessBase  = int64(unsafe.Sizeof(session{})) + mapSlot + heapSlot
	lockBase  = int64(unsafe.Sizeof(lock{})) + mapSlot + heapSlot
)

// bucketBase is the memory of an empty bucket in a shard: a map, and its places in other maps. The
// value was measured with Go 1.26.
const bucketBase = 380

// bucketCost returns the memory of a bucket without its entries. It is counted so that a client
// can't use uncounted memory by making many buckets. The bucket without a name is free, because
// nearly every shard has it.
func bucketCost(name string) int64 {
	if name == "" {
		return 0
	}
	return bucketBase + roundUp(len(name))
}

// roundUp rounds n up as the allocator does for small sizes.
func roundUp(n int) int64 { return int64(n+15) &^ 15 }

func valueCost(key int) int64 { return valueBase + roundUp(key) }

// Eviction says which values the store may evict when memory is full.
type Eviction uint8

const (
	EvictLRU         Eviction = iota // the least recently used values, found by sampling
	EvictVolatileTTL                 // the values that expire soonest; never a value without expiry
	EvictNone
)

// Limits bounds the memory of a store. 0 means no limit.
type Limits struct {
	Total    int64            // bytes, of all tenants
	Tenant   int64            // bytes, of each tenant without a limit of its own
	Tenants  map[string]int64 // bytes, by tenant, for tenants with their own limit; never changed
	Eviction Eviction
}

func (l Limits) of(tenant string) int64 {
	if own, ok := l.Tenants[tenant]; ok {
		return own
	}
	return l.Tenant
}

// usage is the memory that a tenant or the whole store uses, and its limit.
type usage struct {
	bytes   atomic.Int64
	values  atomic.Int64 // part of bytes that belongs to values, which can be evicted
	evicted atomic.Int64 // values evicted since the start
	limit   int64
}

// couldFit reports whether need would fit after every value was evicted.
func (u *usage) couldFit(need int64) bool {
	return u.limit == 0 || u.bytes.Load()-u.values.Load()+need <= u.limit
}

func (u *usage) fits(need int64) bool { return u.limit == 0 || u.bytes.Load()+need <= u.limit }

func (sh *shard) charge(delta int64) {
	sh.bytes += delta
	sh.tenant.usage.bytes.Add(delta)
	sh.store.total.bytes.Add(delta)
}

// recharge sets the memory that is charged for a session or a lock.
func (sh *shard) recharge(charged *int64, cost int64) {
	sh.charge(cost - *charged)
	*charged = cost
}

// chargeValues adds to the memory that the tenant's values use.
func (sh *shard) chargeValues(delta int64) {
	sh.charge(delta)
	sh.valueBytes += delta
	sh.tenant.usage.values.Add(delta)
	sh.store.total.values.Add(delta)
}

// chargeValue sets the memory that is charged for a value.
func (sh *shard) chargeValue(v *value, cost int64) {
	v.bucket.bytes += cost - v.cost
	sh.chargeValues(cost - v.cost)
	v.cost = cost
}

// fits reports whether the tenant may use need more bytes. Concurrent commands may exceed a limit
// by the memory that they add together.
func (sh *shard) fits(need int64) bool {
	return need <= 0 || sh.store.total.fits(need) && sh.tenant.usage.fits(need)
}

// full returns the answer to a command that needs more memory than there is.
func (sh *shard) full(need int64) command.Result {
	r := command.RefuseSize(command.Full, need)
	u, own := &sh.tenant.usage, true
	if u.fits(need) {
		u, own = &sh.store.total, false
	}
	r.Memory = &command.MemoryUsage{Bytes: u.bytes.Load(), Limit: u.limit, PerTenant: own}
	return r
}

// largest returns the tenant whose values use the most memory. When tenants share one limit, the
// tenant that fills it must make room, so a small cache survives beside a large one. Of equal
// tenants it returns the first by name, so that the same commands evict the same values.
func (s *Store) largest() (largest *tenant) {
	most := int64(-1)
	for _, t := range s.tenants.Load().all {
		if n := t.usage.values.Load(); n > most || n == most && t.name < largest.name {
			most, largest = n, t
		}
	}
	return largest
}

// evictFor evicts values until need bytes are free, and reports whether it succeeded. If the
// tenant's own limit is reached, it evicts values of that tenant. If the common limit is reached,
// it evicts values of the largest tenant, and then of any tenant. It begins at the shard of the
// command's key and holds one shard at a time. It never evicts sessions or locks.
func (s *Store) evictFor(c *command.Header, need int64) bool {
	if s.limits.Eviction == EvictNone {
		return false
	}
	mine := s.tenant(c.Keyspace.Tenant)
	if !s.total.couldFit(need) || !mine.usage.couldFit(need) {
		return false // the write will be refused anyway, so evict nothing
	}
	own := func() bool { return mine.usage.fits(need) }
	if !s.evictUntil(c, own, func() *tenant { return mine }) {
		return false
	}
	all := func() bool { return s.total.fits(need) }
	if s.evictUntil(c, all, s.largest) {
		return true
	}
	for _, t := range s.tenants.Load().all { // the largest tenant has no values left to evict
		if s.evictUntil(c, all, func() *tenant { return t }) {
			return true
		}
	}
	return false
}

// evictUntil evicts values of the tenant that next returns, until enough returns true. It returns
// false when no values are left, or when the command is given up.
func (s *Store) evictUntil(c *command.Header, enough func() bool, next func() *tenant) bool {
	at := command.ShardOfKey(c.Key)
	for idle, evicted := 0, 0; idle < command.Shards; at++ {
		if enough() {
			return true
		}
		if next().shards[at%command.Shards].evict(c.Now) == 0 {
			idle++
			continue
		}
		idle = 0
		if evicted++; evicted%atOnce == 0 && !pause(c) {
			return false
		}
	}
	return enough()
}

// Excess returns the tenants whose values should be evicted, with a number of bytes, so that a 32nd
// of each limit is free.
func (s *Store) Excess() iter.Seq2[string, int64] {
	excess := func(u *usage) int64 {
		if u.limit == 0 || s.limits.Eviction == EvictNone {
			return 0
		}
		return min(u.values.Load(), u.bytes.Load()-u.limit+u.limit/32)
	}
	return func(yield func(string, int64) bool) {
		largest := s.largest()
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

// Evict evicts values of a tenant's shard until bytes are free, but at most 256 values. now is the
// time in ms.
func (s *Store) Evict(tenant string, shard int, bytes, now int64) {
	t := s.tenants.Load().byName[tenant]
	if t == nil || s.limits.Eviction == EvictNone {
		return
	}
	for n := 0; n < atOnce && bytes > 0; n++ {
		freed := t.shards[shard].evict(now)
		if freed == 0 {
			return
		}
		bytes -= freed
	}
}

// evict removes one value of the shard and returns its memory in bytes; 0: it found none.
func (sh *shard) evict(now int64) int64 {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if evicts := sh.store.evicts; evicts != nil && !evicts(sh.number) {
		return 0
	}
	victim := sh.soonest()
	if sh.store.limits.Eviction == EvictLRU {
		victim = sh.oldest()
	}
	if victim == nil {
		return 0
	}
	sh.tenant.usage.evicted.Add(1)
	sh.store.total.evicted.Add(1)
	cost := victim.cost
	sh.erase(victim, now)
	return cost
}

// soonest returns the value that expires soonest, or nil if no value expires.
func (sh *shard) soonest() *value {
	if len(sh.expiring) == 0 {
		return nil
	}
	return sh.expiring[0].(*bucket).due[0].(*value)
}

// To find an old value, the store looks at so many values of so many buckets, as Redis does.
const (
	samples       = 5
	sampleBuckets = 8
)

// oldest returns the least recently used value of a sample, or nil if the shard is empty.
func (sh *shard) oldest() (oldest *value) {
	if len(sh.list) == 0 {
		return nil
	}
	first := sh.pick(len(sh.list))
	for i := range min(sampleBuckets, len(sh.list)) {
		b := sh.list[(first+i)%len(sh.list)]
		for range min(samples, len(b.list)) {
			v := b.list[sh.pick(len(b.list))]
			if oldest == nil || v.used < oldest.used {
				oldest = v
			}
		}
	}
	return oldest
}

// pick returns a number below n. It comes from the shard's own sequence (xorshift, Marsaglia,
// 2003), so that the same commands evict the same values.
func (sh *shard) pick(n int) int {
	sh.random ^= sh.random << 13
	sh.random ^= sh.random >> 7
	sh.random ^= sh.random << 17
	return int(sh.random % uint64(n))
}
