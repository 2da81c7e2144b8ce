package store

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
)

// mergeCommit returns the commit of a client that read opened and declares all keys but "user".
func mergeCommit(opened Result, token, data string) Command {
	return Command{
		Token: []byte(token), Fence: opened.Fence, Value: []byte(data), Release: true,
		Write: SessionWrite{
			Revision: opened.Session.Revision, OnConflict: ConflictMerge, Mergeable: token == "",
			Merge: &MergeInput{Base: opened.Value, Format: "php", Keys: "a,b,n,k*"},
		},
	}
}

func TestCommit_MergesDeclaredKeys(t *testing.T) {
	d := newDesk(t)
	d.commit("id", Command{Value: []byte("n|i:1;")})
	opened := d.open("id", "", 0)
	if r := d.commit("id", mergeCommit(opened, "", "n|i:2;user|i:1;")); !r.Done || r.Session.Outcome != CommitUncontended {
		t.Errorf("first commit: %+v", r)
	}
	withoutBase := mergeCommit(opened, "", "lost")
	withoutBase.Write.Merge = nil
	if r := d.commit("id", withoutBase); r.Done || r.Session.Outcome != CommitNeedsBase || r.Value != nil {
		t.Errorf("commit without a base: %+v", r)
	}
	if r := d.commit("id", mergeCommit(opened, "", "n|i:3;b|i:1;")); !r.Done || !slices.Equal(r.Session.OverwrittenKeys, []string{"n"}) {
		t.Errorf("second commit: %+v", r)
	}
	wantRefused(t, "undeclared key", d.commit("id", mergeCommit(opened, "", "n|i:4;user|i:2;")), Conflict)
	if got := d.peek("id"); got != "n|i:3;user|i:1;b|i:1;" {
		t.Errorf("the session is %s", got)
	}
}

func TestCommit_DoesNotReviveDestroyedSession(t *testing.T) {
	d := newDesk(t)
	d.commit("id", Command{Value: []byte("n|i:1;")})
	late := mergeCommit(d.open("id", "", 0), "", "n|i:2;")
	d.do(Command{Op: OpSessionDestroy, Key: []byte("id")})
	wantRefused(t, "after the logout", d.commit("id", late), Destroyed)
	d.commit("id", Command{Fence: d.open("id", "", 0).Fence, Value: []byte("new|i:1;")})
	wantRefused(t, "after a new login", d.commit("id", late), Destroyed)
	d.now += 2 * remember
	d.sweep()
	wantRefused(t, "after the tombstone expired", d.commit("id", late), Destroyed)
}

func TestCommit_LockHolderWinsConflict(t *testing.T) {
	d := newDesk(t)
	held := d.open("id", "t", 1000)
	d.commit("id", mergeCommit(d.open("id", "", 0), "", "user|i:1;a|i:1;"))
	r := d.commit("id", mergeCommit(held, "t", "user|i:2;"))
	if got := d.peek("id"); !r.Released || r.Session.Outcome != CommitOverwrote || got != "user|i:2;a|i:1;" {
		t.Errorf("%+v, and the session is %s", r, got)
	}
}

func TestCommit_MergedSessionTooLong(t *testing.T) {
	d := newDesk(t)
	commit := mergeCommit(d.open("id", "t", 1000), "t", "b|i:1;")
	commit.Write.Merge.MaxBytes = 11
	d.commit("id", mergeCommit(d.open("id", "", 0), "", "a|i:1;"))
	r := d.commit("id", commit)
	wantRefused(t, "the commit", r, TooLong)
	if r.N != 12 || !r.Released || d.peek("id") != "a|i:1;" {
		t.Errorf("%+v, and the session is %s", r, d.peek("id"))
	}
}

func TestCommit_RevisionSurvivesReplay(t *testing.T) {
	d, replayed := newDesk(t), newDesk(t)
	d.s.OnChange(func(record []byte) { restore(t, replayed.s, record) })
	held := d.open("id", "t", 1000)
	d.commit("id", mergeCommit(d.open("id", "", 0), "", "a|i:1;"))
	if r := replayed.commit("id", mergeCommit(held, "t", "b|i:1;")); !r.Done || replayed.peek("id") != "b|i:1;a|i:1;" {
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
			c.Op, c.Now, c.Space, c.Key, c.TTL = OpSessionCommit, d.now, d.in, []byte("id"), 1000
			if r := d.s.Apply(&c); !r.Done {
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
	written := d.commit("old", Command{Value: []byte("x")})
	replace := Command{Op: OpSessionReplace, Key: []byte("old"), NewKey: []byte("new")}
	wantRefused(t, "outdated copy", d.do(replace), Conflict)
	replace.Write.Revision = written.Session.Revision
	d.do(replace)
	replayed.now += replacedGrace.Milliseconds() - 1
	ended := replayed.open("old", "t", 1000)
	if !ended.Session.Ended || ended.Locked || ended.Found {
		t.Errorf("within the grace period: %+v", ended)
	}
	replayed.now++
	wantRefused(t, "write to an ended session", replayed.write("old", "", ended.Fence, "y"), Destroyed)
	if r := replayed.open("old", "t", 1000); r.Session.Ended || !r.Locked || r.Found {
		t.Errorf("after the grace period: %+v", r)
	}
}

func TestASessionOfOneRequestCanLiveShorter(t *testing.T) {
	d := newDesk(t)
	first := Command{Value: []byte("x"), TTL: 1000, FirstTTL: 100}
	d.commit("once", first)
	d.commit("twice", first)
	d.commit("twice", Command{Touch: true, TTL: 1000, FirstTTL: 100})
	d.now += 100
	if d.peek("once") != "<missing>" || d.peek("twice") != "x" {
		t.Errorf("once: %s, twice: %s", d.peek("once"), d.peek("twice"))
	}
}
