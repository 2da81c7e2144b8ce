package store

import (
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"testing"
)

// start is the time at which the tests begin, in milliseconds since 1970.
const start = int64(1_800_000_000_000)

// desk is a store with a fake time and a space of its own.
type desk struct {
	t   testing.TB
	s   *Store
	now int64
	in  Space
	log []step // nil: not kept
}

// step is a command with its result.
type step struct {
	c Command
	r Result
}

func newStore() *Store { return New(Limits{}) }

func newDesk(t testing.TB) *desk {
	return &desk{t: t, s: newStore(), now: start, in: Space{Tenant: "default"}}
}

// do applies a command at the desk's time and in its space.
func (d *desk) do(c Command) Result {
	c.Now = d.now
	if c.Space == (Space{}) {
		c.Space = d.in
	}
	r := d.s.Apply(&c)
	if d.log != nil && c.Op != OpSweep {
		d.log = append(d.log, step{c, r})
	}
	return r
}

func (d *desk) sweep() (dropped int64) {
	for shard := range uint64(Shards) {
		dropped += d.do(Command{Op: OpSweep, Cursor: shard, Limit: math.MaxInt}).N
	}
	return dropped
}

// everyShard returns the shards of all tenants.
func (s *Store) everyShard() (all []*shard) {
	for _, t := range s.tenants.Load().all {
		for i := range t.shards {
			all = append(all, &t.shards[i])
		}
	}
	return all
}

// empty fails the test unless the store is completely empty.
func (d *desk) empty() {
	d.t.Helper()
	for _, sh := range d.s.everyShard() {
		if n := len(sh.buckets) + len(sh.list) + len(sh.spaces) + len(sh.held) + len(sh.due) + len(sh.expiring); n > 0 {
			d.t.Fatalf("shard %d of tenant %s still has %d buckets, %d spaces, %d locks of sessions and %d deadlines",
				sh.number, sh.tenant.name, len(sh.buckets), len(sh.spaces), len(sh.held), len(sh.due)+len(sh.expiring))
		}
		if sh.values != 0 || sh.records != 0 || sh.locks != 0 || sh.bytes != 0 || sh.valueBytes != 0 {
			d.t.Fatalf("shard %d of tenant %s is empty and counts %+v", sh.number, sh.tenant.name, []any{sh.values, sh.records, sh.locks, sh.bytes, sh.valueBytes})
		}
	}
}

// sound fails the test unless every heap is in order and its entries know their places, and the
// counts are right.
func (d *desk) sound() {
	d.t.Helper()
	check := func(h deadlines, what string) {
		for i, p := range h {
			w := p.when()
			if w.index != i+1 || w.at == 0 {
				d.t.Fatalf("%s: the entry at %d thinks that it is at %d, due %d", what, i, w.index-1, w.at)
			}
			if i > 0 && h[(i-1)/2].when().at > w.at {
				d.t.Fatalf("%s: the entry at %d is due before the one above it", what, i)
			}
		}
	}
	for _, sh := range d.s.everyShard() {
		check(sh.due, fmt.Sprintf("shard %d", sh.number))
		check(sh.expiring, fmt.Sprintf("the buckets of shard %d", sh.number))
		values, locks := 0, 0
		for name, b := range sh.buckets {
			check(b.due, fmt.Sprintf("shard %d, bucket %q", sh.number, name))
			values += len(b.values)
			if len(b.values) == 0 || len(b.values) != len(b.list) || sh.list[b.place] != b || b.at != b.due.first() {
				d.t.Fatalf("shard %d, bucket %q: %+v", sh.number, name, b)
			}
		}
		for name, sp := range sh.spaces {
			locks += len(sp.locks)
			if len(sp.sessions)+len(sp.locks) == 0 {
				d.t.Fatalf("shard %d keeps the empty space %q", sh.number, name)
			}
			sp.soundLabels(d.t)
		}
		if values != sh.values || locks != sh.locks || len(sh.list) != len(sh.buckets) {
			d.t.Fatalf("shard %d counts %d of %d values, %d of %d locks", sh.number, sh.values, values, sh.locks, locks)
		}
	}
}

func (d *desk) set(key, value string, ttl int64) {
	d.t.Helper()
	if r := d.do(Command{Op: OpSet, Key: []byte(key), Value: []byte(value), TTL: ttl}); !r.Done {
		d.t.Fatalf("set %q: not done", key)
	}
}

// get returns the key's value, or "<missing>".
func (d *desk) get(key string) string {
	r := d.do(Command{Op: OpGet, Key: []byte(key)})
	if !r.Found {
		return missing
	}
	return string(r.Value)
}

func (d *desk) ttl(key string) int64 {
	r := d.do(Command{Op: OpTTL, Key: []byte(key)})
	if !r.Found {
		return -2
	}
	return r.N
}

// TestResultsDependOnCommandsAlone: two stores that get the same commands give the same results,
// fences and versions included. The accounts and the heaps are in order all the time.
func TestResultsDependOnCommandsAlone(t *testing.T) {
	for seed := range uint64(30) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		a, b := newDesk(t), newStore()
		for step := range 1000 {
			a.now += rnd.Int64N(3) * rnd.Int64N(20_000)
			c := someChange(rnd, a.now)
			if ra, rb := a.s.Apply(c), b.Apply(c); !reflect.DeepEqual(ra, rb) {
				t.Fatalf("seed %d, step %d: %+v\nfirst store:  %+v\nsecond store: %+v", seed, step, c, ra, rb)
			}
			if step%50 == 0 {
				a.sound()
				if told, added := a.balance(); told != added {
					t.Fatalf("seed %d, step %d: %d bytes are told, %d add up", seed, step, told, added)
				}
			}
		}
	}
}

func TestStampsGrowWithTheTimeAndWithoutIt(t *testing.T) {
	sh := &newStore().tenant("t").shards[0]
	last, now := uint64(0), start
	for i := range 200_000 { // more than one millisecond has room for
		n := sh.next(now - int64(i%2)*5)
		if n <= last {
			t.Fatalf("after stamp %d came %d", last, n)
		}
		last = n
	}
	if n := sh.next(now + 1000); n != uint64(now+1000)<<stampBits {
		t.Errorf("a second later the stamp is %d, want one of that second", n)
	}
	const year6429 = int64(140_700_000_000_000)
	if n := sh.next(year6429); n > math.MaxInt64 {
		t.Errorf("stamp %d does not fit in 63 bits", n)
	}
}

// TestNamesDoNotMeet: a value, a session and a lock of one name are independent, and so are those
// of other buckets and tenants.
func TestNamesDoNotMeet(t *testing.T) {
	d := newDesk(t)
	for _, d.in = range []Space{{"default", ""}, {"default", "b"}, {"other", ""}} {
		if d.get("k") != missing || !d.open("k", "t1", 1000).Locked || d.acquire("k", "t2", 1000, false).Status != OK {
			t.Errorf("space %v meets what another has", d.in)
		}
		d.set("k", "value", 0)
	}
	d.do(Command{Op: OpSessionDestroy, Key: []byte("k")})
	d.do(Command{Op: OpLockForce, Key: []byte("k")})
	if got := d.get("k"); got != "value" {
		t.Errorf("the value is %q", got)
	}
}

func TestCommandsLeaveNothingBehind(t *testing.T) {
	// Names of dropped keys and buckets use no memory: when everything has expired, the store is
	// empty.
	d := newDesk(t)
	for i := range 1000 {
		in := Space{Tenant: "t", Bucket: fmt.Sprint(i % 50)}
		key := fmt.Appendf(nil, "k%d", i)
		d.do(Command{Op: OpSet, Space: in, Key: key, Value: key, TTL: 1 + int64(i)})
		d.do(Command{Op: OpSessionOpen, Space: in, Key: key, Token: key, Lease: 5})
		d.do(Command{Op: OpSessionCommit, Space: in, Key: key, Value: key, TTL: int64(i) + 1})
		d.do(Command{Op: OpLockAcquire, Space: in, Key: key, Token: key, Lease: 7})
		// it does not exist, so nothing is left behind
		d.do(Command{Op: OpSessionDestroy, Space: in, Key: append(key, 'd')})
	}
	d.sound()
	d.now += remember + 10_000
	if n := d.sweep(); n != 3000 {
		t.Errorf("the sweep dropped %d entries, want 3000", n)
	}
	d.empty()
}

func TestTheStoreKeepsNoSliceOfACommand(t *testing.T) {
	d := newDesk(t)
	key, token, value := []byte("key"), []byte("token"), []byte("value")
	spoil := func() {
		for _, b := range [][]byte{key, token, value} {
			copy(b, "XXXXXXXX")
		}
	}
	renewInputs := func() { copy(key, "key"); copy(token, "token"); copy(value, "value") }

	d.do(Command{Op: OpSet, Key: key, Value: value})
	d.do(Command{Op: OpSessionOpen, Key: key, Token: token, Lease: 1000})
	d.do(Command{Op: OpSessionCommit, Key: key, Value: value, TTL: 1000})
	d.do(Command{Op: OpLockAcquire, Key: key, Token: token, Lease: 1000})
	spoil()
	if got := d.get("key"); got != "value" {
		t.Errorf("the value became %q", got)
	}
	renewInputs()
	if r := d.do(Command{Op: OpSessionOpen, Key: key, Token: token, Lease: 1000}); !r.Locked || string(r.Value) != "value" {
		t.Errorf("the session became %+v", r)
	}
	if r := d.do(Command{Op: OpLockRelease, Key: key, Token: token}); !r.Done {
		t.Error("the lock forgot its token")
	}
}

func TestReasonsHaveTheNamesOfTheProtocol(t *testing.T) {
	for why, want := range map[Reason]string{
		Superseded: "superseded", Destroyed: "destroyed", Forgotten: "token_expired",
		NotHolder: "not_holder", NotInteger: "not_integer", Overflow: "overflow", TooLong: "too_long",
	} {
		if got := why.String(); got != want {
			t.Errorf("reason %d is called %q, want %q", why, got, want)
		}
	}
}
