package cluster

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// simOperations says how the simulation builds each store operation. To add an operation, add a
// line: its function adjusts a command that already has a key, token, fencing token, value, TTL and
// lease. TestSimulation_CoversEveryOperation fails if a line is missing or has no effect.
var simOperations = map[store.Op]func(*opWorkload, *store.Command){
	store.OpSessionOpen:    withNewToken,
	store.OpSessionCommit:  withCommitOptions,
	store.OpSessionRelease: withDefaults,
	store.OpSessionLapse:   withDefaults,
	store.OpSessionRenew:   withDefaults,
	store.OpSessionDestroy: withDefaults,
	store.OpSessionReplace: withReplaceOptions,
	store.OpSessionExists:  withDefaults,
	store.OpSessionForce:   withDefaults,
	store.OpEndSessions:    withHandle,
	store.OpUnlockSession:  withHandle,

	store.OpLockAcquire: withNewToken,
	store.OpLockRenew:   withDefaults,
	store.OpLockRelease: withDefaults,
	store.OpLockInfo:    withDefaults,
	store.OpLockForce:   withDefaults,

	store.OpGet:        withDefaults,
	store.OpStrlen:     withDefaults,
	store.OpSet:        withSetOptions,
	store.OpDel:        withDefaults,
	store.OpGetDel:     withDefaults,
	store.OpExpire:     withDefaults,
	store.OpTTL:        withDefaults,
	store.OpIncr:       withDefaults,
	store.OpIncrFloat:  withDefaults,
	store.OpAppend:     withDefaults,
	store.OpVersion:    withDefaults,
	store.OpWatch:      withDefaults,
	store.OpCheckWatch: withDefaults,
	store.OpRename:     withNewKey,
	store.OpBatch:      withBatch,

	store.OpHashSet:  withField,
	store.OpHashGet:  withField,
	store.OpHashDel:  withField,
	store.OpHashAll:  withDefaults,
	store.OpHashLen:  withDefaults,
	store.OpHashIncr: withField,

	store.OpScan:        withShard,
	store.OpRandomKey:   withShard,
	store.OpFlush:       withShard,
	store.OpFlushTenant: withShard,
	store.OpListLocks:   withShard,
	store.OpListHeld:    withShard,
	store.OpListOldest:  withShard,
	store.OpListSession: withShard,
	store.OpListSpaces:  withShard,
	store.OpSize:        withShard,
	store.OpStats:       withShard,
	store.OpSweep:       withShard,
}

func withDefaults(*opWorkload, *store.Command) {}

func withNewToken(o *opWorkload, c *store.Command) {
	c.Token = fmt.Append(nil, "token", o.random.IntN(3))
	c.Shared = o.random.IntN(3) > 0
}

func withCommitOptions(o *opWorkload, c *store.Command) {
	c.Touch = o.random.IntN(2) == 0
	c.Release = o.random.IntN(2) == 0
	c.Label = [][]byte{nil, {}, []byte("user")}[o.random.IntN(3)]
	c.Write.OnConflict = store.ConflictPolicy(o.random.IntN(3))
	c.Write.Mergeable = o.random.IntN(2) == 0
	c.Write.Merge = &store.MergeInput{Format: "php", Keys: "*"}
	c.Value = fmt.Appendf(nil, "key%d|i:%s;", o.random.IntN(3), c.Value)
}

func withReplaceOptions(o *opWorkload, c *store.Command) {
	// A replaced ID cannot be locked for a while, so the other keys are left to other operations.
	*c = o.buildCommand(c.Op, o.keys[0])
	c.NewKey = c.Value
	c.Write.KeepData = o.random.IntN(4) > 0 // otherwise the key is unusable for the grace period
}

func withHandle(o *opWorkload, c *store.Command) {
	c.Handle = store.HandleOf(string(c.Key))
	withShard(o, c)
}

func withSetOptions(o *opWorkload, c *store.Command) {
	c.If = []store.Condition{store.Always, store.IfAbsent, store.IfPresent}[o.random.IntN(3)]
	c.KeepTTL = o.random.IntN(4) == 0
	if o.random.IntN(2) == 0 { // two such values do not fit, so one is evicted
		c.Value = setnx(nil, opMemoryLimit/2).Value
	}
}

func withNewKey(o *opWorkload, c *store.Command) { c.NewKey = o.pickKey() }

func withField(o *opWorkload, c *store.Command) {
	c.Pairs = [][]byte{fmt.Append(nil, "field", o.random.IntN(2)), c.Value}
}

func withBatch(o *opWorkload, c *store.Command) {
	c.OneStep = true
	ops := []store.Op{store.OpGet, store.OpSet, store.OpDel, store.OpExpire, store.OpCheckWatch}
	for range 3 {
		c.Batch = append(c.Batch, o.buildCommand(ops[o.random.IntN(len(ops))], o.pickKey()))
	}
}

// withShard addresses the key's shard instead of the key.
func withShard(_ *opWorkload, c *store.Command) {
	shard := store.ShardOfKey(c.Key)
	c.Only = new(store.ShardSet)
	c.Only.Add(shard)
	c.Cursor = uint64(shard)
	c.Key = nil
}

// opSpace has its own tenant, so that its flushes and evictions leave other workloads alone.
var opSpace = store.Space{Tenant: "operations"}

const opMemoryLimit = 16 << 10

// opWorkload sends random operations to a few keys of one group. It does not predict responses:
// replicaChecker verifies that all replicas agree on their effects.
type opWorkload struct {
	w      *world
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
	token    []byte
	fence    uint64
	revision uint64
}

func grantKeyOf(op store.Op, key []byte) grantKey {
	return grantKey{string(key), op >= store.OpLockAcquire && op <= store.OpLockForce}
}

func newOpWorkload(w *world) *opWorkload {
	o := &opWorkload{
		w: w, random: w.random, group: w.random.IntN(Groups),
		grants: make(map[grantKey]grant), watches: make(map[string]uint64),
	}
	// With one key per shard, eviction does not depend on map order, and seeds are reproducible.
	var used store.ShardSet
	for _, key := range keysOf(o.group, 30) {
		if shard := store.ShardOfKey(key); !used.Has(shard) && len(o.keys) < 3 {
			used.Add(shard)
			o.keys = append(o.keys, key)
		}
	}
	return o
}

func (o *opWorkload) pickKey() []byte { return o.keys[o.random.IntN(len(o.keys))] }

func (o *opWorkload) buildCommand(op store.Op, key []byte) store.Command {
	latest := o.grants[grantKeyOf(op, key)]
	lifetime := int64(20) << o.random.IntN(9) // 20 ms to 5 s
	return store.Command{
		Op: op, Space: opSpace, Key: key, Token: latest.token, Fence: latest.fence,
		Value: fmt.Append(nil, o.random.IntN(100)), Delta: 1, Limit: 1 << 20,
		TTL: lifetime, Lease: lifetime, Write: store.SessionWrite{Revision: latest.revision},
		WatchNonce: o.random.Uint64(), WatchToken: o.watches[string(key)],
	}
}

// sendRandomOperation sends one operation. Those that create entries are more frequent, so that the
// many that remove entries have something to remove.
func (o *opWorkload) sendRandomOperation() {
	ops := store.Ops()
	if o.random.IntN(4) == 0 {
		ops = []store.Op{
			store.OpSessionOpen, store.OpSessionCommit, store.OpLockAcquire,
			store.OpSet, store.OpHashSet,
		}
	}
	c := o.buildCommand(ops[o.random.IntN(len(ops))], o.pickKey())
	adjust := simOperations[c.Op]
	if adjust == nil {
		o.w.t.Fatalf("store operation %d is not simulated: add it to simOperations", c.Op)
	}
	adjust(o, &c)
	o.w.any().ask(&c, func(r store.Result, err error) {
		if err == nil && r.Status == store.OK {
			o.recordResponse(&c, &r)
		}
	})
}

func (o *opWorkload) recordResponse(c *store.Command, r *store.Result) {
	effective := r.Changed || !c.Op.Changes()
	switch c.Op {
	case store.OpSessionOpen, store.OpLockAcquire:
		o.grants[grantKeyOf(c.Op, c.Key)] = grant{c.Token, r.Fence, r.Session.Revision}
	case store.OpWatch:
		o.watches[string(c.Key)] = r.WatchToken
	case store.OpSweep:
		effective = r.N > 0
	}
	if effective {
		o.w.effective[c.Op]++
	}
}

func TestSimulation_CoversEveryOperation(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.settle()
	violations := w.startExpiryWorkloads(new(false))
	w.pass(120_000) // long enough for the rarest operation to take effect several times
	if found := violations(); len(found) > 0 {
		t.Errorf("%.2000s", found[0])
	}
	t.Log("effective requests by operation:", w.effective)
	for _, op := range store.Ops() {
		if w.effective[op] == 0 {
			t.Errorf("store operation %d never took effect: adjust its entry in simOperations", op)
		}
	}
	for _, event := range []string{eventEviction, eventRenewal, eventComparison} {
		if w.struck[event] == 0 {
			t.Errorf("the simulation had no %s", event)
		}
	}
}
