package bench

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// burstSize is the number of concurrent requests in one visitor's burst.
const burstSize = 30

// pace is the pause before a paced cycle, and the work inside it. Back-to-back cycles keep a server
// awake, which real requests do not.
const pace = 500 * time.Microsecond

// accessPatterns lists what a request does with its session.
var accessPatterns = []string{"write", "unchanged", "read_and_close"}

// Variants that run on coatcheck's php-fpm pool.
const (
	noSession      = "no session"
	coatcheckMerge = "coatcheck, merge"
)

func (e *environment) runSessionSuite() {
	locking := slices.DeleteFunc(slices.Clone(e.backends), func(b backend) bool { return !b.locks })
	plain := backend{name: noSession, dir: e.backends[0].dir}
	merging := backend{name: coatcheckMerge, dir: e.backends[0].dir}

	e.runBenchmark(benchmark{
		name:        "cycle",
		description: "session_start(), a 4 KiB update and session_write_close() in one PHP process",
		metric:      "median, us",
		baseline:    redisLocked,
		measure: func(b backend, duration time.Duration) (sample, error) {
			return b.measureScript(duration, "cycle.php", rand.Text(), "write", 0)
		},
	}, e.backends)
	for _, access := range accessPatterns {
		e.runBenchmark(benchmark{
			name:        "paced, " + access,
			description: "the session calls of a 4 KiB cycle, with 0.5 ms of idleness before it and 0.5 ms of work in it",
			metric:      "median, us",
			baseline:    redisLocked,
			measure: func(b backend, duration time.Duration) (sample, error) {
				return b.measureScript(duration, "cycle.php", rand.Text(), access, pace.Microseconds())
			},
		}, e.backends)
	}
	e.runBenchmark(benchmark{
		name: "handoff",
		description: "4 processes contend for one session and hold it for 2 ms; " +
			"time from session_write_close() until a waiter's session_start() returns",
		metric:   "median, us",
		baseline: redisLocked,
		measure:  measureHandoff,
	}, locking)

	for _, access := range accessPatterns {
		e.runBenchmark(e.newThroughputBenchmark("pages, "+access, "8 concurrent clients with 32 sessions each",
			"session.php?access="+access, 32*workers), append(e.backends, plain))
	}
	e.runBenchmark(e.newThroughputBenchmark("pages, shared", "8 concurrent clients on one session",
		"session.php", 1), e.backends)
	e.runBenchmark(e.newThroughputBenchmark("pages, held", "8 concurrent clients that hold one session for 10 ms",
		"session.php?hold_us=10000", 1), e.backends)

	e.runBenchmark(benchmark{
		name: "isolation",
		description: "latency of requests without a session while another visitor sends " +
			"30 concurrent requests that hold their session for 50 ms",
		metric:   "slowest, ms",
		baseline: redisLocked,
		measure:  e.measureIsolation,
	}, locking)
	e.runBenchmark(benchmark{
		name:        "burst",
		description: "30 concurrent requests of 50 ms that each add a distinct key to one session",
		metric:      "total, ms",
		baseline:    redisLocked,
		measure:     e.measureBurst,
	}, append([]backend{merging}, locking...))
}

// measureScript runs a script that repeats an operation and reports the latency of each iteration.
func (b backend) measureScript(duration time.Duration, script string, args ...any) (sample, error) {
	var output struct {
		Latencies  []time.Duration `json:"latencies_ns"`
		Mismatches int
	}
	err := b.runScript(&output, script, append([]any{duration.Seconds()}, args...)...)
	return sample{
		value:     quantile(output.Latencies, 0.5).Seconds() * 1e6,
		latencies: output.Latencies,
		done:      len(output.Latencies) - output.Mismatches,
		lost:      output.Mismatches,
	}, err
}

// measureHandoff measures the time from releasing a lock until the next waiter acquires it.
func measureHandoff(b backend, duration time.Duration) (sample, error) {
	const (
		processes = 4
		hold      = 2 * time.Millisecond
	)
	var outputs [processes]struct {
		Handoffs                    []time.Duration `json:"handoffs_ns"`
		Increments, Failed, Counter int
	}
	var errs [processes]error
	var wg sync.WaitGroup
	id := rand.Text()
	for i := range processes {
		wg.Go(func() {
			errs[i] = b.runScript(&outputs[i], "handoff.php", duration.Seconds(), id, hold.Microseconds())
		})
	}
	wg.Wait()

	var total sample
	counter := 0
	for _, output := range outputs {
		total.add(sample{latencies: output.Handoffs, done: output.Increments, failed: output.Failed})
		counter = max(counter, output.Counter) // the last process to exit reads the final value
	}
	total.value = quantile(total.latencies, 0.5).Seconds() * 1e6
	total.lost = total.done - counter
	return total, errors.Join(errs[:]...)
}

// fpmClient calls php-fpm directly, which keeps HTTP out of the measurement.
type fpmClient struct{ *harness.FastCGI }

func (e *environment) newFPMClient(b backend) fpmClient {
	return fpmClient{&harness.FastCGI{Socket: b.dir + "/fpm.sock", Docroot: e.docroot}}
}

// increment requests a script that increments a counter, and returns the counter's new value.
func (c fpmClient) increment(sessionID, script string) (int, error) {
	r := httptest.NewRequest(http.MethodGet, "/"+script, nil)
	r.Header.Set("Cookie", "PHPSESSID="+sessionID)
	response, err := c.RoundTrip(r)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return 0, fmt.Errorf("%s: status %d", script, response.StatusCode)
	}
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(string(body))
}

// timeRequest sends a request and records its outcome in s.
func (c fpmClient) timeRequest(s *sample, sessionID, script string) {
	start := time.Now()
	if _, err := c.increment(sessionID, script); err != nil {
		s.failed++
		return
	}
	s.done++
	s.latencies = append(s.latencies, time.Since(start))
}

// countLostUpdates returns how many of the acknowledged updates are missing from the sessions.
func (c fpmClient) countLostUpdates(acknowledged int, script string, sessionIDs ...string) (int, error) {
	lost := acknowledged
	for _, id := range sessionIDs {
		counter, err := c.increment(id, script)
		if err != nil {
			return 0, err
		}
		lost -= counter - 1 // exclude this request
	}
	return lost, nil
}

// runClients runs n clients concurrently and merges their samples.
func runClients(n int, run func(client int, s *sample)) sample {
	samples := make([]sample, n)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { run(i, &samples[i]) })
	}
	wg.Wait()
	var total sample
	for _, s := range samples {
		total.add(s)
	}
	return total
}

// newThroughputBenchmark returns a closed-loop benchmark with one client per php-fpm worker. If
// sessionCount is a multiple of workers, no two clients share a session.
func (e *environment) newThroughputBenchmark(name, description, script string, sessionCount int) benchmark {
	measure := func(b backend, duration time.Duration) (total sample, err error) {
		c := e.newFPMClient(b)
		target := script
		if b.name == noSession {
			target = "plain.php"
		}
		ids := make([]string, sessionCount)
		for i := range ids {
			ids[i] = rand.Text()
			if _, err := c.increment(ids[i], "session.php"); err != nil { // so that readers find a session
				return total, err
			}
		}

		start := time.Now()
		total = runClients(workers, func(client int, s *sample) {
			for i := client; time.Since(start) < duration; i += workers {
				c.timeRequest(s, ids[i%sessionCount], target)
			}
		})
		total.value = float64(total.done) / time.Since(start).Seconds()
		updates := len(ids)
		if isRead := strings.HasSuffix(script, "unchanged") || strings.HasSuffix(script, "read_and_close"); !isRead && b.name != noSession {
			updates += total.done
		}
		total.lost, err = c.countLostUpdates(updates, "session.php", ids...)
		return total, err
	}
	return benchmark{name: name, description: description, metric: "requests/s", baseline: redisLocked, measure: measure}
}

// sendBurst sends concurrent requests on a new session. The sample's value is the total time in
// milliseconds.
func (c fpmClient) sendBurst(script string) (total sample, err error) {
	id := rand.Text()
	start := time.Now()
	total = runClients(burstSize, func(_ int, s *sample) { c.timeRequest(s, id, script) })
	total.value = time.Since(start).Seconds() * 1e3
	total.lost, err = c.countLostUpdates(total.done, script, id)
	return total, err
}

func (e *environment) measureBurst(b backend, _ time.Duration) (sample, error) {
	c := e.newFPMClient(b)
	script := "cart.php?hold_us=50000"
	if b.name == coatcheckMerge {
		script += "&merge=1"
	}
	return c.sendBurst(script)
}

// measureIsolation measures the worst latency of one visitor during another visitor's burst.
func (e *environment) measureIsolation(b backend, _ time.Duration) (sample, error) {
	c := e.newFPMClient(b)
	var burst, probes sample
	burstErr := make(chan error)
	go func() {
		var err error
		burst, err = c.sendBurst("session.php?hold_us=50000")
		burstErr <- err
	}()
	for {
		c.timeRequest(&probes, "", "plain.php")
		select {
		case err := <-burstErr:
			probes.value = quantile(probes.latencies, 1).Seconds() * 1e3
			probes.add(sample{failed: burst.failed, lost: burst.lost})
			return probes, err
		case <-time.After(5 * time.Millisecond):
		}
	}
}
