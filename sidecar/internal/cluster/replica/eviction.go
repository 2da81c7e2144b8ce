package replica

import "github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"

// mayEvict reports whether the store may evict from a shard. Only the active leader may.
func (e *Engine) mayEvict(shard int) bool {
	l := e.groups[membership.GroupOf(shard)].leadership.Load()
	return l != nil && !l.closed.Load()
}

// requestEvictions asks the leaders of the local replicas to evict values when memory is low.
// Otherwise a server that leads few groups could fill up with replicated values and reject sessions.
func (e *Engine) requestEvictions() {
	for tenant, bytes := range e.cfg.Store.Excess() {
		share := bytes / int64(max(1, e.countGroups(func(g *group) bool { return g.raft != nil })))
		for _, g := range e.allGroups() {
			switch {
			case g.raft == nil || g.leader == 0:
			case g.leader == g.replicaID:
				g.evictValues(tenant, share)
			default:
				e.enqueue(membership.ServerOf(g.leader), &item{
					Group: g.index, Evict: &evictionRequest{Tenant: tenant, Bytes: share},
				})
			}
		}
	}
}

// evictValues evicts a tenant's values from one of the group's shards, chosen round-robin.
func (g *group) evictValues(tenant string, bytes int64) {
	g.engine.cfg.Store.Evict(tenant, g.storeShard(g.engine.ticks%shardsPerGroup), bytes,
		g.clock.now(g.engine.cfg.Clock()))
}
