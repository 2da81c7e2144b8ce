package apps

import (
	"fmt"
	"net"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

const (
	// The measured window ends the run, and includes the retry that follows a trial's first pause.
	arrivalSeconds  = 11
	measuredSeconds = 2
)

// poolLoad is traffic that keeps a pool about half busy.
type poolLoad struct {
	workers         int
	pagesPerSecond  int
	requestsPerPage int           // these are parallel, and share a session
	work            time.Duration // how long each request keeps its session open
}

// trialCondition is a state of the daemon, and the load under which a waiting trial would fill the pool.
type trialCondition struct {
	name        string
	load        poolLoad
	injectFault func(*testing.T, *harness.Daemon) // nil leaves the daemon healthy
}

func listTrialConditions(app application) []trialCondition {
	widgets := poolLoad{workers: 20, pagesPerSecond: 16, requestsPerPage: 6, work: 100 * time.Millisecond}
	pages := poolLoad{workers: 5, pagesPerSecond: 40, requestsPerPage: 1, work: 60 * time.Millisecond}
	if !app.isPlainPHP() { // a framework would saturate two cores at those rates
		widgets.workers, widgets.pagesPerSecond = 8, 3
		pages.workers, pages.pagesPerSecond = 3, 20
	}
	return []trialCondition{
		{name: "healthy", load: widgets},
		{name: "down", load: pages, injectFault: stopBehindListeningSocket},
		{name: "slow", load: pages, injectFault: delayDaemonResponses},
	}
}

// trialSetup is a way of configuring a trial.
type trialSetup struct {
	name    string
	source  sessionSource
	locking bool // Laravel opts in to coatcheck's session lock
}

// TestDualWrites_TrialUnderLoad is a benchmark, which runs if BENCH_TRIAL is set. It compares trial
// with Redis alone in an open loop, because clients that wait for each response would hide a queue.
// It fails if a request fails or the measurement is invalid, but not because of the ratio.
func TestDualWrites_TrialUnderLoad(t *testing.T) {
	if os.Getenv("BENCH_TRIAL") == "" {
		t.Skip("set BENCH_TRIAL=1 to run the benchmark")
	}
	setups := []trialSetup{
		{name: "extension", source: unlockedPhpredis},
		{name: "migrate", source: ownHandlerOnRedis},
		{name: "symfony", source: symfonyOnRedis},
		{name: "laravel", source: laravelOnRedis},
		{name: "laravel-locking", source: laravelOnRedis, locking: true},
	}
	for _, setup := range setups {
		for _, condition := range listTrialConditions(setup.source.app) {
			t.Run(setup.name+"/"+condition.name, func(t *testing.T) { compareTrialWithRedis(t, setup, condition) })
		}
	}
}

// stopBehindListeningSocket imitates a service that systemd cannot start.
func stopBehindListeningSocket(t *testing.T, d *harness.Daemon) {
	d.Stop()
	harness.Must(t, os.Remove(d.Socket()))
	d.EnableSocketActivation()
}

func delayDaemonResponses(t *testing.T, d *harness.Daemon) {
	const roundTrip = 100 * time.Millisecond
	d.Restart() // persistent connections would bypass the proxy
	upstream := d.Path("upstream")
	harness.Must(t, os.Rename(d.Socket(), upstream))
	proxy, err := net.Listen("unix", d.Socket())
	harness.Must(t, err)
	harness.Must(t, os.Chmod(d.Socket(), 0o666))
	harness.ServeDelayed(t, proxy, roundTrip/2, func() (net.Conn, error) { return net.Dial("unix", upstream) })
}

func compareTrialWithRedis(t *testing.T, setup trialSetup, condition trialCondition) {
	load := condition.load
	d := harness.StartDaemon(t, "data = 'DIR/data'\n"+harness.SocketGroupSetting())
	countSessions := func() int { return int(harness.Field(t, d.MustCall("server.status"), "sessions").(int64)) }
	m := startTrialBenchSite(t, setup, load.workers, d)

	// Each page has a visitor whom only Redis knows, so that the copies count the pages that used coatcheck.
	visitors := make([]*visitor, arrivalSeconds*load.pagesPerSecond)
	for i := range visitors {
		visitors[i] = m.logInQuietly()
	}
	m.warmUp(load)
	alone := load.measurePages(t, visitors)
	if isSaturated := alone > 3*load.work; isSaturated {
		t.Fatalf("a page takes %v on Redis alone, so the host cannot serve this rate; repeat on an idle machine", alone)
	}

	m.deployEverywhere(stageTrial)
	m.warmUp(load)
	warmUpSessions := countSessions()
	isHealthy := condition.injectFault == nil
	if !isHealthy {
		condition.injectFault(t, d)
	}
	trial := load.measurePages(t, visitors)

	pauses := m.findMessages("failed to reach coatcheck")
	t.Logf("Redis alone %v, trial %v, ratio %.2f; %d pauses",
		alone.Round(time.Millisecond), trial.Round(time.Millisecond), trial.Seconds()/alone.Seconds(), len(pauses))
	if !isHealthy {
		if len(m.findMessages("no response within")) == 0 {
			t.Errorf("the trial never timed out, so it did not encounter the fault: %q", pauses)
		}
		return
	}
	copied := countSessions() - warmUpSessions
	t.Logf("copied %d of %d sessions", copied, len(visitors))
	if copied != len(visitors) || len(pauses) > 0 {
		t.Errorf("the trial skipped a healthy daemon, which understates its cost; repeat on an idle machine: %q", pauses)
	}
}

// startTrialBenchSite starts one host on Redis alone.
func startTrialBenchSite(t *testing.T, setup trialSetup, workers int, d *harness.Daemon) *migratingSite {
	m := startMigratingSite(t, setup.source, d)
	if setup.locking {
		delete(m.env, "SHOP_LOCKING")
	}
	markers := harness.NewDir(t)
	harness.MkdirForWorkers(t, markers)
	m.ini = append(m.ini, "sys_temp_dir="+markers)
	m.conf = append(m.conf,
		fmt.Sprint("pm.max_children=", workers),
		"listen.backlog=2048",     // holds a whole run, so that a full pool shows as latency
		"catch_workers_output=no", // would log each message twice
	)
	clear(m.rolling[0].releases)
	m.deployEverywhere(stageBefore)
	return m
}

// logInQuietly keeps hundreds of logins out of the benchmark's output.
func (m *migratingSite) logInQuietly() *visitor {
	v := newVisitor(m.t, m.deployment, "alice")
	v.jar.SetCookies(cookieScope, v.fetch("prepare alice").cookies)
	return v
}

// warmUp fills OPcache and the framework's caches.
func (m *migratingSite) warmUp(load poolLoad) {
	v := m.logInQuietly()
	for range load.workers {
		v.fetch("work 0")
	}
}

// measurePages loads a page for each visitor at the fixed rate, and returns the mean latency of those
// that arrive in the measured window. Latency counts from the scheduled arrival.
func (l poolLoad) measurePages(t *testing.T, visitors []*visitor) time.Duration {
	latencies := make([]time.Duration, len(visitors))
	interval := time.Second / time.Duration(l.pagesPerSecond)
	start := time.Now()
	var pages sync.WaitGroup
	for i, v := range visitors {
		arrival := start.Add(time.Duration(i) * interval)
		<-time.After(time.Until(arrival))
		pages.Go(func() {
			l.loadPage(t, v)
			latencies[i] = time.Since(arrival)
		})
	}
	pages.Wait()

	measured := latencies[len(latencies)-measuredSeconds*l.pagesPerSecond:]
	var total time.Duration
	for _, latency := range measured {
		total += latency
	}
	return total / time.Duration(len(measured))
}

// loadPage returns when the page's last request has completed.
func (l poolLoad) loadPage(t *testing.T, v *visitor) {
	var requests sync.WaitGroup
	for range l.requestsPerPage {
		h, request := v.newRequest(fmt.Sprint("work ", l.work.Milliseconds()), "")
		requests.Go(func() {
			r, err := h.send(request)
			if err != nil || r.String() != loggedIn {
				t.Errorf("a request was served as %q, want %q: %v", r.page, loggedIn, err)
			}
		})
	}
	requests.Wait()
}
