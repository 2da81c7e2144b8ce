package apps

import (
	"encoding/json"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// The scenarios are in symfony/scenarios.php. With COATCHECK_TEST_AGENT, the requests of a scenario
// alternate between two agents, of which one has the extension.
func TestSymfony_MatchesRedisDrivers(t *testing.T) {
	t.Parallel()
	socket := harness.StartRedis(t)
	harness.Must(t, os.Chmod(socket, 0o777))
	env := map[string]string{"DIFFERENTIAL_BACKEND": "redis", "REDIS_SOCKET": socket}
	want := runSymfonyScenarios(t, startSite(t, siteConfig{app: "symfony", env: env}))

	deployments := map[string][]siteConfig{"stream": {{}}, "extension": {{extension: true}}}
	if harness.IsAgentRun() {
		cluster := harness.StartCluster(t, "")
		deployments = map[string][]siteConfig{"agents": {{cluster: cluster, extension: true}, {cluster: cluster}}}
	}
	for name, configs := range deployments {
		t.Run(name, func(t *testing.T) {
			if name == slowTransports["symfony"] {
				check.Slow(t)
			}
			t.Parallel()
			var sites []*site
			for _, cfg := range configs {
				cfg.app = "symfony"
				cfg.env = map[string]string{"DIFFERENTIAL_BACKEND": "coatcheck"}
				sites = append(sites, startSite(t, cfg))
			}
			for scenario, got := range runSymfonyScenarios(t, sites...) {
				if !slices.Equal(got, want[scenario]) {
					t.Errorf("%s:\ncoatcheck: %s\nRedis:     %s", scenario, got, want[scenario])
				}
			}
		})
	}
}

// runSymfonyScenarios returns the responses of each scenario's requests.
func runSymfonyScenarios(t *testing.T, sites ...*site) map[string][]string {
	// Cookies are not scoped by port, so one jar makes this one visitor on all sites.
	visitor := sites[0].newBrowser()
	var sizes map[string]int
	for _, s := range sites {
		body, err := (&browser{s, visitor.client}).get("/start")
		harness.Must(t, err)
		harness.Must(t, json.Unmarshal([]byte(body), &sizes))
	}
	responses := map[string][]string{}
	for _, scenario := range slices.Sorted(maps.Keys(sizes)) {
		path := "/run?"
		if strings.HasPrefix(scenario, "merged") {
			path = "/run-merged?"
		}
		bodies := make([]string, sizes[scenario])
		var wg sync.WaitGroup
		for actor := range bodies {
			query := url.Values{
				"scenario": {scenario}, "actor": {strconv.Itoa(actor)},
				"events": {filepath.Join(sites[0].app, "var", scenario)},
			}
			wg.Go(func() {
				var err error
				bodies[actor], err = (&browser{sites[actor%len(sites)], visitor.client}).get(path + query.Encode())
				if err != nil {
					t.Errorf("%s: %v", scenario, err)
				}
			})
		}
		wg.Wait()
		responses[scenario] = bodies
	}
	return responses
}
