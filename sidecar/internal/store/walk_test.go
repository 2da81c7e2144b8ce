package store

import (
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
)

// inOneShard returns names whose keys are all in shard 7. There are several times as many as a
// command looks at without a pause.
var inOneShard = sync.OnceValue(func() (names [][]byte) {
	for i := 0; len(names) < 5*atOnce; i++ {
		name := strconv.AppendInt([]byte("name"), int64(i), 10)
		if ShardOfKey(name) == 7 {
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
	sets := make([]Command, 2*stepSize)
	fill := func(d *desk) {
		for _, name := range names {
			d.do(Command{Op: OpSessionCommit, Key: name, Value: []byte("data"), TTL: 1000})
			d.do(Command{Op: OpSessionOpen, Key: name, Token: []byte("t"), Lease: 1000})
			d.do(Command{Op: OpLockAcquire, Key: name, Token: []byte("t"), Lease: 1000})
			d.do(Command{Op: OpSet, Key: name, Value: []byte("v"), TTL: 1000})
			d.do(Command{Op: OpSet, Space: Space{Tenant: d.in.Tenant, Bucket: string(name)}, Key: name, Value: []byte("v")})
		}
		for i := range sets {
			sets[i] = Command{Op: OpSet, Space: d.in, Key: names[i%entries], Value: []byte("w")}
		}
	}
	for what, x := range map[string]struct {
		c     Command
		later int64 // ms
		least int   // pauses
	}{
		"sessions":         {Command{Op: OpListSession, Handle: "x", Limit: 10}, 0, 5},
		"locks":            {Command{Op: OpListLocks, Match: []byte("x"), Limit: 10}, 0, 5},
		"held locks":       {Command{Op: OpListHeld, Limit: 1 << 20}, 0, 10},
		"ending sessions":  {Command{Op: OpEndSessions}, 0, 5},
		"unlock by handle": {Command{Op: OpUnlockSession, Handle: "x"}, 0, 5},
		"spaces":           {Command{Op: OpListSpaces, Limit: 10}, 0, 5},
		"statistics":       {Command{Op: OpStats}, 0, 5},
		"a scan":           {Command{Op: OpScan, Match: []byte("x"), Limit: 10}, 0, 5},
		"a random key":     {Command{Op: OpRandomKey}, 1000, 5},
		"a sweep":          {Command{Op: OpSweep, Cursor: 7, Limit: entries}, 1000, 5},
		"a batch":          {Command{Op: OpBatch, Batch: sets}, 0, 1},
		"room for others":  {Command{Op: OpSet, Key: names[0]}, 0, 2},
	} {
		d := newDesk(t)
		fill(d)
		if what == "room for others" {
			d.s.total.limit = d.s.total.bytes.Load()
			x.c.Value = noise(int(d.s.total.values.Load() / 2))
		}
		d.now += x.later
		pauses := 0
		x.c.Yield = func() bool {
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
		x.c.Yield = func() bool { pauses++; return false }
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
		d.do(Command{Op: OpSessionCommit, Key: id, Value: []byte("data"), TTL: 1000})
	}
	for id, want := range map[string]int{string(names[9]): 1, string(names[9][:5]): 0, "name": 0} {
		c := Command{Op: OpListSession, Key: []byte(id), Limit: 10, Yield: func() bool {
			t.Errorf("id %q: many entries are looked at", id)
			return true
		}}
		if got := d.do(c).Sessions; len(got) != want || want == 1 && got[0].Handle != HandleOf(id) {
			t.Errorf("id %q: %+v, want %d", id, got, want)
		}
	}
}
