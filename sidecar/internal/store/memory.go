package store

import (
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
	sessionOverhead   = int64(unsafe.Sizeof(session{})) + mapSlot + heapSlot + listSlot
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

// Limits bounds the memory usage of a store. 0 means no limit.
type Limits struct {
	Total    int64            // bytes, across all tenants
	Tenants  map[string]int64 // bytes, by tenant; must not be modified after New
	Eviction Eviction
}

// usage is the memory that a tenant or the whole store uses, and its limit.
type usage struct {
	bytes         atomic.Int64
	classBytes    [classCount]atomic.Int64 // the evictable shares of bytes
	evicted       [classCount]atomic.Int64 // cumulative number of evictions
	reserved      atomic.Int64             // the share of bytes that is not in the store; see Reserve
	fragmentation atomic.Int64             // see SetFragmentation
	diskBudget    atomic.Int64             // see SetDiskBudget
	limit         int64
}

func (u *usage) fits(need int64) bool {
	return u.limit == 0 || u.bytes.Load()+u.fragmentationCharge()+need <= u.limit
}

// SetFragmentation counts unusable heap memory against the total limit, so that the store evicts
// values to make up for it. It has no effect unless every value can be evicted.
func (s *Store) SetFragmentation(bytes int64) {
	if s.limits.Eviction == EvictLRU {
		s.total.fragmentation.Store(bytes)
	}
}

// fragmentationCharge never exceeds the size of the values. It thus takes at most half of their
// room, and none from sessions and locks.
func (u *usage) fragmentationCharge() int64 {
	return min(u.fragmentation.Load(), u.classBytes[Values].Load())
}

// admits reports whether sessions that are not established may use need more bytes.
func (u *usage) admits(need int64) bool {
	return u.excessOnDisk() == 0 && (u.limit == 0 || u.nonValueBytes()+need <= command.AdmissionLimit(u.limit))
}

// SetDiskBudget states how much data the disk can hold. Provisional sessions are evicted to fit in
// what the other entries leave of it, but may always use an eighth.
func (s *Store) SetDiskBudget(bytes int64) { s.total.diskBudget.Store(bytes) }

// excessOnDisk returns by how much provisional sessions exceed their share of the disk budget. An
// entry's memory usage is an upper bound on its size on disk.
func (u *usage) excessOnDisk() int64 {
	budget := u.diskBudget.Load()
	if budget == 0 {
		return 0
	}
	return max(0, min(u.entryBytes()-budget, u.classBytes[ProvisionalSessions].Load()-budget/8))
}

func (u *usage) entryBytes() int64 { return u.bytes.Load() - u.reserved.Load() }

func (u *usage) nonValueBytes() int64 { return u.bytes.Load() - u.classBytes[Values].Load() }

// protectedBytes returns the memory that is never evicted.
func (u *usage) protectedBytes() int64 {
	return u.nonValueBytes() - u.classBytes[ProvisionalSessions].Load()
}

// provisionalSurplus returns by how much provisional sessions exceed their reserve, a quarter of
// the limit. Without a reserve, a full cache would evict each new session before its second request.
func (u *usage) provisionalSurplus() int64 {
	return max(0, u.classBytes[ProvisionalSessions].Load()-u.limit/4)
}

// Reserve counts memory outside the store against the tenant's and the total limit, evicting values
// to make room. It reports false if they cannot be evicted, or if no room would remain for new
// sessions. now is in Unix milliseconds.
func (s *Store) Reserve(tenant string, bytes, now int64) bool {
	e := s.newEvictor(&command.Header{Keyspace: command.Keyspace{Tenant: tenant}, Now: now})
	for _, sc := range e.scopes() {
		if u := sc.usage; u.limit != 0 && bytes > command.AdmissionLimit(u.limit)-u.nonValueBytes() {
			return false
		}
	}
	if s.recordPerShard { // replicas evict through their logs; see Excess
		if s.limits.Eviction != EvictLRU && (!s.total.fits(bytes) || !e.requester.usage.fits(bytes)) {
			return false
		}
	} else if !e.makeRoom(bytes, keepProvisionalReserve) {
		return false
	}
	s.chargeReserved(tenant, bytes)
	return true
}

// Release reverses Reserve.
func (s *Store) Release(tenant string, bytes int64) { s.chargeReserved(tenant, -bytes) }

func (s *Store) chargeReserved(tenant string, delta int64) {
	for _, u := range []*usage{&s.tenant(tenant).usage, &s.total} {
		u.bytes.Add(delta)
		u.reserved.Add(delta)
	}
}

func (sh *shard) charge(delta int64) {
	sh.bytes += delta
	sh.tenant.usage.bytes.Add(delta)
	sh.store.total.bytes.Add(delta)
}

// chargeLock sets the memory that is charged for a named lock.
func (sh *shard) chargeLock(l *lock, cost int64) {
	sh.charge(cost - l.charged)
	l.charged = cost
}

// chargeValues adds to the memory that the tenant's values use.
func (sh *shard) chargeValues(delta int64) {
	sh.charge(delta)
	sh.chargeClass(Values, delta)
}

// chargeClass attributes memory that is already charged to an evictable class.
func (sh *shard) chargeClass(class Class, delta int64) {
	sh.classBytes[class] += delta
	sh.tenant.usage.classBytes[class].Add(delta)
	sh.store.total.classBytes[class].Add(delta)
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

// reserveDivisor sizes the memory reserve, which lies above each limit.
const reserveDivisor = 16

// fitsSession is like fits, but lets a successor use the reserve. An ID regeneration has already
// destroyed the old session when it creates the new one, so a refusal would be a logout.
func (sh *shard) fitsSession(need int64, isSuccessor bool) bool {
	if sh.fits(need) {
		return true
	}
	return isSuccessor && sh.store.total.fitsReserve(need) && sh.tenant.usage.fitsReserve(need)
}

func (u *usage) fitsReserve(need int64) bool { return u.fits(need - u.limit/reserveDivisor) }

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

// admits reports whether a session that is not established may use need more bytes.
func (sh *shard) admits(need int64) bool {
	return sh.store.total.admits(need) && sh.tenant.usage.admits(need)
}

// notAdmitted returns a rejection that identifies the exceeded admission limit.
func (sh *shard) notAdmitted(need int64) command.Result {
	r := command.RefuseSize(command.Full, need)
	u := &sh.tenant.usage
	if u.admits(need) {
		u = &sh.store.total
	}
	r.Memory = &command.MemoryUsage{
		Bytes: u.nonValueBytes(), Limit: command.AdmissionLimit(u.limit),
		PerTenant: u != &sh.store.total, Admission: true,
	}
	return r
}
