package replica

import (
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/readlease"
	"github.com/coatcheck/coatcheck/sidecar/internal/loglimit"
)

// A read lease must expire before another server can lead its group. Three rules ensure that:
//
//   - It ends within the leader lease; see readLeaseLimit.
//   - A server that has stepped down does not vote until its read leases have expired. Its own vote
//     is part of the quorum on which the leader lease relies.
//   - A leadership transfer waits for them to expire; see drainReadLeases.

// readLeaseSuspension outlasts the interval between two attempts to start a leadership transfer.
const readLeaseSuspension = maintenanceTicks*Tick + time.Second

// minLoggedDelay is below the delay that a node is charged for. Otherwise the log would not name a
// node that slows down every write, but is never put on probation.
const minLoggedDelay = membership.ToleratedDelay / 2

func (e *Engine) newGrantor() *readlease.Grantor {
	limitedLog := loglimit.Wrap(e.cfg.Log)
	return readlease.NewGrantor(readlease.GrantorConfig{
		FirstID: e.cfg.Random.Uint64(), Clock: e.cfg.Clock, TickInterval: Tick, Probation: e.cfg.Probation,
		NameOf: e.cfg.NameOfNode, LeaderUntil: e.readLeaseLimit, Send: e.cfg.SendLeases,
		OnSettled: func(group int, seq uint64) { e.gateOf(group).invalidations.release(seq, 0) },
		OnDelay: func(nodeName string, delay time.Duration) {
			if delay >= minLoggedDelay {
				limitedLog.Warn("cache writes are waiting for a node to invalidate its near cache", "node", nodeName, "waited", delay)
			}
		},
		OnProbation: func(nodeName string) {
			e.metrics.readLeaseProbations.Inc()
			e.cfg.Log.Warn("node is on probation, and reads without its near cache", "node", nodeName)
		},
	})
}

// observeInvalidationWait records the wait of a response that invalidations no longer block.
func (e *Engine) observeInvalidationWait(w waiter) {
	waited := time.Duration(e.cfg.Clock()-w.startedAt) * time.Millisecond
	e.metrics.invalidationWait.Observe(waited.Seconds())
}

// ReadLeases returns the grantor of this server's read leases.
func (e *Engine) ReadLeases() *readlease.Grantor { return e.readLeases }

// readLeaseLimit returns the time by which a read lease on the group must end, or 0.
func (e *Engine) readLeaseLimit(group int) int64 {
	l := e.gateOf(group).leadership.Load()
	if l == nil || l.closed.Load() {
		return 0
	}
	return l.leaseExpiry.Load()
}

// drainReadLeases lets the group's read leases run out, and reports whether they have. Commands are
// served meanwhile.
func (g *group) drainReadLeases() bool {
	if g.engine.cfg.failpoints.transferWithReadLeases {
		return true
	}
	g.engine.readLeases.Suspend(g.index, readLeaseSuspension)
	return !g.engine.readLeases.HasLeases(g.index)
}

// awaitInvalidations extends future, which may be nil, until no near cache can serve a value that
// the groups have replaced.
func (e *Engine) awaitInvalidations(future *Future, groups []*gate) *Future {
	for _, g := range groups {
		if seq, pending := e.readLeases.Barrier(g.index); pending && !e.cfg.failpoints.skipInvalidationWait {
			future = future.waitFor(&g.invalidations, waiter{seq: seq, startedAt: e.cfg.Clock()})
		}
	}
	return future
}
