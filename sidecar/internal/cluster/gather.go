package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// part is the part of a command that one leader decides.
type part struct {
	leader uint64
	shards store.ShardSet // of the leader
	c      store.Command
	at     []int // indexes of its commands in the whole batch
	r      store.Result
	err    error
}

// divide returns a part of a command for each leader of the given shards.
func (e *Engine) divide(c *store.Command, about store.ShardSet) []*part {
	by := make(map[uint64]*part)
	leader := func(shard int) uint64 { return e.routes[groupOf(shard)].Load().host }
	for shard := range about.All() {
		p := by[leader(shard)]
		if p == nil {
			p = &part{leader: leader(shard), c: *c}
			p.c.Batch, p.c.Yield = nil, nil // the parts run in parallel
			by[p.leader] = p
		}
		p.shards.Add(shard)
	}
	for i := range c.Batch {
		for _, p := range by {
			if p.shards.Has(store.ShardOfKey(c.Batch[i].Key)) {
				p.c.Batch, p.at = append(p.c.Batch, c.Batch[i]), append(p.at, i)
			}
		}
	}
	// Sort the parts, so that the merged result does not depend on the order of the answers.
	parts := slices.SortedFunc(maps.Values(by), func(a, b *part) int { return cmp.Compare(a.leader, b.leader) })
	for _, p := range parts {
		if c.Op != store.OpBatch {
			p.c.Only = &p.shards
		}
	}
	return parts
}

// scatter makes the leaders of the given shards run their parts of a command in parallel. It asks
// again for the parts that no leader decided. If a part is missing in the end, the error names the
// hosts that failed. It wraps ErrNotDecided only if no part was done.
func (a *Executor) scatter(ctx context.Context, c *store.Command, about store.ShardSet) ([]*part, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	pause := firstPause
	var done []*part
	var unknown []error
	for {
		changed := a.engine.leaderChanged()
		var open []error
		for _, part := range a.tryAll(ctx, a.engine.divide(c, about)) {
			switch {
			case part.err == nil:
				done = append(done, part)
			case errors.Is(part.err, journal.ErrNotDecided), errors.Is(part.err, journal.ErrUnreachable) && repeatable(&part.c):
				open = append(open, part.err)
				continue
			default:
				unknown = append(unknown, part.err)
			}
			about.Remove(part.shards)
		}
		if len(open) > 0 && waitForLeader(ctx, &pause, changed) {
			a.m.again.Inc()
			continue
		}
		err := errors.Join(append(unknown, open...)...)
		switch {
		case err == nil:
			return done, nil
		case errors.Is(err, journal.ErrUnreachable):
			return nil, fmt.Errorf("%w: %s", journal.ErrUnreachable, err)
		case len(done) > 0 && !repeatable(c):
			return nil, fmt.Errorf("%w: only a part of it was done: %s", journal.ErrUnreachable, err)
		}
		return nil, fmt.Errorf("%w: %s", journal.ErrNotDecided, err)
	}
}

// tryAll asks all leaders once, in parallel, and returns when each has answered or failed.
func (a *Executor) tryAll(ctx context.Context, parts []*part) []*part {
	var asked sync.WaitGroup
	for i, p := range parts {
		try := func() { p.r, p.err = a.try(ctx, p.leader, &p.c) }
		if i == len(parts)-1 { // this goroutine handles the last one
			try()
		} else {
			asked.Go(try)
		}
	}
	asked.Wait()
	return parts
}

// batch decides a batch of independent commands. The commands of each leader are one step.
func (a *Executor) batch(ctx context.Context, c *store.Command) (store.Result, error) {
	if slices.ContainsFunc(c.Batch, func(b store.Command) bool { return b.Op.Flushes() }) {
		return a.oneByOne(ctx, c)
	}
	parts, err := a.scatter(ctx, c, c.Shards())
	if err != nil {
		return store.Result{}, err
	}
	size := int64(0)
	r := store.Result{Done: true, Batch: make([]store.Result, len(c.Batch))}
	for _, p := range parts {
		size += p.r.Size()
		r.Changed, r.Now = r.Changed || p.r.Changed, max(r.Now, p.r.Now)
		for k, i := range p.at {
			if k < len(p.r.Batch) {
				r.Batch[i] = p.r.Batch[k]
			}
		}
	}
	// only commands that read have a size, so nothing was changed
	if c.MaxResult > 0 && size > c.MaxResult {
		return store.TooLargeResult(size), nil
	}
	return r, nil
}

// oneByOne decides the commands of a batch one after another. It is used for a batch with a flush,
// which involves all leaders.
func (a *Executor) oneByOne(ctx context.Context, c *store.Command) (store.Result, error) {
	r := store.Result{Done: true, Batch: make([]store.Result, len(c.Batch))}
	for i := range c.Batch {
		var err error
		r.Batch[i], err = a.Do(ctx, &c.Batch[i])
		if i > 0 && (errors.Is(err, journal.ErrNotDecided) || errors.Is(err, journal.ErrCannotKeep)) {
			err = fmt.Errorf("%w: the commands before it were done: %s", journal.ErrUnreachable, err)
		}
		if err != nil {
			return store.Result{}, err
		}
		r.Changed, r.Now = r.Changed || r.Batch[i].Changed, r.Batch[i].Now
	}
	return r, nil
}

// gather runs a command that covers all keys on all leaders, and merges the answers.
func (a *Executor) gather(ctx context.Context, c *store.Command) (store.Result, error) {
	parts, err := a.scatter(ctx, c, c.Shards())
	if err != nil {
		return store.Result{}, err
	}
	if c.Op == store.OpRandomKey {
		return pickOne(c, parts), nil
	}
	r := store.Result{Done: c.Op.Flushes()}
	for _, p := range parts {
		r.Changed, r.Now = r.Changed || p.r.Changed, max(r.Now, p.r.Now)
		r.N += p.r.N
		r.Locks = append(r.Locks, p.r.Locks...)
		r.Sessions = append(r.Sessions, p.r.Sessions...)
		r.Spaces = append(r.Spaces, p.r.Spaces...)
		addStats(&r.Stats, &p.r.Stats)
	}
	r.Locks = r.Locks[:min(len(r.Locks), max(0, c.Limit))]
	r.Sessions = r.Sessions[:min(len(r.Sessions), max(0, c.Limit))]
	r.Spaces = mergeSpaces(r.Spaces)
	return r, nil
}

// pickOne returns one of the keys that the leaders picked. The command's Cursor is the random
// number.
func pickOne(c *store.Command, parts []*part) store.Result {
	parts = slices.DeleteFunc(parts, func(p *part) bool { return !p.r.Found })
	if len(parts) == 0 {
		return store.Result{}
	}
	return parts[c.Cursor%uint64(len(parts))].r
}

func addStats(sum, s *store.Stats) {
	sum.Values += s.Values
	sum.Sessions += s.Sessions
	sum.Locks += s.Locks
	sum.Bytes += s.Bytes
	sum.ValueBytes += s.ValueBytes
	sum.Limit += s.Limit
	sum.Evicted += s.Evicted
	sum.Own = sum.Own || s.Own
}

// mergeSpaces adds up the entries of the same space, and sorts them.
func mergeSpaces(all []store.SpaceInfo) (merged []store.SpaceInfo) {
	slices.SortFunc(all, func(a, b store.SpaceInfo) int {
		return cmp.Or(strings.Compare(a.Space.Tenant, b.Space.Tenant), strings.Compare(a.Space.Bucket, b.Space.Bucket))
	})
	for _, i := range all {
		if n := len(merged); n > 0 && merged[n-1].Space == i.Space {
			sum := &merged[n-1]
			sum.Values, sum.Expiring, sum.Bytes = sum.Values+i.Values, sum.Expiring+i.Expiring, sum.Bytes+i.Bytes
		} else {
			merged = append(merged, i)
		}
	}
	return merged
}

// scan does one step of a scan. Every leader scans its shards. Keys after the lowest of the
// returned cursors are left for the next step. A cursor is a position in the order of all keys, so
// leaders may change during a scan.
func (a *Executor) scan(ctx context.Context, c *store.Command) (store.Result, error) {
	var about store.ShardSet
	for shard := store.ShardOfPosition(c.Cursor); shard < store.Shards; shard++ {
		about.Add(shard)
	}
	each := *c
	each.Limit = c.Limit/max(1, len(a.engine.divide(c, about))) + 1
	parts, err := a.scatter(ctx, &each, about)
	if err != nil {
		return store.Result{}, err
	}
	var r store.Result
	for _, p := range parts {
		if at := p.r.Cursor; at != 0 && (r.Cursor == 0 || at < r.Cursor) {
			r.Cursor = at
		}
		r.Keys = append(r.Keys, p.r.Keys...)
	}
	r.Keys = slices.DeleteFunc(r.Keys, func(key string) bool { return r.Cursor != 0 && store.Position(key) >= r.Cursor })
	slices.SortFunc(r.Keys, func(a, b string) int {
		return cmp.Or(cmp.Compare(store.Position(a), store.Position(b)), strings.Compare(a, b))
	})
	return r, nil
}
