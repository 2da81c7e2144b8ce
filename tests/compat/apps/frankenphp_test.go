//go:build frankenphp

// These tests need thread-safe PHP and the server in tools/ci/matrix/frankenphp. Run them with
// `tools/ci/matrix/run.sh frankenphp`.

package apps

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

const threadCount = maxOverlap

var (
	frankenPHPClassic = &server{name: "classic", start: func(s *site) *host { return startFrankenPHP(s, "-script=index.php") }}
	frankenPHPWorker  = &server{name: "worker", start: func(s *site) *host { return startFrankenPHP(s, "-script=worker.php", "-worker") }}

	frankenPHPModes  = []*server{frankenPHPClassic, frankenPHPWorker}
	plainPHPHandlers = []handler{fileHandler, extensionHandler, composerHandler}
	// transports are the handlers that select the client's extension and stream transports.
	transports = []handler{extensionHandler, composerHandler}
)

// startFrankenPHP serves a site. A crash, which ends all threads, fails the requests that follow.
func startFrankenPHP(s *site, args ...string) *host {
	t := s.t
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	harness.Must(t, err)
	defer listener.Close()
	inherited, err := listener.File()
	harness.Must(t, err)
	defer inherited.Close()

	dir := harness.NewDir(t)
	harness.Must(t, os.WriteFile(filepath.Join(dir, "site.ini"), []byte(strings.Join(s.ini(), "\n")), 0o644))
	cmd := exec.Command("frankenphp", append(args, "-root="+filepath.Join(s.app, "public"), "-threads="+strconv.Itoa(threadCount))...)
	cmd.ExtraFiles = []*os.File{inherited}
	cmd.Env = append(s.environment(), "PHP_INI_SCAN_DIR="+dir)
	process := harness.StartProcess(t, filepath.Join(dir, "frankenphp.log"), cmd)
	return &host{
		site: s, url: "http://" + listener.Addr().String(),
		// The client would repeat a request that fails on a reused connection.
		transport: &http.Transport{DisableKeepAlives: true},
		pids:      func(testing.TB) []int { return []int{process.PID()} },
	}
}

// Laravel's worker mode requires Octane, which Debian does not package.
func TestFrankenPHP_OutcomesMatchControls(t *testing.T) {
	t.Parallel()
	configs := []deploymentConfig{{app: laravel, handler: packageHandler, server: frankenPHPClassic}}
	for _, mode := range frankenPHPModes {
		for _, h := range plainPHPHandlers {
			configs = append(configs,
				deploymentConfig{app: plainPHP, handler: h, server: mode},
				deploymentConfig{app: strictPHP, handler: h, server: mode})
		}
	}
	for _, h := range []handler{fileHandler, packageHandler} {
		configs = append(configs, deploymentConfig{app: symfony, handler: h, server: frankenPHPWorker})
	}
	for _, cfg := range configs {
		t.Run(cfg.String(), func(t *testing.T) {
			t.Parallel()
			site := startDeployment(t, cfg, nil, "")
			for _, s := range scenarios {
				applies := cfg.app.isPlainPHP() || !s.plainPHPOnly
				if applies && !s.killsProcess { // a thread cannot be killed on its own
					runScenario(t, site, s)
				}
			}
		})
	}
}

func TestFrankenPHP_SessionsLoseNoUpdates(t *testing.T) {
	forEachThreadedSite(t, plainPHPHandlers, func(_ *testing.T, s *threadedSite) {
		var wg sync.WaitGroup
		for _, session := range []string{"alice", "bob"} {
			wg.Go(func() { s.expectConsecutiveCounts(session, "count") })
		}
		wg.Wait()
	})
}

func TestFrankenPHP_NamedLocksLoseNoUpdates(t *testing.T) {
	forEachThreadedSite(t, transports, func(_ *testing.T, s *threadedSite) {
		s.expectConsecutiveCounts("", "countUnderLock")
	})
}

// endings maps each way of ending a request to a part of its response.
var endings = map[string]string{
	"return": "1", "exit": "exited", "exception": "failed on purpose",
	"memory": "Allowed memory size", "timeout": "Maximum execution time",
}

// The next request starts before the end of the first, so it runs on another thread.
func TestFrankenPHP_EveryEndingReleasesSession(t *testing.T) {
	forEachThreadedSite(t, plainPHPHandlers, func(t *testing.T, s *threadedSite) {
		for ending, want := range endings {
			finishHolder := s.pause(ending, "count&end="+ending)
			finishWaiter := s.begin(ending, "count")
			s.awaitWaiter()
			if got := finishHolder(); !strings.Contains(got, want) {
				t.Errorf("%s: got %q, want %q", ending, got, want)
			}
			if got := finishWaiter(); got != "2" {
				t.Errorf("the request after %s: got %q, want 2", ending, got)
			}
		}
	})
}

func TestFrankenPHP_EveryEndingReleasesNamedLock(t *testing.T) {
	forEachThreadedSite(t, transports, func(t *testing.T, s *threadedSite) {
		for ending, want := range endings {
			s.MustCall("kv.set", "key", "counter", "value", "0")
			finishHolder := s.pause("", "countUnderLock&end="+ending)
			finishWaiter := s.begin("", "countUnderLock")
			s.awaitWaiter()
			if got := finishHolder(); !strings.Contains(got, want) {
				t.Errorf("%s: got %q, want %q", ending, got, want)
			}
			if got := finishWaiter(); got != "2" {
				t.Errorf("the request after %s: got %q, want 2", ending, got)
			}
		}
	})
}

func TestFrankenPHP_OtherThreadsDoNotReleaseLock(t *testing.T) {
	forEachThreadedSite(t, transports, func(_ *testing.T, s *threadedSite) {
		finishHolder := s.pause("", "countUnderLock")
		for range 2 * threadCount {
			s.expect(s.get("", "tryLock"), "busy")
			s.expect(s.get("", "increment&end=exit"), "exited")
		}
		s.expect(finishHolder(), "1")
	})
}

func TestFrankenPHP_LargeValuesStayIntact(t *testing.T) {
	forEachThreadedSite(t, transports, func(_ *testing.T, s *threadedSite) {
		for _, got := range s.getConcurrently("", "echoValue") {
			s.expect(got, "intact")
		}
	})
}

func TestFrankenPHP_NearCacheIsCurrentInEveryThread(t *testing.T) {
	forEachThreadedSite(t, []handler{extensionHandler}, func(_ *testing.T, s *threadedSite) {
		for range 3 {
			s.expectInEveryThread("readUntilCached", s.get("", "increment"))
		}
		s.Kill()
		s.Start()
		s.expectInEveryThread("readUntilCached", s.get("", "increment"))
	})
}

func TestFrankenPHP_DaemonRestartKeepsLocks(t *testing.T) {
	forEachThreadedSite(t, transports, func(_ *testing.T, s *threadedSite) {
		s.getConcurrently("bob", "count") // connects the threads
		finishSession := s.pause("alice", "count")
		finishLock := s.pause("", "countUnderLock")
		s.Restart()

		s.expect(s.get("", "tryLock"), "busy")
		finishWaiter := s.begin("alice", "count")
		s.awaitWaiter()
		s.expect(finishSession(), "1")
		s.expect(finishWaiter(), "2")
		s.expect(finishLock(), "1")
		s.expect(s.get("", "countUnderLock"), "2")
		s.expectConsecutiveCounts("carol", "count")
	})
}

// threadedSite is the application in threads/. Its helpers report errors as response bodies.
type threadedSite struct {
	*host
	deployment *deployment
}

func forEachThreadedSite(t *testing.T, handlers []handler, test func(*testing.T, *threadedSite)) {
	t.Parallel()
	for _, mode := range frankenPHPModes {
		for _, h := range handlers {
			t.Run(mode.name+"/"+string(h), func(t *testing.T) {
				t.Parallel()
				test(t, startThreadedSite(t, mode, h))
			})
		}
	}
}

func startThreadedSite(t *testing.T, mode *server, h handler) *threadedSite {
	cfg := siteConfig{
		extension: h == extensionHandler,
		ini:       []string{"display_errors=On", "html_errors=Off"},
		env:       map[string]string{"SHOP_SESSIONS": string(h)},
	}
	if h == extensionHandler {
		cfg.ini = append(cfg.ini, "session.save_handler=coatcheck")
	}
	daemon := harness.NewDaemon(t, "data = 'DIR/data'")
	if !h.isControl() {
		daemon.Start()
	}
	started := mode.start(&site{Daemon: daemon, t: t, config: cfg, app: installApp(t, "threads")})
	return &threadedSite{
		host:       started,
		deployment: &deployment{deploymentConfig: deploymentConfig{handler: h}, hosts: []*host{started}},
	}
}

// get performs an action, which further query parameters can follow. It gives up before a lease
// could expire.
func (s *threadedSite) get(session, action string) string {
	request, err := http.NewRequestWithContext(s.t.Context(), http.MethodGet, s.url+"/?action="+action, nil)
	if err != nil {
		return err.Error()
	}
	request.Header.Set("Cookie", "PHPSESSID="+session)
	client := http.Client{Transport: s.transport, Timeout: harness.HalfLease}
	response, err := client.Do(request)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err.Error()
	}
	return string(body)
}

// begin sends a request. finish waits for its response.
func (s *threadedSite) begin(session, action string) (finish func() string) {
	body := make(chan string, 1)
	go func() { body <- s.get(session, action) }()
	return func() string { return <-body }
}

// pause sends a request and waits until it has performed its action. finish resumes it and waits
// for its response.
func (s *threadedSite) pause(session, action string) (finish func() string) {
	s.t.Helper()
	control, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(harness.NewDir(s.t), "control")})
	harness.Must(s.t, err)
	defer control.Close()
	harness.Must(s.t, control.SetDeadline(time.Now().Add(harness.HalfLease)))
	awaitResponse := s.begin(session, action+"&control="+control.Addr().String())
	conn, err := control.Accept()
	if err != nil {
		s.t.Fatalf("%s did not pause: %v: %s", action, err, awaitResponse())
	}
	return func() string {
		conn.Close()
		return awaitResponse()
	}
}

func (s *threadedSite) awaitWaiter() {
	s.t.Helper()
	harness.Eventually(s.t, harness.HalfLease, "a request waits for the lock", func() (bool, string) {
		count := s.deployment.countWaiters(s.t)
		return count == 1, fmt.Sprint(count, " waiters")
	})
}

// getConcurrently keeps all threads busy with one action, and returns the responses.
func (s *threadedSite) getConcurrently(session, action string) []string {
	const requestsPerThread = 20
	bodies := make([]string, threadCount*requestsPerThread)
	var wg sync.WaitGroup
	for share := range slices.Chunk(bodies, requestsPerThread) {
		wg.Go(func() {
			for i := range share {
				share[i] = s.get(session, action)
			}
		})
	}
	wg.Wait()
	return bodies
}

// expectConsecutiveCounts checks that concurrent requests each see the previous one's increment.
func (s *threadedSite) expectConsecutiveCounts(session, action string) {
	s.t.Helper()
	bodies := s.getConcurrently(session, action)
	for i := range bodies {
		if !slices.Contains(bodies, strconv.Itoa(i+1)) {
			s.t.Errorf("%s: no request counted %d: %q", action, i+1, bodies)
			return
		}
	}
}

// expectInEveryThread pauses one request in each thread.
func (s *threadedSite) expectInEveryThread(action, want string) {
	s.t.Helper()
	var paused []func() string
	for range threadCount {
		paused = append(paused, s.pause("", action))
	}
	for _, finish := range paused {
		s.expect(finish(), want)
	}
}

func (s *threadedSite) expect(got, want string) {
	s.t.Helper()
	if got != want {
		s.t.Errorf("got %q, want %q", got, want)
	}
}
