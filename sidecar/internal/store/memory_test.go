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
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// auditMemory verifies each shard's accounting. It returns the store's reported total and the sum
// over all shards.
func (fx *fixture) auditMemory() (reported, summed int64) {
	for _, sh := range fx.store.allShards() {
		summed += sh.bytes
		var values, entries int64
		for b := range sh.buckets.All() {
			before := values
			values += bucketCost(b.name.Bucket)
			for v := range b.values.All() {
				values += chargeOf(b.name, v)
			}
			if values-before != b.bytes {
				fx.t.Fatalf("bucket %v: computed %d bytes, charged %d", b.name, values-before, b.bytes)
			}
		}
		for ks := range sh.keyspaces.All() {
			entries += bucketCost(ks.name.Bucket)
			for sess := range ks.sessions.All() {
				entries += int64(sess.cost)
			}
			for l := range ks.locks.All() {
				entries += l.charged
			}
		}
		charged := sh.classBytes[command.EvictableValues] + sh.classBytes[command.UnevictableValues]
		if values != charged || values+entries != sh.bytes {
			fx.t.Fatalf("shard %d: values use %d bytes (charged %d), all entries %d (charged %d)",
				sh.number, values, charged, values+entries, sh.bytes)
		}
	}
	return fx.store.total.bytes.Load(), summed
}

func TestEviction_TargetsLargestTenant(t *testing.T) {
	for name, limits := range map[string]Limits{
		"global limit, all keys": {Total: 1 << 20, Eviction: AllKeysLRU},
		"global limit, volatile": {Total: 1 << 20, Eviction: VolatileLRU},
		"per-tenant limit":       {Tenants: map[string]int64{"small": 1 << 20, "large": 1 << 20}, Eviction: AllKeysLRU},
	} {
		fx := newFixture(t)
		fx.store = New(limits)
		put := func(tenant string, n int) command.Stats {
			fx.keyspace.Tenant = tenant
			for i := range n {
				fx.now++
				fx.apply(&command.Set{
					Header: forKey(fmt.Append(nil, "k", i)),
					Expiry: command.Expiry{TTLMillis: 1 << 40},
					Value:  make([]byte, 500),
				})
			}
			return commandtest.Run(fx.apply, &command.GetStats{}).Response
		}
		put("small", 100)
		large := put("large", 10_000)
		if small := put("small", 200); small.Values != 200 || small.Evicted != 0 {
			t.Errorf("%s: small tenant has %d values and %d evictions, want 200 and 0",
				name, small.Values, small.Evicted)
		}
		if large.Evicted == 0 || large.Values == 0 || large.Bytes > 1<<20 {
			t.Errorf("%s: large tenant has %d values in %d bytes after %d evictions",
				name, large.Values, large.Bytes, large.Evicted)
		}
	}
}

func TestStats_CountsEntriesPerTenant(t *testing.T) {
	fx := newFixture(t)
	var sum int64
	for n, tenant := range []string{"a", "b", "c"} {
		fx.keyspace.Tenant = tenant
		for i := range n {
			id := fmt.Sprint("id", i)
			fx.set(id, "v", 0)
			fx.commit(id, &command.SessionCommit{Value: []byte("v")})
			fx.open(id, "t", 1000)
			fx.open(id+"without data", "t", 1000)
			fx.acquire(id, "t", 1000, true)
			fx.acquire(id, "u", 100, true)
		}
		st := commandtest.Run(fx.apply, &command.GetStats{}).Response
		if st.Values != n || st.Sessions != n || st.Locks != 3*n {
			t.Errorf("tenant %s: %+v, want %d of each, and %d locks", tenant, st, n, 3*n)
		}
		sum += st.Bytes
	}
	all := commandtest.Run(fx.store.Apply, &command.GetStats{Header: command.Header{Now: fx.now}}).Response
	if all.Values != 3 || all.Sessions != 3 || all.Locks != 9 || all.Bytes != sum {
		t.Errorf("unexpected totals: %+v", all)
	}
	fx.now += 1000
	fx.sweep()
	locks := commandtest.Run(fx.store.Apply, &command.GetStats{
		Header: command.Header{Now: fx.now},
	}).Response.Locks
	if locks != 0 {
		t.Errorf("counted %d locks after expiry, want 0", locks)
	}
}

func TestMemory_ChargesEachSharedHolder(t *testing.T) {
	fx := &fixture{
		t:        t,
		store:    New(Limits{Total: 100_000}),
		now:      startTime,
		keyspace: command.Keyspace{Tenant: "default"},
	}
	acquire := func(i int) *command.LockAcquire {
		return &command.LockAcquire{
			Header: forKey("l"),
			Claim: command.Claim{
				Token:  fmt.Appendf(nil, "%0200d", i),
				Client: &command.ClientInfo{Route: strings.Repeat("s", 1000)},
			},
			Shared: true,
		}
	}
	n := 0
	for ; ; n++ {
		if r := fx.apply(acquire(n)); r.Status == command.Refused {
			assertRejected(t, "acquire beyond the limit", r, command.Full)
			if r.RequiredBytes < 1200 || r.Memory.Limit != 100_000 {
				t.Errorf("rejection has the wrong size or limit: %+v", r)
			}
			break
		}
		if n > 100 {
			t.Fatal("memory limit was not enforced")
		}
	}
	if n < 30 {
		t.Errorf("%d holders fit, want at least 30", n)
	}
	if r := fx.apply(acquire(0)); !r.Applied { // a retry needs no memory
		t.Errorf("retry was rejected: %+v", r)
	}
	for i := range n {
		if r := fx.apply(&command.LockRelease{Header: forKey("l"), Token: acquire(i).Token}); !r.Applied {
			t.Errorf("release of holder %d failed: %+v", i, r)
		}
		if reported, summed := fx.auditMemory(); reported != summed || reported > 110_000 {
			t.Errorf("store reports %d bytes, shards sum to %d", reported, summed)
		}
	}
	if reported, _ := fx.auditMemory(); reported != 0 {
		t.Errorf("leaked %d bytes", reported)
	}
	fx.assertEmpty()
}

func TestMemory_LimitsEachTenant(t *testing.T) {
	fx := &fixture{
		t: t,
		store: New(Limits{
			Total: 200_000, Tenants: map[string]int64{"small": 5_000, "other": 50_000},
		}),
		now: startTime,
	}
	for tenant, limit := range map[string]int64{"small": 5_000, "free": 200_000, "other": 50_000} {
		fx.keyspace = command.Keyspace{Tenant: tenant}
		if st := commandtest.Run(fx.apply, &command.GetStats{}).Response; st.Limit != limit {
			t.Errorf("tenant %s: limit = %d, want %d", tenant, st.Limit, limit)
		}
	}
	fx.keyspace = command.Keyspace{Tenant: "small"}
	for i := range 3 {
		id := fmt.Sprint("id", i)
		grant := fx.open(id, "t", 1000)
		fx.commit(id, &command.SessionCommit{
			Guard: command.Guard{Token: []byte("t"), FencingToken: grant.Response.FencingToken},
			Value: make([]byte, 1000),
		})
	}
	incompressible := randomBytes(4000)
	r := fx.apply(&command.Set{Header: forKey("k"), Value: incompressible})
	assertRejected(t, "set beyond the tenant limit", r, command.Full)
	if !r.Memory.PerTenant || r.Memory.Limit != 5_000 {
		t.Errorf("rejection reports %+v, want the tenant limit", r.Memory)
	}
	fx.keyspace = command.Keyspace{Tenant: "free"}
	if r := fx.apply(&command.Set{Header: forKey("k"), Value: incompressible}); !r.Applied {
		t.Errorf("write of another tenant was rejected: %+v", r)
	}
}

// newFullFixture returns a fixture that is filled to its memory limit with small values.
func newFullFixture(t *testing.T, limit int64) *fixture {
	t.Helper()
	fx := newFixture(t)
	fx.store = New(Limits{Total: limit, Eviction: AllKeysLRU})
	for i := 0; fx.store.total.evicted[command.EvictableValues].Load() == 0; i++ {
		fx.set(fmt.Sprint("small", i), "x", 0)
	}
	return fx
}

func (fx *fixture) valueCount() int {
	return commandtest.Run(fx.apply, &command.GetStats{}).Response.Values
}

func TestEviction_FreesMemoryForEveryWriteType(t *testing.T) {
	fx := newFullFixture(t, 1<<20)
	for i := range 200 {
		data := randomBytes(1 + i*37)
		key := func(kind string) []byte { return fmt.Append(nil, kind, i) }
		for _, c := range []command.Command{
			&command.Set{Header: forKey(key("s")), Value: data},
			&command.Append{Header: forKey(key("a")), Value: data, MaxLength: 1 << 20},
			&command.Incr{Header: forKey(key("i")), Delta: 1},
			&command.HashSet{Header: forKey(key("h")), Pairs: [][]byte{[]byte("f"), data, data[:1], data}},
			&command.HashIncr{Header: forKey(key("j")), Field: []byte("f"), Delta: 1},
			&command.SessionOpen{
				Header: forKey(key("o")),
				Claim:  command.Claim{Token: []byte("t"), Lease: time.Second},
			},
		} {
			if r := fx.apply(c); r.Status != command.OK {
				t.Fatalf("%d bytes, %v: %v, %d needed, %+v",
					len(data), c.Op(), r.Reason, r.RequiredBytes, r.Memory)
			}
		}
	}
}

func TestEviction_NotTriggeredByOversizedWritesOrReads(t *testing.T) {
	fx := newFullFixture(t, 1<<20)
	grant := fx.open("id", "t", 60_000)
	fx.commit("id", &command.SessionCommit{
		Guard: command.Guard{Token: []byte("t"), FencingToken: grant.Response.FencingToken},
		Value: []byte("old"),
	})
	fx.set("k", "v", 0)
	huge, before := randomBytes(2<<20), fx.valueCount()
	for _, c := range []command.Command{
		&command.Set{Header: forKey("k"), Value: huge},
		&command.Append{Header: forKey("k"), Value: huge, MaxLength: 4 << 20},
		&command.Batch{
			Commands: []command.Command{
				&command.Set{Header: command.ForKey(fx.keyspace, []byte("k")), Value: huge},
			},
		},
		&command.SessionCommit{
			Header:    forKey("id"),
			Guard:     command.Guard{Token: []byte("t"), FencingToken: grant.Response.FencingToken},
			Value:     huge,
			TTLMillis: 1000,
			Protect:   true,
			Release:   true,
		},
	} {
		result := fx.apply(c)
		if commit, ok := c.(*command.SessionCommit); ok && !commit.Response.Released {
			t.Error("the refused commit did not release its lock")
		}
		if result.Reason != command.Full || result.RequiredBytes < 1<<20 || result.Memory.Limit != 1<<20 {
			t.Errorf("%v: %+v", c.Op(), result)
		}
	}
	fx.apply(&command.Batch{
		Commands: slices.Repeat([]command.Command{
			&command.Get{Header: command.ForKey(fx.keyspace, []byte("missing"))},
		}, 5000),
	})
	if after := fx.valueCount(); after != before || fx.get("k") != "v" || fx.sessionData("id") != "old" {
		t.Errorf("%d of %d values remain; value = %q, session = %q", after, before, fx.get("k"), fx.sessionData("id"))
	}
}

func TestMemory_EstimateMatchesHeapUsage(t *testing.T) {
	check.Slow(t)
	const entries = 30_000
	keyFor := func(i int) []byte { return fmt.Append(nil, "name", i) }
	lock := func(key []byte, i int) *command.LockAcquire {
		return &command.LockAcquire{
			Header: forKey(key),
			Claim: command.Claim{
				Token: fmt.Appendf(nil, "%032d", i),
				Client: &command.ClientInfo{
					SAPI:  strings.Clone("fpm-fcgi"),
					Route: fmt.Sprintf("/srv/www/shop/%0100d.php", i),
				},
			},
			Shared: true,
		}
	}
	field := func(fields int) func(i int) command.Command {
		return func(i int) command.Command {
			return &command.HashSet{
				Header: forKey(keyFor(i / fields)),
				Pairs:  [][]byte{fmt.Append(nil, "f", i%fields), []byte("value")},
			}
		}
	}
	inBucket := func(c command.Command, length int) func(i int) command.Command {
		return func(i int) command.Command {
			keyspace := command.Keyspace{Tenant: "default", Bucket: fmt.Sprintf("%0*d", length, i)}
			return commandtest.Set(c, commandtest.Args{
				"Keyspace": keyspace, "Key": keyFor(i), "Token": "t", "Lease": time.Minute,
			})
		}
	}
	for name, build := range map[string]func(i int) command.Command{
		"locks":        func(i int) command.Command { return lock(keyFor(i), i) },
		"shared locks": func(i int) command.Command { return lock(keyFor(i/1000), i) },
		"session locks": func(i int) command.Command {
			c := lock(keyFor(i), i)
			c.Lease = time.Minute
			return &command.SessionOpen{Header: c.Header, Claim: c.Claim}
		},
		"labels": func(i int) command.Command {
			return &command.SessionCommit{
				Header:    forKey(keyFor(i)),
				Value:     []byte("v"),
				Label:     fmt.Append(nil, "customer:", i),
				TTLMillis: 60_000,
			}
		},
		"short strings": func(i int) command.Command {
			return &command.Set{Header: forKey(keyFor(i)), Value: make([]byte, i%100), Evictable: true}
		},
		"strings with a TTL": func(i int) command.Command {
			return &command.Set{Header: forKey(keyFor(i)), Value: randomBytes(i % 2000), Expiry: command.Expiry{TTLMillis: 1000}}
		},
		"appended strings": func(i int) command.Command {
			return &command.Append{Header: forKey(keyFor(i / 10)), Value: randomBytes(i % 700), MaxLength: 1 << 20}
		},
		"hashes of 2 fields":                  field(2),
		"hashes of 5 fields":                  field(5),
		"hashes of 20 fields":                 field(20),
		"hashes of 33 fields":                 field(33),
		"hashes of 1,000 fields":              field(1000),
		"hashes of 1 field":                   field(1),
		"hashes of 9 fields":                  field(9),
		"hashes of 100 fields":                field(100),
		"buckets of values":                   inBucket(&command.Set{Value: []byte("v")}, 5),
		"buckets of values with long names":   inBucket(&command.Set{Value: []byte("v")}, 1000),
		"buckets of sessions with long names": inBucket(&command.SessionOpen{}, 1000),
		"buckets of locks":                    inBucket(&command.LockAcquire{}, 5),
	} {
		fx := newFixture(t)
		before := check.HeapBytes()
		for i := range entries {
			fx.apply(build(i))
		}
		allocated := check.HeapBytes() - before
		chargedForDisk := entries * nameCost(build(0).Head().Keyspace)
		reported := commandtest.Run(fx.apply, &command.GetStats{}).Response.Bytes - chargedForDisk
		if reported < allocated*90/100 || reported > allocated*110/100 {
			t.Errorf("%s: estimated %d bytes, measured %d", name, reported, allocated)
		}
		runtime.KeepAlive(fx)
	}
}

func TestDestroy_UnknownSessionLeavesNoTombstone(t *testing.T) {
	fx := newFixture(t)
	for i := range 1000 {
		id := fmt.Append(nil, "id", i)
		fx.apply(&command.SessionDestroy{Header: forKey(id)})
		fx.apply(&command.SessionOpen{
			Header: forKey(id), Claim: command.Claim{Token: id, Lease: time.Second},
		})
		fx.apply(&command.SessionDestroy{Header: forKey(id), Token: id})
	}
	if n := commandtest.Run(fx.apply, &command.GetStats{}).Response.Bytes; n != 0 {
		t.Errorf("leaked %d bytes", n)
	}
}
