package store

import (
	"bytes"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

const secretID = "QZXJ-session-id"

// The extension and the Composer client test the same vector.
func TestHandleOf_KnownValue(t *testing.T) {
	if got := command.HandleOf("abc"); got != "ce146e03ef168d7e" || !got.Valid() {
		t.Errorf("got %q", got)
	}
}

// TestOperations_RevealNoSessionID covers future operations too: the result for a correct prefix
// must equal the result for a wrong one, in every field that can carry a guess.
func TestOperations_RevealNoSessionID(t *testing.T) {
	fields := []string{"", "Key", "Expected", "NamePrefix", "KeyPrefix", "Prefix", "Handle", "Label", "ExceptID"}
	for _, op := range command.Ops() {
		for _, field := range fields {
			run := func(guess string) []byte {
				d := newDesk(t)
				d.commit(secretID, &command.SessionCommit{Value: []byte("data"), TTLMillis: 60_000})
				d.do(&command.SessionOpen{
					Header: forKey(secretID),
					Claim:  command.Claim{Token: []byte("QZXJ-token"), Lease: 60 * time.Second},
				})
				d.now++
				c := commandtest.New(op, commandtest.Args{"Token": []byte("t"), "Limit": 100, "Pairs": [][]byte{[]byte("f"), []byte("1")}})
				if field != "" {
					commandtest.Set(c, commandtest.Args{field: guess})
				}
				return applyEncoded(d.do, c)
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
		filter *command.EndSessions
		left   []string
	}{
		"label":          {&command.EndSessions{SessionFilter: command.SessionFilter{Label: alice}}, nil},
		"except":         {&command.EndSessions{SessionFilter: command.SessionFilter{Label: alice, ExceptID: []byte("phone")}}, []string{"phone"}},
		"handle":         {&command.EndSessions{SessionFilter: command.SessionFilter{Label: alice, Handle: command.HandleOf("phone")}}, []string{"laptop"}},
		"foreign handle": {&command.EndSessions{SessionFilter: command.SessionFilter{Label: alice, Handle: command.HandleOf("tablet")}}, []string{"phone", "laptop"}},
		"foreign ID":     {&command.EndSessions{Header: forKey("tablet"), SessionFilter: command.SessionFilter{Label: alice}}, []string{"phone", "laptop"}},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDesk(t)
			for id, label := range map[string]string{"phone": "alice", "laptop": "alice", "tablet": "bob"} {
				d.commit(id, &command.SessionCommit{Value: []byte("x"), Label: []byte(label), TTLMillis: 60_000})
			}
			if r := commandtest.Run(d.do, test.filter); int(r.Response.Count) != 2-len(test.left) || r.Changed != (r.Response.Count > 0) {
				t.Errorf("ended %d, changed %t", r.Response.Count, r.Changed)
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
	unlock := &command.UnlockSession{
		SessionFilter: command.SessionFilter{Handle: command.HandleOf(secretID)},
		FencingToken:  session.Response.FencingToken - 1,
	}
	if commandtest.Run(d.do, unlock).Response.Count != 0 {
		t.Error("a stale fencing token released the session")
	}
	unlock.FencingToken = session.Response.FencingToken
	if commandtest.Run(d.do, unlock).Response.Count != 1 || !d.open(secretID, "u", 60_000).Response.Locked {
		t.Error("the session was not released")
	}

	first := d.acquire("shared", "a", 0, true)
	second := d.acquire("shared", "b", 0, true)
	force := &command.LockForceRelease{Header: forKey("shared"), FencingToken: first.Response.FencingToken}
	for _, want := range []bool{true, false} {
		if got := d.do(force).Applied; got != want {
			t.Errorf("released: %t, want %t", got, want)
		}
	}
	if holds := commandtest.Run(d.do, &command.LockInspect{Header: forKey(force.Key)}).Response.Lock.Holds; len(holds) != 1 || holds[0].FencingToken != second.Response.FencingToken {
		t.Errorf("remaining holders: %+v", holds)
	}
}

func TestSelection_UsesShardClock(t *testing.T) {
	d := newDesk(t)
	d.commit(secretID, &command.SessionCommit{Value: []byte("x"), TTLMillis: 1000})
	opened := d.open(secretID, "t", 1000)
	clock := func(int) int64 { return d.now }
	for _, op := range []command.Op{command.OpUnlockSession, command.OpEndSessions} {
		// Now is the time of another group, at which the session and its lease have expired.
		c := commandtest.New(op, commandtest.Args{"Keyspace": d.in, "Handle": command.HandleOf(secretID), "Now": d.now + 2000})
		d.s.ApplyWithClock(c, clock)
		if r := command.ResponseOf[command.CountResponse](c); r.Count != 1 {
			t.Errorf("op %d affected %d sessions", op, r.Count)
		}
	}
	late := &command.SessionCommit{
		Guard:     command.Guard{Token: []byte("t"), FencingToken: opened.Response.FencingToken},
		Value:     []byte("late"),
		TTLMillis: 1000,
	}
	if r := d.commit(secretID, late); r.Reason != command.Destroyed {
		t.Errorf("a late write got %q", r.Reason)
	}
}
