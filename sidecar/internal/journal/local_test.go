package journal

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

var space = command.Keyspace{Tenant: "t"}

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
		op   command.Op
		kept int
	}{{command.OpLockAcquire, 1}, {command.OpLockInspect, 1}, {command.OpLockRelease, 2}} {
		_, err := a.Do(t.Context(), commandtest.New(c.op, commandtest.Args{"Keyspace": space, "Key": []byte("k"), "Token": []byte("t")}))
		if err != nil || k.commits != c.kept {
			t.Errorf("after operation %d: %v, kept %d times, want %d", c.op, err, k.commits, c.kept)
		}
	}
}

// TestOnAFullDiskSessionsAreReadAndNothingIsStored: the first change on a full disk is not refused,
// because the keeper notices the full disk only by this change.
func TestOnAFullDiskSessionsAreReadAndNothingIsStored(t *testing.T) {
	full := errors.New("the disk is full")
	open := &command.SessionOpen{Claim: command.Claim{Token: []byte("t"), Lease: time.Second}}
	commit := &command.SessionCommit{Guard: command.Guard{Token: []byte("t")}, Value: []byte("new"), TTLMillis: 1000, Release: true}
	touch := command.Clone(commit)
	named := &command.LockAcquire{Claim: command.Claim{Token: []byte("t"), Lease: time.Second}}
	touch.Touch = true
	byHolder := func(op command.Op) command.Command {
		return commandtest.New(op, commandtest.Args{"Token": "t", "Lease": time.Second})
	}
	for what, c := range map[string]struct {
		before, then command.Command
		want         error // nil: it is answered as ever
	}{
		"a session is opened":         {&command.SessionOpen{}, open, nil},
		"its lease is renewed":        {open, byHolder(command.OpSessionRenew), nil},
		"it is released":              {open, byHolder(command.OpSessionRelease), nil},
		"its client has gone":         {open, byHolder(command.OpSessionRevoke), nil},
		"its life begins anew":        {open, touch, nil},
		"it is stored":                {open, commit, command.ErrReadOnly},
		"it is destroyed":             {open, byHolder(command.OpSessionDestroy), command.ErrNotDurable},
		"a lock is acquired":          {&command.SessionOpen{}, named, command.ErrReadOnly},
		"a lock's lease is renewed":   {named, byHolder(command.OpLockRenew), nil},
		"a lock is released":          {named, byHolder(command.OpLockRelease), command.ErrNotDurable},
		"a lock is released by force": {named, byHolder(command.OpLockForceRelease), command.ErrNotDurable},
		"a value is set":              {&command.SessionOpen{}, &command.Set{Value: []byte("v")}, command.ErrReadOnly},
	} {
		for _, known := range []bool{false, true} {
			k := &keeper{}
			s := store.New(store.Limits{})
			s.OnChange(func([]byte) {})
			a := NewLocal(s, func() int64 { return 1_000_000 }, k)
			do := func(c command.Command) (command.Result, error) {
				c.Head().Keyspace, c.Head().Key = space, []byte("k")
				return a.Do(t.Context(), c)
			}
			do(&command.SessionCommit{Value: []byte("old"), TTLMillis: 1000})
			do(c.before)
			if write, ok := c.then.(*command.SessionCommit); ok {
				write.FencingToken = open.Response.FencingToken
			}
			k.commit = full
			want := c.want
			if known {
				k.ready = full
			} else if want == command.ErrReadOnly {
				want = command.ErrNotDurable
			}
			r, err := do(c.then)
			if !errors.Is(err, want) || want != nil && !errors.Is(err, full) {
				t.Errorf("%s, and that it is full is known: %v: %v, want %v", what, known, err, want)
			}
			if made := r.Applied || r.Found || r.Changed; made == errors.Is(err, command.ErrReadOnly) {
				t.Errorf("%s, and that it is full is known: %v: made is %v: %+v", what, known, made, r)
			}
			if r, err := do(&command.SessionExists{}); err != nil || r.Found == (c.then.Op() == command.OpSessionDestroy) {
				t.Errorf("%s: after that the session exists: %v, %v", what, r.Found, err)
			}
		}
	}
}

func TestSweepVisitsEveryShard(t *testing.T) {
	now := int64(1_000_000)
	a := NewLocal(store.New(store.Limits{}), func() int64 { return now }, nil)
	for i := range 2000 {
		a.Do(t.Context(), &command.Set{
			Header: command.ForKey(space, fmt.Appendf(nil, "%d", i)),
			Expiry: command.Expiry{TTLMillis: 10},
		})
	}
	now += 10
	if n, err := command.SweepAll(t.Context(), a, 1); err != nil || n != command.Shards {
		t.Errorf("with a limit of 1 it dropped %d, %v; want one of each shard", n, err)
	}
	if n, err := command.SweepAll(t.Context(), a, 1000); err != nil || n != 2000-command.Shards {
		t.Errorf("then it dropped %d, %v", n, err)
	}
}

func TestLocal_ServesReadOnlyBatchOnFullDisk(t *testing.T) {
	k := &keeper{ready: errors.New("the disk is full")}
	local := NewLocal(store.New(store.Limits{}), func() int64 { return 1 }, k)
	batch := &command.Batch{Commands: []command.Command{&command.Get{Header: command.ForKey(space, []byte("k"))}}}
	if r, err := local.Do(t.Context(), batch); err != nil || !r.Applied {
		t.Errorf("got %+v, %v", r, err)
	}
}
