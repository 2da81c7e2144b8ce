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
	// CommitKey is like Commit, but need not wait for the changes of other keys.
	CommitKey(key []byte) error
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

// Do implements command.Executor. It returns once the change is persisted, and any change by
// another client that the response reveals. If that fails, reads succeed nevertheless, and the
// outcome of a write depends on its [command.Durability].
//
// If c has a [command.CommitGroup], a change of values is left to that. Sessions and locks are not,
// because the lock manager acts on the outcome of their commit.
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
	if l.persister == nil {
		return r, nil
	}
	if group := c.Head().Commits; group != nil && r.Changed && isDeferrable(c) {
		group.Defer(l)
		return r, nil
	}
	var err error
	if r.Changed {
		err = l.persister.Commit()
	} else {
		err = l.commitObserved(c)
	}
	if err != nil && promisesDurability(c, r) {
		return r, fmt.Errorf("%w: %w", command.ErrNotDurable, err)
	}
	return r, nil
}

func isDeferrable(c command.Command) bool {
	p := command.PropertiesOf(c)
	return p.Target == command.Values && p.Durability != command.BestEffort
}

// Commit implements command.Committer.
func (l *Local) Commit() error {
	if err := l.persister.Commit(); err != nil {
		return fmt.Errorf("%w: %w", command.ErrNotDurable, err)
	}
	return nil
}

// commitObserved persists the changes on which the response to c may depend. Statistics, listings
// and dumps do not wait: operators need them when the disk hangs.
func (l *Local) commitObserved(c command.Command) error {
	if c.Op().SingleKey() {
		return l.persister.CommitKey(c.Head().Key)
	}
	switch c := c.(type) {
	case *command.Batch:
		for _, member := range c.Commands {
			if err := l.commitObserved(member); err != nil {
				return err
			}
		}
		return nil
	case *command.Scan, *command.RandomKey, *command.CountKeys:
		return l.persister.Commit()
	}
	if command.PropertiesOf(c).Mutates {
		return l.persister.Commit()
	}
	return nil
}

// promisesDurability reports whether a client relies on the outcome to survive a restart. That
// includes a write that found nothing left to do, such as a repeated logout.
func promisesDurability(c command.Command, r command.Result) bool {
	p := command.PropertiesOf(c)
	return p.Durability != command.BestEffort && (r.Changed || p.Mutates && r.Status == command.OK)
}
