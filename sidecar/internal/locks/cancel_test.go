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
		inside(t, func(c *Config) { c.MaxHold = maxHold }, func(h *fixture, c *Client) {
			h.take(c, lock("a", true))
			time.Sleep(time.Hour)
			if h.isFree(lock("", true)) {
				t.Errorf("max_hold %v: a live client lost its lock", maxHold)
			}
		})
	}
}

func TestNamedLock_ExpiresAfterFailedRelease(t *testing.T) {
	inside(t, nil, func(h *fixture, c *Client) {
		h.take(c, lock("a", true))
		h.decide(func(context.Context, command.Command) (*answer, bool) {
			return &answer{err: command.ErrUnavailable}, true
		})
		if _, err := c.Do(h.ctx, release(lock("a", true))); err == nil {
			t.Fatal("the release succeeded")
		}
		h.decide(nil)
		time.Sleep(time.Minute)
		if !h.isFree(lock("", true)) {
			t.Error("the lock is still renewed")
		}
	})
}

// A grant that races with the cancellation is released, unless the token held the lock before.
func TestWait_CanceledDuringGrant(t *testing.T) {
	for _, bound := range []bool{true, false} {
		for _, heldBefore := range []bool{true, false} {
			inside(t, nil, func(h *fixture, c *Client) {
				if heldBefore {
					h.take(c, lock("a", bound))
				}
				ctx, cancel := context.WithCancel(h.ctx)
				defer cancel()
				h.decide(func(context.Context, command.Command) (*answer, bool) {
					cancel()
					return nil, false
				})
				_, err := c.Wait(ctx, lock("a", bound), time.Minute)
				if held := !h.isFree(lock("", bound)); held != heldBefore {
					t.Errorf("bound %v, held before %v: held %v, error %v", bound, heldBefore, held, err)
				}
			})
		}
	}
}

func TestAdoptLocks_RenewsWhileNeeded(t *testing.T) {
	var exited atomic.Bool
	needed := func(string, *command.Hold) (bool, bool) { return !exited.Load(), true }
	inside(t, func(c *Config) { c.Needed = needed }, func(h *fixture, _ *Client) {
		beforeRestart := lock("a", true)
		beforeRestart.Lease = 30 * time.Second
		if _, err := h.local.Do(h.ctx, beforeRestart); err != nil {
			t.Fatal(err)
		}
		go h.l.AdoptLocks(h.ctx)
		time.Sleep(time.Hour)
		if h.isFree(lock("", true)) {
			t.Error("a live client lost its lock")
		}
		exited.Store(true)
		time.Sleep(time.Minute)
		if !h.isFree(lock("", true)) {
			t.Error("the lock outlived its client")
		}
	})
}
