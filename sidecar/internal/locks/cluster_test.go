package locks

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

// These tests run a locker whose locks are owned by other hosts, which may not answer.

// unanswered makes the answers to one kind of command get lost. The command itself may be carried
// out or not.
func (h *fixture) unanswered(op command.Op, lost bool) {
	h.decide(func(ctx context.Context, c command.Command) (*answer, bool) {
		if c.Op() != op {
			return nil, false
		}
		if !lost {
			h.local.Do(ctx, command.Clone(c))
		}
		return &answer{err: command.ErrOutcomeUnknown}, true
	})
}

// releases returns the times at which the lock of client a was released.
func (h *fixture) releases() []time.Duration {
	return append(h.asks(command.OpSessionRevoke, "a"), h.asks(command.OpLockRelease, "a")...)
}

// TestAGrantThatNobodyHeardOfIsReleased: If a grant's answer is lost, the lock is released when the
// request or the client ends.
func TestAGrantThatNobodyHeardOfIsReleased(t *testing.T) {
	ends := map[string]func(*Client, command.Acquirer, context.CancelFunc){
		"close":          func(c *Client, _ command.Acquirer, _ context.CancelFunc) { c.Close() },
		"request's end":  func(c *Client, _ command.Acquirer, cancel context.CancelFunc) { cancel(); c.EndRequest() },
		"own release":    func(c *Client, cmd command.Acquirer, _ context.CancelFunc) { c.Do(context.Background(), release(cmd)) },
		"already closed": nil,
	}
	for _, kind := range both {
		for what, end := range ends {
			inside(t, nil, func(h *fixture, c *Client) {
				ctx, cancel := context.WithCancel(h.ctx)
				defer cancel()
				cmd := kind("a")
				h.unanswered(cmd.Op(), false)
				if end == nil {
					c.Close()
				}
				if _, err := c.Do(ctx, cmd); !errors.Is(err, command.ErrOutcomeUnknown) {
					t.Fatalf("%s: %v", what, err)
				}
				h.decide(nil)
				if end != nil {
					if h.isFree(kind("")) {
						t.Fatalf("%s: nothing was granted", what)
					}
					end(c, cmd, cancel)
				}
				if !h.isFree(kind("")) {
					t.Errorf("%s: the lock is still held", what)
				}
				if n := h.l.Held(); n != 0 {
					t.Errorf("%s: %d locks are counted as held", what, n)
				}
				asked := len(h.releases())
				if c.Close(); len(h.releases()) != asked {
					t.Errorf("%s: what is known to be released is released again", what)
				}
			})
		}
	}
}

// TestADoubtedGrantIsNotRenewed: A lock that may have been granted is not renewed, until a retry
// shows that it was granted.
func TestADoubtedGrantIsNotRenewed(t *testing.T) {
	inside(t, nil, func(h *fixture, c *Client) {
		h.unanswered(command.OpSessionOpen, false)
		c.Do(h.ctx, session("a"))
		h.decide(nil)
		time.Sleep(20 * time.Second)
		if n := len(h.asks(command.OpSessionRenew, "a")); n > 0 {
			t.Errorf("it was renewed %d times", n)
		}
		h.take(c, session("a"))
		time.Sleep(time.Minute)
		if h.isFree(session("")) || h.l.Held() != 1 {
			t.Errorf("after a retry it is not kept: %d are held", h.l.Held())
		}
	})
}

// TestTheReleaseOfADeadClientsLockIsTriedAgain: The release is repeated until its result is known,
// but only while the lease can still last.
func TestTheReleaseOfADeadClientsLockIsTriedAgain(t *testing.T) {
	for _, why := range []error{command.ErrOutcomeUnknown, command.ErrUnavailable, command.ErrReadOnly} {
		for _, kind := range both {
			silent := func(h *fixture, until time.Duration) {
				h.decide(func(ctx context.Context, c command.Command) (*answer, bool) {
					if c.Op() != command.OpSessionRevoke && c.Op() != command.OpLockRelease || h.now() >= until {
						return nil, false
					}
					<-ctx.Done()
					return &answer{err: why}, true
				})
			}
			inside(t, nil, func(h *fixture, c *Client) {
				h.take(c, kind("a"))
				silent(h, 10*time.Second)
				if c.Close(); h.now() > firstRelease {
					t.Errorf("the end of the client took %v", h.now())
				}
				time.Sleep(17*time.Second - h.now())
				if !h.isFree(kind("")) {
					t.Error("it is still held")
				}
			})
			inside(t, nil, func(h *fixture, c *Client) {
				h.take(c, kind("a"))
				silent(h, time.Hour)
				c.Close()
				time.Sleep(5 * time.Minute)
				asks := h.releases()
				if last := asks[len(asks)-1]; len(asks) < 5 || last > 32*time.Second {
					t.Errorf("asked %d times, at last at %v", len(asks), last)
				}
			})
			inside(t, nil, func(h *fixture, c *Client) {
				h.take(c, kind("a"))
				silent(h, time.Hour)
				c.Close()
				h.l.Stop()
				time.Sleep(time.Minute)
				if n := len(h.releases()); n > 2 {
					t.Errorf("a daemon that stops went on and asked %d times", n)
				}
			})
		}
	}
}

// TestASilentOwnerDelaysNoOthersLocks: An owner that does not answer delays neither the renewals
// nor the releases of other locks.
func TestASilentOwnerDelaysNoOthersLocks(t *testing.T) {
	inside(t, nil, func(h *fixture, c *Client) {
		h.take(c, session("a"))
		h.take(c, lock("b", true))
		h.decide(func(ctx context.Context, cmd command.Command) (*answer, bool) {
			if cmd.Op() == command.OpLockRenew {
				return nil, false
			}
			<-ctx.Done()
			return &answer{err: command.ErrOutcomeUnknown}, true
		})
		time.Sleep(45 * time.Second)
		want := []time.Duration{10 * time.Second, 20 * time.Second, 30 * time.Second, 40 * time.Second}
		if got := h.asks(command.OpLockRenew, "b"); !slices.Equal(got, want) {
			t.Errorf("the other lock was renewed at %v, want %v", got, want)
		}
		closed := make(chan bool)
		go func() {
			c.Close()
			close(closed)
		}()
		synctest.Wait()
		for op, token := range map[command.Op]string{command.OpSessionRevoke: "a", command.OpLockRelease: "b"} {
			if got := h.asks(op, token); len(got) != 1 || got[0] != 45*time.Second {
				t.Errorf("the release of %s was asked for at %v", token, got)
			}
		}
		<-closed
		time.Sleep(time.Minute) // until all retries have ended
	})
}

// TestALockThatNobodyCanDecideIsWaitedFor: The client waits until its time limit.
func TestALockThatNobodyCanDecideIsWaitedFor(t *testing.T) {
	inside(t, nil, func(h *fixture, c *Client) {
		h.decide(func(ctx context.Context, cmd command.Command) (*answer, bool) {
			return &answer{err: command.ErrUnavailable}, h.now() < 3*time.Second
		})
		open := session("a")
		if e := <-h.wait(c, open, 30*time.Second); e.err != nil || !open.Response.Locked || e.at < 3*time.Second || e.at > 3*time.Second+maxBackoff {
			t.Errorf("%+v", e)
		}
		h.decide(func(ctx context.Context, cmd command.Command) (*answer, bool) {
			return &answer{err: command.ErrUnavailable}, true
		})
		began := h.now()
		if e := <-h.wait(c, lock("b", true), 5*time.Second); !errors.Is(e.err, command.ErrUnavailable) || e.at-began != 5*time.Second {
			t.Errorf("%+v", e)
		}
		h.decide(nil)
	})
}

// TestWhatHappensElsewhereIsSeen: A change on another host is seen at once after Wake, and
// otherwise at the next check.
func TestWhatHappensElsewhereIsSeen(t *testing.T) {
	for what, w := range map[string]struct {
		tell func(*Locker)
		at   time.Duration
	}{
		"told":            {func(l *Locker) { l.Wake(space, false, "k") }, 1500 * time.Millisecond},
		"told of a flush": {func(l *Locker) { l.Wake(space, false, "") }, 1500 * time.Millisecond},
		"told of others": {func(l *Locker) {
			l.Wake(space, false, "other")
			l.Wake(space, true, "k")
			l.Wake(command.Keyspace{}, false, "k")
		}, 2 * time.Second},
		"not told": {func(*Locker) {}, 2 * time.Second},
	} {
		inside(t, func(c *Config) { c.LookAgain = time.Second }, func(h *fixture, c *Client) {
			watch := h.watch(c, "k", time.Minute)
			time.Sleep(1500 * time.Millisecond)
			set := &command.Set{Header: command.ForKey(space, []byte("k")), Value: []byte("v")}
			if _, err := h.local.Do(h.ctx, set); err != nil {
				t.Fatal(err)
			}
			w.tell(h.l)
			if e := <-watch; !e.changed || string(e.r.Response.Value) != "v" || e.at != w.at {
				t.Errorf("%s: %+v, want at %v", what, e, w.at)
			}
		})
	}
}

// TestAReleaseElsewhereWakesTheHead: A release on another host wakes the first waiter of the queue.
func TestAReleaseElsewhereWakesTheHead(t *testing.T) {
	inside(t, nil, func(h *fixture, c *Client) {
		other := h.client()
		held := session("elsewhere")
		if r, err := h.local.Do(h.ctx, held); err != nil || !held.Response.Locked {
			t.Fatal(r, err)
		}
		first, second := h.wait(c, session("a"), time.Minute), h.wait(other, session("b"), time.Minute)
		time.Sleep(1234 * time.Millisecond) // between two checks
		synctest.Wait()
		if _, err := h.local.Do(h.ctx, release(held)); err != nil {
			t.Fatal(err)
		}
		h.l.Wake(held.Keyspace, true, string(held.Key))
		h.granted(first, "the first of the queue", 1234*time.Millisecond)
		h.still(second, "the second of the queue")
	})
}

// TestALockThatAnEarlierDaemonGrantedIsFreeWhenItsClientLeft: The test covers a session's lock, and
// a shared lock with several holders.
func TestALockThatAnEarlierDaemonGrantedIsFreeWhenItsClientLeft(t *testing.T) {
	const left, there = 7, 8 // presence numbers of the clients
	withLeft := func(c *Config) {
		c.Needed = func(tenant string, h *command.Hold) (needed, known bool) {
			return h.Client.LivenessID == there, tenant == "default" && h.Client.LivenessID != 0
		}
	}
	for _, op := range []command.Op{command.OpSessionOpen, command.OpLockAcquire} {
		acquire := func(token string, presence int64) command.Acquirer {
			return commandtest.New(op, commandtest.Args{
				"Keyspace": space,
				"Key":      []byte("k"),
				"Token":    []byte(token),
				"Lease":    30 * time.Second,
				"Bound":    true,
				"Shared":   presence != 0,
				"Client":   &command.ClientInfo{LivenessID: presence},
			}).(command.Acquirer)
		}
		inside(t, withLeft, func(h *fixture, c *Client) {
			before := func(token string, presence int64) {
				if r, err := h.local.Do(h.ctx, acquire(token, presence)); err != nil || r.Status != command.OK {
					t.Fatalf("%s: %+v, %v", token, r, err)
				}
			}
			before("a", left)
			if op == command.OpLockAcquire {
				before("b", left)
			}
			r, err := c.Do(h.ctx, acquire("next", 0))
			if err != nil || r.Status != command.OK {
				t.Errorf("operation %d: %+v, %v", op, r, err)
			}
			h.at(0)
			c.EndRequest()

			before("c", there)
			next := acquire("next", 0)
			r, err = c.Wait(h.ctx, next, time.Second)
			if err != nil || r.Status != command.Busy || next.LockGrant().Holder.Token != "c" {
				t.Errorf("operation %d, while the client is there: %+v, %v", op, r, err)
			}
			h.at(time.Second)
		})
	}
}

// TestALockThatAnEarlierDaemonGrantedIsKeptWhileItsClientNeedsIt: The lock is kept for longer than
// its lease; a session lock at most for lock.max_hold.
func TestALockThatAnEarlierDaemonGrantedIsKeptWhileItsClientNeedsIt(t *testing.T) {
	for _, kind := range both {
		for needs, want := range map[time.Duration]time.Duration{5 * time.Minute: 5 * time.Minute, 15 * time.Minute: 10 * time.Minute} {
			if kind("").Op() == command.OpLockAcquire {
				want = needs
			}
			needed := func(c *Config) {
				began := time.Now()
				c.Needed = func(string, *command.Hold) (needed, known bool) { return time.Since(began) < needs, true }
			}
			inside(t, needed, func(h *fixture, c *Client) {
				before := kind("before")
				before.LockClaim().Bound, before.LockClaim().Lease = true, 30*time.Second
				h.local.Do(h.ctx, before)
				e := <-h.wait(c, kind("next"), time.Hour)
				if e.err != nil || e.r.Status != command.OK || e.at < want || e.at > want+time.Second {
					t.Errorf("the lock was needed for %v, and the next has it at %v: %+v, %v", needs, e.at, e.r, e.err)
				}
			})
		}
	}
}
