package locks

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// These tests run a locker whose locks are owned by other hosts, which may not answer.

// unanswered makes the answers to one kind of command get lost. The command itself may be carried
// out or not.
func (h *fixture) unanswered(op store.Op, lost bool) {
	h.decide(func(ctx context.Context, c *store.Command) (*answer, bool) {
		if c.Op != op {
			return nil, false
		}
		if !lost {
			own := *c
			h.local.Do(ctx, &own)
		}
		return &answer{err: journal.ErrUnreachable}, true
	})
}

// releases returns the times at which the lock of client a was released.
func (h *fixture) releases() []time.Duration {
	return append(h.asks(store.OpSessionLapse, "a"), h.asks(store.OpLockRelease, "a")...)
}

// TestAGrantThatNobodyHeardOfIsReleased: If a grant's answer is lost, the lock is released when the
// request or the client ends.
func TestAGrantThatNobodyHeardOfIsReleased(t *testing.T) {
	ends := map[string]func(*Client, *store.Command, context.CancelFunc){
		"close":          func(c *Client, _ *store.Command, _ context.CancelFunc) { c.Close() },
		"request's end":  func(c *Client, _ *store.Command, cancel context.CancelFunc) { cancel(); c.EndRequest() },
		"own release":    func(c *Client, cmd *store.Command, _ context.CancelFunc) { c.Do(context.Background(), release(cmd)) },
		"already closed": nil,
	}
	for _, kind := range both {
		for what, end := range ends {
			inside(t, nil, func(h *fixture, c *Client) {
				ctx, cancel := context.WithCancel(h.ctx)
				defer cancel()
				cmd := kind("a")
				h.unanswered(cmd.Op, false)
				if end == nil {
					c.Close()
				}
				if _, err := c.Do(ctx, cmd); !errors.Is(err, journal.ErrUnreachable) {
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
		h.unanswered(store.OpSessionOpen, false)
		c.Do(h.ctx, session("a"))
		h.decide(nil)
		time.Sleep(20 * time.Second)
		if n := len(h.asks(store.OpSessionRenew, "a")); n > 0 {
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
	for _, why := range []error{journal.ErrUnreachable, journal.ErrNotDecided, journal.ErrCannotKeep} {
		for _, kind := range both {
			silent := func(h *fixture, until time.Duration) {
				h.decide(func(ctx context.Context, c *store.Command) (*answer, bool) {
					if c.Op != store.OpSessionLapse && c.Op != store.OpLockRelease || h.now() >= until {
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
		h.decide(func(ctx context.Context, cmd *store.Command) (*answer, bool) {
			if cmd.Op == store.OpLockRenew {
				return nil, false
			}
			<-ctx.Done()
			return &answer{err: journal.ErrUnreachable}, true
		})
		time.Sleep(45 * time.Second)
		want := []time.Duration{10 * time.Second, 20 * time.Second, 30 * time.Second, 40 * time.Second}
		if got := h.asks(store.OpLockRenew, "b"); !slices.Equal(got, want) {
			t.Errorf("the other lock was renewed at %v, want %v", got, want)
		}
		closed := make(chan bool)
		go func() {
			c.Close()
			close(closed)
		}()
		synctest.Wait()
		for op, token := range map[store.Op]string{store.OpSessionLapse: "a", store.OpLockRelease: "b"} {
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
		h.decide(func(ctx context.Context, cmd *store.Command) (*answer, bool) {
			return &answer{err: journal.ErrNotDecided}, h.now() < 3*time.Second
		})
		if e := <-h.wait(c, session("a"), 30*time.Second); e.err != nil || !e.r.Locked || e.at < 3*time.Second || e.at > 3*time.Second+maxBackoff {
			t.Errorf("%+v", e)
		}
		h.decide(func(ctx context.Context, cmd *store.Command) (*answer, bool) {
			return &answer{err: journal.ErrNotDecided}, true
		})
		began := h.now()
		if e := <-h.wait(c, lock("b", true), 5*time.Second); !errors.Is(e.err, journal.ErrNotDecided) || e.at-began != 5*time.Second {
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
			l.Wake(store.Space{}, false, "k")
		}, 2 * time.Second},
		"not told": {func(*Locker) {}, 2 * time.Second},
	} {
		inside(t, func(c *Config) { c.LookAgain = time.Second }, func(h *fixture, c *Client) {
			watch := h.watch(c, "k", time.Minute)
			time.Sleep(1500 * time.Millisecond)
			set := &store.Command{Op: store.OpSet, Space: space, Key: []byte("k"), Value: []byte("v")}
			if _, err := h.local.Do(h.ctx, set); err != nil {
				t.Fatal(err)
			}
			w.tell(h.l)
			if e := <-watch; !e.changed || string(e.r.Value) != "v" || e.at != w.at {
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
		if r, err := h.local.Do(h.ctx, held); err != nil || !r.Locked {
			t.Fatal(r, err)
		}
		first, second := h.wait(c, session("a"), time.Minute), h.wait(other, session("b"), time.Minute)
		time.Sleep(1234 * time.Millisecond) // between two checks
		synctest.Wait()
		if _, err := h.local.Do(h.ctx, release(held)); err != nil {
			t.Fatal(err)
		}
		h.l.Wake(held.Space, true, string(held.Key))
		h.granted(first, "the first of the queue", 1234*time.Millisecond)
		h.still(second, "the second of the queue")
	})
}

// TestALockThatAnEarlierDaemonGrantedIsFreeWhenItsClientLeft: The test covers a session's lock, and
// a shared lock with several holders.
func TestALockThatAnEarlierDaemonGrantedIsFreeWhenItsClientLeft(t *testing.T) {
	const left, there = 7, 8 // presence numbers of the clients
	withLeft := func(c *Config) {
		c.Needed = func(tenant string, h *store.Hold) (needed, known bool) {
			return h.Who.Presence == there, tenant == "default" && h.Who.Presence != 0
		}
	}
	for _, op := range []store.Op{store.OpSessionOpen, store.OpLockAcquire} {
		command := func(token string, presence int64) *store.Command {
			return &store.Command{
				Op: op, Space: space, Key: []byte("k"), Token: []byte(token), Lease: 30_000, Bound: true,
				Shared: presence != 0, Who: &store.Who{Presence: presence},
			}
		}
		inside(t, withLeft, func(h *fixture, c *Client) {
			before := func(token string, presence int64) {
				if r, err := h.local.Do(h.ctx, command(token, presence)); err != nil || r.Status != store.OK {
					t.Fatalf("%s: %+v, %v", token, r, err)
				}
			}
			before("a", left)
			if op == store.OpLockAcquire {
				before("b", left)
			}
			r, err := c.Do(h.ctx, command("next", 0))
			if err != nil || r.Status != store.OK {
				t.Errorf("operation %d: %+v, %v", op, r, err)
			}
			h.at(0)
			c.EndRequest()

			before("c", there)
			r, err = c.Wait(h.ctx, command("next", 0), time.Second)
			if err != nil || r.Status != store.Busy || r.Holder.Token != "c" {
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
			if kind("").Op == store.OpLockAcquire {
				want = needs
			}
			needed := func(c *Config) {
				began := time.Now()
				c.Needed = func(string, *store.Hold) (needed, known bool) { return time.Since(began) < needs, true }
			}
			inside(t, needed, func(h *fixture, c *Client) {
				before := kind("before")
				before.Bound, before.Lease = true, 30_000
				h.local.Do(h.ctx, before)
				e := <-h.wait(c, kind("next"), time.Hour)
				if e.err != nil || e.r.Status != store.OK || e.at < want || e.at > want+time.Second {
					t.Errorf("the lock was needed for %v, and the next has it at %v: %+v, %v", needs, e.at, e.r, e.err)
				}
			})
		}
	}
}
