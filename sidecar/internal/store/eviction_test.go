package store

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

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
func (fx *fixture) visit(id, data string) command.Result { return fx.visitAs("", id, data) }

// visitAs is like visit for a user who is logged in, unless label is empty.
func (fx *fixture) visitAs(label, id, data string) command.Result {
	fx.now++
	claim := command.Claim{Token: []byte("token"), Lease: millis(30_000)}
	open := commandtest.Run(fx.apply, &command.SessionOpen{Header: forKey(id), Claim: claim})
	if open.Status != command.OK {
		return open.Result
	}
	return fx.apply(&command.SessionCommit{
		Header: forKey(id), Guard: command.Guard{Token: claim.Token, FencingToken: open.Response.FencingToken},
		Value: []byte(data), Label: []byte(label), TTLMillis: 3_600_000, Release: true,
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
	for i := range 4 * floodLimit / sessionCost(fx.keyspace, 8, len(data)) {
		fx.mustVisit(fmt.Sprint(prefix, i), data)
	}
}

func (fx *fixture) hasSession(id string) bool {
	return fx.apply(&command.SessionExists{Header: forKey(id)}).Found
}

func (fx *fixture) memoryStats() command.Stats {
	return commandtest.Run(fx.apply, &command.GetStats{}).Response
}

func (fx *fixture) cache(key string, size int) command.Result {
	return fx.apply(&command.Set{Header: forKey(key), Value: randomBytes(size), Evictable: true})
}

func (fx *fixture) fillCache(bytes int) {
	fx.t.Helper()
	for i := range bytes / 1000 {
		if r := fx.cache(fmt.Sprint("value", i), 800); !r.Applied {
			fx.t.Fatalf("cache write %d = %+v, want it applied", i, r)
		}
	}
}

// fillUnevictable writes plain values until one is rejected, and returns their number.
func (fx *fixture) fillUnevictable() (n int) {
	fx.t.Helper()
	for ; n < floodLimit; n++ {
		if r := fx.apply(&command.Set{Header: forKey(fmt.Sprint("state", n)), Value: randomBytes(800)}); !r.Applied {
			assertRejected(fx.t, "set", r, command.Full)
			break
		}
	}
	return n
}

// percentOfLimit returns the memory of some classes, in percent of floodLimit.
func (fx *fixture) percentOfLimit(classes ...command.MemoryClass) (percent int64) {
	for _, class := range classes {
		percent += fx.store.total.classBytes[class].Load()
	}
	return percent * 100 / floodLimit
}

func (fx *fixture) assertPercent(name string, low, high int64, classes ...command.MemoryClass) {
	fx.t.Helper()
	if got := fx.percentOfLimit(classes...); got < low || got > high {
		fx.t.Errorf("%s take %d%% of the limit, want %d to %d", name, got, low, high)
	}
}

// assertEvictionIndexes checks the LRU heaps, the heaps of values and the class charges.
func (sh *shard) assertEvictionIndexes(t testing.TB) {
	t.Helper()
	var bytes [command.MemoryClassCount]int64
	for ks := range sh.keyspaces.All() {
		for sess := range ks.sessions.All() {
			if sess.class != sess.classify() || sh.lru[sess.class][sess.lruIndex-1] != sess {
				t.Fatalf("session %s is misplaced: class %d, want %d", sess.key, sess.class, sess.classify())
			}
			if sess.usedUntil() < sh.tenant.oldestUse[sess.class][sh.number].Load() {
				t.Fatalf("session %s is older than the oldest of its shard", sess.key)
			}
			bytes[sess.class] += int64(sess.cost)
		}
		for l := range ks.locks.All() {
			bytes[command.NamedLocks] += l.charged
		}
	}
	var evictableCounts [tierCount]int
	var tierBytes [tierCount]int64
	for _, b := range sh.bucketList {
		for tier, values := range b.evictable {
			for i := range values {
				if index, offset := sh.bucketWeights[tier].locate(evictableCounts[tier] + i); index != b.listIndex || offset != i {
					t.Fatalf("value %d of bucket %d is sampled as value %d of bucket %d", i, b.listIndex, offset, index)
				}
			}
			evictableCounts[tier] += len(values)
		}
		for _, v := range slices.Concat(b.evictable[expiringLastTier], b.evictable[lastTier]) {
			tierBytes[v.tier()] += chargeOf(b.name, v)
		}
		overheadClass := command.EvictableValues
		inHeaps, withTTL := 0, 0
		for v := range b.values.All() {
			if h := sh.heapOf(b, v); h != nil {
				inHeaps++
				i := int(v.HeapPlace) - 1
				if (*h)[i] != v || (byExpiry{}).Priority((*h)[(i-1)/2]) > (byExpiry{}).Priority(v) {
					t.Fatalf("value %s of class %d is misplaced", v.Key(), sh.classOf(v))
				}
			}
			if v.ExpiresAt != 0 {
				withTTL++
			}
			bytes[sh.classOf(v)] += chargeOf(b.name, v)
			overheadClass = max(overheadClass, sh.classOf(v))
		}
		if inHeaps != len(b.evictable[ordinaryTier])+len(b.evictable[expiringLastTier])+len(b.evictable[lastTier])+len(b.expiring) || withTTL != b.ttlCount {
			t.Fatalf("bucket %v has stale heap entries or counts", b.name)
		}
		bytes[overheadClass] += bucketCost(b.name.Bucket)
	}
	for tier := range tierCount {
		if got := sh.evictableCount(tier).Load(); got != int64(evictableCounts[tier]) {
			t.Fatalf("shard %d has %d evictable values in tier %d, but %d are counted", sh.number, evictableCounts[tier], tier, got)
		}
	}
	if tierBytes != sh.tierBytes {
		t.Fatalf("shard %d has %d bytes in its tiers, but %d are counted", sh.number, tierBytes, sh.tierBytes)
	}
	if bytes != sh.classBytes {
		t.Fatalf("shard %d: the classes take %d bytes, but %d are charged", sh.number, bytes, sh.classBytes)
	}
}

// botRequests returns one step of each kind of flood, which adds about 1 KiB or a tombstone.
func botRequests(fx *fixture) map[string]func(i int) {
	data := strings.Repeat("x", 800)
	return map[string]func(int){
		"cookieless": func(i int) { fx.mustVisit(fmt.Sprint("bot", i), data) },
		"returning": func(i int) {
			fx.mustVisit(fmt.Sprint("bot", i), data)
			fx.mustVisit(fmt.Sprint("bot", i), data)
		},
		"growing": func(i int) { fx.mustVisit(fmt.Sprint("bot", i/20), strings.Repeat(data, 1+i%20)) },
		"regenerating": func(i int) {
			fx.mustVisit(fmt.Sprint("bot", i), data)
			fx.mustVisit(fmt.Sprint("bot", i), data)
			fx.apply(&command.SessionDestroy{Header: forKey(fmt.Sprint("bot", i))})
		},
		"abandoning locks": func(i int) {
			fx.now++
			fx.open(fmt.Sprint("bot", i), "token", 30_000)
			fx.apply(&command.SessionRevoke{Header: forKey(fmt.Sprint("bot", i)), Token: []byte("token")})
		},
	}
}

func TestGuarantee7_FullStoreKeepsServing(t *testing.T) {
	for limitName, limits := range map[string]Limits{
		"global": {Total: floodLimit}, "tenant": {Tenants: map[string]int64{"default": floodLimit}},
	} {
		for floodName := range botRequests(nil) {
			t.Run(limitName+"/"+floodName, func(t *testing.T) {
				fx := newFloodFixture(t, limits)
				request := botRequests(fx)[floodName]
				fx.fillCache(2 * floodLimit)
				fx.visitAs("alice", "idle user", "cart")
				fx.mustVisit("shopper", "cart")
				fx.set("counter", "1", 0)
				for i := range 10_000 {
					request(i)
					if i%100 != 0 {
						continue
					}
					if !fx.hasSession("shopper") {
						t.Fatalf("an active visitor lost the session after %d requests", i)
					}
					fx.mustVisit("shopper", "cart")
					lock, login := fx.acquire("job", "token", 1, false), fx.visitAs("bob", fmt.Sprint("login", i), "user")
					if cached := fx.cache("page", 800); !lock.Applied || !login.Applied || !cached.Applied {
						t.Fatalf("after %d requests: lock %+v, login %+v, cache write %+v", i, lock.Result, login, cached)
					}
				}
				if s := fx.memoryStats(); s.EvictedLabeled != 0 || !fx.hasSession("idle user") || s.Bytes > floodLimit {
					t.Errorf("stats = %+v, want the limit kept and no labeled session evicted", s)
				}
				if got := fx.get("counter"); got != "1" {
					t.Errorf("counter = %q, want it unchanged", got)
				}
				fx.assertPercent("values", 11, 97, command.EvictableValues)
			})
		}
	}
}

func TestEviction_CookielessFloodSparesProtectedSessions(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.fillCache(floodLimit)
	fx.mustVisit("returned", "")
	fx.mustVisit("returned", "")
	fx.mustVisit("read", "cart")
	fx.apply(&command.SessionOpen{Header: forKey("read")})
	fx.apply(&command.SessionCommit{Header: forKey("successor"), Value: []byte("x"), TTLMillis: 3_600_000, Protect: true})
	fx.mustVisit("reopened", "cart")
	fx.apply(&command.SessionOpen{Header: forKey("reopened"), SameRequest: true})

	fx.flood("bot", "token")
	assertRejected(t, "a huge first visit", fx.visit("huge", strings.Repeat("x", floodLimit*9/10)), command.Full)

	for id, want := range map[string]bool{"returned": true, "read": true, "successor": true, "reopened": false} {
		if got := fx.hasSession(id); got != want {
			t.Errorf("session %s exists = %v, want %v", id, got, want)
		}
	}
}

func TestEviction_TakesTheLeastRecentlyUsedSession(t *testing.T) {
	for _, name := range []string{"cookieless", "returning"} {
		fx := newFloodFixture(t, Limits{Total: floodLimit})
		const total = 4000
		for i := range total {
			botRequests(fx)[name](i)
		}
		for i := total - fx.memoryStats().Sessions; i < total; i++ {
			if !fx.hasSession(fmt.Sprint("bot", i)) {
				t.Fatalf("%s: session %d of %d was evicted before an older one", name, i, total)
			}
		}
	}
}

// Two commands select the same shard, and the first takes its oldest session.
func TestEviction_ConcurrentCommandsSpareRecentSessions(t *testing.T) {
	fx := newFloodFixture(t, Limits{})
	ids := []string{"oldest", "older"}
	for i := 0; len(ids) < 3; i++ {
		if id := fmt.Sprint("recent", i); command.ShardOfKey([]byte(id)) == command.ShardOfKey([]byte("oldest")) {
			ids = append(ids, id)
		}
	}
	for _, id := range ids {
		fx.mustVisit(id, "cart")
	}
	header := &command.Header{Keyspace: fx.keyspace, Key: []byte("oldest")}
	victim, sh := fx.entry("oldest"), fx.store.shard(header)
	call := Call{Clock: func(int) int64 {
		if victim != nil { // the shard has been selected and locked
			victim.drop(sh)
			victim = nil
		}
		return fx.now
	}}
	e := execution{fx.store, call}.newEvictor(&command.Header{Keyspace: fx.keyspace, Now: fx.now})
	e.evictSession(sh.tenant, []command.MemoryClass{command.ProbationarySessions})
	if fx.hasSession(ids[1]) || !fx.hasSession(ids[2]) {
		t.Error("the most recently used session was evicted before an older one")
	}
}

func TestEviction_ReadsAndTouchesCountAsUses(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.mustVisit("read", "cart")
	fx.mustVisit("touched", "cart")
	for i := range 4000 {
		botRequests(fx)["returning"](i)
		if i%100 == 0 {
			fx.apply(&command.SessionOpen{Header: forKey("read")})
			fx.commit("touched", &command.SessionCommit{Touch: true, TTLMillis: 3_600_000})
		}
	}
	if !fx.hasSession("read") || !fx.hasSession("touched") {
		t.Error("a session in use was evicted")
	}
}

func TestEviction_DividesMemoryIntoShares(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	data := strings.Repeat("x", 800)
	for i := range 2000 {
		fx.visitAs(fmt.Sprint("user", i), fmt.Sprint("user", i), data)
	}
	fx.assertPercent("labeled sessions alone", 96, 97, command.LabeledSessions)
	if s := fx.memoryStats(); s.EvictedLabeled == 0 || s.EvictedLabeled != s.EvictedSessions || !fx.hasSession("user1999") {
		t.Errorf("stats = %+v, want the oldest labeled sessions evicted and counted", s)
	}
	for i := range 2000 {
		botRequests(fx)["returning"](i)
	}
	fx.flood("cookieless", data)
	fx.assertPercent("labeled sessions", 71, 73, command.LabeledSessions)
	fx.assertPercent("protected sessions", 11, 13, command.ProtectedSessions)

	fx.now += 1000
	fx.fillCache(2 * floodLimit)
	fx.assertPercent("labeled sessions beside a busy cache", 62, 64, command.LabeledSessions)
	fx.assertPercent("protected sessions beside a busy cache", 9, 11, command.ProtectedSessions)
	fx.assertPercent("probationary sessions beside a busy cache", 4, 6, command.ProbationarySessions)

	fx.flood("more", data)
	fx.assertPercent("values beside a flood of sessions", 11, 13, command.EvictableValues)
	fx.assertPercent("labeled sessions beside both", 62, 64, command.LabeledSessions)
}

// A replica knows nothing about reads, like a daemon that has restarted.
func TestEviction_ComparesValuesAndSessionsByRecency(t *testing.T) {
	writeCache := func(fx *fixture) { fx.fillCache(floodLimit * 3 / 4) }
	sendRequests := func(kind string) func(*fixture) {
		return func(fx *fixture) {
			for i := range int(floodLimit * 3 / 4 / sessionCost(fx.keyspace, 8, 800)) {
				botRequests(fx)[kind](i)
			}
		}
	}
	for name, test := range map[string]struct {
		older, newer func(*fixture)
		spared       command.MemoryClass
	}{
		"idle cache":    {older: writeCache, newer: sendRequests("returning"), spared: command.ProtectedSessions},
		"idle sessions": {older: sendRequests("cookieless"), newer: writeCache, spared: command.EvictableValues},
	} {
		leader := newFloodFixture(t, Limits{Total: floodLimit})
		replica := newFloodFixture(t, Limits{Total: floodLimit})
		leader.store.OnChange(func(record []byte) { restore(t, replica.store, record) })
		test.older(leader)
		leader.store.OnChange(func([]byte) {})
		replica.now = leader.now
		for _, fx := range []*fixture{leader, replica} {
			fx.now++
			test.newer(fx)
			if stats := fx.memoryStats(); stats.Evicted+stats.EvictedSessions == 0 {
				t.Errorf("%s: the store is not full", name)
			}
			if evicted := fx.store.CountEvictions("default", test.spared); evicted != 0 {
				t.Errorf("%s: %d recent entries were evicted", name, evicted)
			}
		}
	}
}

// permissiveTracker lets near caches hold every value.
type permissiveTracker struct{}

func (permissiveTracker) TrackFill(int, *command.Fill, time.Duration) bool { return true }
func (permissiveTracker) Invalidate(int, command.Invalidation)             {}

// Hits in a near cache do not reach the store, so it cannot know whether such a value is in use.
func TestEviction_NearCachedValueOutlastsOnlyOtherValues(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.store.TrackCaches(permissiveTracker{})
	const hotKeys = 100
	for i := range hotKeys {
		fx.cache(fmt.Sprint("hot", i), 800)
		fx.apply(&command.Fill{Header: forKey(fmt.Sprint("hot", i))})
	}
	fx.now += 2000
	fx.fillCache(3 * floodLimit)
	survivors := 0
	for i := range hotKeys {
		if fx.get(fmt.Sprint("hot", i)) != missing {
			survivors++
		}
	}
	if survivors < hotKeys/2 { // sampling misses some
		t.Errorf("only %d of %d values that near caches may be serving outlasted unread ones", survivors, hotKeys)
	}

	for i := range 3 * floodLimit / 1000 {
		fx.apply(&command.Fill{Header: forKey(fmt.Sprint("value", i))})
	}
	fx.now += 2000
	for i := range 500 {
		botRequests(fx)["cookieless"](i)
	}
	if evicted := fx.memoryStats().EvictedSessions; evicted != 0 {
		t.Errorf("%d sessions were evicted before values that were last read earlier", evicted)
	}
}

// Each new session would otherwise replace the previous one, which is older than the whole cache.
func TestEviction_NewSessionsGainTheirShareFromABusyCache(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.now += time.Hour.Milliseconds()
	fx.fillCache(2 * floodLimit)
	fx.now -= time.Hour.Milliseconds()
	fx.flood("visitor", "token")
	fx.assertPercent("probationary sessions", 4, 6, command.ProbationarySessions)
}

func TestStats_BlameOnlyTheLimitThatEvicts(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: 4 * floodLimit, Tenants: map[string]int64{"default": floodLimit}})
	for i := range 2000 {
		botRequests(fx)["returning"](i)
	}
	total := &command.GetStats{Header: command.Header{Now: fx.now}}
	fx.store.Apply(total)
	if !fx.memoryStats().IsEvictingProtected || total.Response.IsEvictingProtected {
		t.Errorf("tenant: %+v, total: %+v; want only the tenant to report the eviction", fx.memoryStats(), total.Response)
	}
}

func TestStats_ReportEvictionOfProtectedSessionsWhileItLasts(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	for i := range 2000 {
		botRequests(fx)["cookieless"](i)
	}
	if fx.memoryStats().IsEvictingProtected {
		t.Error("the eviction of probationary sessions was reported")
	}
	for i := range 2000 {
		botRequests(fx)["returning"](2000 + i)
	}
	if !fx.memoryStats().IsEvictingProtected {
		t.Error("the eviction of protected sessions was not reported")
	}
	fx.now += evictionWarningPeriod.Milliseconds()
	if fx.memoryStats().IsEvictingProtected {
		t.Error("the eviction is still reported after it has stopped")
	}
}

// In Redis, a regenerated ID leaves nothing behind.
func TestEviction_TombstonesDisplaceNothing(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.fillCache(floodLimit * 3 / 4)
	fx.mustVisit("login form", "token")
	for i := range 10_000 {
		botRequests(fx)["regenerating"](i)
	}
	if s := fx.memoryStats(); s.Evicted+s.EvictedSessions != 0 || !fx.hasSession("login form") {
		t.Errorf("stats = %+v, want only tombstones evicted", s)
	}
}

func TestEviction_OfATombstoneStillFencesLateWrites(t *testing.T) {
	for _, token := range []string{"token", ""} {
		for _, isRecreated := range []bool{false, true} {
			fx := newFloodFixture(t, Limits{Total: floodLimit})
			fx.mustVisit("id", "user")
			stale := fx.open("id", token, 1).Response
			fx.mustVisit("id", "user")
			fx.apply(&command.SessionDestroy{Header: forKey("id")})
			fx.fillCache(2 * floodLimit)
			if fx.entry("id") != nil {
				t.Fatal("the tombstone was not evicted")
			}
			if isRecreated {
				fx.write("id", "", 0, "anonymous")
			}
			guard := command.Guard{Token: []byte(token), FencingToken: stale.FencingToken, Revision: stale.Revision}
			if r := fx.commit("id", &command.SessionCommit{Guard: guard, Value: []byte("user")}); r.Status != command.Refused {
				t.Errorf("token %q, recreated %v: late write = %+v, want it refused", token, isRecreated, r.Result)
			}
		}
	}
}

func TestEviction_FullCacheKeepsTheTombstonesOfImportsAndCopies(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	importSession := func() command.Result {
		return fx.apply(&command.SessionImport{Header: forKey("imported"), Value: []byte("user"), TTLMillis: 3_600_000})
	}
	importSession()
	fx.mustVisit("imported", "user")
	fx.apply(&command.SessionDestroy{Header: forKey("imported")})

	fx.mustVisit("awaited", "user")
	fx.open("awaited", "holder", 30_000)
	waiter := &command.SessionOpen{Header: forKey("awaited"), Claim: command.Claim{Token: []byte("waiter")}, Wait: millis(30_000)}
	fx.apply(waiter)
	waiter.Generation = waiter.Response.Generation
	fx.apply(&command.SessionDestroy{Header: forKey("awaited"), Token: []byte("holder")})

	fx.fillCache(2 * floodLimit)
	if importSession().Applied {
		t.Error("an import revived a destroyed session")
	}
	if fx.apply(waiter); !waiter.Response.Moved {
		t.Error("the waiter lost its copy")
	}
}

func TestEviction_FollowsThePolicyForPlainValues(t *testing.T) {
	for policy, want := range map[Eviction][2]string{
		NoEviction: {"lock", "7"}, VolatileLRU: {missing, "7"}, AllKeysLRU: {missing, missing},
	} {
		fx := newFloodFixture(t, Limits{Total: floodLimit, Eviction: policy})
		fx.set("lock", "lock", 3_600_000)
		fx.apply(&command.Set{Header: forKey("counter"), Value: []byte("6"), Evictable: true})
		fx.apply(&command.Incr{Header: forKey("counter"), Delta: 1}) // makes it a plain value
		fx.now += 10_000
		fx.fillCache(10 * floodLimit)
		if got := [2]string{fx.get("lock"), fx.get("counter")}; got != want {
			t.Errorf("policy %d: lock and counter = %q, want %q", policy, got, want)
		}
	}
}

func TestEviction_TakesTheOlderOfValuesWrittenInOneSecond(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.fillCache(floodLimit / 4)
	old := fx.keyspace
	fx.keyspace.Bucket = "new"
	fx.fillCache(3 * floodLimit)
	fx.keyspace = old
	if n := commandtest.Run(fx.apply, &command.CountKeys{}).Response.Count; n != 0 {
		t.Errorf("%d old values are left", n)
	}
}

func TestEviction_UnevictableValuesCannotBorrow(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.fillCache(floodLimit)
	stored := fx.fillUnevictable()
	fx.assertPercent("unevictable values", 47, 49, command.UnevictableValues)
	fx.cache("marked", 2000)
	assertRejected(t, "unmarking a value", fx.apply(&command.Set{Header: forKey("marked"), Value: randomBytes(2000)}), command.Full)

	fx.flood("bot", "token")
	fx.set("state0", "smaller", 0)
	if r := fx.acquire("job", "token", 1000, false); !r.Applied {
		t.Errorf("lock = %+v, want it granted", r.Result)
	}
	if s := fx.memoryStats(); s.Values < stored {
		t.Errorf("%d of %d unevictable values remain", s.Values, stored)
	}
}

func TestEviction_LocksCannotStarveSessions(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.flood("bot", "token")
	for i := 0; fx.acquire(fmt.Sprint("lock", i), "token", 3_600_000, false).Applied; i++ {
	}
	fx.assertPercent("locks", 50, 52, command.NamedLocks)
	fx.flood("more", "token")
	fx.assertPercent("sessions", 47, 49, command.ProbationarySessions)
}

func TestEviction_SparesLockedSessions(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.mustVisit("slow", "")
	fx.apply(&command.SessionOpen{
		Header: forKey("slow"), Claim: command.Claim{Token: []byte("t"), Lease: millis(3_600_000)}, SameRequest: true,
	})
	fx.flood("bot", "token")
	fx.store.Evict(Excess{Bytes: floodLimit}, command.Shards, fx.now, Call{})
	for i := 0; fx.hasSession("slow") && fx.open(fmt.Sprint("held", i), "t", 7_200_000).Status == command.OK; i++ {
	}
	if !fx.hasSession("slow") {
		t.Error("a locked session was evicted")
	}
}

func TestEviction_LockedSessionsDoNotBlockLogins(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.fillCache(floodLimit)
	for size, i := floodLimit/4, 0; size > 100; i++ { // slow requests hold ever smaller sessions
		if id := fmt.Sprint("bot", i); size > floodLimit/smallWriteDivisor && fx.visit(id, strings.Repeat("x", size)).Applied {
			fx.open(id, "slow", 3_600_000)
		} else {
			size /= 2
		}
	}
	fx.assertPercent("values", 12, 13, command.EvictableValues)
	for i := range 50 { // as many as the cache has room for
		if r := fx.visitAs("alice", fmt.Sprint("login", i), strings.Repeat("x", 2000)); !r.Applied {
			t.Fatalf("login %d = %+v, want it applied", i, r)
		}
	}
	if r := fx.cache("page", 2000); !r.Applied {
		t.Errorf("cache write = %+v, want it applied", r)
	}
}

func TestEviction_ImportIsRefusedRatherThanEvictingItself(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.fillCache(floodLimit)
	copied := 0
	for ; copied < 1000; copied++ {
		session := &command.SessionImport{Header: forKey(fmt.Sprint(copied)), Value: make([]byte, 10_000), TTLMillis: 60_000}
		if r := fx.apply(session); !r.Applied {
			assertRejected(t, "import", r, command.Full)
			break
		}
	}
	if stored := fx.memoryStats().Sessions; stored != copied || copied == 0 {
		t.Errorf("%d sessions were imported, and %d are stored", copied, stored)
	}
}

// The shards that a server leads happen to hold far more than their part of the data.
func TestEvict_SparesLabeledSessionsInLargeShards(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	for i := range 100 {
		fx.visitAs("alice", fmt.Sprint("user", i), strings.Repeat("x", 1000))
	}
	fx.mustVisit("bot", strings.Repeat("x", floodLimit/3))
	fx.open("bot", "slow", 3_600_000)
	fx.fillCache(floodLimit)
	botShard := command.ShardOfKey([]byte("bot"))
	fx.store.canEvict = func(shard int, _ int64) bool { return shard%8 == botShard%8 }
	for range 100 {
		for excess := range fx.store.Excess(command.Shards) {
			fx.store.Evict(excess, command.Shards, fx.now, Call{})
		}
	}
	if s := fx.memoryStats(); s.EvictedLabeled != 0 {
		t.Errorf("%d labeled sessions were evicted while they fit their share", s.EvictedLabeled)
	}
}

func TestEviction_SparesEverythingForASessionThatCannotFit(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.mustVisit("visitor", "cart")
	fx.mustVisit("bot", strings.Repeat("x", floodLimit*9/10))
	assertRejected(t, "growth beyond the limit", fx.visit("bot", strings.Repeat("x", floodLimit)), command.Full)
	if !fx.hasSession("visitor") {
		t.Error("a refused write evicted a session")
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

func TestEviction_ReplicaEvictsInTheSameOrder(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	replica := newFloodFixture(t, Limits{Total: floodLimit})
	fx.store.OnChange(func(record []byte) { restore(t, replica.store, record) })
	fx.visitAs("alice", "user", "cart")
	fx.mustVisit("shopper", "cart")
	if r := fx.apply(&command.SessionOpen{Header: forKey("shopper")}); r.Changed {
		t.Error("a read that promotes a session counts as a write")
	}
	fx.set("state", "kept", 0)
	fx.flood("bot", "token")
	fx.mustVisit("newest", "token")

	replica.now = fx.now
	replica.flood("other", "token")
	replica.fillCache(2 * floodLimit)
	for id, want := range map[string]bool{"user": true, "shopper": true, "newest": false} {
		if got := replica.hasSession(id); got != want {
			t.Errorf("session %s exists = %v, want %v", id, got, want)
		}
	}
	if got := replica.get("state"); got != "kept" {
		t.Errorf("the plain value = %q, want it kept", got)
	}
}

func TestEvict_RepeatedRequestsDoNotAddUp(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.fillCache(floodLimit)
	fx.flood("bot", "token")
	requests := slices.Collect(fx.store.Excess(command.Shards))
	for range 100 {
		fx.store.Evict(requests[0], command.Shards, fx.now, Call{})
	}
	if remaining := slices.Collect(fx.store.Excess(command.Shards)); len(remaining) != 0 {
		t.Errorf("excess = %+v, want none", remaining)
	}
	fx.assertPercent("values", 11, 12, command.EvictableValues)
	fx.assertPercent("sessions", 81, 82, command.ProbationarySessions)
}

func TestEviction_RenameStaysWithinTheQuota(t *testing.T) {
	const keys = 64
	for _, policy := range []Eviction{NoEviction, AllKeysLRU} {
		fx := newFloodFixture(t, Limits{Tenants: map[string]int64{"default": floodLimit}, Eviction: policy})
		for i := range keys {
			fx.set(fmt.Sprint(i), "x", 0)
		}
		for i := range keys {
			key := fmt.Sprint(i)
			r := fx.apply(&command.Rename{Header: forKey(key), NewKey: []byte(key + strings.Repeat("k", 60_000))})
			if r.Status == command.Refused && fx.get(key) != "x" {
				t.Errorf("%v: a rejected rename lost its value", policy)
			}
		}
		if used := fx.store.tenant("default").usage.bytes.Load(); used > floodLimit {
			t.Errorf("%v: %d bytes are in use", policy, used)
		}
	}
}

// Redis renames even while it rejects writes.
func TestEviction_RenameSucceedsInAFullStore(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	keys := fx.fillUnevictable()
	fx.flood("visitor", strings.Repeat("x", 1000))
	for i := range keys {
		key := fmt.Sprint("state", i)
		if r := fx.apply(&command.Rename{Header: forKey(key), NewKey: []byte(key + ":processing:worker-1")}); !r.Applied {
			t.Fatalf("%s: result = %+v", key, r)
		}
	}
}

// Locking a stored session needs no room, which must not let a tenant outgrow its quota.
func TestEviction_SessionLocksStayWithinTheQuota(t *testing.T) {
	const sessions = 3000
	const maxLockBytes = 1000
	fx := newFloodFixture(t, Limits{Tenants: map[string]int64{"default": floodLimit}})
	for i := range sessions {
		fx.now++
		fx.apply(&command.SessionCommit{Header: forKey(fmt.Sprint(i)), Value: []byte("x"), TTLMillis: 3_600_000})
	}
	for i := range sessions {
		fx.now++
		open := &command.SessionOpen{
			Header: forKey(fmt.Sprint(sessions - 1 - i)),
			Claim:  command.Claim{Token: []byte("token"), Lease: time.Minute, Bound: true},
		}
		r := fx.apply(open)
		if mustFit := i < floodLimit/maxLockBytes; mustFit && (!open.Response.Locked || !r.Found) {
			t.Fatalf("lock %d: result = %+v", i, r)
		}
	}
	if used := fx.store.tenant("default").usage.bytes.Load(); used > floodLimit+maxLockBytes {
		t.Errorf("%d bytes are in use", used)
	}
}

// Locking stored sessions takes the store beyond its capacity, and leaves nothing to evict.
func TestEviction_LockedSessionsDoNotBlockNamedLocks(t *testing.T) {
	const sessions = 200
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	for i := range sessions {
		fx.mustVisit(fmt.Sprint(i), strings.Repeat("x", floodLimit/sessions))
	}
	for i := range sessions {
		if id := fmt.Sprint(i); fx.hasSession(id) {
			fx.open(id, "slow", 60_000)
		}
	}
	assertRejected(t, "new session", fx.visit("new", "x"), command.Full)
	if r := fx.acquire("lock", "token", 1000, false); !r.Applied {
		t.Errorf("acquire = %+v, want a grant from the reserve", r)
	}
}

// No lock protects the session here, and it is the least recently used.
func TestEviction_SparesSessionBeingWritten(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	revision := fx.commit("oldest", &command.SessionCommit{Value: []byte("x")}).Response.Revision
	for i := range 9 {
		fx.mustVisit(fmt.Sprint("bot", i), strings.Repeat("x", floodLimit/10))
	}
	write := &command.SessionCommit{Guard: command.Guard{Revision: revision}, Value: make([]byte, floodLimit/10)}
	if r := fx.commit("oldest", write); !r.Applied {
		t.Errorf("write = %+v, want it applied", r)
	}
}

// A write that states no label keeps the session's, so it must not take from another class's share.
func TestEviction_ChargesGrowthToRetainedLabel(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	data := make([]byte, floodLimit/10)
	fx.commit("guest", &command.SessionCommit{Value: data, Protect: true})
	for i := range 8 {
		fx.visitAs("alice", fmt.Sprint("login", i), string(data))
	}
	if r := fx.commit("login7", &command.SessionCommit{Value: make([]byte, 2*len(data)), Protect: true}); !r.Applied {
		t.Fatalf("write = %+v, want it applied", r)
	}
	if !fx.hasSession("guest") {
		t.Error("a protected session was evicted within its share")
	}
}
