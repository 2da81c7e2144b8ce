package store

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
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
		put := func(tenant string, n int) Stats {
			d.in.Tenant = tenant
			for i := range n {
				d.now++
				d.do(Command{Op: OpSet, Key: fmt.Append(nil, "k", i), Value: make([]byte, 500), TTL: 1 << 40})
			}
			return d.do(Command{Op: OpStats}).Stats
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
			d.commit(id, Command{Value: []byte("v")})
			d.open(id, "t", 1000)
			d.open(id+"without data", "t", 1000)
			d.acquire(id, "t", 1000, true)
			d.acquire(id, "u", 100, true)
		}
		st := d.do(Command{Op: OpStats}).Stats
		if st.Values != n || st.Sessions != n || st.Locks != 3*n {
			t.Errorf("tenant %s: %+v, want %d of each, and %d locks", tenant, st, n, 3*n)
		}
		sum += st.Bytes
	}
	all := d.s.Apply(&Command{Op: OpStats, Now: d.now}).Stats
	if all.Values != 3 || all.Sessions != 3 || all.Locks != 9 || all.Bytes != sum {
		t.Errorf("of all: %+v", all)
	}
	d.now += 1000
	d.sweep()
	if n := d.s.Apply(&Command{Op: OpStats, Now: d.now}).Stats.Locks; n != 0 {
		t.Errorf("%d locks are counted after their leases", n)
	}
}

// TestAFurtherHoldNeedsMemoryToo: each holder of a shared lock is charged for its token and names.
// Its release gives the memory back.
func TestAFurtherHoldNeedsMemoryToo(t *testing.T) {
	d := &desk{t: t, s: New(Limits{Total: 100_000}), now: start, in: Space{Tenant: "default"}}
	hold := func(i int) Command {
		return Command{Op: OpLockAcquire, Key: []byte("l"), Token: fmt.Appendf(nil, "%0200d", i), Shared: true, Who: &Who{Script: strings.Repeat("s", 1000)}}
	}
	n := 0
	for ; ; n++ {
		if r := d.do(hold(n)); r.Status == Refused {
			wantRefused(t, "one hold more", r, Full)
			if r.N < 1200 || r.Stats.Limit != 100_000 {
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
	if r := d.do(hold(0)); !r.Done { // a retry takes nothing
		t.Errorf("a retry is refused: %+v", r)
	}
	for i := range n {
		if r := d.do(Command{Op: OpLockRelease, Key: []byte("l"), Token: hold(i).Token}); !r.Done {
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
		d.in = Space{Tenant: tenant}
		if st := d.do(Command{Op: OpStats}).Stats; st.Limit != limit {
			t.Errorf("tenant %s has %d bytes, want %d", tenant, st.Limit, limit)
		}
	}
	d.in = Space{Tenant: "small"}
	for i := range 3 {
		id := fmt.Sprint("id", i)
		grant := d.open(id, "t", 1000)
		d.commit(id, Command{Token: []byte("t"), Fence: grant.Fence, Value: make([]byte, 1000)})
	}
	incompressible := noise(4000)
	r := d.do(Command{Op: OpSet, Key: []byte("k"), Value: incompressible})
	wantRefused(t, "a value beside the sessions", r, Full)
	if !r.Stats.Own || r.Stats.Limit != 5_000 {
		t.Errorf("the refusal names the limit of all: %+v", r.Stats)
	}
	d.in = Space{Tenant: "free"}
	if r := d.do(Command{Op: OpSet, Key: []byte("k"), Value: incompressible}); !r.Done {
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

func (d *desk) values() int { return d.do(Command{Op: OpStats}).Stats.Values }

func TestAFullCacheMakesRoomForEveryKindOfWrite(t *testing.T) {
	d := fullDesk(t, 1<<20)
	for i := range 200 {
		data := noise(1 + i*37)
		key := func(kind string) []byte { return fmt.Append(nil, kind, i) }
		for _, c := range []Command{
			{Op: OpSet, Key: key("s"), Value: data},
			{Op: OpAppend, Key: key("a"), Value: data, Limit: 1 << 20},
			{Op: OpIncr, Key: key("i"), Delta: 1},
			{Op: OpHashSet, Key: key("h"), Pairs: [][]byte{[]byte("f"), data, data[:1], data}},
			{Op: OpHashIncr, Key: key("j"), Pairs: [][]byte{[]byte("f")}, Delta: 1},
			{Op: OpSessionOpen, Key: key("o"), Token: []byte("t"), Lease: 1000},
		} {
			if r := d.do(c); r.Status != OK {
				t.Fatalf("%d bytes, command %d: %v, %d needed, %+v", len(data), c.Op, r.Reason, r.N, r.Stats)
			}
		}
	}
}

// TestAWriteThatCanNeverFitChangesNothing: it evicts nothing either, and neither does a read.
func TestAWriteThatCanNeverFitChangesNothing(t *testing.T) {
	d := fullDesk(t, 1<<20)
	grant := d.open("id", "t", 60_000)
	d.commit("id", Command{Token: []byte("t"), Fence: grant.Fence, Value: []byte("old")})
	d.set("k", "v", 0)
	huge, before := noise(2<<20), d.values()
	for _, c := range []Command{
		{Op: OpSet, Key: []byte("k"), Value: huge},
		{Op: OpAppend, Key: []byte("k"), Value: huge, Limit: 4 << 20},
		{Op: OpBatch, Batch: []Command{{Op: OpSet, Space: d.in, Key: []byte("k"), Value: huge}}},
		{Op: OpSessionCommit, Key: []byte("id"), Token: []byte("t"), Fence: grant.Fence, Value: huge, TTL: 1000, Release: true},
	} {
		r := d.do(c)
		refusal := append(r.Batch, r)[0]
		if refusal.Reason != Full || refusal.N < 1<<20 || refusal.Stats.Limit != 1<<20 || r.Released != c.Release {
			t.Errorf("command %d: %+v", c.Op, refusal)
		}
	}
	d.do(Command{Op: OpBatch, Batch: slices.Repeat([]Command{{Op: OpGet, Space: d.in, Key: []byte("missing")}}, 5000)})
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
	lock := func(key []byte, i int) Command {
		return Command{
			Op: OpLockAcquire, Key: key, Token: fmt.Appendf(nil, "%032d", i), Shared: true,
			Who: &Who{SAPI: strings.Clone("fpm-fcgi"), Script: fmt.Sprintf("/srv/www/shop/%0100d.php", i)},
		}
	}
	field := func(fields int) func(i int) Command {
		return func(i int) Command {
			return Command{Op: OpHashSet, Key: word(i / fields), Pairs: [][]byte{fmt.Append(nil, "f", i%fields), []byte("value")}}
		}
	}
	inBucket := func(c Command, length int) func(i int) Command {
		return func(i int) Command {
			c.Key, c.Token, c.Lease, c.Space = word(i), []byte("t"), 60_000, Space{Tenant: "default", Bucket: fmt.Sprintf("%0*d", length, i)}
			return c
		}
	}
	for what, command := range map[string]func(i int) Command{
		"locks":        func(i int) Command { return lock(word(i), i) },
		"shared locks": func(i int) Command { return lock(word(i/1000), i) },
		"locks of sessions": func(i int) Command {
			c := lock(word(i), i)
			c.Op, c.Lease = OpSessionOpen, 60_000
			return c
		},
		"labels": func(i int) Command {
			return Command{Op: OpSessionCommit, Key: word(i), Value: []byte("v"), Label: fmt.Append(nil, "customer:", i), TTL: 60_000}
		},
		"hashes of 1 field":                   field(1),
		"hashes of 9 fields":                  field(9),
		"hashes of 100 fields":                field(100),
		"buckets of values":                   inBucket(Command{Op: OpSet, Value: []byte("v")}, 5),
		"buckets of values with long names":   inBucket(Command{Op: OpSet, Value: []byte("v")}, 1000),
		"buckets of sessions with long names": inBucket(Command{Op: OpSessionOpen}, 1000),
		"buckets of locks":                    inBucket(Command{Op: OpLockAcquire}, 5),
	} {
		d := newDesk(t)
		before := heapBytes()
		for i := range 30_000 {
			d.do(command(i))
		}
		took := heapBytes() - before
		if told := d.do(Command{Op: OpStats}).Stats.Bytes; told < took*80/100 || told > took*120/100 {
			t.Errorf("%s: %d bytes are accounted for, they take %d", what, told, took)
		}
		runtime.KeepAlive(d)
	}
}

func TestMadeUpSessionsLeaveNoTombstones(t *testing.T) {
	d := newDesk(t)
	for i := range 1000 {
		id := fmt.Append(nil, "id", i)
		d.do(Command{Op: OpSessionDestroy, Key: id})
		d.do(Command{Op: OpSessionOpen, Key: id, Token: id, Lease: 1000})
		d.do(Command{Op: OpSessionDestroy, Key: id, Token: id})
	}
	if n := d.do(Command{Op: OpStats}).Stats.Bytes; n != 0 {
		t.Errorf("%d bytes are taken", n)
	}
}
