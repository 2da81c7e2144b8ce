package readlease

import (
	"maps"
	"sync"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
)

// delayBudget is how much delay a node may be charged for before it is put on probation. It covers one
// pause of any length, because a wait ends with the lease, and leaves some for the backlog that follows.
// It must not be much smaller: under load, acknowledgments wait behind requests, and a node that loses
// its near cache adds to that load.
const delayBudget = Duration + membership.ToleratedDelay

// healthTable tracks the nodes that have recently delayed a write. The zero value is empty.
type healthTable struct {
	mu    sync.Mutex
	nodes map[uint64]nodeHealth // guarded by mu
}

type nodeHealth struct {
	probation membership.Probation
	delays    membership.DelayBudget
}

func (t *healthTable) isOnProbation(node uint64, now int64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.nodes[node].probation.IsActive(now)
}

// chargeDelay charges a node for all the time from since until now. If that exceeds its
// budget, it starts or extends a probation of the given base length.
func (t *healthTable) chargeDelay(node uint64, since, now int64, probation time.Duration) (startsProbation bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.nodes[node]
	waitedSince := since - membership.ToleratedDelay.Milliseconds() // Charge deducts it
	if h.delays.Charge(waitedSince, now, delayBudget, probation) {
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
		return h.delays.IsFull(now) && h.probation.IsForgotten(now, probation)
	})
}
