package store

import (
	"bytes"
	"testing"
)

const secretID = "QZXJ-session-id"

// The extension and the Composer client test the same vector.
func TestHandleOf_KnownValue(t *testing.T) {
	if got := HandleOf("abc"); got != "ce146e03ef168d7e" || !got.Valid() {
		t.Errorf("got %q", got)
	}
}

// TestOperations_RevealNoSessionID covers future operations too: the result for a correct prefix
// must equal the result for a wrong one, in every field that can carry a guess.
func TestOperations_RevealNoSessionID(t *testing.T) {
	fields := map[string]func(*Command, string){
		"none":     func(*Command, string) {},
		"Key":      func(c *Command, guess string) { c.Key = []byte(guess) },
		"Match":    func(c *Command, guess string) { c.Match = []byte(guess) },
		"Handle":   func(c *Command, guess string) { c.Handle = Handle(guess) },
		"Label":    func(c *Command, guess string) { c.Label = []byte(guess) },
		"ExceptID": func(c *Command, guess string) { c.ExceptID = []byte(guess) },
	}
	for op := range lastOp + 1 {
		if op == opSingleKeys {
			continue
		}
		for field, set := range fields {
			run := func(guess string) []byte {
				d := newDesk(t)
				d.commit(secretID, Command{Value: []byte("data"), TTL: 60_000})
				d.do(Command{Op: OpSessionOpen, Key: []byte(secretID), Token: []byte("QZXJ-token"), Lease: 60_000})
				d.now++
				c := Command{Op: op, Token: []byte("t"), Limit: 100, Pairs: [][]byte{[]byte("f"), []byte("1")}}
				set(&c, guess)
				return AppendResult(nil, new(d.do(c)))
			}
			result := run("QZXJ")
			if bytes.Contains(result, []byte("QZ")) {
				t.Errorf("op %d with %s: the result contains part of a credential", op, field)
			}
			if !bytes.Equal(result, run("nope")) {
				t.Errorf("op %d: %s confirms a prefix of the ID", op, field)
			}
		}
	}
}

func TestEndSessions_CombinesFilters(t *testing.T) {
	alice := []byte("alice")
	for name, test := range map[string]struct {
		filter Command
		left   []string
	}{
		"label":          {Command{Label: alice}, nil},
		"except":         {Command{Label: alice, ExceptID: []byte("phone")}, []string{"phone"}},
		"handle":         {Command{Label: alice, Handle: HandleOf("phone")}, []string{"laptop"}},
		"foreign handle": {Command{Label: alice, Handle: HandleOf("tablet")}, []string{"phone", "laptop"}},
		"foreign ID":     {Command{Label: alice, Key: []byte("tablet")}, []string{"phone", "laptop"}},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDesk(t)
			for id, label := range map[string]string{"phone": "alice", "laptop": "alice", "tablet": "bob"} {
				d.commit(id, Command{Value: []byte("x"), Label: []byte(label), TTL: 60_000})
			}
			test.filter.Op = OpEndSessions
			if r := d.do(test.filter); int(r.N) != 2-len(test.left) || r.Changed != (r.N > 0) {
				t.Errorf("ended %d, changed %t", r.N, r.Changed)
			}
			d.wantLabelled("alice", test.left...)
			d.wantLabelled("bob", "tablet")
			d.sound()
		})
	}
}

func TestForcedRelease_ChecksFencingToken(t *testing.T) {
	d := newDesk(t)
	session := d.open(secretID, "t", 60_000)
	unlock := Command{Op: OpUnlockSession, Handle: HandleOf(secretID), Fence: session.Fence - 1}
	if d.do(unlock).N != 0 {
		t.Error("a stale fencing token released the session")
	}
	unlock.Fence = session.Fence
	if d.do(unlock).N != 1 || !d.open(secretID, "u", 60_000).Locked {
		t.Error("the session was not released")
	}

	first := d.acquire("shared", "a", 0, true)
	second := d.acquire("shared", "b", 0, true)
	force := Command{Op: OpLockForce, Key: []byte("shared"), Fence: first.Fence}
	for _, want := range []bool{true, false} {
		if got := d.do(force).Done; got != want {
			t.Errorf("released: %t, want %t", got, want)
		}
	}
	if holds := d.do(Command{Op: OpLockInfo, Key: force.Key}).Locks[0].Holds; len(holds) != 1 || holds[0].Fence != second.Fence {
		t.Errorf("remaining holders: %+v", holds)
	}
}

func TestSelection_UsesShardClock(t *testing.T) {
	d := newDesk(t)
	d.commit(secretID, Command{Value: []byte("x"), TTL: 1000})
	opened := d.open(secretID, "t", 1000)
	clock := func(int) int64 { return d.now }
	for _, op := range []Op{OpUnlockSession, OpEndSessions} {
		// Now is the time of another group, at which the session and its lease have expired.
		c := Command{Op: op, Space: d.in, Handle: HandleOf(secretID), Now: d.now + 2000}
		if r := d.s.ApplyWithClock(&c, clock); r.N != 1 {
			t.Errorf("op %d affected %d sessions", op, r.N)
		}
	}
	late := Command{Value: []byte("late"), Token: []byte("t"), Fence: opened.Fence, TTL: 1000}
	if r := d.commit(secretID, late); r.Reason != Destroyed {
		t.Errorf("a late write got %q", r.Reason)
	}
}
