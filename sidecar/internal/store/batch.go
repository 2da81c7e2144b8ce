package store

import (
	"slices"
	"strings"
)

// stepSize is the largest number of commands that one step of a batch runs, unless the whole batch
// must be one step.
const stepSize = 1000

// batch runs commands on several keys. It uses one step, or several for a large batch that may be
// divided. With If = IfAbsent it runs nothing if any of the keys exists. A refused command changes
// nothing and does not stop the other commands.
func (s *Store) batch(c *Command) Result {
	r := Result{Done: true, Batch: make([]Result, len(c.Batch))}
	size := len(c.Batch)
	if !c.OneStep && c.If != IfAbsent {
		size = stepSize
	}
	reads, changes := c.batchDoes()
	if reads && changes {
		if n := s.answers(c); c.lacks(n) {
			return TooLargeResult(n)
		}
	}
	for from := 0; from < len(c.Batch); from += size {
		if from > 0 && !c.pause() {
			break
		}
		to := min(from+size, len(c.Batch))
		if done, changed := s.runStep(c, c.Batch[from:to], r.Batch[from:to]); !done {
			return Result{}
		} else if changed {
			r.Changed = true
		}
	}
	if n := r.Size(); !changes && c.lacks(n) {
		return TooLargeResult(n)
	}
	return r
}

// batchDoes reports whether commands of a batch read values, and whether commands change values.
func (c *Command) batchDoes() (reads, changes bool) {
	for i := range c.Batch {
		b := &c.Batch[i]
		reads, changes = reads || b.reads(), changes || b.Op.Changes()
	}
	return reads, changes
}

// answers estimates the size of a batch's answer in bytes. It counts the values that exist before
// the batch, and those that the batch writes before it reads them.
func (s *Store) answers(c *Command) (n int64) {
	written := make(map[string]int64) // bytes, by key
	for i := range c.Batch {
		b := &c.Batch[i]
		if b.reads() {
			look := *b
			look.clock = c.clock
			if look.Now = c.Now; look.Op.Changes() {
				look.Op = OpGet
			}
			r := s.run(&look)
			n += r.Size() + written[string(b.Key)]
		}
		if b.Op.Changes() {
			written[string(b.Key)] += int64(len(b.Value)) + int64(sizeOf(b.Pairs))
		}
	}
	return n
}

// runStep runs commands as one step: it holds all their shards until the last one is done.
func (s *Store) runStep(c *Command, batch []Command, results []Result) (done, changed bool) {
	held, release := lockShards(shardsOf(batch), s.tenantsOf(batch)...)
	defer release()
	c.setBatchTimes(batch)
	if c.If == IfAbsent && !s.allAbsent(batch) {
		return false, false
	}
	if c.OneStep && !s.checkWatches(batch) {
		return false, false
	}
	changed = s.together(held, func() {
		for i := range batch {
			results[i] = s.step(&batch[i])
		}
	})
	return true, changed
}

// lockShards locks some shards of some tenants. The order is the same for all commands, so two
// commands can't block each other.
func lockShards(about ShardSet, of ...*tenant) (held []*shard, release func()) {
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

func (s *Store) tenantsOf(batch []Command) (of []*tenant) {
	for i := range batch {
		if t := s.tenant(batch[i].Space.Tenant); !slices.Contains(of, t) {
			of = append(of, t)
		}
	}
	return of
}

func (s *Store) allAbsent(batch []Command) bool {
	for i := range batch {
		if s.shard(&batch[i]).lookup(&batch[i]) != nil {
			return false
		}
	}
	return true
}

// step runs one command of a batch. The caller holds its shards.
func (s *Store) step(b *Command) Result {
	switch {
	case b.Op < opSingleKeys:
		return s.shard(b).run(b)
	case b.Op.Flushes():
		s.tenant(b.Space.Tenant).flush(b)
		return Result{Done: true}
	}
	panic("store: a batch takes commands on keys, and flushes")
}

// rename moves the value of Key to NewKey and keeps its expiry. With If = IfAbsent it does so only
// if NewKey does not exist.
func (s *Store) rename(c *Command) Result {
	t := s.tenant(c.Space.Tenant)
	held, release := lockShards(c.Shards(), t)
	defer release()
	c.refreshTime(ShardOfKey(c.Key))
	var r Result
	r.Changed = s.together(held, func() {
		r = c.rename(&t.shards[shardOf(c.Key)], &t.shards[shardOf(c.NewKey)])
	})
	return r
}

// rename moves a value between two shards. The caller holds both.
func (c *Command) rename(from, to *shard) Result {
	v := from.lookup(c)
	if v == nil {
		return Result{}
	}
	target := *c
	target.Key = c.NewKey
	old := to.lookup(&target)
	if c.If == IfAbsent && old != nil {
		return Result{Found: true}
	}
	if old == v {
		return Result{Found: true, Done: true}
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
	return Result{Found: true, Done: true, N: n.cost}
}
