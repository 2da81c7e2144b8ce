package apps

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// checkEnd checks whether a page makes two session requests, of which the second awaits no quorum.
// The simulation in package replica counts the round trips and syncs of each kind.
func (s *site) checkEnd(what string, wantsBackground bool, page func()) {
	s.t.Helper()
	countRequests := func() (requests float64) {
		for name, value := range s.TryMetrics() {
			if strings.HasPrefix(name, `coatcheck_requests_total{method="session.`) {
				requests += value
			}
		}
		return requests
	}
	commits, requests := s.CountBackgroundCommits(), countRequests()
	page()
	commits, requests = s.CountBackgroundCommits()-commits, countRequests()-requests
	if isBackground := commits > 0; isBackground != wantsBackground || (isBackground && requests != 2) {
		s.t.Errorf("%s: %d of %v requests ended in the background, want that to be %v", what, commits, requests, wantsBackground)
	}
}

func TestAgent_OnlyUnchangedSessionsSkipTheQuorum(t *testing.T) {
	check.Slow(t)
	harness.RequirePHP(t)
	cluster := harness.StartCluster(t, "")
	t.Run("laravel", func(t *testing.T) {
		cfg := siteConfig{app: "laravel", workers: 1, cluster: cluster, env: map[string]string{"SHOP_LOCKING": "default"}}
		forEachTransport(t, cfg, func(_ *testing.T, s *site) {
			b := s.newBrowser()
			s.checkEnd("the first page", false, func() { b.expectBody("/cart", "0") })
			s.checkEnd("a poll", true, func() { b.expectBody("/cart", "0") })
			s.checkEnd("a new URL", false, func() { b.expectBody("/cart?page=2", "0") })
			s.checkEnd("a change", false, func() { b.expectBody("/count", "1") })
		})
	})
	t.Run("symfony", func(t *testing.T) {
		cfg := siteConfig{app: "symfony", workers: 1, cluster: cluster, env: map[string]string{"SHOP_RENEWS_TIMESTAMP": "1"}}
		forEachTransport(t, cfg, func(t *testing.T, s *site) {
			b := s.newBrowser()
			s.checkEnd("the first change", false, func() { b.expectBody("/count", "1") })
			usedAt := time.Now().Unix()
			harness.Eventually(t, harness.Timeout, "the timestamp is out of date", func() (bool, string) {
				now := time.Now().Add(-50 * time.Millisecond).Unix() // PHP's clock is coarse
				return now > usedAt, fmt.Sprint(now)
			})
			s.checkEnd("a view that renews the timestamp", true, func() { b.expectBody("/cart", "0") })
			s.checkEnd("another view", true, func() { b.expectBody("/cart", "0") })
			s.checkEnd("a change", false, func() { b.expectBody("/count", "2") })
			s.checkEnd("a login", false, func() { b.expectBody("/login?user=7", "regenerated") })
		})
	})
}
