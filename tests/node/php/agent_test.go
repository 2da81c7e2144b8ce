package php

import (
	"crypto/rand"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const dataSetting = "data = 'DIR/data'\n"

const (
	// longLease outlasts the test's timeouts, so that an expiry cannot stand in for a release.
	longLease  = time.Hour
	shortLease = 3 * time.Second
)

// startAgentSite starts a site on an agent. lease applies to session locks and named locks.
func startAgentSite(t *testing.T, cluster *harness.Cluster, lease time.Duration, settings string) *site {
	t.Helper()
	cfg := leaseConfig(lease, settings)
	cfg.cluster = cluster
	return startSite(t, cfg)
}

// TestAgent shares one cluster among its subtests. Each starts its own agent, and uses another to
// contend for the locks.
func TestAgent(t *testing.T) {
	harness.SkipAgentRun(t, harness.OwnCluster)
	check.Slow(t)
	harness.RequirePHP(t)
	cluster := harness.StartCluster(t, "")
	other := startSite(t, siteConfig{cluster: cluster})
	for name, test := range map[string]func(t *testing.T, cluster *harness.Cluster, other *site){
		"CrashRelease":             checkCrashReleaseThroughAgent,
		"RestartKeepsLocks":        checkAgentRestart,
		"RestartKeepsCrashRelease": checkCrashReleaseAfterAgentRestart,
		"LocksOfLostAgentExpire":   checkLocksOfLostAgentExpire,
		"ReadAndCloseWaits":        checkReadAndCloseThroughAgent,
		"Redis":                    checkRedisThroughAgent,
	} {
		t.Run(name, func(t *testing.T) { test(t, cluster, other) })
	}
	t.Run("FailsFastWithoutQuorum", func(t *testing.T) { checkFastFailure(t, cluster) })
}

func TestAgent_ServesBothHandlers(t *testing.T) {
	harness.SkipAgentRun(t, harness.OwnCluster)
	check.Slow(t)
	harness.RequirePHP(t)
	cfg := disableFunctions("debug_backtrace", "getmypid")
	cfg.cluster = harness.StartCluster(t, "")
	t.Run("WithoutOptionalFunctions", func(t *testing.T) { forEachHandler(t, cfg, checkSessionLifecycle) })
	for name, test := range map[string]func(*testing.T, scriptedSite){
		"LockTimeoutIsLogged":        checkLockTimeoutIsLogged,
		"LogoutAtShutdown":           checkLogoutAtShutdown,
		"FinalWriteAboveMemoryLimit": checkFinalWriteAboveMemoryLimit,
	} {
		t.Run(name, func(t *testing.T) { forEachHandler(t, siteConfig{cluster: cfg.cluster}, test) })
	}
}

// copyPackages copies the Composer packages to where the pool's user can read them, and returns the
// value for a script's packages parameter.
func (s *site) copyPackages() string {
	packages := s.Path("packages/" + rand.Text())
	harness.CopyPackages(s.t, packages)
	return packages
}

// heldLocks is a session lock and a named lock, each held by a paused request.
type heldLocks struct {
	name           string // of the lock, and the ID of the session
	session, named *holder
}

func (s *site) holdLocks() heldLocks {
	v := s.visitor()
	return heldLocks{
		name:    v.id,
		session: v.hold("count.php"),
		named:   v.hold("hold_lock.php", "name="+v.id, "packages="+s.copyPackages()),
	}
}

func (h heldLocks) kill() {
	h.session.kill(syscall.SIGKILL)
	h.named.kill(syscall.SIGKILL)
}

// requireBusy asserts that a client of s can acquire neither lock.
func (h heldLocks) requireBusy(t *testing.T, s *site) {
	t.Helper()
	h.requireNamedBusy(t, s, 0)
	(&visitor{s, h.name}).get("untouched.php", "ini[coatcheck.lock_wait]=0.05", "ini[coatcheck.lock_failure]=fail").
		MustWarn(t, "waiting for session")
}

func (h heldLocks) requireNamedBusy(t *testing.T, s *site, wait time.Duration) {
	t.Helper()
	_, err := s.Call("lock.acquire", "name", h.name, "token", "contender", "wait_ms", wait.Milliseconds())
	harness.RequireError(t, "lock.acquire", err, client.Busy, "wait_timeout")
}

// acquire waits for both locks through s, and returns the session's counter after an increment.
func (h heldLocks) acquire(t *testing.T, s *site) int {
	t.Helper()
	_, err := s.Call("lock.acquire", "name", h.name, "token", "contender", "wait_ms", 20_000)
	harness.Must(t, err)
	return (&visitor{s, h.name}).get("count.php", "ini[coatcheck.lock_wait]=20").MustBeOK(t).Number("n")
}

func checkCrashReleaseThroughAgent(t *testing.T, cluster *harness.Cluster, other *site) {
	held := startAgentSite(t, cluster, longLease, "").holdLocks()
	held.requireBusy(t, other)
	held.kill()
	require(t, held.acquire(t, other) == 1, "the killed request's write was stored")
}

func checkAgentRestart(t *testing.T, cluster *harness.Cluster, other *site) {
	checkRestartKeepsLiveHolders(t, startAgentSite(t, cluster, restartLease, ""), other, restartLease)
}

// Only the restarted agent can tell that the holders have exited, but the contender uses another.
func checkCrashReleaseAfterAgentRestart(t *testing.T, cluster *harness.Cluster, other *site) {
	for _, settings := range []string{"", dataSetting} {
		checkRestartReleasesEndedHolders(t, startAgentSite(t, cluster, longLease, settings), other)
	}
}

// An agent that has lost its liveness file does not know the earlier holders. They lose their locks
// when the leases expire, and find out.
func checkLocksOfLostAgentExpire(t *testing.T, cluster *harness.Cluster, other *site) {
	s := startAgentSite(t, cluster, shortLease, "")
	held := s.holdLocks()
	s.Kill()
	harness.Must(t, os.Remove(s.Socket()+".liveness-default"))
	s.Start()
	require(t, held.acquire(t, other) == 1, "the paused request's write was stored")
	successor := &visitor{other, held.name}
	successor.get("count.php").MustBeOK(t)
	held.session.finish().MustWarn(t, "session")
	require(t, successor.readSession(t) == `{"n":2}`, "a stale write was stored: %s", successor.readSession(t))
	response := held.named.finish().MustBeOK(t)
	require(t, response.Fields["result"] == `Coatcheck\LockLostException`, "want a lost lock, got %s", response)
}

const respSetting = "resp = 'unix:DIR/resp'\n"

func checkRedisThroughAgent(t *testing.T, cluster *harness.Cluster, _ *site) {
	first := cluster.StartAgent(respSetting).Redis()
	second := cluster.StartAgent(respSetting).Redis()
	for _, step := range []struct {
		conn          *harness.Redis
		command, want string
	}{
		{first, "SET lock a NX PX 600000", "+OK"},
		{second, "SETNX lock b", ":0"},
		{first, "INCR n", ":1"},
		{second, "INCRBY n 2", ":3"},
		{first, "HSET hash a 1 b 2", ":2"},
		{second, "HLEN hash", ":2"},
		{second, "EXISTS lock n hash missing", ":3"},
		{first, "DBSIZE", ":3"},
		{second, "DEL lock n", ":2"},
		{first, "FLUSHDB", "+OK"},
		{second, "DBSIZE", ":0"},
	} {
		got := step.conn.DoString(strings.Fields(step.command)...)
		require(t, got == step.want, "%s = %s, want %s", step.command, got, step.want)
	}
}

func checkFastFailure(t *testing.T, cluster *harness.Cluster) {
	s := startSite(t, siteConfig{cluster: cluster, daemon: respSetting})
	packages := s.copyPackages()
	cluster.BreakQuorum(s.Daemon)
	const reason = "lost its quorum"
	requirePHPError := func(script string, query ...string) func() {
		return func() {
			response := s.pool.Get(rand.Text(), script, query...)
			require(t, strings.Contains(response.Body, reason), "want an error that says %q, got %s", reason, response)
		}
	}
	requireAdminResponse := func(path string, wantStatus int) func() {
		return func() {
			status, body := s.TryAdminGet(path)
			require(t, status == wantStatus && strings.Contains(body, reason), "%s = %d %s", path, status, body)
		}
	}
	redis := s.Redis()
	for name, request := range map[string]func(){
		"extension":        requirePHPError("count.php"),
		"strict mode":      requirePHPError("count.php", "ini[session.use_strict_mode]=1"),
		"Composer handler": requirePHPError("steps.php", "do=", "packages="+packages),
		"named lock":       requirePHPError("hold_lock.php", "name=report", "packages="+packages),
		"status page":      requireAdminResponse("/", 200),
		"status":           requireAdminResponse("/v1/status", 200),
		"session list":     requireAdminResponse("/v1/sessions", 503),
		"Redis": func() {
			reply := redis.DoString("GET", "key")
			require(t, strings.HasPrefix(reply, "-"), "GET = %s, want an error", reply)
		},
	} {
		harness.RequireFasterThan(t, name+" without a quorum", 100*time.Millisecond, request)
	}
}

// A reader waits for the holder on another agent, whether that changes the session or not.
func checkReadAndCloseThroughAgent(t *testing.T, cluster *harness.Cluster, other *site) {
	s := startAgentSite(t, cluster, longLease, "")
	reader := s.visitor()
	writer := &visitor{s: other, id: reader.id}
	for _, script := range []string{"count.php", "untouched.php"} {
		h := writer.hold(script)
		read := reader.getAsync("read.php")
		s.awaitStatus("waiters", 1)
		h.finish().MustBeOK(t)
		data := (<-read).MustBeOK(t).Fields["data"]
		require(t, fmt.Sprint(data) == "map[n:1]", "read %v after %s", data, script)
	}
}
