package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// bulkWriter stores values through a Redis endpoint until ctx is done, and returns those that were
// acknowledged.
type bulkWriter func(ctx context.Context, r *harness.Redis) (keys []string, value string)

func TestBulkWrites_LargeValuesCauseNoElection(t *testing.T) {
	check.Slow(t)
	const valueBytes, interval = 8 << 20, 3 * time.Second
	checkBulkWrites(t, 1, func(ctx context.Context, r *harness.Redis) (keys []string, value string) {
		value = incompressible(valueBytes)
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		for ctx.Err() == nil {
			keys = append(keys, setAll(t, r, 1, value)...)
			select {
			case <-ctx.Done():
			case <-ticker.C:
			}
		}
		return keys, value
	})
}

func TestBulkWrites_PipelinesCauseNoElection(t *testing.T) {
	check.Slow(t)
	const pipelines, depth, valueBytes = 8, 100, 10_000
	checkBulkWrites(t, pipelines, func(ctx context.Context, r *harness.Redis) (keys []string, value string) {
		value = incompressible(valueBytes)
		for ctx.Err() == nil {
			keys = append(keys, setAll(t, r, depth, value)...)
		}
		return keys, value
	})
}

// setAll stores value under new keys in one pipeline, and returns the acknowledged ones.
func setAll(t *testing.T, r *harness.Redis, count int, value string) (acknowledged []string) {
	var keys []string
	var pipeline strings.Builder
	for range count {
		keys = append(keys, randomHex())
		pipeline.WriteString(harness.Command("SET", keys[len(keys)-1], value))
	}
	r.Send(pipeline.String())
	for _, key := range keys {
		if reply := r.Reply().String(); reply == "+OK" {
			acknowledged = append(acknowledged, key)
		} else {
			t.Errorf("SET: %s", reply)
		}
	}
	return acknowledged
}

// checkBulkWrites runs writers through two agents beside a site, on links of 100 Mbit/s.
func checkBulkWrites(t *testing.T, writers int, write bulkWriter) {
	const electionsMetric = "coatcheck_cluster_elections_total"
	const duration = 18 * time.Second
	const maxLatency = 1500 * ms // as if a server had been killed
	cl := startCluster(t, config{netns: true, php: true, agents: 2, probation: defaultProbation, settings: "[memory]\nlimit = '1GiB'\n"})
	for _, n := range cl.nodes {
		n.limitBandwidth(100_000_000 / 8)
	}
	w := cl.startSite(0) // the latency of each page is checked instead
	elections := cl.sumMetric(electionsMetric)
	from := w.now()
	var lengths sync.Map // of the acknowledged values, by key
	w.runWithoutFailures("bulk writes", func() {
		ctx, cancel := context.WithTimeout(t.Context(), duration)
		defer cancel()
		var running sync.WaitGroup
		for i := range writers {
			r := harness.DialRedis(t, cl.agents[i%len(cl.agents)].Path("resp"))
			running.Go(func() {
				keys, value := write(ctx, r)
				for _, key := range keys {
					lengths.Store(key, len(value))
				}
			})
		}
		running.Wait()
	})
	w.stop()
	if n := cl.sumMetric(electionsMetric) - elections; n != 0 {
		t.Errorf("%v elections", n)
	}
	latencies := w.latenciesSince(from)
	t.Logf("%d pages: p50 %v, p99 %v, max %v", len(latencies), median(latencies), latencies[len(latencies)*99/100], slices.Max(latencies))
	if worst := slices.Max(latencies); worst > maxLatency {
		t.Errorf("a page took %v, want at most %v", worst, maxLatency)
	}
	r := harness.DialRedis(t, cl.servers[0].Path("resp"))
	total := 0
	for key, length := range lengths.Range {
		wantReply(t, r.DoString("STRLEN", key.(string)), fmt.Sprint(":", length))
		total += length.(int)
	}
	t.Logf("%d MiB were acknowledged in %v", total>>20, duration)
	w.verify()
}

// latenciesSince returns the sorted durations of the operations invoked since from. The workload
// must have stopped.
func (w *workload) latenciesSince(from time.Duration) (latencies []time.Duration) {
	for _, s := range w.sessions {
		for _, op := range s.history {
			if op.invoked >= from {
				latencies = append(latencies, op.completed-op.invoked)
			}
		}
	}
	slices.Sort(latencies)
	return latencies
}
