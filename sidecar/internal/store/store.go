package store

import (
	"sync"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
)

// Shards is the number of shards of each tenant.
const Shards = 256

// Store is the state. It is safe for concurrent use. Use [New] to make one; the zero value is not
// ready.
type Store struct {
	limits  Limits
	total   usage
	tenants atomic.Pointer[tenants]
	making  sync.Mutex                     // held while a tenant is added
	sink    func(shard int, record []byte) // gets records of changes; nil: they are not wanted
	apart   bool                           // a change of several shards gives one record for each
	evicts  func(shard int) bool           // the shards that may evict values; nil: all
}

// New returns an empty store.
func New(limits Limits) *Store {
	s := &Store{limits: limits, total: usage{limit: limits.Total}}
	s.tenants.Store(&tenants{byName: make(map[string]*tenant)})
	return s
}

// shard is a part of a tenant's keys, with their values, sessions and locks.
type shard struct {
	store  *Store
	tenant *tenant
	number int

	mu       sync.Mutex // guards all that follows
	buckets  map[string]*bucket
	list     []*bucket // the same buckets, to take samples from
	expiring deadlines // buckets, by the first expiry of their values
	spaces   map[string]*space
	due      deadlines             // sessions and locks, by the time at which they can be dropped
	held     map[*session]struct{} // sessions with a hold, even if its lease is over

	values     int // number of values
	records    int // number of sessions that have data
	locks      int // number of named locks
	valueBytes int64
	bytes      int64 // estimated memory of everything in the shard

	stamp uint64 // the last one issued

	// forgotten is the highest fence of a dropped session entry. If an id has no entry, a write
	// with a lock is refused unless its fence is higher: the store no longer knows whether another
	// client got the lock since.
	forgotten uint64

	// removed holds, per slot of the key's hash, the stamp of the last removal of a value. It is
	// the version of missing keys.
	removed [slots]uint64

	watches watchTable

	random uint64 // state of pick

	step    *[]byte // collects the records of a step on several keys; nil: records go to the sink
	changed bool    // a record was made since this was set to false

	_ [64]byte // keeps neighbouring shards out of one cache line
}

// space holds the sessions and locks of one Space in one shard.
type space struct {
	name     Space
	sessions map[string]*session
	locks    map[string]*lock
	labels   map[string]*label // of sessions; nil while there are none
}

// space returns the command's space, or nil if it has no sessions or locks.
func (sh *shard) space(c *Command) *space { return sh.spaces[c.Space.Bucket] }

// makeSpace returns the command's space. It makes a missing one.
func (sh *shard) makeSpace(c *Command) *space {
	sp := sh.spaces[c.Space.Bucket]
	if sp == nil {
		if sh.spaces == nil {
			sh.spaces = make(map[string]*space)
		}
		sp = &space{name: c.Space, sessions: make(map[string]*session), locks: make(map[string]*lock)}
		sh.spaces[c.Space.Bucket] = sp
		sh.charge(bucketCost(c.Space.Bucket))
	}
	return sp
}

// tidy drops an empty space, so that unused bucket names take no memory.
func (sh *shard) tidy(sp *space) {
	if len(sp.sessions)+len(sp.locks) == 0 {
		delete(sh.spaces, sp.name.Bucket)
		sh.charge(-bucketCost(sp.name.Bucket))
	}
}

// stampBits is how far the time is shifted in a stamp. It allows 65,536 stamps a millisecond before
// the stamps run ahead of the time. 63 bits last until the year 6429.
const stampBits = 16

// latest returns the highest stamp that the shard can have issued at now.
func (sh *shard) latest(now int64) uint64 { return max(sh.stamp, uint64(now)<<stampBits) }

func (sh *shard) next(now int64) uint64 {
	sh.stamp = max(sh.stamp+1, uint64(now)<<stampBits)
	return sh.stamp
}

// handler runs a command on one key. It has one function, which gets the entry of the key.
type handler struct {
	session func(*shard, *session, *Command) Result
	lock    func(*shard, *lock, *Command) Result // gets only a lock that is held
	value   func(*shard, *value, *Command) Result
	of      valueType // other values are refused with WrongType
	missing bool      // the function also runs without an entry; else the result is then empty
}

type valueType uint8

const (
	anyValue valueType = iota
	aString
	aHash
)

var handlers = [opSingleKeys]handler{
	OpSessionOpen:    {session: (*shard).openSession, missing: true},
	OpSessionCommit:  {session: (*shard).commitSession, missing: true},
	OpSessionRelease: {session: (*shard).releaseSession},
	OpSessionLapse:   {session: (*shard).lapseSession},
	OpSessionRenew:   {session: (*shard).renewSession, missing: true},
	OpSessionDestroy: {session: (*shard).destroySession},
	OpSessionReplace: {session: (*shard).replaceSession, missing: true},
	OpSessionExists:  {session: (*shard).sessionExists},
	OpSessionForce:   {session: (*shard).lapseSession},
	OpLockAcquire:    {lock: (*shard).acquireLock, missing: true},
	OpLockRenew:      {lock: (*shard).renewLock, missing: true},
	OpLockRelease:    {lock: (*shard).releaseLock},
	OpLockInfo:       {lock: (*shard).lockInfo},
	OpLockForce:      {lock: (*shard).forceLock},
	OpGet:            {value: (*shard).get, of: aString},
	OpStrlen:         {value: (*shard).strlen, of: aString},
	OpSet:            {value: (*shard).set, missing: true},
	OpDel:            {value: (*shard).del},
	OpGetDel:         {value: (*shard).getDel, of: aString},
	OpExpire:         {value: (*shard).expire},
	OpTTL:            {value: (*shard).ttl},
	OpIncr:           {value: (*shard).incr, of: aString, missing: true},
	OpIncrFloat:      {value: (*shard).incrFloat, of: aString, missing: true},
	OpAppend:         {value: (*shard).append, of: aString, missing: true},
	OpVersion:        {value: (*shard).version, of: aString, missing: true},
	OpHashSet:        {value: (*shard).hashSet, of: aHash, missing: true},
	OpHashGet:        {value: (*shard).hashGet, of: aHash, missing: true},
	OpHashDel:        {value: (*shard).hashDel, of: aHash},
	OpHashAll:        {value: (*shard).hashAll, of: aHash},
	OpHashLen:        {value: (*shard).hashLen, of: aHash},
	OpHashIncr:       {value: (*shard).hashIncr, of: aHash, missing: true},
	OpWatch:          {value: (*shard).watchValue, missing: true},
	OpCheckWatch:     {value: (*shard).checkWatch, missing: true},
}

// run runs a command on one key. The caller holds the shard.
func (sh *shard) run(c *Command) Result {
	h := &handlers[c.Op]
	switch {
	case h.value != nil:
		v := sh.lookup(c)
		if v != nil && h.of != anyValue && (v.hash != nil) != (h.of == aHash) {
			return refused(WrongType)
		}
		if v != nil || h.missing {
			return h.value(sh, v, c)
		}
	case h.session != nil:
		if x := sh.session(c); x != nil || h.missing {
			return h.session(sh, x, c)
		}
	default:
		if l := sh.lock(c); l != nil || h.missing {
			return h.lock(sh, l, c)
		}
	}
	return Result{}
}

// Apply runs one command and returns its result. It compresses a value before it locks the shard,
// and uncompresses a result after it has unlocked the shard. Only commands that need an old value
// to decide uncompress it in between: comparisons and sums.
func (s *Store) Apply(c *Command) (r Result) {
	s.prepare(c)
	// A command that is refused with Full changed nothing, so it can run again after values were
	// evicted. Other commands may take the free memory first, so there are several tries.
	for tries := 0; ; tries++ {
		r = s.run(c)
		if r.Session.Outcome == CommitNeedsBase {
			r = s.mergeAndCommit(c, r)
		}
		if r.Reason != Full || tries == 3 || !s.evictFor(c, r.N) {
			break
		}
	}
	if r.Status == Refused && c.Op == OpSessionCommit && c.Release {
		release := *c
		release.Op = OpSessionRelease
		released := s.run(&release)
		r.Released, r.Changed = released.Done, released.Changed
	}
	r.Now = c.Now
	r.settle(c)
	for i := range r.Batch {
		r.Batch[i].settle(c)
	}
	return r
}

// prepare compresses the values of a command. It also makes room for a batch, because a batch can't
// run twice.
func (s *Store) prepare(c *Command) {
	if c.Op == OpSet {
		c.packed = pack(c.Value)
	}
	if c.Op != OpBatch || len(c.Batch) == 0 {
		return
	}
	var need int64
	for i := range c.Batch {
		b := &c.Batch[i]
		s.prepare(b)
		need += b.grows()
	}
	c.Key = c.Batch[0].Key
	if !s.total.fits(need) || !s.tenant(c.Space.Tenant).usage.fits(need) {
		s.evictFor(c, need)
	}
}

// grows estimates the memory that a command of a batch needs.
func (c *Command) grows() int64 {
	switch c.Op {
	case OpSet, OpAppend, OpIncr, OpIncrFloat:
		return valueCost(len(c.Key)) + int64(len(c.Value))
	case OpHashSet, OpHashIncr:
		need := valueCost(len(c.Key)) + hashCost(0)
		for _, p := range c.Pairs {
			need += needOf(len(p), 0)
		}
		return need
	}
	return 0
}

func (s *Store) run(c *Command) (r Result) {
	if c.Op < opSingleKeys {
		sh := s.shard(c)
		sh.mu.Lock()
		defer sh.mu.Unlock()
		c.refreshTime(sh.number)
		sh.changed = false
		r = sh.run(c)
		r.Changed = sh.changed
		return r
	}
	return s.runMultiKey(c)
}

// runMultiKey is separate from run to keep the stack of every connection small.
func (s *Store) runMultiKey(c *Command) Result {
	switch c.Op {
	case OpBatch:
		return s.batch(c)
	case OpRename:
		return s.rename(c)
	case OpFlush, OpFlushTenant:
		return s.flush(c)
	case OpSweep:
		return s.sweep(c)
	case OpScan:
		return s.scan(c)
	case OpRandomKey:
		return s.randomKey(c)
	case OpListLocks, OpListHeld:
		return s.listLocks(c)
	case OpListOldest:
		return s.listOldest(c)
	case OpListSession:
		return s.listSessions(c)
	case OpEndSessions:
		return s.endSessions(c)
	case OpUnlockSession:
		return s.unlockSession(c)
	case OpSize:
		return s.size(c)
	case OpListSpaces:
		return s.listSpaces(c)
	case OpStats:
		return s.stats(c)
	}
	panic("store: unknown command")
}

// positionShift turns a position into the index of its shard.
const positionShift = 63 - 8

// position returns the position of a key in the order of scans: 63 bits of its hash. The highest
// eight bits are the shard.
func position(key []byte) uint64 { return xxhash.Sum64(key) >> 1 }

func shardOf(key []byte) uint64 { return position(key) >> positionShift }

// Size returns the estimated memory of all entries in bytes.
func (s *Store) Size() int64 { return s.total.bytes.Load() }
