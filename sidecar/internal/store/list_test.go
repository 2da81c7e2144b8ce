package store

import (
	"fmt"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

func TestListsAreOfOneTenantAndOfWhatBeginsSo(t *testing.T) {
	d := newDesk(t)
	for _, tenant := range []string{"default", "other"} {
		for _, id := range []string{"aa1", "aa2", "b"} {
			in := command.Keyspace{Tenant: tenant, Bucket: id}
			d.do(&command.SessionCommit{Header: command.ForKey(in, []byte(id)), Value: []byte("x"), TTLMillis: 1000})
			d.do(&command.SessionOpen{
				Header: command.ForKey(in, []byte(id)),
				Claim:  command.Claim{Token: []byte("t"), Lease: time.Second},
			})
			d.do(&command.LockAcquire{Header: command.ForKey(in, []byte(id)), Claim: command.Claim{Token: []byte("t")}})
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
		header := command.Header{Keyspace: command.Keyspace{Tenant: c.tenant, Bucket: "ignored"}}
		t.Run(fmt.Sprintf("%s %s", c.tenant, c.match), func(t *testing.T) {
			if got := commandtest.Run(d.do, &command.ListSessions{Header: header, Limit: 100}).Response.Sessions; len(got) != c.sessions {
				t.Errorf("the sessions are %+v, want %d", got, c.sessions)
			}
			if got := commandtest.Run(d.do, &command.ListHeldLocks{Header: header, NamePrefix: []byte(c.match), Limit: 100}).Response.Locks; len(got) != c.locks {
				t.Errorf("the held locks are %+v, want %d", got, c.locks)
			}
		})
	}
	if got := commandtest.Run(d.do, &command.ListHeldLocks{Limit: 3}).Response.Locks; len(got) != 3 {
		t.Errorf("a list of at most 3 has %+v", got)
	}
	in := command.Keyspace{Tenant: "default", Bucket: "b"}
	if got := commandtest.Run(d.do, &command.ListLocks{Header: command.Header{Keyspace: in}, NamePrefix: []byte("b"), Limit: 9}).Response.Locks; len(got) != 1 || got[0].Session || got[0].Name != "b" {
		t.Errorf("the named locks of a space are %+v", got)
	}
}

// A listing yields after every atOnce entries, so one that never yields has visited fewer.
func TestListHeld_StopsAtLimitAndSkipsOtherTenants(t *testing.T) {
	d := newDesk(t)
	names := inOneShard()
	for tenant, count := range map[string]int{"small": 50, "large": 2 * atOnce} {
		for _, name := range names[:count] {
			d.do(&command.LockAcquire{Header: command.ForKey(command.Keyspace{Tenant: tenant}, name), Claim: command.Claim{Token: name}})
		}
	}
	for tenant, want := range map[string]int{"small": 50, "large": 100} {
		c := &command.ListHeldLocks{Header: command.Header{Keyspace: command.Keyspace{Tenant: tenant}}, Limit: 100}
		c.Only = new(command.OneShard(command.ShardOfKey(names[0])))
		c.Yield = func() bool {
			t.Errorf("tenant %s: the listing visited too many locks", tenant)
			return true
		}
		if got := len(commandtest.Run(d.do, c).Response.Locks); got != want {
			t.Errorf("tenant %s: listed %d locks, want %d", tenant, got, want)
		}
	}
}

func TestListSessionsShowsRecordsOnly(t *testing.T) {
	d := newDesk(t)
	d.commit("one", &command.SessionCommit{Value: []byte("12345"), TTLMillis: 1000})
	d.open("two", "a", 1000) // locked, without a record
	d.do(&command.SessionDestroy{Header: forKey("three")})
	d.commit("four", &command.SessionCommit{Value: []byte("x"), TTLMillis: 5})
	d.now += 5
	r := commandtest.Run(d.do, &command.ListSessions{Limit: 10})
	if len(r.Response.Sessions) != 1 {
		t.Fatalf("the list is %+v, want one session", r.Response.Sessions)
	}
	if s := r.Response.Sessions[0]; s.Handle != command.HandleOf("one") || s.Size != 5 || s.ExpiresAt != start+1000 || s.Locked || s.Keyspace != d.in {
		t.Errorf("its session is %+v", s)
	}
	for i := range 20 {
		d.commit(fmt.Sprintf("many%d", i), &command.SessionCommit{Value: []byte("x")})
	}
	if r := commandtest.Run(d.do, &command.ListSessions{Limit: 7}); len(r.Response.Sessions) != 7 {
		t.Errorf("a list of at most 7 has %d", len(r.Response.Sessions))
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
	for _, l := range commandtest.Run(d.s.Apply, &command.ListOldestLocks{Header: command.Header{Now: d.now}, Limit: 4}).Response.Locks {
		got = append(got, l.Name)
	}
	if fmt.Sprint(got) != fmt.Sprintf("[%s 2 %s 4]", command.HandleOf("0"), command.HandleOf("3")) {
		t.Errorf("the oldest are %v", got)
	}
}

// TestOnlySomeShardsAreLookedAt: commands that normally cover all shards respect Header.Only.
func TestOnlySomeShardsAreLookedAt(t *testing.T) {
	d := newDesk(t)
	some := command.ShardSet{0x1111, 0xffff, 0, 1 << 63}
	others := command.AllShards()
	others.Remove(some)
	for i := range 2000 {
		name := fmt.Sprint("n", i)
		d.set(name, "value", 0)
		d.acquire(name, "t", 0, false)
		d.commit(name, &command.SessionCommit{Value: []byte("data")})
	}
	count := func(op command.Op, only *command.ShardSet) (n int64) {
		c := commandtest.New(op, commandtest.Args{"Limit": 10_000, "Only": only})
		d.do(c)
		switch c := c.(type) {
		case *command.ListKeyspaces:
			for _, info := range c.Response.Keyspaces {
				n += int64(info.Values)
			}
			return n
		case *command.CountKeys:
			return c.Response.Count
		case *command.GetStats:
			return int64(c.Response.Values+c.Response.Locks) + c.Response.Bytes
		}
		return int64(commandtest.Listed(c))
	}
	for _, op := range []command.Op{command.OpScan, command.OpListLocks, command.OpListHeldLocks, command.OpListOldestLocks, command.OpListSessions, command.OpListKeyspaces, command.OpCountKeys, command.OpGetStats} {
		if a, b, all := count(op, &some), count(op, &others), count(op, nil); a == 0 || b == 0 || a+b != all {
			t.Errorf("command %d: %d and %d of %d", op, a, b, all)
		}
	}
	for i := range uint64(1000) {
		if r := commandtest.Run(d.do, &command.RandomKey{Header: command.Header{Only: &some}, Seed: i * 0x9E3779B97F4A7C15}); !r.Found || !some.Has(command.ShardOfKey([]byte(r.Response.Key))) {
			t.Fatalf("a random key: %+v", r)
		}
	}
	d.do(&command.Flush{Header: command.Header{Only: &some}})
	if a, b, all := count(command.OpCountKeys, &some), count(command.OpCountKeys, &others), count(command.OpCountKeys, nil); a != 0 || b == 0 || b != all {
		t.Errorf("after a flush there are %d and %d of %d values", a, b, all)
	}
}
