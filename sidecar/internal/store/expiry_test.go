package store

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"
)

// addExpiringEntries stores one entry of every kind under the key "k". They expire after a second,
// except for one holder of the shared lock.
func (d *desk) addExpiringEntries() {
	key := []byte("k")
	d.set("k", "1", 1000)
	d.do(Command{Op: OpSessionCommit, Key: key, Value: []byte("data"), TTL: 1000})
	d.do(Command{Op: OpLockAcquire, Key: key, Token: []byte("short"), Shared: true, Lease: 1000})
	d.do(Command{Op: OpLockAcquire, Key: key, Token: []byte("long"), Shared: true})
}

// applyToKey runs any operation with arguments that make it visit the key "k".
func (d *desk) applyToKey(op Op) Result {
	key := []byte("k")
	c := *anyCommand(rand.New(rand.NewPCG(1, uint64(op))), d.now)
	c.Op, c.Space, c.Key, c.Match = op, d.in, key, nil
	c.NewKey = []byte("new")
	c.Pairs = [][]byte{key, key}
	c.Cursor = shardOf(key)
	c.Batch = []Command{{Op: OpGet, Space: d.in, Key: key}}
	return d.do(c)
}

func TestExpiry_EveryOperationRecordsIt(t *testing.T) {
	for _, op := range Ops() {
		d := newDesk(t)
		log := logOf(d.s)
		d.addExpiringEntries()
		d.now += 2000
		if r := d.applyToKey(op); r.Changed && !op.Changes() {
			t.Errorf("operation %d: a read is reported as a write", op)
		}
		replica := newStore()
		restore(t, replica, *log...)
		if got, want := dump(replica), dump(d.s); !slices.EqualFunc(got, want, bytes.Equal) {
			t.Errorf("operation %d: the replica has\n%q, want\n%q", op, got, want)
		}
	}
}

func TestExpiry_PurgeOfTombstonesAndLockRecordsIsRecorded(t *testing.T) {
	d, replica := newDesk(t), newDesk(t)
	d.in.Tenant = "t" // the tenant that forgotten inspects
	log := logOf(d.s)
	d.open("abandoned", "token", 1000)
	d.commit("destroyed", Command{Value: []byte("data")})
	d.do(Command{Op: OpSessionDestroy, Key: []byte("destroyed")})
	d.now += 1000 + remember
	if n := d.sweep(); n != 2 {
		t.Fatalf("swept %d entries, want 2", n)
	}
	restore(t, replica.s, *log...)
	replica.empty()
	if forgotten(replica.s) != forgotten(d.s) {
		t.Error("the replica would accept other fencing tokens than the leader")
	}
}

// The status page and the metrics run these operations on followers and during replay.
func TestExpiry_ListingsOnlyFilter(t *testing.T) {
	d := newDesk(t)
	d.addExpiringEntries()
	before := dump(d.s)
	d.now += 2000
	for _, op := range []Op{
		OpListLocks, OpListHeld, OpListOldest, OpListSession, OpListSpaces, OpScan, OpSize, OpStats,
	} {
		r := d.do(Command{Op: op, Limit: 10})
		if !slices.EqualFunc(dump(d.s), before, bytes.Equal) {
			t.Fatalf("operation %d modified the store", op)
		}
		if len(r.Keys)+len(r.Sessions) > 0 {
			t.Errorf("operation %d lists expired entries: %+v", op, r)
		}
		listsLocks := op == OpListLocks || op == OpListHeld || op == OpListOldest
		if listsLocks && (len(r.Locks) != 1 || len(r.Locks[0].Holds) != 1) {
			t.Errorf("operation %d lists %+v, want one lock with one holder", op, r.Locks)
		}
	}
}

func TestExpiry_ReplayKeepsExtendedEntries(t *testing.T) {
	d, replayed := newDesk(t), newDesk(t)
	key := []byte("k")
	d.addExpiringEntries()
	snapshot := dump(d.s)
	log := logOf(d.s)
	d.do(Command{Op: OpExpire, Key: key, TTL: 9000})
	d.do(Command{Op: OpSessionCommit, Key: key, Touch: true, TTL: 9000})
	d.do(Command{Op: OpLockRenew, Key: key, Token: []byte("short"), Lease: 9000})

	replayed.now += 5000
	restore(t, replayed.s, snapshot...)
	restore(t, replayed.s, *log...)
	replayed.sweep()
	if got, want := dump(replayed.s), dump(d.s); !slices.EqualFunc(got, want, bytes.Equal) {
		t.Errorf("replayed\n%q, want\n%q", got, want)
	}
}
