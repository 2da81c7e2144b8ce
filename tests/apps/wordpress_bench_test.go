package apps

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/harness"
)

// TestWordPressBesideRedisCache measures the object caches of coatcheck and of the plugin
// redis-cache by turns: the processor time of php-fpm for the front page, and how often a page
// waits for its cache. tests/bench/wordpress.sh runs it.
func TestWordPressBesideRedisCache(t *testing.T) {
	const rounds, pages = 21, 20
	plugin := os.Getenv("REDIS_CACHE_PLUGIN")
	if plugin == "" {
		t.Skip("REDIS_CACHE_PLUGIN does not name the directory of the plugin redis-cache")
	}
	server := startWordPressServer(t)
	server.open(t, installed, false).install()
	names := []string{"redis-cache", "coatcheck, by a stream", "coatcheck, by the extension"}
	sites := []*wordpress{server.open(t, "redis", false), server.open(t, "stream", false), server.open(t, "extension", true)}
	for i, w := range sites {
		admin := w.visitor()
		w.logIn(admin)
		if i == 0 {
			w.useRedisCache(plugin)
		} else {
			w.enableCache(admin)
		}
		t.Logf("%-28s %s", names[i], w.countRoundTrips(admin))
	}
	costs := make([][]float64, len(sites)) // milliseconds for a page, by site and round
	for range rounds {
		for i, w := range sites {
			before := w.processorTime()
			for range pages {
				w.page("/")
			}
			costs[i] = append(costs[i], (w.processorTime()-before).Seconds()*1000/pages)
		}
	}
	for i := range sites {
		ratios := make([]float64, rounds)
		for round := range ratios {
			ratios[round] = costs[i][round] / costs[0][round]
		}
		slices.Sort(ratios)
		slices.Sort(costs[i])
		t.Logf("%-28s front page: %.2f ms of php-fpm, %.3f times redis-cache (%.3f to %.3f in the middle half of %d rounds)",
			names[i], costs[i][rounds/2], ratios[rounds/2], ratios[rounds/4], ratios[rounds*3/4], rounds)
	}
}

func (w *wordpress) useRedisCache(plugin string) {
	w.t.Helper()
	socket := harness.StartRedis(w.t)
	harness.Must(w.t, os.Chmod(socket, 0o666))
	harness.Must(w.t, os.WriteFile(filepath.Join(w.app, "public/redis"), []byte(socket), 0o644))
	cp(w.t, "-rL", plugin, filepath.Join(w.content, "plugins/redis-cache"))
	cp(w.t, filepath.Join(plugin, "includes/object-cache.php"), w.content)
	w.visitor().want("/?probe=info", "WP_Object_Cache")
}

// countRoundTrips visits pages and changes posts. It does each thing three times, and counts the
// last one.
func (w *wordpress) countRoundTrips(admin *visitor) string {
	w.t.Helper()
	var posts [3]string
	for i := range posts {
		posts[i] = w.publish(admin, fmt.Sprint("Post ", i))
	}
	text := fmt.Sprintf("round trips: new post %d", w.roundTrips())
	for _, post := range posts {
		w.page(post)
	}
	text += fmt.Sprintf(", first visit %d", w.roundTrips())
	for _, post := range posts {
		w.save(admin, post, "Edited")
	}
	text += fmt.Sprintf(", edit by REST %d", w.roundTrips())
	for range posts {
		w.page("/")
	}
	return text + fmt.Sprintf(", front page %d", w.roundTrips())
}

// roundTrips returns how often the last request waited for the daemon.
func (w *wordpress) roundTrips() int {
	w.t.Helper()
	content, err := os.ReadFile(filepath.Join(w.content, "round-trips"))
	harness.Must(w.t, err)
	trips, err := strconv.Atoi(string(content))
	harness.Must(w.t, err)
	return trips
}

// processorTime returns how long the workers of php-fpm have used a processor.
func (w *wordpress) processorTime() (total time.Duration) {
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
