package store

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

// balance returns the memory that the store reports, and the sum over its shards.
func (d *desk) balance() (told, added int64) {
	for _, sh := range d.s.everyShard() {
		added += sh.bytes
		var values, entries int64
		for _, b := range sh.buckets {
			before := values
			values += bucketCost(b.name.Bucket)
			for _, v := range b.values {
				values += v.cost
			}
			if values-before != b.bytes {
				d.t.Fatalf("bucket %v: its values cost %d, %d are charged", b.name, values-before, b.bytes)
			}
		}
		for _, sp := range sh.spaces {
			entries += bucketCost(sp.name.Bucket)
			for _, x := range sp.sessions {
				entries += x.cost
			}
			for _, l := range sp.locks {
				entries += l.charged
			}
		}
		if values != sh.valueBytes || values+entries != sh.bytes {
			d.t.Fatalf("shard %d: values cost %d and %d are charged, all costs %d and %d are charged",
				sh.number, values, sh.valueBytes, values+entries, sh.bytes)
		}
	}
	return d.s.total.bytes.Load(), added
}

// TestASmallCacheSurvivesBesideALargeOne: when tenants share one limit, the largest makes room.
func TestASmallCacheSurvivesBesideALargeOne(t *testing.T) {
	for what, limits := range map[string]Limits{
		"a common limit":                {Total: 1 << 20},
		"a common limit, by expiry":     {Total: 1 << 20, Eviction: EvictVolatileTTL},
		"limits of their own, as large": {Tenant: 1 << 20},
	} {
		d := newDesk(t)
		d.s = New(limits)
		put := func(tenant string, n int) command.Stats {
			d.in.Tenant = tenant
			for i := range n {
				d.now++
				d.do(&command.Set{
					Header: forKey(fmt.Append(nil, "k", i)),
					Expiry: command.Expiry{TTLMillis: 1 << 40},
					Value:  make([]byte, 500),
				})
			}
			return commandtest.Run(d.do, &command.GetStats{}).Response
		}
		put("small", 100)
		large := put("large", 10_000)
		if small := put("small", 200); small.Values != 200 || small.Evicted != 0 {
			t.Errorf("%s: %d of 200 are left, %d were evicted", what, small.Values, small.Evicted)
		}
		if large.Evicted == 0 || large.Values == 0 || large.Bytes > 1<<20 {
			t.Errorf("%s: of the large one's %d are left in %d bytes, %d were evicted", what, large.Values, large.Bytes, large.Evicted)
		}
	}
}

func TestStatsCountWhatIsThere(t *testing.T) {
	d := newDesk(t)
	var sum int64
	for n, tenant := range []string{"a", "b", "c"} {
		d.in.Tenant = tenant
		for i := range n {
			id := fmt.Sprint("id", i)
			d.set(id, "v", 0)
			d.commit(id, &command.SessionCommit{Value: []byte("v")})
			d.open(id, "t", 1000)
			d.open(id+"without data", "t", 1000)
			d.acquire(id, "t", 1000, true)
			d.acquire(id, "u", 100, true)
		}
		st := commandtest.Run(d.do, &command.GetStats{}).Response
		if st.Values != n || st.Sessions != n || st.Locks != 3*n {
			t.Errorf("tenant %s: %+v, want %d of each, and %d locks", tenant, st, n, 3*n)
		}
		sum += st.Bytes
	}
	all := commandtest.Run(d.s.Apply, &command.GetStats{Header: command.Header{Now: d.now}}).Response
	if all.Values != 3 || all.Sessions != 3 || all.Locks != 9 || all.Bytes != sum {
		t.Errorf("of all: %+v", all)
	}
	d.now += 1000
	d.sweep()
	if n := commandtest.Run(d.s.Apply, &command.GetStats{Header: command.Header{Now: d.now}}).Response.Locks; n != 0 {
		t.Errorf("%d locks are counted after their leases", n)
	}
}

// TestAFurtherHoldNeedsMemoryToo: each holder of a shared lock is charged for its token and names.
// Its release gives the memory back.
func TestAFurtherHoldNeedsMemoryToo(t *testing.T) {
	d := &desk{t: t, s: New(Limits{Total: 100_000}), now: start, in: command.Keyspace{Tenant: "default"}}
	hold := func(i int) *command.LockAcquire {
		return &command.LockAcquire{
			Header: forKey("l"),
			Claim:  command.Claim{Token: fmt.Appendf(nil, "%0200d", i), Client: &command.ClientInfo{Script: strings.Repeat("s", 1000)}},
			Shared: true,
		}
	}
	n := 0
	for ; ; n++ {
		if r := d.do(hold(n)); r.Status == command.Refused {
			wantRefused(t, "one hold more", r, command.Full)
			if r.RequiredBytes < 1200 || r.Memory.Limit != 100_000 {
				t.Errorf("it does not say what is needed and allowed: %+v", r)
			}
			break
		}
		if n > 100 {
			t.Fatal("every hold is granted")
		}
	}
	if n < 60 {
		t.Errorf("only %d holds fit", n)
	}
	if r := d.do(hold(0)); !r.Applied { // a retry takes nothing
		t.Errorf("a retry is refused: %+v", r)
	}
	for i := range n {
		if r := d.do(&command.LockRelease{Header: forKey("l"), Token: hold(i).Token}); !r.Applied {
			t.Errorf("the release of %d: %+v", i, r)
		}
		if told, added := d.balance(); told != added || told > 110_000 {
			t.Errorf("%d bytes are told, %d add up", told, added)
		}
	}
	if told, _ := d.balance(); told != 0 {
		t.Errorf("%d bytes are left", told)
	}
	d.empty()
}

// TestALimitOfATenantsOwn: a tenant's own limit replaces the common limit per tenant, and the
// refusal says which limit was reached.
func TestALimitOfATenantsOwn(t *testing.T) {
	d := &desk{t: t, s: New(Limits{Total: 200_000, Tenant: 50_000, Tenants: map[string]int64{"small": 5_000, "free": 0}}), now: start}
	for tenant, limit := range map[string]int64{"small": 5_000, "free": 200_000, "other": 50_000} {
		d.in = command.Keyspace{Tenant: tenant}
		if st := commandtest.Run(d.do, &command.GetStats{}).Response; st.Limit != limit {
			t.Errorf("tenant %s has %d bytes, want %d", tenant, st.Limit, limit)
		}
	}
	d.in = command.Keyspace{Tenant: "small"}
	for i := range 3 {
		id := fmt.Sprint("id", i)
		grant := d.open(id, "t", 1000)
		d.commit(id, &command.SessionCommit{Guard: command.Guard{Token: []byte("t"), FencingToken: grant.Response.FencingToken}, Value: make([]byte, 1000)})
	}
	incompressible := noise(4000)
	r := d.do(&command.Set{Header: forKey("k"), Value: incompressible})
	wantRefused(t, "a value beside the sessions", r, command.Full)
	if !r.Memory.PerTenant || r.Memory.Limit != 5_000 {
		t.Errorf("the refusal names the limit of all: %+v", r.Memory)
	}
	d.in = command.Keyspace{Tenant: "free"}
	if r := d.do(&command.Set{Header: forKey("k"), Value: incompressible}); !r.Applied {
		t.Errorf("another tenant was refused too: %+v", r)
	}
}

// fullDesk returns a desk whose memory, of limit bytes, is full of small values.
func fullDesk(t *testing.T, limit int64) *desk {
	t.Helper()
	d := newDesk(t)
	d.s = New(Limits{Total: limit})
	for i := 0; d.s.total.evicted.Load() == 0; i++ {
		d.set(fmt.Sprint("small", i), "x", 0)
	}
	return d
}

func (d *desk) values() int { return commandtest.Run(d.do, &command.GetStats{}).Response.Values }

func TestAFullCacheMakesRoomForEveryKindOfWrite(t *testing.T) {
	d := fullDesk(t, 1<<20)
	for i := range 200 {
		data := noise(1 + i*37)
		key := func(kind string) []byte { return fmt.Append(nil, kind, i) }
		for _, c := range []command.Command{
			&command.Set{Header: forKey(key("s")), Value: data},
			&command.Append{Header: forKey(key("a")), Value: data, MaxLength: 1 << 20},
			&command.Incr{Header: forKey(key("i")), Delta: 1},
			&command.HashSet{Header: forKey(key("h")), Pairs: [][]byte{[]byte("f"), data, data[:1], data}},
			&command.HashIncr{Header: forKey(key("j")), Field: []byte("f"), Delta: 1},
			&command.SessionOpen{Header: forKey(key("o")), Claim: command.Claim{Token: []byte("t"), Lease: time.Second}},
		} {
			if r := d.do(c); r.Status != command.OK {
				t.Fatalf("%d bytes, command %d: %v, %d needed, %+v", len(data), c.Op(), r.Reason, r.RequiredBytes, r.Memory)
			}
		}
	}
}

// TestAWriteThatCanNeverFitChangesNothing: it evicts nothing either, and neither does a read.
func TestAWriteThatCanNeverFitChangesNothing(t *testing.T) {
	d := fullDesk(t, 1<<20)
	grant := d.open("id", "t", 60_000)
	d.commit("id", &command.SessionCommit{Guard: command.Guard{Token: []byte("t"), FencingToken: grant.Response.FencingToken}, Value: []byte("old")})
	d.set("k", "v", 0)
	huge, before := noise(2<<20), d.values()
	for _, c := range []command.Command{
		&command.Set{Header: forKey("k"), Value: huge},
		&command.Append{Header: forKey("k"), Value: huge, MaxLength: 4 << 20},
		&command.Batch{Commands: []command.Command{&command.Set{Header: command.ForKey(d.in, []byte("k")), Value: huge}}},
		&command.SessionCommit{
			Header:    forKey("id"),
			Guard:     command.Guard{Token: []byte("t"), FencingToken: grant.Response.FencingToken},
			Value:     huge,
			TTLMillis: 1000,
			Release:   true,
		},
	} {
		refusal := d.do(c)
		if batch, ok := c.(*command.Batch); ok {
			refusal = batch.Response.Results[0]
		}
		if commit, ok := c.(*command.SessionCommit); ok && !commit.Response.Released {
			t.Error("the refused commit did not release its lock")
		}
		if refusal.Reason != command.Full || refusal.RequiredBytes < 1<<20 || refusal.Memory.Limit != 1<<20 {
			t.Errorf("command %d: %+v", c.Op(), refusal)
		}
	}
	d.do(&command.Batch{
		Commands: slices.Repeat([]command.Command{&command.Get{Header: command.ForKey(d.in, []byte("missing"))}}, 5000),
	})
	if after := d.values(); after != before || d.get("k") != "v" || d.peek("id") != "old" {
		t.Errorf("%d of %d values are left, with %q and %q", after, before, d.get("k"), d.peek("id"))
	}
}

// heapBytes returns the size of the reachable heap.
func heapBytes() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// TestMemoryIsAccountedForAsItIsTaken. The bounds are wide because the race detector takes memory
// too; without it the estimate is within a tenth.
func TestMemoryIsAccountedForAsItIsTaken(t *testing.T) {
	word := func(i int) []byte { return fmt.Append(nil, "name", i) }
	lock := func(key []byte, i int) *command.LockAcquire {
		return &command.LockAcquire{
			Header: forKey(key),
			Claim: command.Claim{
				Token:  fmt.Appendf(nil, "%032d", i),
				Client: &command.ClientInfo{SAPI: strings.Clone("fpm-fcgi"), Script: fmt.Sprintf("/srv/www/shop/%0100d.php", i)},
			},
			Shared: true,
		}
	}
	field := func(fields int) func(i int) command.Command {
		return func(i int) command.Command {
			return &command.HashSet{
				Header: forKey(word(i / fields)),
				Pairs:  [][]byte{fmt.Append(nil, "f", i%fields), []byte("value")},
			}
		}
	}
	inBucket := func(c command.Command, length int) func(i int) command.Command {
		return func(i int) command.Command {
			keyspace := command.Keyspace{Tenant: "default", Bucket: fmt.Sprintf("%0*d", length, i)}
			return commandtest.Set(c, commandtest.Args{"Keyspace": keyspace, "Key": word(i), "Token": "t", "Lease": time.Minute})
		}
	}
	for what, build := range map[string]func(i int) command.Command{
		"locks":        func(i int) command.Command { return lock(word(i), i) },
		"shared locks": func(i int) command.Command { return lock(word(i/1000), i) },
		"locks of sessions": func(i int) command.Command {
			c := lock(word(i), i)
			c.Lease = time.Minute
			return &command.SessionOpen{Header: c.Header, Claim: c.Claim}
		},
		"labels": func(i int) command.Command {
			return &command.SessionCommit{
				Header:    forKey(word(i)),
				Value:     []byte("v"),
				Label:     fmt.Append(nil, "customer:", i),
				TTLMillis: 60_000,
			}
		},
		"hashes of 1 field":                   field(1),
		"hashes of 9 fields":                  field(9),
		"hashes of 100 fields":                field(100),
		"buckets of values":                   inBucket(&command.Set{Value: []byte("v")}, 5),
		"buckets of values with long names":   inBucket(&command.Set{Value: []byte("v")}, 1000),
		"buckets of sessions with long names": inBucket(&command.SessionOpen{}, 1000),
		"buckets of locks":                    inBucket(&command.LockAcquire{}, 5),
	} {
		d := newDesk(t)
		before := heapBytes()
		for i := range 30_000 {
			d.do(build(i))
		}
		took := heapBytes() - before
		if told := commandtest.Run(d.do, &command.GetStats{}).Response.Bytes; told < took*80/100 || told > took*120/100 {
			t.Errorf("%s: %d bytes are accounted for, they take %d", what, told, took)
		}
		runtime.KeepAlive(d)
	}
}

func TestMadeUpSessionsLeaveNoTombstones(t *testing.T) {
	d := newDesk(t)
	for i := range 1000 {
		id := fmt.Append(nil, "id", i)
		d.do(&command.SessionDestroy{Header: forKey(id)})
		d.do(&command.SessionOpen{Header: forKey(id), Claim: command.Claim{Token: id, Lease: time.Second}})
		d.do(&command.SessionDestroy{Header: forKey(id), Token: id})
	}
	if n := commandtest.Run(d.do, &command.GetStats{}).Response.Bytes; n != 0 {
		t.Errorf("%d bytes are taken", n)
	}
}
