package store

import (
	"slices"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// maxBatchChunk is the number of commands that a non-atomic batch executes between yields.
const maxBatchChunk = 1000

// batch executes a batch. A large non-atomic batch is split into chunks. An atomic one is rejected
// as a whole unless there is room for all of its writes.
func (s *Store) batch(c *command.Batch) command.Result {
	properties := command.PropertiesOf(c)
	if properties.ReturnsValue && properties.Mutates {
		if n := s.estimateResponseSize(c); c.ExceedsResponseLimit(n) {
			return command.RefuseSize(command.ResponseTooLarge, n)
		}
	}
	owner := s.tenant(c.Keyspace.Tenant)
	total, unevictable := s.estimateBatch(c, owner)
	if properties.Atomic && !s.fitsClass(owner, unevictable) {
		return s.outOfMemory(owner, unevictable)
	}
	mustEvict := total.bytes > 0 && (!s.total.fits(total) || !owner.usage.fits(total))
	if mustEvict && properties.Atomic && !s.meetsPreconditions(c) {
		return command.Result{}
	}
	// A batch that has begun cannot be retried, so it evicts in advance.
	hasRoom := !mustEvict || s.newEvictor(&c.Header).makeRoom(total)
	if properties.Atomic && !hasRoom {
		return s.outOfMemory(owner, total)
	}
	size := maxBatchChunk
	if properties.Atomic {
		size = len(c.Commands)
	}
	r := command.Result{Applied: true}
	results := make([]command.Result, len(c.Commands))
	for from := 0; from < len(c.Commands); from += size {
		if from > 0 && !yieldCommand(&c.Header) {
			break
		}
		to := min(from+size, len(c.Commands))
		chunk := s.runBatchChunk(c, c.Commands[from:to], results[from:to], hasRoom, unevictable)
		if !chunk.Applied {
			return chunk
		}
		r.Changed = r.Changed || chunk.Changed
	}
	if mustEvict && hasRoom {
		// The estimate was too low if the victims included values that the batch replaces.
		s.newEvictor(&c.Header).makeRoom(noDemand)
	}
	c.Response.Results = results
	if n := command.ResponseSize(c, r); !properties.Mutates && c.ExceedsResponseLimit(n) {
		c.Response.Results = nil
		return command.RefuseSize(command.ResponseTooLarge, n)
	}
	return r
}

func (s *Store) prepareBatch(c *command.Batch) {
	for _, member := range c.Commands {
		command.ResetResponse(member)
		s.prepare(member)
	}
}

// estimateBatch returns the memory that a batch may need, and that of its writes that may be unevictable.
// The total omits writes that their class has no room for, because evicting for them would be futile.
func (s *Store) estimateBatch(c *command.Batch, owner *tenant) (total, unevictable demand) {
	total.class = command.EvictableValues
	unevictable.class = command.UnevictableValues
	var refusedBytes int64
	added := make(addedBytes)
	for _, member := range c.Commands {
		need := s.estimateGrowth(member, added)
		total.bytes += need.bytes
		if !need.class.IsUnevictable() {
			continue
		}
		unevictable.bytes += need.bytes
		if !s.fitsClass(owner, demand{class: unevictable.class, bytes: unevictable.bytes - refusedBytes}) {
			refusedBytes += need.bytes
		}
	}
	total.bytes -= refusedBytes
	return total, unevictable
}

// addedBytes holds the bytes of data that the commands of a batch write to each key.
type addedBytes map[writeTarget]int

type writeTarget struct {
	op       command.Op
	class    command.MemoryClass // a write may be rejected in one class, and succeed in the other
	keyspace command.Keyspace
	key      string
}

// add counts the data of a command, and returns that of earlier ones with the same target.
func (added addedBytes) add(c command.Command, class command.MemoryClass, data int) (earlier int, isRepeated bool) {
	target := writeTarget{op: c.Op(), class: class, keyspace: c.Head().Keyspace, key: string(c.Head().Key)}
	earlier, isRepeated = added[target]
	added[target] = earlier + data
	return earlier, isRepeated
}

// estimateGrowth returns by how much the next command of a batch may raise the memory usage, and in
// which class. The overhead of a key and the spare capacity of a string are counted only once.
func (s *Store) estimateGrowth(c command.Command, added addedBytes) demand {
	data, memory := estimateWrite(c)
	if memory == 0 {
		return noDemand
	}
	sh := s.shard(c.Head())
	sh.mu.Lock()
	defer sh.mu.Unlock()
	old := sh.peekValue(c.Head())
	need := demand{class: s.valueClass(false, old.deadlineOr(0)), bytes: memory}
	if set, ok := c.(*command.Set); ok && !set.KeepTTL {
		need.class = s.valueClass(set.Evictable, max(0, set.TTLMillis, set.At))
	}
	switch c.(type) {
	case *command.Set, *command.Incr, *command.IncrFloat:
		if old != nil {
			return need.replacing(old)
		}
		if _, isRepeated := added.add(c, need.class, data); isRepeated {
			need.bytes -= valueCost(len(c.Head().Key))
		}
	case *command.Append:
		earlier, isRepeated := added.add(c, need.class, data)
		switch {
		case old != nil:
			// The data counts even if it fits in the spare capacity, which the batch may discard.
			need.bytes = int64(max(data, old.growth(earlier+data)-old.growth(earlier)))
		case isRepeated:
			need.bytes = int64(data)
		}
		need.bytes += int64(tailHeadroom(data)) // which a later append may allocate
	case *command.HashSet, *command.HashIncr:
		_, isRepeated := added.add(c, need.class, data)
		if hashExists := isRepeated || old != nil && old.hash != nil; hashExists {
			need.bytes -= valueCost(len(c.Head().Key)) + hashCost(0)
		}
	}
	return need
}

// estimateAllocation returns how much memory a command may allocate. Its shard must be locked.
func (s *Store) estimateAllocation(c command.Command) int64 {
	data, memory := estimateWrite(c)
	if c.Op() == command.OpAppend {
		if old := s.shard(c.Head()).peekValue(c.Head()); old != nil {
			return max(memory, int64(old.growth(data)))
		}
	}
	return memory
}

// estimateWrite returns how many bytes of data a command stores, and how much memory it may need if its
// key is new.
func estimateWrite(c command.Command) (data int, memory int64) {
	switch c := c.(type) {
	case *command.Set:
		data = len(c.Value)
		if c.Compressed != nil {
			return data, valueCost(len(c.Key)) + int64(cap(c.Compressed))
		}
	case *command.Append:
		data = len(c.Value)
	case *command.IncrFloat:
		data = len(c.Increment)
	case *command.Incr:
	case *command.HashSet:
		data = totalLen(c.Pairs)
		memory = hashCost(0)
		for _, p := range c.Pairs {
			memory += maxFieldCost(0, len(p))
		}
	case *command.HashIncr:
		data = len(c.Field)
		memory = hashCost(0) + maxFieldCost(data, maxIntLen)
	default:
		return 0, 0
	}
	return data, valueCost(len(c.Head().Key)) + max(memory, maxAllocSize(max(data, maxIntLen)))
}

// estimateResponseSize estimates the bytes that a batch reads, including data written by earlier
// commands in the same batch.
func (s *Store) estimateResponseSize(c *command.Batch) (size int64) {
	written := make(map[string]int64) // bytes, by key
	for _, member := range c.Commands {
		h := member.Head()
		properties := command.PropertiesOf(member)
		if properties.ReturnsValue {
			read := command.Clone(member)
			if properties.Mutates {
				read = &command.Get{Header: *h}
			}
			read.Head().Now = c.Now
			read.Head().Clock = c.Clock
			size += command.ResponseSize(read, s.run(read)) + written[string(h.Key)]
		}
		if data, _ := estimateWrite(member); data > 0 {
			written[string(h.Key)] += int64(data)
		}
	}
	return size
}

// runBatchChunk executes commands atomically, unless a precondition of the batch fails.
func (s *Store) runBatchChunk(
	c *command.Batch, batch []command.Command, results []command.Result, hasRoom bool, unevictable demand,
) command.Result {
	locked, unlock := lockShards(command.ShardsOf(batch...), s.tenantsOf(batch)...)
	defer unlock()
	setBatchTimes(c, batch)
	if !s.meetsPreconditionsLocked(c) {
		return command.Result{}
	}
	// Concurrent commands may have filled the class while the batch evicted or waited for its shards.
	if owner := s.tenant(c.Keyspace.Tenant); c.IsAtomic() && !s.fitsClass(owner, unevictable) {
		return s.outOfMemory(owner, unevictable)
	}
	changed := s.recordAtomically(locked, func() {
		for i := range batch {
			granted := memoryGrant{coversClass: c.IsAtomic()}
			if hasRoom {
				granted.bytes = s.estimateAllocation(batch[i])
			}
			results[i] = s.runLocked(batch[i], granted)
		}
	})
	return command.Result{Applied: true, Changed: changed}
}

// meetsPreconditions reports whether an atomic batch would run now.
func (s *Store) meetsPreconditions(c *command.Batch) bool {
	_, unlock := lockShards(command.ShardsOf(c.Commands...), s.tenantsOf(c.Commands)...)
	defer unlock()
	setBatchTimes(c, c.Commands)
	return s.meetsPreconditionsLocked(c)
}

func (s *Store) meetsPreconditionsLocked(c *command.Batch) bool {
	if c.IfAllAbsent && !s.allAbsent(c.Commands) {
		return false
	}
	return !c.Atomic || s.checkWatches(c.Commands)
}

// lockShards locks the given shards of each tenant. To prevent deadlocks, shards are always locked
// in order of tenant name, then shard number.
func lockShards(shards command.ShardSet, owners ...*tenant) (locked []*shard, unlock func()) {
	slices.SortFunc(owners, func(a, b *tenant) int { return strings.Compare(a.name, b.name) })
	for _, t := range owners {
		for i := range shards.All() {
			t.shards[i].mu.Lock()
			locked = append(locked, &t.shards[i])
		}
	}
	return locked, func() {
		for _, sh := range locked {
			sh.mu.Unlock()
		}
	}
}

func (s *Store) tenantsOf(batch []command.Command) (owners []*tenant) {
	for i := range batch {
		if t := s.tenant(batch[i].Head().Keyspace.Tenant); !slices.Contains(owners, t) {
			owners = append(owners, t)
		}
	}
	return owners
}

func (s *Store) allAbsent(batch []command.Command) bool {
	for i := range batch {
		if s.shard(batch[i].Head()).lookupValue(batch[i].Head()) != nil {
			return false
		}
	}
	return true
}

// runLocked executes one command of a batch. The caller must have locked its shards.
func (s *Store) runLocked(c command.Command, granted memoryGrant) command.Result {
	switch op := c.Op(); {
	case op.SingleKey():
		sh := s.shard(c.Head())
		sh.granted = granted
		r := handlers[op].singleKey(sh, c)
		sh.granted = memoryGrant{}
		return r
	case op.Properties().Flushes:
		s.tenant(c.Head().Keyspace.Tenant).flush(c)
		return command.Result{Applied: true}
	}
	panic("store: a batch may contain only single-key commands and flushes")
}

// rename moves the value of Key to NewKey and keeps its expiry.
func (s *Store) rename(c *command.Rename) command.Result {
	t := s.tenant(c.Keyspace.Tenant)
	locked, unlock := lockShards(command.ShardsOf(c), t)
	defer unlock()
	refreshTime(&c.Header, command.ShardOfKey(c.Key))
	var r command.Result
	r.Changed = s.recordAtomically(locked, func() {
		r = moveValue(c, &t.shards[command.ShardOfKey(c.Key)], &t.shards[command.ShardOfKey(c.NewKey)])
	})
	return r
}

// moveValue moves a value between two shards. The caller must have locked both.
func moveValue(c *command.Rename, from, to *shard) command.Result {
	v := from.lookupValue(&c.Header)
	if v == nil {
		return command.Result{}
	}
	target := c.Header
	target.Key = c.NewKey
	old := to.lookupValue(&target)
	if c.NoOverwrite && old != nil {
		return command.Result{Found: true}
	}
	if old == v {
		return command.Result{Found: true, Applied: true}
	}
	if limit := from.store.maxWriteBytes; limit > 0 && v.recordSize(limit) > limit {
		return command.Refuse(command.WriteTooLarge)
	}
	// A longer key needs room. As in Redis, a full class of unevictable values does not prevent a rename.
	keyGrowth := valueCost(len(c.NewKey)) - valueCost(len(v.key))
	need := demand{class: command.EvictableValues, bytes: keyGrowth}.replacing(old)
	if !to.fits(need) {
		return to.outOfMemory(need)
	}
	if old != nil {
		to.deleteValue(old, c.Now)
	}
	moved, cost := *v, v.cost-valueCost(len(v.key))
	from.deleteValue(v, c.Now)
	renamed := to.insertValue(&target)
	to.watches.invalidate(&target)
	renamed.data = moved.data
	renamed.tail = moved.tail
	renamed.hash = moved.hash
	renamed.uncompressedLen = moved.uncompressedLen
	renamed.isCacheEntry = moved.isCacheEntry
	renamed.revision = to.nextRevision(c.Now)
	to.chargeValue(renamed, cost+valueCost(len(renamed.key)))
	to.setExpiry(renamed, moved.dueAt)
	renamed.snapshot(to.emitRecord, func() {})
	c.Response.MovedBytes = renamed.cost
	return command.Result{Found: true, Applied: true}
}
