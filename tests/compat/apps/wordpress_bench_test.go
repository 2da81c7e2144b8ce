package apps

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// TestWordPress_CompareWithRedisCache benchmarks coatcheck against the redis-cache plugin in
// interleaved rounds. It reports php-fpm's CPU time for the front page and the round trips per
// request. Run it with tests/bench/wordpress.sh.
func TestWordPress_CompareWithRedisCache(t *testing.T) {
	const rounds, requests = 21, 20
	plugin := os.Getenv("REDIS_CACHE_PLUGIN")
	if plugin == "" {
		t.Skip("set REDIS_CACHE_PLUGIN to the directory of the redis-cache plugin")
	}
	fixture := newWordPressFixture(t)
	fixture.startSite(t, templateDatabase, false).install()
	names := []string{"redis-cache", "coatcheck (stream)", "coatcheck (extension)"}
	sites := []*wordpress{fixture.startSite(t, "redis", false), fixture.startSite(t, "stream", false), fixture.startSite(t, "extension", true)}
	for i, w := range sites {
		admin := w.newBrowser()
		w.logIn(admin)
		if i == 0 {
			w.useRedisCache(plugin)
		} else {
			w.enableCache(admin)
		}
		t.Logf("%-28s %s", names[i], w.countRoundTrips(admin))
	}
	costs := make([][]float64, len(sites)) // CPU milliseconds per request, by site and round
	for range rounds {
		for i, w := range sites {
			before := w.cpuTime()
			for range requests {
				w.getPage("/")
			}
			costs[i] = append(costs[i], (w.cpuTime()-before).Seconds()*1000/requests)
		}
	}
	for i := range sites {
		ratios := make([]float64, rounds)
		for round := range ratios {
			ratios[round] = costs[i][round] / costs[0][round]
		}
		slices.Sort(ratios)
		slices.Sort(costs[i])
		t.Logf("%-28s front page: %.2f ms CPU, %.3fx redis-cache (interquartile range %.3f-%.3f, %d rounds)",
			names[i], costs[i][rounds/2], ratios[rounds/2], ratios[rounds/4], ratios[rounds*3/4], rounds)
	}
}

// TestWordPress_CompareDatabaseCost reports the database server's CPU time for a warm front page,
// against that with the redis-cache plugin, in interleaved rounds.
func TestWordPress_CompareDatabaseCost(t *testing.T) {
	const rounds, requests = 11, 40
	plugin := os.Getenv("REDIS_CACHE_PLUGIN")
	if plugin == "" {
		t.Skip("set REDIS_CACHE_PLUGIN to the directory of the redis-cache plugin")
	}
	fixture := newWordPressFixture(t)
	fixture.startSite(t, templateDatabase, false).install()
	sites := []*wordpress{fixture.startSite(t, "redis", false), fixture.startSite(t, "extension", true)}
	sites[0].useRedisCache(plugin)
	sites[1].installDropIn()
	var costs [2][]time.Duration
	for round := -1; round < rounds; round++ {
		for i, w := range sites {
			before := w.database.cpuTime()
			for range requests {
				w.getPage("/")
			}
			if round >= 0 {
				costs[i] = append(costs[i], (w.database.cpuTime()-before)/requests)
			}
		}
	}
	slices.Sort(costs[0])
	slices.Sort(costs[1])
	redis, ours := costs[0][rounds/2], costs[1][rounds/2]
	t.Logf("median CPU time of the database: redis-cache %v, coatcheck %v, %.2fx", redis, ours, ours.Seconds()/redis.Seconds())
}

// TestWordPress_CompareClusterPages reports the times of whole pages through an agent, beside those with
// redis-cache. The links to the servers and to Redis have the same delay.
func TestWordPress_CompareClusterPages(t *testing.T) {
	const linkDelay = time.Millisecond
	plugin := os.Getenv("REDIS_CACHE_PLUGIN")
	if plugin == "" {
		t.Skip("set REDIS_CACHE_PLUGIN to the directory of the redis-cache plugin")
	}
	fixture := newWordPressFixture(t)
	fixture.startSite(t, templateDatabase, false).install()
	cluster := harness.StartDelayedCluster(t, "", linkDelay)
	startSite := func(name string, config siteConfig) timedSite {
		config.workers = 1
		site := timedSite{name: name, wordpress: fixture.startSiteWith(t, name, config)}
		site.admin = site.newBrowser()
		site.logIn(site.admin)
		return site
	}
	redis := startSite("redis", siteConfig{})
	redis.useRedisCacheAt(plugin, startDelayedRedis(t, linkDelay))
	agent := startSite("agent", siteConfig{cluster: cluster, extension: true})
	agent.installDropIn()
	stream := startSite("agent_without_extension", siteConfig{cluster: cluster})
	stream.installDropIn()
	sites := []timedSite{redis, agent, stream, startSite("no_object_cache", siteConfig{})}

	comparePage(t, "front page", sites, func(s timedSite) { s.expectPageContains("/", "Hello world!") })
	comparePage(t, "list of posts in wp-admin", sites, func(s timedSite) {
		if body := s.getAdminPage(s.admin, "edit.php"); !strings.Contains(body, "Hello world!") {
			t.Fatalf("%s does not list the post:\n%s", s.name, body)
		}
	})
	comparePage(t, "publishing a post", sites, func(s timedSite) { s.publish(s.admin, "Post") })
}

// timedSite is one column of a comparison.
type timedSite struct {
	*wordpress
	name  string
	admin *browser
}

// comparePage logs each site's median time, and the median of its rounds' ratios to the first site.
func comparePage(t *testing.T, page string, sites []timedSite, request func(timedSite)) {
	const rounds, warmUpRounds = 41, 20
	times := make([][]float64, len(sites)) // milliseconds, by site and round
	ratios := make([][]float64, len(sites))
	for round := -warmUpRounds; round < rounds; round++ {
		for i, site := range sites {
			start := time.Now()
			request(site)
			if round >= 0 {
				times[i] = append(times[i], time.Since(start).Seconds()*1000)
				ratios[i] = append(ratios[i], times[i][round]/times[0][round])
			}
		}
	}
	for i, site := range sites {
		slices.Sort(times[i])
		slices.Sort(ratios[i])
		t.Logf("%-26s %-24s %6.1f ms, %.2fx %s", page, site.name, times[i][rounds/2], ratios[i][rounds/2], sites[0].name)
	}
}

// startDelayedRedis returns a socket whose link to a new Redis has the delay in each direction.
func startDelayedRedis(t *testing.T, delay time.Duration) string {
	server := harness.StartRedis(t)
	socket := filepath.Join(filepath.Dir(server), "delayed.sock")
	l, err := net.Listen("unix", socket)
	harness.Must(t, err)
	harness.ServeDelayed(t, l, delay, func() (net.Conn, error) { return net.Dial("unix", server) })
	return socket
}

func (w *wordpress) useRedisCache(plugin string) {
	w.t.Helper()
	w.useRedisCacheAt(plugin, harness.StartRedis(w.t))
}

func (w *wordpress) useRedisCacheAt(plugin, socket string) {
	w.t.Helper()
	harness.Must(w.t, os.Chmod(socket, 0o666))
	w.setOverride("socket", socket)
	cp(w.t, "-rL", plugin, filepath.Join(w.content, "plugins/redis-cache"))
	cp(w.t, filepath.Join(plugin, "includes/object-cache.php"), w.content)
	w.newBrowser().expectBody("/?probe=info", "WP_Object_Cache")
}

// countRoundTrips reports the round trips needed to create, view and edit posts. Each operation
// runs three times to warm the cache, and only the last run is counted.
func (w *wordpress) countRoundTrips(admin *browser) string {
	w.t.Helper()
	var posts [3]string
	for i := range posts {
		posts[i] = w.publish(admin, fmt.Sprint("Post ", i))
	}
	text := fmt.Sprintf("round trips: new post %d", w.roundTrips())
	for _, post := range posts {
		w.getPage(post)
	}
	text += fmt.Sprintf(", first visit %d", w.roundTrips())
	for _, post := range posts {
		w.savePost(admin, post, "Edited")
	}
	text += fmt.Sprintf(", REST edit %d", w.roundTrips())
	for range posts {
		w.getPage("/")
	}
	return text + fmt.Sprintf(", front page %d", w.roundTrips())
}

// roundTrips returns the number of cache round trips made by the last request.
func (w *wordpress) roundTrips() int {
	w.t.Helper()
	content, err := os.ReadFile(filepath.Join(w.content, "round-trips"))
	harness.Must(w.t, err)
	trips, err := strconv.Atoi(string(content))
	harness.Must(w.t, err)
	return trips
}

// cpuTime returns the total CPU time consumed by the php-fpm workers.
func (w *wordpress) cpuTime() (total time.Duration) {
	w.t.Helper()
	for _, pid := range w.pool.Children(w.t) {
		content, err := os.ReadFile(fmt.Sprintf("/proc/%d/schedstat", pid))
		harness.Must(w.t, err)
		var running time.Duration
		_, err = fmt.Sscan(string(content), &running)
		harness.Must(w.t, err)
		total += running
	}
	return total
}
