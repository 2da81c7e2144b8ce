package journal

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

var (
	// ErrUnreachable is returned when the owner of the key did not answer.
	ErrUnreachable = errors.New("the owner of the key did not answer: the outcome is unknown")
	// ErrNotDecided is returned when no daemon can execute the command now. Nothing was done, and
	// the command may be tried again.
	ErrNotDecided = errors.New("no host can decide the command now: nothing was done")
	// ErrSeveralOwners is returned for an atomic command whose keys have different owners.
	ErrSeveralOwners = errors.New("the keys have different owners, and the command must be one step: nothing was done")
	// ErrCannotKeep is returned when the owner of the key cannot store changes on disk. Nothing was
	// done.
	ErrCannotKeep = errors.New("nothing was changed")
	// ErrNotKept is returned when the owner of the key made the change but could not store it on
	// disk. The change is valid while that daemon runs, but a restart may lose it. So errors.Is
	// reports it as ErrUnreachable too.
	ErrNotKept error = notKept{}
)

type notKept struct{}

func (notKept) Error() string {
	return "the change was made, but may not outlive the daemon: the outcome is unknown"
}

func (notKept) Is(target error) bool { return target == ErrUnreachable }

// Executor sends a command to the store that owns its key. [Local] is the Executor of a daemon that
// runs alone.
//
// Do sets the command's time. It does not use the command after it returns, and it never waits for
// a lock. The outcome depends on its error:
//
//   - nil: the owner of the key has executed the command exactly once.
//   - [ErrNotDecided], [ErrCannotKeep]: nothing was done.
//   - [ErrUnreachable]: the outcome is unknown. A lock may or may not have been granted. It is safe
//     to retry or release with the same token. [ErrNotKept] is such an error.
type Executor interface {
	Do(ctx context.Context, c *store.Command) (store.Result, error)
}

// Clock returns milliseconds since 1970 and never goes back.
type Clock func() int64

// BootClock returns milliseconds since 1970. It starts with the time of the wall clock and ignores
// later changes of the wall clock. It also counts the time while the machine is suspended. After a
// resume it is behind until the next Adjust, so leases last longer, never shorter.
//
// Reading CLOCK_BOOTTIME needs a system call, and reading the monotonic clock does not. So
// BootClock reads the monotonic clock, which stops during suspend, and Adjust adds the missed time.
type BootClock struct {
	wall  int64     // at the start, ms
	start time.Time // by the monotonic clock
	boot  int64     // CLOCK_BOOTTIME at the start, ms

	missed atomic.Int64 // ms spent in suspend since the start
}

// NewBootClock returns a clock that shows now.
func NewBootClock(now time.Time) *BootClock {
	return &BootClock{wall: now.UnixMilli(), start: now, boot: bootTime()}
}

// Now returns the time. It never goes back.
func (b *BootClock) Now() int64 { return b.wall + time.Since(b.start).Milliseconds() + b.missed.Load() }

// Adjust adds the time that the machine was suspended. One goroutine must call it about twice a
// second.
func (b *BootClock) Adjust() {
	// The two clocks are not read at the same instant, so a difference below noise is no suspend.
	const noise = 50
	missed := bootTime() - b.boot - time.Since(b.start).Milliseconds()
	if missed > b.missed.Load()+noise {
		b.missed.Store(missed)
	}
}

func bootTime() int64 {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		panic("journal: the kernel has no CLOCK_BOOTTIME: " + err.Error())
	}
	return t.Nano() / 1e6
}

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
	clock  store.ShardClock // the same for all shards
	keeper Keeper           // nil: memory only
}

// NewLocal returns an executor for s. The Keeper k stores the changes of s; nil means memory only.
func NewLocal(s *store.Store, now Clock, k Keeper) *Local {
	return &Local{store: s, clock: func(int) int64 { return now() }, keeper: k}
}

// Do applies the command and returns when its change is stored. It returns ErrCannotKeep when
// nothing was done. It returns ErrNotKept, with the result, when the change was made but a restart
// may lose it. [store.Worth] lists the changes that are made even if they cannot be stored.
func (l *Local) Do(_ context.Context, c *store.Command) (store.Result, error) {
	if l.keeper != nil && c.Op.Changes() {
		if err := l.keeper.Ready(); err != nil && c.Worth() == store.MustLast {
			return store.Result{}, fmt.Errorf("%w: %w", ErrCannotKeep, err)
		}
	}
	if !c.SingleKey() {
		c.Now = l.clock(0)
	}
	r := l.store.ApplyWithClock(c, l.clock)
	if l.keeper == nil || !r.Changed {
		return r, nil
	}
	if err := l.keeper.Commit(); err != nil && c.Worth() != store.MayEnd {
		return r, fmt.Errorf("%w: %w", ErrNotKept, err)
	}
	return r, nil
}

// Sweep removes expired entries, at most limit in each shard. It returns how many it removed.
func Sweep(ctx context.Context, a Executor, limit int) (int64, error) {
	var dropped int64
	var c store.Command
	for shard := range uint64(store.Shards) {
		c = store.Command{Op: store.OpSweep, Cursor: shard, Limit: limit}
		r, err := a.Do(ctx, &c)
		if err != nil {
			return dropped, err
		}
		dropped += r.N
	}
	return dropped, nil
}
