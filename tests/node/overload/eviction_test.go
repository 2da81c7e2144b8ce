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
	cacheEntryBytes = 3_800
	sessionBytes    = 2_000
)

// fullStore is a server with a limit of 32 MiB. Its methods act on the first n keys of their kind.
type fullStore interface {
	writeCache(n int)
	readCache(n int) (hits int)
	// createSessions writes new sessions. A login regenerates the ID of an earlier session.
	createSessions(n int, isLogin bool)
	countSessions(n int) int
	// endPhase separates the old data from the new.
	endPhase()
}

// countLogouts fills the cache with entries that nobody reads again, and then logs users in.
func countLogouts(s fullStore) int {
	const entries, users = 10_000, 10_000
	s.writeCache(entries)
	s.endPhase()
	s.createSessions(users, true)
	return users - s.countSessions(users)
}

// countCacheMisses fills the store with the sessions of crawlers, and then uses a cache that fits.
func countCacheMisses(s fullStore) int {
	const crawlers, entries = 20_000, 5_750
	s.createSessions(crawlers, false)
	s.endPhase()
	s.writeCache(entries)
	return entries - s.readCache(entries)
}

func TestEviction_TakesUnusedDataLikeRedis(t *testing.T) {
	check.Slow(t)
	for name, countLosses := range map[string]func(fullStore) int{"logouts": countLogouts, "cache misses": countCacheMisses} {
		t.Run(name, func(t *testing.T) {
			control := countLosses(startFullRedis(t))
			t.Logf("Redis: %d", control)
			for _, topology := range []fullDaemonConfig{{}, {restarts: true}, {isCluster: true}, {isCluster: true, restarts: true}} {
				t.Run(fmt.Sprintf("%+v", topology), func(t *testing.T) {
					got := countLosses(startFullDaemon(t, topology))
					t.Logf("coatcheck: %d", got)
					if got > control {
						t.Errorf("%d %s, but only %d with Redis", got, name, control)
					}
				})
			}
		})
	}
}

type fullRedis struct {
	t    *testing.T
	conn *harness.Redis
}

func startFullRedis(t *testing.T) fullRedis {
	socket := harness.StartRedis(t, "--maxmemory", "32mb", "--maxmemory-policy", "allkeys-lru")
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

func (r fullRedis) writeCache(n int) { r.run("SET", "cache:", n, strings.Repeat("c", cacheEntryBytes)) }

func (r fullRedis) readCache(n int) int { return r.run("TOUCH", "cache:", n) }

func (r fullRedis) createSessions(n int, _ bool) {
	r.run("SET", "session:", n, strings.Repeat("s", sessionBytes), "EX", "3600")
}

func (r fullRedis) countSessions(n int) int { return r.run("EXISTS", "session:", n) }

// endPhase waits for Redis's LRU clock, which counts seconds.
func (r fullRedis) endPhase() {
	end := time.Now().Add(2 * time.Second)
	harness.Eventually(r.t, harness.Timeout, "the old data has aged", func() (bool, string) { return time.Now().After(end), "" })
}

type fullDaemonConfig struct {
	isCluster bool
	restarts  bool // between the phases
}

type fullDaemon struct {
	fullDaemonConfig
	t      *testing.T
	node   *harness.Daemon
	stores []*harness.Daemon
}

func startFullDaemon(t *testing.T, cfg fullDaemonConfig) *fullDaemon {
	const settings = "memory.limit = '32MiB'\n"
	d := &fullDaemon{fullDaemonConfig: cfg, t: t}
	if cfg.isCluster {
		cluster := harness.StartCluster(t, settings)
		d.node = cluster.StartAgent("")
		d.stores = cluster.Servers
	} else {
		d.node = harness.StartDaemon(t, settings+"data = 'DIR/data'\n")
		d.stores = []*harness.Daemon{d.node}
	}
	return d
}

// run calls request for each key, from enough clients to share the servers' fsyncs. It returns how
// often the result was true.
func (d *fullDaemon) run(n int, request func(c *harness.Client, key string) bool) int {
	const clients = 64
	var next, count atomic.Int64
	var wg sync.WaitGroup
	for range clients {
		c := d.node.Dial("s")
		wg.Go(func() {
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

func (d *fullDaemon) writeCache(n int) {
	d.run(n, func(c *harness.Client, key string) bool {
		return c.MustCall("kv.set", "key", key, "value", randomBytes(cacheEntryBytes), "evictable", true) == true
	})
}

func (d *fullDaemon) readCache(n int) int {
	return d.run(n, func(c *harness.Client, key string) bool { return c.MustCall("kv.get", "key", key) != nil })
}

func (d *fullDaemon) createSessions(n int, isLogin bool) {
	d.run(n, func(c *harness.Client, id string) bool {
		opened := c.MustCall("session.open", "id", id, "token", "t")
		c.MustCall("session.commit", "id", id, "token", "t", "release", true, "ttl_ms", time.Hour.Milliseconds(),
			"fencing_token", harness.Field(d.t, opened, "fencing_token"),
			"data", strings.Repeat("s", sessionBytes), "successor", isLogin)
		return true
	})
}

func (d *fullDaemon) countSessions(n int) int {
	return d.run(n, func(c *harness.Client, id string) bool { return c.MustCall("session.exists", "id", id) == true })
}

func (d *fullDaemon) endPhase() {
	if !d.restarts {
		return
	}
	for _, store := range d.stores {
		store.Restart()
	}
}
