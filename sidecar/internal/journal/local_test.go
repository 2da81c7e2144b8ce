package journal

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

var space = store.Space{Tenant: "t"}

// keeper is a Keeper that fails if the test wants it to.
type keeper struct {
	ready, commit error
	commits       int
}

func (k *keeper) Ready() error { return k.ready }

func (k *keeper) Commit() error {
	k.commits++
	return k.commit
}

func TestAChangeIsKeptBeforeItIsAnswered(t *testing.T) {
	k := &keeper{}
	s := store.New(store.Limits{})
	s.OnChange(func([]byte) {})
	a := NewLocal(s, func() int64 { return 1_000_000 }, k)
	for _, c := range []struct {
		op   store.Op
		kept int
	}{{store.OpLockAcquire, 1}, {store.OpLockInfo, 1}, {store.OpLockRelease, 2}} {
		_, err := a.Do(t.Context(), &store.Command{Op: c.op, Space: space, Key: []byte("k"), Token: []byte("t")})
		if err != nil || k.commits != c.kept {
			t.Errorf("after operation %d: %v, kept %d times, want %d", c.op, err, k.commits, c.kept)
		}
	}
}

// TestOnAFullDiskSessionsAreReadAndNothingIsStored: the first change on a full disk is not refused,
// because the keeper notices the full disk only by this change.
func TestOnAFullDiskSessionsAreReadAndNothingIsStored(t *testing.T) {
	full := errors.New("the disk is full")
	open := store.Command{Op: store.OpSessionOpen, Token: []byte("t"), Lease: 1000}
	commit := store.Command{Op: store.OpSessionCommit, Token: []byte("t"), Fence: 1, Value: []byte("new"), TTL: 1000, Release: true}
	touch, named := commit, store.Command{Op: store.OpLockAcquire, Token: []byte("t"), Lease: 1000}
	touch.Touch = true
	as := func(c store.Command, op store.Op) store.Command {
		c.Op = op
		return c
	}
	for what, c := range map[string]struct {
		before, then store.Command
		want         error // nil: it is answered as ever
	}{
		"a session is opened":         {store.Command{}, open, nil},
		"its lease is renewed":        {open, as(open, store.OpSessionRenew), nil},
		"it is released":              {open, as(open, store.OpSessionRelease), nil},
		"its client has gone":         {open, as(open, store.OpSessionLapse), nil},
		"its life begins anew":        {open, touch, nil},
		"it is stored":                {open, commit, ErrCannotKeep},
		"it is destroyed":             {open, as(open, store.OpSessionDestroy), ErrNotKept},
		"a lock is acquired":          {store.Command{}, named, ErrCannotKeep},
		"a lock's lease is renewed":   {named, as(named, store.OpLockRenew), nil},
		"a lock is released":          {named, as(named, store.OpLockRelease), ErrNotKept},
		"a lock is released by force": {named, as(named, store.OpLockForce), ErrNotKept},
		"a value is set":              {store.Command{}, store.Command{Op: store.OpSet, Value: []byte("v")}, ErrCannotKeep},
	} {
		for _, known := range []bool{false, true} {
			k := &keeper{}
			s := store.New(store.Limits{})
			s.OnChange(func([]byte) {})
			a := NewLocal(s, func() int64 { return 1_000_000 }, k)
			do := func(c store.Command) (store.Result, error) {
				c.Space, c.Key = space, []byte("k")
				return a.Do(t.Context(), &c)
			}
			do(store.Command{Op: store.OpSessionCommit, Value: []byte("old"), TTL: 1000})
			r, _ := do(c.before)
			if c.then.Fence > 0 {
				c.then.Fence = r.Fence
			}
			k.commit = full
			want := c.want
			if known {
				k.ready = full
			} else if want == ErrCannotKeep {
				want = ErrNotKept
			}
			r, err := do(c.then)
			if !errors.Is(err, want) || want != nil && !errors.Is(err, full) {
				t.Errorf("%s, and that it is full is known: %v: %v, want %v", what, known, err, want)
			}
			if made := r.Done || r.Locked || r.Found || r.Changed; made == errors.Is(err, ErrCannotKeep) {
				t.Errorf("%s, and that it is full is known: %v: made is %v: %+v", what, known, made, r)
			}
			if r, err := do(store.Command{Op: store.OpSessionExists}); err != nil || r.Found == (c.then.Op == store.OpSessionDestroy) {
				t.Errorf("%s: after that the session exists: %v, %v", what, r.Found, err)
			}
		}
	}
}

func TestSweepVisitsEveryShard(t *testing.T) {
	now := int64(1_000_000)
	a := NewLocal(store.New(store.Limits{}), func() int64 { return now }, nil)
	for i := range 2000 {
		a.Do(t.Context(), &store.Command{Op: store.OpSet, Space: space, Key: fmt.Appendf(nil, "%d", i), TTL: 10})
	}
	now += 10
	if n, err := Sweep(t.Context(), a, 1); err != nil || n != store.Shards {
		t.Errorf("with a limit of 1 it dropped %d, %v; want one of each shard", n, err)
	}
	if n, err := Sweep(t.Context(), a, 1000); err != nil || n != 2000-store.Shards {
		t.Errorf("then it dropped %d, %v", n, err)
	}
}

func TestBootClockCountsTimeInSuspend(t *testing.T) {
	now := time.Now()
	b := NewBootClock(now)
	for range 1000 { // noise between the two clocks is no suspend
		b.Adjust()
	}
	before := b.Now()
	if d := before - now.UnixMilli(); d < 0 || d > 10_000 || b.missed.Load() != 0 {
		t.Errorf("it is %d ms off", d)
	}
	b.boot -= 60_000 // CLOCK_BOOTTIME has gone a minute further than the monotonic clock
	b.Adjust()
	if d := b.Now() - before; d < 60_000 || d > 70_000 {
		t.Errorf("after a minute in suspend it went on by %d ms", d)
	}
	b.boot += 60_000 // whatever the clocks do, it never goes back
	last := b.Now()
	b.Adjust()
	if n := b.Now(); n < last {
		t.Errorf("it went back from %d to %d", last, n)
	}
}
