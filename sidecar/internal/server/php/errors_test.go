package php

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// disk is a keeper that can be full. It notices that when it writes, and is not ready afterwards.
type disk struct{ full, noticed atomic.Bool }

var errFull = errors.New("no space left on device")

func (d *disk) Ready() error {
	if d.noticed.Load() {
		return errFull
	}
	return nil
}

func (d *disk) Commit() error {
	d.noticed.Store(d.full.Load())
	return d.Ready()
}

// becomes makes the disk full or not. It has to notice that anew.
func (d *disk) becomes(full bool) {
	d.full.Store(full)
	d.noticed.Store(false)
}

// TestPromise5AChangeThatIsNotKeptIsNotRefused: A change that was made but not written has an
// unknown outcome. A change that was not made is refused.
func TestPromise5AChangeThatIsNotKeptIsNotRefused(t *testing.T) {
	d := &disk{}
	s := store.New(store.Limits{})
	s.OnChange(func([]byte) {})
	h := openOver(t, journal.NewLocal(s, now, d), nil)
	v := h.visit()
	d.becomes(true)
	v.fails(wire.Unreachable, "not_persisted", "kv.incr_by", "key", "n", "delta", 1)
	v.fails(wire.Unavailable, "journal_unwritable", "kv.incr_by", "key", "n", "delta", 1)
	if n := v.ask("kv.get", "key", "n"); string(n.([]byte)) != "1" {
		t.Errorf("n is %s", n)
	}
	d.becomes(true)
	v.fails(wire.Unreachable, "not_persisted", "lock.acquire", "name", "l", "token", "t", "bound", true)
	v.Close() // this releases the lock, although the release can't be written
	d.becomes(false)
	h.visit().ask("lock.acquire", "name", "l", "token", "u", "wait_ms", 20_000)
}

// hesitant is an executor that does not decide the next commands.
type hesitant struct {
	command.Executor
	undecided atomic.Int32
}

func (h *hesitant) Do(ctx context.Context, c command.Command) (command.Result, error) {
	if h.undecided.Add(-1) >= 0 {
		return command.Result{}, command.ErrUnavailable
	}
	return h.Executor.Do(ctx, c)
}

// TestALockWhoseOwnerIsChangingIsWaitedFor: This applies if the client wants to wait and asks for a
// lock.
func TestALockWhoseOwnerIsChangingIsWaitedFor(t *testing.T) {
	a := &hesitant{Executor: journal.NewLocal(store.New(store.Limits{}), now, nil)}
	h := openOver(t, a, nil)
	v := h.visit()
	a.undecided.Store(3)
	v.ask("session.open", "id", "sid", "token", "t", "lease_ms", 30_000, "wait_ms", 20_000)
	if n := h.l.Held(); n != 1 {
		t.Errorf("%d locks are held", n)
	}
	a.undecided.Store(1)
	v.fails(wire.Unavailable, "", "session.open", "id", "sid", "wait_ms", 20_000) // this only reads
	a.undecided.Store(1)
	v.fails(wire.Unavailable, "", "lock.acquire", "name", "l", "token", "t")
	if n := h.l.Held(); n != 1 {
		t.Errorf("then, %d locks are held", n)
	}
}
