package store

import (
	"slices"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// stepSize is the largest number of commands that one step of a batch runs, unless the whole batch
// must be one step.
const stepSize = 1000

// batch executes a batch in one step, or in several if it is large and not atomic.
func (s *Store) batch(c *command.Batch) command.Result {
	properties := command.PropertiesOf(c)
	if properties.ReturnsValue && properties.Mutates {
		if n := s.estimateResponseSize(c); c.Exceeds(n) {
			return command.RefuseSize(command.ResponseTooLarge, n)
		}
	}
	size := stepSize
	if properties.Atomic {
		size = len(c.Commands)
	}
	r := command.Result{Applied: true}
	results := make([]command.Result, len(c.Commands))
	for from := 0; from < len(c.Commands); from += size {
		if from > 0 && !pause(&c.Header) {
			break
		}
		to := min(from+size, len(c.Commands))
		done, changed := s.runStep(c, c.Commands[from:to], results[from:to])
		if !done {
			return command.Result{}
		}
		r.Changed = r.Changed || changed
	}
	c.Response.Results = results
	if n := command.ResponseSize(c, r); !properties.Mutates && c.Exceeds(n) {
		c.Response.Results = nil
		return command.RefuseSize(command.ResponseTooLarge, n)
	}
	return r
}

func (s *Store) prepareBatch(c *command.Batch) {
	if len(c.Commands) == 0 {
		return
	}
	var need int64
	for _, member := range c.Commands {
		command.ResetResponse(member)
		s.prepare(member)
		_, memory := estimateWrite(member)
		need += memory
	}
	if !s.total.fits(need) || !s.tenant(c.Keyspace.Tenant).usage.fits(need) {
		first := c.Header
		first.Key = c.Commands[0].Head().Key
		s.evictFor(&first, need)
	}
}

// estimateWrite returns how many bytes of data a command stores, and how much memory it may need.
func estimateWrite(c command.Command) (data int, memory int64) {
	switch c := c.(type) {
	case *command.Set:
		data = len(c.Value)
	case *command.Append:
		data = len(c.Value)
	case *command.IncrFloat:
		data = len(c.Increment)
	case *command.Incr:
	case *command.HashSet:
		data = sizeOf(c.Pairs)
		memory = hashCost(0)
		for _, p := range c.Pairs {
			memory += needOf(len(p), 0)
		}
	case *command.HashIncr:
		data = len(c.Field)
		memory = hashCost(0) + needOf(data, 0)
	default:
		return 0, 0
	}
	return data, valueCost(len(c.Head().Key)) + max(memory, int64(data))
}

// estimateResponseSize counts the bytes of the values that a batch reads: those that exist before
// it, and those that it writes first.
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

// runStep runs commands as one step: it holds all their shards until the last one is done.
func (s *Store) runStep(c *command.Batch, batch []command.Command, results []command.Result) (done, changed bool) {
	held, release := lockShards(command.ShardsOf(batch...), s.tenantsOf(batch)...)
	defer release()
	setBatchTimes(c, batch)
	if c.IfAllAbsent && !s.allAbsent(batch) {
		return false, false
	}
	if c.Atomic && !s.checkWatches(batch) {
		return false, false
	}
	changed = s.together(held, func() {
		for i := range batch {
			results[i] = s.step(batch[i])
		}
	})
	return true, changed
}

// lockShards locks some shards of some tenants. The order is the same for all commands, so two
// commands can't block each other.
func lockShards(about command.ShardSet, of ...*tenant) (held []*shard, release func()) {
	slices.SortFunc(of, func(a, b *tenant) int { return strings.Compare(a.name, b.name) })
	for _, t := range of {
		for i := range about.All() {
			t.shards[i].mu.Lock()
			held = append(held, &t.shards[i])
		}
	}
	return held, func() {
		for _, sh := range held {
			sh.mu.Unlock()
		}
	}
}

func (s *Store) tenantsOf(batch []command.Command) (of []*tenant) {
	for i := range batch {
		if t := s.tenant(batch[i].Head().Keyspace.Tenant); !slices.Contains(of, t) {
			of = append(of, t)
		}
	}
	return of
}

func (s *Store) allAbsent(batch []command.Command) bool {
	for i := range batch {
		if s.shard(batch[i].Head()).lookup(batch[i].Head()) != nil {
			return false
		}
	}
	return true
}

// step runs one command of a batch. The caller holds its shards.
func (s *Store) step(c command.Command) command.Result {
	switch op := c.Op(); {
	case op.SingleKey():
		return handlers[op].singleKey(s.shard(c.Head()), c)
	case op.Properties().Flushes:
		s.tenant(c.Head().Keyspace.Tenant).flush(c)
		return command.Result{Applied: true}
	}
	panic("store: a batch may contain only single-key commands and flushes")
}

// rename moves the value of Key to NewKey and keeps its expiry.
func (s *Store) rename(c *command.Rename) command.Result {
	t := s.tenant(c.Keyspace.Tenant)
	held, release := lockShards(command.ShardsOf(c), t)
	defer release()
	refreshTime(&c.Header, command.ShardOfKey(c.Key))
	var r command.Result
	r.Changed = s.together(held, func() {
		r = moveValue(c, &t.shards[command.ShardOfKey(c.Key)], &t.shards[command.ShardOfKey(c.NewKey)])
	})
	return r
}

// moveValue moves a value between two shards. The caller holds both.
func moveValue(c *command.Rename, from, to *shard) command.Result {
	v := from.lookup(&c.Header)
	if v == nil {
		return command.Result{}
	}
	target := c.Header
	target.Key = c.NewKey
	old := to.lookup(&target)
	if c.NoOverwrite && old != nil {
		return command.Result{Found: true}
	}
	if old == v {
		return command.Result{Found: true, Applied: true}
	}
	if old != nil {
		to.erase(old, c.Now)
	}
	moved, cost := *v, v.cost-valueCost(len(v.key))
	from.erase(v, c.Now)
	n := to.link(&target)
	to.watches.invalidate(&target)
	n.data, n.tail, n.hash, n.plain, n.stamp = moved.data, moved.tail, moved.hash, moved.plain, to.next(c.Now)
	to.chargeValue(n, cost+valueCost(len(n.key)))
	to.schedule(n, moved.at)
	if to.store.sink != nil {
		n.image(to.note, func() {})
	}
	c.Response.MovedBytes = n.cost
	return command.Result{Found: true, Applied: true}
}
