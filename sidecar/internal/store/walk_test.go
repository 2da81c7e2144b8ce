package store

import (
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

// inOneShard returns names whose keys are all in shard 7. There are several times as many as a
// command looks at without a pause.
var inOneShard = sync.OnceValue(func() (names [][]byte) {
	for i := 0; len(names) < 5*atOnce; i++ {
		name := strconv.AppendInt([]byte("name"), int64(i), 10)
		if command.ShardOfKey(name) == 7 {
			names = append(names, name)
		}
	}
	return names
})

// noise returns n bytes that can't be compressed.
func noise(n int) []byte {
	b := make([]byte, n)
	rand.NewChaCha8([32]byte{1}).Read(b)
	return b
}

// TestLongCommandsPause: a command that looks at many entries holds a shard only for a few of them
// at a time. In between it asks whether to go on.
func TestLongCommandsPause(t *testing.T) {
	names := inOneShard()
	entries := len(names)
	sets := make([]command.Command, 2*stepSize)
	fill := func(d *desk) {
		for _, name := range names {
			d.do(&command.SessionCommit{Header: forKey(name), Value: []byte("data"), TTLMillis: 1000})
			d.do(&command.SessionOpen{Header: forKey(name), Claim: command.Claim{Token: []byte("t"), Lease: time.Second}})
			d.do(&command.LockAcquire{Header: forKey(name), Claim: command.Claim{Token: []byte("t"), Lease: time.Second}})
			d.do(&command.Set{Header: forKey(name), Expiry: command.Expiry{TTLMillis: 1000}, Value: []byte("v")})
			d.do(&command.Set{
				Header: command.ForKey(command.Keyspace{Tenant: d.in.Tenant, Bucket: string(name)}, name),
				Value:  []byte("v"),
			})
		}
		for i := range sets {
			sets[i] = &command.Set{Header: command.ForKey(d.in, names[i%entries]), Value: []byte("w")}
		}
	}
	for what, x := range map[string]struct {
		c     command.Command
		later int64 // ms
		least int   // pauses
	}{
		"sessions":         {&command.ListSessions{SessionFilter: command.SessionFilter{Handle: "x"}, Limit: 10}, 0, 5},
		"locks":            {&command.ListLocks{NamePrefix: []byte("x"), Limit: 10}, 0, 5},
		"held locks":       {&command.ListHeldLocks{Limit: 1 << 20}, 0, 10},
		"ending sessions":  {&command.EndSessions{}, 0, 5},
		"unlock by handle": {&command.UnlockSession{SessionFilter: command.SessionFilter{Handle: "x"}}, 0, 5},
		"spaces":           {&command.ListKeyspaces{Limit: 10}, 0, 5},
		"statistics":       {&command.GetStats{}, 0, 5},
		"a scan":           {&command.Scan{KeyPrefix: []byte("x"), Limit: 10}, 0, 5},
		"a random key":     {&command.RandomKey{}, 1000, 5},
		"a sweep":          {&command.Sweep{Shard: 7, Limit: entries}, 1000, 5},
		"a batch":          {&command.Batch{Commands: sets}, 0, 1},
		"room for others":  {&command.Set{Header: forKey(names[0])}, 0, 2},
	} {
		d := newDesk(t)
		fill(d)
		if what == "room for others" {
			d.s.total.limit = d.s.total.bytes.Load()
			x.c.(*command.Set).Value = noise(int(d.s.total.values.Load() / 2))
		}
		d.now += x.later
		pauses := 0
		x.c.Head().Yield = func() bool {
			pauses++
			for _, sh := range d.s.everyShard() {
				if !sh.mu.TryLock() {
					t.Fatalf("%s: shard %d is held during a pause", what, sh.number)
				}
				sh.mu.Unlock()
			}
			return true
		}
		d.do(x.c)
		if pauses < x.least {
			t.Errorf("%s: %d pauses among %d entries, want %d at least", what, pauses, entries, x.least)
		}
		d.sound()
		pauses = 0
		x.c.Head().Yield = func() bool { pauses++; return false }
		if d.do(x.c); pauses > 2 {
			t.Errorf("%s: it goes on although it was to be given up", what)
		}
	}
}

// TestAWholeIDIsLookedUp: a complete session id is looked up and not searched for, so the time
// tells nothing about other ids.
func TestAWholeIDIsLookedUp(t *testing.T) {
	d := newDesk(t)
	names := inOneShard()
	for _, id := range names {
		d.do(&command.SessionCommit{Header: forKey(id), Value: []byte("data"), TTLMillis: 1000})
	}
	for id, want := range map[string]int{string(names[9]): 1, string(names[9][:5]): 0, "name": 0} {
		c := &command.ListSessions{
			Header: command.Header{
				Key: []byte(id),
				Yield: func() bool {
					t.Errorf("id %q: many entries are looked at", id)
					return true
				},
			},
			Limit: 10,
		}
		if got := commandtest.Run(d.do, c).Response.Sessions; len(got) != want || want == 1 && got[0].Handle != command.HandleOf(id) {
			t.Errorf("id %q: %+v, want %d", id, got, want)
		}
	}
}
