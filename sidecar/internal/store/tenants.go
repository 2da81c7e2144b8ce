package store

import (
	"maps"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// tenant holds all entries of one tenant. Tenants share no mutex, so that none waits for another's
// work. They share no stamps, which would show the activity of other tenants. An empty tenant is
// kept, because its stamps must go on.
type tenant struct {
	name   string
	usage  usage
	shards [command.Shards]shard
}

// tenants is the list of tenants in a store. It is replaced, never changed.
type tenants struct {
	byName map[string]*tenant
	all    []*tenant // in the order of their creation
}

// find returns the named tenant, or nil.
func (t *tenants) find(name string) *tenant {
	for _, known := range t.all[:min(len(t.all), 4)] { // there are usually few tenants
		if known.name == name {
			return known
		}
	}
	return t.byName[name]
}

// tenant returns the tenant with this name. It makes a missing one.
func (s *Store) tenant(name string) *tenant {
	if t := s.tenants.Load().find(name); t != nil {
		return t
	}
	s.making.Lock()
	defer s.making.Unlock()
	known := s.tenants.Load()
	if t := known.find(name); t != nil {
		return t
	}
	t := s.newTenant(name)
	next := &tenants{byName: maps.Clone(known.byName), all: append(known.all[:len(known.all):len(known.all)], t)}
	next.byName[name] = t
	s.tenants.Store(next)
	return t
}

func (s *Store) newTenant(name string) *tenant {
	t := &tenant{name: name, usage: usage{limit: s.limits.of(name)}}
	for i := range t.shards {
		sh := &t.shards[i]
		sh.store, sh.tenant, sh.number, sh.random = s, t, i, uint64(i)+1
	}
	return t
}

// shard returns the shard of a command's key.
func (s *Store) shard(c *command.Header) *shard {
	return &s.tenant(c.Keyspace.Tenant).shards[command.ShardOfKey(c.Key)]
}

// of returns the tenants that a listing or count covers: the command's tenant, or all if its name
// is empty.
func (s *Store) of(c *command.Header) []*tenant {
	if c.Keyspace.Tenant == "" {
		return s.tenants.Load().all
	}
	return []*tenant{s.tenant(c.Keyspace.Tenant)}
}
