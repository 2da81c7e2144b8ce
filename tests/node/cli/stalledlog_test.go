package cli

import (
	"io"
	"os"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// stallLog makes the daemon log to a full pipe from its next start on, and returns that pipe.
func stallLog(t *testing.T, d *harness.Daemon) *os.File {
	t.Helper()
	path := d.Path("log.fifo")
	harness.Must(t, unix.Mkfifo(path, 0o600))
	fd, err := unix.Open(path, unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	harness.Must(t, err)
	pipe := os.NewFile(uintptr(fd), path)
	t.Cleanup(func() { pipe.Close() })
	capacity, err := unix.FcntlInt(uintptr(fd), unix.F_SETPIPE_SZ, os.Getpagesize())
	harness.Must(t, err)
	_, err = pipe.WriteString(strings.Repeat(" ", capacity))
	harness.Must(t, err)
	d.Wrapper = []string{"sh", "-c", `exec "$@" 2>"$0"`, path}
	return pipe
}

func TestStalledLog_DoesNotBlockServer(t *testing.T) {
	harness.SkipAgentRun(t, harness.OwnCluster)
	check.Slow(t)
	t.Parallel()
	cluster := harness.StartCluster(t, "")
	stalled := cluster.Servers[0]
	stallLog(t, stalled)
	stalled.Restart()
	other := &shell{Daemon: cluster.Servers[1], t: t}
	if r := other.run("cluster", "safe-to-stop", "--wait", waitTimeout.String()); r.code != 0 {
		t.Fatalf("safe-to-stop: %s", r)
	}
	other.Stop()
	for i := range 50 {
		stalled.MustCall("kv.set", "key", strings.Repeat("k", i+1), "value", "v")
		cluster.Servers[2].MustCall("lock.acquire", "name", strings.Repeat("l", i+1), "token", "t")
	}
}

func TestStalledLog_ReportsDroppedRecords(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	d := harness.NewDaemon(t, "")
	pipe := stallLog(t, d)
	d.Start()
	eventually(t, "records are dropped", func() (bool, string) {
		for range 100 {
			d.Signal(syscall.SIGHUP) // its message is not rate-limited
			d.MustCall("server.ping")
		}
		return d.Metric("coatcheck_log_records_dropped_total") > 0, "none"
	})
	var log harness.Buffer
	go io.Copy(&log, pipe)
	d.Stop()
	eventually(t, "the loss and the shutdown are logged", func() (bool, string) {
		_, afterLoss, _ := strings.Cut(log.String(), "dropped log records")
		return strings.Contains(afterLoss, "shutting down"), log.String()
	})
}

// A supervisor restarts the daemon only after it has exited.
func TestStalledLog_DoesNotPreventExit(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	d := harness.NewDaemon(t, "")
	stallLog(t, d)
	d.Start()
	if code, _ := d.Stop(); code != 0 {
		t.Errorf("after SIGTERM, the daemon exited with code %d, want 0", code)
	}
	d.Env = append(d.Env, "COATCHECK_DATA=/dev/null/data")
	d.Launch()
	if code, _ := d.Wait(); code != 1 {
		t.Errorf("after a failure, the daemon exited with code %d, want 1", code)
	}
}
