package apps

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// slowTransports leaves the quick tier one transport for each framework, as in tests/compat/packages.
var slowTransports = map[string]string{"laravel": "extension", "symfony": "stream"}

// forEachTransport runs test in parallel with and without the extension.
func forEachTransport(t *testing.T, cfg siteConfig, test func(t *testing.T, s *site)) {
	t.Parallel()
	for _, extension := range []bool{false, true} {
		name := "stream"
		if extension {
			name = "extension"
		}
		t.Run(name, func(t *testing.T) {
			if name == slowTransports[cfg.app] {
				check.Slow(t)
			}
			t.Parallel()
			cfg := cfg
			cfg.extension = extension
			test(t, startSite(t, cfg))
		})
	}
}

// forEachFramework runs test against the Laravel and Symfony applications, which expose the same
// routes.
func forEachFramework(t *testing.T, cfg siteConfig, test func(t *testing.T, s *site)) {
	t.Parallel()
	for _, app := range []string{"laravel", "symfony"} {
		t.Run(app, func(t *testing.T) {
			cfg := cfg
			cfg.app = app
			forEachTransport(t, cfg, test)
		})
	}
}

func TestSession_ConcurrentWritesAreNotLost(t *testing.T) {
	forEachFramework(t, siteConfig{workers: 8}, checkConcurrentIncrements)
}

func TestSession_ConcurrentWritesAreNotLost_SymfonyNativeHandler(t *testing.T) {
	t.Parallel()
	cfg := siteConfig{app: "symfony", workers: 8, extension: true, env: map[string]string{"SHOP_SESSIONS": "native"}}
	cfg.ini = []string{"session.save_handler=coatcheck"}
	checkConcurrentIncrements(t, startSite(t, cfg))
}

func checkConcurrentIncrements(t *testing.T, s *site) {
	b := s.newBrowser()
	b.expectBody("/count", "1")
	var wg sync.WaitGroup
	for range 20 {
		wg.Go(func() {
			if _, err := b.get("/count?hold=5"); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	b.expectBody("/count", "22")
}

func TestSession_WaiterDoesNotUndoLogin(t *testing.T) {
	forEachFramework(t, siteConfig{}, checkWaiterPreservesLogin)
}

func TestSession_WaiterDoesNotUndoLogin_SymfonyNativeHandler(t *testing.T) {
	t.Parallel()
	checkWaiterPreservesLogin(t, startSite(t, siteConfig{
		app: "symfony", extension: true, ini: []string{"session.save_handler=coatcheck"},
		env: map[string]string{"SHOP_SESSIONS": "native"},
	}))
}

func checkWaiterPreservesLogin(t *testing.T, s *site) {
	for query, path := range map[string]string{"reader": "/cart", "writer": "/add?item=1", "keep": "/cart"} {
		b := s.newBrowser()
		finishLogin := b.beginLogin(query)
		var waiter sync.WaitGroup
		waiter.Go(func() {
			response, err := b.client.Get(s.pool.Web.URL + path)
			if err != nil {
				t.Error(err)
				return
			}
			defer response.Body.Close()
			if response.StatusCode != http.StatusOK || len(response.Cookies()) > 0 {
				t.Errorf("login?%s: the waiter got status %d and cookies %v", query, response.StatusCode, response.Cookies())
			}
		})
		s.awaitStatus("waiters", 1)
		err := finishLogin()
		waiter.Wait()
		harness.Must(t, err)
		b.expectBody("/count", "2")
	}
}

// beginLogin creates a session and starts a login that pauses before it regenerates the ID.
func (b *browser) beginLogin(query string) (finish func() error) {
	b.expectBody("/count", "1")
	signal := filepath.Join(b.s.app, "var", rand.Text())
	result := make(chan error, 1)
	go func() {
		_, err := b.get("/login?until=" + signal + "&" + query)
		result <- err
	}()
	harness.Eventually(b.s.t, harness.Timeout, "the login has read the session", func() (bool, string) {
		_, err := os.Stat(signal + ".awaited")
		return err == nil, fmt.Sprint(err)
	})
	return func() error {
		harness.Must(b.s.t, os.WriteFile(signal, nil, 0o644))
		return <-result
	}
}

func (s *site) awaitStatus(field string, want int64) {
	harness.Eventually(s.t, harness.Timeout, field, func() (bool, string) {
		status := s.MustCall("server.status")
		return harness.Field(s.t, status, field) == want, fmt.Sprint(status)
	})
}

func TestSession_MergesConcurrentWrites(t *testing.T) {
	forEachFramework(t, siteConfig{env: mergeModeEnv}, checkConcurrentWritesMerge)
}

func TestSession_Lifecycle(t *testing.T) {
	forEachFramework(t, siteConfig{workers: 1}, checkSessionLifecycle)
}

func TestSession_LifecycleInMergeMode(t *testing.T) {
	forEachFramework(t, siteConfig{workers: 1, env: mergeModeEnv}, checkSessionLifecycle)
}

// checkSessionLifecycle follows a session through a login, a daemon crash and a logout.
func checkSessionLifecycle(t *testing.T, s *site) {
	b := s.newBrowser()
	b.expectBody("/count", "1")
	b.expectBody("/login", "regenerated")
	b.expectBody("/count", "2")
	s.Kill()
	s.Start()
	b.expectBody("/count", "3")
	if s.config.app == "laravel" {
		b.expectBody("/save-early", "saved")
		b.expectBody("/count", "51")
		if body, err := b.get("/fail"); err == nil || body != "failed on purpose" {
			t.Errorf("/fail: %q, %v", body, err)
		}
		// Laravel saves the session even if the controller throws.
		b.expectBody("/count", "101")
	}
	b.expectBody("/logout", "logged out")
	b.expectBody("/count", "1")
	s.newBrowser().expectBody("/count", "1")
}

func TestSession_UnlockedWhenWorkerIsKilled(t *testing.T) {
	forEachFramework(t, siteConfig{}, func(t *testing.T, s *site) {
		b := s.newBrowser()
		b.expectBody("/count", "1")
		holderErr := make(chan error, 1)
		go func() {
			_, err := b.get("/hang")
			holderErr <- err
		}()
		var pid int
		harness.Eventually(t, harness.Timeout, "a worker holds the session", func() (bool, string) {
			content, err := os.ReadFile(filepath.Join(s.app, "var/holder.pid"))
			line, complete := strings.CutSuffix(string(content), "\n")
			if err == nil && complete {
				pid, err = strconv.Atoi(line)
			}
			return pid != 0, fmt.Sprint(line, err)
		})
		if s.config.app == "laravel" {
			b.expectBody("/peek", "1") // read-only routes do not wait for the lock
			if locks := s.artisan("coatcheck:locks"); !strings.Contains(locks, "GET hang") {
				t.Errorf("coatcheck:locks does not list the lock holder:\n%s", locks)
			}
		}
		harness.Must(t, syscall.Kill(pid, syscall.SIGKILL))
		b.expectBodyBeforeLeaseExpiry("/count", "2")
		if err := <-holderErr; err == nil {
			t.Error("the request succeeded although its worker was killed")
		}
	})
}

func TestLaravel_SessionUnlockedOnExit(t *testing.T) {
	forEachTransport(t, siteConfig{app: "laravel"}, func(_ *testing.T, s *site) {
		b := s.newBrowser()
		b.expectBody("/count", "1")
		b.expectBody("/quit", "exited")
		b.expectBodyBeforeLeaseExpiry("/count", "2")
	})
}

// expectBodyBeforeLeaseExpiry is like expectBody, but also fails if the request appears to have
// waited for the 30-second lease to expire.
func (b *browser) expectBodyBeforeLeaseExpiry(path, want string) {
	b.s.t.Helper()
	start := time.Now()
	b.expectBody(path, want)
	if elapsed := time.Since(start); elapsed > 20*time.Second {
		b.s.t.Errorf("%s took %s; the lock was not released promptly", path, elapsed)
	}
}

func TestLock_ReleasedByAnotherProcess(t *testing.T) {
	forEachFramework(t, siteConfig{}, func(t *testing.T, s *site) {
		b := s.newBrowser()
		key, err := b.get("/lock")
		harness.Must(t, err)
		if key == "busy" {
			t.Fatal("failed to acquire an uncontended lock")
		}
		b.expectBody("/lock", "busy")
		for _, worker := range s.pool.Children(t) {
			harness.Must(t, syscall.Kill(worker, syscall.SIGKILL)) // includes the lock holder
		}
		harness.Eventually(t, harness.Timeout, "php-fpm has new workers", func() (bool, string) {
			body, err := b.get("/lock")
			return err == nil && body == "busy", fmt.Sprint(body, err)
		})
		b.expectBody("/unlock?key="+url.QueryEscape(key), "released")
		b.expectBody("/unlock?key="+url.QueryEscape(key), "not owner")
	})
}

func TestLaravel_RateLimitIsSharedByWorkers(t *testing.T) {
	forEachTransport(t, siteConfig{app: "laravel"}, func(t *testing.T, s *site) {
		b := s.newBrowser()
		for range 3 {
			b.expectBody("/limited", "served")
		}
		if body, err := b.get("/limited"); err == nil || !strings.Contains(err.Error(), "status 429") {
			t.Errorf("the fourth request: %q, %v; want status 429", body, err)
		}
	})
}

func TestCache_TagInvalidationReachesAllWorkers(t *testing.T) {
	forEachFramework(t, siteConfig{}, func(t *testing.T, s *site) {
		b := s.newBrowser()
		cached, err := b.get("/article")
		harness.Must(t, err)
		for range 10 {
			b.expectBody("/article", cached)
		}
		b.expectBody("/publish", "published")
		refreshed, err := b.get("/article")
		harness.Must(t, err)
		if refreshed == cached {
			t.Error("the cached article was not invalidated")
		}
		b.expectBody("/article", refreshed)
	})
}

func TestSymfony_RejectsUnknownSessionIDs(t *testing.T) {
	forEachTransport(t, siteConfig{app: "symfony"}, func(t *testing.T, s *site) {
		for _, id := range []string{"attacker-selected-id-00000000000", "../../etc/passwd", "", strings.Repeat("a", 300)} {
			request, err := http.NewRequest(http.MethodGet, s.pool.Web.URL+"/count", nil)
			harness.Must(t, err)
			request.Header.Set("Cookie", "PHPSESSID="+id)
			response, err := http.DefaultClient.Do(request)
			harness.Must(t, err)
			harness.Must(t, response.Body.Close())
			var issued string
			for _, cookie := range response.Cookies() {
				issued = cookie.Value
			}
			if response.StatusCode != http.StatusOK || len(issued) < 22 || issued == id {
				t.Errorf("session ID %q: got status %d and ID %q, want 200 and a new ID", id, response.StatusCode, issued)
			}
		}
	})
}

// artisan runs an Artisan command and returns its output.
func (s *site) artisan(args ...string) string {
	s.t.Helper()
	cmd := exec.Command("php", append([]string{filepath.Join(s.app, "artisan")}, args...)...)
	cmd.Env = s.environment()
	out, err := cmd.CombinedOutput()
	if err != nil {
		s.t.Fatalf("artisan %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}
