package store

import (
	"fmt"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

const floodLimit = 1 << 20

func newFloodFixture(t *testing.T, limits Limits) *fixture {
	fx := newFixture(t)
	fx.store = New(limits)
	t.Cleanup(fx.assertInvariants)
	return fx
}

// visit performs one locked request and returns the result of its commit.
func (fx *fixture) visit(id, data string) command.Result {
	fx.now++
	claim := command.Claim{Token: []byte("token"), Lease: millis(30_000)}
	open := commandtest.Run(fx.apply, &command.SessionOpen{Header: forKey(id), Claim: claim})
	if open.Status != command.OK {
		return open.Result
	}
	return fx.apply(&command.SessionCommit{
		Header: forKey(id), Guard: command.Guard{Token: claim.Token, FencingToken: open.Response.FencingToken},
		Value: []byte(data), TTLMillis: 3_600_000, Release: true,
	})
}

func (fx *fixture) mustVisit(id, data string) {
	fx.t.Helper()
	if r := fx.visit(id, data); !r.Applied {
		fx.t.Fatalf("commit of session %s = %+v, want it applied", id, r)
	}
}

// flood creates sessions that take several times floodLimit and are never used again.
func (fx *fixture) flood(prefix, data string) {
	fx.t.Helper()
	for i := range 4 * floodLimit / sessionCost(8, len(data)) {
		fx.mustVisit(fmt.Sprint(prefix, i), data)
	}
}

func (fx *fixture) hasSession(id string) bool {
	return fx.apply(&command.SessionExists{Header: forKey(id)}).Found
}

func (fx *fixture) memoryStats() command.Stats {
	return commandtest.Run(fx.apply, &command.GetStats{}).Response
}

func (fx *fixture) fillCache(bytes int) {
	for i := range bytes / 1000 {
		fx.set(fmt.Sprint("value", i), string(randomBytes(800)), 0)
	}
}

func (sh *shard) assertProvisionalIndex(t testing.TB) {
	t.Helper()
	var bytes int64
	for _, ks := range sh.keyspaces {
		for _, sess := range ks.sessions {
			indexed := sess.provisionalIndex != 0 && sh.provisional[sess.provisionalIndex-1] == sess
			if indexed != sess.isProvisional() {
				t.Fatalf("session %s: indexed = %v, but provisional = %v", sess.key, indexed, !indexed)
			}
			if !indexed {
				continue
			}
			bytes += int64(sess.cost)
			if sess.evictionRank() < sh.tenant.firstProvisional[sh.number].Load() {
				t.Fatalf("session %s ranks before the first provisional session of its shard", sess.key)
			}
		}
	}
	if charged := sh.classBytes[ProvisionalSessions]; bytes != charged {
		t.Fatalf("shard %d: provisional sessions take %d bytes, but %d are charged", sh.number, bytes, charged)
	}
}

func TestGuarantee7_FloodSparesEstablishedSessionsAndTheCache(t *testing.T) {
	for name, limits := range map[string]Limits{
		"global": {Total: floodLimit}, "tenant": {Tenants: map[string]int64{"default": floodLimit}},
		"volatile-ttl": {Total: floodLimit, Eviction: EvictVolatileTTL}, "noeviction": {Total: floodLimit, Eviction: EvictNone},
	} {
		t.Run(name, func(t *testing.T) {
			fx := newFloodFixture(t, limits)
			fx.fillCache(floodLimit / 2)
			values := fx.valueCount()
			fx.mustVisit("returned", "")
			fx.mustVisit("returned", "")
			fx.mustVisit("read", "cart")
			fx.apply(&command.SessionOpen{Header: forKey("read")})
			fx.apply(&command.SessionCommit{Header: forKey("imported"), Value: []byte("x"), TTLMillis: 3_600_000, Establish: true})
			fx.mustVisit("reopened", "cart")
			fx.apply(&command.SessionOpen{Header: forKey("reopened"), SameRequest: true})

			fx.flood("empty", "")
			fx.flood("token", strings.Repeat("x", 200))

			for id, want := range map[string]bool{"returned": true, "read": true, "imported": true, "reopened": false} {
				if got := fx.hasSession(id); got != want {
					t.Errorf("session %s exists = %v, want %v", id, got, want)
				}
			}
			if got := fx.valueCount(); got != values {
				t.Errorf("%d of %d values are left", got, values)
			}
			fx.mustVisit("returned", strings.Repeat("x", 50_000))
		})
	}
}

func TestEviction_TakesEmptySessionsFirstThenTheOldest(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.mustVisit("login", "user")
	fx.flood("empty", "")
	fx.flood("serialized", "a:0:{}")
	if !fx.hasSession("login") {
		t.Error("empty sessions displaced a session with data")
	}
	fx.flood("bot", "token")
	if fx.hasSession("login") {
		t.Error("the oldest session was not evicted")
	}
	total := int(4 * floodLimit / sessionCost(8, len("token")))
	for i := total - fx.memoryStats().Sessions; i < total; i++ {
		if !fx.hasSession(fmt.Sprint("bot", i)) {
			t.Fatalf("session %d of %d was evicted before an older one", i, total)
		}
	}
}

func TestEviction_FullCacheLeavesAReserveToNewSessions(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.fillCache(2 * floodLimit)
	fx.flood("bot", "token")
	fx.fillCache(2 * floodLimit)
	if s := fx.memoryStats(); s.ProvisionalBytes < floodLimit*24/100 || s.ValueBytes < floodLimit*74/100 {
		t.Errorf("sessions take %d bytes and values %d, want a quarter and three quarters", s.ProvisionalBytes, s.ValueBytes)
	}
}

func TestEviction_EstablishedSessionsKeepHeadroom(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.fillCache(floodLimit)
	fx.mustVisit("user", "cart")
	fx.mustVisit("user", "cart")
	var r command.Result
	for i := 0; r.Status == command.OK; i++ { // bots that return their cookies
		if r = fx.visit(fmt.Sprint("bot", i), ""); r.Status == command.OK {
			fx.mustVisit(fmt.Sprint("bot", i), "")
		}
	}
	if r.Reason != command.Full || !r.Memory.Admission {
		t.Fatalf("result = %+v, want a rejection by the admission limit", r)
	}
	if s := fx.memoryStats(); s.ValueBytes < floodLimit/9 {
		t.Errorf("values take %d bytes, want about an eighth of the limit", s.ValueBytes)
	}
	fx.mustVisit("user", strings.Repeat("x", floodLimit/10))
}

func TestEviction_ReclaimsTombstonesOfProvisionalSessions(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	stale := commandtest.Run(fx.apply, &command.SessionOpen{Header: forKey("bot0"), Claim: command.Claim{Token: []byte("token")}})
	for i := range 4 * floodLimit / sessionCost(8, 0) {
		fx.mustVisit(fmt.Sprint("bot", i), "token")
		fx.apply(&command.SessionDestroy{Header: forKey(fmt.Sprint("bot", i))})
	}
	r := fx.apply(&command.SessionCommit{
		Header: forKey("bot0"), Guard: command.Guard{Token: []byte("token"), FencingToken: stale.Response.FencingToken},
		Value: []byte("x"), TTLMillis: 1000,
	})
	if r.Reason != command.TokenExpired {
		t.Errorf("late write after the eviction of a tombstone = %+v, want TokenExpired", r)
	}
}

func TestEviction_SparesLockedSessions(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.mustVisit("slow", "")
	fx.apply(&command.SessionOpen{
		Header: forKey("slow"), Claim: command.Claim{Token: []byte("t"), Lease: millis(3_600_000)}, SameRequest: true,
	})
	fx.flood("bot", "token")
	if !fx.hasSession("slow") {
		t.Error("a locked session was evicted")
	}
}

func TestEviction_FloodOfOneTenantSparesAnother(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.mustVisit("login", "")
	fx.keyspace.Tenant = "flooded"
	fx.flood("bot", "token")
	fx.keyspace.Tenant = "default"
	if !fx.hasSession("login") {
		t.Error("another tenant's flood evicted a new session")
	}
}

func TestEviction_ReplicaTracksEstablishedSessions(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	replica := newFloodFixture(t, Limits{Total: floodLimit})
	fx.store.OnChange(func(record []byte) {
		if err := replica.store.Restore(record); err != nil {
			t.Fatal(err)
		}
	})
	fx.mustVisit("user", "cart")
	if r := fx.apply(&command.SessionOpen{Header: forKey("user")}); r.Changed {
		t.Error("a read that establishes a session counts as a write")
	}
	fx.flood("bot", "token")
	replica.now = fx.now
	if got, want := replica.memoryStats().Sessions, fx.memoryStats().Sessions; got != want {
		t.Errorf("the replica has %d sessions, want %d", got, want)
	}
	for excess := range replica.store.Excess() {
		for shard := range command.Shards {
			replica.store.Evict(Excess{Tenant: excess.Tenant, Class: excess.Class, Bytes: floodLimit}, shard, replica.now)
		}
	}
	if got := replica.memoryStats().Sessions; got != 1 || !replica.hasSession("user") {
		t.Errorf("%d sessions survive background eviction, want only the established one", got)
	}
}
