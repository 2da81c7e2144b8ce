package bench

import (
	"fmt"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// runNearCacheSuite benchmarks reads from shared memory, and what they cost writes. The backends
// that are "off" have no near cache.
func (e *environment) runNearCacheSuite() {
	const off = "[memory]\nnear_cache = 0\n"
	var backends []backend
	arguments := make(map[string][]any)
	add := func(name, api, socket string) {
		backends = append(backends, backend{name: name, dir: e.backends[0].dir})
		arguments[name] = []any{api, socket}
	}
	add("APCu", "APCu", "")
	add("phpredis", "phpredis", e.redis)
	add("standalone", coatcheck, e.daemon.Socket())
	add("standalone, off", "coatcheck-off", harness.StartDaemon(e.t, journalSetting+off).Socket())
	add("agent", coatcheck, harness.StartCluster(e.t, "").StartAgent("").Socket())
	add("agent, off", "coatcheck-off", harness.StartCluster(e.t, off).StartAgent(off).Socket())
	for _, workload := range []struct {
		operation   string
		bytes       int
		description string
	}{
		{"get", 200, "one cached key"},
		{"get", 4096, "one cached key"},
		{"get", 100_000, "one cached key"},
		{"mget", 200, "100 cached keys"},
		{"set-uncached", 200, "a key that nobody reads"},
		{"set-cached", 200, "a key that the writer's node caches"},
	} {
		e.runBenchmark(benchmark{
			name: fmt.Sprint(workload.operation, " ", workload.bytes, " B"), description: workload.description,
			metric: "median, ns", baseline: "APCu",
			measure: func(b backend, duration time.Duration) (sample, error) {
				args := append([]any{workload.operation, workload.bytes}, arguments[b.name]...)
				s, err := b.measureScript(duration, "near_cache.php", args...)
				s.value = float64(quantile(s.latencies, 0.5).Nanoseconds())
				return s, err
			},
		}, backends)
	}
}
