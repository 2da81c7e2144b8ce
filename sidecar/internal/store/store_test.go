package store

import (
	"bytes"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

// start is the time at which the tests begin, in milliseconds since 1970.
const start = int64(1_800_000_000_000)

// desk is a store with a fake time and a space of its own.
type desk struct {
	t   testing.TB
	s   *Store
	now int64
	in  command.Keyspace
	log []step // nil: not kept
}

// step is a command with its result.
type step struct {
	c command.Command
	r command.Result
}

func newStore() *Store { return New(Limits{}) }

func forKey[K string | []byte](key K) command.Header { return command.Header{Key: []byte(key)} }

func millis(n int64) time.Duration {
	return time.Duration(min(n, math.MaxInt64/1_000_000)) * time.Millisecond
}

type (
	openReply    = commandtest.Reply[command.SessionOpenResponse]
	commitReply  = commandtest.Reply[command.SessionCommitResponse]
	acquireReply = commandtest.Reply[command.Grant]
)

// applyEncoded returns the complete outcome of a command in a comparable form.
func applyEncoded(apply func(command.Command) command.Result, c command.Command) []byte {
	return command.AppendResponse(nil, c, apply(c))
}

func newDesk(t testing.TB) *desk {
	return &desk{t: t, s: newStore(), now: start, in: command.Keyspace{Tenant: "default"}}
}

// do applies a command at the desk's time and in its space.
func (d *desk) do(c command.Command) command.Result {
	c.Head().Now = d.now
	if c.Head().Keyspace == (command.Keyspace{}) {
		c.Head().Keyspace = d.in
	}
	r := d.s.Apply(c)
	if d.log != nil && c.Op() != command.OpSweep {
		d.log = append(d.log, step{c, r})
	}
	return r
}

func (d *desk) sweep() (dropped int64) {
	for shard := range command.Shards {
		dropped += commandtest.Run(d.do, &command.Sweep{Shard: shard, Limit: math.MaxInt}).Response.Count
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
	if r := d.do(&command.Set{Header: forKey(key), Expiry: command.Expiry{TTLMillis: ttl}, Value: []byte(value)}); !r.Applied {
		d.t.Fatalf("set %q: not done", key)
	}
}

// get returns the key's value, or "<missing>".
func (d *desk) get(key string) string {
	r := commandtest.Run(d.do, &command.Get{Header: forKey(key)})
	if !r.Found {
		return missing
	}
	return string(r.Response.Value)
}

func (d *desk) ttl(key string) int64 {
	r := commandtest.Run(d.do, &command.TTL{Header: forKey(key)})
	if !r.Found {
		return -2
	}
	return r.Response.TTLMillis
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
			if ra, rb := applyEncoded(a.s.Apply, c), applyEncoded(b.Apply, c); !bytes.Equal(ra, rb) {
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
	for _, d.in = range []command.Keyspace{{Tenant: "default"}, {Tenant: "default", Bucket: "b"}, {Tenant: "other"}} {
		if d.get("k") != missing || !d.open("k", "t1", 1000).Response.Locked || d.acquire("k", "t2", 1000, false).Status != command.OK {
			t.Errorf("space %v meets what another has", d.in)
		}
		d.set("k", "value", 0)
	}
	d.do(&command.SessionDestroy{Header: forKey("k")})
	d.do(&command.LockForceRelease{Header: forKey("k")})
	if got := d.get("k"); got != "value" {
		t.Errorf("the value is %q", got)
	}
}

func TestCommandsLeaveNothingBehind(t *testing.T) {
	// Names of dropped keys and buckets use no memory: when everything has expired, the store is
	// empty.
	d := newDesk(t)
	for i := range 1000 {
		in := command.Keyspace{Tenant: "t", Bucket: fmt.Sprint(i % 50)}
		key := fmt.Appendf(nil, "k%d", i)
		d.do(&command.Set{Header: command.ForKey(in, key), Expiry: command.Expiry{TTLMillis: 1 + int64(i)}, Value: key})
		d.do(&command.SessionOpen{Header: command.ForKey(in, key), Claim: command.Claim{Token: key, Lease: 5 * time.Millisecond}})
		d.do(&command.SessionCommit{Header: command.ForKey(in, key), Value: key, TTLMillis: int64(i) + 1})
		d.do(&command.LockAcquire{Header: command.ForKey(in, key), Claim: command.Claim{Token: key, Lease: 7 * time.Millisecond}})
		// it does not exist, so nothing is left behind
		d.do(&command.SessionDestroy{Header: command.ForKey(in, append(key, 'd'))})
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

	d.do(&command.Set{Header: forKey(key), Value: value})
	d.do(&command.SessionOpen{Header: forKey(key), Claim: command.Claim{Token: token, Lease: time.Second}})
	d.do(&command.SessionCommit{Header: forKey(key), Value: value, TTLMillis: 1000})
	d.do(&command.LockAcquire{Header: forKey(key), Claim: command.Claim{Token: token, Lease: time.Second}})
	spoil()
	if got := d.get("key"); got != "value" {
		t.Errorf("the value became %q", got)
	}
	renewInputs()
	if r := commandtest.Run(d.do, &command.SessionOpen{Header: forKey(key), Claim: command.Claim{Token: token, Lease: time.Second}}); !r.Response.Locked || string(r.Response.Value) != "value" {
		t.Errorf("the session became %+v", r)
	}
	if r := d.do(&command.LockRelease{Header: forKey(key), Token: token}); !r.Applied {
		t.Error("the lock forgot its token")
	}
}

func TestReasonsHaveTheNamesOfTheProtocol(t *testing.T) {
	for why, want := range map[command.Reason]string{
		command.Superseded: "superseded", command.Destroyed: "destroyed", command.Forgotten: "token_expired",
		command.NotHolder: "not_holder", command.NotInteger: "not_integer", command.Overflow: "overflow", command.TooLong: "too_long",
	} {
		if got := why.String(); got != want {
			t.Errorf("reason %d is called %q, want %q", why, got, want)
		}
	}
}
