package readlease

import (
	"maps"
	"sync"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
)

// delayBudget is how long a node may delay writes, beyond membership.ToleratedDelay, before it is put
// on probation. It covers one pause of any length, because a wait ends with the lease. It must not be
// much smaller: under load, acknowledgments wait behind requests, and a node that loses its near
// cache adds to that load.
const delayBudget = Duration

// silenceBudget is a second budget, for the pauses during which a write has waited. Each counts in full,
// however late in it the write came: delayBudget alone refills about as fast as a stuttering node spends it.
// A node that is only busy keeps renewing its leases, and pays nothing here. One pause of any length fits.
const silenceBudget = Duration + 100*time.Millisecond

// healthTable tracks the nodes that have recently delayed a write. The zero value is empty.
type healthTable struct {
	mu    sync.Mutex
	nodes map[uint64]nodeHealth // guarded by mu
}

type nodeHealth struct {
	probation membership.Probation
	delays    membership.DelayBudget
	silences  membership.DelayBudget
}

func (t *healthTable) isOnProbation(node uint64, now int64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.nodes[node].probation.IsActive(now)
}

// chargeWait charges a node for a wait that still lasts. If that exceeds one of its
// budgets, it starts or extends a probation of the given base length.
func (t *healthTable) chargeWait(w wait, now int64, probation time.Duration) (startsProbation bool) {
	node := w.lease.node
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.nodes[node]
	isExceeded := h.delays.Charge(w.since, now, delayBudget, probation)
	if w.silentSince != 0 {
		since := w.silentSince - membership.ToleratedDelay.Milliseconds() // none of it is tolerated
		isExceeded = h.silences.Charge(since, now, silenceBudget, probation) || isExceeded
	}
	if isExceeded {
		startsProbation = !h.probation.IsActive(now)
		h.probation.Extend(now, probation)
	}
	if t.nodes == nil {
		t.nodes = make(map[uint64]nodeHealth)
	}
	t.nodes[node] = h
	return startsProbation
}

// removeRecovered removes the nodes whose past delays no longer have any effect.
func (t *healthTable) removeRecovered(now int64, probation time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.nodes, func(_ uint64, h nodeHealth) bool {
		return h.delays.IsFull(now) && h.silences.IsFull(now) && h.probation.IsForgotten(now, probation)
	})
}
