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

	"github.com/coatcheck/coatcheck/tests/harness"
)

// TestClocksDiffer: one clock is 0.6 s behind, and one is 0.6 s ahead. All hosts lead and serve.
// When the lead moves to a host with another time, no lease ends early.
func TestClocksDiffer(t *testing.T) {
	t.Parallel()
	g := form(t, plan{program: buildWithClockOffset(t), before: func(h *host) {
		h.Env = []string{fmt.Sprint("CLOCK_OFFSET_MS=", 600*(h.index-1))}
	}})
	c := g.invite(within(takeover+lease, "all hosts", g.sessions(16, g.hosts...))...)
	for _, h := range either(g.hosts[1:2], g.hosts) { // host 1 has the only right clock
		c.endure(fmt.Sprint(h, " is killed"), func() {
			g.but(h)[0].mustKeepLeases(h.Kill)
			h.start()
			g.awaitPlaces(healing, g.hosts...)
		})
	}
	g.hosts[2].mustKeepLeases(func() { // no leader is left that could tell the time
		for _, h := range g.hosts {
			h.Kill()
		}
		g.hosts[1].start()
		g.hosts[2].start()
	})
	g.hosts[0].start()
	g.awaitPlaces(healing, g.hosts...)
	c.judge()
}

// mustKeepLeases takes locks in most groups and lets something happen. A second client must get
// each lock, but not before the end of its lease.
func (h *host) mustKeepLeases(strike func()) {
	const (
		long      = 4 * time.Second // longer than an election
		tolerance = 100 * ms        // a group's time approaches its leader's clock by 1 ms a second
	)
	t, asked := h.team.t, make(map[string]time.Time)
	for range groups {
		name := randomHex()
		asked[name] = time.Now()
		h.insist("lock.acquire", "name", name, "token", "first", "lease_ms", long.Milliseconds())
	}
	strike()
	var lasted []time.Duration
	harness.Eventually(t, healing, "all leases end", func() (bool, string) {
		for name, since := range asked {
			if _, err := h.Call("lock.acquire", "name", name, "token", "second"); err == nil {
				lasted = append(lasted, time.Since(since).Round(ms))
				delete(asked, name)
			}
		}
		return len(asked) == 0, fmt.Sprint(len(asked), " locks are held")
	})
	t.Logf("leases of %v lasted %v to %v", long, slices.Min(lasted), slices.Max(lasted))
	if slices.Min(lasted) < long-tolerance {
		t.Error("a lease ended early, so a lock had two holders")
	}
}

// buildWithClockOffset builds a daemon that adds CLOCK_OFFSET_MS to its clock. Linux has no
// namespace for the wall clock, and libfaketime does not work with Go.
func buildWithClockOffset(t *testing.T) (program string) {
	t.Helper()
	const reading = "wall: now.UnixMilli()"
	file, dir := filepath.Join(harness.Root, "sidecar/internal/clock/clock.go"), harness.NewDir(t)
	source, err := os.ReadFile(file)
	if err != nil || strings.Count(string(source), reading) != 1 {
		t.Fatalf("%s does not read the clock by %q any more: adapt this test", file, reading)
	}
	changed := strings.NewReplacer(reading, reading+" + int64(testOffset)",
		"import (", `import (testos "os"; teststrconv "strconv"`).Replace(string(source)) +
		`var testOffset, _ = teststrconv.Atoi(testos.Getenv("CLOCK_OFFSET_MS"))`
	overlay := fmt.Sprintf(`{"Replace": {%q: %q}}`, file, dir+"/clock.go")
	harness.Must(t, os.WriteFile(dir+"/clock.go", []byte(changed), 0o600))
	harness.Must(t, os.WriteFile(dir+"/overlay.json", []byte(overlay), 0o600))
	program = dir + "/coatcheck"
	build := exec.Command("go", "build", "-trimpath", "-overlay", dir+"/overlay.json",
		"-o", program, "../../sidecar/cmd/coatcheck")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build a daemon with another clock: %v\n%s", err, out)
	}
	return program
}
