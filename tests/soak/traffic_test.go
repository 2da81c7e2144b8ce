//go:build soak

package soak

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

const (
	visitInterval = 750 * time.Millisecond
	// maxVisits bounds the concurrency. A busy machine gets fewer visits rather than a backlog.
	maxVisits = 4
	// killInterval is the number of visits for each killed worker.
	killInterval = 3
	// The contention report retains each route for an hour, so routes change less often than keys.
	visitsPerRoute = 30
)

// startTraffic starts visits at a steady pace, until the test fails or stop is called. stop waits
// for the visits in progress.
func (s *site) startTraffic(t *testing.T) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	ticker := time.NewTicker(visitInterval)
	regular := &regularVisitor{session: rand.Text()}
	var visitors sync.WaitGroup
	for range maxVisits {
		visitors.Go(func() {
			for !t.Failed() {
				select {
				case <-ctx.Done():
					return
				case <-ticker.C:
				}
				v := visit{site: s, number: int(s.visits.Add(1))}
				if err := errors.Join(v.logInAndOut(), v.useCache(), v.contend(), regular.count(v)); err != nil {
					t.Errorf("visit %d, at %s: %v", v.number, time.Now().Format(time.TimeOnly), err)
				}
			}
		})
	}
	return sync.OnceFunc(func() {
		cancel()
		visitors.Wait()
		ticker.Stop()
		if !t.Failed() {
			harness.Must(t, regular.checkCounters())
		}
	})
}

// visit is a series of requests with keys, sessions, locks, a bucket and a label of its own.
type visit struct {
	*site
	number int
}

// pool returns a different pool for successive steps, and for the same step of successive visits.
func (v visit) pool(step int) *pool {
	pools := v.pools()
	return pools[(v.number+step)%len(pools)]
}

func (v visit) query(action string, params ...string) []string {
	return append([]string{
		"do=" + action, "packages=" + v.packages, fmt.Sprint("visit=", v.number),
		fmt.Sprint("route=route-", v.number/visitsPerRoute), fmt.Sprint("wait_seconds=", harness.HalfLease.Seconds()),
	}, params...)
}

func (v visit) request(p *pool, session, action string, params ...string) (*harness.Response, error) {
	v.requests.Add(1)
	response := p.Get(session, "soak.php", v.query(action, params...)...)
	if !response.Completed() || response.Warning() != "" || response.Number("ok") != 1 {
		return response, fmt.Errorf("%s failed: %s", action, response)
	}
	return response, nil
}

// expectCount sends a request that increments a counter, and checks the new value.
func (v visit) expectCount(p *pool, session string, want int, action string) error {
	response, err := v.request(p, session, action)
	if err == nil && response.Number("n") != want {
		return fmt.Errorf("%s counted to %d, want %d", action, response.Number("n"), want)
	}
	return err
}

// logInAndOut logs a new user in on two devices, and ends the second session in one of two ways.
// It leaves the first to expire.
func (v visit) logInAndOut() error {
	anonymous, second := <-v.idleIDs, <-v.idleIDs
	defer func() {
		v.idleIDs <- anonymous
		v.idleIDs <- second
	}()
	// A count above 1 would be the data of the visit that last destroyed the ID.
	if err := v.expectCount(v.pool(0), anonymous, 1, "count_in_session"); err != nil {
		return err
	}
	login, err := v.request(v.pool(1), anonymous, "log_in", "regenerate=1")
	if err != nil {
		return err
	}
	first, _ := login.Fields["id"].(string)
	if _, err := v.request(v.pool(2), second, "log_in"); err != nil {
		return err
	}
	if v.number%2 == 0 {
		err = v.expectCount(v.pool(0), second, 2, "log_out")
	} else {
		err = v.endOtherSession(first)
	}
	return errors.Join(err, v.expectCount(v.pool(1), first, 3, "count_in_session"))
}

func (v visit) endOtherSession(session string) error {
	response, err := v.request(v.pool(0), session, "end_others")
	if err == nil && (response.Number("listed") != 2 || response.Number("ended") != 1) {
		return fmt.Errorf("want to list two sessions and end one, got %s", response)
	}
	return err
}

func (v visit) useCache() error {
	if _, err := v.request(v.pool(0), "", "fill_cache"); err != nil {
		return err
	}
	_, err := v.request(v.pool(1), "", "read_cache")
	return err
}

// outcome says whether the increment of a killed worker must have taken effect.
type outcome int

const (
	notWritten outcome = iota
	written
	unknown
)

// contend increments a new session's counter and a new lock's counter from two pools at once. In
// some visits, these requests wait for a worker that holds both locks and is killed.
func (v visit) contend() error {
	const contenders = 2
	session := rand.Text()
	var holder *victim
	if v.number%killInterval == 0 {
		var err error
		if holder, err = v.startVictim(session); err != nil {
			return err
		}
	}

	actions := []string{"count_in_session", "count_under_lock"}
	var counts [2][contenders]int
	var errs [2][contenders]error
	var requests sync.WaitGroup
	for a, action := range actions {
		for c := range contenders {
			requests.Go(func() {
				response, err := v.request(v.pool(a+c), session, action, "hold_ms=5")
				counts[a][c], errs[a][c] = response.Number("n"), err
			})
		}
	}
	var outcomes [2]outcome
	var err error
	if holder != nil {
		outcomes[0], outcomes[1], err = holder.kill()
	}
	requests.Wait()
	if err := errors.Join(slices.Concat(errs[0][:], errs[1][:], []error{err})...); err != nil {
		return err
	}

	for a, action := range actions {
		if outcomes[a] == unknown {
			v.unknownWrites.Add(1)
		}
		last, err := v.request(v.pool(a), session, action)
		if err != nil {
			return err
		}
		if err := checkCounts(append(counts[a][:], last.Number("n")), outcomes[a]); err != nil {
			return fmt.Errorf("%s: %w", action, err)
		}
	}
	return nil
}

// checkCounts checks the values to which requests have incremented a new counter. Only the first
// increment can be that of a killed worker, because it held the lock before the others started.
func checkCounts(counts []int, killed outcome) error {
	slices.Sort(counts)
	want := 1
	if killed == written || killed == unknown && counts[0] == 2 {
		want = 2
	}
	for _, count := range counts {
		if count != want {
			return fmt.Errorf("an update was lost or repeated: a request counted to %d, want %d", count, want)
		}
		want++
	}
	return nil
}

// victim is a request that holds a session's lock and named locks until its worker is killed.
type victim struct {
	pid    int
	writes bool // whether the kill races with its writes
	body   io.Closer
	output *bufio.Reader
}

// victimWriteDelay is how long a victim that writes holds its locks before it does.
const victimWriteDelay = 10 * time.Millisecond

func (v visit) startVictim(session string) (*victim, error) {
	round := v.number / killInterval
	p := []*pool{v.recycled, v.composer}[round%2]
	writes := round/2%2 == 0
	query := v.query("await_kill", fmt.Sprint("hold_ms=", victimWriteDelay.Milliseconds()))
	if writes {
		query = append(query, "write=1")
	}
	request, err := http.NewRequest(http.MethodGet, "http://php-fpm/soak.php?"+strings.Join(query, "&"), nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Cookie", "PHPSESSID="+session)
	client := &http.Client{
		Timeout:   harness.Timeout,
		Transport: &harness.FastCGI{Socket: filepath.Join(p.dir, "fpm.sock"), Docroot: harness.Scripts},
	}
	response, err := client.Do(request)
	if err != nil {
		return nil, fmt.Errorf("await_kill failed: %w", err)
	}
	output := bufio.NewReader(response.Body)
	line, readErr := output.ReadString('\n')
	pid, err := strconv.Atoi(strings.TrimSpace(line))
	if err := errors.Join(readErr, err); err != nil {
		response.Body.Close()
		return nil, fmt.Errorf("await_kill has not reported its PID: %w", err)
	}
	p.kills.Add(1)
	return &victim{pid: pid, writes: writes, body: response.Body, output: output}, nil
}

// kill sends SIGKILL at a random time around the victim's writes, and derives their outcomes from
// the progress that it has reported.
func (k *victim) kill() (session, value outcome, err error) {
	defer k.body.Close()
	<-time.After(victimWriteDelay*3/4 + mathrand.N(victimWriteDelay))
	if err := syscall.Kill(k.pid, syscall.SIGKILL); err != nil {
		return unknown, unknown, fmt.Errorf("kill worker %d: %w", k.pid, err)
	}
	progress, _ := io.ReadAll(k.output) // the response is truncated
	switch {
	case len(progress) == 0 && !k.writes:
		return notWritten, notWritten, nil
	case len(progress) == 0:
		return notWritten, unknown, nil
	case string(progress) == "value\n":
		return unknown, written, nil
	case string(progress) == "value\nsession\n":
		return written, written, nil
	}
	return unknown, unknown, fmt.Errorf("await_kill failed: %s", progress)
}

// regularVisitor has a session and a lock's counter that every visit increments, so they must
// survive all compactions.
type regularVisitor struct {
	session string

	mu                        sync.Mutex
	sessionCounts, lockCounts []int
}

func (r *regularVisitor) count(v visit) error {
	shared := visit{site: v.site} // the names of visit 0
	inSession, sessionErr := v.request(v.pool(0), r.session, "count_in_session")
	underLock, lockErr := shared.request(v.pool(1), "", "count_under_lock")
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sessionCounts = append(r.sessionCounts, inSession.Number("n"))
	r.lockCounts = append(r.lockCounts, underLock.Number("n"))
	return errors.Join(sessionErr, lockErr)
}

func (r *regularVisitor) checkCounters() error {
	if err := errors.Join(checkCounts(r.sessionCounts, notWritten), checkCounts(r.lockCounts, notWritten)); err != nil {
		return fmt.Errorf("the counters that all visits share: %w", err)
	}
	return nil
}
