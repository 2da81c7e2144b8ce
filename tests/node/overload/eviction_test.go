package overload

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const (
	fullStoreLimit  = 32 << 20
	cacheEntryBytes = 3_800
	sessionBytes    = 2_000

	entriesPerTransaction = 25
)

// fullStore is a server with a limit of fullStoreLimit. Its methods act on the first n keys of their kind.
type fullStore interface {
	// useCache reads entries, and writes those that are missing.
	useCache(prefix string, n int) (hits int)
	countCache(prefix string, n int) int
	// writeInTransactions writes entries that nobody reads. n is a multiple of entriesPerTransaction.
	writeInTransactions(prefix string, n int)
	// createSessions writes new sessions. A login regenerates the ID of an earlier session.
	createSessions(n, bytes int, isLogin bool)
	readSessions(n int) (found int)
	// endPhase separates the old data from the new.
	endPhase()
}

// countLogouts fills the cache with entries that nobody reads again, and then logs users in.
func countLogouts(s fullStore) int {
	const entries, users = 10_000, 10_000
	s.useCache("page", entries/2)
	s.writeInTransactions("fragment", entries/2)
	s.endPhase()
	s.createSessions(users, sessionBytes, true)
	return users - s.readSessions(users)
}

// countCacheMisses fills the store with the sessions of crawlers, and then uses a cache that fits.
func countCacheMisses(s fullStore) int {
	const crawlers, entries = 20_000, 5_750
	s.createSessions(crawlers, sessionBytes, false)
	s.endPhase()
	s.useCache("page", entries)
	return entries - s.countCache("page", entries)
}

func TestEviction_TakesUnusedDataLikeRedis(t *testing.T) {
	check.Slow(t)
	for name, countLosses := range map[string]func(fullStore) int{"logouts": countLogouts, "cache misses": countCacheMisses} {
		t.Run(name, func(t *testing.T) {
			control := countLosses(startFullRedis(t))
			t.Logf("Redis: %d", control)
			forEachFullDaemon(t, func(t *testing.T, d *fullDaemon) {
				got := countLosses(d)
				t.Logf("coatcheck: %d", got)
				if got > control {
					t.Errorf("%d %s, but only %d with Redis", got, name, control)
				}
			})
		})
	}
}

// crawlBusySite lets a crawler turn the cache over five times. The users have no labels and exceed
// their share, so only recency protects them. They return three times per turnover.
func crawlBusySite(s fullStore) (logouts int, hitPercent float64) {
	const (
		users, userBytes      = 2_396, 8_000
		hotEntries            = 400
		rounds, pagesPerRound = 15, 750
	)
	s.createSessions(users, userBytes, true)
	s.useCache("hot", hotEntries)
	hits := 0
	for round := range rounds {
		s.useCache(fmt.Sprint("crawl", round), pagesPerRound/2)
		s.writeInTransactions(fmt.Sprint("fragment", round), pagesPerRound/2)
		if round == rounds/3 {
			s.endPhase()
		}
		awaitNextSecond()
		logouts = users - s.readSessions(users)
		hits += s.useCache("hot", hotEntries)
	}
	return logouts, 100 * float64(hits) / (rounds * hotEntries)
}

// awaitNextSecond waits for the LRU clock of values, which counts seconds as that of Redis does.
func awaitNextSecond() { <-time.After(time.Until(time.Now().Truncate(time.Second).Add(time.Second))) }

func TestEviction_CrawlerSparesActiveUsersAndHotCache(t *testing.T) {
	check.Slow(t)
	controlLogouts, controlHitPercent := crawlBusySite(startFullRedis(t))
	t.Logf("Redis: %d logouts, %.1f%% hits", controlLogouts, controlHitPercent)
	forEachFullDaemon(t, func(t *testing.T, d *fullDaemon) {
		logouts, hitPercent := crawlBusySite(d)
		t.Logf("coatcheck: %d logouts, %.1f%% hits", logouts, hitPercent)
		if logouts != 0 {
			t.Errorf("%d active users were logged out", logouts)
		}
		if hitPercent < controlHitPercent-5 {
			t.Errorf("the hot cache hit %.1f%% of the time, and %.1f%% with Redis", hitPercent, controlHitPercent)
		}
	})
}

// sendTransactions writes n cache entries with a TTL, as Laravel's putMany() does.
func sendTransactions(t *testing.T, conn *harness.Redis, pace *harness.Pace, prefix string, n int) {
	t.Helper()
	for first := 0; first < n; first += entriesPerTransaction {
		pace.Wait(entriesPerTransaction * cacheEntryBytes)
		conn.Do("MULTI")
		for i := range entriesPerTransaction {
			conn.Do("SETEX", prefix+botID(first+i), "3600", string(randomBytes(cacheEntryBytes)))
		}
		if reply := conn.DoString("EXEC"); strings.Count(reply, "+OK") != entriesPerTransaction {
			t.Fatalf("EXEC = %.400s", reply)
		}
	}
}

type fullRedis struct {
	t    *testing.T
	conn *harness.Redis
}

func startFullRedis(t *testing.T) fullRedis {
	socket := harness.StartRedis(t, "--maxmemory", fmt.Sprint(fullStoreLimit), "--maxmemory-policy", "allkeys-lru")
	return fullRedis{t: t, conn: harness.DialRedis(t, socket)}
}

// run sends a command for each key, and returns how many replies were 1.
func (r fullRedis) run(command, prefix string, n int, arguments ...string) (ones int) {
	for key := range n {
		if r.conn.DoString(append([]string{command, prefix + botID(key)}, arguments...)...) == ":1" {
			ones++
		}
	}
	return ones
}

// useCache relies on SETNX counting as a use of an existing key.
func (r fullRedis) useCache(prefix string, n int) int {
	return n - r.run("SETNX", prefix, n, strings.Repeat("c", cacheEntryBytes))
}

func (r fullRedis) countCache(prefix string, n int) int { return r.run("EXISTS", prefix, n) }

func (r fullRedis) writeInTransactions(prefix string, n int) {
	sendTransactions(r.t, r.conn, nil, prefix, n)
}

func (r fullRedis) createSessions(n, bytes int, _ bool) {
	r.run("SET", "session:", n, strings.Repeat("s", bytes), "EX", "3600")
}

func (r fullRedis) readSessions(n int) int { return r.run("TOUCH", "session:", n) }

// endPhase waits for a whole second of the LRU clock, which Redis advances up to 100 ms late.
func (fullRedis) endPhase() {
	awaitNextSecond()
	awaitNextSecond()
}

type fullDaemon struct {
	*harness.Daemon
	t        *testing.T
	pace     *harness.Pace
	restarts bool // between the phases
}

func forEachFullDaemon(t *testing.T, test func(*testing.T, *fullDaemon)) {
	settings := fmt.Sprintf(`
data = 'DIR/data'
resp = 'unix:DIR/resp'
redis.split_transactions = true
memory.limit = '%d'
memory.eviction = 'volatile-lru'
`, fullStoreLimit)
	harness.ForEachPace(t, fullStoreLimit, func(t *testing.T, pace *harness.Pace) {
		for _, restarts := range []bool{false, true} {
			t.Run(fmt.Sprint("restarts=", restarts), func(t *testing.T) {
				test(t, &fullDaemon{Daemon: harness.StartDaemon(t, settings), t: t, pace: pace, restarts: restarts})
			})
		}
	})
}

// run calls request for each key, from enough clients to share the servers' fsyncs. It returns how
// often the result was true.
func (d *fullDaemon) run(n int, request func(c *harness.Client, key string) bool) int {
	const clients = 64
	var next, count atomic.Int64
	var wg sync.WaitGroup
	for range clients {
		c := d.Dial("s")
		wg.Go(func() {
			defer c.Close()
			for key := int(next.Add(1)); key <= n; key = int(next.Add(1)) {
				if request(c, botID(key)) {
					count.Add(1)
				}
			}
		})
	}
	wg.Wait()
	return int(count.Load())
}

func (d *fullDaemon) useCache(prefix string, n int) int {
	return d.run(n, func(c *harness.Client, key string) bool {
		if c.MustCall("kv.get", "key", prefix+key) != nil {
			return true
		}
		d.pace.Wait(cacheEntryBytes)
		c.MustCall("kv.set", "key", prefix+key, "value", randomBytes(cacheEntryBytes), "evictable", true)
		return false
	})
}

func (d *fullDaemon) countCache(prefix string, n int) int {
	return d.run(n, func(c *harness.Client, key string) bool { return c.MustCall("kv.get", "key", prefix+key) != nil })
}

func (d *fullDaemon) writeInTransactions(prefix string, n int) {
	sendTransactions(d.t, d.Redis(), d.pace, prefix, n)
}

func (d *fullDaemon) createSessions(n, bytes int, isLogin bool) {
	d.run(n, func(c *harness.Client, id string) bool {
		d.pace.Wait(bytes)
		opened := c.MustCall("session.open", "id", id, "token", "t")
		c.MustCall("session.commit", "id", id, "token", "t", "release", true, "ttl_ms", time.Hour.Milliseconds(),
			"fencing_token", harness.Field(d.t, opened, "fencing_token"),
			"data", strings.Repeat("s", bytes), "successor", isLogin)
		return true
	})
}

// readSessions sends what PHP does for requests that leave their sessions unchanged.
func (d *fullDaemon) readSessions(n int) int {
	return d.run(n, func(c *harness.Client, id string) bool {
		if c.MustCall("session.exists", "id", id) != true {
			return false
		}
		opened := c.MustCall("session.open", "id", id, "token", "t")
		c.MustCall("session.commit", "id", id, "token", "t", "release", true, "ttl_ms", time.Hour.Milliseconds(),
			"fencing_token", harness.Field(d.t, opened, "fencing_token"), "touch", true)
		return true
	})
}

// endPhase crashes one store and then restarts each. In a cluster, that is a failover and a rolling
// restart.
func (d *fullDaemon) endPhase() {
	if !d.restarts {
		return
	}
	stores := d.Stores()
	stores[0].Kill()
	if d.Cluster != nil {
		d.Cluster.AwaitFailover()
	}
	stores[0].Start()
	for _, store := range stores {
		store.Restart()
	}
}
