package apps

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

var (
	unlockedPhpredis  = sessionSource{app: plainPHP, store: "redis"}
	ownHandlerOnRedis = sessionSource{app: plainPHP, store: "redis", ownHandler: true}
	laravelOnRedis    = sessionSource{app: laravel, store: "redis"}
	symfonyOnRedis    = sessionSource{app: symfony, store: "redis"}

	// redisSources has each way of configuring dual writes once.
	redisSources = []sessionSource{unlockedPhpredis, ownHandlerOnRedis, laravelOnRedis, symfonyOnRedis}

	sessionSources = []sessionSource{
		unlockedPhpredis,
		ownHandlerOnRedis,
		{app: plainPHP, store: "rediscluster"},
		{app: strictPHP, store: "redis", locks: true, adminValues: true},
		{app: strictPHP, store: "memcached", locks: true},
		{app: strictPHP, store: "files", locks: true},
		laravelOnRedis,
		{app: laravel, store: "psql"},
		symfonyOnRedis,
		{app: symfony, store: "psql", locks: true},
	}
)

// forEachSource runs a test on two hosts of a cluster, or on one host for files.
func forEachSource(t *testing.T, sources []sessionSource, test func(*testing.T, *migratingSite)) {
	check.Slow(t)
	harness.SkipAgentRun(t, harness.OwnCluster)
	t.Parallel()
	cluster := harness.StartCluster(t, "")
	for _, source := range sources {
		t.Run(source.String(), func(t *testing.T) {
			if source.store == "files" {
				test(t, startMigratingSite(t, source, harness.StartDaemon(t, harness.SocketGroupSetting())))
			} else {
				test(t, startMigratingSite(t, source, startTwoAgents(cluster)...))
			}
		})
	}
}

func startTwoAgents(cluster *harness.Cluster) []*harness.Daemon {
	return []*harness.Daemon{cluster.StartAgent(harness.SocketGroupSetting()), cluster.StartAgent(harness.SocketGroupSetting())}
}

// startTwoPools starts a site whose hosts share a daemon.
func startTwoPools(t *testing.T, source sessionSource) *migratingSite {
	d := harness.StartDaemon(t, harness.SocketGroupSetting())
	return startMigratingSite(t, source, d, d)
}

func (m *migratingSite) logIn() *visitor {
	v := newVisitor(m.t, m.deployment, "alice")
	v.visit("prepare", "login")
	return v
}

// logOut returns a browser that has kept the cookie of the ended session.
func logOut(v *visitor) *visitor {
	thief := v.copyCookies()
	v.visit("logout-invalidate")
	return thief
}

// startWriters keeps visitors writing to each host in turn, and fails the test if one loses a write.
func (m *migratingSite) startWriters(count int) (stop func()) {
	ctx, cancel := context.WithCancel(m.t.Context())
	var writers sync.WaitGroup
	for range count {
		v := m.logIn()
		writers.Go(func() {
			pace := time.Tick(50 * time.Millisecond)
			for items := 2; ctx.Err() == nil; items++ {
				h, request := v.newRequest("add pen", "")
				r, err := h.send(request)
				if err != nil || r.User != v.name || len(r.Cart) != items {
					m.t.Errorf("a writer was served as %q with %d items, want %d: %v", r.User, len(r.Cart), items, err)
					return
				}
				v.jar.SetCookies(cookieScope, r.cookies)
				<-pace
			}
		})
	}
	return func() {
		cancel()
		writers.Wait()
	}
}

// checkOverlap sends a request beside a slow one, and requires what the old store alone guarantees.
func (m *migratingSite) checkOverlap(firstHost int) {
	slowAction, fastAction, want := "poll", "add ink", "alice [book ink]"
	sharesCoatcheckLock := m.app != laravel && !m.hasHostIn(stageBefore)
	fastHost := m.rolling[(firstHost+1)%len(m.rolling)]
	mayBlock := m.source.locks || sharesCoatcheckLock && fastHost.stage != stageTrial
	isSerialized := m.source.locks || sharesCoatcheckLock && !m.hasHostIn(stageTrial)
	switch {
	case isSerialized:
		slowAction, want = "add pen", "alice [book pen ink]"
	case m.app == laravel, m.source.store == "rediscluster": // these store the session of the request that ends last
		slowAction, fastAction = fastAction, slowAction
	}
	v := m.logIn()
	v.sent = firstHost
	slow := v.begin(slowAction)
	h, request := v.newRequest(fastAction, "")
	var fast sync.WaitGroup
	fast.Go(func() {
		if _, err := h.send(request); err != nil {
			m.t.Error(err)
		}
	})
	if !mayBlock {
		fast.Wait()
	}
	slow.finish()
	fast.Wait()
	m.expectEverywhere(want, v)
}

func (m *migratingSite) expectEverywhere(want string, visitors ...*visitor) {
	m.t.Helper()
	for _, v := range visitors {
		for i := range m.hosts {
			browser := v.copyCookies()
			browser.sent = i
			browser.expect("poll", want)
		}
	}
}

// goThereAndBack deploys every stage host by host. Requests by all users who are still logged in
// stand in for the passing of a lifetime.
func goThereAndBack(t *testing.T, m *migratingSite) {
	defer m.startWriters(2)()
	readers := []*visitor{m.logIn()}
	rollOut := func(s stage) {
		for i, h := range m.rolling {
			t.Logf("deploying %s on host %d", s, i)
			thief := logOut(m.logIn())
			user := m.logIn()
			user.sent = i
			inFlight := user.begin("add pen")
			m.deploy(h, s)
			inFlight.finish()

			m.expectEverywhere("alice [book pen]", user)
			m.expectEverywhere(noSession, thief)
			readers = append(readers, m.logIn())
			m.expectEverywhere(loggedIn, readers...)
			for firstHost := range m.hosts {
				m.checkOverlap(firstHost)
			}
		}
	}

	rollOut(stageTrial)
	rollOut(stageShadow)
	if len(m.findMessages("was missing from coatcheck")) == 0 {
		t.Error("the sessions that predate the migration were not logged")
	}
	// A request would repair the secondary store, so these visitors return only when it has taken over.
	idle, thief := m.logIn(), logOut(m.logIn())
	rollOut(stageLive)
	leaver := m.logIn()
	rollOut(stageAfter)
	m.expectEverywhere(loggedIn, idle)
	m.expectEverywhere(noSession, thief)
	thiefOfLastStage := logOut(leaver)

	m.deleteOldSessions()
	rollOut(stageLive)
	idle, thief = m.logIn(), logOut(m.logIn())
	rollOut(stageShadow)
	rollOut(stageBefore)
	m.expectEverywhere(loggedIn, idle)
	m.expectEverywhere(noSession, thief, thiefOfLastStage)
	// On a busy machine, trial rightly gives up on a healthy daemon.
	if failures := m.findMessages(`(shadow|live)\): failed to`); len(failures) > 0 {
		t.Errorf("healthy stores were reported as failing: %q", failures)
	}
}

func TestDualWrites_TwoPoolsGoThereAndBack(t *testing.T) {
	t.Parallel()
	goThereAndBack(t, startTwoPools(t, unlockedPhpredis))
}

func TestDualWrites_EveryStoreGoesThereAndBack(t *testing.T) {
	forEachSource(t, sessionSources, goThereAndBack)
}

// Overlapping requests must end as on one of the two stores alone, whichever stage serves each.
func TestDualWrites_OutcomesMatchControls(t *testing.T) {
	sources := append([]sessionSource{{app: strictPHP, store: "files", locks: true}}, redisSources...)
	forEachSource(t, sources, func(t *testing.T, m *migratingSite) {
		for _, stages := range [][]stage{{stageShadow, stageLive}, {stageLive, stageShadow}} {
			for i, h := range m.rolling {
				m.deploy(h, stages[i])
			}
			for _, s := range scenarios {
				if m.app.isPlainPHP() || !s.plainPHPOnly {
					runScenario(t, m.deployment, s)
				}
			}
		}
	})
}

func TestDualWrites_SkippedStepsLoseData(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	for _, source := range redisSources {
		t.Run(source.String(), func(t *testing.T) {
			m := startTwoPools(t, source)
			t.Log("skipping shadow logs users out")
			user := m.logIn()
			m.deployEverywhere(stageLive)
			m.expectEverywhere(noSession, user)

			t.Log("skipping live loses writes")
			user, leaver := m.logIn(), m.logIn()
			m.deploy(m.rolling[0], stageAfter)
			m.deploy(m.rolling[1], stageShadow)
			user.expect("add pen", "alice [book pen]")
			user.expect("poll", loggedIn)

			t.Log("skipping the deletion undoes logouts")
			m.deployEverywhere(stageAfter)
			thief := logOut(leaver)
			m.deployEverywhere(stageLive)
			m.deployEverywhere(stageShadow)
			m.expectEverywhere(loggedIn, thief)
		})
	}
}

// This is why shadow comes between trial and live, in both directions.
func TestDualWrites_StallBesideLiveHostLosesWriteOnlyInTrial(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	for s, want := range map[stage]string{stageTrial: loggedIn, stageShadow: "alice [book pen]"} {
		m := startTwoPools(t, unlockedPhpredis)
		m.deployEverywhere(stageLive)
		v := m.logIn()
		m.deploy(m.rolling[0], s)

		daemon := m.rolling[0].daemon
		daemon.Pause(t)
		if s == stageShadow {
			time.AfterFunc(time.Second, daemon.Resume)
		}
		v.expect("add pen", "alice [book pen]")
		daemon.Resume()
		v.expect("poll", want)
	}
}

func TestDualWrites_SurviveFaults(t *testing.T) {
	check.Slow(t)
	harness.SkipAgentRun(t, harness.OwnCluster)
	t.Parallel()
	for _, source := range redisSources {
		t.Run(source.String(), func(t *testing.T) {
			cluster := harness.StartCluster(t, "")
			agents := startTwoAgents(cluster)
			m := startMigratingSite(t, source, agents...)
			for _, s := range []stage{stageLive, stageShadow} {
				m.deployEverywhere(s)
				m.failOverUnderTraffic(cluster)
			}

			m.deployEverywhere(stageTrial)
			m.requireTrialGivesUpOnElection(cluster)
			m.requireTrialGivesUpOnKilledAgents()
			m.requireTrialGivesUp("a hung agent", func() {
				for _, agent := range agents {
					agent.Pause(t)
				}
			})
			if len(m.findMessages("no response within")) == 0 {
				t.Error("the trial's timeout was not logged")
			}
			for _, agent := range agents {
				agent.Resume()
			}
			m.requireTrialGivesUp("no quorum", func() { cluster.BreakQuorum(agents[0]) })
			m.requireTrialGivesUp("an agent that has started without a quorum", func() {
				for _, agent := range agents {
					agent.Stop()
					agent.Launch()
					agent.AwaitSocket(t, agent.Socket())
				}
			})
		})
	}
}

func (m *migratingSite) failOverUnderTraffic(cluster *harness.Cluster) {
	cluster.AwaitBalance()
	defer m.startWriters(8)()
	cluster.Servers[0].Kill()
	cluster.AwaitFailover()
	cluster.Servers[0].Start()
}

// requireTrialGivesUpOnElection stops all servers but one, so that the election lasts for the whole check.
func (m *migratingSite) requireTrialGivesUpOnElection(cluster *harness.Cluster) {
	m.requireTrialGivesUp("an election", func() {
		for _, server := range cluster.Servers[1:] {
			server.Kill()
		}
	})
	for _, server := range cluster.Servers[1:] {
		server.Start()
	}
	cluster.AwaitBalance()
}

// In the other stages, the first pages would wait 4 s for the agent to restart.
func (m *migratingSite) requireTrialGivesUpOnKilledAgents() {
	v := m.logIn()
	m.requireTrialGivesUp("a killed agent", func() {
		for range maxOverlap { // connects every worker
			m.expectEverywhere(loggedIn, v)
		}
		for _, h := range m.rolling {
			h.daemon.Kill()
		}
	})
	for _, h := range m.rolling {
		h.daemon.Start()
	}
}

// maxTrialPage leaves room for a busy machine, but not for the waits of the other stages.
const maxTrialPage = 2 * time.Second

// requireTrialGivesUp checks the first page of each host after a fault. Later pages skip coatcheck.
func (m *migratingSite) requireTrialGivesUp(fault string, inject func()) {
	v := m.logIn()
	earlierPauses := make([]int, len(m.rolling))
	for i, h := range m.rolling {
		h.resumeTrial(m.t)
		earlierPauses[i] = h.countPauses()
	}
	inject()
	for i, h := range m.rolling {
		v.sent = i
		start := time.Now()
		v.expect("rotate", loggedIn) // opens the session twice
		elapsed := time.Since(start)
		m.t.Logf("the first page of host %d with %s took %v", i, fault, elapsed)
		if elapsed > maxTrialPage {
			m.t.Errorf("host %d did not give up on %s within %v", i, fault, maxTrialPage)
		}
		harness.Eventually(m.t, harness.Timeout, fmt.Sprintf("host %d logs %s", i, fault), func() (bool, string) {
			return h.countPauses() > earlierPauses[i], h.releases[stageTrial].pool.Tail()
		})
	}
	m.expectEverywhere(loggedIn, v, m.logIn())
	m.expectEverywhere(noSession, logOut(v))
}

func TestDualWrites_RejectHandlerThatPHPIgnores(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	for _, source := range []sessionSource{ownHandlerOnRedis, symfonyOnRedis} {
		m := startMigratingSite(t, source, harness.StartDaemon(t, harness.SocketGroupSetting()))
		m.conf = []string{"php_admin_value[session.save_handler] = redis"}
		m.deployEverywhere(stageShadow)
		h, request := newVisitor(t, m.deployment, "alice").newRequest("poll", "")
		if _, err := h.send(request); err == nil {
			t.Fatalf("%s served a page without dual writes", source)
		}
		m.rolling[0].releases[stageShadow].pool.AwaitOutput(t, "with php_value, not php_admin_value")
	}
}

func TestDualWrites_WorkersKeepVisitorsApart(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	for _, source := range []sessionSource{{app: laravel, store: "psql"}, symfonyOnRedis} {
		t.Run(source.String(), func(t *testing.T) {
			m := startMigratingSite(t, source, harness.StartDaemon(t, harness.SocketGroupSetting()))
			for _, s := range []stage{stageTrial, stageShadow, stageLive} {
				m.hosts[0] = startWorkerHost(m.startRelease(m.rolling[0], s))
				for _, run := range []script{alternateVisitors, followWithStranger("poll"), followWithStranger("rotate-keep")} {
					run(newVisitor(t, m.deployment, "alice"), inOrder)
				}
			}
			if source.store == "psql" {
				newVisitor(t, m.deployment, "bob").visit("prepare", "login")
				users := runShell(t, m.dir, "psql shop -U postgres -Atc 'select user_id from sessions' -h "+m.env["PGHOST"])
				if strings.Count(users, "bob") != 1 {
					t.Errorf("the rows have the users %q, want one for bob", users)
				}
			}
		})
	}
}

// TestDualWrites_ShadowCost is a benchmark, which runs if BENCH_SHADOW is set. It alternates between
// the old store alone, trial and shadow, with a page that changes its session.
func TestDualWrites_ShadowCost(t *testing.T) {
	if os.Getenv("BENCH_SHADOW") == "" {
		t.Skip("set BENCH_SHADOW=1 to run the benchmark")
	}
	const pages = 300
	for _, source := range redisSources {
		m := startTwoPools(t, source)
		for i, h := range m.rolling {
			latencies := map[stage][]time.Duration{}
			visitors := map[stage]*visitor{stageBefore: m.logIn(), stageTrial: m.logIn(), stageShadow: m.logIn()}
			for range pages {
				for s, v := range visitors {
					m.deploy(h, s)
					v.sent = i
					start := time.Now()
					v.fetch("add pen")
					latencies[s] = append(latencies[s], time.Since(start))
				}
			}
			median := func(s stage) time.Duration { return slices.Sorted(slices.Values(latencies[s]))[pages/2] }
			before, shadow := median(stageBefore), median(stageShadow)
			t.Logf("%s, extension %t: %v before, %v in trial, %v in shadow, ratio %.2f",
				source, h.releases[stageShadow].config.extension, before, median(stageTrial), shadow, shadow.Seconds()/before.Seconds())
			if h.countPauses() > 0 {
				t.Log("the trial has paused, so its figure is too low")
			}
		}
	}
}
