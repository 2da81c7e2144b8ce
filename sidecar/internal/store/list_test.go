package store

import (
	"fmt"
	"testing"
)

func TestListsAreOfOneTenantAndOfWhatBeginsSo(t *testing.T) {
	d := newDesk(t)
	for _, tenant := range []string{"default", "other"} {
		for _, id := range []string{"aa1", "aa2", "b"} {
			in := Space{Tenant: tenant, Bucket: id}
			d.do(Command{Op: OpSessionCommit, Space: in, Key: []byte(id), Value: []byte("x"), TTL: 1000})
			d.do(Command{Op: OpSessionOpen, Space: in, Key: []byte(id), Token: []byte("t"), Lease: 1000})
			d.do(Command{Op: OpLockAcquire, Space: in, Key: []byte(id), Token: []byte("t")})
		}
	}
	for _, c := range []struct {
		tenant, match   string
		sessions, locks int
	}{
		{"default", "", 3, 6},
		{"default", "aa", 3, 2},
		{"other", "b", 3, 1},
		{"nobody", "", 0, 0},
		{"", "", 6, 12},
		{"", "aa1", 6, 2},
		{"", "aa11", 6, 0},
	} {
		list := Command{Space: Space{Tenant: c.tenant, Bucket: "of no meaning here"}, Match: []byte(c.match), Limit: 100}
		t.Run(fmt.Sprintf("%s %s", c.tenant, c.match), func(t *testing.T) {
			list.Op = OpListSession
			if got := d.do(list).Sessions; len(got) != c.sessions {
				t.Errorf("the sessions are %+v, want %d", got, c.sessions)
			}
			list.Op = OpListHeld
			if got := d.do(list).Locks; len(got) != c.locks {
				t.Errorf("the held locks are %+v, want %d", got, c.locks)
			}
		})
	}
	if got := d.do(Command{Op: OpListHeld, Limit: 3}).Locks; len(got) != 3 {
		t.Errorf("a list of at most 3 has %+v", got)
	}
	in := Space{Tenant: "default", Bucket: "b"}
	if got := d.do(Command{Op: OpListLocks, Space: in, Match: []byte("b"), Limit: 9}).Locks; len(got) != 1 || got[0].Session || got[0].Name != "b" {
		t.Errorf("the named locks of a space are %+v", got)
	}
}

// A listing yields after every atOnce entries, so one that never yields has visited fewer.
func TestListHeld_StopsAtLimitAndSkipsOtherTenants(t *testing.T) {
	d := newDesk(t)
	names := inOneShard()
	for tenant, count := range map[string]int{"small": 50, "large": 2 * atOnce} {
		for _, name := range names[:count] {
			d.do(Command{Op: OpLockAcquire, Space: Space{Tenant: tenant}, Key: name, Token: name})
		}
	}
	for tenant, want := range map[string]int{"small": 50, "large": 100} {
		c := Command{Op: OpListHeld, Space: Space{Tenant: tenant}, Limit: 100}
		c.Only = new(oneShard(ShardOfKey(names[0])))
		c.Yield = func() bool {
			t.Errorf("tenant %s: the listing visited too many locks", tenant)
			return true
		}
		if got := len(d.do(c).Locks); got != want {
			t.Errorf("tenant %s: listed %d locks, want %d", tenant, got, want)
		}
	}
}

func TestListSessionsShowsRecordsOnly(t *testing.T) {
	d := newDesk(t)
	d.commit("one", Command{Value: []byte("12345"), TTL: 1000})
	d.open("two", "a", 1000) // locked, without a record
	d.do(Command{Op: OpSessionDestroy, Key: []byte("three")})
	d.commit("four", Command{Value: []byte("x"), TTL: 5})
	d.now += 5
	r := d.do(Command{Op: OpListSession, Limit: 10})
	if len(r.Sessions) != 1 {
		t.Fatalf("the list is %+v, want one session", r.Sessions)
	}
	if s := r.Sessions[0]; s.Handle != HandleOf("one") || s.Size != 5 || s.ExpiresAt != start+1000 || s.Locked || s.Space != d.in {
		t.Errorf("its session is %+v", s)
	}
	for i := range 20 {
		d.commit(fmt.Sprintf("many%d", i), Command{Value: []byte("x")})
	}
	if r := d.do(Command{Op: OpListSession, Limit: 7}); len(r.Sessions) != 7 {
		t.Errorf("a list of at most 7 has %d", len(r.Sessions))
	}
}

// TestTheOldestLocksAreListed: named locks and those of sessions, of all tenants.
func TestTheOldestLocksAreListed(t *testing.T) {
	d := newDesk(t)
	for i := range 500 {
		d.now++
		d.in.Tenant = fmt.Sprint("t", i%2)
		if name := fmt.Sprint(i); i%3 == 0 {
			d.open(name, "t", 60_000)
		} else {
			d.acquire(name, "t", 0, true)
		}
	}
	d.acquire("2", "another", 0, true)
	d.in.Tenant = "t1"
	d.unlock("1", "t")
	got := []string{}
	for _, l := range d.s.Apply(&Command{Op: OpListOldest, Now: d.now, Limit: 4}).Locks {
		got = append(got, l.Name)
	}
	if fmt.Sprint(got) != fmt.Sprintf("[%s 2 %s 4]", HandleOf("0"), HandleOf("3")) {
		t.Errorf("the oldest are %v", got)
	}
}

// TestOnlySomeShardsAreLookedAt: commands that normally cover all shards respect Command.Only.
func TestOnlySomeShardsAreLookedAt(t *testing.T) {
	d := newDesk(t)
	some := ShardSet{0x1111, 0xffff, 0, 1 << 63}
	others := AllShards()
	others.Remove(some)
	for i := range 2000 {
		name := fmt.Sprint("n", i)
		d.set(name, "value", 0)
		d.acquire(name, "t", 0, false)
		d.commit(name, Command{Value: []byte("data")})
	}
	count := func(op Op, only *ShardSet) int64 {
		r := d.do(Command{Op: op, Limit: 10_000, Only: only})
		for _, s := range r.Spaces {
			r.N += int64(s.Values)
		}
		return r.N + int64(len(r.Keys)+len(r.Locks)+len(r.Sessions)+r.Stats.Values+r.Stats.Locks) + r.Stats.Bytes
	}
	for _, op := range []Op{OpScan, OpListLocks, OpListHeld, OpListOldest, OpListSession, OpListSpaces, OpSize, OpStats} {
		if a, b, all := count(op, &some), count(op, &others), count(op, nil); a == 0 || b == 0 || a+b != all {
			t.Errorf("command %d: %d and %d of %d", op, a, b, all)
		}
	}
	for i := range uint64(1000) {
		if r := d.do(Command{Op: OpRandomKey, Cursor: i * 0x9E3779B97F4A7C15, Only: &some}); !r.Found || !some.Has(ShardOfKey([]byte(r.Keys[0]))) {
			t.Fatalf("a random key: %+v", r)
		}
	}
	d.do(Command{Op: OpFlush, Only: &some})
	if a, b, all := count(OpSize, &some), count(OpSize, &others), count(OpSize, nil); a != 0 || b == 0 || b != all {
		t.Errorf("after a flush there are %d and %d of %d values", a, b, all)
	}
}
