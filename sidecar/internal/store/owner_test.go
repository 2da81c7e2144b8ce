package store

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

var (
	shopUser = command.Caller{User: "shop"}
	blogUser = command.Caller{User: "blog"}
	rootUser = command.Caller{User: "root", Root: true}
)

// applyAs executes a command on the session "id".
func (fx *fixture) applyAs(caller command.Caller, c command.Command) command.Result {
	*c.Head() = command.Header{Key: []byte("id"), Caller: caller}
	return fx.apply(c)
}

func lockCommand(token string) *command.SessionOpen {
	return &command.SessionOpen{Claim: command.Claim{Token: []byte(token), Lease: time.Minute}}
}

func writeCommand(data string) *command.SessionCommit {
	return &command.SessionCommit{Value: []byte(data), Label: []byte("42"), TTLMillis: 60_000}
}

func TestOwner_ExcludesOtherUsers(t *testing.T) {
	for name, create := range map[string]command.Command{
		"written":  writeCommand("data"),
		"locked":   lockCommand("t"),
		"imported": &command.SessionImport{Value: []byte("data"), TTLMillis: 60_000},
	} {
		t.Run(name, func(t *testing.T) {
			original := newFixture(t)
			records := captureRecords(original.store)
			original.applyAs(shopUser, create)
			fx := newFixture(t)
			restore(t, fx.store, *records...)
			for _, op := range command.Ops() {
				if op.Properties().Target == command.Sessions && op.SingleKey() {
					assertRejected(t, op.String(), fx.applyAs(blogUser, op.New()), command.NotOwner)
				}
			}
			filter := command.SessionFilter{User: "blog", Handle: command.HandleOf("id")}
			selected := len(commandtest.Run(fx.apply, &command.ListSessions{SessionFilter: filter, Limit: 9}).Response.Sessions) +
				len(commandtest.Run(fx.apply, &command.ListHeldLocks{SessionFilter: filter, Limit: 9}).Response.Locks) +
				int(commandtest.Run(fx.apply, &command.UnlockSession{SessionFilter: filter}).Response.Count) +
				int(commandtest.Run(fx.apply, &command.EndSessions{SessionFilter: filter}).Response.Count)
			if selected != 0 {
				t.Errorf("another user listed, unlocked or ended the session %d times", selected)
			}
		})
	}
}

func TestOwner_IsNotChangedByRoot(t *testing.T) {
	fx := newFixture(t)
	fx.applyAs(shopUser, writeCommand("data"))
	for _, c := range []command.Command{
		writeCommand("changed"), lockCommand("t"), &command.SessionDestroy{Token: []byte("t")}, lockCommand("t"),
	} {
		if r := fx.applyAs(rootUser, c); r.Status != command.OK || fx.entry("id").owner != "shop" {
			t.Errorf("%v: %+v, owner %q", c.Op(), r, fx.entry("id").owner)
		}
	}
}

// As with files, another user can create a session under a destroyed ID.
func TestOwner_ReusedIDKeepsItsFence(t *testing.T) {
	fx := newFixture(t)
	fx.applyAs(shopUser, writeCommand("data"))
	fx.applyAs(shopUser, &command.SessionDestroy{})
	destroyRevision := fx.entry("id").destroyRevision
	fx.applyAs(blogUser, &command.SessionDestroy{})
	if sess := fx.entry("id"); sess.destroyRevision != destroyRevision || sess.owner != "shop" {
		t.Errorf("another user changed the tombstone: %+v", sess)
	}
	open := lockCommand("t")
	if r := fx.applyAs(blogUser, open); r.Found || !open.Response.Locked {
		t.Errorf("open: %+v", r)
	}
	assertRejected(t, "the previous owner's read", fx.applyAs(shopUser, &command.SessionOpen{}), command.NotOwner)
	fx.applyAs(blogUser, &command.SessionRelease{Token: []byte("t")})
	assertRejected(t, "the previous owner's stale write", fx.applyAs(shopUser, writeCommand("back")), command.Destroyed)
}

// Root in a tenant's container can act as any user, including ones that do not exist.
func TestOwner_NamesStayWithinTheQuota(t *testing.T) {
	const quota = 4 << 20
	s := New(Limits{Tenants: map[string]int64{"a": quota}})
	write := func(i int) {
		header := command.Header{
			Keyspace: command.Keyspace{Tenant: "a"}, Key: fmt.Append(nil, "id", i), Now: int64(i + 1),
			Caller: command.Caller{User: fmt.Sprintf("%0255d", i)},
		}
		if r := s.Apply(&command.SessionCommit{Header: header, Value: []byte("data"), TTLMillis: 1 << 40}); !r.Applied {
			t.Fatalf("write %d: %+v", i, r)
		}
	}
	write(0) // allocates the tenant's shards
	before := check.HeapBytes()
	for i := 1; i < 40_000; i++ {
		write(i)
	}
	// The tolerance is that of TestMemory_EstimateMatchesHeapUsage.
	if grown := check.HeapBytes() - before; grown > quota*12/10 {
		t.Errorf("the heap grew by %d bytes under a quota of %d", grown, quota)
	}
	runtime.KeepAlive(s)
}
