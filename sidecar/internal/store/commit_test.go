package store

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// mergeCommit returns the commit of a client that read opened and declares all keys but "user".
func mergeCommit(opened openReply, token, data string) *command.SessionCommit {
	return &command.SessionCommit{
		Guard:      command.Guard{Token: []byte(token), FencingToken: opened.Response.FencingToken, Revision: opened.Response.Revision},
		Value:      []byte(data),
		Release:    true,
		OnConflict: command.ConflictMerge,
		Mergeable:  token == "",
		Merge:      &command.MergeInput{Base: opened.Response.Value, Format: "php", Keys: "a,b,n,k*"},
	}
}

func TestCommit_MergesDeclaredKeys(t *testing.T) {
	d := newDesk(t)
	d.commit("id", &command.SessionCommit{Value: []byte("n|i:1;")})
	opened := d.open("id", "", 0)
	if r := d.commit("id", mergeCommit(opened, "", "n|i:2;user|i:1;")); !r.Applied || r.Response.Outcome != command.CommitUncontended {
		t.Errorf("first commit: %+v", r)
	}
	withoutBase := mergeCommit(opened, "", "lost")
	withoutBase.Merge = nil
	if r := d.commit("id", withoutBase); r.Applied || r.Response.Outcome != command.CommitNeedsBase || r.Response.Concurrent != nil {
		t.Errorf("commit without a base: %+v", r)
	}
	if r := d.commit("id", mergeCommit(opened, "", "n|i:3;b|i:1;")); !r.Applied || !slices.Equal(r.Response.OverwrittenKeys, []string{"n"}) {
		t.Errorf("second commit: %+v", r)
	}
	wantRefused(t, "undeclared key", d.commit("id", mergeCommit(opened, "", "n|i:4;user|i:2;")).Result, command.Conflict)
	if got := d.peek("id"); got != "n|i:3;user|i:1;b|i:1;" {
		t.Errorf("the session is %s", got)
	}
}

func TestCommit_DoesNotReviveDestroyedSession(t *testing.T) {
	d := newDesk(t)
	d.commit("id", &command.SessionCommit{Value: []byte("n|i:1;")})
	late := mergeCommit(d.open("id", "", 0), "", "n|i:2;")
	d.do(&command.SessionDestroy{Header: forKey("id")})
	wantRefused(t, "after the logout", d.commit("id", late).Result, command.Destroyed)
	d.commit("id", &command.SessionCommit{Guard: command.Guard{FencingToken: d.open("id", "", 0).Response.FencingToken}, Value: []byte("new|i:1;")})
	wantRefused(t, "after a new login", d.commit("id", late).Result, command.Destroyed)
	d.now += 2 * remember
	d.sweep()
	wantRefused(t, "after the tombstone expired", d.commit("id", late).Result, command.Destroyed)
}

func TestCommit_LockHolderWinsConflict(t *testing.T) {
	d := newDesk(t)
	held := d.open("id", "t", 1000)
	d.commit("id", mergeCommit(d.open("id", "", 0), "", "user|i:1;a|i:1;"))
	r := d.commit("id", mergeCommit(held, "t", "user|i:2;"))
	if got := d.peek("id"); !r.Response.Released || r.Response.Outcome != command.CommitOverwrote || got != "user|i:2;a|i:1;" {
		t.Errorf("%+v, and the session is %s", r, got)
	}
}

func TestCommit_MergedSessionTooLong(t *testing.T) {
	d := newDesk(t)
	commit := mergeCommit(d.open("id", "t", 1000), "t", "b|i:1;")
	commit.Merge.MaxBytes = 11
	d.commit("id", mergeCommit(d.open("id", "", 0), "", "a|i:1;"))
	r := d.commit("id", commit)
	wantRefused(t, "the commit", r.Result, command.TooLong)
	if r.RequiredBytes != 12 || !r.Response.Released || d.peek("id") != "a|i:1;" {
		t.Errorf("%+v, and the session is %s", r, d.peek("id"))
	}
}

func TestCommit_RevisionSurvivesReplay(t *testing.T) {
	d, replayed := newDesk(t), newDesk(t)
	d.s.OnChange(func(record []byte) { restore(t, replayed.s, record) })
	held := d.open("id", "t", 1000)
	d.commit("id", mergeCommit(d.open("id", "", 0), "", "a|i:1;"))
	if r := replayed.commit("id", mergeCommit(held, "t", "b|i:1;")); !r.Applied || replayed.peek("id") != "b|i:1;a|i:1;" {
		t.Errorf("%+v, and the session is %s", r, replayed.peek("id"))
	}
}

func TestCommit_ConcurrentMergesLoseNothing(t *testing.T) {
	d := newDesk(t)
	opened := d.open("id", "", 0)
	var commits sync.WaitGroup
	for i := range 50 {
		commits.Go(func() {
			c := mergeCommit(opened, "", fmt.Sprintf(`k%d|s:1000:"%01000d";`, i, i))
			c.Header = command.Header{Keyspace: d.in, Key: []byte("id"), Now: d.now}
			c.TTLMillis = 1000
			if r := d.s.Apply(c); !r.Applied {
				t.Errorf("%+v", r)
			}
		})
	}
	commits.Wait()
	if n := strings.Count(d.peek("id"), "|"); n != 50 {
		t.Errorf("%d of 50 keys are kept", n)
	}
}

func TestReplace_GracePeriodSurvivesReplayAndExpires(t *testing.T) {
	d, replayed := newDesk(t), newDesk(t)
	d.s.OnChange(func(record []byte) { restore(t, replayed.s, record) })
	written := d.commit("old", &command.SessionCommit{Value: []byte("x")})
	replace := &command.SessionReplace{Header: forKey("old"), NewKey: []byte("new")}
	wantRefused(t, "outdated copy", d.do(replace), command.Conflict)
	replace.Revision = written.Response.Revision
	d.do(replace)
	replayed.now += replacedGrace.Milliseconds() - 1
	ended := replayed.open("old", "t", 1000)
	if !ended.Response.Ended || ended.Response.Locked || ended.Found {
		t.Errorf("within the grace period: %+v", ended)
	}
	replayed.now++
	wantRefused(t, "write to an ended session", replayed.write("old", "", ended.Response.FencingToken, "y").Result, command.Destroyed)
	if r := replayed.open("old", "t", 1000); r.Response.Ended || !r.Response.Locked || r.Found {
		t.Errorf("after the grace period: %+v", r)
	}
}

func TestASessionOfOneRequestCanLiveShorter(t *testing.T) {
	d := newDesk(t)
	first := &command.SessionCommit{Value: []byte("x"), TTLMillis: 1000, FirstTTLMillis: 100}
	d.commit("once", first)
	d.commit("twice", first)
	d.commit("twice", &command.SessionCommit{Touch: true, TTLMillis: 1000, FirstTTLMillis: 100})
	d.now += 100
	if d.peek("once") != "<missing>" || d.peek("twice") != "x" {
		t.Errorf("once: %s, twice: %s", d.peek("once"), d.peek("twice"))
	}
}
