//go:build linux && !portable

package nearcache

import (
	"fmt"
	"slices"
	"testing"
)

const sampledKeys = 200

func numberedKeys(prefix string) (keys []string) {
	for i := range sampledKeys {
		keys = append(keys, fmt.Sprint(prefix, i))
	}
	return keys
}

func countLocal(r *reader, keys []string) (hits int) {
	for _, key := range keys {
		if _, isHit := r.get(key); isHit {
			hits++
		}
	}
	return hits
}

func TestLargeBatch_BecomesLocalOnItsThirdRead(t *testing.T) {
	f := newStandalone(t)
	r, keys := f.attach(), numberedKeys("key")
	for _, key := range keys {
		f.set(key, key)
	}
	for range 3 {
		if values := f.mget(keys...); !slices.Equal(values, keys) {
			t.Fatalf("values = %v", values)
		}
	}
	if hits := countLocal(r, keys); hits != len(keys) {
		t.Errorf("%d of %d keys are local", hits, len(keys))
	}
}

func TestLargeBatch_BecomesLocalAlthoughItsSampleChanges(t *testing.T) {
	f := newStandalone(t)
	r, keys := f.attach(), numberedKeys("key")
	for reads := 0; countLocal(r, keys) < sampledKeys-sampleSize; reads++ {
		if reads == 50*unsampledOneIn {
			t.Fatalf("%d keys are local after %d reads", countLocal(r, keys), reads)
		}
		for i := range sampleSize {
			keys[i*sampledKeys/sampleSize] = fmt.Sprint("once", reads, "-", i)
		}
		f.mget(keys...)
	}
}

func TestScan_BypassesDoorkeeperAndCountsMisses(t *testing.T) {
	const batches = 100
	f := newStandalone(t)
	for i := range batches {
		f.mget(numberedKeys(fmt.Sprint("scan", i, "-"))...)
	}
	tenant := f.tenants[header("").Keyspace.Tenant]
	if recorded := f.ensureRegion(tenant).doorkeeper.reads.Load(); recorded > batches*sampledKeys/2 {
		t.Errorf("the doorkeeper has recorded %d of %d keys", recorded, batches*sampledKeys)
	}
	if misses := tenant.misses.Load(); misses != batches*sampledKeys {
		t.Errorf("misses = %d, want %d", misses, batches*sampledKeys)
	}
}
