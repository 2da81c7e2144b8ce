package cluster

// mayEvict reports whether the store may evict values of a shard. Only a leader changes a group.
func (e *Engine) mayEvict(shard int) bool {
	l := e.groups[groupOf(shard)].lead.Load()
	return l != nil && !l.closed.Load()
}

// askToEvict asks the leaders of this host's replicas to evict values if its memory is nearly full.
// Otherwise a host that leads few groups could fill up with copies, and then refuse sessions.
func (e *Engine) askToEvict() {
	for tenant, bytes := range e.cfg.Store.Excess() {
		share := bytes / int64(max(1, e.count(func(g *group) bool { return g.node != nil })))
		for _, g := range e.all() {
			switch {
			case g.node == nil || g.leader == 0:
			case g.leader == g.id:
				g.evict(tenant, share)
			default:
				e.enqueue(hostOf(g.leader), &item{Group: g.n, Evict: &evictionRequest{Tenant: tenant, Bytes: share}})
			}
		}
	}
}

// evict evicts values of a tenant from one shard of the group. The shards take turns.
func (g *group) evict(tenant string, bytes int64) {
	g.e.cfg.Store.Evict(tenant, g.n*shardsPerGroup+g.e.ticks%shardsPerGroup, bytes, g.clock.now(g.e.cfg.Clock()))
}
