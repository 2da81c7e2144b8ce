package locks

import (
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// seedRecovered grants a bound lock without the locker, as the journal does after a restart.
func (f *fixture) seedRecovered(t *testing.T, cmd command.Acquirer, livenessID int64, lease time.Duration) {
	t.Helper()
	claim := cmd.LockClaim()
	claim.Bound = true
	claim.Lease = lease
	claim.Client = &command.ClientInfo{LivenessID: livenessID}
	if r, err := f.local.Do(f.ctx, cmd); err != nil || r.Status != command.OK {
		t.Fatalf("seed a holder: %+v, %v", r, err)
	}
}

// neededFor makes the holder with liveness ID 1 need its lock for d. All others are unknown.
func neededFor(d time.Duration) func(*Config) {
	return func(c *Config) {
		start := time.Now()
		c.IsLockNeeded = func(_ string, h *command.Holder) (needed, known bool) {
			return time.Since(start) < d, h.Client.LivenessID == 1
		}
	}
}

func TestAdoptLocks_FollowsLiveness(t *testing.T) {
	const lease, maxHold = 30 * time.Second, 10 * time.Minute
	for name, tc := range map[string]struct {
		livenessID             int64
		needed, session, named time.Duration
	}{
		"exited":          {livenessID: 1},
		"alive":           {livenessID: 1, needed: 5 * time.Minute, session: 5 * time.Minute, named: 5 * time.Minute},
		"beyond max_hold": {livenessID: 1, needed: 15 * time.Minute, session: maxHold, named: 15 * time.Minute},
		"unknown":         {livenessID: 2, session: lease, named: lease},
	} {
		for _, kind := range boundLockKinds {
			want := tc.session
			if kind("").Op() == command.OpLockAcquire {
				want = tc.named
			}
			runWithFixture(t, neededFor(tc.needed), func(f *fixture, c *Client) {
				start := time.Now()
				f.seedRecovered(t, kind("before"), tc.livenessID, lease)
				go f.locker.AdoptLocks(f.ctx)
				time.Sleep(want - time.Second) // renewal must not depend on contention
				got := <-f.startWait(c, kind("next"), time.Hour)
				elapsed := time.Since(start)
				if got.err != nil || got.r.Status != command.OK || elapsed < want-time.Millisecond || elapsed > want+2*livenessPollInterval {
					t.Errorf("%s, %v: %+v, %v after %v, want a grant after %v", name, kind("").Op(), got.r, got.err, elapsed, want)
				}
			})
		}
	}
}

func TestAdoptLocks_ReleasesOnlyTheExitedSharedHolders(t *testing.T) {
	runWithFixture(t, neededFor(0), func(f *fixture, _ *Client) {
		for token, livenessID := range map[string]int64{"a": 1, "b": 2, "c": 1} {
			shared := lock(token, true)
			shared.Shared = true
			f.seedRecovered(t, shared, livenessID, time.Minute)
		}
		f.locker.AdoptLocks(f.ctx)
		inspect := &command.LockInspect{Header: lock("", true).Header, Token: []byte("b")}
		_, err := f.local.Do(f.ctx, inspect)
		if err != nil || !inspect.Response.Owned || len(inspect.Response.Lock.Holders) != 1 {
			t.Errorf("%+v, %v; want only the holder of unknown liveness", inspect.Response, err)
		}
	})
}

func TestAdoptLocks_LeavesLaterGrantOfSameToken(t *testing.T) {
	for _, needed := range []time.Duration{2 * time.Second, time.Hour} {
		runWithFixture(t, neededFor(needed), func(f *fixture, c *Client) {
			f.seedRecovered(t, lock("a", true), 1, 30*time.Second)
			go f.locker.AdoptLocks(f.ctx)
			time.Sleep(time.Second)
			if _, err := c.Do(f.ctx, release(lock("a", true))); err != nil {
				t.Fatal(err)
			}
			f.seedRecovered(t, lock("a", true), 2, time.Minute)
			time.Sleep(59 * time.Second)
			if f.isFree(lock("", true)) {
				t.Error("the later grant was released")
			}
			time.Sleep(2 * time.Second)
			if !f.isFree(lock("", true)) {
				t.Error("the later grant was renewed")
			}
		})
	}
}

func TestAdoptLocks_DoesNotShortenLease(t *testing.T) {
	runWithFixture(t, neededFor(time.Hour), func(f *fixture, _ *Client) {
		f.seedRecovered(t, lock("a", true), 1, time.Hour)
		go f.locker.AdoptLocks(f.ctx)
		time.Sleep(time.Second)
		f.locker.Stop()
		time.Sleep(30 * time.Minute)
		if f.isFree(lock("", true)) {
			t.Error("the lock expired before the lease that its holder was granted")
		}
	})
}
