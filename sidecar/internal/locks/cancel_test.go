package locks

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

func TestNamedLock_OutlastsMaxHold(t *testing.T) {
	for _, maxHold := range []time.Duration{0, time.Minute} {
		runWithFixture(t, func(c *Config) { c.MaxHold = maxHold }, func(f *fixture, c *Client) {
			f.mustAcquire(c, lock("a", true))
			time.Sleep(time.Hour)
			if f.isFree(lock("", true)) {
				t.Errorf("max_hold %v: a live client lost its lock", maxHold)
			}
		})
	}
}

func TestNamedLock_ExpiresAfterFailedRelease(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		f.mustAcquire(c, lock("a", true))
		f.intercept(func(context.Context, command.Command) (*stubResponse, bool) {
			return &stubResponse{err: command.ErrUnavailable}, true
		})
		if _, err := c.Do(f.ctx, release(lock("a", true))); err == nil {
			t.Fatal("the release succeeded")
		}
		f.intercept(nil)
		time.Sleep(time.Minute)
		if !f.isFree(lock("", true)) {
			t.Error("the lock is still renewed")
		}
	})
}

// A grant that races with the cancellation is released, unless the token held the lock before.
func TestWait_CanceledDuringGrant(t *testing.T) {
	for _, bound := range []bool{true, false} {
		for _, heldBefore := range []bool{true, false} {
			runWithFixture(t, nil, func(f *fixture, c *Client) {
				if heldBefore {
					f.mustAcquire(c, lock("a", bound))
				}
				ctx, cancel := context.WithCancel(f.ctx)
				defer cancel()
				f.intercept(func(context.Context, command.Command) (*stubResponse, bool) {
					cancel()
					return nil, false
				})
				_, err := c.Enqueue(lock("a", bound))(ctx, time.Minute)
				if held := !f.isFree(lock("", bound)); held != heldBefore {
					t.Errorf("bound %v, held before %v: held %v, error %v", bound, heldBefore, held, err)
				}
			})
		}
	}
}

func TestAdoptLocks_RenewsWhileNeeded(t *testing.T) {
	var exited atomic.Bool
	needed := func(string, *command.Holder) (bool, bool) { return !exited.Load(), true }
	runWithFixture(t, func(c *Config) { c.IsLockNeeded = needed }, func(f *fixture, _ *Client) {
		beforeRestart := lock("a", true)
		beforeRestart.Lease = 30 * time.Second
		if _, err := f.local.Do(f.ctx, beforeRestart); err != nil {
			t.Fatal(err)
		}
		go f.locker.AdoptLocks(f.ctx)
		time.Sleep(time.Hour)
		if f.isFree(lock("", true)) {
			t.Error("a live client lost its lock")
		}
		exited.Store(true)
		time.Sleep(time.Minute)
		if !f.isFree(lock("", true)) {
			t.Error("the lock outlived its client")
		}
	})
}

// In a cluster, the contender may be on a node that cannot probe the holder.
func TestAdoptLocks_ReleasesOnExitInCluster(t *testing.T) {
	var exited atomic.Bool
	configure := func(c *Config) {
		c.IsLockNeeded = func(string, *command.Holder) (bool, bool) { return !exited.Load(), true }
		c.PollInterval = time.Second
	}
	runWithFixture(t, configure, func(f *fixture, _ *Client) {
		beforeRestart := lock("a", true)
		beforeRestart.Lease = 30 * time.Second
		if _, err := f.local.Do(f.ctx, beforeRestart); err != nil {
			t.Fatal(err)
		}
		go f.locker.AdoptLocks(f.ctx)
		time.Sleep(time.Minute)
		if f.isFree(lock("", true)) {
			t.Error("a live client lost its lock")
		}
		exited.Store(true)
		time.Sleep(2 * livenessPollInterval)
		if !f.isFree(lock("", true)) {
			t.Error("the lock outlived its client")
		}
	})
}
