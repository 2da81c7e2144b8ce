package store

import (
	"fmt"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

const reader, writer = 1, 2

// newFillingFixture returns a store whose tenant has filled before.
func newFillingFixture(t testing.TB, limits Limits) *fixture {
	fx := newFixture(t)
	fx.store = New(limits)
	fx.keyspace.Bucket = "site:posts"
	fx.fill("first", command.IfAbsent, fx.now)
	fx.now += 10
	return fx
}

func writtenBy(client uint32, key string) command.Header {
	return command.Header{Key: []byte(key), Writer: client}
}

func (fx *fixture) fill(key string, condition command.Condition, since int64) command.Result {
	return fx.apply(&command.Set{Header: writtenBy(reader, key), Value: []byte("filled"), If: condition, Since: since})
}

func TestFill_IsRefusedAfterInvalidationByAnotherClient(t *testing.T) {
	in := func(tenant, bucket string) command.Header {
		return command.Header{Keyspace: command.Keyspace{Tenant: tenant, Bucket: bucket}, Writer: writer}
	}
	for name, c := range map[string]struct {
		between   command.Command
		isRefused bool
	}{
		"delete of an absent key":  {&command.Delete{Header: writtenBy(writer, "k")}, true},
		"delete by a Redis client": {&command.Delete{Header: writtenBy(0, "k")}, true},
		"getdel":                   {&command.GetDelete{Header: writtenBy(writer, "k")}, true},
		"set":                      {&command.Set{Header: writtenBy(writer, "k")}, true},
		"replace of an absent key": {&command.Set{Header: writtenBy(writer, "k"), If: command.IfPresent}, true},
		"flush of the bucket":      {&command.Flush{Header: in("default", "site:posts")}, true},
		"flush of the site":        {&command.Flush{Header: in("default", "site:"), ByPrefix: true}, true},
		"flush of the tenant":      {&command.FlushTenant{Header: in("default", "")}, true},
		"flush in a transaction":   {&command.Batch{Atomic: true, Commands: []command.Command{&command.Flush{Header: in("default", "site:posts")}}}, true},
		"dropped cache":            {&command.DropCache{Shard: command.ShardOfKey([]byte("k")), Limit: 1}, true},

		"own delete":               {&command.Delete{Header: writtenBy(reader, "k")}, false},
		"delete of another key":    {&command.Delete{Header: writtenBy(writer, "other")}, false},
		"another fill":             {&command.Set{Header: writtenBy(writer, "k"), Since: startTime + 10}, false},
		"flush of another bucket":  {&command.Flush{Header: in("default", "site:")}, false},
		"flush of another site":    {&command.Flush{Header: in("default", "shop:"), ByPrefix: true}, false},
		"flush of a longer prefix": {&command.Flush{Header: in("default", "site:posts:"), ByPrefix: true}, false},
		"flush of another tenant":  {&command.FlushTenant{Header: in("other", "")}, false},
	} {
		t.Run(name, func(t *testing.T) {
			fx := newFillingFixture(t, Limits{})
			missedAt := fx.now
			fx.apply(c.between)
			fx.now++
			want := map[bool]string{true: missing, false: "filled"}[c.isRefused]
			if r := fx.fill("k", command.Always, missedAt); r.Outdated != c.isRefused || r.Applied == c.isRefused || fx.get("k") != want {
				t.Errorf("fill = %+v, and the value is %q; want %q", r, fx.get("k"), want)
			}
			fx.now++
			if r := fx.fill("k", command.Always, fx.now); !r.Applied {
				t.Errorf("a later fill = %+v", r)
			}
		})
	}
}

func TestFill_AcceptsRefillOfLastWriter(t *testing.T) {
	fx := newFillingFixture(t, Limits{})
	startedAt := fx.now
	fx.apply(&command.Delete{Header: writtenBy(writer, "k")})
	fx.apply(&command.Delete{Header: writtenBy(reader, "k")})
	if r := fx.fill("k", command.IfAbsent, startedAt); !r.Applied {
		t.Errorf("refill = %+v", r)
	}
}

func TestFill_AcceptsRefillAsFirstFill(t *testing.T) {
	fx := newFixture(t)
	fx.apply(&command.Delete{Header: writtenBy(writer, "k")})
	tooEarly := fx.now
	fx.now++
	fx.apply(&command.Delete{Header: writtenBy(reader, "k")})
	if r := fx.fill("k", command.IfAbsent, tooEarly); !r.Outdated {
		t.Errorf("a fill that predates another client's delete = %+v", r)
	}
	if r := fx.fill("k", command.IfAbsent, fx.now); !r.Applied {
		t.Errorf("refill = %+v", r)
	}
}

func TestFill_RefusedSetBlocksEarlierAddsButNoSets(t *testing.T) {
	fx := newFillingFixture(t, Limits{})
	early := fx.now
	fx.set("k", "written", 0)
	if r := fx.fill("k", command.IfAbsent, early); r.Outdated || fx.get("k") != "written" {
		t.Errorf("an add of an existing key = %+v, and has left %q", r, fx.get("k"))
	}
	fx.now += 5
	late := fx.now
	if r := fx.fill("k", command.Always, early); !r.Outdated || fx.get("k") != missing {
		t.Errorf("an outdated set = %+v, and has left %q", r, fx.get("k"))
	}
	if r := fx.fill("k", command.IfAbsent, late); !r.Outdated {
		t.Errorf("an add that predates the refusal = %+v", r)
	}
	if r := fx.fill("k", command.Always, late); !r.Applied {
		t.Errorf("a set that predates the refusal = %+v", r)
	}
	if n := fx.store.CountRefusedFills(); n != 2 {
		t.Errorf("%d refused fills were counted, want 2", n)
	}
}

func TestFill_IsRefusedIfInvalidationsAreUnknown(t *testing.T) {
	fx := newFixture(t)
	missedAt := fx.now
	fx.apply(&command.Delete{Header: writtenBy(writer, "k")})
	fx.assertEmpty()
	if r := fx.fill("k", command.IfAbsent, missedAt); !r.Outdated || fx.store.total.bytes.Load() != 0 {
		t.Errorf("the tenant's first fill = %+v, with %d bytes in use", r, fx.store.total.bytes.Load())
	}

	fx.now += 10
	missedAt = fx.now
	fx.apply(&command.Delete{Header: writtenBy(reader, "k")})
	fx.store.BeginServing(command.ShardOfKey([]byte("k")), fx.now)
	if r := fx.fill("k", command.IfAbsent, missedAt); !r.Outdated || fx.store.total.bytes.Load() != 0 {
		t.Errorf("a fill that predates the leader = %+v, with %d bytes in use", r, fx.store.total.bytes.Load())
	}
	fx.now++
	if r := fx.fill("k", command.IfAbsent, fx.now); !r.Applied {
		t.Errorf("a later fill = %+v", r)
	}
}

func TestInvalidations_CountAgainstLimit(t *testing.T) {
	const floor = command.Shards * minInvalidations * invalidationSize
	for _, c := range []struct {
		name     string
		limits   Limits
		interval int64 // between invalidations, in ms
		min, max int64
	}{
		{"no limit", Limits{}, 0, 5 << 19, 3 << 20},
		{"total limit", Limits{Total: 8 << 20}, 0, 250 << 10, 256 << 10},
		{"tenant's limit", Limits{Tenants: map[string]int64{"default": 1 << 20}}, 0, floor, floor},
		{"quiet tenant", Limits{}, 60_000, floor, floor},
	} {
		t.Run(c.name, func(t *testing.T) {
			fx := newFillingFixture(t, c.limits)
			before, missedAt := fx.store.total.bytes.Load(), fx.now
			const keys = 2 * command.Shards * maxInvalidations
			for i := range keys {
				fx.now += c.interval
				fx.apply(&command.Delete{Header: writtenBy(writer, fmt.Sprint(i))})
			}
			var allocated int64
			for _, sh := range fx.store.allShards() {
				allocated += int64(cap(sh.invalidations.ring)) * invalidationSize
			}
			stats := commandtest.Run(fx.apply, &command.GetStats{}).Response
			if allocated < c.min || allocated > c.max || stats.Bytes != before+allocated || stats.NearCacheBytes != 0 {
				t.Errorf("the logs take %d bytes, want %d to %d; stats = %+v", allocated, c.min, c.max, stats)
			}
			if r := fx.fill(fmt.Sprint(keys-100), command.IfAbsent, missedAt); !r.Outdated {
				t.Errorf("a fill after a recent invalidation = %+v", r)
			}
			if r := fx.fill("0", command.IfAbsent, missedAt); !r.Applied {
				t.Errorf("a fill beyond the log = %+v", r)
			}
		})
	}
}

func BenchmarkSet_InTenantThatFills(b *testing.B) {
	for _, hasFilled := range []bool{false, true} {
		b.Run(fmt.Sprint(hasFilled), func(b *testing.B) {
			s := newStore()
			s.tenant("").hasFilled.Store(hasFilled)
			sets := make([]command.Set, 4096)
			for i := range sets {
				sets[i] = command.Set{Header: writtenBy(writer, fmt.Sprint("key", i)), Value: make([]byte, 100)}
			}
			for i := 0; b.Loop(); i++ {
				s.Apply(&sets[i%len(sets)])
			}
		})
	}
}
