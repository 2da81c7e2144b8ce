package apps

import (
	"net/http"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

func TestGate_FrameworksReleaseTickets(t *testing.T) {
	forEachFramework(t, siteConfig{workers: 1}, func(t *testing.T, s *site) {
		s.Settings += harness.GateSetting + "gate.claim_timeout = '1h'\n"
		s.Restart()
		s.AwaitLog("gate=unix:")
		client := harness.StartNginx(t, harness.WebConfig{
			Daemon:  s.Daemon,
			Docroot: s.app + "/public",
			Edits:   []string{"timeout 1s", "timeout 60s"},
		}).NewClient()
		for _, path := range []string{"/count", "/no-such-route"} {
			request, err := http.NewRequest(http.MethodGet, "http://site"+path, nil)
			harness.Must(t, err)
			request.Header.Set("Cookie", "PHPSESSID=alice")
			response, err := client.Do(request)
			harness.Must(t, err)
			harness.Must(t, response.Body.Close())
			if succeeded := response.StatusCode == http.StatusOK; succeeded != (path == "/count") {
				t.Errorf("%s: status %d", path, response.StatusCode)
			}
		}
		s.AwaitMetric(`coatcheck_gate_claims_total{outcome="ok"}`, 2)
		s.AwaitMetric("coatcheck_gate_tickets", 0)
	})
}
