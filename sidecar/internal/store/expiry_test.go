package store

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

// addExpiringEntries stores one entry of every kind under the key "k". They expire after a second,
// except for one holder of the shared lock.
func (d *desk) addExpiringEntries() {
	key := []byte("k")
	d.set("k", "1", 1000)
	d.do(&command.SessionCommit{Header: forKey(key), Value: []byte("data"), TTLMillis: 1000})
	d.do(&command.LockAcquire{
		Header: forKey(key),
		Claim:  command.Claim{Token: []byte("short"), Lease: time.Second},
		Shared: true,
	})
	d.do(&command.LockAcquire{Header: forKey(key), Claim: command.Claim{Token: []byte("long")}, Shared: true})
}

// applyToKey runs any operation with arguments that make it visit the key "k".
func (d *desk) applyToKey(op command.Op) command.Result {
	key := []byte("k")
	c := randomCommand(rand.New(rand.NewPCG(1, uint64(op))), op, d.now)
	return d.do(commandtest.Set(c, commandtest.Args{
		"Keyspace": d.in, "Key": key, "NewKey": "new", "Shard": command.ShardOfKey(key), "Seed": command.ShardOfKey(key),
		"Commands": []command.Command{&command.Get{Header: command.ForKey(d.in, key)}},
	}))
}

func TestExpiry_EveryOperationRecordsIt(t *testing.T) {
	for _, op := range command.Ops() {
		d := newDesk(t)
		log := logOf(d.s)
		d.addExpiringEntries()
		d.now += 2000
		if r := d.applyToKey(op); r.Changed && !op.Properties().Mutates {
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
	d.commit("destroyed", &command.SessionCommit{Value: []byte("data")})
	d.do(&command.SessionDestroy{Header: forKey("destroyed")})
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
	for _, op := range []command.Op{
		command.OpListLocks, command.OpListHeldLocks, command.OpListOldestLocks, command.OpListSessions, command.OpListKeyspaces, command.OpScan, command.OpCountKeys, command.OpGetStats,
	} {
		c := commandtest.New(op, commandtest.Args{"Limit": 10})
		d.do(c)
		if !slices.EqualFunc(dump(d.s), before, bytes.Equal) {
			t.Fatalf("operation %d modified the store", op)
		}
		listing, listsLocks := c.(command.Returning[command.LocksResponse])
		if !listsLocks {
			if commandtest.Listed(c) > 0 {
				t.Errorf("%v lists expired entries: %+v", op, c)
			}
			continue
		}
		if held := listing.TypedResponse().Locks; len(held) != 1 || len(held[0].Holds) != 1 {
			t.Errorf("%v lists %+v, want one lock with one holder", op, held)
		}
	}
}

func TestExpiry_ReplayKeepsExtendedEntries(t *testing.T) {
	d, replayed := newDesk(t), newDesk(t)
	key := []byte("k")
	d.addExpiringEntries()
	snapshot := dump(d.s)
	log := logOf(d.s)
	d.do(&command.Expire{Header: forKey(key), Expiry: command.Expiry{TTLMillis: 9000}})
	d.do(&command.SessionCommit{Header: forKey(key), Touch: true, TTLMillis: 9000})
	d.do(&command.LockRenew{Header: forKey(key), Token: []byte("short"), Lease: 9 * time.Second})

	replayed.now += 5000
	restore(t, replayed.s, snapshot...)
	restore(t, replayed.s, *log...)
	replayed.sweep()
	if got, want := dump(replayed.s), dump(d.s); !slices.EqualFunc(got, want, bytes.Equal) {
		t.Errorf("replayed\n%q, want\n%q", got, want)
	}
}
