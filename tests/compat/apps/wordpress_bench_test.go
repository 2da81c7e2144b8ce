package apps

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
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

// TestWordPress_ComparePageTimes reports the time of a warm front page with and without the near
// cache, in interleaved rounds.
func TestWordPress_ComparePageTimes(t *testing.T) {
	const rounds, warmUpRounds = 31, 8
	if os.Getenv("COATCHECK_BENCH_PAGES") == "" {
		t.Skip("set COATCHECK_BENCH_PAGES=1")
	}
	fixture := newWordPressFixture(t)
	fixture.startSite(t, templateDatabase, false).install()
	cluster := harness.StartDelayedCluster(t, "", time.Millisecond)
	const noNearCache = "[memory]\nnear_cache = 0\n"
	targets := []struct {
		name   string
		config siteConfig
		site   *wordpress
		times  []time.Duration
	}{
		{name: "no object cache"},
		{name: "standalone", config: siteConfig{extension: true, settings: noNearCache}},
		{name: "standalone, near cache", config: siteConfig{extension: true}},
		{name: "agent", config: siteConfig{extension: true, cluster: cluster, settings: noNearCache}},
		{name: "agent, near cache", config: siteConfig{extension: true, cluster: cluster}},
		{name: "agent, near cache, no extension", config: siteConfig{cluster: cluster}},
	}
	for i := range targets {
		targets[i].config.workers = 1
		targets[i].site = fixture.startSiteWith(t, fmt.Sprint("bench", i), targets[i].config)
		if i > 0 {
			targets[i].site.installDropIn()
		}
	}
	for round := range warmUpRounds + rounds {
		for i := range targets {
			start := time.Now()
			targets[i].site.expectPageContains("/", "Hello world!")
			if round >= warmUpRounds {
				targets[i].times = append(targets[i].times, time.Since(start).Round(100*time.Microsecond))
			}
		}
	}
	for _, target := range targets {
		slices.Sort(target.times)
		t.Logf("%-32s median %v (interquartile range %v-%v)",
			target.name, target.times[rounds/2], target.times[rounds/4], target.times[rounds*3/4])
	}
}

func (w *wordpress) useRedisCache(plugin string) {
	w.t.Helper()
	socket := harness.StartRedis(w.t)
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
