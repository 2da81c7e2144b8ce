package store

import (
	"slices"
	"sync/atomic"
	"unsafe"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// Estimated overhead per entry, in bytes: the struct plus its slots in the index, the deadline heap
// and the eviction order. Each slot includes its part of the spare capacity.
const (
	indexSlot       = 20
	heapSlot        = 20
	listSlot        = 10
	valueSlots      = indexSlot + listSlot // its heap holds plain pointers
	sessionOverhead = sessionSize + indexSlot + heapSlot + listSlot
	lockOverhead    = int64(unsafe.Sizeof(lock{})) + indexSlot + heapSlot
)

// sessionSize is rounded up as in allocSize.
const sessionSize = int64(unsafe.Sizeof(session{})+15) &^ 15

// sessionHolderOverhead is what a session needs in addition while it has a lock holder.
const sessionHolderOverhead = holderSize + indexSlot

// bucketOverhead is the memory usage of an empty bucket in one shard. Its index page and its
// places in the shard's lists take about 64 bytes.
const bucketOverhead = int64(unsafe.Sizeof(bucket{})) + 64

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

const (
	maxSmallAlloc = 32 << 10 // the largest size class; larger allocations take whole pages
	allocPageSize = 8 << 10

	// A larger allocation that has pointers begins with a header.
	maxAllocWithoutHeader = 512
	allocHeaderSize       = 8
)

// sizeClass returns exactly what the allocator provides for n bytes, including any header.
func sizeClass(n int) int64 {
	if n > maxSmallAlloc {
		return int64(n+allocPageSize-1) &^ (allocPageSize - 1)
	}
	return int64(sizeClasses[(n+7)/8])
}

// sizeClasses holds the size class of each multiple of 8 bytes. Growing a slice reveals it.
var sizeClasses = func() (classes [maxSmallAlloc/8 + 1]uint16) {
	class := 0
	for i := range classes {
		if 8*i > class {
			class = cap(slices.Grow([]byte(nil), 8*i))
		}
		classes[i] = uint16(class)
	}
	return classes
}()

// Limits bounds the memory usage of a store. 0 means no limit.
type Limits struct {
	Total    int64            // bytes, across all tenants
	Tenants  map[string]int64 // bytes, by tenant; must not be modified after New
	Eviction Eviction
	// Compression applies to the commands that this store executes. Records carry the compressed
	// bytes, so replicas are identical whatever their own setting is.
	Compression command.Compression
}

// usage is the memory that a tenant or the whole store uses, and its limit.
type usage struct {
	bytes         atomic.Int64                           // all classes, keyspaces and reserved
	classBytes    [command.MemoryClassCount]atomic.Int64 // parts of bytes
	evicted       [command.MemoryClassCount]atomic.Int64 // cumulative number of evictions
	reserved      atomic.Int64                           // the part of bytes that is not in the store; see Reserve
	fragmentation atomic.Int64                           // see SetFragmentation
	limit         int64

	invalidationBytes       atomic.Int64 // the part of reserved that is no near cache
	backgroundFragmentation atomic.Int64 // replaces fragmentation on a replica, and only counts in Excess
	protectedEvictedAt      atomic.Int64 // when a protected session was last evicted, in Unix milliseconds
}

func (u *usage) entryBytes() int64 { return u.bytes.Load() - u.reserved.Load() }

func (u *usage) valueBytes() int64 {
	return u.classBytes[command.EvictableValues].Load() + u.classBytes[command.UnevictableValues].Load()
}

// SetFragmentation counts unusable heap memory against the total limit, so that the store evicts
// entries to make up for it.
func (s *Store) SetFragmentation(bytes int64) {
	if s.recordPerShard {
		// A write would take all of it from this server's own groups, whatever the others hold.
		s.total.backgroundFragmentation.Store(bytes)
	} else {
		s.total.fragmentation.Store(bytes)
	}
}

// Reserve counts memory outside the store against the tenant's and the total limit, evicting entries
// to make room. It reports false if too little would be left for sessions and values. now is in
// Unix milliseconds.
func (s *Store) Reserve(tenant string, bytes, now int64) bool {
	e := execution{Store: s}.newEvictor(&command.Header{Keyspace: command.Keyspace{Tenant: tenant}, Now: now})
	for _, sc := range e.scopes() {
		if !sc.usage.canReserve(bytes) {
			return false
		}
	}
	s.chargeReserved(tenant, bytes)
	if !s.recordPerShard { // replicas evict through their logs; see Excess
		for _, sc := range e.scopes() {
			e.evictUntilFits(sc, noDemand)
		}
	}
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

// charge adds to the memory that the shard uses. Only a keyspace belongs to no class.
func (sh *shard) charge(delta int64) {
	sh.bytes += delta
	sh.store.shardBytes[sh.number].Add(delta)
	sh.tenant.usage.bytes.Add(delta)
	sh.store.total.bytes.Add(delta)
}

// chargeClass adds to the memory that a class of the shard's entries uses.
func (sh *shard) chargeClass(class command.MemoryClass, delta int64) {
	if delta == 0 {
		return
	}
	sh.charge(delta)
	sh.classBytes[class] += delta
	sh.tenant.usage.classBytes[class].Add(delta)
	sh.store.total.classBytes[class].Add(delta)
}

// chargeLock sets the memory that is charged for a named lock.
func (sh *shard) chargeLock(l *lock, cost int64) {
	sh.chargeClass(command.NamedLocks, cost-l.charged)
	l.charged = cost
}

// fits reports whether a write is within the limits. Nothing is reserved, so concurrent commands
// can overshoot a limit by their combined size.
func (sh *shard) fits(d demand) bool {
	return d.bytes <= 0 || sh.isExempt || sh.store.total.fits(d) && sh.tenant.usage.fits(d)
}

func (sh *shard) outOfMemory(d demand) command.Result { return sh.store.outOfMemory(sh.tenant, d) }

// outOfMemory returns a rejection that identifies the exceeded limit.
func (s *Store) outOfMemory(t *tenant, d demand) command.Result {
	u := &t.usage
	if u.fits(d) {
		u = &s.total
	}
	r := command.RefuseSize(command.Full, d.bytes)
	r.Memory = &command.MemoryShortage{
		MemoryUsage: command.MemoryUsage{Bytes: u.bytes.Load(), Limit: u.limit, PerTenant: u != &s.total},
		Class:       d.class,
	}
	return r
}
