package store

import (
	"fmt"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

// These tests cover the documented guarantees that the store alone enforces. Release on process
// exit, error reporting and durability are tested in the packages that implement them.

func TestGuarantee_MutualExclusion(t *testing.T) {
	releases := map[string]func(fx *fixture, session bool){
		"release": func(fx *fixture, session bool) {
			op := command.OpLockRelease
			if session {
				op = command.OpSessionRelease
			}
			fx.apply(commandtest.New(op, commandtest.Args{"Key": []byte("x"), "Token": []byte("a")}))
		},
		"lease expiry": func(fx *fixture, _ bool) { fx.now++ },
		"forced release": func(fx *fixture, session bool) {
			op := command.OpLockForceRelease
			if session {
				op = command.OpSessionForceRelease
			}
			fx.apply(commandtest.New(op, commandtest.Args{"Key": []byte("x")}))
		},
	}
	for name, release := range releases {
		for _, session := range []bool{true, false} {
			fx := newFixture(t)
			tryLock := func(token string, lease int64) bool {
				if session {
					return fx.open("x", token, lease).Response.Locked
				}
				return fx.acquire("x", token, lease, false).Status == command.OK
			}
			if !tryLock("a", 1000) {
				t.Fatal("failed to acquire a free lock")
			}
			for _, step := range []int64{0, 1, 500, 498} { // up to the last millisecond
				fx.now += step
				for _, other := range []string{"b", "aa", "A", ""} {
					if other == "" && !session {
						continue
					}
					if tryLock(other, 1000) {
						t.Errorf("session=%v: after %d ms, token %q acquired a held lock",
							session, fx.now-startTime, other)
					}
				}
			}
			release(fx, session)
			if !tryLock("b", 1000) {
				t.Errorf("session=%v: lock is still held after %s", session, name)
			}
			if tryLock("a", 1000) {
				t.Errorf("session=%v: lock has two holders after %s", session, name)
			}
		}
	}
}

func TestGuarantee_OnlyOwnerCanRelease(t *testing.T) {
	fx := newFixture(t)
	fx.open("x", "token", 1000)
	fx.acquire("x", "token", 1000, false)
	for _, wrong := range []string{"", "t", "tokem", "token ", "TOKEN", "token\x00"} {
		for _, c := range []command.Command{
			&command.SessionRelease{},
			&command.SessionRevoke{},
			&command.LockRelease{},
			&command.SessionRenew{Lease: 9 * time.Second},
			&command.LockRenew{Lease: 9 * time.Second},
		} {
			commandtest.Set(c, commandtest.Args{"Key": "x", "Token": wrong})
			if r := fx.apply(c); r.Applied {
				t.Errorf("wrong token %q was accepted by %v: %+v", wrong, c.Op(), r)
			}
		}
		fx.apply(&command.SessionDestroy{Header: forKey("x"), Token: []byte(wrong)})
		fx.commit("x", &command.SessionCommit{
			Guard:   command.Guard{Token: []byte(wrong), FencingToken: uint64(fx.now) << logicalBits},
			Release: true,
		})
	}
	if r := fx.open("x", "other", 1000); r.Status != command.Busy {
		t.Error("a wrong token released the session lock")
	}
	if r := fx.acquire("x", "other", 1000, false); r.Status != command.Busy {
		t.Error("a wrong token released the named lock")
	}

	// An expired lock cannot be released, even by its owner.
	fx.now += 1000
	for _, c := range []command.Command{
		&command.SessionRelease{}, &command.LockRelease{}, &command.SessionRevoke{},
	} {
		commandtest.Set(c, commandtest.Args{"Key": "x", "Token": "token"})
		if r := fx.apply(c); r.Applied {
			t.Errorf("an expired lock matched its token: %v", c.Op())
		}
	}
}

func TestGuarantee_StaleWritesAreRejected(t *testing.T) {
	// In each case, client a locks the session, the steps run, and then a writes.
	type action func(*fixture)
	advance := func(ms int64) action { return func(fx *fixture) { fx.now += ms } }
	apply := func(c command.Command) action { return func(fx *fixture) { fx.apply(c) } }
	expireLease := advance(1000)
	openAsB := func(fx *fixture) { fx.open("id", "b", 1000) }
	writeAsB := func(fx *fixture) {
		fx.write("id", "b", fx.open("id", "b", 1000).Response.FencingToken, "b's")
	}
	readUnlocked := func(fx *fixture) { fx.open("id", "", 0) }
	writeUnlocked := func(fx *fixture) { fx.commit("id", &command.SessionCommit{Value: []byte("unlocked")}) }
	supersedeAndPurge := func(fx *fixture) {
		expireLease(fx)
		writeAsB(fx)
		fx.now += 100_000
		fx.sweep()
	}
	disconnect := apply(&command.SessionRevoke{Header: forKey("id"), Token: []byte("a")})
	forceRelease := apply(&command.SessionForceRelease{Header: forKey("id")})
	releaseAsB := apply(&command.SessionRelease{Header: forKey("id"), Token: []byte("b")})
	destroy := apply(&command.SessionDestroy{Header: forKey("id")})
	destroyAsA := apply(&command.SessionDestroy{Header: forKey("id"), Token: []byte("a")})

	superseded := []command.Reason{command.Superseded}
	purged := []command.Reason{command.TokenExpired}
	destroyed := []command.Reason{command.Destroyed}
	for name, c := range map[string]struct {
		steps   []action
		reasons []command.Reason // acceptable rejections; nil if the write must succeed
	}{
		"uncontended, lease active":  {[]action{advance(500)}, nil},
		"uncontended, lease expired": {[]action{advance(50_000)}, nil},
		"b was blocked":              {[]action{openAsB}, nil},
		"unlocked read":              {[]action{readUnlocked}, nil},
		"disconnect":                 {[]action{disconnect}, nil},
		"forced release":             {[]action{forceRelease}, nil},
		"b holds the lock":           {[]action{expireLease, openAsB}, superseded},
		"b's lease also expired":     {[]action{expireLease, openAsB, advance(5000)}, superseded},
		"b wrote and released":       {[]action{expireLease, writeAsB}, superseded},
		"b released without writing": {
			[]action{expireLease, openAsB, releaseAsB},
			[]command.Reason{command.Superseded, command.TokenExpired},
		},
		"purged":               {[]action{supersedeAndPurge}, purged},
		"purged and recreated": {[]action{supersedeAndPurge, writeUnlocked}, purged},
		"purged, tombstone expired": {
			[]action{supersedeAndPurge, writeUnlocked, destroy, advance(retentionMillis)}, purged,
		},
		"destroyed":               {[]action{destroy}, destroyed},
		"destroyed and recreated": {[]action{destroyAsA, writeAsB}, destroyed},
	} {
		t.Run(name, func(t *testing.T) {
			fx := newFixture(t)
			fx.commit("id", &command.SessionCommit{Value: []byte("before"), TTLMillis: 100 * retentionMillis})
			opened := fx.open("id", "a", 1000)
			for _, step := range c.steps {
				step(fx)
			}
			before := fx.sessionData("id")
			r := fx.write("id", "a", opened.Response.FencingToken, "a's")
			after := fx.sessionData("id")
			if c.reasons == nil {
				if !r.Applied || after != "a's" {
					t.Errorf("write = %+v (%v), data = %q; want it applied", r, r.Reason, after)
				}
				return
			}
			assertRejected(t, "the write", r.Result, c.reasons...)
			if after != before {
				t.Errorf("the rejected write changed the data from %q to %q", before, after)
			}
		})
	}
}

func TestGuarantee_UnlockedWriteCannotResurrectSession(t *testing.T) {
	fx := newFixture(t)
	unlocked := fx.open("id", "", 0)
	first := fx.commit("id", &command.SessionCommit{
		Guard: command.Guard{FencingToken: unlocked.Response.FencingToken}, Value: []byte("x"),
	})
	if !first.Applied {
		t.Errorf("unlocked write failed: %+v", first)
	}
	fx.apply(&command.SessionDestroy{Header: forKey("id")})
	assertRejected(t, "write after destroy", fx.commit("id", &command.SessionCommit{
		Guard: command.Guard{FencingToken: unlocked.Response.FencingToken}, Value: []byte("y"),
	}).Result, command.Destroyed)
	reopened := fx.open("id", "", 0)
	second := fx.commit("id", &command.SessionCommit{
		Guard: command.Guard{FencingToken: reopened.Response.FencingToken}, Value: []byte("z"),
	})
	if !second.Applied {
		t.Errorf("write after reopening failed: %+v", second)
	}
}

func TestGuarantee_LocksAndLockedSessionsAreNeverEvicted(t *testing.T) {
	s := New(Limits{Total: 400_000})
	fx := &fixture{t: t, store: s, now: startTime, keyspace: command.Keyspace{Tenant: "default"}}
	for i := range 100 {
		id := fmt.Sprintf("id%d", i)
		o := fx.open(id, "t", 10_000_000)
		fx.commit(id, &command.SessionCommit{
			Guard:     command.Guard{Token: []byte("t"), FencingToken: o.Response.FencingToken},
			Value:     []byte(id),
			TTLMillis: 10_000_000,
		})
		fx.acquire(id, "t", 0, false)
	}
	for i := range 5000 { // several times the memory limit
		fx.now++
		r := fx.apply(&command.Set{Header: forKey(fmt.Appendf(nil, "k%d", i)), Value: make([]byte, 500), Evictable: true})
		if !r.Applied {
			t.Fatalf("value %d: %+v", i, r)
		}
	}
	if st := commandtest.Run(fx.apply, &command.GetStats{}).Response; st.Evicted == 0 ||
		st.Values == 0 || st.Bytes > st.Limit {
		t.Errorf("stats = %+v, want some values evicted and usage within the limit", st)
	}
	for range 3 { // flushes must not affect them either
		fx.apply(&command.Flush{})
	}
	for i := range 100 {
		id := fmt.Sprintf("id%d", i)
		if got := fx.sessionData(id); got != id {
			t.Errorf("session %s has %q", id, got)
		}
		if r := fx.open(id, "other", 1); r.Status != command.Busy {
			t.Errorf("session lock %s was lost", id)
		}
		if r := fx.acquire(id, "other", 1, false); r.Status != command.Busy {
			t.Errorf("named lock %s was lost", id)
		}
	}
}
