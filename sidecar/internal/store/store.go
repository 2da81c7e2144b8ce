package store

import (
	"sync"
	"sync/atomic"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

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
	name     command.Keyspace
	sessions map[string]*session
	locks    map[string]*lock
	labels   map[string]*label // of sessions; nil while there are none
}

// space returns the command's space, or nil if it has no sessions or locks.
func (sh *shard) space(c *command.Header) *space { return sh.spaces[c.Keyspace.Bucket] }

// makeSpace returns the command's space. It makes a missing one.
func (sh *shard) makeSpace(c *command.Header) *space {
	sp := sh.spaces[c.Keyspace.Bucket]
	if sp == nil {
		if sh.spaces == nil {
			sh.spaces = make(map[string]*space)
		}
		sp = &space{name: c.Keyspace, sessions: make(map[string]*session), locks: make(map[string]*lock)}
		sh.spaces[c.Keyspace.Bucket] = sp
		sh.charge(bucketCost(c.Keyspace.Bucket))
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

// Size returns the estimated memory of all entries in bytes.
func (s *Store) Size() int64 { return s.total.bytes.Load() }
