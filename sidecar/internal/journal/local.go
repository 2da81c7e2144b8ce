package journal

import (
	"context"
	"fmt"
	"slices"
	"time"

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
	// StatePosition returns how much of the log must be synced before the response to an executed
	// command, or 0.
	StatePosition(c command.Command) uint64
	// AwaitSync blocks until the log is synced up to a position.
	AwaitSync(ctx context.Context, position uint64) error
	// PendingBytes returns the size of the changes that are only in memory.
	PendingBytes() int64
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
// If the call has a [command.CommitGroup], a change of values is left to that. Sessions and locks are not,
// because the lock manager acts on the outcome of their commit.
func (l *Local) Do(ctx context.Context, c command.Command) (command.Result, error) {
	if err := l.admit(c); err != nil {
		return command.Result{}, fmt.Errorf("%w: %w", command.ErrReadOnly, err)
	}
	if !c.Op().SingleKey() {
		c.Head().Now = l.clock(0)
	}
	command.ConvertFillTimes(c, l.clock, time.Now)
	call := command.CallOf(ctx)
	r := l.store.ApplyWith(c, store.Call{Clock: l.clock, Yield: call.Yield})
	if l.persister == nil {
		return r, nil
	}
	if err := l.persist(ctx, c, r, call.Commits); err != nil && promisesDurability(c, r) {
		return r, notDurable(err)
	}
	return r, nil
}

// maxBufferedBytes bounds the memory that command.Buffered mutations take while the disk is full.
const maxBufferedBytes = 16 << 20

// admit returns why a command must not be executed.
func (l *Local) admit(c command.Command) error {
	if l.persister == nil || !mutates(c) {
		return nil
	}
	err := l.persister.Ready()
	if err == nil {
		return nil
	}
	p := command.PropertiesOf(c)
	isBoundReached := p.Durability == command.Buffered && l.persister.PendingBytes() >= maxBufferedBytes
	if p.Mutates && (p.Durability == command.Required || isBoundReached) {
		return err
	}
	return nil
}

// persist commits and syncs what the response to c depends on, or leaves that to its group.
func (l *Local) persist(ctx context.Context, c command.Command, r command.Result, group *command.CommitGroup) (err error) {
	isDeferred := group != nil && isDeferrable(c)
	switch {
	case r.Changed && isDeferred:
		group.Defer(l)
	case r.Changed:
		err = l.persister.Commit()
	default:
		err = l.commitObserved(c)
	}
	if err != nil && isDeferred && promisesDurability(c, r) {
		// The group reports the failure. An error now would end a multi-key delete before its other keys.
		group.Defer(l)
	} else if err != nil {
		return err
	}
	switch position := l.persister.StatePosition(c); {
	case position == 0:
	case isDeferred:
		group.DeferSync(l, position)
	default:
		return l.persister.AwaitSync(ctx, position)
	}
	return nil
}

// isDeferrable reports whether only the client learns the outcome. A near cache publishes what it reads
// at once, and a wait for a new version continues on another goroutine.
func isDeferrable(c command.Command) bool {
	switch c.Op() {
	case command.OpFill, command.OpGetVersion:
		return false
	case command.OpBatch:
		return slices.ContainsFunc(c.(*command.Batch).Commands, mutates)
	}
	return c.Op().Properties().Target == command.Values
}

func mutates(c command.Command) bool { return c.Op().Properties().Mutates }

// Commit implements command.Committer.
func (l *Local) Commit() error { return notDurable(l.persister.Commit()) }

// AwaitSync implements command.Committer.
func (l *Local) AwaitSync(ctx context.Context, position uint64) error {
	return notDurable(l.persister.AwaitSync(ctx, position))
}

func notDurable(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", command.ErrNotDurable, err)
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
