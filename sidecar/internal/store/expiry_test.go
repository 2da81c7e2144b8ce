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
func (fx *fixture) addExpiringEntries() {
	key := []byte("k")
	fx.set("k", "1", 1000)
	fx.apply(&command.SessionCommit{Header: forKey(key), Value: []byte("data"), TTLMillis: 1000})
	fx.apply(&command.LockAcquire{
		Header: forKey(key),
		Claim:  command.Claim{Token: []byte("short"), Lease: time.Second},
		Shared: true,
	})
	fx.apply(&command.LockAcquire{
		Header: forKey(key), Claim: command.Claim{Token: []byte("long")}, Shared: true,
	})
}

// applyToKey runs any operation with arguments that make it visit the key "k".
func (fx *fixture) applyToKey(op command.Op) command.Result {
	key := []byte("k")
	c := randomCommand(rand.New(rand.NewPCG(1, uint64(op))), op, fx.now)
	return fx.apply(commandtest.Set(c, commandtest.Args{
		"Keyspace": fx.keyspace, "Key": key, "NewKey": "new", "Shard": command.ShardOfKey(key),
		"Seed":     command.ShardOfKey(key),
		"Commands": []command.Command{&command.Get{Header: command.ForKey(fx.keyspace, key)}},
	}))
}

func TestExpiry_IsRecordedByEveryOperation(t *testing.T) {
	for _, op := range command.Ops() {
		fx := newFixture(t)
		log := captureRecords(fx.store)
		fx.addExpiringEntries()
		fx.now += 2000
		if r := fx.applyToKey(op); r.Changed && !op.Properties().Mutates {
			t.Errorf("%v: a read is reported as a write", op)
		}
		replica := newStore()
		restore(t, replica, *log...)
		if got, want := dump(replica), dump(fx.store); !slices.EqualFunc(got, want, bytes.Equal) {
			t.Errorf("%v: the replica has\n%q, want\n%q", op, got, want)
		}
	}
}

func TestExpiry_PurgeOfTombstonesAndLockRecordsIsRecorded(t *testing.T) {
	fx, replica := newFixture(t), newFixture(t)
	fx.keyspace.Tenant = "t" // the tenant that purgeSessions inspects
	log := captureRecords(fx.store)
	fx.open("abandoned", "token", 1000)
	fx.commit("destroyed", &command.SessionCommit{Value: []byte("data")})
	fx.apply(&command.SessionDestroy{Header: forKey("destroyed")})
	fx.now += 1000 + retentionMillis
	if n := fx.sweep(); n != 2 {
		t.Fatalf("swept %d entries, want 2", n)
	}
	restore(t, replica.store, *log...)
	replica.assertEmpty()
	if purgeSessions(replica.store) != purgeSessions(fx.store) {
		t.Error("replica and leader disagree on the highest purged fencing tokens")
	}
}

// The status page and the metrics run these operations on followers and during replay.
func TestExpiry_ListingsOnlyFilter(t *testing.T) {
	fx := newFixture(t)
	fx.addExpiringEntries()
	before := dump(fx.store)
	fx.now += 2000
	for _, op := range []command.Op{
		command.OpListLocks, command.OpListHeldLocks, command.OpListOldestLocks,
		command.OpListSessions, command.OpListKeyspaces, command.OpScan, command.OpCountKeys,
		command.OpGetStats,
	} {
		c := commandtest.New(op, commandtest.Args{"Limit": 10})
		fx.apply(c)
		if !slices.EqualFunc(dump(fx.store), before, bytes.Equal) {
			t.Fatalf("%v modified the store", op)
		}
		listing, listsLocks := c.(command.Returning[command.LocksResponse])
		if !listsLocks {
			if commandtest.CountListed(c) > 0 {
				t.Errorf("%v lists expired entries: %+v", op, c)
			}
			continue
		}
		if held := listing.TypedResponse().Locks; len(held) != 1 || len(held[0].Holders) != 1 {
			t.Errorf("%v lists %+v, want one lock with one holder", op, held)
		}
	}
}

func TestExpiry_ReplayKeepsExtendedEntries(t *testing.T) {
	fx, replayed := newFixture(t), newFixture(t)
	key := []byte("k")
	fx.addExpiringEntries()
	snapshot := dump(fx.store)
	log := captureRecords(fx.store)
	fx.apply(&command.Expire{Header: forKey(key), Expiry: command.Expiry{TTLMillis: 9000}})
	fx.apply(&command.SessionCommit{Header: forKey(key), Touch: true, TTLMillis: 9000})
	fx.apply(&command.LockRenew{Header: forKey(key), Token: []byte("short"), Lease: 9 * time.Second})

	replayed.now += 5000
	restore(t, replayed.store, snapshot...)
	restore(t, replayed.store, *log...)
	replayed.sweep()
	if got, want := dump(replayed.store), dump(fx.store); !slices.EqualFunc(got, want, bytes.Equal) {
		t.Errorf("replayed\n%q, want\n%q", got, want)
	}
}
