package replica

import (
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// mayEvict reports whether the store may evict from a shard. Only the active leader may.
func (e *Engine) mayEvict(shard int) bool {
	l := e.groups[membership.GroupOf(shard)].leadership.Load()
	return l != nil && !l.closed.Load()
}

// requestEvictions asks the leaders of the local replicas to evict when memory is low. Otherwise a
// server that leads few groups could fill up with replicated entries and reject sessions.
func (e *Engine) requestEvictions() {
	for share := range e.cfg.Store.Excess() {
		replicas := int64(max(1, e.countGroups(func(g *group) bool { return g.raft != nil })))
		share.Bytes /= replicas
		share.RetainBytes /= replicas * shardsPerGroup
		for _, g := range e.allGroups() {
			switch {
			case g.raft == nil || g.leader == 0:
			case g.leader == g.replicaID:
				g.evict(share)
			default:
				e.enqueue(membership.ServerOf(g.leader), &item{Group: g.index, Evict: &share})
			}
		}
	}
}

// evict evicts from one of the group's shards, chosen round-robin.
func (g *group) evict(excess store.Excess) {
	g.engine.cfg.Store.Evict(excess, g.storeShard(g.engine.ticks%shardsPerGroup),
		g.clock.now(g.engine.cfg.Clock()))
}
