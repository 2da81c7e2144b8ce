package apps

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// maxOutageDelay is how much longer than usual a request may take once the quorum is known lost.
const maxOutageDelay = 100 * time.Millisecond

// Each framework runs on its own agent of one cluster, and is measured before and during an outage.
// The test is not parallel, because both measurements need the same load.
func TestAgent_FrameworksFailFastWithoutQuorum(t *testing.T) {
	check.Slow(t)
	harness.RequirePHP(t)
	cluster := harness.StartCluster(t, "")
	type probe struct {
		*browser
		path    string
		healthy time.Duration
	}
	var probes []probe
	for _, app := range []string{"laravel", "symfony"} {
		for _, extension := range []bool{false, true} {
			s := startSite(t, siteConfig{app: app, extension: extension, workers: 1, cluster: cluster})
			for path, want := range map[string]string{"/catalog": "5 products", "/cart": "0"} {
				b := s.newBrowser()
				probes = append(probes, probe{b, path, harness.MeasureFastest(func() { b.expectBody(path, want) })})
			}
		}
	}
	for _, p := range probes {
		cluster.BreakQuorum(p.s.Daemon)
		name := p.s.config.app + p.path
		harness.RequireFasterThan(t, name, p.healthy+maxOutageDelay, func() {
			if name == "symfony/catalog" { // by its contract, Symfony's cache logs errors and recomputes
				p.expectBody(p.path, "5 products")
			} else if body, err := p.get(p.path); err == nil || !strings.Contains(err.Error(), "status 500") {
				t.Fatalf("%s without a quorum = %q, %v; want status 500", name, body, err)
			}
		})
		t.Logf("%s with a quorum: %v (extension: %t)", name, p.healthy, p.s.config.extension)
	}
}

// checkQuorumLoss verifies that WordPress fails, or falls back to its database in graceful mode,
// without delay.
func (w *wordpress) checkQuorumLoss(cluster *harness.Cluster) {
	b := w.newBrowser()
	b.expectBody("/?probe=update&name=probe_0&value=before", "updated")
	readOption := func() { b.expectBody("/?probe=option&name=probe_0", "before") }
	healthy := harness.MeasureFastest(readOption)
	w.t.Log("WordPress with a quorum:", healthy)
	cluster.BreakQuorum(w.Daemon)
	w.expectErrorPage("quorum")
	w.setOverride("graceful", "")
	harness.RequireFasterThan(w.t, "WordPress without a quorum", healthy+maxOutageDelay, readOption)
	b.expectBody("/?probe=update&name=probe_0&value=during-outage", "updated")
	for _, server := range cluster.Servers[1:] {
		server.Start()
	}
	// A flush reaches every group. The leaderless gauge does not count those that are holding an election.
	harness.Eventually(w.t, harness.Timeout, "every group has a leader", func() (bool, string) {
		_, err := w.Call("kv.flush", "bucket", "unused")
		return err == nil, fmt.Sprint(err)
	})
	w.mustRunWP("coatcheck", "flush")
	b.expectBody("/?probe=option&name=probe_0", "during-outage")
	w.awaitPersistentCache()
	b.expectBody("/?probe=stale", "")
}
