package redis

import (
	"context"
	"crypto/rand"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const (
	splitSetting = "redis.split_transactions"
	splitEnabled = splitSetting + " = true"

	// spreadKeys is a number of keys that reaches most groups, and every server.
	spreadKeys = 64
)

// startAgentEndpoint returns an agent, and a client that never retries.
func startAgentEndpoint(t *testing.T, cluster *harness.Cluster, settings string) (*endpoint, *goredis.Client) {
	d := cluster.StartAgent("resp = 'unix:DIR/resp.sock'\n" + settings)
	e := &endpoint{Daemon: d, resp: d.Path("resp.sock")}
	c := goredis.NewClient(&goredis.Options{Network: "unix", Addr: e.resp, MaxRetries: -1, ReadTimeout: harness.Timeout})
	t.Cleanup(func() { c.Close() })
	return e, c
}

// startBalancedCluster returns a cluster whose leaders have stopped moving. A leader change can make the
// agent retry a write, whose outcome stays unknown if its response exceeds 16 KiB.
func startBalancedCluster(t *testing.T) *harness.Cluster {
	cluster := harness.StartCluster(t, "")
	cluster.AwaitBalance()
	return cluster
}

// transactOnKeys queues commands for each of spreadKeys keys, and executes them as one transaction.
func transactOnKeys(c *goredis.Client, queue func(p goredis.Pipeliner, key string)) ([]goredis.Cmder, error) {
	return c.TxPipelined(context.Background(), func(p goredis.Pipeliner) error {
		for i := range spreadKeys {
			queue(p, fmt.Sprint("key", i))
		}
		return nil
	})
}

func TestSplitTransactions_PHPClientsMatchRedis(t *testing.T) {
	check.Slow(t)
	harness.RequirePHP(t)
	harness.ForEachTopology(t, func(t *testing.T) {
		control, e := harness.StartRedis(t), startEndpoint(t, splitEnabled)
		for _, library := range []string{"phpredis", "predis"} {
			runOn := func(socket string) string {
				return run(t, "php", "-d", "error_reporting=E_ALL & ~E_DEPRECATED", "php/transactions.php", socket, library)
			}
			if got, want := runOn(e.resp), runOn(control); got != want || !strings.HasPrefix(got, "[true,") {
				t.Errorf("%s:\n got %s\nwant %s", library, got, want)
			}
		}
	})
}

func TestSplitTransactions_AreRecommendedOnlyWhereTheyHelp(t *testing.T) {
	check.Slow(t)
	cluster := harness.StartCluster(t, "")
	for _, settings := range []string{"", splitEnabled} {
		e, _ := startAgentEndpoint(t, cluster, settings)
		lastReply := func(commands string) (reply string) {
			c := dial(t, e.resp)
			for line := range strings.SplitSeq(commands, ";") {
				reply = c.DoString(strings.Fields(line)...)
			}
			return reply
		}
		doctorRecommends := func() bool {
			report, _ := exec.Command(harness.Binary, "doctor", "--socket", e.Socket()).CombinedOutput() // fails on warnings
			return strings.Contains(string(report), splitSetting)
		}
		for _, commands := range []string{
			"WATCH a; MULTI; SET b 1", "MULTI; GET a; SET b 1", "MULTI; SET a 1; SET b 1 GET", "MULTI; GETDEL a; GETDEL b",
			"MULTI; SET a 1; FLUSHDB; EXEC", "RENAME a b", "MSETNX a 1 b 1",
		} {
			if reply := lastReply(commands); !strings.Contains(reply, "-CROSSSLOT") || strings.Contains(reply, splitSetting) {
				t.Errorf("%s with %q: got %s, want CROSSSLOT without the setting", commands, settings, reply)
			}
		}
		if doctorRecommends() {
			t.Error("doctor recommends the setting, although it would not have helped")
		}
		isOff := settings == ""
		for _, commands := range []string{"MULTI; SET a 1; DEL b", "MULTI; GET a; HGETALL b", "MULTI; MSET a 1 b 1"} {
			if reply := lastReply(commands); isOff && !strings.Contains(reply, splitSetting) || !isOff && reply != "+QUEUED" {
				t.Errorf("%s with %q: got %s", commands, settings, reply)
			}
		}
		if got := doctorRecommends(); got != isOff {
			t.Errorf("with %q: doctor recommends the setting: %v", settings, got)
		}
	}
}

// The store executes other batches 1,000 commands at a time.
func TestSplitTransactions_LargePartsAreAtomic(t *testing.T) {
	check.Slow(t)
	const size, rounds = 3500, 30
	_, c := startAgentEndpoint(t, startBalancedCluster(t), splitEnabled)
	ctx := t.Context()
	repeat := func(args ...any) (first, last any) {
		results, err := c.TxPipelined(ctx, func(p goredis.Pipeliner) error {
			for range size {
				p.Do(ctx, args...)
			}
			return p.Exists(ctx, "b").Err() // in another group
		})
		harness.Must(t, err)
		return results[0].(*goredis.Cmd).Val(), results[size-1].(*goredis.Cmd).Val()
	}
	harness.Must(t, c.Set(ctx, "a", 0, 0).Err())
	writing, stopWriting := context.WithCancel(ctx)
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stopWriting()
	writer.Go(func() {
		for writing.Err() == nil {
			if err := c.Incr(ctx, "a").Err(); err != nil {
				t.Error(err)
				return
			}
		}
	})
	for range rounds {
		if first, last := repeat("INCR", "a"); last.(int64)-first.(int64) != size-1 {
			t.Fatalf("%d increments counted from %v to %v", size, first, last)
		}
		if first, last := repeat("GET", "a"); first != last {
			t.Fatalf("one transaction read %v and %v", first, last)
		}
	}
}

// A response that exceeds the reserved memory makes the daemon repeat a read, but must not repeat a write.
func TestSplitTransactions_LargeResponseDoesNotRepeatWrites(t *testing.T) {
	check.Slow(t)
	_, c := startAgentEndpoint(t, startBalancedCluster(t), splitEnabled)
	_, err := transactOnKeys(c, func(p goredis.Pipeliner, key string) {
		p.Incr(t.Context(), "count")
		p.Do(t.Context(), "INCRBYFLOAT", key, "1e4000")
	})
	if count := c.Get(t.Context(), "count").Val(); err != nil || count != fmt.Sprint(spreadKeys) {
		t.Errorf("count = %s, want %d: %v", count, spreadKeys, err)
	}
}

func TestSplitTransactions_FullStoreReportsPartialExecution(t *testing.T) {
	check.Slow(t)
	e, c := startAgentEndpoint(t, harness.StartCluster(t, "memory.limit = '4MiB'"), splitEnabled)
	ctx := t.Context()
	tooLarge := make([]byte, 3<<20)
	rand.Read(tooLarge)
	transact := func(second ...any) error {
		_, err := c.TxPipelined(ctx, func(p goredis.Pipeliner) error {
			p.Set(ctx, "a", 1, 0)
			p.Set(ctx, "a", tooLarge, 0)
			return p.Do(ctx, second...).Err()
		})
		return err
	}
	harness.Must(t, c.Set(ctx, "b", 1, 0).Err())
	if err := transact("SET", "b", tooLarge); !goredis.HasErrorPrefix(err, "OOM") || c.Get(ctx, "b").Val() != "1" {
		t.Errorf("with no part executed: got %v, want OOM and no change", err)
	}
	if err := transact("DEL", "b"); !goredis.HasErrorPrefix(err, "PARTIAL") {
		t.Errorf("with one part executed: got %v, want PARTIAL", err)
	}
	if got := dial(t, e.resp).DoString("EXISTS", "a", "b"); got != ":0" {
		t.Errorf("EXISTS = %s, want only the DEL to have been applied", got)
	}
	harness.Must(t, c.Set(ctx, "b", tooLarge[:1000], 0).Err()) // so that replacing it needs no room
	if err := c.MSet(ctx, "b", 2, "a", tooLarge).Err(); !goredis.HasErrorPrefix(err, "PARTIAL") || c.Get(ctx, "b").Val() != "2" {
		t.Errorf("MSET with one part executed: got %v, want PARTIAL", err)
	}
}

func TestSplitTransactions_CountOnceWhileServersAreKilled(t *testing.T) {
	check.Slow(t)
	cluster := harness.StartCluster(t, "")
	_, c := startAgentEndpoint(t, cluster, splitEnabled)
	ctx := t.Context()
	var confirmed, unknown atomic.Int64
	writing, stopWriting := context.WithCancel(ctx)
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stopWriting()
	for range 4 {
		writers.Go(func() {
			for writing.Err() == nil {
				_, err := transactOnKeys(c, func(p goredis.Pipeliner, key string) { p.Incr(ctx, key) })
				switch {
				case err == nil:
					confirmed.Add(1)
				case goredis.HasErrorPrefix(err, "CLUSTERDOWN"): // a failover has outlasted the request's timeout
					unknown.Add(1)
				case !goredis.HasErrorPrefix(err, "TRYAGAIN"):
					t.Error(err)
					return
				}
			}
		})
	}
	awaitProgress := func() {
		target := confirmed.Load() + 20
		harness.Eventually(t, harness.Timeout, "transactions succeed", func() (bool, string) { return confirmed.Load() >= target, "" })
	}
	for _, server := range cluster.Servers {
		cluster.AwaitBalance()
		awaitProgress()
		server.Kill()
		awaitProgress()
		server.Start()
	}
	stopWriting()
	writers.Wait()

	results, err := transactOnKeys(c, func(p goredis.Pipeliner, key string) { p.IncrBy(ctx, key, 0) })
	harness.Must(t, err)
	var counts []int64
	for _, result := range results {
		counts = append(counts, result.(*goredis.IntCmd).Val())
	}
	t.Logf("%d transactions were confirmed, and %d had an unknown outcome", confirmed.Load(), unknown.Load())
	if slices.Min(counts) < confirmed.Load() || slices.Max(counts) > confirmed.Load()+unknown.Load() {
		t.Errorf("the counters range from %d to %d", slices.Min(counts), slices.Max(counts))
	}
}

// Each leader's part fits in the half of the limit that unevictable values may use, but the whole would
// take the memory of the sessions.
func TestSplitTransactions_LeadersDoNotCountOnTheSameRoom(t *testing.T) {
	check.Slow(t)
	const limit, valueSize = 16 << 20, 200 << 10
	cluster := harness.StartCluster(t, "memory.limit = '16MiB'")
	cluster.AwaitBalance()
	_, c := startAgentEndpoint(t, cluster, splitEnabled)
	ctx := t.Context()
	value := make([]byte, valueSize)
	rand.Read(value)
	requireWithinHalf := func(name string, err error) {
		if stored := c.DBSize(ctx).Val() * valueSize; err == nil || stored > limit/2 {
			t.Fatalf("%s stored %d of %d bytes: %v", name, stored, limit, err)
		}
	}
	var pairs []any
	_, err := transactOnKeys(c, func(p goredis.Pipeliner, key string) {
		p.Set(ctx, key, value, 0)
		pairs = append(pairs, key, value)
	})
	requireWithinHalf("EXEC", err)
	requireWithinHalf("MSET", c.MSet(ctx, pairs...).Err())
}
