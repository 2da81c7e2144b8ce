package bench

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/coatcheck/coatcheck/tests/harness"
	"github.com/coatcheck/coatcheck/tools/demoserver"
)

// sessions runs the measurements of `make bench`.
func (m *machine) sessions() {
	locking := slices.Clone(m.contenders)
	locking = slices.DeleteFunc(locking, func(c contender) bool { return !c.locks })
	m.measure(table{
		name:   "cycle",
		what:   "session_start(), a change of 4 KiB, session_write_close(), in one PHP process",
		figure: "median, us", baseline: redisLocked,
		take: func(c contender, each time.Duration) (sample, error) {
			return c.repeat(each, "cycle.php", fresh())
		},
	}, m.contenders)
	m.measure(table{
		name: "handover",
		what: "4 PHP processes want one session and keep it for 2 ms: from session_write_close() " +
			"until session_start() returns in a process that waited",
		figure: "median, us", baseline: redisLocked, take: handover,
	}, locking)

	plain, merged := m.contenders[0], m.contenders[0]
	plain.name, merged.name = "no session", coatcheck+", merge"
	m.pages("pages, distinct", "8 visitors without a pause, each with 32 sessions",
		"session.php", 32, append(m.contenders, plain))
	m.pages("pages, shared", "the same, and the visitors share one session",
		"session.php", 0, m.contenders)
	m.pages("pages, held", "the same, and the page keeps the session for 10 ms",
		"session.php?hold_us=10000", 0, m.contenders)

	m.measure(table{
		name: "neighbour",
		what: "one visitor sends 30 requests at once, which keep the session for 50 ms each; " +
			"another one gets pages without a session",
		figure: "slowest, ms", baseline: redisLocked,
		take: func(c contender, _ time.Duration) (sample, error) {
			f := m.front(c)
			defer f.Close()
			return f.neighbour(), nil
		},
	}, locking)
	m.measure(table{
		name:   "burst",
		what:   "the same requests, which each add a key of their own",
		figure: "all answered after, ms", baseline: redisLocked,
		take: func(c contender, _ time.Duration) (s sample, err error) {
			f, page := m.front(c), "cart.php?hold_us=50000"
			defer f.Close()
			if c.name == merged.name {
				page += "&merge=1"
			}
			id, began := fresh(), time.Now()
			f.burst(id, page).Wait()
			s.figure, s.done = time.Since(began).Seconds()*1e3, burst
			s.lost = burst + 1 - f.count(id, page)
			return s, nil
		},
	}, append([]contender{merged}, locking...))
}

var ids int

// fresh returns a new prefix for session ids.
func fresh() string {
	ids++
	return fmt.Sprintf("bench-%d-", ids)
}

// repeat runs a script that repeats one operation and prints how long each run took.
func (c contender) repeat(each time.Duration, name string, args ...any) (sample, error) {
	var out struct {
		Times []time.Duration `json:"times_ns"`
		Wrong int
	}
	err := c.script(&out, name, append([]any{each.Seconds()}, args...)...)
	return sample{
		figure: quantile(out.Times, 0.5).Seconds() * 1e6, times: out.Times,
		done: len(out.Times) - out.Wrong, lost: out.Wrong,
	}, err
}

// handover measures the time from the release of a lock to the grant for the next waiter.
func handover(c contender, each time.Duration) (s sample, err error) {
	var results [4]struct {
		Handovers        []time.Duration `json:"handovers_ns"`
		Added, Failed, N int
	}
	var errs [4]error
	var all sync.WaitGroup
	id, n := fresh(), 0
	for i := range results {
		all.Go(func() { errs[i] = c.script(&results[i], "handover.php", each.Seconds(), id, 2000) })
	}
	all.Wait()
	for _, r := range results {
		s.times = append(s.times, r.Handovers...)
		s.done, s.failed = s.done+r.Added, s.failed+r.Failed
		n = max(n, r.N) // the last process saw all increments
	}
	s.figure, s.lost = quantile(s.times, 0.5).Seconds()*1e6, s.done-n
	return s, errors.Join(errs[:]...)
}

// front sends requests to a contender's php-fpm through this project's own front end, which it
// calls as a function. So the work of a web server or an HTTP client is not measured.
type front struct{ *demoserver.Handler }

// front returns the front of a contender.
func (m *machine) front(c contender) front {
	cfg := demoserver.Config{
		FPMAddress: "unix:" + c.dir + "/fpm.sock", Docroot: m.www,
		Logger: slog.New(slog.NewTextHandler(io.Discard, nil)),
	}
	f, err := demoserver.Open(cfg)
	harness.Must(m.t, err)
	return front{f}
}

// get returns the body of a page, or "" if it failed.
func (f front) get(id, page string) string {
	r := httptest.NewRequest(http.MethodGet, "/"+page, nil)
	r.Header.Set("Cookie", "PHPSESSID="+id)
	w := httptest.NewRecorder()
	f.ServeHTTP(w, r)
	if w.Code != http.StatusOK {
		return ""
	}
	return w.Body.String()
}

// count returns the number that a page shows, which includes this visit.
func (f front) count(id, page string) int {
	n, _ := strconv.Atoi(f.get(id, page))
	return n
}

// pages measures a page. Each visitor has so many sessions; 0 means that all share one.
func (m *machine) pages(name, what, page string, perVisitor int, among []contender) {
	m.measure(table{
		name: name, what: what, figure: "requests/s", baseline: redisUnlocked,
		take: func(c contender, each time.Duration) (s sample, err error) {
			f, page := m.front(c), page
			defer f.Close()
			if c.name == "no session" {
				page = "plain.php"
			}
			shared, began := fresh(), time.Now()
			var visitors [workers]sample
			var all sync.WaitGroup
			id := func(visitor, i int) string {
				if perVisitor == 0 {
					return shared
				}
				return fmt.Sprint(shared, visitor, "-", i%perVisitor)
			}
			for v := range visitors {
				all.Go(func() {
					for i := 0; time.Since(began) < each; i++ {
						asked := time.Now()
						if f.get(id(v, i), page) == "" {
							visitors[v].failed++
							continue
						}
						visitors[v].times = append(visitors[v].times, time.Since(asked))
					}
				})
			}
			all.Wait()
			s.figure = time.Since(began).Seconds()
			for v := range visitors {
				s.times = append(s.times, visitors[v].times...)
				s.failed += visitors[v].failed
			}
			s.done = len(s.times)
			s.figure = float64(s.done) / s.figure
			if c.name == "no session" {
				return s, nil
			}
			s.lost = s.done
			for v := range visitors {
				for i := range max(perVisitor, 1) {
					if v == 0 || perVisitor > 0 {
						s.lost -= f.count(id(v, i), page) - 1
					}
				}
			}
			return s, nil
		},
	}, among)
}

// burst is how many requests one visitor sends at once.
const burst = 30

// burst sends the requests.
func (f front) burst(id, page string) *sync.WaitGroup {
	var requests sync.WaitGroup
	for range burst {
		requests.Go(func() { f.get(id, page) })
	}
	return &requests
}

// neighbour lets one visitor send a burst of requests, and measures the pages of another one.
func (f front) neighbour() (s sample) {
	const page = "session.php?hold_us=50000"
	id, done := fresh(), make(chan struct{})
	requests := f.burst(id, page)
	go func() {
		requests.Wait()
		close(done)
	}()
	for ended := false; !ended; {
		began := time.Now()
		if f.get("", "plain.php") == "" {
			s.failed++
		}
		s.times = append(s.times, time.Since(began))
		select {
		case <-done:
			ended = true
		case <-time.After(5 * time.Millisecond):
		}
	}
	s.done, s.figure = len(s.times), slices.Max(s.times).Seconds()*1e3
	s.lost = burst + 1 - f.count(id, page)
	return s
}
