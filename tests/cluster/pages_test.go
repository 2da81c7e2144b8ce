package cluster

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const (
	incrementQuery = "increment=1"
	unlockedQuery  = "ini[coatcheck.session_locking]=off"
)

// webHost is a php-fpm pool whose locks outlast the test, so that a page fails if a release is lost.
type webHost struct {
	t     *testing.T
	pool  *harness.Pool
	files string // the workers may write there
	query string // selects the save handler
}

func startWebHost(t *testing.T, n *node, extension, files string, workers int) *webHost {
	ini := append(n.SessionIni(), "coatcheck.lock_failure=fail", "coatcheck.lock_lease=600", "coatcheck.lock_wait=20")
	ini[slices.Index(ini, "extension="+harness.Extension)] = "extension=" + extension
	return &webHost{t: t, pool: harness.StartPool(t, harness.NewDir(t), harness.PoolConfig{Workers: workers, Ini: ini}), files: files}
}

func newWorkerDir(t *testing.T) string {
	dir := filepath.Join(harness.NewDir(t), "files")
	harness.MkdirForWorkers(t, dir)
	return dir
}

func (h *webHost) get(id string, query ...string) *harness.Response {
	return h.pool.Get(id, "page.php", append(query, h.query)...)
}

// holdPage returns once a page has opened its session. finish lets it end.
func (h *webHost) holdPage(id string, query ...string) (finish func() <-chan *harness.Response) {
	h.t.Helper()
	file := filepath.Join(h.files, randomHex())
	response := make(chan *harness.Response, 1)
	go func() { response <- h.get(id, append(query, "pid_file="+file, "resume_file="+file+".resume")...) }()
	harness.Eventually(h.t, waitTimeout, "the page has opened its session", func() (bool, string) {
		_, err := os.Stat(file)
		return err == nil, fmt.Sprint(err)
	})
	return func() <-chan *harness.Response {
		harness.Must(h.t, os.WriteFile(file+".resume", nil, 0o644))
		return response
	}
}

// busyVisitor has views, polls and increments in flight on every host.
type busyVisitor struct {
	id string

	mu         sync.Mutex
	increments map[int]bool // the values that were acknowledged
	uncertain  int          // increments that failed, perhaps after they had taken effect
}

func (v *busyVisitor) browse(ctx context.Context, h *webHost) {
	marker := "marker=" + filepath.Join(h.files, v.id)
	pages := [][]string{{marker}, {unlockedQuery}, {marker}, {marker, incrementQuery}}
	for i := 0; ctx.Err() == nil && !h.t.Failed(); i++ {
		query := pages[i%len(pages)]
		v.record(h.t, h.get(v.id, append(query, "hold_ms=20")...), slices.Contains(query, incrementQuery))
	}
}

func (v *busyVisitor) record(t *testing.T, p *harness.Response, isIncrement bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	hasFailed := !p.Completed() || p.Warning() != ""
	switch {
	case p.Fields["exclusive"] != true:
		t.Errorf("the lock had two holders: %s", p)
	case hasFailed && slices.Contains([]outcome{busy, superseded}, classifyWarning(p)):
		t.Errorf("a lock was stuck or lost: %s", p)
	case hasFailed && isIncrement:
		v.uncertain++
	case isIncrement && v.increments[p.Number("n")]:
		t.Errorf("two increments have stored %d", p.Number("n"))
	case isIncrement:
		v.increments[p.Number("n")] = true
	}
}

// Each leader is cut off from its followers while it still serves the web hosts, and is then killed.
func TestPages_SurviveLeadersThatDieWithTheirCommits(t *testing.T) {
	check.Slow(t)
	parallelUnlessLong(t)
	const failovers = 10
	cl := startCluster(t, config{agents: 2, netns: true})
	files := newWorkerDir(t)
	first, second := startWebHost(t, cl.agents[0], harness.Extension, files, 8), startWebHost(t, cl.agents[1], harness.Extension, files, 8)

	ctx, stop := context.WithCancel(t.Context())
	var browsing sync.WaitGroup
	defer browsing.Wait()
	defer stop()
	var visitors []*busyVisitor
	for i := range 4 {
		v := &busyVisitor{id: keyOfGroup(i), increments: make(map[int]bool)}
		visitors = append(visitors, v)
		browsing.Go(func() { v.browse(ctx, first) })
		browsing.Go(func() { v.browse(ctx, second) })
	}
	for round := range failovers {
		cl.failOverDuringPages(round%len(visitors), first, second)
	}
	stop()
	browsing.Wait()

	for _, v := range visitors {
		n := second.get(v.id).MustBeOK(t).Number("n")
		t.Logf("%d increments were acknowledged, and %d failed", len(v.increments), v.uncertain)
		if len(v.increments) < failovers || n < len(v.increments) || n > len(v.increments)+v.uncertain {
			t.Errorf("the counter is %d", n)
		}
	}
	for _, agent := range cl.agents {
		commits, failures := agent.CountBackgroundCommits(), agent.Metric(`coatcheck_cluster_background_commits_total{outcome="failed"}`)
		if commits < failovers || failures != 0 {
			t.Errorf("%s has completed %d commits in the background, and %v have failed", agent, commits, failures)
		}
	}
}

// failOverDuringPages ends three pages on the leader of a group, which can no longer replicate, and restarts it.
func (cl *cluster) failOverDuringPages(group int, first, second *webHost) {
	t := first.t
	const longLifetime = "ini[session.gc_maxlifetime]=86400"
	viewed, polled, loggedOut := keyOfGroup(group), keyOfGroup(group), keyOfGroup(group)
	for _, id := range []string{viewed, polled, loggedOut} {
		first.get(id, incrementQuery).MustBeOK(t)
	}
	endView, endPoll, endLastView := first.holdPage(viewed, longLifetime), first.holdPage(polled, longLifetime, unlockedQuery), first.holdPage(loggedOut)

	leader := cl.leaderOf(viewed) // the pages reach the servers only through agents
	leader.awaitSafeToStop()
	partition([]*node{leader}, without(cl.servers, leader), true, true)
	poll, view, lastView := endPoll(), endView(), endLastView()
	(<-view).MustBeOK(t)
	(<-lastView).MustBeOK(t)
	leader.Kill()
	cl.agents[1].callWithRetry("session.destroy", "id", loggedOut) // races with the repetition
	hasPolled := (<-poll).Warning() == ""                          // it awaits the election if the leader's lease had ended
	leader.heal()
	leader.start()

	cl.agents[0].CountBackgroundCommits()
	for _, row := range cl.agents[1].callWithRetry("server.sessions", "limit", 1000).([]any) {
		handle := fmt.Sprintf("%s", harness.Field(t, row, "handle"))
		isExtended := handle == harness.SessionHandle(viewed) || (hasPolled && handle == harness.SessionHandle(polled))
		if isExtended && harness.Field(t, row, "ttl_ms").(int64) < 80_000_000 {
			t.Errorf("a page has not extended its session: %v", row)
		}
	}
	for id, want := range map[string]int{viewed: 1, polled: 1, loggedOut: 0} {
		if n := second.get(id).MustBeOK(t).Number("n"); n != want {
			t.Errorf("the next page has read %d, want %d", n, want)
		}
	}
	leader.awaitReady()
}

// The agent changes its release under servers of each release, and the servers under a new agent. Pages
// of both releases are running at each step.
func TestPages_SurviveUpgradeAndRollback(t *testing.T) {
	previous := harness.PreviousRelease(t)
	parallelUnlessLong(t)
	cl := startCluster(t, config{agents: 1, program: previous.Binary})
	agent, files := cl.agents[0], newWorkerDir(t)
	packages := harness.NewDir(t)
	harness.CopyPackages(t, packages)
	hosts := []*webHost{startWebHost(t, agent, harness.Extension, files, 2), startWebHost(t, agent, previous.Extension, files, 2)}
	for _, root := range []string{packages, previous.Root} {
		host := startWebHost(t, agent, harness.Extension, files, 2)
		host.query = "packages=" + root
		hosts = append(hosts, host)
	}
	var ids []string
	for group := range 2 * len(hosts) {
		ids = append(ids, keyOfGroup(group))
	}
	increments := 0
	changeRelease := func(binary string, nodes ...*node) {
		for _, n := range nodes {
			var running []func() <-chan *harness.Response
			for i, h := range hosts {
				running = append(running, h.holdPage(ids[i]))
			}
			n.awaitSafeToStop()
			n.mustStop()
			n.Binary = binary
			n.start()
			n.awaitReady()
			for _, finish := range running {
				(<-finish()).MustBeOK(t)
			}
			increments++
			for _, id := range ids {
				hosts[increments%len(hosts)].get(id, incrementQuery).MustBeOK(t)
				for _, h := range hosts {
					counts := []int{h.get(id).MustBeOK(t).Number("n"), h.get(id, unlockedQuery).MustBeOK(t).Number("n")}
					if counts[0] != increments || counts[1] != increments {
						t.Fatalf("after %s has changed its release, pages read %v, want %d", n, counts, increments)
					}
				}
			}
		}
	}

	changeRelease(harness.Binary, agent)
	if commits := agent.CountBackgroundCommits(); commits != 0 {
		t.Errorf("%d commits have not waited for servers of the previous release", commits)
	}
	changeRelease(harness.Binary, cl.servers...)
	if agent.CountBackgroundCommits() == 0 {
		t.Error("every commit has waited after the upgrade")
	}
	changeRelease(previous.Binary, agent)
	changeRelease(harness.Binary, agent)
	changeRelease(previous.Binary, cl.servers...)
	changeRelease(previous.Binary, agent)
}

// Each round has a new session, because the leader remembers that one has had a short waiter.
func TestPages_ShortWaitOutlastsFinishedView(t *testing.T) {
	check.Slow(t)
	parallelUnlessLong(t)
	const impatient = "ini[coatcheck.lock_wait]=0"
	cl := startCluster(t, config{agents: 2})
	files := newWorkerDir(t)
	first, second := startWebHost(t, cl.agents[0], harness.Extension, files, 2), startWebHost(t, cl.agents[1], harness.Extension, files, 2)
	for i := range 100 {
		id := keyOfGroup(i % 4)
		first.get(id, incrementQuery).MustBeOK(t)
		first.get(id).MustBeOK(t)
		if n := second.get(id, incrementQuery, impatient).MustBeOK(t).Number("n"); n != 2 {
			t.Fatalf("the counter is %d, want 2", n)
		}
	}

	id := keyOfGroup(0)
	finish := first.holdPage(id)
	if p := second.get(id, impatient); classifyWarning(p) != busy {
		t.Errorf("a page has overtaken a running holder: %s", p)
	}
	(<-finish()).MustBeOK(t)
}

// The outage outlasts the lifetime that the sessions had before their views.
func TestPages_ExtendExpiringSessionsDurably(t *testing.T) {
	check.Slow(t)
	parallelUnlessLong(t)
	const lifetime = 4 * time.Second
	cl := startCluster(t, config{agents: 1})
	host := startWebHost(t, cl.agents[0], harness.Extension, newWorkerDir(t), 2)
	ids := map[string]string{keyOfGroup(0): unlockedQuery, keyOfGroup(1): "ini[coatcheck.lock_lease]=2"}
	for id, query := range ids {
		host.get(id, incrementQuery, fmt.Sprint("ini[session.gc_maxlifetime]=", lifetime.Seconds())).MustBeOK(t)
		host.get(id, query, "ini[session.gc_maxlifetime]=600").MustBeOK(t)
	}
	expiry := time.Now().Add(lifetime)
	for _, server := range cl.servers {
		server.Kill()
	}
	if commits := cl.agents[0].CountBackgroundCommits(); commits != 0 {
		t.Errorf("%d views have not waited for a quorum", commits)
	}
	harness.Eventually(t, waitTimeout, "the former lifetime has ended", func() (bool, string) { return time.Now().After(expiry), "" })
	for _, server := range cl.servers[:2] {
		server.start()
	}
	for id, query := range ids {
		cl.agents[0].callWithRetry("session.exists", "id", id)
		if n := host.get(id).MustBeOK(t).Number("n"); n != 1 {
			t.Errorf("%s: the next page has read %d, want 1", query, n)
		}
	}
}
