package apps

import (
	"fmt"
	"os/exec"
	"strconv"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// fullStoreBytes is the smallest limit that has a near cache by default.
const fullStoreBytes = 16 << 20

// lruResolution is how much later than a write a read must be for both stores to know their order.
const lruResolution = time.Second

// cacheShape is how an application caches its products. Each has a group or a tag of its own.
type cacheShape struct {
	driver       string
	keyFormat    string
	products     int // as many as take nearly a third of the store
	productBytes int
	pageBytes    int // of the entries that nobody reads
}

// cacheClient runs eviction/shop.php against one store.
type cacheClient struct {
	t       *testing.T
	shape   cacheShape
	backend string
	socket  string
}

func (c cacheClient) runAction(action string, first, count int) (hits int) {
	c.t.Helper()
	cmd := exec.Command("php", "-n", "-d", "extension=igbinary", "-d", "extension=redis", "-d", "extension="+harness.Extension,
		"-d", "error_reporting=E_ALL & ~E_DEPRECATED", "-d", fmt.Sprint("coatcheck.connect_timeout_ms=", harness.Timeout.Milliseconds()),
		"-d", "coatcheck.socket="+c.socket, "-d", fmt.Sprint("coatcheck.timeout_ms=", harness.Timeout.Milliseconds()),
		"eviction/shop.php", c.shape.driver, c.backend, c.socket, c.shape.keyFormat,
		strconv.Itoa(c.shape.productBytes), strconv.Itoa(c.shape.pageBytes), action, strconv.Itoa(first), strconv.Itoa(count))
	output, err := cmd.CombinedOutput()
	if err == nil {
		hits, err = strconv.Atoi(string(output))
	}
	if err != nil {
		c.t.Fatalf("%s on %s: %v: %s", action, c.backend, err, output)
	}
	return hits
}

func TestFullStore_HitsLikeRedis(t *testing.T) {
	check.Slow(t)
	harness.SkipAgentRun(t, harness.OwnCluster)
	harness.RequirePHP(t)
	settings := fmt.Sprintf("memory.limit = '%d'\n", fullStoreBytes)
	for name, shape := range map[string]cacheShape{
		// Dozens of groups in each shard, so that a sample of its buckets would rarely include the pages.
		"WordPress": {driver: "WordPress", keyFormat: "details_%d", products: 10_800, productBytes: 50, pageBytes: 1400},
		// The key alone selects the shard, so one shard and one leader hold all products.
		"WordPress with one key": {driver: "WordPress", keyFormat: "details", products: 1100, productBytes: 3800, pageBytes: 8000},
		"Laravel":                {driver: "Laravel", keyFormat: "details_%d", products: 1000, productBytes: 3800, pageBytes: 8000},
		"Symfony":                {driver: "Symfony", keyFormat: "details_%d", products: 1100, productBytes: 3800, pageBytes: 8000},
	} {
		t.Run(name+"/standalone", func(t *testing.T) {
			t.Parallel()
			compareHitRates(t, shape, harness.StartDaemon(t, settings))
		})
		t.Run(name+"/cluster", func(t *testing.T) {
			t.Parallel()
			cluster := harness.StartCluster(t, settings)
			cluster.AwaitBalance()
			compareHitRates(t, shape, cluster.StartAgent(""))
		})
	}
}

// compareHitRates reads every product in each round, while a crawler replaces the rest of the store.
func compareHitRates(t *testing.T, shape cacheShape, d *harness.Daemon) {
	const (
		rounds              = 6 // in which the crawler writes as much as the limit
		maxRounds           = 4 * rounds
		invalidatedPerRound = 10
		maxDeficitPoints    = 5
	)
	subject := cacheClient{t: t, shape: shape, backend: "coatcheck", socket: d.Socket()}
	control := cacheClient{t: t, shape: shape, backend: "redis", socket: harness.StartLRURedis(t, fullStoreBytes)}
	store := d.Stores()[0]

	subject.runAction("browse", 0, shape.products)
	control.runAction("browse", 0, shape.products)
	harness.Eventually(t, harness.Timeout, "the products take nearly a third of the store", func() (bool, string) {
		share := store.Metric("coatcheck_memory_values_bytes") / fullStoreBytes
		return share > 0.28 && share <= 1.0/3, fmt.Sprint(share)
	})

	pages := fullStoreBytes / shape.pageBytes
	electionsBeforeReads := countElections(d)
	subject.runAction("crawl", 0, pages/2)
	control.runAction("crawl", 0, pages/2)
	<-time.After(lruResolution)
	subject.runAction("browse", 0, shape.products)
	control.runAction("browse", 0, shape.products)

	var subjectHits, controlHits, invalidated int
	for round, measured := 0, 0; measured < rounds; round++ {
		if round == maxRounds {
			t.Fatalf("the leaders were stable in only %d of %d rounds", measured, round)
		}
		roundEnd := time.After(lruResolution)
		subject.runAction("invalidate", shape.products+invalidated, invalidatedPerRound)
		invalidated += invalidatedPerRound
		firstPage := pages/2 + round*pages/rounds
		subject.runAction("crawl", firstPage, pages/rounds)
		control.runAction("crawl", firstPage, pages/rounds)
		elections := countElections(d)
		got := subject.runAction("browse", 0, shape.products)
		want := control.runAction("browse", 0, shape.products)
		// A busy machine moves leaders, and a new one does not know what was read; see docs/capacity.md.
		if elections == electionsBeforeReads {
			measured++
			subjectHits += got
			controlHits += want
		} else {
			t.Logf("round %d followed an election, so its %d hits do not count", round, got)
		}
		electionsBeforeReads = elections
		<-roundEnd
	}

	if store.Metric("coatcheck_values_evicted_total") <= 0 {
		t.Error("the store has evicted nothing, so it was not full")
	}
	toPercent := func(hits int) float64 { return 100 * float64(hits) / float64(rounds*shape.products) }
	t.Logf("%.1f%% hits, and %.1f%% on Redis", toPercent(subjectHits), toPercent(controlHits))
	if toPercent(subjectHits) < toPercent(controlHits)-maxDeficitPoints {
		t.Errorf("the hit rate is more than %d points below that of Redis", maxDeficitPoints)
	}
	// These are of every age, so eviction has removed all, some or none of what each left behind.
	if revived := subject.runAction("count", shape.products, invalidated); revived != 0 {
		t.Errorf("%d invalidated entries are readable again", revived)
	}
}

func countElections(d *harness.Daemon) (elections float64) {
	for _, store := range d.Stores() {
		elections += max(0, store.Metric("coatcheck_cluster_elections_total"))
	}
	return elections
}
