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
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// fixture is a locker over a real store, in a synctest bubble with its own clock. It records every
// command that reaches the executor.
type fixture struct {
	t       *testing.T
	locker  *Locker
	local   command.Executor
	start   time.Time
	reg     *prometheus.Registry
	log     *check.Log
	ctx     context.Context // canceled when the test finishes
	clients []*Client

	mu    sync.Mutex
	calls []executorCall                                               // guarded by mu
	hook  func(context.Context, command.Command) (*stubResponse, bool) // guarded by mu
}

// executorCall records a command received by the executor.
type executorCall struct {
	op    command.Op
	token string
	at    time.Duration
}

// stubResponse replaces the store's response to an intercepted command.
type stubResponse struct {
	r   command.Result
	err error
}

var testKeyspace = command.Keyspace{Tenant: "default"}

// runWithFixture runs test in a synctest bubble. configure, if not nil, adjusts the default Config.
func runWithFixture(t *testing.T, configure func(*Config), test func(f *fixture, c *Client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		f := &fixture{t: t, start: time.Now(), reg: prometheus.NewRegistry(), ctx: ctx}
		cfg := Config{Lease: 30 * time.Second, MaxHold: 10 * time.Minute, Metrics: NewMetrics(f.reg)}
		cfg.Log, f.log = check.NewLog()
		if configure != nil {
			configure(&cfg)
		}
		f.local = journal.NewLocal(store.New(store.Limits{}), func() int64 { return time.Now().UnixMilli() }, nil)
		f.locker = New(f, cfg)
		test(f, f.newClient())
		cancel()
		for _, c := range f.clients {
			c.Close()
		}
	})
}

// newClient returns a client that is closed at the end of the test.
func (f *fixture) newClient() *Client {
	c := f.locker.NewClient()
	f.clients = append(f.clients, c)
	return c
}

// Do implements command.Executor.
func (f *fixture) Do(ctx context.Context, c command.Command) (command.Result, error) {
	f.mu.Lock()
	f.calls = append(f.calls, executorCall{c.Op(), commandtest.Token(c), f.elapsed()})
	hook := f.hook
	f.mu.Unlock()
	if hook != nil {
		if stub, handled := hook(ctx, c); handled {
			return stub.r, stub.err
		}
	}
	return f.local.Do(ctx, c)
}

// intercept passes each command to hook first. If hook returns true, the store is bypassed.
func (f *fixture) intercept(hook func(context.Context, command.Command) (*stubResponse, bool)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.hook = hook
}

// elapsed returns the time since the start of the bubble.
func (f *fixture) elapsed() time.Duration { return time.Since(f.start) }

// callTimes returns the times at which the executor received op for token.
func (f *fixture) callTimes(op command.Op, token string) (times []time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, call := range f.calls {
		if call.op == op && call.token == token {
			times = append(times, call.at)
		}
	}
	return times
}

func session(token string) *command.SessionOpen {
	return &command.SessionOpen{
		Header: command.ForKey(testKeyspace, []byte("sid")),
		Claim: command.Claim{
			Token:  []byte(token),
			Lease:  30 * time.Second,
			Client: &command.ClientInfo{PID: 7, Route: token + ".php"},
		},
	}
}

// boundLockKinds builds acquire commands for a session lock and for a bound named lock.
var boundLockKinds = []func(token string) command.Acquirer{
	func(token string) command.Acquirer { return session(token) },
	func(token string) command.Acquirer { return lock(token, true) },
}

func lock(token string, bound bool) *command.LockAcquire {
	return &command.LockAcquire{
		Header: command.ForKey(testKeyspace, []byte("lock")),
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

func (f *fixture) mustAcquire(c *Client, cmd command.Acquirer) *command.Grant {
	f.t.Helper()
	r, err := c.Do(f.ctx, cmd)
	if err != nil || r.Status != command.OK {
		f.t.Fatalf("acquire with token %s: %+v, %v", cmd.LockClaim().Token, r, err)
	}
	return cmd.LockGrant()
}

type waitResult struct {
	r   command.Result
	err error
	at  time.Duration
}

// startWait waits for a lock in the background and returns once the waiter is queued.
func (f *fixture) startWait(c *Client, cmd command.Acquirer, timeout time.Duration) <-chan waitResult {
	done := make(chan waitResult, 1)
	go func() {
		r, err := c.Enqueue(cmd)(f.ctx, timeout)
		done <- waitResult{r, err, f.elapsed()}
	}()
	synctest.Wait()
	return done
}

// assertGranted checks that the wait acquires its lock at the given elapsed time.
func (f *fixture) assertGranted(wait <-chan waitResult, name string, at time.Duration) {
	f.t.Helper()
	if got := <-wait; got.err != nil || got.r.Status != command.OK || got.at != at {
		f.t.Errorf("%s: %+v, want the lock at %v", name, got, at)
	}
}

func (f *fixture) assertWaiting(wait <-chan waitResult, name string) {
	f.t.Helper()
	synctest.Wait()
	select {
	case got := <-wait:
		f.t.Fatalf("%s returned %+v, want it to keep waiting", name, got)
	default:
	}
}

// isFree probes whether another token can acquire the lock.
func (f *fixture) isFree(acquire command.Acquirer) bool {
	f.t.Helper()
	probe := command.Clone(acquire)
	probe.LockClaim().Token = []byte("probe")
	probe.LockClaim().Lease = time.Second
	r, err := f.local.Do(f.ctx, probe)
	if err != nil {
		f.t.Fatal(err)
	}
	if r.Status == command.OK {
		f.local.Do(f.ctx, release(probe))
	}
	return r.Status == command.OK
}

func TestWait_PollsWithBackoff(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		f.mustAcquire(c, lock("a", false))
		w := f.startWait(c, lock("b", false), time.Minute)
		time.Sleep(560 * time.Millisecond)
		f.local.Do(f.ctx, release(lock("a", false))) // bypasses the locker, like a remote release
		got := <-w
		if got.err != nil || got.r.Status != command.OK {
			t.Fatalf("%+v", got)
		}
		ms := time.Millisecond
		want := []time.Duration{0, 10 * ms, 30 * ms, 70 * ms, 150 * ms, 250 * ms, 350 * ms, 450 * ms, 550 * ms, 650 * ms}
		if got := f.callTimes(command.OpLockAcquire, "b"); !slices.Equal(got, want) {
			t.Errorf("polled at %v, want %v", got, want)
		}
	})
}

func TestWait_OnlyHeadPolls(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		f.mustAcquire(c, lock("a", false))
		f.startWait(c, lock("b", false), time.Minute)
		f.startWait(c, lock("c", false), time.Minute)
		time.Sleep(10 * time.Second)
		if n := len(f.callTimes(command.OpLockAcquire, "c")); n > 0 {
			t.Errorf("the second waiter polled %d times, want 0", n)
		}
		if n := len(f.callTimes(command.OpLockAcquire, "b")); n < 90 || n > 110 {
			t.Errorf("the head polled %d times in 10s, want about 100", n)
		}
		f.locker.Stop()
	})
}

// Session data can be large, and every poll may cross the network.
func TestWait_ReadsBusySessionOnlyOnFinalAttempt(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		f.mustAcquire(c, session("a"))
		var readIfBusy []bool
		f.intercept(func(_ context.Context, cmd command.Command) (*stubResponse, bool) {
			if open, ok := cmd.(*command.SessionOpen); ok && string(open.Token) == "b" {
				readIfBusy = append(readIfBusy, open.ReadIfBusy)
			}
			return nil, false
		})
		b := session("b")
		b.ReadIfBusy = true
		<-f.startWait(c, b, 5*time.Second)
		last := len(readIfBusy) - 1
		if last < 10 || !readIfBusy[last] || slices.Contains(readIfBusy[:last], true) {
			t.Errorf("ReadIfBusy in %d attempts = %v, want only the last to be true", len(readIfBusy), readIfBusy)
		}
	})
}

// Each waiter increments a counter under the lock. One in ten cancels while queued.
func TestWait_LongQueueServesAllWaiters(t *testing.T) {
	const waiters = 2_000 // more are too slow with the race detector
	runWithFixture(t, nil, func(f *fixture, _ *Client) {
		holder := f.newClient()
		f.mustAcquire(holder, session("holder"))
		counter := 0 // guarded by the session's lock
		var canceled atomic.Int64
		var wg sync.WaitGroup
		for i := range waiters {
			c := f.newClient()
			wg.Go(func() {
				ctx, cancel := context.WithCancel(f.ctx)
				defer cancel()
				if i%10 == 3 {
					time.AfterFunc(time.Second, cancel)
				}
				open := session(fmt.Sprint(i))
				r, err := c.Enqueue(open)(ctx, time.Minute)
				switch {
				case errors.Is(err, context.Canceled):
					canceled.Add(1)
				case err != nil || r.Status != command.OK:
					t.Errorf("waiter %d: %+v, %v", i, r, err)
				default:
					counter++
					c.Do(f.ctx, release(open))
				}
			})
		}
		synctest.Wait()
		if n := f.locker.Waiters(session("")); n != waiters {
			t.Errorf("only %d waiters are queued", n)
		}
		time.Sleep(2 * time.Second)
		start := time.Now()
		holder.Do(f.ctx, release(session("holder")))
		wg.Wait()
		if n := canceled.Load(); n != waiters/10 || counter != waiters-waiters/10 {
			t.Errorf("of %d waiters, %d acquired the lock and %d canceled", waiters, counter, n)
		}
		if elapsed := time.Since(start); elapsed > 0 {
			t.Errorf("draining the queue took %v, want no delay", elapsed)
		}
	})
}

func TestAcquire_DoesNotBypassQueue(t *testing.T) {
	// Between a release and the grant to the first waiter, a new client must not get the lock.
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		f.mustAcquire(c, session("a"))
		w := f.startWait(c, session("b"), time.Minute)
		f.local.Do(f.ctx, release(session("a"))) // does not wake the head
		r, err := c.Do(f.ctx, session("c"))
		if err != nil || r.Status != command.Busy {
			t.Errorf("acquire behind a queue = %+v, %v; want Busy", r, err)
		}
		f.assertGranted(w, "the head", minBackoff)
	})
}

func TestAcquire_IsIdempotentDespiteWaiters(t *testing.T) {
	// A retry after a lost response must immediately return the original grant.
	detached := func(token string) command.Acquirer { return lock(token, false) }
	for _, kind := range append(boundLockKinds, detached) {
		runWithFixture(t, nil, func(f *fixture, c *Client) {
			other := f.newClient()
			first := f.mustAcquire(c, kind("a"))
			w := f.startWait(other, kind("b"), time.Minute)
			for _, client := range []*Client{c, other} {
				retry := kind("a")
				r, err := client.Do(f.ctx, retry)
				if err != nil || r.Status != command.OK || retry.LockGrant().FencingToken != first.FencingToken {
					t.Errorf("retry = %+v, %v; want fencing token %d", r, err, first.FencingToken)
				}
			}
			f.assertWaiting(w, "the waiter")
			third := kind("c")
			r, err := other.Do(f.ctx, third)
			if holder := third.LockGrant().Holder; err != nil || r.Status != command.Busy || holder == nil || holder.Token != "a" {
				t.Errorf("another token: %+v, %v; want busy with the holder", r, err)
			}
		})
	}
}

func TestWait_DequeuesCanceledWaiter(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		disconnected := f.newClient()
		f.mustAcquire(c, session("a"))
		ctx, cancel := context.WithCancel(f.ctx)
		canceled := make(chan error, 1)
		go func() {
			_, err := disconnected.Enqueue(session("b"))(ctx, time.Minute)
			canceled <- err
		}()
		synctest.Wait()
		next := f.startWait(c, session("c"), time.Minute)
		cancel()
		disconnected.Close()
		if err := <-canceled; !errors.Is(err, context.Canceled) {
			t.Errorf("wait returned %v, want context.Canceled", err)
		}
		before := len(f.callTimes(command.OpSessionOpen, "b"))
		c.Do(f.ctx, release(session("a")))
		f.assertGranted(next, "the next waiter", 0)
		if n := f.locker.Waiting(); n != 0 {
			t.Errorf("Waiting = %d, want 0", n)
		}
		if n := len(f.callTimes(command.OpSessionOpen, "b")); n != before {
			t.Error("the canceled waiter kept polling")
		}
		if r, err := disconnected.Do(f.ctx, session("d")); err == nil && r.Status == command.OK {
			t.Error("a closed client acquired a lock")
		}
	})
}

func TestAcquire_ReleasesGrantRacingWithDisconnect(t *testing.T) {
	for name, end := range map[string]func(c *Client, cancel func()){
		"client closed":    func(c *Client, _ func()) { c.Close() },
		"request finished": func(c *Client, cancel func()) { cancel(); c.EndRequest() },
		"context canceled": func(_ *Client, cancel func()) { cancel() },
	} {
		for _, kind := range boundLockKinds {
			runWithFixture(t, nil, func(f *fixture, c *Client) {
				other := f.newClient()
				ctx, cancel := context.WithCancel(f.ctx)
				defer cancel()
				executed, resume := make(chan bool), make(chan bool)
				f.intercept(func(ctx context.Context, cmd command.Command) (*stubResponse, bool) {
					if commandtest.Token(cmd) != "a" || cmd.Op() != kind("").Op() {
						return nil, false
					}
					r, err := f.local.Do(ctx, cmd) // granted, but the response is delayed
					executed <- true
					<-resume
					return &stubResponse{r, err}, true
				})
				done := make(chan waitResult, 1)
				go func() {
					r, err := c.Do(ctx, kind("a"))
					done <- waitResult{r: r, err: err}
				}()
				<-executed
				w := f.startWait(other, kind("b"), time.Minute)
				end(c, cancel)
				resume <- true
				if got := <-done; !errors.Is(got.err, ErrClosed) {
					t.Errorf("%s: got %+v, want ErrClosed", name, got)
				}
				f.assertGranted(w, name+": the next waiter", 0)
				if n := f.locker.Held(); n != 1 {
					t.Errorf("%s: %d locks are held, want the waiter's", name, n)
				}
			})
		}
	}
}

func TestGuarantee4_RenewsOnlyBoundLocks(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		f.mustAcquire(c, session("a"))
		f.mustAcquire(c, lock("bound", true))
		detached := lock("detached", false)
		detached.Key = []byte("detached")
		detached.Lease = 45 * time.Second
		f.mustAcquire(c, detached)
		time.Sleep(44 * time.Second)
		synctest.Wait()
		if f.isFree(session("")) || f.isFree(lock("", true)) || f.isFree(detached) {
			t.Error("a lock expired prematurely")
		}
		wantRenewals := []time.Duration{10 * time.Second, 20 * time.Second, 30 * time.Second, 40 * time.Second}
		if got := f.callTimes(command.OpSessionRenew, "a"); !slices.Equal(got, wantRenewals) {
			t.Errorf("the session's lock was renewed at %v, want %v", got, wantRenewals)
		}
		if got := f.callTimes(command.OpLockRenew, "bound"); !slices.Equal(got, wantRenewals) {
			t.Errorf("the bound lock was renewed at %v, want %v", got, wantRenewals)
		}
		if got := f.callTimes(command.OpLockRenew, "detached"); len(got) > 0 {
			t.Errorf("the detached lock was renewed at %v", got)
		}
		time.Sleep(time.Second)
		if !f.isFree(detached) {
			t.Error("the detached lock outlived its lease")
		}
	})
}

// MaxHold may be shorter than the lease. Zero disables renewal.
func TestRenew_StopsAtMaxHold(t *testing.T) {
	for maxHold, want := range map[time.Duration]time.Duration{0: 30 * time.Second, 5 * time.Second: 5 * time.Second, time.Minute: time.Minute} {
		runWithFixture(t, func(c *Config) { c.MaxHold = maxHold }, func(f *fixture, c *Client) {
			f.mustAcquire(c, session("a")) // requests a 30s lease
			if got := <-f.startWait(f.newClient(), session("b"), 5*time.Minute); got.r.Status != command.OK || got.at < want-2*time.Millisecond || got.at > want+2*time.Millisecond {
				t.Errorf("the waiter: %+v, want a grant after %v", got, want)
			}
			if maxHold == 0 {
				return
			}
			time.Sleep(time.Second)
			synctest.Wait()
			if n := check.Metric(f.t, f.reg, "coatcheck_locks_lost_total"); n != 1 || f.locker.Held() != 1 {
				t.Errorf("lost = %v, held = %d; want 1, 1", n, f.locker.Held())
			}
			if log := f.log.String(); !strings.Contains(log, "lock lost") || !strings.Contains(log, "route=a.php") || !strings.Contains(log, "pid=7") {
				t.Errorf("the log does not identify the holder of the lost lock: %s", log)
			}
		})
	}
}

// The shared timer must fire for the earliest renewal, regardless of acquisition order.
func TestRenew_MixedLeases(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		f.mustAcquire(c, lock("long", true)) // due in ten seconds
		time.Sleep(time.Second)
		s := session("short")
		s.Lease = time.Millisecond // raised to the minimum
		f.mustAcquire(c, s)
		other := lock("other", true)
		other.Key = []byte("other")
		f.mustAcquire(c, other)
		time.Sleep(30 * time.Second)
		if f.isFree(session("")) || f.isFree(lock("", true)) || f.isFree(other) {
			t.Error("a lock was not renewed")
		}
		c.EndRequest()
		time.Sleep(time.Minute) // the timer fires with nothing to renew
		f.mustAcquire(c, session("later"))
		time.Sleep(time.Minute)
		if f.isFree(session("")) {
			t.Error("a lock acquired after an idle period was not renewed")
		}
	})
}

func TestRenew_ReportsForceReleasedLockAsLost(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		f.mustAcquire(c, lock("a", true))
		force := &command.LockForceRelease{Header: lock("", true).Header}
		c.Do(f.ctx, force)
		time.Sleep(11 * time.Second)
		synctest.Wait()
		if n := check.Metric(f.t, f.reg, "coatcheck_locks_lost_total"); n != 1 || f.locker.Held() != 0 {
			t.Errorf("lost = %v, held = %d; want 1, 0", n, f.locker.Held())
		}
	})
}

func TestRenew_StopsAfterRelease(t *testing.T) {
	for name, end := range map[string]command.Command{
		"release": release(session("a")),
		"destroy": &command.SessionDestroy{Header: command.ForKey(testKeyspace, []byte("sid")), Token: []byte("a")},
		"commit": &command.SessionCommit{
			Header:    command.ForKey(testKeyspace, []byte("sid")),
			Guard:     command.Guard{Token: []byte("a")},
			Release:   true,
			TTLMillis: 1000,
		},
	} {
		runWithFixture(t, nil, func(f *fixture, c *Client) {
			commandtest.Set(end, commandtest.Args{"FencingToken": f.mustAcquire(c, session("a")).FencingToken})
			c.Do(f.ctx, end)
			if n := f.locker.Held(); n != 0 {
				t.Errorf("%s: Held = %d, want 0", name, n)
			}
			time.Sleep(time.Minute)
			synctest.Wait()
			if n := len(f.callTimes(command.OpSessionRenew, "a")); n > 0 {
				t.Errorf("%s: renewed %d times", name, n)
			}
		})
	}
}

func TestRenew_DoesNotReviveAbandonedLock(t *testing.T) {
	// An in-flight renewal reaches the store after the release.
	for name, end := range map[string]func(*Client){"close": (*Client).Close, "end of the request": (*Client).EndRequest} {
		runWithFixture(t, nil, func(f *fixture, c *Client) {
			f.mustAcquire(c, session("a"))
			arrived, resume := make(chan bool), make(chan bool)
			f.intercept(func(_ context.Context, cmd command.Command) (*stubResponse, bool) {
				if cmd.Op() == command.OpSessionRenew {
					arrived <- true
					<-resume
				}
				return nil, false
			})
			<-arrived
			end(c)
			resume <- true
			synctest.Wait()
			if !f.isFree(session("")) {
				t.Errorf("%s: the late renewal revived the lock", name)
			}
		})
	}
}

func TestEndRequest_ReleasesOnlyBoundLocks(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		f.mustAcquire(c, session("a"))
		f.mustAcquire(c, lock("bound", true))
		detached := lock("detached", false)
		detached.Key = []byte("detached")
		f.mustAcquire(c, detached)
		c.EndRequest()
		if !f.isFree(session("")) || !f.isFree(lock("", true)) {
			t.Error("a bound lock is still held")
		}
		if f.isFree(detached) {
			t.Error("the detached lock was released")
		}
		f.mustAcquire(c, session("next request"))
		if n := f.locker.Held(); n != 1 {
			t.Errorf("Held = %d, want 1", n)
		}
		if log := f.log.String(); strings.Contains(log, "next request") {
			t.Error("the log contains a full token")
		}
	})
}

// Holders must be able to resume after a restart.
func TestStop_FailsWaitsAndRetainsLocks(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		other := f.newClient()
		held := f.mustAcquire(c, session("a"))
		f.mustAcquire(c, lock("a", true))
		w := f.startWait(other, session("b"), time.Minute)
		watching := make(chan error, 1)
		go func() {
			key := &command.GetVersion{Header: command.ForKey(testKeyspace, []byte("k"))}
			_, _, err := other.Watch(f.ctx, key, 1, time.Minute)
			watching <- err
		}()
		time.Sleep(25 * time.Second) // last renewed at 20s
		f.locker.Stop()
		f.locker.Stop()
		if got := <-w; !errors.Is(got.err, ErrStopping) {
			t.Errorf("the waiter: %+v", got)
		}
		if err := <-watching; !errors.Is(err, ErrStopping) {
			t.Errorf("the watcher: %v", err)
		}
		commit := &command.SessionCommit{
			Header:    command.ForKey(testKeyspace, []byte("sid")),
			Guard:     command.Guard{Token: []byte("a"), FencingToken: held.FencingToken},
			TTLMillis: 1000,
		}
		if r, err := c.Do(f.ctx, commit); err != nil || !r.Applied {
			t.Errorf("the holder's commit: %+v, %v", r, err)
		}
		c.Close()
		other.Close()
		if f.locker.Held() != 0 || f.locker.Waiting() != 0 {
			t.Errorf("Held = %d, Waiting = %d; want 0, 0", f.locker.Held(), f.locker.Waiting())
		}
		time.Sleep(24 * time.Second)
		if f.isFree(session("")) || f.isFree(lock("", true)) {
			t.Error("a lock was released")
		}
		time.Sleep(time.Second)
		if !f.isFree(session("")) || !f.isFree(lock("", true)) {
			t.Error("a lock was renewed")
		}
	})
}

func TestWait_SharedLockIsFIFO(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		shared := func(token string) command.Acquirer {
			cmd := lock(token, true)
			cmd.Shared = true
			return cmd
		}
		f.mustAcquire(c, lock("writer", true))
		r1 := f.startWait(c, shared("r1"), time.Minute)
		r2 := f.startWait(c, shared("r2"), time.Minute)
		w := f.startWait(c, lock("w2", true), time.Minute)
		r3 := f.startWait(c, shared("r3"), time.Minute)
		c.Do(f.ctx, release(lock("writer", true)))
		f.assertGranted(r1, "the first reader", 0)
		f.assertGranted(r2, "the second reader", 0)
		f.assertWaiting(w, "the writer behind them")
		f.assertWaiting(r3, "the reader behind the writer") // otherwise readers could starve it
		c.Do(f.ctx, release(shared("r1")))
		c.Do(f.ctx, release(shared("r2")))
		f.assertGranted(w, "the writer", 0)
		c.Do(f.ctx, release(lock("w2", true)))
		f.assertGranted(r3, "the last reader", 0)
	})
}

func TestWait_SemaphoreIsFIFO(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		slot := func(token string, slots int) command.Acquirer {
			cmd := lock(token, true)
			cmd.Shared = true
			cmd.Slots = slots
			return cmd
		}
		f.mustAcquire(c, slot("a", 2))
		f.mustAcquire(c, slot("b", 2))
		first := f.startWait(c, slot("c", 2), time.Minute)
		second := f.startWait(c, slot("d", 2), time.Minute)
		f.assertWaiting(first, "the first waiter")
		c.Do(f.ctx, release(slot("a", 2)))
		f.assertGranted(first, "the first waiter", 0)
		f.assertWaiting(second, "the second waiter")
		exclusive := f.startWait(c, slot("e", 1), time.Minute)
		c.Do(f.ctx, release(slot("b", 2)))
		f.assertGranted(second, "the second waiter", 0)
		c.Do(f.ctx, release(slot("c", 2)))
		f.assertWaiting(exclusive, "the waiter for the only slot")
		c.Do(f.ctx, release(slot("d", 2)))
		f.assertGranted(exclusive, "the waiter for the only slot", 0)
	})
}

func TestWait_LightRequestsDoNotStarveHeavyWaiter(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		slots := func(token string, weight int) command.Acquirer {
			cmd := lock(token, true)
			cmd.Shared = true
			cmd.Slots = 3
			cmd.Weight = weight
			return cmd
		}
		f.mustAcquire(c, slots("holder", 1))
		heavy := f.startWait(c, slots("heavy", 3), time.Minute)
		if r, err := c.Do(f.ctx, slots("try", 1)); err != nil || r.Status != command.Busy {
			t.Errorf("a light request without a wait = %+v, %v, want Busy", r, err)
		}
		if got := <-f.startWait(c, slots("impatient", 1), time.Second); got.err != nil || got.r.Status != command.Busy {
			t.Errorf("a light waiter that timed out = %+v, want Busy", got)
		}
		light := f.startWait(c, slots("light", 1), time.Minute)
		c.Do(f.ctx, release(slots("holder", 1)))
		f.assertGranted(heavy, "the heavy waiter", time.Second)
		f.assertWaiting(light, "the light waiter")
		c.Do(f.ctx, release(slots("heavy", 3)))
		f.assertGranted(light, "the light waiter", time.Second)
	})
}

func TestSessionLock_StaysBoundAfterFailedRelease(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		f.mustAcquire(c, session("a"))
		f.intercept(func(_ context.Context, cmd command.Command) (*stubResponse, bool) {
			if cmd.Op() == command.OpSessionRelease {
				return &stubResponse{err: command.ErrOutcomeUnknown}, true
			}
			return nil, false
		})
		if _, err := c.Do(f.ctx, release(session("a"))); !errors.Is(err, command.ErrOutcomeUnknown) {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if f.isFree(session("")) {
			t.Error("renewal stopped after the failed release")
		}
		c.Close()
		if !f.isFree(session("")) {
			t.Error("Close did not release the lock")
		}
	})
}

func TestRenew_RetriesAfterLeaderOutage(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		f.mustAcquire(c, session("a"))
		f.intercept(func(ctx context.Context, cmd command.Command) (*stubResponse, bool) {
			if cmd.Op() == command.OpSessionRenew && f.elapsed() < 15*time.Second {
				<-ctx.Done() // unresponsive leader
				return &stubResponse{err: errors.Join(command.ErrOutcomeUnknown, ctx.Err())}, true
			}
			return nil, false
		})
		time.Sleep(45 * time.Second)
		synctest.Wait()
		if f.isFree(session("")) {
			t.Error("the lock expired, want the renewal to be retried")
		}
		if log := f.log.String(); !strings.Contains(log, "failed to renew lock, retrying") {
			t.Errorf("the failed renewal was not logged: %s", log)
		}
	})
}

func TestLog_IdentifiesLocks(t *testing.T) {
	namedLock := func(name string) command.Acquirer {
		return &command.LockAcquire{
			Header: command.ForKey(testKeyspace, []byte(name)),
			Claim:  command.Claim{Token: []byte("a"), Bound: true},
		}
	}
	longest := strings.Repeat("x", 256)
	for name, test := range map[string]struct {
		acquire command.Acquirer
		want    string
	}{
		"named lock":   {acquire: namedLock("laravel_unique_job:SendInvoice:42"), want: "laravel_unique_job:SendInvoice:42"},
		"longest name": {acquire: namedLock(longest), want: longest},
		"longer name":  {acquire: namedLock(longest + "y"), want: longest + "…"},
		"session lock": {acquire: session("a"), want: string(command.HandleOf("sid"))},
	} {
		t.Run(name, func(t *testing.T) {
			runWithFixture(t, nil, func(f *fixture, c *Client) {
				f.mustAcquire(c, test.acquire)
				c.EndRequest()
				if log := f.log.String(); !strings.Contains(log, " lock="+test.want+" ") {
					t.Errorf("the log does not contain lock=%s: %s", test.want, log)
				}
			})
		})
	}
}

func TestMilliseconds_Saturates(t *testing.T) {
	for _, n := range []int64{1 << 62, math.MaxInt64, math.MaxInt64 / 1_000_000 * 2} {
		if got := Milliseconds(n); got < 100*365*24*time.Hour {
			t.Errorf("Milliseconds(%d) = %v, want at least 100 years", n, got)
		}
	}
}

// memory.limit must also cover the locker's bookkeeping for bound locks.
func TestBoundLocks_MemoryAccounting(t *testing.T) {
	const n = 3_000
	for name, op := range map[string]command.Op{"session": command.OpSessionOpen, "lock": command.OpLockAcquire} {
		for _, length := range []int{32, 2000} {
			s := store.New(store.Limits{})
			l := New(journal.NewLocal(s, func() int64 { return time.Now().UnixMilli() }, nil), Config{
				Lease: time.Hour, MaxHold: time.Hour, Log: slog.Default(), Metrics: NewMetrics(prometheus.NewRegistry()),
			})
			client := l.NewClient()
			before := check.HeapBytes()
			for i := range n {
				id := fmt.Appendf(nil, "%0*d", length, i)
				c := commandtest.New(op, commandtest.Args{"Keyspace": testKeyspace, "Key": id, "Token": id[length-32:], "Bound": true})
				if _, err := client.Do(context.Background(), c); err != nil {
					t.Fatal(err)
				}
			}
			allocated := check.HeapBytes() - before
			accounted := commandtest.Run(s.Apply, &command.GetStats{}).Response.Bytes
			if accounted < allocated*80/100 || accounted > allocated*120/100 {
				t.Errorf("%s with a %d-byte name: accounted %d bytes, allocated %d", name, length, accounted/n, allocated/n)
			}
			runtime.KeepAlive(client)
		}
	}
}

// Unlike a session's lease, that of a named lock cannot be renewed once it has expired.
func TestRenew_ShorterLeaseAdvancesTimer(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		f.mustAcquire(c, session("long")) // due in ten seconds
		short := lock("short", true)
		short.Lease = time.Second
		f.mustAcquire(c, short)
		time.Sleep(5 * time.Second)
		if f.isFree(short) {
			t.Error("a live client lost its lock")
		}
	})
}

// The release finds no active lease to revoke, so the store accepts the renewal that follows it.
func TestRenew_DoesNotReviveExpiredAbandonedLock(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		f.mustAcquire(c, session("a"))
		resume := make(chan struct{})
		f.intercept(func(_ context.Context, cmd command.Command) (*stubResponse, bool) {
			if cmd.Op() == command.OpSessionRenew {
				<-resume
			}
			return nil, false
		})
		time.Sleep(time.Minute)
		c.Close()
		close(resume)
		synctest.Wait()
		if !f.isFree(session("")) {
			t.Error("the late renewal revived the lock")
		}
	})
}
