package store

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

// acquire requests a named lock. lease is in milliseconds.
func (fx *fixture) acquire(name, token string, lease int64, shared bool) acquireReply {
	return commandtest.Run(fx.apply, &command.LockAcquire{
		Header: forKey(name),
		Claim: command.Claim{
			Token: []byte(token), Lease: millis(lease), Client: &command.ClientInfo{PID: 9},
		},
		Shared: shared,
	})
}

func (fx *fixture) unlock(name, token string) bool {
	return fx.apply(&command.LockRelease{Header: forKey(name), Token: []byte(token)}).Applied
}

func TestLock_EnforcesSlots(t *testing.T) {
	fx := newFixture(t)
	acquire := func(token string, slots int) acquireReply {
		return commandtest.Run(fx.apply, &command.LockAcquire{
			Header: forKey("l"),
			Claim: command.Claim{
				Token: []byte(token), Lease: time.Second, Client: &command.ClientInfo{PID: 9},
			},
			Shared: true,
			Slots:  slots,
		})
	}
	last := uint64(0)
	for _, token := range []string{"a", "b", "c"} {
		r := acquire(token, 3)
		if r.Status != command.OK || r.Response.FencingToken <= last {
			t.Fatalf("%s: %+v", token, r)
		}
		last = r.Response.FencingToken
		fx.now += 100
	}
	if r := acquire("d", 3); r.Status != command.Busy || r.Response.Holder.Token != "a" {
		t.Errorf("fourth acquire = %+v, want blocked by a, whose lease expires first", r)
	}
	if r := acquire("b", 1); r.Status != command.OK {
		t.Errorf("reacquire = %+v, want OK", r)
	}
	if r := acquire("d", 4); r.Status != command.OK {
		t.Errorf("acquire with a higher Slots = %+v, want OK", r)
	}
	if r := fx.acquire("l", "x", 1000, false); r.Status != command.Busy {
		t.Error("exclusive lock granted despite shared holders")
	}
	fx.now += 750 // expires the lease of a
	if r := acquire("e", 4); r.Status != command.OK {
		t.Errorf("acquire after a lease expired = %+v, want OK", r)
	}
	fx.assertInvariants()
}

func (fx *fixture) acquireSlots(token string, weight, slots int) command.Status {
	return fx.apply(&command.LockAcquire{
		Header: forKey("l"),
		Claim:  command.Claim{Token: []byte(token), Lease: time.Second},
		Shared: true,
		Slots:  slots,
		Weight: weight,
	}).Status
}

func TestLock_GrantsWeightAtomically(t *testing.T) {
	fx := newFixture(t)
	for _, step := range []struct {
		name, token   string
		weight, slots int
		want          command.Status
	}{
		{name: "first holder", token: "a", weight: 3, slots: 5, want: command.OK},
		{name: "too heavy", token: "b", weight: 3, slots: 5, want: command.Busy},
		{name: "exact fit after a refusal", token: "b", weight: 2, slots: 5, want: command.OK},
		{name: "default weight", token: "c", slots: 5, want: command.Busy},
		{name: "retry", token: "a", weight: 3, slots: 5, want: command.OK},
		{name: "increase", token: "a", weight: 4, slots: 5, want: command.Busy},
		{name: "decrease", token: "a", weight: 2, slots: 5, want: command.OK},
		{name: "freed slot", token: "c", slots: 5, want: command.OK},
		{name: "overflow", token: "d", weight: math.MaxInt, slots: math.MaxInt, want: command.Busy},
	} {
		if got := fx.acquireSlots(step.token, step.weight, step.slots); got != step.want {
			t.Fatalf("%s: status = %v, want %v", step.name, got, step.want)
		}
	}
	fx.unlock("l", "a")
	if got := fx.acquireSlots("d", 2, 5); got != command.OK {
		t.Errorf("acquire after a release = %v, want OK", got)
	}
	fx.assertInvariants()
}

func TestLock_OwnerControlsLockButCannotReenter(t *testing.T) {
	fx := newFixture(t)
	owner := []byte("owner")
	acquire := func(token string) command.Status {
		claim := command.Claim{Token: []byte(token), Lease: time.Second}
		return fx.apply(&command.LockAcquire{Header: forKey("l"), Claim: claim, Owner: owner}).Status
	}
	if first, retry := acquire("a"), acquire("a"); first != command.OK || retry != command.OK {
		t.Fatalf("acquire = %v, retry = %v, want OK", first, retry)
	}
	for _, token := range []string{"b", "owner"} {
		if got := acquire(token); got != command.Busy {
			t.Errorf("acquire with token %q and the same owner = %v, want Busy", token, got)
		}
	}
	if r := fx.apply(&command.LockRenew{Header: forKey("l"), Token: owner, Lease: time.Minute}); !r.Applied {
		t.Errorf("renewal by the owner = %+v", r)
	}
	fx.now += 2000
	if r := commandtest.Run(fx.apply, &command.LockInspect{Header: forKey("l"), Token: owner}); !r.Response.Owned {
		t.Errorf("inspection by the owner = %+v, want owned", r)
	}
	if fx.unlock("l", "another") || !fx.unlock("l", "owner") {
		t.Error("the owner, and nobody else, must be able to release the lock")
	}
	fx.assertInvariants()
}

func TestLock_UpgradeAndDowngrade(t *testing.T) {
	fx := newFixture(t)
	a := fx.acquire("l", "a", 1000, true)
	exclusive := fx.acquire("l", "a", 1000, false)
	// Other shared holders may have received higher fencing tokens in the meantime.
	if exclusive.Status != command.OK || exclusive.Response.FencingToken <= a.Response.FencingToken {
		t.Errorf("upgrade = %+v, want OK with a higher fencing token", exclusive)
	}
	if r := fx.acquire("l", "b", 1000, true); r.Status != command.Busy {
		t.Error("shared lock granted after an upgrade")
	}
	if r := fx.acquire("l", "a", 1000, true); r.Status != command.OK ||
		r.Response.FencingToken != exclusive.Response.FencingToken {
		t.Errorf("downgrade = %+v, want OK with the same fencing token", r)
	}
	if r := fx.acquire("l", "b", 1000, true); r.Status != command.OK {
		t.Error("shared lock denied after a downgrade")
	}
	if r := fx.acquire("l", "a", 1000, false); r.Status != command.Busy || r.Response.Holder.Token != "b" {
		t.Errorf("upgrade with two holders = %+v, want blocked by b", r)
	}
	info := commandtest.Run(fx.apply, &command.LockInspect{Header: forKey("l"), Token: []byte("a")})
	if !info.Found || !info.Response.Owned || !info.Response.Lock.Shared ||
		len(info.Response.Lock.Holders) != 2 {
		t.Errorf("failed upgrade modified the lock: %+v", info)
	}
}

func TestLockInspect_ReportsOwnership(t *testing.T) {
	fx := newFixture(t)
	if r := fx.apply(&command.LockInspect{Header: forKey("l")}); r.Found {
		t.Errorf("free lock = %+v, want not found", r)
	}
	fx.acquire("l", "a", 1000, false)
	for token, owned := range map[string]bool{"a": true, "b": false, "": false} {
		r := commandtest.Run(fx.apply, &command.LockInspect{Header: forKey("l"), Token: []byte(token)})
		if !r.Found || r.Response.Owned != owned || r.Response.Lock.Name != "l" {
			t.Errorf("for token %q: %+v", token, r)
		}
	}
	fx.now += 1000
	if r := fx.apply(&command.LockInspect{Header: forKey("l")}); r.Found {
		t.Errorf("expired lock = %+v, want not found", r)
	}
}

// With 1,000 times as many holders, operations must be at most 50 times slower.
func TestLock_ScalesSublinearlyWithHolders(t *testing.T) {
	measure := func(holders int) time.Duration {
		fx := newFixture(t)
		for i := range holders {
			fx.acquire("l", fmt.Sprint("t", i), 1_000_000, true)
		}
		fastest := time.Hour
		for range 20 {
			start := time.Now()
			for i := range 50 {
				token := fmt.Sprint("new", i)
				fx.acquire("l", token, 1000, true)
				fx.apply(&command.LockRenew{
					Header: forKey("l"), Token: []byte(token), Lease: 2 * time.Second,
				})
				fx.acquire("l", "another", 1000, false)
				fx.unlock("l", token)
			}
			fastest = min(fastest, time.Since(start))
		}
		return fastest
	}
	if few, many := measure(20), measure(20_000); many > 50*few {
		t.Errorf("50 cycles took %v with 20 holders and %v with 20,000", few, many)
	}
}

// A repair may have lost the records of other shared holders.
func TestLock_SuspendedGrantsIncludeUpgrades(t *testing.T) {
	fx := newFixture(t)
	fx.acquire("l", "a", 60_000, true)
	fx.store.suspendGrants(fx.now + 1000)
	if r := fx.acquire("l", "a", 60_000, false); r.Status != command.Busy {
		t.Errorf("upgrade during the suspension = %+v, want Busy", r)
	}
	fx.now += 1000
	if r := fx.acquire("l", "a", 60_000, false); !r.Applied {
		t.Errorf("upgrade after the suspension = %+v, want it applied", r)
	}
}

// A restarted daemon renews with its default lease, which may be shorter than the holder's.
func TestLock_RenewalByFencingTokenNeverShortensLease(t *testing.T) {
	fx := newFixture(t)
	grant := fx.acquire("l", "a", 60_000, false).Response
	if r := fx.apply(&command.LockRenew{Header: forKey("l"), FencingToken: grant.FencingToken, Lease: millis(1000)}); !r.Applied {
		t.Fatalf("renewal = %+v, want it applied", r)
	}
	fx.now += 59_999
	if r := fx.acquire("l", "b", 1000, false); r.Status != command.Busy {
		t.Errorf("acquisition within the first lease = %+v, want Busy", r)
	}
}
