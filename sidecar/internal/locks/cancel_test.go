package locks

import (
	"context"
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

func TestCancel_SparesLockAcquiredOverAnotherConnection(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		f.mustAcquire(f.newClient(), lock("a", true))
		r, err := c.Do(WithRequest(f.ctx, &Request{ID: 1}), lock("a", true))
		if err != nil || !r.Applied {
			t.Fatalf("reacquire: %+v, %v", r, err)
		}
		c.Cancel(RequestRange{First: 1, Count: 1})
		if f.isFree(lock("", true)) {
			t.Error("Cancel released a lock that the token held before the request")
		}
	})
}
