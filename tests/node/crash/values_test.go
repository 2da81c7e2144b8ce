package crash

import (
	"fmt"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

const redisEndpoint = "resp = 'unix:DIR/resp'\n"

// The daemon is killed as soon as the first reply arrives, while it may still be serving the rest.
func TestKill_PreservesAcknowledgedPartOfPipeline(t *testing.T) {
	t.Parallel()
	d := newDaemon(t, "", redisEndpoint)
	d.Start()
	for round := range 5 {
		key := fmt.Sprint("counter", round)
		c := d.Redis()
		c.Send(strings.Repeat(harness.Command("INCR", key), 4000))
		c.Reply()
		d.Kill()
		acknowledged := int64(1)
		for _, err := c.TryReply(); err == nil; _, err = c.TryReply() {
			acknowledged++
		}
		d.Start()
		if got := toInt64(d.MustCall("kv.incr_by", "key", key, "delta", 0)); got < acknowledged {
			t.Fatalf("counter = %d after %d acknowledged increments", got, acknowledged)
		}
	}
}

func TestDiskFull_FailsEachWriteOfPipeline(t *testing.T) {
	t.Parallel()
	d := newDaemonOnSmallDisks(t, unlimitedMemory+redisEndpoint+"memory.compression = 'none'\n")
	d.requireReadOnlyMode()
	d.Start()
	c := d.Redis()
	c.Do("SET", "stored", "v")
	d.fillDisks("filler")
	const writes = 3
	c.Send(strings.Repeat(harness.Command("SET", "k", strings.Repeat("v", 16<<10))+harness.Command("GET", "stored"), writes))
	for range writes {
		assertContains(t, c.Reply().String(), "no space left on device")
		if reply := c.Reply(); reply.Text != "v" {
			t.Errorf("GET = %s, want v", reply)
		}
	}
}

func TestCompression_CanChangeAtRestart(t *testing.T) {
	t.Parallel()
	var rows strings.Builder
	for i := range 5000 {
		fmt.Fprintf(&rows, `s:2:"id";i:%d;`, i*i)
	}
	value := rows.String()
	d := newDaemon(t, "", "")
	common := d.Settings
	settings := []string{"memory.compression = 'none'\n", "", "memory.compression = 'zstd'\n", "memory.compression = 'none'\n"}
	var sizes []float64
	for i, setting := range settings {
		d.Settings = common + setting
		d.Start()
		for earlier := range i {
			if toString(d.MustCall("kv.get", "key", fmt.Sprint(earlier))) != value {
				t.Errorf("with %q, the value written with %q differs", setting, settings[earlier])
			}
		}
		// In a cluster, this server may be outside the quorum that acknowledges a write.
		store := d.Reporters()[0]
		store.AwaitMetric("coatcheck_values", float64(i))
		before := store.Metric("coatcheck_journal_written_bytes_total")
		d.MustCall("kv.set", "key", fmt.Sprint(i), "value", value)
		store.AwaitMetric("coatcheck_values", float64(i+1))
		sizes = append(sizes, store.Metric("coatcheck_journal_written_bytes_total")-before)
		d.Kill()
	}
	if none, s2, zstd := sizes[0], sizes[1], sizes[2]; none < float64(len(value)) || s2 >= none*7/8 || zstd >= s2 {
		t.Errorf("%d bytes are stored as %v without compression, %v by default and %v with zstd", len(value), none, s2, zstd)
	}
}
