package crash

import (
	"fmt"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// Every record repeats the name of its bucket, so a tiny value can be larger on disk than in memory.

// forEachBucketName includes the longest name that is free of charge beside the default tenant's.
func forEachBucketName(t *testing.T, test func(t *testing.T, bucket string)) {
	for _, length := range []int{0, 57, 100, 255} {
		t.Run(fmt.Sprint(length, " bytes"), func(t *testing.T) { test(t, strings.Repeat("b", length)) })
	}
}

// startOnDisks starts a daemon that compacts its journal no sooner than by default.
func startOnDisks(t *testing.T, diskBytes int, settings string) *smallDiskDaemon {
	t.Helper()
	d := newDaemonOnDisks(t, diskBytes, "")
	d.Settings = fmt.Sprintf("data = '%s'\n%s", d.data, settings)
	d.Start()
	return d
}

// cacheTinyValues writes values that fill their size class, with keys from first on.
func (d *smallDiskDaemon) cacheTinyValues(bucket string, first, count int) {
	d.t.Helper()
	const batchSize = 200
	for next := first; next < first+count; next += batchSize {
		var keys, values []any
		for n := range batchSize {
			keys = append(keys, fmt.Sprintf("key:%010d", next+n))
			values = append(values, "vv")
		}
		d.await(func() error { // writes that outpace a snapshot are rejected until it ends
			_, err := d.Call("kv.mset", "bucket", bucket, "keys", keys, "values", values, "ttl_ms", 3_600_000, "evictable", true)
			return err
		})
	}
}

func (d *smallDiskDaemon) writeSession(n int) error {
	_, err := d.Call("session.commit", "id", fmt.Sprint("visitor", n), "data", make([]byte, 500), "ttl_ms", 3_600_000)
	return err
}

// requireSessionsAreStored allows no failure, and checks that the sessions survive a crash.
func (d *smallDiskDaemon) requireSessionsAreStored(beforeEach func(n int)) {
	d.t.Helper()
	const sessions = 200
	for n := range sessions {
		beforeEach(n)
		if err := d.writeSession(n); err != nil {
			d.t.Fatalf("session %d of %d: %v", n, sessions, err)
		}
	}
	d.Kill()
	d.Start()
	for n := range sessions {
		if d.MustCall("session.exists", "id", fmt.Sprint("visitor", n)) != true {
			d.t.Fatalf("session %d is gone", n)
		}
	}
}

// Only a compaction can free space, and it has to fit into the reserve.
func TestDiskFull_ReserveHoldsSnapshotOfTinyValues(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	forEachBucketName(t, func(t *testing.T, bucket string) {
		const values = 20_000
		d := startOnDisks(t, 64<<20, unlimitedMemory)
		d.cacheTinyValues(bucket, 0, values)
		d.cacheTinyValues(bucket, 0, values/2)
		d.Kill()
		d.Start() // adjusts the reserve
		d.fillDisks("filler")
		harness.Eventually(t, harness.Timeout, "every journal has been compacted", func() (bool, string) {
			err := d.writeSession(0) // only a write that fails reveals the full disk
			for _, store := range d.Stores() {
				if store.Metric("coatcheck_journal_snapshot_seconds_count") == 0 {
					return false, fmt.Sprint(err, "\n", store.Tail())
				}
			}
			return err == nil, fmt.Sprint(err)
		})
		d.requireSessionsAreStored(func(int) {})
	})
}

func TestSmallDisk_CacheOfTinyValuesLeavesRoomForSessions(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	forEachBucketName(t, func(t *testing.T, bucket string) {
		const diskBytes, valuesPerSession = 16 << 20, 400
		const values = diskBytes / 4 / 50 // more than the default limit holds
		d := startOnDisks(t, diskBytes, "")
		d.cacheTinyValues(bucket, 0, values)
		d.requireSessionsAreStored(func(n int) { d.cacheTinyValues(bucket, values+n*valuesPerSession, valuesPerSession) })
		for _, store := range d.Stores() {
			if missing := store.Metric("coatcheck_journal_reserve_missing_bytes"); missing != 0 {
				t.Errorf("%v bytes of the reserve are missing", missing)
			}
		}
	})
}
