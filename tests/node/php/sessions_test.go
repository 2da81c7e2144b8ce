package php

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// With default settings, no update is lost regardless of the length of the queue.
func TestSessionLock_SerializesRequestsInFIFOOrder(t *testing.T) {
	for _, tc := range []struct {
		requests, workers int
		holdParam         string
	}{{20, 24, "hold_ms=50"}, {200, 8, ""}, {101, 101, ""}} {
		t.Run(fmt.Sprintf("%d requests, %d workers", tc.requests, tc.workers), func(t *testing.T) {
			s := startSite(t, siteConfig{workers: tc.workers})
			v := s.visitor()
			first := v.hold("count.php")
			var queue []<-chan *harness.Response
			for i := range tc.requests - 1 {
				queue = append(queue, v.getAsync("count.php", tc.holdParam))
				if i < tc.workers-1 {
					s.awaitStatus("waiters", int64(i+1))
				}
			}
			require(t, first.finish().MustBeOK(t).Number("n") == 1, "the first request did not get counter value 1")
			var numbers []int
			for _, response := range queue {
				numbers = append(numbers, (<-response).MustBeOK(t).Number("n"))
			}
			if tc.requests > tc.workers { // php-fpm's backlog is not FIFO
				slices.Sort(numbers)
			}
			for i, n := range numbers {
				require(t, n == i+2, "counter values are not consecutive: %v", numbers)
			}
			s.awaitStatus("locks", 0)
		})
	}
}

func TestSessionLock_ContentionDoesNotSlowOtherSessions(t *testing.T) {
	s := startSite(t, siteConfig{workers: 24})
	other, busy := s.visitor(), s.visitor()
	measure := func() time.Duration {
		var latencies []time.Duration
		for range 40 {
			latencies = append(latencies, other.get("count.php").MustBeOK(t).Latency)
		}
		return median(latencies)
	}
	measure() // every worker's first request connects to the daemon
	baseline := measure()
	first := busy.hold("count.php")
	for range 19 {
		busy.getAsync("count.php")
	}
	s.awaitStatus("waiters", 19)
	contended := measure()
	first.finish().MustBeOK(t)
	s.awaitStatus("waiters", 0)
	t.Logf("median latency: %s at baseline, %s with 19 waiters on another session", baseline, contended)
	require(t, contended < 3*baseline+5*time.Millisecond,
		"median latency is %s under contention, baseline is %s", contended, baseline)
}

func median(samples []time.Duration) time.Duration {
	slices.Sort(samples)
	return samples[len(samples)/2]
}

// If the requests were serialized, they would take nine seconds.
func TestMerge_RunsConcurrentlyWithoutLostUpdates(t *testing.T) {
	const requests, hold = 30, 300 * time.Millisecond
	s := startSite(t, siteConfig{workers: 8})
	v := s.visitor()
	v.get("count.php").MustBeOK(t)
	start := time.Now()
	merge := "ini[coatcheck.session_locking]=merge&ini[coatcheck.merge_keys]=keys.*"
	for _, resp := range v.getConcurrently(requests, requests, "add_unique_key.php", "hold_ms=300", merge) {
		resp.MustBeOK(t)
	}
	elapsed := time.Since(start)
	t.Logf("%d requests of %v each completed in %v", requests, hold, elapsed)
	require(t, elapsed < requests*hold, "requests were serialized: they took %v", elapsed)
	session, _ := v.get("read.php").MustBeOK(t).Fields["data"].(map[string]any)
	keys, _ := session["keys"].(map[string]any)
	require(t, session["n"] == 1.0 && len(keys) == requests, "session has %d keys, want %d", len(keys), requests)
	s.awaitStatus("locks", 0)
}

func TestFinishRequest_HoldsLockUntilScriptExits(t *testing.T) {
	t.Parallel()
	s := startSite(t, siteConfig{})
	v, resumeFile := s.visitor(), s.Path("files/until")
	v.get("finish_early.php", "resume_file="+resumeFile).MustBeOK(t)
	next := v.getAsync("count.php")
	s.awaitStatus("waiters", 1)
	harness.Must(t, os.WriteFile(resumeFile, nil, 0o644))
	require(t, (<-next).MustBeOK(t).Number("n") == 2,
		"the next request did not see the first request's increment")
	require(t, v.readSession(t) == `{"late":true,"n":2}`, "the session is %s", v.readSession(t))
}

func TestSession_16MiBRoundTrip(t *testing.T) {
	if !harness.IsAgentRun() { // four daemons need the processors to meet the cluster's deadline
		t.Parallel()
	}
	s := startSite(t, siteConfig{
		ini:    []string{"coatcheck.timeout_ms=60000"},
		daemon: "limits.max_frame = '17MiB'\n",
	})
	if s.Differs("Large writes") {
		s.Cluster.AwaitBalance()
	}
	v := s.visitor()
	for n := range 2 { // the second request checks what the first one stored
		resp := v.get("cluster_count.php", fmt.Sprint("size=", 16<<20)).MustBeOK(t)
		require(t, resp.Number("n") == n+1 && resp.Fields["intact"] == true, "request %d: %s", n+1, resp)
	}
}

func TestSessionLifecycle_LeaksNoDescriptorsOrLocks(t *testing.T) {
	t.Parallel()
	s := startSite(t, siteConfig{
		workers: 1, pool: []string{"process.dumpable=yes"},
	})
	v := s.visitor()
	countFDs := func() int {
		list, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", s.pool.Children(t)[0]))
		harness.Must(t, err)
		return len(list)
	}
	v.get("rounds.php", "rounds=10").MustBeOK(t)
	before := countFDs()
	// Through an agent, a round waits for a dozen fsyncs, so one request for all of them could time out.
	for request := range 10 {
		resp := v.get("rounds.php", "rounds=100").MustBeOK(t)
		require(t, resp.Number("rounds") == 100 && resp.Number("n") == 100, "request %d: want 100 rounds, got %s", request, resp)
	}
	// Allow one extra: the FastCGI connection of the last request may still be open.
	require(t, countFDs() <= before+1, "%d descriptors before, %d after", before, countFDs())
	s.awaitStatus("locks", 0)
}

func TestSessionLock_SkipsKilledWaiter(t *testing.T) {
	t.Parallel()
	s := startSite(t, siteConfig{})
	v := s.visitor()
	first := v.hold("count.php")
	v.getAsync("count.php")
	s.awaitStatus("waiters", 1)
	for _, pid := range s.pool.Children(t) {
		if pid != first.pid {
			harness.Must(t, syscall.Kill(pid, syscall.SIGKILL)) // one of them is the waiter
		}
	}
	s.awaitStatus("waiters", 0)
	first.finish().MustBeOK(t)
	require(t, v.get("count.php").MustBeOK(t).Number("n") == 2, "the killed waiter incremented the counter")
}

// killHolder kills a worker that holds a session lock, and returns the time until the next request
// completes. That request is queued before the kill if alreadyWaiting is set.
func killHolder(t *testing.T, s *site, sig syscall.Signal, alreadyWaiting bool) time.Duration {
	t.Helper()
	v := s.visitor()
	v.get("count.php").MustBeOK(t)
	killed := v.hold("count.php")
	var next <-chan *harness.Response
	if alreadyWaiting {
		next = v.getAsync("count.php")
		s.awaitStatus("waiters", 1)
	}
	start := time.Now()
	killed.kill(sig)
	if !alreadyWaiting {
		next = v.getAsync("count.php")
	}
	resp := (<-next).MustBeOK(t)
	elapsed := time.Since(start)
	require(t, resp.Number("n") == 2, "the killed request's change was stored: %s", resp)
	require(t, !(<-killed.response).Completed(), "the holder was not killed")
	return elapsed
}

// Like the files handler, coatcheck discards the changes of a request that php-fpm terminates.
func TestRequestTerminateTimeout_ReleasesLockWithoutWriting(t *testing.T) {
	t.Parallel()
	s := startSite(t, siteConfig{pool: []string{"request_terminate_timeout=3s"}})
	for name, query := range map[string]string{
		"coatcheck": "",
		"files":     "ini[session.save_handler]=files&ini[session.save_path]=" + s.Path("files"),
	} {
		v := s.visitor()
		v.get("count.php", query).MustBeOK(t)
		terminated := <-v.hold("count.php", query).response
		require(t, terminated.Status == http.StatusBadGateway, "%s: request was not terminated: %s", name, terminated)
		// If the lock were still held, this request would be terminated too.
		stored := v.readSession(t, query)
		require(t, stored == `{"n":1}`, `%s: session = %s, want {"n":1}`, name, stored)
	}
	s.awaitStatus("locks", 0)
}

// For a named lock, lease_ms = 0 means no expiry. A session lock must get the default lease
// instead.
func TestSessionOpen_ZeroLeaseUsesDefault(t *testing.T) {
	t.Parallel()
	c := harness.StartDaemon(t, "lock.lease = '5m'\n").Dial("s")
	c.MustCall("session.open", "id", "visitor", "token", "t", "lease_ms", 0)
	lock := c.MustCall("server.locks").([]any)[0]
	holder := harness.Field(t, lock, "holders").([]any)[0]
	remainingMs, _ := harness.Field(t, holder, "lease_left_ms").(int64)
	remaining := time.Duration(remainingMs) * time.Millisecond
	require(t, remaining > 4*time.Minute && remaining <= 5*time.Minute, "remaining lease = %s, want about 5m", remaining)
}
