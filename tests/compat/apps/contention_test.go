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
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestContention_FindsSlowLaravelRoute(t *testing.T) {
	forEachTransport(t, siteConfig{app: "laravel", workers: 6}, func(t *testing.T, s *site) {
		b := s.newBrowser()
		b.expectBody("/count", "1")
		b.loadDashboard(s.awaitStatus)

		report := s.reportContention()
		if first := regexp.MustCompile(`widget\.\d+`).FindString(report); first != "widget.7" {
			t.Errorf("the report names %q first, want widget.7:\n%s", first, report)
		}
		if !strings.Contains(report, "->mergeSession()") || strings.Contains(report, "hunter2") {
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
	s := startSite(t, siteConfig{app: "laravel", workers: 6, env: map[string]string{"SHOP_MERGES": "1"}})
	b := s.newBrowser()
	b.expectBody("/count", "1")
	b.loadDashboard(func(string, int64) {})
	if report := s.reportContention(); strings.Contains(report, "widget.7") {
		t.Errorf("the route still blocks or waits:\n%s", report)
	}
}

func TestContention_NewCSRFTokenIsAChange(t *testing.T) {
	t.Parallel()
	s := startSite(t, siteConfig{app: "laravel", workers: 6, env: map[string]string{"SHOP_ROTATES_TOKEN": "1"}})
	b := s.newBrowser()
	b.expectBody("/count", "1")
	b.loadDashboard(s.awaitStatus)
	_, entry, _ := strings.Cut(s.reportContention(), "widget.7 ")
	if entry, _, _ = strings.Cut(entry, "\n\n"); !strings.Contains(entry, "0 of 1") || strings.Contains(entry, "Suggestion:") {
		t.Errorf("the new token does not count as a change:\n%s", entry)
	}
}

// The report cannot know the rare cases in which a route writes. The controls run the route as it was.
func TestContention_SuggestionKeepsRareWrites(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	harness.RequirePHP(t)
	redisSocket := harness.StartRedis(t, "--unixsocketperm", "666")
	for _, cfg := range listDeployments() {
		if cfg.server != phpFPM {
			continue
		}
		t.Run(cfg.String(), func(t *testing.T) {
			t.Parallel()
			var cluster *harness.Cluster
			if cfg.agents {
				cluster = harness.StartCluster(t, "") // not shared, because the report covers all nodes
			}
			site := startDeployment(t, cfg, cluster, redisSocket)
			if !cfg.handler.isControl() {
				site.followSuggestion(t)
			}
			// With two hosts, the export runs on one in the first round and on the other in the second.
			for firstHost := range site.hosts {
				checkRareWrites(t, site, firstHost)
			}
			if cfg.app == laravel && !cfg.handler.isControl() {
				checkOverlappingWriteIsLogged(t, site)
				checkOverlappingInvalidationLogsOut(t, site)
			}
		})
	}
}

// followSuggestion makes the export block a poll, and adds the report's line to the export's code.
func (d *deployment) followSuggestion(t *testing.T) {
	alice := newVisitor(t, d, "alice")
	alice.visit("prepare alice")
	isPollBlocked := func() bool {
		export, poll := alice.begin("export"), alice.begin("poll")
		finishAll(export, poll)
		return poll.blocked
	}
	if !isPollBlocked() {
		t.Fatal("the export does not block the poll")
	}
	suggestion := regexp.MustCompile(`(?s)export \(.*?Suggestion:.*?:\n +([^\n]+)`)
	var found []string
	harness.Eventually(t, harness.Timeout, "the report has a suggestion", func() (bool, string) {
		report := d.hosts[0].reportContention()
		found = suggestion.FindStringSubmatch(report)
		return found != nil, report
	})
	code := found[1]
	if d.app == laravel {
		code = "$route" + code + ";"
	}
	writeFile(t, filepath.Join(d.hosts[0].app, "var/suggestion.php"), "<?php "+code)
	if isPollBlocked() {
		t.Errorf("the export still blocks the poll with %s", code)
	}
}

func checkRareWrites(t *testing.T, site *deployment, firstHost int) {
	for rareCase, want := range map[string]string{"flash": loggedIn + " failed", "logout": notLoggedIn} {
		alice := newVisitor(t, site, "alice")
		alice.sent = firstHost
		alice.visit("prepare alice")
		export := alice.begin("export " + rareCase)
		if !site.handler.isControl() || site.app == laravel { // with files, it would wait for the export
			alice.visit("poll")
		}
		alice.receive(export.finish())
		if got := alice.show(); got != want {
			t.Errorf("after a rare %s: %q, want %q", rareCase, got, want)
		}
	}

	bob := newVisitor(t, site, "bob")
	bob.sent = firstHost
	form := bob.fetch("export token")
	bob.receive(form)
	bob.token = form.Token
	if login := bob.fetch("login"); login.User != "bob" {
		t.Errorf("a new visitor's login with the export's CSRF token: %s, %s", login.Result, login.page)
	}
}

func checkOverlappingWriteIsLogged(t *testing.T, site *deployment) {
	alice := newVisitor(t, site, "alice")
	alice.visit("prepare alice")
	pool := site.hosts[alice.sent%len(site.hosts)].pool
	export := alice.begin("export flash")
	alice.visit("add pen")
	alice.receive(export.finish())
	if got, want := alice.show(), "alice [book pen]"; got != want {
		t.Errorf("after overlapping writes: %q, want %q", got, want)
	}
	harness.Eventually(t, harness.Timeout, "the rejected write is logged", func() (bool, string) {
		return strings.Contains(pool.Log(), "Failed to write session"), pool.Tail()
	})
}

func checkOverlappingInvalidationLogsOut(t *testing.T, site *deployment) {
	alice := newVisitor(t, site, "alice")
	alice.visit("prepare alice")
	export := alice.begin("export invalidate")
	alice.visit("add pen")
	oldCookie := alice.copyCookies()
	alice.receive(export.finish())
	if got, gotOld := alice.show(), oldCookie.show(); got != noSession || gotOld != noSession {
		t.Errorf("after invalidate(): %q, and %q with the old cookie; want %q", got, gotOld, noSession)
	}
}

// loadDashboard requests the slow widget, and then the others, four at a time. The slow widget begins its
// work once awaitStatus has seen them wait, because a new worker can take longer to start than that work.
func (b *browser) loadDashboard(awaitStatus func(field string, want int64)) {
	load := func(number int) {
		if _, err := b.get(fmt.Sprintf("/widget/%d/hunter2", number)); err != nil {
			b.s.t.Error(err)
		}
	}
	var requests sync.WaitGroup
	requests.Go(func() { load(7) })
	awaitStatus("locks", 1)
	for first := range 4 {
		requests.Go(func() {
			for number := first + 1; number <= 20; number += 4 {
				if number != 7 {
					load(number)
				}
			}
		})
	}
	awaitStatus("waiters", 4)
	writeFile(b.s.t, filepath.Join(b.s.app, "var/widgets-requested"), "")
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
