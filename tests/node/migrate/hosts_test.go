package migrate

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// webHost is an agent whose import waits for the first request to its pool.
type webHost struct {
	*harness.Daemon
	pool     *harness.Pool
	importer *harness.Process
}

func startCluster(t *testing.T) *harness.Cluster {
	check.Slow(t)
	harness.SkipAgentRun(t, harness.OwnCluster)
	t.Parallel()
	return harness.StartCluster(t, "")
}

func startWebHost(t *testing.T, cluster *harness.Cluster, source ...string) *webHost {
	return newWebHost(t, cluster.StartAgent(harness.SocketGroupSetting()), source...)
}

// newWebHost starts a pool and an import beside a daemon.
func newWebHost(t *testing.T, d *harness.Daemon, source ...string) *webHost {
	pool := harness.StartPool(t, d.Dir, harness.PoolConfig{Ini: d.SessionIni(), Workers: 1})
	return &webHost{Daemon: d, pool: pool, importer: startImport(t, d, source...)}
}

// startImport runs an import until it waits for the switch.
func startImport(t *testing.T, d *harness.Daemon, source ...string) *harness.Process {
	importer := startCLI(t, d, append([]string{"import"}, source...)...)
	importer.AwaitOutput(t, "Waiting for the first request")
	return importer
}

// sendFirstRequest switches the host with a request that increments a session's counter.
func (h *webHost) sendFirstRequest(t *testing.T, session int) (expectCounter func(want int)) {
	response := make(chan *harness.Response, 1)
	go func() { response <- h.pool.Get(sessionID(session), "count.php") }()
	h.importer.AwaitOutput(t, "PHP has switched")
	return func(want int) {
		t.Helper()
		if n := (<-response).MustBeOK(t).Number("n"); n != want {
			t.Errorf("session %d: counter = %d, want %d", session, n, want)
		}
	}
}

func requireIncompleteCutover(t *testing.T, importer *harness.Process, cause string) {
	t.Helper()
	code, _ := importer.Wait()
	if log := importer.Log(); code != 1 || !strings.Contains(log, cause) || !strings.Contains(log, "A session may be stale") {
		t.Errorf("exit code %d, want 1 with advice and the cause %q:\n%s", code, cause, log)
	}
}

// startRedisWithCounters returns the address of a Redis server, and a function that stores sessions in it.
func startRedisWithCounters(t *testing.T) (address string, setCounter func(session, n int)) {
	source, address := startRedis(t)
	return address, func(session, n int) {
		harness.Must(t, source.Set(t.Context(), "SHOP:"+sessionID(session), fmt.Sprintf("n|i:%d;", n), time.Hour).Err())
	}
}

func TestImport_WaitsForHostWhoseImportIsRestarted(t *testing.T) {
	cluster := startCluster(t)
	address, setCounter := startRedisWithCounters(t)
	setCounter(1, 1)
	first, second := startWebHost(t, cluster, address), startWebHost(t, cluster, address)
	second.importer.Kill()
	expectCounter := first.sendFirstRequest(t, 1)
	second.importer = startImport(t, second.Daemon, address)
	setCounter(1, 7)
	second.sendFirstRequest(t, 2)(1)
	expectCounter(8)
	requireSuccess(t, first.importer, "PHP has switched")
	requireSuccess(t, second.importer, "PHP has switched")
}

func TestImport_DoesNotWaitForOtherNamespace(t *testing.T) {
	cluster := startCluster(t)
	address, setCounter := startRedisWithCounters(t)
	setCounter(1, 1)
	startWebHost(t, cluster, "--prefix", "abandoned", address).importer.Kill()
	host := startWebHost(t, cluster, address)
	host.sendFirstRequest(t, 1)(2)
	requireSuccess(t, host.importer, "PHP has switched")
}

func TestImport_RunsFinalPassAndFailsIfHostIsLate(t *testing.T) {
	cluster := startCluster(t)
	address, setCounter := startRedisWithCounters(t)
	setCounter(1, 1)
	first, late := startWebHost(t, cluster, address), startWebHost(t, cluster, address)
	late.importer.Pause(t) // so that only the first host's final pass can copy the change
	expectCounter := first.sendFirstRequest(t, 1)
	setCounter(1, 7)
	expectCounter(8)
	hostName, err := os.Hostname()
	harness.Must(t, err)
	requireIncompleteCutover(t, first.importer, "still waiting for "+hostName)

	setCounter(2, 4)
	late.importer.Resume()
	late.sendFirstRequest(t, 2)(5)
	requireIncompleteCutover(t, late.importer, "continued without this one")
}

// Only the second host's import has seen session 2, so only its final pass can propagate the logout.
func TestImport_HoldsRequestsUntilEveryFinalPassEnds(t *testing.T) {
	cluster := startCluster(t)
	dir := harness.NewDir(t)
	firstView, secondView := filepath.Join(dir, "first"), filepath.Join(dir, "second")
	writeRows(t, firstView, formatRow(1))
	writeRows(t, secondView, formatRow(1), formatRow(2))
	first, second := startWebHost(t, cluster, "--", "cat", firstView), startWebHost(t, cluster, "--", "cat", secondView)
	expectKept := second.sendFirstRequest(t, 1)
	harness.Eventually(t, harness.Timeout, "the second host has announced its switch", func() (bool, string) {
		lock := first.MustCall("lock.info", "bucket", "coatcheck:import:source", "name", harness.WorkerName(t)+":")
		return len(harness.Field(t, lock, "holders").([]any)) == 1, fmt.Sprint(lock)
	})
	second.importer.Pause(t)
	writeRows(t, secondView, formatRow(1))
	expectLoggedOut := first.sendFirstRequest(t, 2)
	first.importer.AwaitOutput(t, "switched.\n1 sessions")
	const phpRetryIntervals = 500 * time.Millisecond
	time.AfterFunc(phpRetryIntervals, second.importer.Resume)
	expectLoggedOut(1)
	expectKept(2)
	requireSuccess(t, first.importer, "PHP has switched")
	requireSuccess(t, second.importer, "1 removed")
}

func TestImport_KeepsCopyingUntilTheSwitch(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	address, setCounter := startRedisWithCounters(t)
	setCounter(1, 1)
	d := harness.StartDaemon(t, "")
	startImport(t, d, address)
	setCounter(2, 1)
	check.Eventually(t, "the new session is copied", func() bool { return isStored(d, sessionID(2)) })
}
