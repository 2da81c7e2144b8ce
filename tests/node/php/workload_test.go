package php

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// workload is a set of clients that increment counters in sessions.
type workload struct {
	s        *site
	counters []*counter
	clients  sync.WaitGroup

	mu         sync.Mutex // guards the fields below and those of the counters
	stopped    bool
	acked      int      // acknowledged increments
	superseded int      // writes rejected because the lock had passed to another client
	killed     int      // requests whose worker was killed
	failed     []string // any other failed responses
}

// counter is a visitor whose requests increment a number in the session.
type counter struct {
	*visitor
	counts        []int // acknowledged counter values
	indeterminate int   // unacknowledged increments, which may or may not have been applied
}

// startWorkload starts the given number of clients per session. Each request runs chaos.php with an
// action chosen at random from actions.
func (s *site) startWorkload(sessions, clients int, actions ...string) *workload {
	w := &workload{s: s}
	for range sessions {
		c := &counter{visitor: s.visitor()}
		w.counters = append(w.counters, c)
		for range clients {
			w.clients.Go(func() {
				for stopped := false; !stopped; {
					action := actions[rand.IntN(len(actions))]
					stopped = w.record(c, action, c.get("chaos.php", "do="+action,
						fmt.Sprint("hold_ms=", rand.IntN(8)), "stages="+s.Path("files")))
				}
			})
		}
	}
	return w
}

// record classifies a response and reports whether the workload has been stopped.
func (w *workload) record(c *counter, action string, resp *harness.Response) (stopped bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	acked := false
	switch {
	case !resp.Completed():
		w.killed++
	case strings.Contains(resp.Warning(), "superseded"):
		w.superseded++
		return w.stopped
	case resp.Warning() != "" || resp.Fields["started"] != true || resp.Fields["closed"] != true:
		w.failed = append(w.failed, resp.String())
	default:
		acked = action == "count"
	}
	if acked {
		c.counts = append(c.counts, resp.Number("n"))
		w.acked++
	} else if action == "count" {
		c.indeterminate++
	}
	return w.stopped
}

// awaitIncrements waits until n more increments are acknowledged.
func (w *workload) awaitIncrements(n int) {
	w.s.t.Helper()
	acked := func() int {
		w.mu.Lock()
		defer w.mu.Unlock()
		return w.acked
	}
	before := acked()
	harness.Eventually(w.s.t, harness.Timeout, "more increments are acknowledged", func() (bool, string) {
		now := acked()
		return now >= before+n, fmt.Sprint(now, " increments, started at ", before)
	})
}

// stopAndVerify stops the clients and checks that no acknowledged increment was lost or duplicated.
func (w *workload) stopAndVerify(t *testing.T) {
	t.Helper()
	w.mu.Lock()
	w.stopped = true
	w.mu.Unlock()
	w.clients.Wait()
	indeterminate, stored := 0, 0
	for _, c := range w.counters {
		data, _ := c.get("read.php").MustBeOK(t).Fields["data"].(map[string]any)
		last, _ := data["n"].(float64)
		n, acknowledged := int(last), len(c.counts)
		slices.Sort(c.counts)
		require(t, len(slices.Compact(c.counts)) == acknowledged,
			"two requests returned the same counter value")
		require(t, acknowledged == 0 || slices.Max(c.counts) <= n,
			"stored counter %d is below an acknowledged value", n)
		require(t, n >= acknowledged && n <= acknowledged+c.indeterminate,
			"stored counter = %d after %d acknowledged and %d indeterminate increments", n, acknowledged, c.indeterminate)
		indeterminate += c.indeterminate
		stored += n
	}
	t.Logf("%d increments acknowledged, %d of %d indeterminate ones applied, %d superseded, %d killed",
		w.acked, stored-w.acked, indeterminate, w.superseded, w.killed)
}
