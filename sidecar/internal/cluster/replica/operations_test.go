package replica

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

// adjustCommand sets the arguments that buildCommand's defaults do not suit.
// TestSimulation_CoversEveryOperation fails if an operation needs a case here and has none.
func (o *opWorkload) adjustCommand(c command.Command) {
	switch c := c.(type) {
	case *command.SessionOpen:
		c.Token = fmt.Append(nil, "token", o.random.IntN(3))
		c.Wait = time.Second // a destroy by the holder then leaves a copy
		c.Caller = command.Caller{User: fmt.Sprint("user", o.random.IntN(2)), Root: o.random.IntN(4) > 0}
	case command.Acquirer:
		c.LockClaim().Token = fmt.Append(nil, "token", o.random.IntN(3))
	case *command.SessionCommit:
		c.Touch = o.random.IntN(2) == 0
		c.Release = o.random.IntN(2) == 0
		c.Label = [][]byte{nil, {}, []byte("user")}[o.random.IntN(3)]
		c.OnConflict = command.ConflictPolicy(o.random.IntN(3))
		c.Merge = &command.MergeInput{Format: "php", Keys: "*"}
		c.Value = fmt.Appendf(nil, "key%d|i:%s;", o.random.IntN(3), c.Value)
	case *command.SessionImport:
		if o.random.IntN(2) == 0 { // the workload's keys usually have data or a tombstone
			c.Key = keysInGroup(o.group, 31)[30]
		}
		c.Remove = o.random.IntN(4) == 0
		c.Value = fmt.Appendf(nil, "user|i:7;n|i:%s;", c.Value)
	case *command.LabelImports:
		c.Key = keysInGroup(o.group, 31)[30]
		c.Label, c.Text, c.LabelKey, c.Format = []byte("7"), []byte("7"), "user", "php"
	case *command.EndSessions:
		c.Handle = command.HandleOf(c.Key)
	case *command.UnlockSession:
		c.Handle = command.HandleOf(c.Key)
	case *command.Set:
		c.If = []command.Condition{command.Always, command.IfAbsent, command.IfPresent}[o.random.IntN(3)]
		c.KeepTTL = o.random.IntN(4) == 0
		c.Evictable = o.random.IntN(2) == 0
		if o.random.IntN(2) == 0 { // two such values do not fit, so one is evicted
			c.Value = setnx(nil, opMemoryLimit/2).Value
		}
	case *command.Rename:
		c.NewKey = o.pickKey()
	case *command.Batch:
		c.Atomic = true
		ops := []command.Op{command.OpGet, command.OpSet, command.OpDelete, command.OpExpire, command.OpCheckWatch}
		for range 3 {
			c.Commands = append(c.Commands, o.buildCommand(ops[o.random.IntN(len(ops))], o.pickKey()))
		}
	}
	if routing := c.Op().Properties().Routing; routing == command.Broadcast || routing == command.Local {
		h := c.Head() // address the key's shard instead of the key
		h.ShardFilter = new(command.OneShard(command.ShardOfKey(h.Key)))
		h.Key = nil
	}
}

// opKeyspace has its own tenant, so its flushes and evictions do not affect other workloads.
var opKeyspace = command.Keyspace{Tenant: "operations"}

const opMemoryLimit = 16 << 10

// opWorkload sends random operations to a few keys of one group. It does not predict responses:
// replicaChecker verifies that all replicas agree on their effects.
type opWorkload struct {
	sim    *simulation
	random *rand.Rand
	group  int
	keys   [][]byte

	grants  map[grantKey]grant // the latest of each lock
	watches map[string]uint64  // the latest watch token of each key
}

type grantKey struct {
	key       string
	namedLock bool
}

type grant struct {
	token        []byte
	fencingToken uint64
	revision     uint64
}

func grantKeyOf(op command.Op, key []byte) grantKey {
	return grantKey{string(key), op.Properties().Target == command.Locks}
}

func newOpWorkload(sim *simulation) *opWorkload {
	o := &opWorkload{
		sim: sim, random: sim.random, group: sim.random.IntN(Groups),
		grants: make(map[grantKey]grant), watches: make(map[string]uint64),
	}
	// With one key per shard, eviction does not depend on map order, and seeds are reproducible.
	var used command.ShardSet
	for _, key := range keysInGroup(o.group, 30) {
		if shard := command.ShardOfKey(key); !used.Has(shard) && len(o.keys) < 3 {
			used.Add(shard)
			o.keys = append(o.keys, key)
		}
	}
	return o
}

func (o *opWorkload) pickKey() []byte { return o.keys[o.random.IntN(len(o.keys))] }

func (o *opWorkload) buildCommand(op command.Op, key []byte) command.Command {
	latest := o.grants[grantKeyOf(op, key)]
	lifetime := int64(20) << o.random.IntN(9) // 20 ms to 5 s
	value := fmt.Append(nil, o.random.IntN(100))
	field := fmt.Append(nil, "field", o.random.IntN(2))
	return commandtest.New(op, commandtest.Args{
		"Keyspace": opKeyspace, "Key": key, "Shard": command.ShardOfKey(key),
		"Token": latest.token, "FencingToken": latest.fencingToken, "Revision": latest.revision,
		"Value": value, "Increment": value, "Delta": 1, "Limit": 1 << 20, "MaxLength": 1 << 20,
		"Field": field, "Fields": [][]byte{field}, "Pairs": [][]byte{field, value},
		"TTLMillis": lifetime, "Lease": time.Duration(lifetime) * time.Millisecond, "Shared": o.random.IntN(3) > 0,
		"Nonce": o.random.Uint64(), "WatchToken": o.watches[string(key)],
	})
}

// sendRandomOperation sends one operation. Those that create entries are more frequent, so that the
// many that remove entries have something to remove.
func (o *opWorkload) sendRandomOperation() {
	ops := command.Ops()
	if o.random.IntN(4) == 0 {
		ops = []command.Op{
			command.OpSessionOpen, command.OpSessionCommit, command.OpLockAcquire,
			command.OpSet, command.OpHashSet,
		}
	}
	c := o.buildCommand(ops[o.random.IntN(len(ops))], o.pickKey())
	o.adjustCommand(c)
	o.sim.randomNode().sendRequest(c, func(r command.Result, err error) {
		if err == nil && r.Status == command.OK {
			o.recordResponse(c, &r)
		}
	})
}

func (o *opWorkload) recordResponse(c command.Command, r *command.Result) {
	effective := r.Changed || !c.Op().Properties().Mutates
	switch c := c.(type) {
	case *command.SessionOpen:
		o.grants[grantKeyOf(c.Op(), c.Key)] = grant{c.Token, c.Response.FencingToken, c.Response.Revision}
	case *command.LockAcquire:
		o.grants[grantKeyOf(c.Op(), c.Key)] = grant{token: c.Token, fencingToken: c.Response.FencingToken}
	case *command.Watch:
		o.watches[string(c.Key)] = c.Response.WatchToken
	case *command.Sweep:
		effective = c.Response.Count > 0
	}
	if effective {
		o.sim.effective[c.Op()]++
	}
}

func TestSimulation_CoversEveryOperation(t *testing.T) {
	sim := newSimulation(t, 1, 3)
	sim.awaitConvergence()
	violations := sim.startExpiryWorkloads(new(false))
	sim.advance(120_000) // long enough for the rarest operation to take effect several times
	if found := violations(); len(found) > 0 {
		t.Errorf("%.2000s", found[0])
	}
	t.Log("effective requests by operation:", sim.effective)
	for _, op := range command.Ops() {
		if sim.effective[op] == 0 {
			t.Errorf("%v never took effect: set its arguments in adjustCommand", op)
		}
	}
	for _, event := range []string{eventEviction, eventRenewal, eventComparison} {
		if sim.eventCounts[event] == 0 {
			t.Errorf("the simulation had no %s", event)
		}
	}
}
