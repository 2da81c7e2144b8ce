package apps

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

func TestContention_FindsSlowLaravelRoute(t *testing.T) {
	forEachTransport(t, siteConfig{app: "laravel", workers: 6}, func(t *testing.T, s *site) {
		b := s.newBrowser()
		b.expectBody("/count", "1")
		b.loadDashboard(func() { s.awaitStatus("locks", 1) })

		report := s.reportContention()
		if first := regexp.MustCompile(`widget\.\d+`).FindString(report); first != "widget.7" {
			t.Errorf("the report names %q first, want widget.7:\n%s", first, report)
		}
		if !strings.Contains(report, "->readOnlySession()") || strings.Contains(report, "hunter2") {
			t.Errorf("the report lacks the suggestion, or has a URL:\n%s", report)
		}
		waits := filepath.Join(s.app, "var/waits")
		harness.Eventually(t, harness.Timeout, "an event names the slow route", func() (bool, string) {
			events, err := os.ReadFile(waits)
			return strings.Contains(string(events), " waited for widget.7\n"), fmt.Sprint(string(events), err)
		})
	})
}

func TestContention_SuggestionRemovesLaravelWaits(t *testing.T) {
	t.Parallel()
	s := startSite(t, siteConfig{app: "laravel", workers: 6, env: map[string]string{"SHOP_READ_ONLY": "1"}})
	b := s.newBrowser()
	b.expectBody("/count", "1")
	b.loadDashboard(func() {})
	if report := s.reportContention(); strings.Contains(report, "widget.7") {
		t.Errorf("the read-only route still blocks or waits:\n%s", report)
	}
}

func TestContention_NewCSRFTokenIsAChange(t *testing.T) {
	t.Parallel()
	s := startSite(t, siteConfig{app: "laravel", workers: 6, env: map[string]string{"SHOP_ROTATES_TOKEN": "1"}})
	b := s.newBrowser()
	b.expectBody("/count", "1")
	b.loadDashboard(func() { s.awaitStatus("locks", 1) })
	_, entry, _ := strings.Cut(s.reportContention(), "widget.7 ")
	if entry, _, _ = strings.Cut(entry, "\n\n"); !strings.Contains(entry, "0 of 1") || strings.Contains(entry, "readOnlySession") {
		t.Errorf("the route counts as read-only:\n%s", entry)
	}
}

// loadDashboard requests the slow widget, and after awaitSlow the others, four at a time.
func (b *browser) loadDashboard(awaitSlow func()) {
	load := func(number int) {
		if _, err := b.get(fmt.Sprintf("/widget/%d/hunter2", number)); err != nil {
			b.s.t.Error(err)
		}
	}
	var requests sync.WaitGroup
	requests.Go(func() { load(7) })
	awaitSlow()
	for first := range 4 {
		requests.Go(func() {
			for number := first + 1; number <= 20; number += 4 {
				if number != 7 {
					load(number)
				}
			}
		})
	}
	requests.Wait()
}

func TestContention_AppearsInSymfonyProfiler(t *testing.T) {
	t.Parallel()
	s := startSite(t, siteConfig{app: "symfony", env: map[string]string{"SHOP_PROFILER": "1"}})
	b := s.newBrowser()
	b.expectBody("/count", "1")
	signal := filepath.Join(s.app, "var/exported")
	var token string
	var requests sync.WaitGroup
	requests.Go(func() {
		if _, err := b.get("/export?until=" + signal); err != nil {
			t.Error(err)
		}
	})
	s.awaitStatus("locks", 1)
	requests.Go(func() {
		response, err := b.client.Get(s.pool.Web.URL + "/count")
		if err != nil {
			t.Error(err)
			return
		}
		defer response.Body.Close()
		token = response.Header.Get("X-Debug-Token")
	})
	s.awaitStatus("waiters", 1)
	writeFile(t, signal, "")
	requests.Wait()

	for path, want := range map[string]string{
		"/_profiler/" + token + "?panel=coatcheck": `<td>Session</td><td>\d+ ms</td><td>app_export</td>`,
		"/_wdt/" + token: `\d+ ms, held by app_export`,
	} {
		// The profile is saved after the response has been sent.
		harness.Eventually(t, harness.Timeout, path+" shows the wait", func() (bool, string) {
			page, err := b.get(path)
			return regexp.MustCompile(want).MatchString(page), fmt.Sprintf("%.3000v", err)
		})
	}
	if report := s.reportContention(); !regexp.MustCompile(`(?s)app_export.*getSession\(\)->save\(\)`).MatchString(report) {
		t.Errorf("the report lacks the route or the suggestion:\n%s", report)
	}
}

func (s *site) reportContention() string {
	s.t.Helper()
	report, err := exec.Command(harness.Binary, "contention", "--socket", s.Socket()).CombinedOutput()
	if err != nil {
		s.t.Fatalf("coatcheck contention: %v\n%s", err, report)
	}
	return string(report)
}
