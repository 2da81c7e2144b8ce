package locks

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// These tests simulate remote leaders, which may be unresponsive.

// dropResponses executes commands of type op but reports ErrOutcomeUnknown.
func (f *fixture) dropResponses(op command.Op) {
	f.intercept(func(ctx context.Context, c command.Command) (*stubResponse, bool) {
		if c.Op() != op {
			return nil, false
		}
		f.local.Do(ctx, command.Clone(c))
		return &stubResponse{err: command.ErrOutcomeUnknown}, true
	})
}

// releaseTimes returns the times of the release attempts for token "a".
func (f *fixture) releaseTimes() []time.Duration {
	return append(f.callTimes(command.OpSessionRevoke, "a"), f.callTimes(command.OpLockRelease, "a")...)
}

type reserverFunc func(bytes int64) error

func (f reserverFunc) Reserve(bytes int64) error { return f(bytes) }

// The response to a grant is lost, and an unlocked write enlarges the session before the retry. The
// request then fails with an error that says nothing of the first attempt.
func TestUnknownGrant_IsReleasedAfterOversizedRetry(t *testing.T) {
	for name, reserveErr := range map[string]error{"no memory": errors.New("no memory"), "no leader": nil} {
		runWithFixture(t, nil, func(f *fixture, c *Client) {
			const size = 1 << 20
			f.intercept(func(ctx context.Context, cmd command.Command) (*stubResponse, bool) {
				if cmd.Head().MaxResponseBytes == size {
					return &stubResponse{err: command.ErrUnavailable}, true
				}
				f.local.Do(ctx, command.Clone(cmd))
				return &stubResponse{r: command.RefuseSize(command.ResponseTooLarge, size)}, true
			})
			ctx := WithReserver(f.ctx, reserverFunc(func(int64) error { return reserveErr }))
			if _, err := c.Do(ctx, session("a")); err == nil {
				t.Errorf("%s: the request succeeded", name)
			}
			f.intercept(nil)
			c.EndRequest()
			if !f.isFree(session("")) {
				t.Errorf("%s: the lock is still held", name)
			}
		})
	}
}

// A lock whose grant response was lost must not outlive the request or the connection.
func TestUnknownGrant_IsReleased(t *testing.T) {
	cleanups := map[string]func(*Client, command.Acquirer, context.CancelFunc){
		"close":            func(c *Client, _ command.Acquirer, _ context.CancelFunc) { c.Close() },
		"end of request":   func(c *Client, _ command.Acquirer, cancel context.CancelFunc) { cancel(); c.EndRequest() },
		"explicit release": func(c *Client, cmd command.Acquirer, _ context.CancelFunc) { c.Do(context.Background(), release(cmd)) },
		"already closed":   nil,
	}
	for _, kind := range boundLockKinds {
		for name, cleanup := range cleanups {
			runWithFixture(t, nil, func(f *fixture, c *Client) {
				ctx, cancel := context.WithCancel(f.ctx)
				defer cancel()
				cmd := kind("a")
				f.dropResponses(cmd.Op())
				if cleanup == nil {
					c.Close()
				}
				if _, err := c.Do(ctx, cmd); !errors.Is(err, command.ErrOutcomeUnknown) {
					t.Fatalf("%s: %v", name, err)
				}
				f.intercept(nil)
				if cleanup != nil {
					if f.isFree(kind("")) {
						t.Fatalf("%s: nothing was granted", name)
					}
					cleanup(c, cmd, cancel)
				}
				if !f.isFree(kind("")) {
					t.Errorf("%s: the lock is still held", name)
				}
				if n := f.locker.Held(); n != 0 {
					t.Errorf("%s: Held = %d, want 0", name, n)
				}
				attempts := len(f.releaseTimes())
				c.Close()
				if len(f.releaseTimes()) != attempts {
					t.Errorf("%s: the lock was released twice", name)
				}
			})
		}
	}
}

func TestSessionWaiter_SurvivesLeaderFailureDuringPoll(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		f.mustAcquire(c, session("a"))
		f.dropResponses(command.OpSessionOpen)
		waiter := f.startWait(f.newClient(), session("b"), time.Minute)
		time.Sleep(time.Second)
		f.intercept(nil)
		c.EndRequest()
		if got := <-waiter; got.err != nil || got.r.Status != command.OK {
			t.Errorf("the waiter got %+v", got)
		}
	})
}

// stopDuringPoll shuts down as the server does, while the command that wait has sent is in flight.
// The command then fails with pollErr, or is executed if that is nil. It returns the error of wait.
func (f *fixture) stopDuringPoll(c *Client, pollErr error, wait func(context.Context) error) error {
	ctx, cancel := context.WithCancel(f.ctx)
	f.intercept(func(context.Context, command.Command) (*stubResponse, bool) {
		<-ctx.Done()
		return &stubResponse{err: pollErr}, pollErr != nil
	})
	done := make(chan error)
	go func() { done <- wait(ctx) }()
	synctest.Wait()
	f.intercept(nil)
	f.locker.Stop()
	cancel()
	c.Close()
	return <-done
}

// Only ErrStopping makes a client resume its wait after the restart.
func TestStop_DuringPollOfLock(t *testing.T) {
	for name, tc := range map[string]struct {
		cmd           command.Acquirer
		pollErr, want error
	}{
		"session, granted":      {cmd: session("a"), want: ErrStopping},
		"session, no response":  {cmd: session("a"), pollErr: command.ErrOutcomeUnknown, want: ErrStopping},
		"bound, granted":        {cmd: lock("a", true), want: ErrStopping},
		"bound, no response":    {cmd: lock("a", true), pollErr: command.ErrOutcomeUnknown, want: ErrStopping},
		"detached, granted":     {cmd: lock("a", false), want: ErrStopping},
		"detached, no response": {cmd: lock("a", false), pollErr: command.ErrOutcomeUnknown, want: command.ErrOutcomeUnknown},
	} {
		runWithFixture(t, nil, func(f *fixture, c *Client) {
			err := f.stopDuringPoll(c, tc.pollErr, func(ctx context.Context) error {
				_, err := c.Enqueue(tc.cmd)(ctx, time.Minute)
				return err
			})
			if !errors.Is(err, tc.want) {
				t.Errorf("%s: error = %v, want %v", name, err, tc.want)
			}
			if !f.isFree(session("")) || !f.isFree(lock("", true)) {
				t.Errorf("%s: the lock is still held", name)
			}
		})
	}
}

func TestStop_DuringPollOfWatch(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		err := f.stopDuringPoll(c, context.Canceled, func(ctx context.Context) error {
			_, _, err := c.Watch(ctx, &command.GetVersion{Header: command.ForKey(testKeyspace, []byte("k"))}, 1, time.Minute)
			return err
		})
		if !errors.Is(err, ErrStopping) {
			t.Errorf("error = %v, want ErrStopping", err)
		}
	})
}

func TestUnknownGrant_IsNotRenewedUntilConfirmed(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		f.dropResponses(command.OpSessionOpen)
		c.Do(f.ctx, session("a"))
		f.intercept(nil)
		time.Sleep(20 * time.Second)
		if n := len(f.callTimes(command.OpSessionRenew, "a")); n > 0 {
			t.Errorf("the unconfirmed lock was renewed %d times", n)
		}
		f.mustAcquire(c, session("a"))
		time.Sleep(time.Minute)
		if f.isFree(session("")) || f.locker.Held() != 1 {
			t.Errorf("the confirmed lock is not renewed; Held = %d", f.locker.Held())
		}
	})
}

// Retries stop on success, when the lease expires, or on shutdown.
func TestClose_RetriesFailedRelease(t *testing.T) {
	for _, releaseErr := range []error{command.ErrOutcomeUnknown, command.ErrUnavailable, command.ErrReadOnly} {
		for _, kind := range boundLockKinds {
			stallReleases := func(f *fixture, until time.Duration) {
				f.intercept(func(ctx context.Context, c command.Command) (*stubResponse, bool) {
					if c.Op() != command.OpSessionRevoke && c.Op() != command.OpLockRelease || f.elapsed() >= until {
						return nil, false
					}
					<-ctx.Done()
					return &stubResponse{err: releaseErr}, true
				})
			}
			runWithFixture(t, nil, func(f *fixture, c *Client) {
				f.mustAcquire(c, kind("a"))
				stallReleases(f, 10*time.Second)
				c.Close()
				if f.elapsed() > releaseTimeout {
					t.Errorf("Close took %v", f.elapsed())
				}
				time.Sleep(17*time.Second - f.elapsed())
				if !f.isFree(kind("")) {
					t.Error("the lock is still held after the leader recovered")
				}
			})
			runWithFixture(t, nil, func(f *fixture, c *Client) {
				f.mustAcquire(c, kind("a"))
				stallReleases(f, time.Hour)
				c.Close()
				time.Sleep(5 * time.Minute)
				attempts := f.releaseTimes()
				if last := attempts[len(attempts)-1]; len(attempts) < 5 || last > 32*time.Second {
					t.Errorf("%d attempts, the last at %v; want at least 5, all within the lease", len(attempts), last)
				}
			})
			runWithFixture(t, nil, func(f *fixture, c *Client) {
				f.mustAcquire(c, kind("a"))
				stallReleases(f, time.Hour)
				c.Close()
				f.locker.Stop()
				time.Sleep(time.Minute)
				if n := len(f.releaseTimes()); n > 2 {
					t.Errorf("%d attempts despite Stop, want at most 2", n)
				}
			})
		}
	}
}

func TestUnresponsiveLeader_DoesNotDelayOtherLocks(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		f.mustAcquire(c, session("a"))
		f.mustAcquire(c, lock("b", true))
		f.intercept(func(ctx context.Context, cmd command.Command) (*stubResponse, bool) {
			if cmd.Op() == command.OpLockRenew {
				return nil, false
			}
			<-ctx.Done()
			return &stubResponse{err: command.ErrOutcomeUnknown}, true
		})
		time.Sleep(45 * time.Second)
		want := []time.Duration{10 * time.Second, 20 * time.Second, 30 * time.Second, 40 * time.Second}
		if got := f.callTimes(command.OpLockRenew, "b"); !slices.Equal(got, want) {
			t.Errorf("the other lock was renewed at %v, want %v", got, want)
		}
		closed := make(chan bool)
		go func() {
			c.Close()
			close(closed)
		}()
		synctest.Wait()
		for op, token := range map[command.Op]string{command.OpSessionRevoke: "a", command.OpLockRelease: "b"} {
			if got := f.callTimes(op, token); len(got) != 1 || got[0] != 45*time.Second {
				t.Errorf("release of %s attempted at %v, want once at 45s", token, got)
			}
		}
		<-closed
		time.Sleep(time.Minute) // let the background retries finish
	})
}

func TestWait_RetriesWhileUnavailable(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		f.intercept(func(context.Context, command.Command) (*stubResponse, bool) {
			return &stubResponse{err: command.ErrUnavailable}, f.elapsed() < 3*time.Second
		})
		open := session("a")
		if got := <-f.startWait(c, open, 30*time.Second); got.err != nil || !open.Response.Locked || got.at < 3*time.Second || got.at > 3*time.Second+maxBackoff {
			t.Errorf("%+v", got)
		}
		f.intercept(func(context.Context, command.Command) (*stubResponse, bool) {
			return &stubResponse{err: command.ErrUnavailable}, true
		})
		start := f.elapsed()
		if got := <-f.startWait(c, lock("b", true), 5*time.Second); !errors.Is(got.err, command.ErrUnavailable) || got.at-start != 5*time.Second {
			t.Errorf("%+v", got)
		}
		f.intercept(nil)
	})
}

// A remote change is observed immediately after Wake, and otherwise at the next poll.
func TestWatch_ObservesRemoteChange(t *testing.T) {
	for name, tt := range map[string]struct {
		notify func(*Locker)
		at     time.Duration
	}{
		"key notification":   {func(l *Locker) { l.Wake(testKeyspace, false, "k") }, 1500 * time.Millisecond},
		"flush notification": {func(l *Locker) { l.Wake(testKeyspace, false, "") }, 1500 * time.Millisecond},
		"unrelated notifications": {func(l *Locker) {
			l.Wake(testKeyspace, false, "other")
			l.Wake(testKeyspace, true, "k")
			l.Wake(command.Keyspace{}, false, "k")
		}, 2 * time.Second},
		"no notification": {func(*Locker) {}, 2 * time.Second},
	} {
		runWithFixture(t, func(c *Config) { c.PollInterval = time.Second }, func(f *fixture, c *Client) {
			watch := f.startWatch(c, "k", time.Minute)
			time.Sleep(1500 * time.Millisecond)
			set := &command.Set{Header: command.ForKey(testKeyspace, []byte("k")), Value: []byte("v")}
			if _, err := f.local.Do(f.ctx, set); err != nil {
				t.Fatal(err)
			}
			tt.notify(f.locker)
			if got := <-watch; !got.changed || string(got.r.Response.Value) != "v" || got.at != tt.at {
				t.Errorf("%s: %+v, want at %v", name, got, tt.at)
			}
		})
	}
}

func TestWake_SignalsQueueHead(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		other := f.newClient()
		held := session("remote")
		if r, err := f.local.Do(f.ctx, held); err != nil || !held.Response.Locked {
			t.Fatal(r, err)
		}
		first := f.startWait(c, session("a"), time.Minute)
		second := f.startWait(other, session("b"), time.Minute)
		time.Sleep(1234 * time.Millisecond) // between two polls
		synctest.Wait()
		if _, err := f.local.Do(f.ctx, release(held)); err != nil {
			t.Fatal(err)
		}
		f.locker.Wake(held.Keyspace, true, string(held.Key))
		f.assertGranted(first, "the first waiter", 1234*time.Millisecond)
		f.assertWaiting(second, "the second waiter")
	})
}

// A framework's lock object keeps its token from one request of a worker to the next.
func TestBackgroundRelease_DoesNotFreeReacquiredLock(t *testing.T) {
	for _, kind := range boundLockKinds {
		runWithFixture(t, nil, func(f *fixture, c *Client) {
			f.mustAcquire(c, kind("a"))
			f.intercept(func(context.Context, command.Command) (*stubResponse, bool) {
				return &stubResponse{err: command.ErrOutcomeUnknown}, true
			})
			c.EndRequest()
			f.intercept(nil)
			f.mustAcquire(c, kind("a"))
			time.Sleep(2 * releaseRetryInterval)
			if f.isFree(kind("")) {
				t.Errorf("%v: the retry of an earlier release freed the lock", kind("").Op())
			}
		})
	}
}

func TestBackgroundRenewal_DoesNotShortenReacquiredLock(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		leaderReturns := make(chan struct{})
		f.mustAcquire(c, lock("a", true))
		f.intercept(func(ctx context.Context, cmd command.Command) (*stubResponse, bool) {
			if cmd.Op() != command.OpLockRenew {
				return nil, false
			}
			select {
			case <-leaderReturns:
				return nil, false
			case <-ctx.Done():
				return &stubResponse{err: command.ErrOutcomeUnknown}, true
			}
		})
		time.Sleep(f.locker.cfg.Lease/3 + time.Millisecond)
		c.Do(f.ctx, release(lock("a", true)))
		detached := lock("a", false)
		detached.Lease = time.Hour
		f.mustAcquire(c, detached)
		close(leaderReturns)
		time.Sleep(time.Hour - time.Minute)
		if f.isFree(lock("", true)) {
			t.Error("the renewal of an earlier acquisition shortened the lease")
		}
	})
}
