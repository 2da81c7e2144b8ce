package store

import (
	"fmt"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

func TestEviction_ShrinksCacheBeforeReturningVisitors(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	data := strings.Repeat("x", 500)
	visitors := 0
	for ; fx.percentOfLimit(command.ProtectedSessions) < 65; visitors++ {
		fx.mustVisit(fmt.Sprint("visitor", visitors), data)
		fx.mustVisit(fmt.Sprint("visitor", visitors), data)
	}
	fx.now += 600_000 // every cache entry is more recent than every session
	fx.fillCache(3 * floodLimit)
	for i := range visitors {
		if !fx.hasSession(fmt.Sprint("visitor", i)) {
			t.Fatalf("visitor %d of %d has lost the session", i, visitors)
		}
	}
}

func (fx *fixture) cacheForever(key string, size int) {
	fx.t.Helper()
	if r := fx.apply(&command.Set{Header: forKey(key), Value: randomBytes(size), Evictable: true, EvictLast: true}); !r.Applied {
		fx.t.Fatalf("write of %s = %+v, want it applied", key, r)
	}
}

func (fx *fixture) hasValue(key string) bool {
	return fx.apply(&command.Get{Header: forKey(key)}).Found
}

func TestEviction_SparesLastingEntriesThatNobodyReads(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.cacheForever("page", 800)
	fx.cacheForever("list", 800)
	for i := range 3 * floodLimit / 1000 {
		fx.now += 1000
		fx.hasValue("page")
		fx.cache(fmt.Sprint("value", i), 800)
	}
	if !fx.hasValue("page") || !fx.hasValue("list") {
		t.Errorf("page: %t, list: %t; want both", fx.hasValue("page"), fx.hasValue("list"))
	}
}

func (fx *fixture) cacheToken(key string) {
	fx.t.Helper()
	set := &command.Set{Header: forKey(key), Expiry: command.Expiry{TTLMillis: 86_400_000}, Value: randomBytes(200), Evictable: true, EvictLast: true}
	if r := fx.apply(set); !r.Applied {
		fx.t.Fatalf("write of %s = %+v, want it applied", key, r)
	}
}

func TestEviction_SparesExpiringEntriesBesideAFloodOfLastingOnes(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.cacheToken("revoked")
	for i := range 2 * floodLimit / 1000 {
		fx.now += 10
		fx.cacheForever(fmt.Sprint("forever", i), 800)
		fx.cache(fmt.Sprint("value", i), 800)
	}
	if !fx.hasValue("revoked") {
		t.Error("the token was evicted")
	}
}

func TestEviction_SparesLastingEntriesInAFloodOfExpiringOnes(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	fx.cacheForever("list", 100)
	for i := range 2 * floodLimit / 200 {
		fx.now += 10
		fx.cacheToken(fmt.Sprint("token", i))
	}
	if !fx.hasValue("list") || fx.hasValue("token0") {
		t.Errorf("list: %t, first token: %t; want only the list", fx.hasValue("list"), fx.hasValue("token0"))
	}
}

func TestEviction_LimitsLastingEntriesToHalfOfTheCache(t *testing.T) {
	fx := newFloodFixture(t, Limits{Total: floodLimit})
	for i := range 2 * floodLimit / 1000 {
		fx.cacheForever(fmt.Sprint("forever", i), 800)
	}
	fx.now += 600_000
	fx.fillCache(3 * floodLimit)
	var lasting int64
	for _, tenant := range fx.store.totalScope().tenants {
		lasting += tenant.tierBytes[lastTier].Load()
	}
	if percent := 100 * lasting / fx.store.total.classBytes[command.EvictableValues].Load(); percent < 45 || percent > 52 {
		t.Errorf("lasting entries take %d%% of the cache, want about half", percent)
	}
}
