package store

import (
	"cmp"
	"iter"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// evictionOrder lists the classes from which entries are evicted while they have a surplus. The
// classes of one step compete by recency of use. A step that begins with values needs a surplus of
// them, so the cache goes down to its share before any returning visitor loses a session.
var evictionOrder = [...][]command.MemoryClass{
	{command.Tombstones},
	{command.EvictableValues, command.ProbationarySessions},
	{command.ProbationarySessions, command.ProtectedSessions, command.LabeledSessions},
}

// evictor evicts entries on behalf of one command. The caller must not hold a shard mutex.
type evictor struct {
	store     *Store
	header    *command.Header
	call      Call
	requester *tenant
	exceeded  *usage // whose limit causes the current eviction

	evicted    int64 // entries
	freedBytes int64
}

func (s execution) newEvictor(c *command.Header) *evictor {
	return &evictor{store: s.Store, header: c, call: s.Call, requester: s.tenant(c.Keyspace.Tenant)}
}

// scope is a memory limit with the tenants that may lose entries to it.
type scope struct {
	usage   *usage
	tenants []*tenant
}

func (s *Store) totalScope() scope { return scope{usage: &s.total, tenants: s.tenants.Load().all} }

func (t *tenant) scope() scope { return scope{usage: &t.usage, tenants: []*tenant{t}} }

func (e *evictor) scopes() [2]scope { return [2]scope{e.requester.scope(), e.store.totalScope()} }

// demandOf returns the memory that a rejected command needs.
func demandOf(c command.Command, rejection *command.Result) demand {
	d := demand{class: rejection.Memory.Class, bytes: rejection.RequiredBytes}
	switch c := c.(type) {
	case *command.SessionCommit:
		d.replacedBytes = max(0, int64(len(c.Value))-d.bytes)
	case *command.SessionImport:
		d.isImport = true
	}
	return d
}

// runOnCredit runs a rejected command again if only other leaders can evict for it, which they will
// do afterwards. It may exceed the limit by its own size and the headroom. In any other case,
// runOnCredit returns the rejection.
func (s execution) runOnCredit(c command.Command, d demand, rejection command.Result) command.Result {
	if s.canEvict == nil || d.isImport || !s.newEvictor(c.Head()).canMakeRoom(d) {
		return rejection
	}
	tenant := c.Head().Keyspace.Tenant
	credit := d.bytes + rejection.Memory.Limit/headroomDivisor
	s.chargeReserved(tenant, -credit)
	defer s.chargeReserved(tenant, credit)
	return s.runAndMerge(c)
}

// canMakeRoom reports whether evicting the surplus of all shards would make room for d.
func (e *evictor) canMakeRoom(d demand) bool {
	return e.requester.usage.canFitByEvicting(d) && e.store.total.canFitByEvicting(d)
}

// makeRoom evicts until d fits. It evicts nothing for a write that will be refused anyway.
func (e *evictor) makeRoom(d demand) bool {
	if !e.canMakeRoom(d) {
		return false
	}
	for _, sc := range e.scopes() {
		if !e.evictUntilFits(sc, d) {
			return false
		}
	}
	return true
}

func (e *evictor) evictUntilFits(sc scope, d demand) bool {
	for !sc.usage.fits(d) {
		hasEvicted := e.evictOne(sc, sc.usage.surplus(sc.usage.budget(d), d))
		if !hasEvicted && d.isSmall(sc.usage.limit) {
			// A few slow requests can lock the whole surplus. That must not block logins.
			hasEvicted = e.evictOne(sc, surplus{command.EvictableValues: d.bytes})
		}
		if !hasEvicted {
			return sc.usage.fits(d) // a concurrent command may have made room
		}
		if e.evicted%yieldInterval == 0 && !e.call.yield() {
			return false
		}
	}
	return true
}

// evictOne evicts the next entry of the surplus, and reports whether there was one.
func (e *evictor) evictOne(sc scope, surplus surplus) bool {
	e.exceeded = sc.usage
	for _, step := range evictionOrder {
		if step[0] == command.EvictableValues && surplus[command.EvictableValues] == 0 {
			continue
		}
		var buffer [command.MemoryClassCount]command.MemoryClass
		classes := buffer[:0]
		for _, class := range step {
			if surplus[class] > 0 {
				classes = append(classes, class)
			}
		}
		if len(classes) == 0 {
			continue
		}
		// The largest tenant nearly always has a victim, and sorting hundreds costs more than evicting.
		if len(sc.tenants) > 1 && e.evictFromTenant(findLargest(sc.tenants, classes), classes) {
			return true
		}
		for _, t := range largestFirst(sc.tenants, classes) {
			if e.evictFromTenant(t, classes) {
				return true
			}
		}
	}
	return false
}

// largestFirst orders tenants by their memory in the classes, which protects small tenants under a
// shared limit. Ties are broken by name for determinism.
func largestFirst(tenants []*tenant, classes []command.MemoryClass) []*tenant {
	if len(tenants) == 1 {
		return tenants
	}
	sizes := make(map[*tenant]int64, len(tenants))
	for _, t := range tenants {
		sizes[t] = t.usage.bytesOf(classes)
	}
	return slices.SortedFunc(slices.Values(tenants), func(a, b *tenant) int {
		return cmp.Or(cmp.Compare(sizes[b], sizes[a]), strings.Compare(a.name, b.name))
	})
}

// findLargest returns the first tenant of largestFirst.
func findLargest(tenants []*tenant, classes []command.MemoryClass) *tenant {
	largest, largestBytes := tenants[0], int64(-1)
	for _, t := range tenants {
		bytes := t.usage.bytesOf(classes)
		if bytes > largestBytes || (bytes == largestBytes && t.name < largest.name) {
			largest, largestBytes = t, bytes
		}
	}
	return largest
}

func (u *usage) bytesOf(classes []command.MemoryClass) (bytes int64) {
	for _, class := range classes {
		bytes += u.classBytes[class].Load()
	}
	return bytes
}

// evictFromTenant evicts the tenant's least recently used entry of the classes, and reports whether
// there was one.
func (e *evictor) evictFromTenant(t *tenant, classes []command.MemoryClass) bool {
	if classes[0] != command.EvictableValues {
		return e.evictSession(t, classes)
	}
	sessionClasses := classes[1:]
	oldestSession := e.findOldestSession(t, sessionClasses, nil)
	exposed := t.exposedTiers()
	return e.evictValue(t, exposed, oldestSession.usedUntil) ||
		e.evictSession(t, sessionClasses) ||
		e.evictValue(t, exposed, math.MaxInt64) || // the older sessions are locked
		e.evictValue(t, tierSet{expiringLastTier: true}, math.MaxInt64) || // the other values belong to other leaders
		e.evictValue(t, tierSet{lastTier: true}, math.MaxInt64)
}

func (e *evictor) recordEviction(t *tenant, class command.MemoryClass, bytes int64) {
	e.evicted++
	e.freedBytes += bytes
	t.usage.evicted[class].Add(1)
	e.store.total.evicted[class].Add(1)
	if class == command.ProtectedSessions {
		t.usage.protectedEvictedAt.Store(e.header.Now)
		e.exceeded.protectedEvictedAt.Store(e.header.Now)
	}
}

// evictionWarningPeriod is how long after its last victim an eviction is reported as ongoing.
const evictionWarningPeriod = time.Minute

func (u *usage) isEvictingProtected(now int64) bool {
	evictedAt := u.protectedEvictedAt.Load()
	return evictedAt != 0 && now-evictedAt < evictionWarningPeriod.Milliseconds()
}

// CountEvictions returns how many entries of a class this store has evicted from a tenant.
func (s *Store) CountEvictions(tenant string, class command.MemoryClass) int64 {
	t := s.tenants.Load().find(tenant)
	if t == nil {
		return 0
	}
	return t.usage.evicted[class].Load()
}

// EvictionFilter reports whether a request may evict from a shard, given its Call.AdmittedAt.
// It is called hundreds of times for each victim, and must not block.
type EvictionFilter func(shard int, admittedAt int64) bool

func (e *evictor) mayEvict(shard int) bool {
	return e.store.canEvict == nil || e.store.canEvict(shard, e.call.AdmittedAt)
}

// Excess is an amount of memory to evict in the background.
type Excess struct {
	Tenant string `cbor:"1,keyasint,omitempty"` // whose limit is exceeded; empty for the total limit
	Bytes  int64  `cbor:"2,keyasint,omitempty"`
	// RetainPerShard is the average memory per shard that must remain in use. Without it, requests
	// that were delayed or sent by several replicas would add up.
	RetainPerShard int64 `cbor:"4,keyasint,omitempty"`
	// FragmentationPerShard is the part of the excess, per shard, that makes up for fragmentation. It
	// is charged to the cache, and does not shrink the shares of the sessions.
	FragmentationPerShard int64 `cbor:"5,keyasint,omitempty"`
}

// headroomDivisor sizes the part of each limit that background eviction keeps free.
const headroomDivisor = 32

// Excess yields what has to be evicted to restore the headroom of each limit. heldShards is
// the number of shards that the store holds, and must be positive.
func (s *Store) Excess(heldShards int64) iter.Seq[Excess] {
	return func(yield func(Excess) bool) {
		yieldExcess := func(tenant string, u *usage) bool {
			b := u.budget(noDemand)
			fragmentation := min(u.backgroundFragmentation.Load(), b.evictable)
			bytes := b.deficit() + fragmentation + u.limit/headroomDivisor
			if u.limit == 0 || bytes <= 0 {
				return true
			}
			return yield(Excess{
				Tenant: tenant, Bytes: bytes,
				RetainPerShard: (u.entryBytes() - bytes) / heldShards, FragmentationPerShard: fragmentation / heldShards,
			})
		}
		for _, t := range s.tenants.Load().all {
			if !yieldExcess(t.name, &t.usage) {
				return
			}
		}
		yieldExcess("", &s.total)
	}
}

// Evict frees up to excess.Bytes in the order in which writes evict, but at most 256 entries per
// call. heldShards is as in Excess, and now and call are those that a write would have.
func (s *Store) Evict(excess Excess, heldShards int64, now int64, call Call) {
	sc := s.totalScope()
	if excess.Tenant != "" {
		t := s.tenants.Load().find(excess.Tenant)
		if t == nil {
			return
		}
		sc = t.scope()
	}
	e := &evictor{store: s, header: &command.Header{Now: now}, call: call}
	excessBytes := e.measureOwnExcess(sc, excess.RetainPerShard, heldShards)
	for e.evicted < yieldInterval && e.freedBytes < min(excess.Bytes, excessBytes) {
		// The shares are those of the server that is short of memory.
		newSessions := demand{class: command.ProbationarySessions}
		b := sc.usage.budget(newSessions)
		fragmentation := heldShards * excess.FragmentationPerShard
		b.capacity = heldShards*excess.RetainPerShard + fragmentation
		b.evictable += min(fragmentation, b.evictable)
		if !e.evictOne(sc, sc.usage.surplus(b, newSessions)) {
			return
		}
	}
}

// measureOwnExcess returns by how much the shards from which the store may evict exceed what they
// must retain.
//
// What they hold beyond twice that amount counts toward the shards of all leaders equally, if that
// lowers the result. One large entry would otherwise make its leader evict what is in use, while the
// others keep what is not. It never raises the result, because the large entry may be the unused one.
func (e *evictor) measureOwnExcess(sc scope, retainPerShard, heldShards int64) int64 {
	var ownBytes, ownShards, ownOverflow, totalOverflow int64
	for shard := range command.Shards {
		bytes := e.store.measureShard(sc, shard)
		overflow := max(0, bytes-2*retainPerShard)
		totalOverflow += overflow
		if e.mayEvict(shard) {
			ownBytes += bytes
			ownOverflow += overflow
			ownShards++
		}
	}
	relief := max(0, ownOverflow-totalOverflow*ownShards/heldShards)
	return ownBytes - relief - ownShards*retainPerShard
}

// measureShard returns the memory that the scope uses in a shard.
func (s *Store) measureShard(sc scope, shard int) int64 {
	if sc.usage == &s.total {
		return s.ShardSize(shard)
	}
	sh := &sc.tenants[0].shards[shard]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return sh.bytes
}
