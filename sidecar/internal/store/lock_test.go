package store

import (
	"fmt"
	"testing"
	"time"
)

// acquire asks for a named lock.
func (d *desk) acquire(name, token string, lease int64, shared bool) Result {
	return d.do(Command{Op: OpLockAcquire, Key: []byte(name), Token: []byte(token), Lease: lease, Shared: shared, Who: &Who{PID: 9}})
}

func (d *desk) unlock(name, token string) bool {
	return d.do(Command{Op: OpLockRelease, Key: []byte(name), Token: []byte(token)}).Done
}

func TestSlotsOfALock(t *testing.T) {
	d := newDesk(t)
	take := func(token string, slots int) Result {
		return d.do(Command{
			Op: OpLockAcquire, Key: []byte("l"), Token: []byte(token), Lease: 1000, Shared: true, Limit: slots, Who: &Who{PID: 9},
		})
	}
	last := uint64(0)
	for _, token := range []string{"a", "b", "c"} {
		r := take(token, 3)
		if r.Status != OK || r.Fence <= last {
			t.Fatalf("%s: %+v", token, r)
		}
		last = r.Fence
		d.now += 100
	}
	if r := take("d", 3); r.Status != Busy || r.Holder.Token != "a" {
		t.Errorf("a fourth holder of three slots: %+v, want busy because of a, whose lease ends first", r)
	}
	if r := take("b", 1); r.Status != OK {
		t.Errorf("a holder asks again: %+v", r)
	}
	if r := take("d", 4); r.Status != OK {
		t.Errorf("a request counts the holders against its own slots: %+v", r)
	}
	if r := d.acquire("l", "x", 1000, false); r.Status != Busy {
		t.Error("an exclusive holder came between them")
	}
	d.now += 750 // the lease of a is over
	if r := take("e", 4); r.Status != OK {
		t.Errorf("a slot is free: %+v", r)
	}
	d.sound()
}

func TestConversionsOfALock(t *testing.T) {
	d := newDesk(t)
	a := d.acquire("l", "a", 1000, true)
	exclusive := d.acquire("l", "a", 1000, false)
	// Other clients may have shared it meanwhile, with higher fences.
	if exclusive.Status != OK || exclusive.Fence <= a.Fence {
		t.Errorf("the sole shared holder becomes exclusive: %+v", exclusive)
	}
	if r := d.acquire("l", "b", 1000, true); r.Status != Busy {
		t.Error("it was not exclusive")
	}
	if r := d.acquire("l", "a", 1000, true); r.Status != OK || r.Fence != exclusive.Fence {
		t.Errorf("and shared again: %+v", r)
	}
	if r := d.acquire("l", "b", 1000, true); r.Status != OK {
		t.Error("it was not shared")
	}
	if r := d.acquire("l", "a", 1000, false); r.Status != Busy || r.Holder.Token != "b" {
		t.Errorf("one of two shared holders becomes exclusive: %+v", r)
	}
	if info := d.do(Command{Op: OpLockInfo, Key: []byte("l"), Token: []byte("a")}); !info.Found || !info.Done || !info.Locks[0].Shared || len(info.Locks[0].Holds) != 2 {
		t.Errorf("a refused conversion changed the lock: %+v", info)
	}
}

func TestLockInfo(t *testing.T) {
	d := newDesk(t)
	if r := d.do(Command{Op: OpLockInfo, Key: []byte("l")}); r.Found {
		t.Errorf("of a free lock: %+v", r)
	}
	d.acquire("l", "a", 1000, false)
	for token, owned := range map[string]bool{"a": true, "b": false, "": false} {
		r := d.do(Command{Op: OpLockInfo, Key: []byte("l"), Token: []byte(token)})
		if !r.Found || r.Done != owned || len(r.Locks) != 1 || r.Locks[0].Name != "l" {
			t.Errorf("for token %q: %+v", token, r)
		}
	}
	d.now += 1000
	if r := d.do(Command{Op: OpLockInfo, Key: []byte("l")}); r.Found {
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
				d.do(Command{Op: OpLockRenew, Key: []byte("l"), Token: []byte(token), Lease: 2000})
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
