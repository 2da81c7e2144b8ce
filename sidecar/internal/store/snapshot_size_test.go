package store

import (
	"fmt"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// The journal reserves disk space by the estimate. If that is too low, a full disk cannot be compacted.
// The default memory limit also relies on a bound for the size of a snapshot.
func TestEstimateSnapshotSize_CoversSmallEntriesWithLongNames(t *testing.T) {
	const entries, framing, ttl = 5000, 8, 1000
	for kind, add := range map[string]func(fx *fixture, key string){
		"values": func(fx *fixture, key string) {
			fx.apply(&command.Set{Header: forKey(key), Value: []byte("vv"), Expiry: command.Expiry{TTLMillis: ttl}, Evictable: true})
		},
		"appended strings": func(fx *fixture, key string) {
			key = strings.Repeat(key, 20)
			fx.apply(&command.Set{Header: forKey(key), Value: make([]byte, 2*maxPackedLen)}) // compressed
			fx.apply(&command.Append{Header: forKey(key), Value: []byte("v"), MaxLength: 1 << 20})
		},
		"hashes": func(fx *fixture, key string) {
			fx.apply(&command.HashSet{Header: forKey(key), Pairs: [][]byte{[]byte("f"), []byte("v")}})
		},
		"sessions": func(fx *fixture, key string) {
			fx.commit(key, &command.SessionCommit{Value: []byte("v"), TTLMillis: ttl})
		},
		"locks":        func(fx *fixture, key string) { fx.acquire(key, "token", ttl, false) },
		"shared locks": func(fx *fixture, key string) { fx.acquire("lock", key, ttl, true) },
	} {
		for _, lengths := range []struct{ tenant, bucket int }{{1, 0}, {7, 30}, {7, 57}, {64, 0}, {7, 100}, {7, 255}, {64, 255}} {
			fx := newFixture(t)
			fx.keyspace = command.Keyspace{Tenant: strings.Repeat("t", lengths.tenant), Bucket: strings.Repeat("b", lengths.bucket)}
			for i := range entries {
				add(fx, fmt.Sprintf("key:%010d", i)) // a value fills its size class
			}
			var size int64
			_ = fx.store.EmitRecords(func(record []byte) error { // never fails
				size += int64(len(record)) + framing
				return nil
			})
			estimate := fx.store.EstimateSnapshotSize(true)
			if estimate < size {
				t.Errorf("%s with names of %v bytes: a snapshot of %d bytes is estimated at %d", kind, lengths, size, estimate)
			}
			if entryBytes := size - fx.store.EstimateEmptySnapshotSize(); entryBytes > fx.store.Size()*8/5 {
				t.Errorf("%s with names of %v bytes: %d bytes of memory make a snapshot of %d", kind, lengths, fx.store.Size(), size)
			}
		}
	}
}

func TestEstimateSnapshotSize_ForgetsTheNamesOfRemovedValues(t *testing.T) {
	for name, remove := range map[string]func(fx *fixture){
		"flush of the bucket": func(fx *fixture) { fx.apply(&command.Flush{}) },
		"flush of the tenant": func(fx *fixture) { fx.apply(&command.FlushTenant{}) },
		"expiry":              func(fx *fixture) { fx.sweep() },
	} {
		fx := newFixture(t)
		fx.keyspace.Bucket = strings.Repeat("b", 100)
		for _, key := range keysInShard(1000) {
			fx.set(key, "v", 1000)
		}
		fx.now += 1000
		estimateEntries := func() int64 { return fx.store.EstimateSnapshotSize(true) - fx.store.EstimateEmptySnapshotSize() }
		if expired, want := fx.store.MeasureExpired(fx.now), estimateEntries()-bucketCost(fx.keyspace.Bucket); expired != want {
			t.Errorf("%d bytes have expired, want %d", expired, want)
		}
		remove(fx)
		if left := estimateEntries(); left != 0 {
			t.Errorf("%s: %d bytes remain", name, left)
		}
	}
}
