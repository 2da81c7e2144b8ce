package store

import (
	"fmt"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

// These tests cover the promises of the README that the store keeps. Promise 4 (a dead holder frees
// at once), 5 (a failure is never a guess) and 6 (acknowledged means kept) depend on other
// packages, which have their tests.

func TestPromise1OneHolder(t *testing.T) {
	ends := map[string]func(d *desk, session bool){
		"release by its token": func(d *desk, session bool) {
			op := command.OpLockRelease
			if session {
				op = command.OpSessionRelease
			}
			d.do(commandtest.New(op, commandtest.Args{"Key": []byte("x"), "Token": []byte("a")}))
		},
		"expiry of its lease": func(d *desk, _ bool) { d.now++ },
		"force": func(d *desk, session bool) {
			op := command.OpLockForceRelease
			if session {
				op = command.OpSessionForceRelease
			}
			d.do(commandtest.New(op, commandtest.Args{"Key": []byte("x")}))
		},
	}
	for what, end := range ends {
		for _, session := range []bool{true, false} {
			d := newDesk(t)
			ask := func(token string, lease int64) bool {
				if session {
					return d.open("x", token, lease).Response.Locked
				}
				return d.acquire("x", token, lease, false).Status == command.OK
			}
			if !ask("a", 1000) {
				t.Fatal("the first is not granted a free lock")
			}
			for _, step := range []int64{0, 1, 500, 498} { // up to the last millisecond
				d.now += step
				for _, other := range []string{"b", "aa", "A", ""} {
					if other == "" && !session {
						continue
					}
					if ask(other, 1000) {
						t.Errorf("session %v, %d ms after the grant: token %q was granted it too", session, d.now-start, other)
					}
				}
			}
			end(d, session)
			if !ask("b", 1000) {
				t.Errorf("session %v: after %s the next is not granted it", session, what)
			}
			if ask("a", 1000) {
				t.Errorf("session %v: after %s both have it", session, what)
			}
		}
	}
}

func TestPromise2OnlyTheTokenReleases(t *testing.T) {
	d := newDesk(t)
	d.open("x", "token", 1000)
	d.acquire("x", "token", 1000, false)
	for _, wrong := range []string{"", "t", "tokem", "token ", "TOKEN", "token\x00"} {
		for _, c := range []command.Command{
			&command.SessionRelease{},
			&command.SessionRevoke{},
			&command.LockRelease{},
			&command.SessionRenew{Lease: 9 * time.Second},
			&command.LockRenew{Lease: 9 * time.Second},
		} {
			commandtest.Set(c, commandtest.Args{"Key": "x", "Token": wrong})
			if r := d.do(c); r.Applied {
				t.Errorf("token %q did %d: %+v", wrong, c.Op(), r)
			}
		}
		d.do(&command.SessionDestroy{Header: forKey("x"), Token: []byte(wrong)})
		d.commit("x", &command.SessionCommit{
			Guard:   command.Guard{Token: []byte(wrong), FencingToken: uint64(d.now) << stampBits},
			Release: true,
		})
	}
	if r := d.open("x", "other", 1000); r.Status != command.Busy {
		t.Error("the session's lock is gone")
	}
	if r := d.acquire("x", "other", 1000, false); r.Status != command.Busy {
		t.Error("the lock is gone")
	}

	// An expired lock never matches, not even its own token.
	d.now += 1000
	for _, c := range []command.Command{&command.SessionRelease{}, &command.LockRelease{}, &command.SessionRevoke{}} {
		commandtest.Set(c, commandtest.Args{"Key": "x", "Token": "token"})
		if r := d.do(c); r.Applied {
			t.Errorf("an expired lock matched its token: op %d", c.Op())
		}
	}
}

func TestPromise3NoStaleWrite(t *testing.T) {
	type visit struct{ a, b openReply }
	// The store forgets the visit of b, which came after a.
	forget := func(d *desk) {
		d.now += 1000
		d.write("id", "b", d.open("id", "b", 10).Response.FencingToken, "b's")
		d.now += 100_000
		d.sweep()
	}
	for what, c := range map[string]struct {
		between func(d *desk, v *visit)
		why     []command.Reason // of the refusal; nil: the write is accepted
	}{
		"nobody else came, in time":         {func(d *desk, _ *visit) { d.now += 500 }, nil},
		"nobody else came, late":            {func(d *desk, _ *visit) { d.now += 50_000 }, nil},
		"another asked in vain":             {func(d *desk, _ *visit) { d.open("id", "b", 1000) }, nil},
		"another read without a lock":       {func(d *desk, _ *visit) { d.open("id", "", 0) }, nil},
		"the client's connection broke":     {func(d *desk, _ *visit) { d.do(&command.SessionRevoke{Header: forKey("id"), Token: []byte("a")}) }, nil},
		"an operator took the lock away":    {func(d *desk, _ *visit) { d.do(&command.SessionForceRelease{Header: forKey("id")}) }, nil},
		"another holds it":                  {func(d *desk, v *visit) { d.now += 1000; v.b = d.open("id", "b", 1000) }, []command.Reason{command.Superseded}},
		"another held it, and its time too": {func(d *desk, v *visit) { d.now += 1000; d.open("id", "b", 1000); d.now += 5000 }, []command.Reason{command.Superseded}},
		"another wrote and left": {func(d *desk, v *visit) {
			d.now += 1000
			v.b = d.open("id", "b", 1000)
			d.write("id", "b", v.b.Response.FencingToken, "b's")
		}, []command.Reason{command.Superseded}},
		"another came and left without a word": {func(d *desk, v *visit) {
			d.now += 1000
			d.open("id", "b", 1000)
			d.do(&command.SessionRelease{Header: forKey("id"), Token: []byte("b")})
		}, []command.Reason{command.Superseded, command.Forgotten}},
		"another came, and the store forgot it": {func(d *desk, _ *visit) { forget(d) }, []command.Reason{command.Forgotten}},
		"that, and a write without a lock": {func(d *desk, _ *visit) {
			forget(d)
			d.commit("id", &command.SessionCommit{Value: []byte("free")})
		}, []command.Reason{command.Forgotten}},
		"that, and a destruction long ago": {func(d *desk, _ *visit) {
			forget(d)
			d.commit("id", &command.SessionCommit{Value: []byte("free")})
			d.do(&command.SessionDestroy{Header: forKey("id")})
			d.now += remember
		}, []command.Reason{command.Forgotten}},
		"it was destroyed": {func(d *desk, _ *visit) { d.do(&command.SessionDestroy{Header: forKey("id")}) }, []command.Reason{command.Destroyed}},
		"it was destroyed and begun anew": {func(d *desk, v *visit) {
			d.do(&command.SessionDestroy{Header: forKey("id"), Token: []byte("a")})
			v.b = d.open("id", "b", 1000)
			d.write("id", "b", v.b.Response.FencingToken, "b's")
		}, []command.Reason{command.Destroyed}},
	} {
		t.Run(what, func(t *testing.T) {
			d := newDesk(t)
			var v visit
			d.commit("id", &command.SessionCommit{Value: []byte("before"), TTLMillis: 100 * remember})
			v.a = d.open("id", "a", 1000)
			c.between(d, &v)
			before := d.peek("id")
			r := d.write("id", "a", v.a.Response.FencingToken, "a's")
			after := d.peek("id")
			if c.why == nil {
				if !r.Applied || after != "a's" {
					t.Errorf("the write is %+v (%v), and the data %q", r, r.Reason, after)
				}
				return
			}
			wantRefused(t, "the write", r.Result, c.why...)
			if after != before {
				t.Errorf("the refused write changed the data from %q to %q", before, after)
			}
		})
	}
}

func TestPromise3NoStaleWriteWithoutALock(t *testing.T) {
	// A client without a lock overwrites the session, as it chose. But it can't bring back a
	// session that was destroyed after it read it.
	d := newDesk(t)
	free := d.open("id", "", 0)
	if r := d.commit("id", &command.SessionCommit{Guard: command.Guard{FencingToken: free.Response.FencingToken}, Value: []byte("x")}); !r.Applied {
		t.Errorf("the write: %+v", r)
	}
	d.do(&command.SessionDestroy{Header: forKey("id")})
	wantRefused(t, "the write after the destruction", d.commit("id", &command.SessionCommit{Guard: command.Guard{FencingToken: free.Response.FencingToken}, Value: []byte("y")}).Result, command.Destroyed)
	again := d.open("id", "", 0)
	if r := d.commit("id", &command.SessionCommit{Guard: command.Guard{FencingToken: again.Response.FencingToken}, Value: []byte("z")}); !r.Applied {
		t.Errorf("the write of one who read after the destruction: %+v", r)
	}
}

func TestPromise7SessionsAndLocksAreNeverEvicted(t *testing.T) {
	s := New(Limits{Total: 400_000})
	d := &desk{t: t, s: s, now: start, in: command.Keyspace{Tenant: "default"}}
	for i := range 100 {
		id := fmt.Sprintf("id%d", i)
		o := d.open(id, "t", 10_000_000)
		d.commit(id, &command.SessionCommit{
			Guard:     command.Guard{Token: []byte("t"), FencingToken: o.Response.FencingToken},
			Value:     []byte(id),
			TTLMillis: 10_000_000,
		})
		d.acquire(id, "t", 0, false)
	}
	for i := range 5000 { // several times what fits
		d.now++
		if r := d.do(&command.Set{Header: forKey(fmt.Appendf(nil, "k%d", i)), Value: make([]byte, 500)}); !r.Applied {
			t.Fatalf("value %d: %+v", i, r)
		}
	}
	if st := commandtest.Run(d.do, &command.GetStats{}).Response; st.Evicted == 0 || st.Values == 0 || st.Bytes > st.Limit {
		t.Errorf("the test evicted nothing, or everything, or too late: %+v", st)
	}
	for range 3 { // nor does any flush touch them
		d.do(&command.Flush{})
	}
	for i := range 100 {
		id := fmt.Sprintf("id%d", i)
		if got := d.peek(id); got != id {
			t.Errorf("session %s has %q", id, got)
		}
		if r := d.open(id, "other", 1); r.Status != command.Busy {
			t.Errorf("the lock of session %s is gone", id)
		}
		if r := d.acquire(id, "other", 1, false); r.Status != command.Busy {
			t.Errorf("lock %s is gone", id)
		}
	}
}
