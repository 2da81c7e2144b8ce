//go:build soak

// Package fullstore runs half an hour of paced PHP traffic against a cluster at its memory limit, while
// its servers are killed and restarted in turn. Redis with allkeys-lru receives the same requests.
//
// SOAK_DURATION sets another duration, with the same number of faults.
package fullstore

import (
	"cmp"
	"crypto/rand"
	"fmt"
	mathrand "math/rand/v2"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// The users take 30 % of the limit, and the hot cache 25 %. The crawler turns the rest over twice
// between two requests of a user, so it is their share that keeps the users logged in.
const (
	limit      = 32 << 20
	users      = 1200
	hotEntries = 2000

	// Each browser sends one request of a user and one of the crawler per interval.
	browsers        = 4
	requestInterval = 200 * time.Millisecond
	readsPerRequest = 20
	pagesPerCrawl   = 5

	// Each period has one fault, and is checked by itself, so that a slow decline cannot hide in the mean.
	periods = 6
	// maxHitDeficit is by how many percentage points the hit rate may fall short of that of Redis.
	maxHitDeficit = 5
)

// tally is what the users of a site have experienced.
type tally struct{ requests, hits, logouts int }

func (t tally) hitPercent() float64 {
	return 100 * float64(t.hits) / float64(t.requests*readsPerRequest)
}

func (t tally) String() string {
	return fmt.Sprintf("%d requests of users, %d logouts, %.1f%% hits", t.requests, t.logouts, t.hitPercent())
}

// site is a php-fpm pool that serves full_store.php.
type site struct {
	pool    *harness.Pool
	backend string // a query parameter, or empty
	resp    string // the socket that receives transactions

	mu     sync.Mutex
	counts [users]int // of each user's requests, as last stored in the session
	tally  tally
}

// startSite starts a site, and fills its store with pages that nobody reads again.
func startSite(t *testing.T, ini []string, backend, resp string) *site {
	const pageBytes, batch = 3800, 100
	s := &site{pool: harness.StartPool(t, harness.NewDir(t), harness.PoolConfig{Ini: ini}), backend: backend, resp: resp}
	for range limit / pageBytes / batch {
		_, err := s.request(rand.Text(), newKeys(batch))
		harness.Must(t, err)
	}
	return s
}

func newKeys(n int) (keys []string) {
	for range n {
		keys = append(keys, rand.Text())
	}
	return keys
}

// hotKey gives every other hot entry a group of its own, as WooCommerce does for each product. The
// rest share a bucket with the crawler's pages.
func hotKey(n int) string {
	if n%2 == 0 {
		return fmt.Sprintf("product%[1]d/hot%[1]d", n)
	}
	return fmt.Sprint("hot", n)
}

func (s *site) request(session string, keys []string, query ...string) (*harness.Response, error) {
	response := s.pool.Get(session, "full_store.php", append(query, s.backend, "keys="+strings.Join(keys, ","))...)
	if !response.Completed() || response.Warning() != "" {
		return nil, fmt.Errorf("a request failed: %s", response)
	}
	return response, nil
}

// serve sends one request of the crawler, and one of a user. Every other request of the crawler writes
// its pages in a transaction.
func (s *site) serve(user int, hotKeys, pages []string) error {
	var query []string
	if user%2 == 0 {
		query = append(query, "transaction="+s.resp)
	}
	if _, err := s.request(rand.Text(), pages, query...); err != nil {
		return err
	}
	response, err := s.request(fmt.Sprint("user", user), hotKeys, fmt.Sprint("user=user", user))
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if response.Number("n") != s.counts[user]+1 {
		s.tally.logouts++
	}
	s.counts[user] = response.Number("n")
	s.tally.requests++
	s.tally.hits += response.Number("hits")
	return nil
}

// resetTally returns the tally since the last call.
func (s *site) resetTally() tally {
	s.mu.Lock()
	defer s.mu.Unlock()
	previous := s.tally
	s.tally = tally{}
	return previous
}

// browse sends the same requests to all sites until the test ends. Each browser has users of its own.
func browse(t *testing.T, browser int, sites ...*site) {
	ticker := time.NewTicker(requestInterval)
	defer ticker.Stop()
	for user := browser; ; user = (user + browsers) % users {
		select {
		case <-t.Context().Done():
			return
		case <-ticker.C:
		}
		var hotKeys []string
		for range readsPerRequest {
			hotKeys = append(hotKeys, hotKey(mathrand.N(hotEntries)))
		}
		pages := newKeys(pagesPerCrawl)
		for _, s := range sites {
			if err := s.serve(user, hotKeys, pages); err != nil {
				t.Errorf("at %s: %v", time.Now().Format(time.TimeOnly), err)
			}
		}
	}
}

func TestSoak_AtMemoryLimit(t *testing.T) {
	harness.RequirePHP(t)
	duration, err := time.ParseDuration(cmp.Or(os.Getenv("SOAK_DURATION"), "30m"))
	harness.Must(t, err)
	period := duration / periods

	cluster := harness.StartCluster(t, fmt.Sprintf("memory.limit = '%d'\nmemory.eviction = 'allkeys-lru'\n", limit))
	agent := cluster.StartAgent("resp = 'unix:DIR/resp'\nredis.split_transactions = true\n" + harness.SocketGroupSetting())
	ini := append(agent.SessionIni(), "coatcheck.label_key=user", "extension=igbinary", "extension=redis")
	subject := startSite(t, ini, "", agent.Path("resp"))
	redis := harness.StartLRURedis(t, limit)
	control := startSite(t, harness.RedisSessionIni(redis), "redis="+redis, redis)

	var traffic sync.WaitGroup
	t.Cleanup(traffic.Wait)
	for browser := range browsers {
		traffic.Go(func() { browse(t, browser, subject, control) })
	}
	requests := 0
	for n := 0; n < periods && !t.Failed(); n++ {
		periodEnd := time.After(period)
		<-time.After(period / 2)
		server := cluster.Servers[n%len(cluster.Servers)]
		if used := server.Metric("coatcheck_memory_bytes"); used < limit*3/4 {
			t.Errorf("period %d: the store holds only %.0f bytes, so it is not full", n, used)
		}
		if n%2 == 0 {
			server.Kill()
			<-time.After(period / 10) // the other two evict for it meanwhile
			server.Start()
		} else {
			server.Restart()
		}
		<-periodEnd

		got, want := subject.resetTally(), control.resetTally()
		t.Logf("period %d: %v; Redis: %v", n, got, want)
		requests += got.requests
		if got.logouts != 0 {
			t.Errorf("period %d: %d active users were logged out or lost a write", n, got.logouts)
		}
		if got.hitPercent() < want.hitPercent()-maxHitDeficit {
			t.Errorf("period %d: the hot cache hit %.1f%% of the time, and %.1f%% with Redis", n, got.hitPercent(), want.hitPercent())
		}
	}
	if requests < 2*users && !t.Failed() {
		t.Errorf("%d users sent only %d requests, so a logout could go unnoticed; raise SOAK_DURATION", users, requests)
	}
}
