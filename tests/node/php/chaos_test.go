package php

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const (
	chaosWorkers = 20
	chaosLease   = 500 * time.Millisecond
	chaosMaxHold = time.Second
)

// faults lists the ways in which a worker is killed or paused.
var faults = []struct {
	stage string        // stage of chaos.php to target; empty means any
	pause time.Duration // zero kills the worker
}{
	{"", 0},
	{"acquiring", 0},
	{"locked", 0},
	{"committing", 0},
	{"", 25 * time.Millisecond},
	{"locked", chaosLease + 50*time.Millisecond}, // the daemon renews the lease
	{"locked", chaosMaxHold + 300*time.Millisecond},
}

// Workers are killed and paused while clients increment counters in 50 sessions. No acknowledged
// increment may be lost or duplicated, and a worker that lost its lock while paused must be fenced
// off. Afterwards the daemon must have leaked no locks, descriptors, goroutines or memory.
//
// CHAOS_ROUNDS sets the number of faults (default 150).
func TestChaos_KilledAndPausedWorkers(t *testing.T) {
	check.Slow(t)
	rounds := 150
	if value := os.Getenv("CHAOS_ROUNDS"); value != "" {
		var err error
		rounds, err = strconv.Atoi(value)
		harness.Must(t, err)
	}
	s := startSite(t, siteConfig{
		workers: chaosWorkers,
		ini: []string{
			fmt.Sprint("coatcheck.lock_lease=", chaosLease.Seconds()),
			"coatcheck.lock_failure=fail", "max_execution_time=0",
		},
		daemon: "lock.max_hold = '" + chaosMaxHold.String() + "'\n",
		env:    []string{"GOGC=50"}, // keeps uncollected garbage from looking like a leak
	})
	c := &chaos{s: s, paused: make(chan struct{}, chaosWorkers/4), injected: make(map[string]int)}
	load := s.startWorkload(50, 3, "count", "count", "count", "count", "count", "count", "count", "count",
		"abort", "exit")
	load.awaitIncrements(500) // warm up, so that every worker is connected
	before := s.TryMetrics()
	for range rounds {
		fault := faults[rand.IntN(len(faults))]
		c.injectFault(fault.stage, fault.pause)
		load.awaitIncrements(1 + rand.IntN(5))
	}
	harness.Eventually(t, harness.Timeout, "a stale write is rejected", func() (bool, string) {
		load.mu.Lock()
		defer load.mu.Unlock()
		if load.superseded == 0 {
			c.injectFault("locked", 2*chaosMaxHold)
		}
		return load.superseded > 0, fmt.Sprint(c.injected)
	})
	for range cap(c.paused) {
		c.paused <- struct{}{} // blocks until every worker has resumed
	}
	load.stopAndVerify(t)
	t.Logf("%v", c.injected)
	require(t, len(load.failed) == 0,
		"%d unexpected failures: %v", len(load.failed),
		load.failed)
	require(t, load.killed > 0 && load.killed <= c.kills,
		"%d requests got no response after %d kills", load.killed, c.kills)
	s.awaitStatus("locks", 0)
	s.awaitStatus("waiters", 0)
	after := s.TryMetrics()
	// The values usually drop, because replacement workers may not have connected yet.
	for name, slack := range map[string]float64{
		"process_open_fds": 2, "go_goroutines": 4, "go_memstats_heap_inuse_bytes": 8 << 20,
	} {
		require(t, before[name] > 0 && after[name] <= before[name]+slack, "%s: %v before, %v after",
			name, before[name], after[name])
	}
}

type chaos struct {
	s        *site
	kills    int
	paused   chan struct{}  // semaphore with one element per paused worker
	injected map[string]int // fault counts by kind and stage
}

// injectFault kills or pauses a worker, preferring one at the given stage. At most a quarter of the
// workers are paused at a time.
func (c *chaos) injectFault(stage string, pause time.Duration) {
	if pause > 0 {
		select {
		case c.paused <- struct{}{}:
		default:
			return
		}
	}
	pids := c.s.pool.Children(c.s.t)
	require(c.s.t, len(pids) > 0, "php-fpm has no workers")
	pid, workerStage := 0, ""
	for _, i := range rand.Perm(len(pids)) {
		pid = pids[i]
		content, _ := os.ReadFile(c.s.Path(fmt.Sprint("files/", pid))) // a new worker has no file
		workerStage = string(content)
		if stage == "" || workerStage == stage {
			break
		}
	}
	if pause == 0 {
		c.stopAtSystemCall(pid)
		if syscall.Kill(pid, syscall.SIGKILL) == nil {
			c.kills++
			c.injected["kill "+workerStage]++
		}
		return
	}
	syscall.Kill(pid, syscall.SIGSTOP)
	c.injected[fmt.Sprint("pause ", workerStage, " ", pause)]++
	time.AfterFunc(pause, func() {
		syscall.Kill(pid, syscall.SIGCONT) // it may have been killed
		<-c.paused
	})
}

// stopAtSystemCall stops a worker in a system call, unless it has exited. Between two calls, it may
// hold the spinlock of php-fpm's scoreboard. Killing it then hangs the pool with any session handler,
// including files: https://github.com/php/php-src/issues/16432.
func (c *chaos) stopAtSystemCall(pid int) {
	harness.Eventually(c.s.t, harness.Timeout, "the worker has stopped in a system call", func() (bool, string) {
		syscall.Kill(pid, syscall.SIGSTOP) // it may have exited
		content, err := os.ReadFile(fmt.Sprintf("/proc/%d/syscall", pid))
		if errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ESRCH) {
			return true, ""
		}
		harness.Must(c.s.t, err)
		state := string(content)
		if isInUserSpace := strings.HasPrefix(state, "-1 "); isInUserSpace {
			syscall.Kill(pid, syscall.SIGCONT)
			return false, state
		}
		return !strings.HasPrefix(state, "running"), state
	})
}
