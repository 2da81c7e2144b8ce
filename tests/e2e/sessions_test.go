package e2e

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/harness"
)

// TestNoUpdateIsLost: all requests wait for one session at the same time. They are served in their
// order. With default settings, the length of the queue costs no update.
func TestNoUpdateIsLost(t *testing.T) {
	for _, x := range []struct {
		requests, workers int
		holds             string
	}{{20, 24, "hold_ms=50"}, {200, 8, ""}, {101, 101, ""}} {
		t.Run(fmt.Sprintf("%d requests, %d workers", x.requests, x.workers), func(t *testing.T) {
			h := open(t, plan{workers: x.workers})
			v := h.visitor()
			first := v.hold("count.php")
			var queue []<-chan *harness.Page
			for i := range x.requests - 1 {
				queue = append(queue, v.begin("count.php", x.holds))
				if i < x.workers-1 {
					h.await("waiters", int64(i+1))
				}
			}
			check(t, first.end().MustBeOK(t).Number("n") == 1, "the first request did not count first")
			var numbers []int
			for _, answer := range queue {
				numbers = append(numbers, (<-answer).MustBeOK(t).Number("n"))
			}
			if x.requests > x.workers { // php-fpm keeps no order
				slices.Sort(numbers)
			}
			for i, n := range numbers {
				check(t, n == i+2, "the requests were not served once, in their order: %v", numbers)
			}
			h.await("locks", 0)
		})
	}
}

func TestRequestsOnOtherSessionsKeepTheirLatency(t *testing.T) {
	h := open(t, plan{workers: 24})
	other, busy := h.visitor(), h.visitor()
	measure := func() time.Duration {
		var took []time.Duration
		for range 40 {
			took = append(took, other.get("count.php").MustBeOK(t).Took)
		}
		return median(took)
	}
	measure() // every worker's first request connects to the daemon
	alone := measure()
	first := busy.hold("count.php")
	for range 19 {
		busy.begin("count.php")
	}
	h.await("waiters", 19)
	beside := measure()
	first.end().MustBeOK(t)
	h.await("waiters", 0)
	t.Logf("median alone %s, beside 19 waiters of another session %s", alone, beside)
	check(t, beside < 3*alone+5*time.Millisecond,
		"a request takes %s beside a busy session and %s alone", beside, alone)
}

func median(of []time.Duration) time.Duration {
	slices.Sort(of)
	return of[len(of)/2]
}

// TestThirtyMergedRequestsWaitForNobodyAndLoseNothing: one after another, the requests would take
// nine seconds.
func TestThirtyMergedRequestsWaitForNobodyAndLoseNothing(t *testing.T) {
	const requests, hold = 30, 300 * time.Millisecond
	h := open(t, plan{workers: 8})
	v := h.visitor()
	v.get("count.php").MustBeOK(t)
	began := time.Now()
	merge := "ini[coatcheck.session_locking]=merge&ini[coatcheck.merge_keys]=own.*"
	for _, a := range v.together(requests, requests, "own_key.php", "hold_ms=300", merge) {
		a.MustBeOK(t)
	}
	took := time.Since(began)
	t.Logf("%d requests of %v ended after %v", requests, hold, took)
	check(t, took < requests*hold, "the requests took %v: they waited for each other", took)
	session, _ := v.get("read.php").MustBeOK(t).Facts["data"].(map[string]any)
	own, _ := session["own"].(map[string]any)
	check(t, session["n"] == 1.0 && len(own) == requests, "%d of %d keys are kept", len(own), requests)
	h.await("locks", 0)
}

func TestARequestThatAnswersEarlyKeepsItsSessionUntilItsEnd(t *testing.T) {
	t.Parallel()
	h := open(t, plan{})
	v, until := h.visitor(), h.Path("files/until")
	v.get("finish_early.php", "until="+until).MustBeOK(t)
	next := v.begin("count.php")
	h.await("waiters", 1)
	harness.Must(t, os.WriteFile(until, nil, 0o644))
	check(t, (<-next).MustBeOK(t).Number("n") == 2,
		"the next request did not see the early one's count")
	check(t, v.stored(t) == `{"late":true,"n":2}`, "the session is %s", v.stored(t))
}

func TestASessionOfSixteenMebibytes(t *testing.T) {
	t.Parallel()
	h := open(t, plan{
		ini:    []string{"coatcheck.timeout_ms=60000"},
		daemon: "limits.max_frame = '17MiB'\n",
	})
	v := h.visitor()
	for n := range 2 { // the second request checks what the first one stored
		a := v.get("cluster_count.php", fmt.Sprint("size=", 16<<20)).MustBeOK(t)
		check(t, a.Number("n") == n+1 && a.Facts["whole"] == true, "visit %d: %s", n+1, a)
	}
}

func TestAThousandRoundsLeakNoDescriptorAndNoLock(t *testing.T) {
	t.Parallel()
	h := open(t, plan{
		workers: 1, pool: []string{"process.dumpable=yes"},
		ini: []string{"max_execution_time=120"},
	})
	v := h.visitor()
	descriptors := func() int {
		list, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", h.pool.Children(t)[0]))
		harness.Must(t, err)
		return len(list)
	}
	v.get("rounds.php", "rounds=10").MustBeOK(t)
	before := descriptors()
	a := v.get("rounds.php", "rounds=1000").MustBeOK(t)
	check(t, a.Number("rounds") == 1000 && a.Number("n") == 1000, "the rounds: %s", a)
	// The number may differ by one, because the connection of this request is just closing.
	check(t, descriptors() <= before+1, "%d descriptors before, %d after", before, descriptors())
	h.await("locks", 0)
}

func TestAWaiterThatDiesGetsNoLock(t *testing.T) {
	t.Parallel()
	h := open(t, plan{})
	v := h.visitor()
	first := v.hold("count.php")
	v.begin("count.php")
	h.await("waiters", 1)
	for _, pid := range h.pool.Children(t) {
		if pid != first.pid {
			harness.Must(t, syscall.Kill(pid, syscall.SIGKILL)) // one of them is the waiter
		}
	}
	h.await("waiters", 0)
	first.end().MustBeOK(t)
	check(t, v.get("count.php").MustBeOK(t).Number("n") == 2, "the dead waiter's request was counted")
}

// killHolder ends the worker of a request that holds a session. It returns the time until the next
// request was answered, which waits already or comes after the kill.
func killHolder(t *testing.T, h *site, s syscall.Signal, waits bool) time.Duration {
	t.Helper()
	v := h.visitor()
	v.get("count.php").MustBeOK(t)
	killed := v.hold("count.php")
	var next <-chan *harness.Page
	if waits {
		next = v.begin("count.php")
		h.await("waiters", 1)
	}
	began := time.Now()
	killed.kill(s)
	if !waits {
		next = v.begin("count.php")
	}
	a := (<-next).MustBeOK(t)
	took := time.Since(began)
	check(t, a.Number("n") == 2, "the killed request's change was stored: %s", a)
	check(t, !(<-killed.answer).Ended(), "the holder was not killed")
	return took
}

// Like the files handler, coatcheck discards the changes of a request that php-fpm terminates.
func TestRequestTerminateTimeout_ReleasesLockWithoutWriting(t *testing.T) {
	t.Parallel()
	h := open(t, plan{pool: []string{"request_terminate_timeout=3s"}})
	for name, query := range map[string]string{
		"coatcheck": "",
		"files":     "ini[session.save_handler]=files&ini[session.save_path]=" + h.Path("files"),
	} {
		v := h.visitor()
		v.get("count.php", query).MustBeOK(t)
		terminated := <-v.hold("count.php", query).answer
		check(t, terminated.Status == http.StatusBadGateway, "%s: request was not terminated: %s", name, terminated)
		// If the lock were still held, this request would be terminated too.
		stored := v.stored(t, query)
		check(t, stored == `{"n":1}`, `%s: session = %s, want {"n":1}`, name, stored)
	}
	h.await("locks", 0)
}

// For a named lock, lease_ms = 0 means no expiry. A session lock must get the default lease instead.
func TestSessionOpen_ZeroLeaseUsesDefault(t *testing.T) {
	t.Parallel()
	c := harness.StartDaemon(t, "lock.lease = '5m'\n").Dial("s")
	c.Ask("session.open", "id", "visitor", "token", "t", "lease_ms", 0)
	lock := c.Ask("server.locks").([]any)[0]
	holder := harness.Field(t, lock, "holders").([]any)[0]
	remainingMs, _ := harness.Field(t, holder, "lease_left_ms").(int64)
	remaining := time.Duration(remainingMs) * time.Millisecond
	check(t, remaining > 4*time.Minute && remaining <= 5*time.Minute, "remaining lease = %s, want about 5m", remaining)
}
