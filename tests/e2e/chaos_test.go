package e2e

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/harness"
)

const (
	chaosWorkers = 20
	chaosLease   = 500 * time.Millisecond
	chaosMaxHold = time.Second
)

// strikes lists what happens to a worker: it is killed, or stopped for a while.
var strikes = []struct {
	stage string        // of its script; "": any
	stop  time.Duration // 0: it is killed
}{
	{"", 0},
	{"asking", 0},
	{"inside", 0},
	{"storing", 0},
	{"", 25 * time.Millisecond},
	{"inside", chaosLease + 50*time.Millisecond}, // the daemon renews the lease
	{"inside", chaosMaxHold + 300*time.Millisecond},
}

// TestChaosOfPHPProcesses kills, stops and continues workers of php-fpm while clients count in 50
// sessions. No acknowledged count may be lost, and none may be counted twice. A process that was
// stopped until another client got its lock may not store its session. In the end the daemon must
// be as small as before and hold no lock.
//
// CHAOS_ROUNDS is the number of strikes; the default is 150.
func TestChaosOfPHPProcesses(t *testing.T) {
	rounds := 150
	if given := os.Getenv("CHAOS_ROUNDS"); given != "" {
		var err error
		rounds, err = strconv.Atoi(given)
		harness.Must(t, err)
	}
	h := open(t, plan{
		workers: chaosWorkers,
		ini: []string{
			fmt.Sprint("coatcheck.lock_lease=", chaosLease.Seconds()),
			"coatcheck.lock_failure=fail", "max_execution_time=0",
		},
		daemon: "lock.max_hold = '" + chaosMaxHold.String() + "'\n",
		env:    []string{"GOGC=50"}, // little garbage, which would look like growth
	})
	c := &chaos{h: h, stopped: make(chan struct{}, chaosWorkers/4), blows: make(map[string]int)}
	load := h.invite(50, 3, "count", "count", "count", "count", "count", "count", "count", "count",
		"abort", "exit")
	load.awaitCounted(500) // every worker has its connection afterwards
	before := h.TryMetrics()
	for range rounds {
		x := strikes[rand.IntN(len(strikes))]
		c.strike(x.stage, x.stop)
		load.awaitCounted(1 + rand.IntN(5))
	}
	harness.Eventually(t, harness.Patience, "a late write is refused", func() (bool, string) {
		load.mu.Lock()
		defer load.mu.Unlock()
		if load.refused == 0 {
			c.strike("inside", 2*chaosMaxHold)
		}
		return load.refused > 0, fmt.Sprint(c.blows)
	})
	for range cap(c.stopped) {
		c.stopped <- struct{}{} // until no worker is stopped
	}
	load.leave(t)
	t.Logf("%v", c.blows)
	check(t, len(load.failed) == 0,
		"%d answers that are neither a success, a refusal nor a kill: %v", len(load.failed),
		load.failed)
	check(t, load.unanswered > 0 && load.unanswered <= c.kills,
		"%d requests without an answer, %d kills", load.unanswered, c.kills)
	h.await("locks", 0)
	h.await("waiters", 0)
	after := h.TryMetrics()
	// There are usually fewer afterwards, because a killed worker may not have connected again.
	for name, more := range map[string]float64{
		"process_open_fds": 2, "go_goroutines": 4, "go_memstats_heap_inuse_bytes": 8 << 20,
	} {
		check(t, before[name] > 0 && after[name] <= before[name]+more, "%s: %v before, %v after",
			name, before[name], after[name])
	}
}

type chaos struct {
	h       *site
	kills   int
	stopped chan struct{}  // has an element for each stopped worker
	blows   map[string]int // by kind and stage
}

// strike kills a worker, or stops it for a while. It prefers one at this stage of its script. At
// most a quarter of the workers are stopped at the same time.
func (c *chaos) strike(stage string, stop time.Duration) {
	if stop > 0 {
		select {
		case c.stopped <- struct{}{}:
		default:
			return
		}
	}
	pids := c.h.pool.Children(c.h.t)
	check(c.h.t, len(pids) > 0, "php-fpm has no workers")
	pid, at := 0, ""
	for _, i := range rand.Perm(len(pids)) {
		is, _ := os.ReadFile(c.h.Path(fmt.Sprint("files/", pids[i]))) // missing: a new worker
		if pid, at = pids[i], string(is); stage == "" || at == stage {
			break
		}
	}
	if stop == 0 {
		if syscall.Kill(pid, syscall.SIGKILL) == nil {
			c.kills++
			c.blows["kill "+at]++
		}
		return
	}
	syscall.Kill(pid, syscall.SIGSTOP)
	c.blows[fmt.Sprint("stop ", at, " ", stop)]++
	time.AfterFunc(stop, func() {
		syscall.Kill(pid, syscall.SIGCONT) // it may have been killed
		<-c.stopped
	})
}
