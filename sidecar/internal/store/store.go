package store

import (
	"sync"
	"sync/atomic"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store/container"
)

// Store holds the values, sessions and locks of all tenants. It is safe for concurrent use and must
// be created with [New].
type Store struct {
	limits          Limits
	total           usage
	tenants         atomic.Pointer[tenantSet]
	tenantsMu       sync.Mutex                     // serializes tenant creation
	sink            func(shard int, record []byte) // receives change records; may be nil
	notifyKeyChange func([]byte, Importance)       // may be nil
	observeEnding   func(command.Ending, int64)    // may be nil
	recordPerShard  bool                           // never emit a record that spans shards
	canEvict        EvictionFilter                 // nil allows eviction from every shard
	cacheTracker    CacheTracker                   // may be nil
	maxWriteBytes   int                            // see LimitWrites; 0 means no limit
	encrypted       bool                           // see MarkEncrypted

	shardBytes [command.Shards]atomic.Int64 // the sum over all tenants

	servedSince [command.Shards]atomic.Int64 // see BeginServing

	refusedFills         atomic.Int64
	freeNameBytes        atomic.Int64 // the sum over all shards
	grantsSuspendedUntil atomic.Int64 // see Salvage.SuspendGrants
}

// New returns an empty store.
func New(limits Limits) *Store {
	s := &Store{limits: limits, total: usage{limit: limits.Total}}
	s.tenants.Store(&tenantSet{byName: make(map[string]*tenant)})
	return s
}

// shard holds the values, sessions and locks of one partition of a tenant's keys.
type shard struct {
	// What nearly every command uses comes first, to share few cache lines.
	store  *Store
	tenant *tenant
	number int

	mu           sync.Mutex    // guards the fields below
	recentBucket *bucket       // the result of the last lookup, if it still exists
	revision     uint64        // last revision issued
	pendingBatch *pendingBatch // non-nil during recordAtomically
	isIncidental bool          // see recordIncidentally
	changed      bool          // the current command emitted a record
	isExempt     bool          // the memory limits do not apply to the current command, whose batch was admitted
	watches      watchTable
	digits       [maxIntLen]byte // scratch space for the result of an increment

	buckets         container.Index[*bucket]
	bucketList      []*bucket              // for eviction sampling
	bucketWeights   [tierCount]fenwickTree // the number of evictable values of each bucket in bucketList
	bucketDeadlines deadlineHeap           // buckets, by earliest value expiry
	keyspaces       container.Index[*keyspace]
	deadlines       deadlineHeap // sessions and named locks
	lru             [command.SessionClassCount]lruHeap

	valueCount   int
	sessionCount int                             // only sessions that have data
	lockCount    int                             // only named locks
	bytes        int64                           // estimated memory of everything in the shard
	classBytes   [command.MemoryClassCount]int64 // parts of bytes

	tierBytes     [tierCount]int64 // parts of classBytes[command.EvictableValues]
	freeNameBytes int64            // see maxFreeNameLen; the sum over all values

	// maxPurgedToken is the highest fencing token of any purged session. If a session has no
	// fencing history, locked writes with a token up to this one are rejected, because they may
	// have been superseded.
	maxPurgedToken uint64

	// importsUntil is the latest expiry of an imported session. It spares labelImports a scan.
	importsUntil int64

	// firstReadToken is the fencing token of the first unlocked read since the last logout that may
	// have left no tombstone, or 0. It is not recorded, because a restart can lose tombstones too.
	firstReadToken uint64

	// removalRevisions holds the revision of the latest value removal in each hash slot. Missing
	// keys report it as their version.
	removalRevisions [removalSlots]uint64

	invalidations invalidationLog

	_ [64]byte // prevents false sharing between adjacent shards
}

// keyspace holds a shard's sessions and locks for one command.Keyspace. Values are stored
// separately, in a bucket, so that a flush cannot affect sessions or locks.
type keyspace struct {
	name     command.Keyspace
	sessions container.Index[*session]
	locked   container.Index[*session] // those with a holder, even if its lease has expired
	locks    container.Index[*lock]
	labels   container.Index[*label]

	importIndexes []*importIndex // the least recently used first
}

// IndexKey implements container.Keyed.
func (ks *keyspace) IndexKey() string { return ks.name.Bucket }

// lookupKeyspace returns the command's keyspace, or nil if it has no sessions or locks.
func (sh *shard) lookupKeyspace(c *command.Header) *keyspace {
	return sh.keyspaces.Get(c.Keyspace.Bucket)
}

// ensureKeyspace returns the command's keyspace, creating it if necessary.
func (sh *shard) ensureKeyspace(c *command.Header) *keyspace {
	ks := sh.lookupKeyspace(c)
	if ks == nil {
		ks = &keyspace{name: c.Keyspace}
		sh.keyspaces.Insert(ks)
		sh.charge(bucketCost(c.Keyspace.Bucket))
	}
	return ks
}

// shrinkKeyspace must follow the removal of a session or a lock. It drops an empty keyspace, so
// that unused bucket names do not leak memory.
func (sh *shard) shrinkKeyspace(ks *keyspace) {
	if ks.sessions.Len()+ks.locks.Len() == 0 {
		sh.keyspaces.Remove(ks)
		sh.charge(-bucketCost(ks.name.Bucket))
	}
}

// logicalBits is the width of a revision's logical counter. It allows 65,536 revisions per
// millisecond before they run ahead of the clock. Revisions fit in 63 bits until the year 6429.
const logicalBits = 16

// maxRevision returns the highest revision that the shard can have issued by now.
func (sh *shard) maxRevision(now int64) uint64 { return max(sh.revision, uint64(now)<<logicalBits) }

func (sh *shard) nextRevision(now int64) uint64 {
	sh.revision = max(sh.revision+1, uint64(now)<<logicalBits)
	return sh.revision
}

// Limit returns the total memory limit in bytes, or 0 if there is none.
func (s *Store) Limit() int64 { return s.limits.Total }

// Size returns the estimated memory of all entries in bytes.
func (s *Store) Size() int64 { return s.total.entryBytes() }

// ShardSize returns the estimated memory of the entries in one shard of every tenant.
func (s *Store) ShardSize(shard int) int64 { return s.shardBytes[shard].Load() }
