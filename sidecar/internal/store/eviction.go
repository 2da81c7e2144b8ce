package store

import (
	"container/heap"
	"iter"
	"math"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/session/phpsession"
)

// Eviction is the policy for evicting values when a memory limit is reached. Provisional sessions
// are evicted under every policy.
type Eviction uint8

// Eviction policies.
const (
	EvictLRU         Eviction = iota // approximate LRU, by sampling
	EvictVolatileTTL                 // shortest TTL first; values without a TTL are exempt
	EvictNone                        // reject writes instead
)

// Class is a class of entries that can be evicted.
type Class uint8

const (
	// Values are all cache values.
	Values Class = iota
	// ProvisionalSessions are the unlocked sessions that are not established, that is, that only
	// one request has used. See docs/decisions/memory.md.
	ProvisionalSessions

	classCount
)

// evictor evicts entries on behalf of one command. The caller must not hold a shard mutex.
type evictor struct {
	store     *Store
	header    *command.Header
	requester *tenant
	nextShard int // values are evicted round-robin
	evicted   int
}

func (s *Store) newEvictor(c *command.Header) *evictor {
	return &evictor{store: s, header: c, requester: s.tenant(c.Keyspace.Tenant), nextShard: command.ShardOfKey(c.Key)}
}

// scope is a memory limit with the tenants that may lose entries to it.
type scope struct {
	usage   *usage
	tenants []*tenant
}

func (e *evictor) scopes() [2]scope {
	return [2]scope{
		{&e.requester.usage, []*tenant{e.requester}},
		{&e.store.total, e.store.tenants.Load().all},
	}
}

// evictFor frees the memory that a rejected command needs and reports whether it succeeded.
func (s *Store) evictFor(c command.Command, rejection *command.Result) bool {
	e := s.newEvictor(c.Head())
	if rejection.Memory.Admission {
		return e.makeRoomForAdmission(rejection.RequiredBytes)
	}
	switch c.(type) {
	case *command.SessionOpen, *command.SessionCommit, *command.SessionImport, *command.LockAcquire:
		return e.makeRoom(rejection.RequiredBytes, keepNoReserve)
	}
	return e.makeRoom(rejection.RequiredBytes, keepProvisionalReserve)
}

// makeRoomForAdmission evicts provisional sessions until need bytes of new ones are admitted.
func (e *evictor) makeRoomForAdmission(need int64) bool {
	for _, sc := range e.scopes() {
		if sc.usage.limit != 0 && sc.usage.protectedBytes()+need > command.AdmissionLimit(sc.usage.limit) {
			return false // the write will be refused anyway, so evict nothing
		}
	}
	for _, sc := range e.scopes() {
		for !sc.usage.admits(need) {
			if !e.evictFrom(sc, ProvisionalSessions) {
				return sc.usage.admits(need)
			}
		}
	}
	return true
}

// reservePolicy determines whether a write may evict the provisional sessions within their reserve
// once no value is left to evict.
type reservePolicy uint8

const (
	keepProvisionalReserve reservePolicy = iota
	keepNoReserve
)

// makeRoom evicts until need bytes are available: first the provisional sessions that exceed their
// reserve, then values.
func (e *evictor) makeRoom(need int64, policy reservePolicy) bool {
	for _, sc := range e.scopes() {
		if !sc.usage.fits(need - e.evictableBytes(sc.usage, policy)) {
			return false // the write will be refused anyway, so evict nothing
		}
	}
	for _, sc := range e.scopes() {
		for !sc.usage.fits(need) {
			switch {
			case sc.usage.provisionalSurplus() > 0 && e.evictFrom(sc, ProvisionalSessions):
			case e.evictFrom(sc, Values):
			case policy == keepNoReserve && e.evictFrom(sc, ProvisionalSessions):
			default:
				return sc.usage.fits(need)
			}
		}
	}
	return true
}

// evictableBytes returns an upper bound on the memory that makeRoom can free.
func (e *evictor) evictableBytes(u *usage, policy reservePolicy) int64 {
	bytes := u.provisionalSurplus()
	if policy == keepNoReserve {
		bytes = u.classBytes[ProvisionalSessions].Load()
	}
	if e.store.limits.Eviction != EvictNone {
		bytes += u.classBytes[Values].Load() + u.fragmentationCharge()
	}
	return bytes
}

// evictFrom evicts one entry, preferably of the tenant that has the most memory in the class. That
// protects small tenants under a shared limit. It returns false if there is nothing to evict or the
// command is canceled.
func (e *evictor) evictFrom(sc scope, class Class) bool {
	e.evicted++
	if e.evicted%yieldInterval == 0 && !yieldCommand(e.header) {
		return false
	}
	largest := largestTenant(sc.tenants, class)
	if e.evictFromTenant(largest, class) {
		return true
	}
	for _, t := range sc.tenants {
		if t != largest && e.evictFromTenant(t, class) {
			return true
		}
	}
	return false
}

func (e *evictor) evictFromTenant(t *tenant, class Class) bool {
	if t.usage.classBytes[class].Load() == 0 {
		return false
	}
	for range command.Shards {
		sh := &t.shards[e.nextShard%command.Shards]
		if class == Values {
			e.nextShard++
		} else if sh = e.store.shardWithFirstProvisional(t); sh == nil {
			return false
		}
		if sh.evict(class, 0, e.header.Now) > 0 {
			return true
		}
	}
	return false
}

// largestTenant returns the tenant with the most memory in a class. Ties are broken by name for
// determinism.
func largestTenant(tenants []*tenant, class Class) (largest *tenant) {
	maxBytes := int64(-1)
	for _, t := range tenants {
		if n := t.usage.classBytes[class].Load(); n > maxBytes || n == maxBytes && t.name < largest.name {
			maxBytes = n
			largest = t
		}
	}
	return largest
}

// shardWithFirstProvisional returns the shard that holds the tenant's next provisional session to
// evict, or nil if there is none.
func (s *Store) shardWithFirstProvisional(t *tenant) (first *shard) {
	lowest := uint64(math.MaxUint64)
	for i := range t.firstProvisional {
		if rank := t.firstProvisional[i].Load(); rank != 0 && rank < lowest && s.mayEvict(i) {
			lowest = rank
			first = &t.shards[i]
		}
	}
	return first
}

func (s *Store) mayEvict(shard int) bool { return s.canEvict == nil || s.canEvict(shard) }

// Excess is an amount of memory to evict in the background.
type Excess struct {
	Tenant string `cbor:"1,keyasint,omitempty"`
	Bytes  int64  `cbor:"2,keyasint,omitempty"`
	Class  Class  `cbor:"3,keyasint,omitempty"`
	// RetainBytes is the memory of the class that must remain. Without it, requests that were
	// delayed or sent by several replicas would add up and evict sessions that were just created.
	RetainBytes int64 `cbor:"4,keyasint,omitempty"`
}

// Excess yields what has to be evicted to restore a headroom of 1/32 of each limit.
func (s *Store) Excess() iter.Seq[Excess] {
	return func(yield func(Excess) bool) {
		tenants := s.tenants.Load().all
		for class := range classCount {
			largest := largestTenant(tenants, class)
			for _, t := range tenants {
				bytes := s.excessBytes(&t.usage, class)
				if t == largest {
					bytes = max(bytes, s.excessBytes(&s.total, class))
				}
				excess := Excess{Tenant: t.name, Bytes: bytes, Class: class}
				if class == ProvisionalSessions {
					excess.RetainBytes = max(0, t.usage.classBytes[class].Load()-bytes)
				}
				if bytes > 0 && !yield(excess) {
					return
				}
			}
		}
	}
}

func (s *Store) excessBytes(u *usage, class Class) int64 {
	if onDisk := u.excessOnDisk(); onDisk > 0 && class == ProvisionalSessions {
		return onDisk
	}
	if u.limit == 0 {
		return 0
	}
	headroom := u.limit / 32
	overLimit := u.bytes.Load() + u.fragmentationCharge() + headroom - u.limit
	overAdmission := u.nonValueBytes() + headroom - command.AdmissionLimit(u.limit)
	// Sessions are evicted for the admission limit only down to the headroom. Otherwise none would
	// survive until its second request once established sessions approach that limit.
	sessions := max(0,
		min(overLimit, u.provisionalSurplus()),
		min(overAdmission, u.classBytes[ProvisionalSessions].Load()-headroom))
	switch {
	case class == ProvisionalSessions:
		return sessions
	case s.limits.Eviction == EvictNone:
		return 0
	}
	return min(u.classBytes[Values].Load(), overLimit-sessions)
}

// Evict frees up to excess.Bytes from one shard, evicting at most 256 entries per call. now is in
// Unix milliseconds.
func (s *Store) Evict(excess Excess, shard int, now int64) {
	t := s.tenants.Load().byName[excess.Tenant]
	if t == nil {
		return
	}
	for n := 0; n < yieldInterval && excess.Bytes > 0; n++ {
		freed := t.shards[shard].evict(excess.Class, excess.RetainBytes, now)
		if freed == 0 {
			return
		}
		excess.Bytes -= freed
	}
}

// evict removes one entry if its class takes more than retainBytes, and returns the bytes freed.
func (sh *shard) evict(class Class, retainBytes, now int64) (freed int64) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	switch {
	case class >= classCount, sh.classBytes[class] <= retainBytes, !sh.store.mayEvict(sh.number):
	case class == Values:
		freed = sh.evictValue(now)
	case class == ProvisionalSessions:
		freed = sh.evictProvisionalSession()
	}
	if freed > 0 {
		sh.tenant.usage.evicted[class].Add(1)
		sh.store.total.evicted[class].Add(1)
	}
	return freed
}

func (sh *shard) evictValue(now int64) (freed int64) {
	var victim *value
	switch sh.store.limits.Eviction {
	case EvictLRU:
		victim = sh.sampleLRU()
	case EvictVolatileTTL:
		victim = sh.nextToExpire()
	}
	if victim == nil {
		return 0
	}
	freed = victim.cost
	sh.deleteValue(victim, now)
	return freed
}

// evictProvisionalSession removes an entry as expiry does, so late writes to it are fenced off.
func (sh *shard) evictProvisionalSession() (freed int64) {
	if len(sh.provisional) == 0 {
		return 0
	}
	victim := sh.provisional[0]
	freed = int64(victim.cost)
	sh.emitRecord(victim.removalRecord())
	victim.drop(sh)
	return freed
}

func (sess *session) isProvisional() bool { return !sess.established && sess.holder == nil }

// evictionRank orders provisional sessions: tombstones and empty sessions first, and within each
// kind the least recently written. It is never 0.
func (sess *session) evictionRank() uint64 {
	rank := max(1, sess.dataRevision, sess.destroyRevision)
	if !phpsession.IsEmpty(sess.data) {
		rank |= 1 << 63 // revisions have 63 bits
	}
	return rank
}

// provisionalHeap is a min-heap of a shard's provisional sessions, by evictionRank.
type provisionalHeap []*session

func (h provisionalHeap) Len() int           { return len(h) }
func (h provisionalHeap) Less(i, j int) bool { return h[i].evictionRank() < h[j].evictionRank() }

func (h provisionalHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].provisionalIndex, h[j].provisionalIndex = uint32(i+1), uint32(j+1)
}

func (h *provisionalHeap) Push(element any) {
	sess := element.(*session)
	*h = append(*h, sess)
	sess.provisionalIndex = uint32(len(*h))
}

func (h *provisionalHeap) Pop() any {
	last := len(*h) - 1
	sess := (*h)[last]
	(*h)[last] = nil
	*h = shrinkSlice((*h)[:last])
	sess.provisionalIndex = 0
	return sess
}

// chargeSession sets the memory that is charged for a session, and updates its position among the
// provisional sessions. A cost of 0 means that the entry is being dropped.
func (sh *shard) chargeSession(sess *session, cost int64) {
	wasProvisional := sess.provisionalIndex != 0
	isProvisional := cost != 0 && sess.isProvisional()
	previous := int64(sess.cost)
	sh.charge(cost - previous)
	sess.cost = uint32(cost)
	switch {
	case wasProvisional && isProvisional:
		heap.Fix(&sh.provisional, int(sess.provisionalIndex-1))
		sh.chargeClass(ProvisionalSessions, cost-previous)
	case wasProvisional:
		heap.Remove(&sh.provisional, int(sess.provisionalIndex-1))
		sh.chargeClass(ProvisionalSessions, -previous)
	case isProvisional:
		heap.Push(&sh.provisional, sess)
		sh.chargeClass(ProvisionalSessions, cost)
	default:
		return
	}
	var first uint64
	if len(sh.provisional) > 0 {
		first = sh.provisional[0].evictionRank()
	}
	sh.tenant.firstProvisional[sh.number].Store(first)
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
