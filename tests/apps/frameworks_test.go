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

	"github.com/coatcheck/coatcheck/tests/harness"
)

// eachTransport runs the test with the extension and without it, beside other tests.
func eachTransport(t *testing.T, p plan, test func(t *testing.T, s *site)) {
	t.Parallel()
	for _, extension := range []bool{false, true} {
		name := "stream"
		if extension {
			name = "extension"
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := p
			p.extension = extension
			test(t, open(t, p))
		})
	}
}

// eachFramework runs the test with the applications of Laravel and Symfony, which have the same
// pages.
func eachFramework(t *testing.T, p plan, test func(t *testing.T, s *site)) {
	t.Parallel()
	for _, app := range []string{"laravel", "symfony"} {
		t.Run(app, func(t *testing.T) {
			p := p
			p.app = app
			eachTransport(t, p, test)
		})
	}
}

func TestTwentyOfTwentyParallelRequestsOnOneSessionAreKept(t *testing.T) {
	eachFramework(t, plan{workers: 8}, countsTwentyOfTwenty)
}

func TestSymfonyKeepsTwentyOfTwentyWithTheNativeHandlerAsWell(t *testing.T) {
	t.Parallel()
	p := plan{app: "symfony", workers: 8, extension: true, env: map[string]string{"SHOP_SESSIONS": "native"}}
	p.ini = []string{"session.save_handler=coatcheck"}
	countsTwentyOfTwenty(t, open(t, p))
}

func countsTwentyOfTwenty(t *testing.T, s *site) {
	v := s.visitor()
	v.want("/count", "1")
	var wg sync.WaitGroup
	for range 20 {
		wg.Go(func() {
			if _, err := v.get("/count?hold=5"); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	v.want("/count", "22")
}

func TestWaitingRequestDoesNotUndoLogin(t *testing.T) {
	eachFramework(t, plan{}, func(t *testing.T, s *site) {
		waiterKeepsLogin(t, s)

		v := s.visitor()
		finishLogin := v.beginLogin("")
		s.Ask("session.end", "all", true)
		t.Log("login after all sessions were ended:", finishLogin())
		v.want("/count", "1")
	})
}

func TestWaitingRequestDoesNotUndoLogin_SymfonyNativeHandler(t *testing.T) {
	t.Parallel()
	waiterKeepsLogin(t, open(t, plan{
		app: "symfony", extension: true, ini: []string{"session.save_handler=coatcheck"},
		env: map[string]string{"SHOP_SESSIONS": "native"},
	}))
}

func waiterKeepsLogin(t *testing.T, s *site) {
	for query, page := range map[string]string{"reader": "/cart", "writer": "/add?thing=1", "keep": "/cart"} {
		v := s.visitor()
		finishLogin := v.beginLogin(query)
		var waiter sync.WaitGroup
		waiter.Go(func() {
			response, err := v.client.Get(s.pool.Web.URL + page)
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
		v.want("/count", "2")
	}
}

// beginLogin creates a session and starts a login that pauses before it regenerates the ID.
func (v *visitor) beginLogin(query string) (finish func() error) {
	v.want("/count", "1")
	signal := filepath.Join(v.s.app, "var", rand.Text())
	result := make(chan error, 1)
	go func() {
		_, err := v.get("/login?until=" + signal + "&" + query)
		result <- err
	}()
	v.s.awaitStatus("locks", 1)
	return func() error {
		harness.Must(v.s.t, os.WriteFile(signal, nil, 0o644))
		return <-result
	}
}

func (s *site) awaitStatus(field string, want int64) {
	harness.Eventually(s.t, harness.Patience, field, func() (bool, string) {
		status := s.Ask("server.status")
		return harness.Field(s.t, status, field) == want, fmt.Sprint(status)
	})
}

func TestParallelRequestsAreMerged(t *testing.T) {
	eachFramework(t, plan{env: merged}, mergesParallelRequests)
}

func TestSessionsSurviveLoginLogoutAFailureAndARestartOfTheDaemon(t *testing.T) {
	eachFramework(t, plan{workers: 1}, lifeCycle)
}

func TestSessionsHaveTheSameLifeCycleWhenTheyAreMerged(t *testing.T) {
	eachFramework(t, plan{workers: 1, env: merged}, lifeCycle)
}

func lifeCycle(t *testing.T, s *site) {
	if s.plan.app == "symfony" {
		s.lifeCycle(nil)
		return
	}
	s.lifeCycle(func(v *visitor) {
		v.want("/save-early", "saved")
		v.want("/count", "51")
		if body, err := v.get("/fail"); err == nil || body != "failed on purpose" {
			t.Errorf("/fail: %q, %v", body, err)
		}
		// Laravel saves the session even if the request failed with an error page.
		v.want("/count", "101")
	})
}

func TestASessionIsFreeWhenItsWorkerIsKilled(t *testing.T) {
	eachFramework(t, plan{}, func(t *testing.T, s *site) {
		v := s.visitor()
		v.want("/count", "1")
		stayed := make(chan error, 1)
		go func() {
			_, err := v.get("/stay")
			stayed <- err
		}()
		var pid int
		harness.Eventually(t, harness.Patience, "a worker holds the session", func() (bool, string) {
			content, err := os.ReadFile(filepath.Join(s.app, "var/stays"))
			line, whole := strings.CutSuffix(string(content), "\n")
			if err == nil && whole {
				pid, err = strconv.Atoi(line)
			}
			return pid != 0, fmt.Sprint(line, err)
		})
		if s.plan.app == "laravel" {
			v.want("/peek", "1") // a read-only route waits for nobody
			if locks := s.artisan("coatcheck:locks"); !strings.Contains(locks, "GET stay") {
				t.Errorf("coatcheck:locks does not show who holds the session:\n%s", locks)
			}
		}
		harness.Must(t, syscall.Kill(pid, syscall.SIGKILL))
		v.wantSoon("/count", "2")
		if err := <-stayed; err == nil {
			t.Error("the request of the killed worker has an answer")
		}
	})
}

func TestLaravelSessionIsFreeWhenAScriptExitsInTheMiddle(t *testing.T) {
	eachTransport(t, plan{app: "laravel"}, func(_ *testing.T, s *site) {
		v := s.visitor()
		v.want("/count", "1")
		v.want("/leave", "left")
		v.wantSoon("/count", "2")
	})
}

// wantSoon fails the test unless the page is this, and came sooner than the end of a lease of 30 s.
func (v *visitor) wantSoon(path, want string) {
	v.s.t.Helper()
	began := time.Now()
	v.want(path, want)
	if took := time.Since(began); took > 20*time.Second {
		v.s.t.Errorf("%s waited %s, as long as a lease", path, took)
	}
}

func TestALockIsReleasedInAnotherProcess(t *testing.T) {
	eachFramework(t, plan{}, func(t *testing.T, s *site) {
		v := s.visitor()
		key, err := v.get("/lock")
		harness.Must(t, err)
		if key == "taken" {
			t.Fatal("nobody had the lock, and it was taken")
		}
		v.want("/lock", "taken")
		for _, worker := range s.pool.Children(t) {
			harness.Must(t, syscall.Kill(worker, syscall.SIGKILL)) // one of them took the lock
		}
		harness.Eventually(t, harness.Patience, "php-fpm has new workers", func() (bool, string) {
			body, err := v.get("/lock")
			return err == nil && body == "taken", fmt.Sprint(body, err)
		})
		v.want("/unlock?key="+url.QueryEscape(key), "released")
		v.want("/unlock?key="+url.QueryEscape(key), "not its own")
	})
}

func TestLaravelLimitsRequestsOverAllWorkers(t *testing.T) {
	eachTransport(t, plan{app: "laravel"}, func(t *testing.T, s *site) {
		v := s.visitor()
		for range 3 {
			v.want("/limited", "served")
		}
		if body, err := v.get("/limited"); err == nil || !strings.Contains(err.Error(), "status 429") {
			t.Errorf("the fourth request: %q, %v; want status 429", body, err)
		}
	})
}

func TestTheCacheIsSharedAndFlushedForEveryWorker(t *testing.T) {
	eachFramework(t, plan{}, func(t *testing.T, s *site) {
		v := s.visitor()
		written, err := v.get("/article")
		harness.Must(t, err)
		for range 10 {
			v.want("/article", written)
		}
		v.want("/publish", "published")
		again, err := v.get("/article")
		harness.Must(t, err)
		if again == written {
			t.Error("the article is still the old one")
		}
		v.want("/article", again)
	})
}

func TestSymfonyGivesItsOwnIdsToVisitorsWhoBringOthers(t *testing.T) {
	eachTransport(t, plan{app: "symfony"}, func(t *testing.T, s *site) {
		for _, id := range []string{"an-id-of-an-attacker-00000000000", "../../etc/passwd", "", strings.Repeat("a", 300)} {
			request, err := http.NewRequest(http.MethodGet, s.pool.Web.URL+"/count", nil)
			harness.Must(t, err)
			request.Header.Set("Cookie", "PHPSESSID="+id)
			response, err := http.DefaultClient.Do(request)
			harness.Must(t, err)
			harness.Must(t, response.Body.Close())
			var given string
			for _, cookie := range response.Cookies() {
				given = cookie.Value
			}
			if response.StatusCode != http.StatusOK || len(given) < 22 || given == id {
				t.Errorf("with the id %q: status %d and the id %q", id, response.StatusCode, given)
			}
		}
	})
}

// artisan runs a command of the application and returns what it printed.
func (s *site) artisan(args ...string) string {
	s.t.Helper()
	cmd := exec.Command("php", append([]string{filepath.Join(s.app, "artisan")}, args...)...)
	cmd.Env = append(os.Environ(), "COATCHECK_SOCKET="+s.Socket())
	out, err := cmd.CombinedOutput()
	if err != nil {
		s.t.Fatalf("artisan %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}
