package journal

import (
	"context"
	"fmt"

	"github.com/coatcheck/coatcheck/sidecar/internal/clock"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// Keeper stores the changes of a store on disk.
type Keeper interface {
	// Ready returns why changes must be refused, or nil.
	Ready() error
	// Commit returns when all earlier changes are as safe as the configuration demands.
	Commit() error
}

// Local executes every command in a store of its own process.
type Local struct {
	store  *store.Store
	clock  command.ShardClock // the same for all shards
	keeper Keeper             // nil: memory only
}

// NewLocal returns an executor for s. The Keeper k stores the changes of s; nil means memory only.
func NewLocal(s *store.Store, now clock.Func, k Keeper) *Local {
	return &Local{store: s, clock: func(int) int64 { return now() }, keeper: k}
}

// Do implements command.Executor. It returns once the change is persisted. If that fails, the
// outcome depends on the [command.Durability] of c.
func (l *Local) Do(_ context.Context, c command.Command) (command.Result, error) {
	if l.keeper != nil && command.PropertiesOf(c).Mutates {
		if err := l.keeper.Ready(); err != nil && command.PropertiesOf(c).Durability == command.Required {
			return command.Result{}, fmt.Errorf("%w: %w", command.ErrReadOnly, err)
		}
	}
	if !c.Op().SingleKey() {
		c.Head().Now = l.clock(0)
	}
	r := l.store.ApplyWithClock(c, l.clock)
	if l.keeper == nil || !r.Changed {
		return r, nil
	}
	if err := l.keeper.Commit(); err != nil && command.PropertiesOf(c).Durability != command.BestEffort {
		return r, fmt.Errorf("%w: %w", command.ErrNotDurable, err)
	}
	return r, nil
}
