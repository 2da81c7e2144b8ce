package cluster

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	mrand "math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/harness"
)

const (
	lease    = 3 * time.Second       // of a client's lock. The host renews it
	thinking = 40 * time.Millisecond // for each other host: average pause of a client
	ms       = time.Millisecond
)

// outcome is the result of a visit.
type outcome int

const (
	stored     outcome = iota // the write was acknowledged
	busy                      // other clients had the lock during the whole wait
	notDone                   // "unavailable": nothing was done
	superseded                // the write was refused, because another client had got the lock
	unknownOpen
	unknownCommit
	away // the host's daemon is not running
	odd  // any other result, which fails the test
	outcomes
)

var outcomeNames = [outcomes]string{
	"stored", "busy", "not done", "superseded", "unknown open",
	"unknown commit", "away", "odd",
}

func (o outcome) String() string { return outcomeNames[o] }

// visit records one request and its result. Times are measured from the start of the load.
type visit struct {
	host                           int
	called, granted, storing, over time.Duration
	fence                          int64
	read, wrote                    int
	what                           outcome
	why                            string
}

// session is a session with a counter, and all visits to it. Each of its hosts has one client of
// it.
type session struct {
	id    string
	hosts []*host
	owner *host // the leader of its group when the session was made
	byPHP bool  // the clients are requests to php-fpm
	isKey bool  // it is a key that is used as a lock by SETNX; nothing is counted

	keys  string        // what it belongs to, for the log
	limit time.Duration // how long it may stand still during a fault; 0: for any time

	mu     sync.Mutex
	visits []visit // in the order of their ends; guarded by mu
}

// sessions makes n sessions. No other requests may run during the call.
func (g *team) sessions(n int, hosts ...*host) []*session {
	made := make([]*session, n)
	for i := range made {
		id := randomHex()
		made[i] = &session{id: id, hosts: hosts, owner: g.ownerOf(id)}
	}
	return made
}

// within sets for how long sessions may stand still.
func within(limit time.Duration, keys string, all []*session) []*session {
	for _, s := range all {
		s.limit, s.keys = limit, keys
	}
	return all
}

func randomHex() string {
	b := make([]byte, 16)
	rand.Read(b)
	return hex.EncodeToString(b)
}

// load is clients that use sessions.
type load struct {
	t        testing.TB
	team     *team
	base     time.Duration // start of the load, on the clock that all processes share
	sessions []*session
	marks    [][]mark // by host; only its client writes them
	finish   context.CancelFunc
	clients  sync.WaitGroup
}

// invite starts the clients of the sessions, and clients of further sessions and locks on all
// hosts. It waits until all are served.
func (g *team) invite(sessions ...*session) *load {
	g.t.Helper()
	for range 8 {
		sessions = append(sessions, &session{id: randomHex(), hosts: g.hosts, isKey: true})
	}
	if g.plan.php {
		for _, s := range g.sessions(3, g.hosts...) {
			s.byPHP = true
			sessions = append(sessions, s)
		}
	}
	ctx, finish := context.WithCancel(context.Background())
	c := &load{
		t: g.t, team: g, base: monotonic(), sessions: sessions,
		marks: make([][]mark, len(g.hosts)), finish: finish,
	}
	think := thinking * time.Duration(len(g.hosts)-1)
	for i, s := range sessions {
		for _, h := range s.hosts {
			random := mrand.New(mrand.NewPCG(seed, uint64(100*i+h.index)))
			v := &visitor{load: c, session: s, host: h}
			c.clients.Go(func() { v.visitUntil(ctx, random, think) })
		}
	}
	for _, h := range g.hosts {
		c.clients.Go(func() { c.markUntil(ctx, h, 2*think) })
	}
	g.t.Cleanup(c.leave)
	c.awaitAll()
	return c
}

// monotonic returns the time of CLOCK_MONOTONIC, as PHP's hrtime does.
func monotonic() time.Duration {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		panic(err) // every kernel has this clock
	}
	return time.Duration(now.Nano())
}

// leave stops all clients after their current visits.
func (c *load) leave() {
	c.finish()
	c.clients.Wait()
}

// now returns the time since the load began.
func (c *load) now() time.Duration { return monotonic() - c.base }

// meanwhile lets the load run for a while.
func (c *load) meanwhile(d time.Duration) { <-time.After(d) }

// awaitAll waits until each session has a successful visit from each of its hosts, except the
// excluded ones. Only visits that begin after the call count.
func (c *load) awaitAll(without ...*host) {
	c.t.Helper()
	from := c.now()
	harness.Eventually(c.t, patience, "all sessions are served everywhere", func() (bool, string) {
		for _, s := range c.sessions {
			for _, h := range s.hosts {
				if slices.Contains(without, h) {
					continue
				}
				if last, served := s.storedSince(from, h.index); !served {
					return false, fmt.Sprintf("session %s on %s: %s", s.id[:6], h, last)
				}
			}
		}
		return true, ""
	})
}

// storedSince reports whether a client of the host was served since then, and describes the last
// visit.
func (s *session) storedSince(from time.Duration, host int) (last string, served bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := len(s.visits) - 1; i >= 0; i-- {
		v := &s.visits[i]
		if v.host != host {
			continue
		}
		if last == "" {
			last = fmt.Sprintf("%+v", *v)
		}
		if v.over <= from || v.what == stored && v.called >= from {
			return last, v.over > from
		}
	}
	return last, false
}

// endure lets something happen to the cluster. Afterwards all sessions must be served again, and
// none may have stood still for longer than its limit. Clients of dead hosts are not awaited.
func (c *load) endure(what string, strike func(), dead ...*host) {
	c.t.Helper()
	from := c.now()
	strike()
	c.awaitAll(dead...)
	to := c.now()
	gaps := make(map[string][]time.Duration)
	for _, s := range c.sessions {
		if s.limit == 0 {
			continue
		}
		gap := s.gap(from, to)
		gaps[s.keys] = append(gaps[s.keys], gap)
		if gap > s.limit {
			c.t.Errorf("%s: a key of %s stood still for %v; the limit is %v", what, s.keys, gap,
				s.limit)
		}
	}
	for keys, all := range gaps {
		slices.Sort(all)
		c.t.Logf("%s: the keys of %s stood still for %v at most, %v in the middle", what, keys,
			all[len(all)-1].Round(ms), middle(all).Round(ms))
	}
	c.t.Logf("%s: %s", what, tallied(c.tally(from)))
}

// gap returns the longest time between from and to without a successful visit to the session on any
// of its hosts.
func (s *session) gap(from, to time.Duration) (longest time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	last := from
	for _, one := range s.visits {
		if one.what == stored && one.over > from && one.over < to {
			longest, last = max(longest, one.over-last), one.over
		}
	}
	return max(longest, to-last)
}

// tally counts the outcomes of all visits that ended after a time, except on excluded hosts.
func (c *load) tally(since time.Duration, without ...*host) (n [outcomes]int) {
	for _, s := range c.sessions {
		s.mu.Lock()
		for i := range s.visits {
			v := &s.visits[i]
			if v.over >= since && !slices.Contains(without, c.team.hosts[v.host]) {
				n[v.what]++
			}
		}
		s.mu.Unlock()
	}
	return n
}

func tallied(n [outcomes]int) string {
	var all []string
	for o, n := range n {
		if n > 0 {
			all = append(all, fmt.Sprint(outcome(o), " ", n))
		}
	}
	return strings.Join(all, ", ")
}

// visitor is one client with one connection to its host's daemon.
type visitor struct {
	load    *load
	session *session
	host    *host
	conn    *client.Client // nil: not connected
}

func (v *visitor) visitUntil(ctx context.Context, random *mrand.Rand, think time.Duration) {
	defer v.hangUp()
	pause := time.NewTimer(time.Duration(random.Int64N(int64(2 * think))))
	defer pause.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-pause.C:
		}
		one := visit{host: v.host.index, called: v.load.now()}
		if v.session.byPHP {
			v.host.see(v.session.id, v.load.base, &one)
		} else {
			v.visit(time.Duration(random.IntN(4))*ms, &one)
		}
		one.over = v.load.now()
		v.session.mu.Lock()
		v.session.visits = append(v.session.visits, one)
		v.session.mu.Unlock()
		if one.what != stored && one.what != busy && one.what != superseded {
			v.hangUp() // the daemon then releases any held lock
		}
		pause.Reset(time.Duration(random.Int64N(int64(2*think))) + time.Millisecond)
	}
}

func (v *visitor) hangUp() {
	if v.conn != nil {
		v.conn.Close()
		v.conn = nil
	}
}

// visit takes the lock of the session or key, holds it for a while, increments the counter and
// releases the lock.
func (v *visitor) visit(stay time.Duration, one *visit) {
	// longer than the extension's time limit, and than the wait for a lock
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	if v.conn == nil {
		conn, err := client.Dial(ctx, v.host.Socket(), "test")
		if err != nil {
			one.what, one.why = away, err.Error()
			return
		}
		v.conn = conn
	}
	token, method, end := randomHex(), "session.open", "session.commit"
	take := harness.P("id", v.session.id, "token", token, "lease_ms", lease.Milliseconds(),
		"wait_ms", 5000)
	if v.session.isKey {
		method, end = "kv.setnx", "kv.del_if_eq"
		take = harness.P("key", v.session.id, "value", token, "ttl_ms", lease.Milliseconds())
	}
	one.called = v.load.now()
	answer, err := v.conn.Call(ctx, method, take)
	one.granted = v.load.now()
	if err != nil {
		one.what, one.why = failure(err, unknownOpen), err.Error()
		return
	}
	give := harness.P("key", v.session.id, "value", token)
	if v.session.isKey {
		if answer != true {
			one.what = busy
			return
		}
		// This kind of lock has no fence. The times of the grants have the same order.
		one.fence = int64(one.granted)
	} else {
		opened, _ := answer.(map[string]any)
		one.fence = fence(opened["fence"])
		one.read, err = count(opened["data"])
		if err != nil || opened["locked"] != true || one.fence < 0 {
			one.what, one.why = odd, fmt.Sprintf("%v, %v", opened, err)
			return
		}
		one.wrote = one.read + 1
		give = harness.P("id", v.session.id, "token", token, "fence", one.fence,
			"data", []byte(strconv.Itoa(one.wrote)), "ttl_ms", 3_600_000, "release", true)
	}
	v.conn.Idle(ctx, stay)
	one.storing = v.load.now()
	if answer, err = v.conn.Call(ctx, end, give); err != nil {
		one.what, one.why = failure(err, unknownCommit), err.Error()
	} else if done, _ := answer.(map[string]any); !v.session.isKey && done["stored"] != true {
		one.what, one.why = odd, fmt.Sprint(answer)
	}
}

// fence reads an integer as the client gives it.
func fence(n any) int64 {
	switch n := n.(type) {
	case int64:
		return n
	case uint64:
		return int64(n)
	}
	return -1
}

// count reads the counter from the session's data.
func count(data any) (int, error) {
	text := fmt.Sprintf("%s", data)
	if data == nil || text == "" {
		return 0, nil
	}
	return strconv.Atoi(text)
}

// failure returns the outcome for an error. It returns unknown if the result of the request is not
// known.
func failure(err error, unknown outcome) outcome {
	var e *client.Error
	if !errors.As(err, &e) {
		return unknown // the connection ended or no answer came
	}
	switch {
	case e.Code == client.Busy:
		return busy
	case e.Code == client.Unavailable:
		return notDone
	case e.Code == client.Unreachable:
		return unknown
	case e.Code == client.Refused && harness.Detail(e, "reason") == "superseded":
		return superseded
	}
	return odd
}
