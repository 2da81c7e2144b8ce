package cluster

import (
	"context"
	"net/http"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// hangDiskRepeatedly holds up the server's fsyncs for 5 s at a time, with gaps in between.
func (n *node) hangDiskRepeatedly(gap time.Duration) (stop func()) {
	ctx, cancel := context.WithCancel(n.cluster.t.Context())
	var striker sync.WaitGroup
	striker.Go(func() {
		for ctx.Err() == nil {
			stallDiskFor(n, 5*time.Second)
			select {
			case <-ctx.Done():
			case <-time.After(gap):
			}
		}
	})
	return func() {
		cancel()
		striker.Wait()
	}
}

func (n *node) checkNotSafeToStop(wait time.Duration) {
	n.cluster.t.Helper()
	cmd := exec.Command(harness.Binary, "cluster", "safe-to-stop", "--wait", wait.String(), "--socket", n.Socket())
	if output, err := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != 3 {
		n.cluster.t.Errorf("safe-to-stop --wait %v on %s: %v: %s, want exit code 3", wait, n, err, output)
	}
}

func TestSafeToStop_WaitsForAServerWhoseDiskHangs(t *testing.T) {
	check.Slow(t)
	check.RequireRoot(t, "attach to the servers")
	check.RequireProgram(t, "strace")
	cl := startCluster(t, config{agents: 1, php: true, probation: 8 * time.Second})
	w := cl.startSite(failoverTimeout)
	healthy, hanging := cl.servers[0], cl.servers[1]
	healthy.awaitSafeToStop()

	stop := hanging.hangDiskRepeatedly(5 * time.Second)
	defer stop()
	// The first check starts with the first hang, and ends in the second gap.
	for _, wait := range []time.Duration{17 * time.Second, 0, time.Second} {
		healthy.checkNotSafeToStop(wait)
	}
	healthy.checkProbe("/safe-to-stop", http.StatusServiceUnavailable)
	hanging.awaitSafeToStop()
	stop()

	healthy.awaitSafeToStop()
	w.runWithoutFailures("an approved restart", healthy.restart)
	w.verify()
}
