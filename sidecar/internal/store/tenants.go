package store

import (
	"maps"
	"sync"
	"sync/atomic"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// tenant holds the entries of one tenant. Tenants share neither shard mutexes, which would cause
// contention, nor revision counters, which would leak activity. An empty tenant is retained so that
// its revisions stay monotonic.
type tenant struct {
	name   string
	usage  usage
	shards [command.Shards]shard

	// admissionMu keeps batches from counting on the same room for unevictable values, which eviction
	// would then take from the sessions. It is locked before any shard.
	admissionMu sync.Mutex

	// oldestUse holds, for each class and shard, the lowest session.usedUntil, or 0. Eviction can
	// thus select a shard without locking all of them.
	oldestUse [command.SessionClassCount][command.Shards]atomic.Int64
	// evictableCounts holds the number of evictable values in each shard, for the same reason.
	evictableCounts [tierCount][command.Shards]atomic.Int64
	// tierBytes is the sum over the shards.
	tierBytes [tierCount]atomic.Int64
	// valueDraws is the state of the generator that samples values for eviction.
	valueDraws atomic.Uint64
	// hasFilled is set by the first fill. Until then, the shards log no invalidations.
	hasFilled atomic.Bool
}

// tenantSet is immutable. Adding a tenant replaces the set, so lookups need no mutex.
type tenantSet struct {
	byName map[string]*tenant
	all    []*tenant // in creation order
}

// find returns the named tenant, or nil.
func (t *tenantSet) find(name string) *tenant {
	for _, existing := range t.all[:min(len(t.all), 4)] { // avoids hashing in the common case
		if existing.name == name {
			return existing
		}
	}
	return t.byName[name]
}

// tenant returns the named tenant, creating it if necessary.
func (s *Store) tenant(name string) *tenant {
	if t := s.tenants.Load().find(name); t != nil {
		return t
	}
	s.tenantsMu.Lock()
	defer s.tenantsMu.Unlock()
	existing := s.tenants.Load()
	if t := existing.find(name); t != nil {
		return t
	}
	t := s.newTenant(name)
	next := &tenantSet{
		byName: maps.Clone(existing.byName),
		all:    append(existing.all[:len(existing.all):len(existing.all)], t),
	}
	next.byName[name] = t
	s.tenants.Store(next)
	return t
}

func (s *Store) newTenant(name string) *tenant {
	t := &tenant{name: name, usage: usage{limit: s.limits.Tenants[name]}}
	for i := range t.shards {
		sh := &t.shards[i]
		sh.store = s
		sh.tenant = t
		sh.number = i
	}
	return t
}

// shard returns the shard of a command's key.
func (s *Store) shard(c *command.Header) *shard {
	return &s.tenant(c.Keyspace.Tenant).shards[command.ShardOfKey(c.Key)]
}

// selectTenants returns the command's tenant, or all tenants if it names none.
func (s *Store) selectTenants(c *command.Header) []*tenant {
	if c.Keyspace.Tenant == "" {
		return s.tenants.Load().all
	}
	return []*tenant{s.tenant(c.Keyspace.Tenant)}
}
