package locks

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/tests/check"
)

// fixture is a locker over a real store, in a synctest bubble with its own clock. It records every
// command that reaches the executor.
type fixture struct {
	t       *testing.T
	l       *Locker
	local   command.Executor
	born    time.Time
	reg     *prometheus.Registry
	log     *check.Log
	ctx     context.Context // of waits; ends with the test
	clients []*Client

	mu    sync.Mutex
	asked []asked                                                // guarded by mu
	hook  func(context.Context, command.Command) (*answer, bool) // guarded by mu
}

// asked is a command and the time when it arrived.
type asked struct {
	op    command.Op
	token string
	at    time.Duration
}

// answer is the answer of an executor.
type answer struct {
	r   command.Result
	err error
}

var space = command.Keyspace{Tenant: "default"}

// inside runs a test in a bubble, with one client. change can change the usual settings.
func inside(t *testing.T, change func(*Config), test func(h *fixture, c *Client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		h := &fixture{t: t, born: time.Now(), reg: prometheus.NewRegistry(), ctx: ctx}
		cfg := Config{Lease: 30 * time.Second, MaxHold: 10 * time.Minute, Metrics: NewMetrics(h.reg)}
		cfg.Log, h.log = check.NewLog()
		if change != nil {
			change(&cfg)
		}
		h.local = journal.NewLocal(store.New(store.Limits{}), func() int64 { return time.Now().UnixMilli() }, nil)
		h.l = New(h, cfg)
		test(h, h.client())
		cancel()
		for _, c := range h.clients {
			c.Close()
		}
	})
}

// client returns a client that is closed at the end of the test.
func (h *fixture) client() *Client {
	c := h.l.NewClient()
	h.clients = append(h.clients, c)
	return c
}

// Do makes the fixture the executor of its locker.
func (h *fixture) Do(ctx context.Context, c command.Command) (command.Result, error) {
	h.mu.Lock()
	h.asked = append(h.asked, asked{c.Op(), commandtest.Token(c), h.now()})
	hook := h.hook
	h.mu.Unlock()
	if hook != nil {
		if a, decided := hook(ctx, c); decided {
			return a.r, a.err
		}
	}
	return h.local.Do(ctx, c)
}

// decide lets hook answer commands instead of the store. hook returns true for the commands that it
// answers.
func (h *fixture) decide(hook func(context.Context, command.Command) (*answer, bool)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.hook = hook
}

// now returns the time since the start of the bubble.
func (h *fixture) now() time.Duration { return time.Since(h.born) }

// asks returns the times at which the executor received op for token.
func (h *fixture) asks(op command.Op, token string) (times []time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, a := range h.asked {
		if a.op == op && a.token == token {
			times = append(times, a.at)
		}
	}
	return times
}

// at fails the test unless the time since the start of the bubble is want.
func (h *fixture) at(want time.Duration) {
	h.t.Helper()
	if got := h.now(); got != want {
		h.t.Errorf("it is %v after the beginning, want %v", got, want)
	}
}

func session(token string) *command.SessionOpen {
	return &command.SessionOpen{
		Header: command.ForKey(space, []byte("sid")),
		Claim: command.Claim{
			Token:  []byte(token),
			Lease:  30 * time.Second,
			Client: &command.ClientInfo{PID: 7, Script: token + ".php"},
		},
	}
}

// both has the commands that take the lock of a session, and a named lock that is bound.
var both = []func(token string) command.Acquirer{
	func(token string) command.Acquirer { return session(token) },
	func(token string) command.Acquirer { return lock(token, true) },
}

func lock(token string, bound bool) *command.LockAcquire {
	return &command.LockAcquire{
		Header: command.ForKey(space, []byte("lock")),
		Claim:  command.Claim{Token: []byte(token), Bound: bound},
	}
}

// release returns the command that releases the lock of acquire.
func release(acquire command.Acquirer) command.Command {
	if acquire.Op() == command.OpSessionOpen {
		return &command.SessionRelease{Header: *acquire.Head(), Token: acquire.LockClaim().Token}
	}
	return &command.LockRelease{Header: *acquire.Head(), Token: acquire.LockClaim().Token}
}

// take takes a lock that is free.
func (h *fixture) take(c *Client, cmd command.Acquirer) *command.Grant {
	h.t.Helper()
	r, err := c.Do(h.ctx, cmd)
	if err != nil || r.Status != command.OK {
		h.t.Fatalf("%s is not granted its lock: %+v, %v", cmd.LockClaim().Token, r, err)
	}
	return cmd.LockGrant()
}

// ended is the result of a wait, and the time when it ended.
type ended struct {
	r   command.Result
	err error
	at  time.Duration
}

// wait starts a wait in its own goroutine. It returns when the waiter is in the queue.
func (h *fixture) wait(c *Client, cmd command.Acquirer, patience time.Duration) <-chan ended {
	done := make(chan ended, 1)
	go func() {
		r, err := c.Wait(h.ctx, cmd, patience)
		done <- ended{r, err, h.now()}
	}()
	synctest.Wait()
	return done
}

// granted fails the test unless the wait ends with the lock, at this time after the start.
func (h *fixture) granted(wait <-chan ended, what string, at time.Duration) {
	h.t.Helper()
	if e := <-wait; e.err != nil || e.r.Status != command.OK || e.at != at {
		h.t.Errorf("%s: %+v, want the lock at %v", what, e, at)
	}
}

// still fails the test if the wait has ended.
func (h *fixture) still(wait <-chan ended, what string) {
	h.t.Helper()
	synctest.Wait()
	select {
	case e := <-wait:
		h.t.Fatalf("%s does not wait any more: %+v", what, e)
	default:
	}
}

// isFree reports whether another client could take the lock now. It does not change the lock.
func (h *fixture) isFree(acquire command.Acquirer) bool {
	h.t.Helper()
	probe := command.Clone(acquire)
	probe.LockClaim().Token = []byte("probe")
	probe.LockClaim().Lease = time.Second
	r, err := h.local.Do(h.ctx, probe)
	if err != nil {
		h.t.Fatal(err)
	}
	if r.Status == command.OK {
		h.local.Do(h.ctx, release(probe))
	}
	return r.Status == command.OK
}

func TestBackOffWhenTheReleaseIsNotSeenHere(t *testing.T) {
	inside(t, nil, func(h *fixture, c *Client) {
		h.take(c, lock("a", false))
		w := h.wait(c, lock("b", false), time.Minute)
		time.Sleep(560 * time.Millisecond)
		h.local.Do(h.ctx, release(lock("a", false))) // the locker does not notice
		e := <-w
		if e.err != nil || e.r.Status != command.OK {
			t.Fatalf("%+v", e)
		}
		ms := time.Millisecond
		want := []time.Duration{0, 10 * ms, 30 * ms, 70 * ms, 150 * ms, 250 * ms, 350 * ms, 450 * ms, 550 * ms, 650 * ms}
		if got := h.asks(command.OpLockAcquire, "b"); !slices.Equal(got, want) {
			t.Errorf("it asked at %v, want %v", got, want)
		}
	})
}

func TestOnlyTheHeadOfAQueueAsks(t *testing.T) {
	inside(t, nil, func(h *fixture, c *Client) {
		h.take(c, lock("a", false))
		h.wait(c, lock("b", false), time.Minute)
		h.wait(c, lock("c", false), time.Minute)
		time.Sleep(10 * time.Second)
		if n := len(h.asks(command.OpLockAcquire, "c")); n > 0 {
			t.Errorf("the second in the queue asked %d times", n)
		}
		if n := len(h.asks(command.OpLockAcquire, "b")); n < 90 || n > 110 {
			t.Errorf("in ten seconds the first asked %d times, want about 100", n)
		}
		h.l.Stop()
	})
}

// A session's data can be large, and its owner can be another host that the waiter asks often.
func TestOnlyTheLastTryOfAWaitAsksForTheData(t *testing.T) {
	inside(t, nil, func(h *fixture, c *Client) {
		h.take(c, session("a"))
		var wanted []bool
		h.decide(func(_ context.Context, cmd command.Command) (*answer, bool) {
			if open, ok := cmd.(*command.SessionOpen); ok && string(open.Token) == "b" {
				wanted = append(wanted, open.ReadIfBusy)
			}
			return nil, false
		})
		b := session("b")
		b.ReadIfBusy = true
		<-h.wait(c, b, 5*time.Second)
		last := len(wanted) - 1
		if last < 10 || !wanted[last] || slices.Contains(wanted[:last], true) {
			t.Errorf("of %d tries the data was asked for by %v", len(wanted), wanted)
		}
	})
}

// TestTheLengthOfAQueueCostsNobodyTheLock: Thousands of clients increment one number. Each reads it
// under the lock. Some give up in the middle of the queue.
func TestTheLengthOfAQueueCostsNobodyTheLock(t *testing.T) {
	const waiters = 2_000 // more are too slow with the race detector
	inside(t, nil, func(h *fixture, c *Client) {
		holder := h.client()
		h.take(holder, session("holder"))
		number := 0 // guarded by the session's lock
		var gone atomic.Int64
		var all sync.WaitGroup
		for i := range waiters {
			c := h.client()
			all.Go(func() {
				ctx, cancel := context.WithCancel(h.ctx)
				defer cancel()
				if i%10 == 3 {
					time.AfterFunc(time.Second, cancel)
				}
				token := session(fmt.Sprint(i))
				r, err := c.Wait(ctx, token, time.Minute)
				switch {
				case errors.Is(err, context.Canceled):
					gone.Add(1)
				case err != nil || r.Status != command.OK:
					t.Errorf("waiter %d: %+v, %v", i, r, err)
				default:
					number++
					c.Do(h.ctx, release(token))
				}
			})
		}
		synctest.Wait()
		if n := h.l.Waiters(session("")); n != waiters {
			t.Errorf("%d wait", n)
		}
		time.Sleep(2 * time.Second)
		began := time.Now()
		holder.Do(h.ctx, release(session("holder")))
		all.Wait()
		if n := gone.Load(); n != waiters/10 || number != waiters-waiters/10 {
			t.Errorf("of %d, %d had the lock and %d gave up", waiters, number, n)
		}
		if took := time.Since(began); took > 0 {
			t.Errorf("the hand-overs took %v", took)
		}
	})
}

func TestNobodyIsGrantedALockAheadOfTheQueue(t *testing.T) {
	// Between a release and the grant to the first waiter, a new client must not get the lock.
	inside(t, nil, func(h *fixture, c *Client) {
		h.take(c, session("a"))
		w := h.wait(c, session("b"), time.Minute)
		h.local.Do(h.ctx, release(session("a"))) // the first waiter does not know yet
		r, err := c.Do(h.ctx, session("c"))
		if err != nil || r.Status != command.Busy {
			t.Errorf("one who came after the queue: %+v, %v", r, err)
		}
		h.granted(w, "the head", minBackoff)
	})
}

func TestTheHolderMayAskAgainThoughOthersWait(t *testing.T) {
	// The answer to the first request may have been lost. The same token gets the same grant at
	// once.
	detached := func(token string) command.Acquirer { return lock(token, false) }
	for _, kind := range append(both, detached) {
		inside(t, nil, func(h *fixture, c *Client) {
			other := h.client()
			first := h.take(c, kind("a"))
			w := h.wait(other, kind("b"), time.Minute)
			for _, again := range []*Client{c, other} {
				retry := kind("a")
				r, err := again.Do(h.ctx, retry)
				if err != nil || r.Status != command.OK || retry.LockGrant().FencingToken != first.FencingToken {
					t.Errorf("the same token again: %+v, %v; want fence %d", r, err, first.FencingToken)
				}
			}
			h.still(w, "the waiter")
			third := kind("c")
			r, err := other.Do(h.ctx, third)
			if holder := third.LockGrant().Holder; err != nil || r.Status != command.Busy || holder == nil || holder.Token != "a" {
				t.Errorf("another token: %+v, %v; want busy with the holder", r, err)
			}
		})
	}
}

func TestAWaiterWhoseRequestHasEndedIsDroppedBeforeAGrant(t *testing.T) {
	inside(t, nil, func(h *fixture, c *Client) {
		dead := h.client()
		h.take(c, session("a"))
		ctx, cancel := context.WithCancel(h.ctx)
		gone := make(chan error, 1)
		go func() {
			_, err := dead.Wait(ctx, session("b"), time.Minute)
			gone <- err
		}()
		synctest.Wait()
		next := h.wait(c, session("c"), time.Minute)
		cancel()
		dead.Close()
		if err := <-gone; !errors.Is(err, context.Canceled) {
			t.Errorf("the dead one's wait: %v", err)
		}
		before := len(h.asks(command.OpSessionOpen, "b"))
		c.Do(h.ctx, release(session("a")))
		h.granted(next, "the next", 0)
		if n := h.l.Waiting(); n != 0 {
			t.Errorf("then %d wait", n)
		}
		if n := len(h.asks(command.OpSessionOpen, "b")); n != before {
			t.Error("the dead one was asked for")
		}
		if r, err := dead.Do(h.ctx, session("d")); err == nil && r.Status == command.OK {
			t.Error("a client that closed was granted a lock")
		}
	})
}

func TestAGrantThatCrossedItsClientsEndIsReleased(t *testing.T) {
	for what, end := range map[string]func(c *Client, cancel func()){
		"the client closed":  func(c *Client, _ func()) { c.Close() },
		"the request ended":  func(c *Client, cancel func()) { cancel(); c.EndRequest() },
		"the daemon dropped": func(c *Client, cancel func()) { cancel() },
	} {
		for _, kind := range both {
			inside(t, nil, func(h *fixture, c *Client) {
				other := h.client()
				ctx, cancel := context.WithCancel(h.ctx)
				defer cancel()
				decided, goOn := make(chan bool), make(chan bool)
				h.decide(func(ctx context.Context, cmd command.Command) (*answer, bool) {
					if commandtest.Token(cmd) != "a" || cmd.Op() != kind("").Op() {
						return nil, false
					}
					r, err := h.local.Do(ctx, cmd) // the answer is on its way
					decided <- true
					<-goOn
					return &answer{r, err}, true
				})
				done := make(chan ended, 1)
				go func() {
					r, err := c.Do(ctx, kind("a"))
					done <- ended{r: r, err: err}
				}()
				<-decided
				w := h.wait(other, kind("b"), time.Minute)
				end(c, cancel)
				goOn <- true
				if e := <-done; !errors.Is(e.err, ErrClosed) {
					t.Errorf("%s: the grant was answered: %+v", what, e)
				}
				h.granted(w, what+": the next waiter", 0)
				if n := h.l.Held(); n != 1 {
					t.Errorf("%s: %d locks are held, want the waiter's", what, n)
				}
			})
		}
	}
}

func TestPromise4ALongHolderIsRenewedADetachedLockIsNot(t *testing.T) {
	inside(t, nil, func(h *fixture, c *Client) {
		h.take(c, session("a"))
		h.take(c, lock("bound", true))
		free := lock("free", false)
		free.Key, free.Lease = []byte("free"), 45*time.Second
		h.take(c, free)
		time.Sleep(44 * time.Second)
		synctest.Wait()
		if h.isFree(session("")) || h.isFree(lock("", true)) || h.isFree(free) {
			t.Error("a lock ended within its lease")
		}
		third := []time.Duration{10 * time.Second, 20 * time.Second, 30 * time.Second, 40 * time.Second}
		if got := h.asks(command.OpSessionRenew, "a"); !slices.Equal(got, third) {
			t.Errorf("the session's lock was renewed at %v, want %v", got, third)
		}
		if got := h.asks(command.OpLockRenew, "bound"); !slices.Equal(got, third) {
			t.Errorf("the bound lock was renewed at %v, want %v", got, third)
		}
		if got := h.asks(command.OpLockRenew, "free"); len(got) > 0 {
			t.Errorf("the detached lock was renewed at %v", got)
		}
		time.Sleep(time.Second)
		if !h.isFree(free) {
			t.Error("the detached lock outlived its lease")
		}
	})
}

// TestALockIsRenewedUntilTheLongestHold, which can be shorter than a lease. With 0 no lock is
// renewed.
func TestALockIsRenewedUntilTheLongestHold(t *testing.T) {
	for most, want := range map[time.Duration]time.Duration{0: 30 * time.Second, 5 * time.Second: 5 * time.Second, time.Minute: time.Minute} {
		inside(t, func(c *Config) { c.MaxHold = most }, func(h *fixture, c *Client) {
			h.take(c, session("a")) // asks for 30 s
			if e := <-h.wait(h.client(), session("b"), 5*time.Minute); e.r.Status != command.OK || e.at < want-2*time.Millisecond || e.at > want+2*time.Millisecond {
				t.Errorf("the waiter: %+v, want a grant after %v", e, want)
			}
			if most == 0 {
				return
			}
			time.Sleep(time.Second)
			synctest.Wait()
			if n := check.Metric(h.t, h.reg, "coatcheck_locks_lost_total"); n != 1 || h.l.Held() != 1 {
				t.Errorf("%v locks were counted as lost, %d as held", n, h.l.Held())
			}
			if log := h.log.String(); !strings.Contains(log, "a lock is not renewed any more") || !strings.Contains(log, "script=a.php") || !strings.Contains(log, "pid=7") {
				t.Errorf("the log does not say whose lock was lost: %s", log)
			}
		})
	}
}

// TestEachLockIsRenewedInTime, whether a lock with a shorter or a longer lease was taken before.
func TestEachLockIsRenewedInTime(t *testing.T) {
	inside(t, nil, func(h *fixture, c *Client) {
		h.take(c, lock("long", true)) // due in ten seconds
		time.Sleep(time.Second)
		s := session("short")
		s.Lease = time.Millisecond // raised to the minimum
		h.take(c, s)
		other := lock("other", true)
		other.Key = []byte("other")
		h.take(c, other)
		time.Sleep(30 * time.Second)
		if h.isFree(session("")) || h.isFree(lock("", true)) || h.isFree(other) {
			t.Error("a lock was not renewed")
		}
		c.EndRequest()
		time.Sleep(time.Minute) // the timer finds no lock
		h.take(c, session("later"))
		time.Sleep(time.Minute)
		if h.isFree(session("")) {
			t.Error("a lock taken after a quiet time is not renewed")
		}
	})
}

func TestALockThatWasTakenAwayIsReportedLost(t *testing.T) {
	inside(t, nil, func(h *fixture, c *Client) {
		h.take(c, lock("a", true))
		force := &command.LockForceRelease{Header: lock("", true).Header}
		c.Do(h.ctx, force)
		time.Sleep(11 * time.Second)
		synctest.Wait()
		if n := check.Metric(h.t, h.reg, "coatcheck_locks_lost_total"); n != 1 || h.l.Held() != 0 {
			t.Errorf("%v were counted as lost, %d as held", n, h.l.Held())
		}
	})
}

func TestReleasedLocksAreNotRenewed(t *testing.T) {
	for what, end := range map[string]command.Command{
		"release": release(session("a")),
		"destroy": &command.SessionDestroy{Header: command.ForKey(space, []byte("sid")), Token: []byte("a")},
		"commit": &command.SessionCommit{
			Header:    command.ForKey(space, []byte("sid")),
			Guard:     command.Guard{Token: []byte("a")},
			Release:   true,
			TTLMillis: 1000,
		},
	} {
		inside(t, nil, func(h *fixture, c *Client) {
			commandtest.Set(end, commandtest.Args{"FencingToken": h.take(c, session("a")).FencingToken})
			c.Do(h.ctx, end)
			if n := h.l.Held(); n != 0 {
				t.Errorf("%s: %d are counted as held", what, n)
			}
			time.Sleep(time.Minute)
			synctest.Wait()
			if n := len(h.asks(command.OpSessionRenew, "a")); n > 0 {
				t.Errorf("%s: renewed %d times", what, n)
			}
		})
	}
}

func TestARenewalThatOvertakesTheEndDoesNotReviveTheLock(t *testing.T) {
	// The timer fires, the client ends, its lock is released, and only then the renewal arrives.
	for what, end := range map[string]func(*Client){"close": (*Client).Close, "end of the request": (*Client).EndRequest} {
		inside(t, nil, func(h *fixture, c *Client) {
			h.take(c, session("a"))
			arrived, goOn := make(chan bool), make(chan bool)
			h.decide(func(_ context.Context, cmd command.Command) (*answer, bool) {
				if cmd.Op() == command.OpSessionRenew {
					arrived <- true
					<-goOn
				}
				return nil, false
			})
			<-arrived
			end(c)
			goOn <- true
			synctest.Wait()
			if !h.isFree(session("")) {
				t.Errorf("%s: the dead client's lock lives on", what)
			}
		})
	}
}

func TestEndOfTheRequestReleasesBoundLocksAndKeepsTheClient(t *testing.T) {
	inside(t, nil, func(h *fixture, c *Client) {
		h.take(c, session("a"))
		h.take(c, lock("bound", true))
		free := lock("free", false)
		free.Key = []byte("free")
		h.take(c, free)
		c.EndRequest()
		if !h.isFree(session("")) || !h.isFree(lock("", true)) {
			t.Error("a bound lock is still held")
		}
		if h.isFree(free) {
			t.Error("the detached lock is gone")
		}
		h.take(c, session("next request"))
		if n := h.l.Held(); n != 1 {
			t.Errorf("%d are counted as held, want 1", n)
		}
		if log := h.log.String(); strings.Contains(log, "next request") {
			t.Error("a token is in the log in full")
		}
	})
}

// TestAStopEndsWaitsAndLeavesLocksToTheirLeases: The clients continue with the next daemon.
func TestAStopEndsWaitsAndLeavesLocksToTheirLeases(t *testing.T) {
	inside(t, nil, func(h *fixture, c *Client) {
		other := h.client()
		held := h.take(c, session("a"))
		h.take(c, lock("a", true))
		w := h.wait(other, session("b"), time.Minute)
		watching := make(chan error, 1)
		go func() {
			key := &command.GetVersion{Header: command.ForKey(space, []byte("k"))}
			_, _, err := other.Watch(h.ctx, key, 1, time.Minute)
			watching <- err
		}()
		time.Sleep(25 * time.Second) // renewed at 20
		h.l.Stop()
		h.l.Stop()
		if e := <-w; !errors.Is(e.err, ErrStopping) {
			t.Errorf("the waiter: %+v", e)
		}
		if err := <-watching; !errors.Is(err, ErrStopping) {
			t.Errorf("the watcher: %v", err)
		}
		commit := &command.SessionCommit{
			Header:    command.ForKey(space, []byte("sid")),
			Guard:     command.Guard{Token: []byte("a"), FencingToken: held.FencingToken},
			TTLMillis: 1000,
		}
		if r, err := c.Do(h.ctx, commit); err != nil || !r.Applied {
			t.Errorf("the holder's commit: %+v, %v", r, err)
		}
		c.Close()
		other.Close()
		if h.l.Held() != 0 || h.l.Waiting() != 0 {
			t.Errorf("%d are counted as held, %d wait", h.l.Held(), h.l.Waiting())
		}
		time.Sleep(24 * time.Second)
		if h.isFree(session("")) || h.isFree(lock("", true)) {
			t.Error("a lock was released")
		}
		time.Sleep(time.Second)
		if !h.isFree(session("")) || !h.isFree(lock("", true)) {
			t.Error("a lock was renewed")
		}
	})
}

func TestSharedWaitersFollowEachOther(t *testing.T) {
	inside(t, nil, func(h *fixture, c *Client) {
		shared := func(token string) command.Acquirer {
			cmd := lock(token, true)
			cmd.Shared = true
			return cmd
		}
		h.take(c, lock("writer", true))
		r1, r2 := h.wait(c, shared("r1"), time.Minute), h.wait(c, shared("r2"), time.Minute)
		w := h.wait(c, lock("w2", true), time.Minute)
		r3 := h.wait(c, shared("r3"), time.Minute)
		c.Do(h.ctx, release(lock("writer", true)))
		h.granted(r1, "the first reader", 0)
		h.granted(r2, "the second reader", 0)
		h.still(w, "the writer behind them")
		h.still(r3, "the reader behind the writer") // otherwise readers could starve it
		c.Do(h.ctx, release(shared("r1")))
		c.Do(h.ctx, release(shared("r2")))
		h.granted(w, "the writer", 0)
		c.Do(h.ctx, release(lock("w2", true)))
		h.granted(r3, "the last reader", 0)
	})
}

func TestWaitersForSlotsFollowEachOther(t *testing.T) {
	inside(t, nil, func(h *fixture, c *Client) {
		slot := func(token string, slots int) command.Acquirer {
			cmd := lock(token, true)
			cmd.Shared, cmd.MaxHolders = true, slots
			return cmd
		}
		h.take(c, slot("a", 2))
		h.take(c, slot("b", 2))
		first, second := h.wait(c, slot("c", 2), time.Minute), h.wait(c, slot("d", 2), time.Minute)
		h.still(first, "the first waiter")
		c.Do(h.ctx, release(slot("a", 2)))
		h.granted(first, "the first waiter", 0)
		h.still(second, "the second waiter")
		alone := h.wait(c, slot("e", 1), time.Minute)
		c.Do(h.ctx, release(slot("b", 2)))
		h.granted(second, "the second waiter", 0)
		c.Do(h.ctx, release(slot("c", 2)))
		h.still(alone, "the waiter for the only slot")
		c.Do(h.ctx, release(slot("d", 2)))
		h.granted(alone, "the waiter for the only slot", 0)
	})
}

func TestAnUnreachableReleaseMayBeRetried(t *testing.T) {
	inside(t, nil, func(h *fixture, c *Client) {
		h.take(c, session("a"))
		h.decide(func(_ context.Context, cmd command.Command) (*answer, bool) {
			if cmd.Op() == command.OpSessionRelease {
				return &answer{err: command.ErrOutcomeUnknown}, true
			}
			return nil, false
		})
		if _, err := c.Do(h.ctx, release(session("a"))); !errors.Is(err, command.ErrOutcomeUnknown) {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if h.isFree(session("")) {
			t.Error("a lock whose release did not arrive is not renewed, although its client lives")
		}
		c.Close()
		if !h.isFree(session("")) {
			t.Error("it was not released with its client")
		}
	})
}

func TestRenewalGoesOnWhenTheOwnerIsAwayForAWhile(t *testing.T) {
	inside(t, nil, func(h *fixture, c *Client) {
		h.take(c, session("a"))
		h.decide(func(ctx context.Context, cmd command.Command) (*answer, bool) {
			if cmd.Op() == command.OpSessionRenew && h.now() < 15*time.Second {
				<-ctx.Done() // the owner does not answer
				return &answer{err: errors.Join(command.ErrOutcomeUnknown, ctx.Err())}, true
			}
			return nil, false
		})
		time.Sleep(45 * time.Second)
		synctest.Wait()
		if h.isFree(session("")) {
			t.Error("the lease was not saved by a later renewal")
		}
		if log := h.log.String(); !strings.Contains(log, "could not renew a lock, trying again") {
			t.Errorf("the log does not tell: %s", log)
		}
	})
}

func TestShortHidesWhatItShortens(t *testing.T) {
	for in, want := range map[string]string{"": "", "abc": "abc", "abcdef": "abcdef", "abcdefg": "abcdef…"} {
		if got := Short(in); got != want {
			t.Errorf("Short(%q) is %q, want %q", in, got, want)
		}
	}
}

func TestMillisecondsDoNotOverflow(t *testing.T) {
	for _, n := range []int64{1 << 62, math.MaxInt64, math.MaxInt64 / 1_000_000 * 2} {
		if got := Milliseconds(n); got < 100*365*24*time.Hour {
			t.Errorf("%d ms are %v", n, got)
		}
	}
}

// heapBytes returns the size of the live heap.
func heapBytes() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// TestBoundLocksAreAccountedForAsTheyTakeMemory: memory.limit also limits the memory for the
// renewal of bound locks.
func TestBoundLocksAreAccountedForAsTheyTakeMemory(t *testing.T) {
	const n = 3_000
	for what, op := range map[string]command.Op{"session": command.OpSessionOpen, "lock": command.OpLockAcquire} {
		for _, length := range []int{32, 2000} {
			s := store.New(store.Limits{})
			l := New(journal.NewLocal(s, func() int64 { return time.Now().UnixMilli() }, nil), Config{
				Lease: time.Hour, MaxHold: time.Hour, Log: slog.Default(), Metrics: NewMetrics(prometheus.NewRegistry()),
			})
			client := l.NewClient()
			before := heapBytes()
			for i := range n {
				id := fmt.Appendf(nil, "%0*d", length, i)
				c := commandtest.New(op, commandtest.Args{"Keyspace": space, "Key": id, "Token": id[length-32:], "Bound": true})
				if _, err := client.Do(context.Background(), c); err != nil {
					t.Fatal(err)
				}
			}
			took := heapBytes() - before
			told := commandtest.Run(s.Apply, &command.GetStats{}).Response.Bytes
			if told < took*80/100 || told > took*120/100 {
				t.Errorf("%s, names of %d bytes: %d bytes are accounted for, they take %d", what, length, told/n, took/n)
			}
			runtime.KeepAlive(client)
		}
	}
}
