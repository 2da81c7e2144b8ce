package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

func TestBatching_ForwardsOncePerLeader(t *testing.T) {
	// Two of the three leaders are remote. The margin covers retries after leadership transfers;
	// one request per key would make about 67.
	const maxForwarded = 12
	n := startCluster(t, config{}).nodes[0]
	countForwarded := func() (total float64) {
		for name, value := range n.TryMetrics() {
			if strings.HasPrefix(name, "coatcheck_cluster_forwarded_requests_total") {
				total += value
			}
		}
		return total
	}
	measure := func(name string, run func()) {
		before := countForwarded()
		run()
		forwarded := countForwarded() - before
		t.Logf("%s: %v forwarded requests", name, forwarded)
		if forwarded == 0 || forwarded > maxForwarded {
			t.Errorf("%s: want between 1 and %d", name, maxForwarded)
		}
	}
	var keys []any
	var pipeline string
	for i := range 100 {
		key := fmt.Sprint("key", i)
		keys = append(keys, key)
		pipeline += harness.Command("INCRBY", key, fmt.Sprint(i))
	}
	measure("pipeline", func() {
		c := harness.DialRedis(t, n.Path("resp"))
		c.Send(pipeline)
		for i := range keys {
			if got, want := c.Reply().String(), fmt.Sprint(":", i); got != want {
				t.Errorf("reply = %s, want %s", got, want)
			}
		}
	})
	measure("kv.mset", func() { n.MustCall("kv.mset", "keys", keys, "values", keys) })
	measure("kv.mget", func() {
		for i, value := range n.MustCall("kv.mget", "keys", keys).([]any) {
			if got := fmt.Sprintf("%s", value); got != keys[i] {
				t.Errorf("value %d = %s", i, got)
			}
		}
	})
	measure("kv.del", func() {
		if deleted := n.MustCall("kv.del", "keys", keys); fmt.Sprint(deleted) != "100" {
			t.Errorf("deleted %v keys, want 100", deleted)
		}
	})
}
