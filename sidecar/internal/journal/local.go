package journal

import (
	"context"
	"fmt"

	"github.com/coatcheck/coatcheck/sidecar/internal/clock"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// Persister makes the changes of a store durable.
type Persister interface {
	// Ready returns an error if changes cannot currently be persisted.
	Ready() error
	// Commit blocks until all earlier changes have the configured durability.
	Commit() error
}

// Local is the executor of a standalone node. It applies commands to an in-process store.
type Local struct {
	store     *store.Store
	clock     command.ShardClock // the same for all shards
	persister Persister          // may be nil
}

// NewLocal returns an executor for s. If p is nil, changes are not persisted.
func NewLocal(s *store.Store, now clock.Func, p Persister) *Local {
	return &Local{store: s, clock: func(int) int64 { return now() }, persister: p}
}

// Do implements command.Executor. It returns once the change is persisted. If that fails, the
// outcome depends on the [command.Durability] of c.
func (l *Local) Do(_ context.Context, c command.Command) (command.Result, error) {
	if l.persister != nil && command.PropertiesOf(c).Mutates {
		if err := l.persister.Ready(); err != nil && command.PropertiesOf(c).Durability == command.Required {
			return command.Result{}, fmt.Errorf("%w: %w", command.ErrReadOnly, err)
		}
	}
	if !c.Op().SingleKey() {
		c.Head().Now = l.clock(0)
	}
	r := l.store.ApplyWithClock(c, l.clock)
	if l.persister == nil || !r.Changed {
		return r, nil
	}
	if err := l.persister.Commit(); err != nil && command.PropertiesOf(c).Durability != command.BestEffort {
		return r, fmt.Errorf("%w: %w", command.ErrNotDurable, err)
	}
	return r, nil
}
