package cluster

import (
	"context"
	"slices"
	"sync"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// A session waits for all earlier entries of its group's log. Bulk writes therefore take turns: each
// holds part of a budget until it is committed. The leader has a budget for all of its groups, and
// every other node has one per leader, so that the writes wait at their clients.

const (
	// maxSmallWriteBytes is the size up to which a write needs no budget. Such writes are bounded by
	// the number of clients.
	maxSmallWriteBytes = 16 << 10
	// mediumBudgetBytes is shared by the writes of values up to that size. Two followers receive it
	// in 85 ms at 100 Mbit/s. Sessions of that size need no budget.
	mediumBudgetBytes = 512 << 10
	// largeBudgetBytes is shared by all larger writes. One that exceeds it takes the whole budget.
	largeBudgetBytes = 8 << 20
)

var errReplicationLag = command.Unavailablef("not executed: timed out waiting for earlier bulk writes to be replicated")

// budgetFor returns the capacity of the budget that c needs, or 0, and how much of it.
func budgetFor(c command.Command) (capacity, size int) {
	switch size := store.WriteSize(c); {
	case size > mediumBudgetBytes:
		return largeBudgetBytes, min(size, largeBudgetBytes)
	case size > maxSmallWriteBytes && c.Op().Properties().Target == command.Values:
		return mediumBudgetBytes, size
	}
	return 0, 0
}

func isBulkWrite(c command.Command) bool {
	capacity, _ := budgetFor(c)
	return capacity > 0
}

type budgetKey struct {
	leader   uint64
	capacity int
}

// writeBudgets admits bulk writes in FIFO order. It is safe for concurrent use.
type writeBudgets struct {
	mu     sync.Mutex
	queues map[budgetKey][]*budgetClaim // the admitted claims come first; guarded by mu
}

type budgetClaim struct {
	size     int
	admitted chan struct{} // closed once the claim fits
}

func (c *budgetClaim) isAdmitted() bool {
	select {
	case <-c.admitted:
		return true
	default:
		return false
	}
}

func (b *writeBudgets) add(key budgetKey, claim *budgetClaim) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.queues == nil {
		b.queues = make(map[budgetKey][]*budgetClaim)
	}
	b.queues[key] = append(b.queues[key], claim)
	b.admitLocked(key)
}

func (b *writeBudgets) remove(key budgetKey, claim *budgetClaim) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.queues[key] = slices.DeleteFunc(b.queues[key], func(other *budgetClaim) bool { return other == claim })
	b.admitLocked(key)
}

func (b *writeBudgets) admitLocked(key budgetKey) {
	used := 0
	for _, claim := range b.queues[key] {
		if used += claim.size; used > key.capacity {
			return
		}
		if !claim.isAdmitted() {
			close(claim.admitted)
		}
	}
}

// awaitBudget waits until c may be executed by a leader, which may be this node. On success the
// caller must call release once it has the outcome.
func (ex *Executor) awaitBudget(ctx context.Context, leader uint64, c command.Command) (release func(), err error) {
	capacity, size := budgetFor(c)
	if capacity == 0 {
		return func() {}, nil
	}
	key := budgetKey{leader: leader, capacity: capacity}
	claim := &budgetClaim{size: size, admitted: make(chan struct{})}
	ex.budgets.add(key, claim)
	ctx, cancel := ex.runtime.WithDeadline(ctx, ex.deadlineOf(ctx))
	defer cancel()
	ex.runtime.Wait(ctx, claim.admitted)
	if !claim.isAdmitted() {
		ex.budgets.remove(key, claim)
		return nil, errReplicationLag
	}
	return func() { ex.budgets.remove(key, claim) }, nil
}
