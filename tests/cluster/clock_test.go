package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// The clocks are skewed by -0.6 s, 0 and +0.6 s. Every node must lead and serve, and no lease may
// expire early when leadership moves between them.
func TestClockSkew_DoesNotShortenLeases(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	cl := startCluster(t, config{program: buildWithClockOffset(t), beforeStart: func(n *node) {
		n.Env = []string{fmt.Sprint("CLOCK_OFFSET_MS=", 600*(n.index-1))}
	}})
	w := cl.startWorkload(withMaxStall(failoverTimeout+lease, "all nodes", cl.newSessions(16, cl.nodes...))...)
	for _, n := range shortOrLong(cl.nodes[1:2], cl.nodes) { // only node 1 has an accurate clock
		w.runFault(fmt.Sprint(n, " is killed"), func() {
			cl.nodesExcept(n)[0].checkLeasesSurvive(n.Kill)
			n.start()
			cl.awaitBalanced(recoveryTimeout, cl.nodes...)
		})
	}
	cl.nodes[2].checkLeasesSurvive(func() { // no leader survives to carry the group's time forward
		for _, n := range cl.nodes {
			n.Kill()
		}
		cl.nodes[1].start()
		cl.nodes[2].start()
	})
	cl.nodes[0].start()
	cl.awaitBalanced(recoveryTimeout, cl.nodes...)
	w.verify()
}

// checkLeasesSurvive acquires locks in most groups and injects a fault. A second client must
// eventually acquire each lock, but not before its lease expires.
func (n *node) checkLeasesSurvive(inject func()) {
	const (
		leaseTTL  = 4 * time.Second // longer than an election
		tolerance = 100 * ms        // group time slews toward the leader's clock at 1 ms per second
	)
	t := n.cluster.t
	requestedAt := make(map[string]time.Time)
	for range numGroups {
		name := randomHex()
		requestedAt[name] = time.Now()
		n.callWithRetry("lock.acquire", "name", name, "token", "first", "lease_ms", leaseTTL.Milliseconds())
	}
	inject()
	var lifetimes []time.Duration
	harness.Eventually(t, recoveryTimeout, "all leases expire", func() (bool, string) {
		for name, since := range requestedAt {
			if _, err := n.Call("lock.acquire", "name", name, "token", "second"); err == nil {
				lifetimes = append(lifetimes, time.Since(since).Round(ms))
				delete(requestedAt, name)
			}
		}
		return len(requestedAt) == 0, fmt.Sprint(len(requestedAt), " locks are held")
	})
	t.Logf("leases of %v lasted %v to %v", leaseTTL, slices.Min(lifetimes), slices.Max(lifetimes))
	if slices.Min(lifetimes) < leaseTTL-tolerance {
		t.Error("a lease expired early, violating mutual exclusion")
	}
}

// buildWithClockOffset builds a daemon that adds CLOCK_OFFSET_MS to the host's clocks. Linux has
// no namespace for the wall clock, and libfaketime does not work with Go.
func buildWithClockOffset(t *testing.T) (program string) {
	t.Helper()
	const clockExpr = "Uptime: platform.UptimeMillis(), Wall: time.Now().UnixMilli()"
	file, dir := filepath.Join(harness.Root, "sidecar/internal/clock/clock.go"), harness.NewDir(t)
	source, err := os.ReadFile(file)
	if err != nil || strings.Count(string(source), clockExpr) != 1 {
		t.Fatalf("%s no longer contains %q; update this test", file, clockExpr)
	}
	patched := strings.NewReplacer(clockExpr, strings.ReplaceAll(clockExpr, ": ", ": int64(testOffset) + "),
		"import (", `import (testos "os"; teststrconv "strconv"`).Replace(string(source)) +
		`var testOffset, _ = teststrconv.Atoi(testos.Getenv("CLOCK_OFFSET_MS"))`
	overlay := fmt.Sprintf(`{"Replace": {%q: %q}}`, file, dir+"/clock.go")
	harness.Must(t, os.WriteFile(dir+"/clock.go", []byte(patched), 0o600))
	harness.Must(t, os.WriteFile(dir+"/overlay.json", []byte(overlay), 0o600))
	program = dir + "/coatcheck"
	build := exec.Command("go", "build", "-trimpath", "-ldflags=-s", "-overlay", dir+"/overlay.json",
		"-o", program, "../../sidecar/cmd/coatcheck")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build daemon with clock offset: %v\n%s", err, out)
	}
	return program
}
