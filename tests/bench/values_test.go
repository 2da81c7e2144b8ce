package bench

import (
	"encoding/csv"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// runValueSuite benchmarks operations on values, from PHP and over the Redis protocol.
func (e *environment) runValueSuite() {
	const durableRedis = "phpredis-everysec"
	for _, workload := range []struct {
		operation, description, apis string
		bytes                        int
	}{
		{operation: "get", description: "one value", apis: "memcached APCu", bytes: 200},
		{operation: "get16", description: "16 values", apis: "coatcheck-pipeline phpredis-pipeline", bytes: 200},
		{operation: "set", description: "one value", apis: "memcached APCu", bytes: 200},
		{operation: "set", description: "one value", bytes: 4 << 10},
		{operation: "set", description: "one value", bytes: 100_000},
		{operation: "incr", description: "a counter", apis: "memcached APCu", bytes: 200},
		{operation: "lock", description: "set-if-absent followed by compare-and-delete", bytes: 200},
	} {
		var backends []backend
		for api := range strings.FieldsSeq("coatcheck phpredis " + durableRedis + " " + workload.apis) {
			backends = append(backends, backend{name: api, dir: e.backends[0].dir})
		}
		e.runBenchmark(benchmark{
			name: fmt.Sprintf("php %s, %d bytes", workload.operation, workload.bytes), description: workload.description,
			metric: "median, us", baseline: durableRedis,
			measure: func(b backend, duration time.Duration) (sample, error) {
				api, redis := b.name, e.redis
				if api == durableRedis {
					api, redis = "phpredis", e.redisAOF
				}
				return b.measureScript(duration, "kv.php", workload.operation, api, redis, e.memcached, workload.bytes)
			},
		}, backends)
	}

	servers := []backend{{name: coatcheck}, {name: "redis"}, {name: "redis, everysec"}}
	sockets := map[string]string{coatcheck: e.daemon.Path("resp"), "redis": e.redis, "redis, everysec": e.redisAOF}
	// redis-benchmark takes a number of requests, not a duration.
	for pipeline, perSecond := range map[int]float64{1: 30_000, 16: 200_000} {
		for _, operation := range []string{"get", "set", "incr"} {
			e.runBenchmark(benchmark{
				name:        fmt.Sprintf("resp %s, pipeline depth %d", operation, pipeline),
				description: "redis-benchmark with 50 connections",
				metric:      "requests/s", baseline: "redis, everysec",
				measure: func(b backend, duration time.Duration) (sample, error) {
					requests := int(duration.Seconds() * perSecond)
					return runRedisBenchmark(sockets[b.name], operation, requests, pipeline)
				},
			}, servers)
		}
	}
}

// runRedisBenchmark returns the throughput that redis-benchmark reports.
func runRedisBenchmark(socket, operation string, requests, pipeline int) (sample, error) {
	args := fmt.Sprintf("-s %s -t %s -n %d -P %d -c 50 -d 200 -r 10000 --csv", socket, operation,
		requests, pipeline)
	out, err := exec.Command("redis-benchmark", strings.Fields(args)...).Output()
	// Skip any warnings that precede the CSV header.
	_, report, _ := strings.Cut(string(out), `"test",`)
	records, _ := csv.NewReader(strings.NewReader(`"test",` + report)).ReadAll()
	if err != nil || len(records) != 2 || len(records[1]) < 2 {
		return sample{}, fmt.Errorf("redis-benchmark %s: %w: %s", args, err, out)
	}
	perSecond, err := strconv.ParseFloat(records[1][1], 64)
	return sample{value: perSecond, done: requests}, err
}

// runMemorySuite measures resident memory per 1 KiB session, after the initial write and again
// after overwriting every session, which creates garbage.
func (e *environment) runMemorySuite() {
	resident := map[string]func() int64{
		coatcheck: e.daemon.RSS,
		"phpredis": func() int64 {
			_, rss, _ := strings.Cut(harness.DialRedis(e.t, e.redis).Do("INFO", "memory").Text,
				"used_memory_rss:")
			rss, _, _ = strings.Cut(rss, "\r\n")
			n, err := strconv.ParseInt(rss, 10, 64)
			harness.Must(e.t, err)
			return n
		},
	}
	for name, resident := range resident {
		before := resident()
		for _, pass := range []string{"once", "twice"} {
			var stored int
			harness.Must(e.t, e.backends[0].runScript(&stored, "memory.php", name, *sessionCount,
				e.redis))
			fmt.Printf("%s, written %s: %d bytes for each of %d sessions\n", name, pass,
				(resident()-before)/int64(stored), stored)
		}
	}
}
