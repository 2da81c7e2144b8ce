package store

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// mergeCommit returns a commit based on opened that declares every key but "user" mergeable.
func mergeCommit(opened openReply, token, data string) *command.SessionCommit {
	return &command.SessionCommit{
		Guard: command.Guard{
			Token:        []byte(token),
			FencingToken: opened.Response.FencingToken,
			Revision:     opened.Response.Revision,
		},
		Value:      []byte(data),
		Release:    true,
		OnConflict: command.ConflictMerge,
		Merge:      &command.MergeInput{Base: opened.Response.Value, Format: "php", Keys: "a,b,n,k*"},
	}
}

func TestCommit_MergesDeclaredKeys(t *testing.T) {
	fx := newFixture(t)
	fx.commit("id", &command.SessionCommit{Value: []byte("n|i:1;")})
	opened := fx.open("id", "", 0)
	if r := fx.commit("id", mergeCommit(opened, "", "n|i:2;user|i:1;")); !r.Applied ||
		r.Response.Outcome != command.CommitUncontended {
		t.Errorf("first commit: %+v", r)
	}
	withoutBase := mergeCommit(opened, "", "lost")
	withoutBase.Merge = nil
	if r := fx.commit("id", withoutBase); r.Applied || r.Response.Outcome != command.CommitNeedsBase ||
		r.Response.Concurrent != nil {
		t.Errorf("commit without a base: %+v", r)
	}
	if r := fx.commit("id", mergeCommit(opened, "", "n|i:3;b|i:1;")); !r.Applied ||
		!slices.Equal(r.Response.OverwrittenKeys, []string{"n"}) {
		t.Errorf("second commit: %+v", r)
	}
	assertRejected(t, "undeclared key",
		fx.commit("id", mergeCommit(opened, "", "n|i:4;user|i:2;")).Result, command.Conflict)
	if got := fx.sessionData("id"); got != "n|i:3;user|i:1;b|i:1;" {
		t.Errorf("session = %s", got)
	}
}

func TestCommit_DoesNotReviveDestroyedSession(t *testing.T) {
	fx := newFixture(t)
	fx.commit("id", &command.SessionCommit{Value: []byte("n|i:1;")})
	late := mergeCommit(fx.open("id", "", 0), "", "n|i:2;")
	fx.apply(&command.SessionDestroy{Header: forKey("id")})
	assertRejected(t, "after the logout", fx.commit("id", late).Result, command.Destroyed)
	fx.commit("id", &command.SessionCommit{
		Guard: command.Guard{FencingToken: fx.open("id", "", 0).Response.FencingToken},
		Value: []byte("new|i:1;"),
	})
	assertRejected(t, "after a new login", fx.commit("id", late).Result, command.Destroyed)
	fx.now += 2 * retentionMillis
	fx.sweep()
	assertRejected(t, "after the tombstone expired", fx.commit("id", late).Result, command.Destroyed)
}

func TestCommit_RecreatesOnlyExpiredSession(t *testing.T) {
	expire := func(fx *fixture) {
		fx.now += 2 * retentionMillis
		fx.sweep()
	}
	destroy := func(fx *fixture) { fx.apply(&command.SessionDestroy{Header: forKey("id")}) }
	endAll := func(fx *fixture) { fx.apply(&command.EndSessions{}) }
	restart := func(fx *fixture) { fx.store = newFixture(t).store }
	for name, events := range map[string][]func(*fixture){
		"expired":               {expire},
		"destroyed":             {destroy},
		"tombstone expired":     {destroy, expire},
		"destroyed once absent": {expire, destroy},
		"ended once absent":     {expire, endAll},
		"tombstone lost":        {destroy, restart},
	} {
		fx := newFixture(t)
		fx.commit("id", &command.SessionCommit{Value: []byte("n|i:1;")})
		late := mergeCommit(fx.open("id", "", 0), "", "n|i:2;")
		late.Recreate = true
		for _, event := range events {
			event(fx)
		}
		fx.now++
		fx.open("id", "", 0)
		if r := fx.commit("id", late); r.Applied != (name == "expired") {
			t.Errorf("%s: %+v", name, r)
		}
	}
}

func TestCommit_TouchReportsConcurrentWrite(t *testing.T) {
	fx := newFixture(t)
	fx.commit("id", &command.SessionCommit{Value: []byte("n|i:1;")})
	touch := mergeCommit(fx.open("id", "", 0), "", "")
	touch.Touch = true
	for _, want := range []bool{false, true} {
		if r := fx.commit("id", touch); r.Response.Changed != want {
			t.Errorf("changed = %t, want %t", r.Response.Changed, want)
		}
		fx.commit("id", &command.SessionCommit{Value: []byte("n|i:2;")})
	}
}

func TestCommit_LockHolderWinsConflict(t *testing.T) {
	fx := newFixture(t)
	held := fx.open("id", "t", 1000)
	fx.commit("id", mergeCommit(fx.open("id", "", 0), "", "user|i:1;a|i:1;"))
	r := fx.commit("id", mergeCommit(held, "t", "user|i:2;"))
	if got := fx.sessionData("id"); !r.Response.Released ||
		r.Response.Outcome != command.CommitOverwrote || got != "user|i:2;a|i:1;" {
		t.Errorf("%+v, session = %s", r, got)
	}
}

func TestCommit_MergedSessionTooLong(t *testing.T) {
	fx := newFixture(t)
	commit := mergeCommit(fx.open("id", "t", 1000), "t", "b|i:1;")
	commit.Merge.MaxBytes = 11
	fx.commit("id", mergeCommit(fx.open("id", "", 0), "", "a|i:1;"))
	r := fx.commit("id", commit)
	assertRejected(t, "the commit", r.Result, command.TooLong)
	if r.RequiredBytes != 12 || !r.Response.Released || fx.sessionData("id") != "a|i:1;" {
		t.Errorf("%+v, session = %s", r, fx.sessionData("id"))
	}
}

func TestCommit_RevisionSurvivesReplay(t *testing.T) {
	fx, replayed := newFixture(t), newFixture(t)
	fx.store.OnChange(func(record []byte) { restore(t, replayed.store, record) })
	held := fx.open("id", "t", 1000)
	fx.commit("id", mergeCommit(fx.open("id", "", 0), "", "a|i:1;"))
	if r := replayed.commit("id", mergeCommit(held, "t", "b|i:1;")); !r.Applied ||
		replayed.sessionData("id") != "b|i:1;a|i:1;" {
		t.Errorf("%+v, session = %s", r, replayed.sessionData("id"))
	}
}

func TestCommit_ConcurrentMergesLoseNothing(t *testing.T) {
	fx := newFixture(t)
	opened := fx.open("id", "", 0)
	var commits sync.WaitGroup
	for i := range 50 {
		commits.Go(func() {
			c := mergeCommit(opened, "", fmt.Sprintf(`k%d|s:1000:"%01000d";`, i, i))
			c.Header = command.Header{Keyspace: fx.keyspace, Key: []byte("id"), Now: fx.now}
			c.TTLMillis = 1000
			if r := fx.store.Apply(c); !r.Applied {
				t.Errorf("%+v", r)
			}
		})
	}
	commits.Wait()
	if n := strings.Count(fx.sessionData("id"), "|"); n != 50 {
		t.Errorf("merged session has %d keys, want 50", n)
	}
}
