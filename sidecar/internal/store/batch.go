package store

import (
	"slices"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// maxBatchChunk is the number of commands that a non-atomic batch executes between yields.
const maxBatchChunk = 1000

// batch executes a batch. A large non-atomic batch is split into chunks.
//
// A batch that has begun cannot be retried, so it is admitted or rejected as a whole. Its writes are
// then exempt from the memory limits, and the store evicts afterwards for what they really added.
func (s execution) batch(c *command.Batch) command.Result {
	properties := command.PropertiesOf(c)
	if properties.ReturnsValue && properties.Mutates {
		if n := s.estimateResponseSize(c); c.ExceedsResponseLimit(n) {
			return command.RefuseSize(command.ResponseTooLarge, n)
		}
	}
	// Most batches fit even if all their keys are new, which saves looking them up twice.
	r := s.runBatch(c, properties, estimateBatch(c, s.demandIfNew))
	if r.Reason == command.Full {
		r = s.runBatch(c, properties, estimateBatch(c, s.estimateDemand))
	}
	return r
}

// runBatch changes nothing if it refuses the batch.
func (s execution) runBatch(c *command.Batch, properties command.Properties, need batchDemand) command.Result {
	size := maxBatchChunk
	if properties.Atomic {
		size = len(c.Commands)
	}
	r := command.Result{Applied: true}
	results := make([]command.Result, len(c.Commands))
	for from := 0; from < len(c.Commands); from += size {
		if from > 0 && !s.yield() {
			break
		}
		to := min(from+size, len(c.Commands))
		chunk := s.runBatchChunk(c, from, results[from:to], need)
		if !chunk.Applied {
			return chunk
		}
		r.Changed = r.Changed || chunk.Changed
		if need.total.bytes > 0 {
			s.newEvictor(&c.Header).makeRoom(noDemand) // if it cannot, the next batch is not admitted
		}
	}
	c.Response.Results = results
	if properties.Mutates {
		return r
	}
	if n := command.ResponseSize(c, r); c.ExceedsResponseLimit(n) {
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

// batchDemand is roughly the memory that a batch needs. It only decides whether the batch is admitted,
// so it need not be exact: the store evicts afterwards for what the batch really added. Evicting in advance
// would cost live data for each byte too many. Without any estimate, one transaction could exceed its
// tenant's quota many times over. A batch is admitted as a whole, because it cannot be retried once it has begun.
type batchDemand struct{ total, unevictable demand }

func estimateBatch(c *command.Batch, estimate func(command.Command) demand) batchDemand {
	sum := batchDemand{total: noDemand, unevictable: demand{class: command.UnevictableValues}}
	for _, member := range c.Commands {
		need := estimate(member)
		sum.total.bytes += need.bytes
		if need.class.IsUnevictable() {
			sum.unevictable.bytes += need.bytes
		}
	}
	if sum.unevictable.bytes > 0 {
		sum.unevictable.bytes += c.BytesElsewhere
	}
	return sum
}

// demandIfNew counts a write as if its key were new. That is never less than estimateDemand.
func (s *Store) demandIfNew(c command.Command) demand { return s.demandBeside(c, value{}) }

// demandBeside does not deduct old, which is the value of the command's key or nil.
func (s *Store) demandBeside(c command.Command, old value) demand {
	_, memory := estimateWrite(c)
	if memory == 0 {
		return noDemand
	}
	need := demand{class: s.valueClass(false, old.deadlineOr(0)), bytes: memory + nameCost(c.Head().Keyspace)}
	if set, isSet := c.(*command.Set); isSet && !set.KeepTTL {
		need.class = s.valueClass(set.Evictable, max(0, set.TTLMillis, set.At))
	}
	return need
}

// estimateDemand counts a write as if its key were new, unless it is a Set that replaces a value.
func (s *Store) estimateDemand(c command.Command) demand {
	sh := s.shard(c.Head())
	sh.mu.Lock()
	defer sh.mu.Unlock()
	old := sh.peekValue(c.Head())
	if c.Op() != command.OpSet {
		return s.demandBeside(c, old)
	}
	return sh.deductReplaced(s.demandBeside(c, old), c.Head().Keyspace, old)
}

// admitBatch reports whether a batch may run, or else which demand cannot be met.
func (e *evictor) admitBatch(need batchDemand) (unmet demand, isAdmitted bool) {
	switch {
	case need.total.bytes == 0:
		return noDemand, true
	case need.unevictable.bytes > 0 && !e.canMakeRoom(need.unevictable):
		return need.unevictable, false
	case !e.canMakeRoom(need.total):
		return need.total, false
	}
	// The surplus may be locked or belong to other leaders. As in Redis, what earlier writes added must
	// be evicted first, which Apply does before it retries.
	anyWrite := demand{class: command.EvictableValues, bytes: 1}
	return anyWrite, e.requester.usage.fits(anyWrite) && e.store.total.fits(anyWrite)
}

// estimateWrite returns how many bytes of data a command stores, and how much memory it may need if its
// key is new.
func estimateWrite(c command.Command) (data int, memory int64) {
	keyLen := len(c.Head().Key)
	switch c := c.(type) {
	case *command.Set:
		if c.Compressed != nil {
			return len(c.Value), stringCost(keyLen, len(c.Compressed), len(c.Value))
		}
		return len(c.Value), stringCost(keyLen, len(c.Value), 0)
	case *command.Append:
		return len(c.Value), stringCost(keyLen, len(c.Value), 0)
	case *command.IncrFloat:
		return len(c.Increment), stringCost(keyLen, maxFloatLen, 0)
	case *command.Incr:
		return 0, stringCost(keyLen, maxIntLen, 0)
	case *command.HashSet:
		memory = boxCost(keyLen) + hashCost(0)
		for _, p := range c.Pairs {
			memory += maxFieldCost(0, len(p))
		}
		return totalLen(c.Pairs), memory
	case *command.HashIncr:
		return len(c.Field), boxCost(keyLen) + hashCost(0) + maxFieldCost(len(c.Field), maxIntLen)
	case *command.HashIncrFloat:
		return len(c.Field) + len(c.Increment), boxCost(keyLen) + hashCost(0) + maxFieldCost(len(c.Field), maxFloatLen)
	case *command.HashSetIfAbsent:
		return len(c.Field) + len(c.Value), boxCost(keyLen) + hashCost(0) + maxFieldCost(len(c.Field), len(c.Value))
	}
	return 0, 0
}

// estimateResponseSize estimates the bytes that a batch reads, including data written by earlier
// commands in the same batch.
func (s execution) estimateResponseSize(c *command.Batch) (size int64) {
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
			size += command.ResponseSize(read, s.run(read)) + written[string(h.Key)]
		}
		if data, _ := estimateWrite(member); data > 0 {
			written[string(h.Key)] += int64(data)
		}
	}
	return size
}

// runBatchChunk atomically executes one command for each of results, starting at index from, unless a
// precondition of the batch fails or the batch is not admitted.
func (s execution) runBatchChunk(c *command.Batch, from int, results []command.Result, need batchDemand) command.Result {
	batch := c.Commands[from : from+len(results)]
	e := s.newEvictor(&c.Header)
	if need.unevictable.bytes > 0 {
		e.requester.admissionMu.Lock()
		defer e.requester.admissionMu.Unlock()
	}
	homes, shards, owners := s.locateAll(batch)
	locked, unlock := lockShards(shards, owners...)
	defer unlock()
	s.setBatchTimes(c, batch, homes)
	if !s.meetsPreconditions(c) {
		return command.Result{}
	}
	if from == 0 {
		if unmet, isAdmitted := e.admitBatch(need); !isAdmitted {
			return s.outOfMemory(e.requester, unmet)
		}
	}
	// A batch loses its exemption if others have filled the unevictable class while it yielded.
	isExempt := from == 0 || e.canMakeRoom(demand{class: command.UnevictableValues})
	changed := s.recordAtomically(locked, func() {
		for i := range batch {
			results[i] = homes[i].runLocked(batch[i], isExempt)
		}
	})
	return command.Result{Applied: true, Changed: changed}
}

// setBatchTimes sets Now on the commands in a chunk of c, whose shards the caller has locked. An
// atomic batch runs at a single instant; its shards must share a clock. All shards do, unless they are
// replicated independently.
func (s execution) setBatchTimes(c *command.Batch, commands []command.Command, homes []*shard) {
	for i := range commands {
		if i == 0 || s.recordPerShard && !c.IsAtomic() {
			s.refreshTime(&c.Header, homes[i].number)
		}
		commands[i].Head().Now = c.Now
	}
}

// meetsPreconditions reports whether a batch may run. The caller must have locked its shards.
func (s *Store) meetsPreconditions(c *command.Batch) bool {
	if c.IfAllAbsent && !s.allAbsent(c.Commands) {
		return false
	}
	return !c.Atomic || s.checkWatches(c.Commands)
}

// lockShards locks the given shards of each tenant. To prevent deadlocks, shards are always locked
// in order of tenant name, then shard number.
func lockShards(shards command.ShardSet, owners ...*tenant) (locked []*shard, unlock func()) {
	slices.SortFunc(owners, func(a, b *tenant) int { return strings.Compare(a.name, b.name) })
	locked = make([]*shard, 0, len(owners)*shards.Len())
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

// locateAll returns the shard of each command's key, and the shards and tenants that they read or change.
func (s *Store) locateAll(batch []command.Command) (homes []*shard, shards command.ShardSet, owners []*tenant) {
	homes = make([]*shard, len(batch))
	for i, c := range batch {
		h := c.Head()
		t, number := s.tenant(h.Keyspace.Tenant), command.ShardOfKey(h.Key)
		homes[i] = &t.shards[number]
		if c.Op().SingleKey() {
			shards.Add(number)
		} else {
			shards.Union(command.ShardsOf(c))
		}
		if !slices.Contains(owners, t) {
			owners = append(owners, t)
		}
	}
	return homes, shards, owners
}

func (s *Store) allAbsent(batch []command.Command) bool {
	for i := range batch {
		if !s.shard(batch[i].Head()).lookupValue(batch[i].Head()).IsNil() {
			return false
		}
	}
	return true
}

// runLocked executes one command of a batch. The caller must have locked its shards.
func (sh *shard) runLocked(c command.Command, isExempt bool) command.Result {
	switch op := c.Op(); {
	case op.SingleKey():
		sh.isExempt = isExempt
		defer func() { sh.isExempt = false }()
		return handlers[op].singleKey(sh, c)
	case op.Properties().Flushes:
		sh.tenant.flush(c, Call{})
		return command.Result{Applied: true}
	}
	panic("store: a batch may contain only single-key commands and flushes")
}

// rename moves the value of Key to NewKey and keeps its expiry.
func (s execution) rename(c *command.Rename) command.Result {
	t := s.tenant(c.Keyspace.Tenant)
	locked, unlock := lockShards(command.ShardsOf(c), t)
	defer unlock()
	s.refreshTime(&c.Header, command.ShardOfKey(c.Key))
	var r command.Result
	r.Changed = s.recordAtomically(locked, func() {
		r = moveValue(c, &t.shards[command.ShardOfKey(c.Key)], &t.shards[command.ShardOfKey(c.NewKey)])
	})
	return r
}

// moveValue moves a value between two shards. The caller must have locked both.
func moveValue(c *command.Rename, from, to *shard) command.Result {
	v := from.lookupValue(&c.Header)
	if v.IsNil() {
		return command.Result{}
	}
	target := c.Header
	target.Key = c.NewKey
	old := to.lookupValue(&target)
	if c.NoOverwrite && !old.IsNil() {
		return command.Result{Found: true}
	}
	if old == v {
		return command.Result{Found: true, Applied: true}
	}
	if limit := from.store.maxWriteBytes; limit > 0 && v.recordSize(limit) > limit {
		return command.Refuse(command.WriteTooLarge)
	}
	// A longer key needs room. As in Redis, a full class of unevictable values does not prevent a rename.
	renamed := v.copyAs(c.NewKey)
	keyGrowth := chargeOf(c.Keyspace, renamed) - chargeOf(c.Keyspace, v)
	need := to.deductReplaced(demand{class: command.EvictableValues, bytes: keyGrowth}, c.Keyspace, old)
	if !to.fits(need) {
		return to.outOfMemory(need)
	}
	if !old.IsNil() {
		to.deleteValue(to.lookupBucket(&target), old, c.Now)
	}
	// The removal or the expiry of the target may have relocated v.
	from.deleteValue(from.lookupBucket(&c.Header), from.peekValue(&c.Header), c.Now)
	renamed.Revision = to.nextRevision(c.Now)
	to.insertValue(&target, renamed)
	to.watches.invalidate(&target)
	renamed.snapshot(c.Keyspace, to.emitRecord, func() {})
	c.Response.MovedBytes = renamed.cost()
	return command.Result{Found: true, Applied: true}
}
