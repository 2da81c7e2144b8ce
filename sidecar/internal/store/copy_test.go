package store

import (
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

const copyWait = 30 * time.Second

// poll makes one attempt of a waiter that has received the given generation, or 0.
func (fx *fixture) poll(token string, generation uint64) openReply {
	return commandtest.Run(fx.apply, &command.SessionOpen{
		Header:     forKey("id"),
		Claim:      command.Claim{Token: []byte(token), Lease: time.Minute},
		Wait:       copyWait,
		Generation: generation,
	})
}

// destroyAwaited stores and locks a session, lets a client wait for it, and destroys it with the
// given token. It returns the generation that the waiter received.
func (fx *fixture) destroyAwaited(data, token string) uint64 {
	fx.t.Helper()
	holder := fx.poll("holder", 0)
	fx.commit("id", &command.SessionCommit{
		Guard: command.Guard{Token: []byte("holder"), FencingToken: holder.Response.FencingToken},
		Value: []byte(data), Label: []byte("42"),
	})
	waiter := fx.poll("waiter", 0)
	if waiter.Status != command.Busy {
		fx.t.Fatalf("the waiter got %+v", waiter)
	}
	fx.apply(&command.SessionDestroy{Header: forKey("id"), Token: []byte(token)})
	return waiter.Response.Generation
}

// inCopy returns a fixture that addresses the temporary copies of a generation.
func (fx *fixture) inCopy(generation uint64) *fixture {
	copied := *fx
	copied.keyspace = fx.keyspace.ForCopies(generation)
	return &copied
}

func TestCopy_IsSharedByWaitersOnly(t *testing.T) {
	fx := newFixture(t)
	generation := fx.destroyAwaited("old", "holder")
	if later := fx.poll("later", 0); !later.Response.Locked || later.Found {
		t.Errorf("a later arrival got %+v", later)
	}
	if r := fx.poll("waiter", generation); !r.Response.Moved {
		t.Fatalf("the waiter got %+v", r)
	}
	waiters := fx.inCopy(generation)
	first := waiters.poll("first", 0)
	if !first.Response.Locked || string(first.Response.Value) != "old" {
		t.Errorf("the first waiter got %+v", first)
	}
	if second := waiters.poll("second", 0); second.Status != command.Busy {
		t.Errorf("the second waiter got %+v while the first held the lock", second)
	}
	if r := waiters.write("id", "first", first.Response.FencingToken, "changed"); !r.Applied {
		t.Errorf("the first waiter's write: %+v", r)
	}
	if got := waiters.sessionData("id"); got != "changed" {
		t.Errorf("the copy holds %q", got)
	}
	if got := fx.sessionData("id"); got != missing {
		t.Errorf("the destroyed ID holds %q", got)
	}
	fx.assertInvariants()
}

func TestCopy_IsKeptPerGeneration(t *testing.T) {
	fx := newFixture(t)
	first := fx.destroyAwaited("first", "holder")
	second := fx.destroyAwaited("second", "holder")
	for generation, want := range map[uint64]string{first: "first", second: "second"} {
		moved := fx.poll("waiter", generation).Response.Moved
		if got := fx.inCopy(generation).sessionData("id"); !moved || got != want {
			t.Errorf("moved = %t, data = %q; want a copy with %q", moved, got, want)
		}
	}
}

func TestCopy_IsNotLeftByRevocation(t *testing.T) {
	fx := newFixture(t)
	generation := fx.destroyAwaited("old", "operator")
	fx.apply(&command.SessionDestroy{Header: forKey("id"), Token: []byte("holder")})
	if r := fx.poll("waiter", generation); r.Response.Moved || r.Found || !r.Response.Locked {
		t.Errorf("the waiter got %+v", r)
	}
}

func TestCopy_IsNotLeftWithoutWaiters(t *testing.T) {
	fx := newFixture(t)
	fx.commit("id", &command.SessionCommit{Value: []byte("old"), TTLMillis: retentionMillis})
	fx.poll("holder", 0)
	generation := fx.poll("waiter", 0).Response.Generation
	fx.now += copyWait.Milliseconds()
	fx.apply(&command.SessionDestroy{Header: forKey("id"), Token: []byte("holder")})
	if fx.inCopy(generation).entry("id") != nil {
		t.Error("a copy was left after the waiter had timed out")
	}
}

func TestCopy_IsLeftByNewLeaderBeforeWaiterPolls(t *testing.T) {
	oldLeader := newFixture(t)
	records := captureRecords(oldLeader.store)
	oldLeader.commit("id", &command.SessionCommit{Value: []byte("old")})
	oldLeader.poll("holder", 0)
	generation := oldLeader.poll("waiter", 0).Response.Generation
	fx := newFixture(t)
	restore(t, fx.store, *records...)
	fx.apply(&command.SessionDestroy{Header: forKey("id"), Token: []byte("holder")})
	if !fx.poll("waiter", generation).Response.Moved || fx.inCopy(generation).sessionData("id") != "old" {
		t.Error("the waiter got no copy")
	}
}

func TestCopy_IsChargedAndExpires(t *testing.T) {
	fx := newFixture(t)
	data := string(make([]byte, 100_000))
	waiters := fx.inCopy(fx.destroyAwaited(data, "holder"))
	opened := waiters.poll("waiter", 0)
	waiters.commit("id", &command.SessionCommit{
		Guard: command.Guard{Token: []byte("waiter"), FencingToken: opened.Response.FencingToken},
		Value: []byte(data), TTLMillis: retentionMillis, Release: true,
	})
	if size := fx.store.Size(); size < int64(len(data)) {
		t.Errorf("the store is charged %d bytes", size)
	}
	fx.now += copyWait.Milliseconds()
	fx.sweep()
	if size := fx.store.Size(); size >= int64(len(data)) {
		t.Errorf("the store is charged %d bytes after the last waiter's deadline", size)
	}
	fx.now += retentionMillis
	fx.sweep()
	fx.assertEmpty()
}

func TestCopy_IsReplicatedButNotListedOrExported(t *testing.T) {
	leader := newFixture(t)
	records := captureRecords(leader.store)
	generation := leader.destroyAwaited("old", "holder")
	fx := newFixture(t)
	restore(t, fx.store, *records...)
	if !fx.poll("waiter", generation).Response.Moved || fx.inCopy(generation).sessionData("id") != "old" {
		t.Error("the waiter lost the copy when the leader changed")
	}
	listed := commandtest.Run(fx.apply, &command.ListSessions{Limit: 10}).Response.Sessions
	counted := commandtest.Run(fx.apply, &command.GetStats{}).Response.Sessions
	if len(listed) > 0 || counted > 0 {
		t.Errorf("listed %v, counted %d", listed, counted)
	}
	err := fx.store.EmitRecords(func(record []byte) error {
		exported, ok, err := DecodeSession(record, fx.now)
		if ok && exported.Data != nil {
			t.Errorf("exported %+v", exported)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// Any client can send a copy number, and so lock a copy before it exists.
func TestCopy_CannotBePlanted(t *testing.T) {
	const firstGeneration = 1
	fx := newFixture(t)
	fx.inCopy(firstGeneration).poll("intruder", 0)
	generation := fx.destroyAwaited("old", "holder")
	if r := fx.inCopy(generation).poll("waiter", 0); !r.Response.Locked || string(r.Response.Value) != "old" {
		t.Errorf("after the holder's destroy, the waiter got %+v", r)
	}

	fx = newFixture(t)
	fx.inCopy(firstGeneration).poll("intruder", 0)
	generation = fx.destroyAwaited("old", "operator")
	if r := fx.poll("waiter", generation); r.Response.Moved {
		t.Errorf("after a revocation, the waiter moved to the intruder's copy: %+v", r)
	}
}
