package locks

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// releaser is one way for token "a" to give up a lock.
type releaser struct {
	kind  func(token string) command.Acquirer
	build func(acquire command.Acquirer) command.Command
}

var releasers = map[string]releaser{
	"session release": {kind: boundLockKinds[0], build: release},
	"session commit":  {kind: boundLockKinds[0], build: commitAndRelease},
	"session destroy": {kind: boundLockKinds[0], build: destroy},
	"lock release":    {kind: boundLockKinds[1], build: release},
}

func commitAndRelease(open command.Acquirer) command.Command {
	guard := command.Guard{Token: open.LockClaim().Token, FencingToken: open.LockGrant().FencingToken}
	return &command.SessionCommit{Header: *open.Head(), Guard: guard, Release: true, TTLMillis: 60_000}
}

func destroy(open command.Acquirer) command.Command {
	return &command.SessionDestroy{Header: *open.Head(), Token: open.LockClaim().Token}
}

// acquireReleasable acquires a lock with token "a", and returns the command that gives it up.
func (f *fixture) acquireReleasable(c *Client, r releaser) command.Command {
	f.t.Helper()
	acquire := r.kind("a")
	f.mustAcquire(c, acquire)
	return r.build(acquire)
}

// steal passes a lock to another token without its holder's knowledge.
func (f *fixture) steal(kind func(token string) command.Acquirer) {
	f.t.Helper()
	thief := kind("thief")
	var force command.Command = &command.LockForceRelease{Header: *thief.Head()}
	if thief.Op() == command.OpSessionOpen {
		force = &command.SessionForceRelease{Header: *thief.Head()}
	}
	f.local.Do(f.ctx, force)
	if r, err := f.local.Do(f.ctx, thief); err != nil || r.Status != command.OK {
		f.t.Fatalf("steal the lock: %+v, %v", r, err)
	}
}

// doAcrossRenewal sends cmd, whose response arrives after that of the next renewal. If failure is
// not nil, the command fails with it instead of being executed.
func (f *fixture) doAcrossRenewal(c *Client, cmd command.Command, failure error) {
	f.intercept(func(ctx context.Context, sent command.Command) (*stubResponse, bool) {
		if sent != cmd {
			return nil, false
		}
		response := &stubResponse{err: failure}
		if failure == nil {
			response.r, response.err = f.local.Do(ctx, cmd)
		}
		time.Sleep(11 * time.Second)
		return response, true
	})
	c.Do(f.ctx, cmd)
}

// assertLost checks the number of losses that have been reported once no renewal is pending.
func (f *fixture) assertLost(want int) {
	f.t.Helper()
	time.Sleep(time.Minute)
	synctest.Wait()
	counted := check.Metric(f.t, f.reg, "coatcheck_locks_lost_total")
	logged := strings.Count(f.log.String(), "lock lost")
	if counted != float64(want) || logged != want {
		f.t.Errorf("%v losses were counted and %d logged, want %d", counted, logged, want)
	}
	if held, pending := f.locker.Held(), len(f.locker.releases.byHold); held != 0 || pending != 0 {
		f.t.Errorf("%d locks are held and %d releases pending, want none", held, pending)
	}
}

// forEachReleaser runs test with a fixture for each way to give up a lock.
func forEachReleaser(t *testing.T, test func(*fixture, *Client, releaser)) {
	for name, r := range releasers {
		t.Run(name, func(t *testing.T) {
			runWithFixture(t, nil, func(f *fixture, c *Client) { test(f, c, r) })
		})
	}
}

func TestRenew_AfterOwnReleaseIsNoLoss(t *testing.T) {
	forEachReleaser(t, func(f *fixture, c *Client, r releaser) {
		f.doAcrossRenewal(c, f.acquireReleasable(c, r), nil)
		f.assertLost(0)
	})
}

func TestRenew_AfterReleaseOverAnotherConnectionIsNoLoss(t *testing.T) {
	forEachReleaser(t, func(f *fixture, c *Client, r releaser) {
		f.doAcrossRenewal(f.newClient(), f.acquireReleasable(c, r), nil)
		f.assertLost(0)
	})
}

// The second release finds no lock, and returns before the first.
func TestRenew_AfterRepeatedReleaseIsNoLoss(t *testing.T) {
	forEachReleaser(t, func(f *fixture, c *Client, r releaser) {
		first := f.acquireReleasable(c, r)
		second, other := command.Clone(first), f.newClient()
		time.AfterFunc(10500*time.Millisecond, func() { other.Do(f.ctx, second) })
		f.doAcrossRenewal(c, first, nil)
		f.assertLost(0)
	})
}

// A cluster repeats a commit whose response was lost, and the repetition finds no lock to release.
func TestRenew_AfterRetriedCommitIsNoLoss(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		commit := f.acquireReleasable(c, releasers["session commit"])
		f.local.Do(f.ctx, command.Clone(commit))
		f.doAcrossRenewal(c, commit, nil)
		f.assertLost(0)
	})
}

func TestRenew_ReportsLossDuringReleaseOfTheSameLock(t *testing.T) {
	for name, failure := range map[string]error{
		"executed": nil, "unavailable": command.ErrUnavailable, "outcome unknown": command.ErrOutcomeUnknown,
	} {
		t.Run(name, func(t *testing.T) {
			forEachReleaser(t, func(f *fixture, c *Client, r releaser) {
				end := f.acquireReleasable(c, r)
				f.steal(r.kind)
				f.doAcrossRenewal(c, end, failure)
				f.assertLost(1)
			})
		})
	}
}

func TestRenew_ReportsLossDuringReleaseOfAnotherLock(t *testing.T) {
	forEachReleaser(t, func(f *fixture, c *Client, r releaser) {
		other := func(token string) command.Acquirer {
			acquire := r.kind(token)
			acquire.Head().Key = []byte("other")
			return acquire
		}
		f.mustAcquire(c, other("a"))
		f.steal(other)
		f.doAcrossRenewal(c, f.acquireReleasable(c, r), nil)
		f.assertLost(1)
	})
}

func TestRenew_ReportsLossDuringReleaseByAnotherToken(t *testing.T) {
	for _, kind := range boundLockKinds {
		runWithFixture(t, nil, func(f *fixture, c *Client) {
			f.mustAcquire(c, kind("a"))
			f.steal(kind)
			f.doAcrossRenewal(c, release(kind("thief")), nil)
			f.assertLost(1)
		})
	}
}

func TestRenew_RateLimitsFailureLog(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		const holders = 50
		for i := range holders {
			shared := lock(strconv.Itoa(i), true)
			shared.Shared = true
			f.mustAcquire(c, shared)
		}
		f.intercept(func(context.Context, command.Command) (*stubResponse, bool) {
			return &stubResponse{err: command.ErrUnavailable}, true
		})
		time.Sleep(15 * time.Second)
		f.intercept(nil)
		if n := strings.Count(f.log.String(), "failed to renew lock, retrying"); n != 1 {
			t.Errorf("the failure was logged %d times, want once", n)
		}
	})
}

func TestPendingReleases_DoNotAllocate(t *testing.T) {
	var releases pendingReleases
	id := holdIDOf(session("a"), []byte("a"))
	allocations := testing.AllocsPerRun(100, func() {
		releases.begin(id)
		releases.end(id, true)
	})
	if allocations != 0 {
		t.Errorf("%v allocations, want none", allocations)
	}
}
