package store

import (
	"fmt"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

// acquire asks for a named lock.
func (d *desk) acquire(name, token string, lease int64, shared bool) acquireReply {
	return commandtest.Run(d.do, &command.LockAcquire{
		Header: forKey(name),
		Claim:  command.Claim{Token: []byte(token), Lease: millis(lease), Client: &command.ClientInfo{PID: 9}},
		Shared: shared,
	})
}

func (d *desk) unlock(name, token string) bool {
	return d.do(&command.LockRelease{Header: forKey(name), Token: []byte(token)}).Applied
}

func TestSlotsOfALock(t *testing.T) {
	d := newDesk(t)
	take := func(token string, slots int) acquireReply {
		return commandtest.Run(d.do, &command.LockAcquire{
			Header:     forKey("l"),
			Claim:      command.Claim{Token: []byte(token), Lease: time.Second, Client: &command.ClientInfo{PID: 9}},
			Shared:     true,
			MaxHolders: slots,
		})
	}
	last := uint64(0)
	for _, token := range []string{"a", "b", "c"} {
		r := take(token, 3)
		if r.Status != command.OK || r.Response.FencingToken <= last {
			t.Fatalf("%s: %+v", token, r)
		}
		last = r.Response.FencingToken
		d.now += 100
	}
	if r := take("d", 3); r.Status != command.Busy || r.Response.Holder.Token != "a" {
		t.Errorf("a fourth holder of three slots: %+v, want busy because of a, whose lease ends first", r)
	}
	if r := take("b", 1); r.Status != command.OK {
		t.Errorf("a holder asks again: %+v", r)
	}
	if r := take("d", 4); r.Status != command.OK {
		t.Errorf("a request counts the holders against its own slots: %+v", r)
	}
	if r := d.acquire("l", "x", 1000, false); r.Status != command.Busy {
		t.Error("an exclusive holder came between them")
	}
	d.now += 750 // the lease of a is over
	if r := take("e", 4); r.Status != command.OK {
		t.Errorf("a slot is free: %+v", r)
	}
	d.sound()
}

func TestConversionsOfALock(t *testing.T) {
	d := newDesk(t)
	a := d.acquire("l", "a", 1000, true)
	exclusive := d.acquire("l", "a", 1000, false)
	// Other clients may have shared it meanwhile, with higher fences.
	if exclusive.Status != command.OK || exclusive.Response.FencingToken <= a.Response.FencingToken {
		t.Errorf("the sole shared holder becomes exclusive: %+v", exclusive)
	}
	if r := d.acquire("l", "b", 1000, true); r.Status != command.Busy {
		t.Error("it was not exclusive")
	}
	if r := d.acquire("l", "a", 1000, true); r.Status != command.OK || r.Response.FencingToken != exclusive.Response.FencingToken {
		t.Errorf("and shared again: %+v", r)
	}
	if r := d.acquire("l", "b", 1000, true); r.Status != command.OK {
		t.Error("it was not shared")
	}
	if r := d.acquire("l", "a", 1000, false); r.Status != command.Busy || r.Response.Holder.Token != "b" {
		t.Errorf("one of two shared holders becomes exclusive: %+v", r)
	}
	if info := commandtest.Run(d.do, &command.LockInspect{Header: forKey("l"), Token: []byte("a")}); !info.Found || !info.Response.Owned || !info.Response.Lock.Shared || len(info.Response.Lock.Holds) != 2 {
		t.Errorf("a refused conversion changed the lock: %+v", info)
	}
}

func TestLockInfo(t *testing.T) {
	d := newDesk(t)
	if r := d.do(&command.LockInspect{Header: forKey("l")}); r.Found {
		t.Errorf("of a free lock: %+v", r)
	}
	d.acquire("l", "a", 1000, false)
	for token, owned := range map[string]bool{"a": true, "b": false, "": false} {
		r := commandtest.Run(d.do, &command.LockInspect{Header: forKey("l"), Token: []byte(token)})
		if !r.Found || r.Response.Owned != owned || r.Response.Lock.Name != "l" {
			t.Errorf("for token %q: %+v", token, r)
		}
	}
	d.now += 1000
	if r := d.do(&command.LockInspect{Header: forKey("l")}); r.Found {
		t.Errorf("of an expired lock: %+v", r)
	}
}

// TestAHoldCostsTheSameBesideMany: with 1,000 times as many holders of a lock, a command of one
// holder may not take 50 times as long.
func TestAHoldCostsTheSameBesideMany(t *testing.T) {
	shortest := func(holders int) time.Duration {
		d := newDesk(t)
		for i := range holders {
			d.acquire("l", fmt.Sprint("t", i), 1_000_000, true)
		}
		least := time.Hour
		for range 20 {
			began := time.Now()
			for i := range 50 {
				token := fmt.Sprint("new", i)
				d.acquire("l", token, 1000, true)
				d.do(&command.LockRenew{Header: forKey("l"), Token: []byte(token), Lease: 2 * time.Second})
				d.acquire("l", "another", 1000, false)
				d.unlock("l", token)
			}
			least = min(least, time.Since(began))
		}
		return least
	}
	if few, many := shortest(20), shortest(20_000); many > 50*few {
		t.Errorf("50 times among 20 holders: %v, among 20,000: %v", few, many)
	}
}
