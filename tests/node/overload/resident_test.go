package overload

import (
	"crypto/rand"
	"fmt"
	"net"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// writePipelined sends count requests, and requires that all succeed.
func writePipelined(t *testing.T, d *harness.Daemon, count int, newRequest func(i int) []byte) {
	t.Helper()
	const depth = 50
	nc := connect(t, d, "s", 1, handshake)[0]
	for sent := 0; sent < count; sent += depth {
		var requests net.Buffers
		for i := range depth {
			requests = append(requests, newRequest(sent+i))
		}
		harness.Must(t, nc.SetDeadline(time.Now().Add(harness.Timeout)))
		_, err := requests.WriteTo(nc)
		harness.Must(t, err)
		harness.Must(t, readResponses(nc, depth))
	}
}

// One session in 200 outlives the others, scattered across the heap.
func TestMemory_IsReleasedAfterExpiry(t *testing.T) {
	d := harness.StartDaemon(t, "")
	before := d.RSS()
	data := make([]byte, 4<<10)
	writePipelined(t, d, 25_000, func(i int) []byte {
		ttl := 3_000
		if i%200 == 0 {
			ttl = 3_600_000
		}
		return request("session.commit", "id", rand.Text(), "data", data, "ttl_ms", ttl)
	})
	harness.Eventually(t, harness.Timeout, "the daemon releases the memory", func() (bool, string) {
		growth := d.RSS() - before
		return growth < 20<<20, fmt.Sprintf("RSS is %d bytes above its start", growth)
	})
	t.Logf("RSS: %d MiB at the start, %d MiB at the peak, %d MiB now", before>>20, d.PeakRSS()>>20, d.RSS()>>20)
}

// Each phase replaces the cache with values of another size class, which fragments the heap.
// It writes four times the limit, so it runs only on request: CHURN_LIMIT_MIB=256.
func TestMemory_StaysWithinTwiceTheLimitUnderChurn(t *testing.T) {
	setting := os.Getenv("CHURN_LIMIT_MIB")
	if setting == "" {
		t.Skip("set CHURN_LIMIT_MIB to run this test")
	}
	limitMiB, err := strconv.Atoi(setting)
	harness.Must(t, err)
	limit := limitMiB << 20
	d := harness.StartDaemon(t, fmt.Sprintf("data = 'DIR/data'\njournal.values = true\nmemory.limit = '%dMiB'\n", limitMiB))
	for _, size := range []int{900, 40_000, 3_000} {
		value := make([]byte, size)
		rand.Read(value)
		writePipelined(t, d, limit*5/4/size, func(int) []byte { return request("kv.set", "key", rand.Text(), "value", value) })
	}
	running := d.PeakRSS()
	d.Restart()
	replaying := d.PeakRSS()
	t.Logf("peak RSS: %d MiB under churn, %d MiB during replay", running>>20, replaying>>20)
	if max(running, replaying) > int64(2*limit) {
		t.Errorf("peak RSS exceeds twice the limit of %d MiB", limitMiB)
	}
}
