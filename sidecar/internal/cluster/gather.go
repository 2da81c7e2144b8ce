package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// part is the part of a command that one leader decides.
type part struct {
	leader uint64
	shards command.ShardSet // of the leader
	c      command.Command
	at     []int // indexes of its commands in the whole batch
	r      command.Result
	err    error
}

// divide returns a part of a command for each leader of the given shards.
func (e *Engine) divide(c command.Command, about command.ShardSet) []*part {
	by := make(map[uint64]*part)
	leader := func(shard int) uint64 { return e.routes[groupOf(shard)].Load().host }
	for shard := range about.All() {
		p := by[leader(shard)]
		if p == nil {
			p = &part{leader: leader(shard), c: command.Clone(c)}
			p.c.Head().Yield = nil // the parts run in parallel
			by[p.leader] = p
		}
		p.shards.Add(shard)
	}
	// Sort the parts, so that the merged result does not depend on the order of the answers.
	parts := slices.SortedFunc(maps.Values(by), func(a, b *part) int { return cmp.Compare(a.leader, b.leader) })
	for _, p := range parts {
		if batch, ok := p.c.(*command.Batch); ok {
			p.narrowBatch(batch)
		} else {
			p.c.Head().Only = &p.shards
		}
	}
	return parts
}

// narrowBatch reduces the part's clone of a batch to the commands in the part's shards. They are
// shared with the original batch, which thereby receives their responses.
func (p *part) narrowBatch(batch *command.Batch) {
	all := batch.Commands
	batch.Commands = nil
	for i, c := range all {
		if p.shards.Has(command.ShardOfKey(c.Head().Key)) {
			batch.Commands = append(batch.Commands, c)
			p.at = append(p.at, i)
		}
	}
}

// scatter makes the leaders of the given shards run their parts of a command in parallel. It asks
// again for the parts that no leader decided. If a part is missing in the end, the error names the
// hosts that failed. It wraps ErrNotDecided only if no part was done.
func (a *Executor) scatter(ctx context.Context, c command.Command, about command.ShardSet) ([]*part, error) {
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
			case errors.Is(part.err, command.ErrUnavailable), errors.Is(part.err, command.ErrOutcomeUnknown) && command.PropertiesOf(part.c).Idempotent:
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
		case errors.Is(err, command.ErrOutcomeUnknown):
			return nil, fmt.Errorf("%w: %s", command.ErrOutcomeUnknown, err)
		case len(done) > 0 && !command.PropertiesOf(c).Idempotent:
			return nil, fmt.Errorf("%w: only a part of it was done: %s", command.ErrOutcomeUnknown, err)
		}
		return nil, fmt.Errorf("%w: %s", command.ErrUnavailable, err)
	}
}

// tryAll asks all leaders once, in parallel, and returns when each has answered or failed.
func (a *Executor) tryAll(ctx context.Context, parts []*part) []*part {
	var asked sync.WaitGroup
	for i, p := range parts {
		try := func() { p.r, p.err = a.try(ctx, p.leader, p.c) }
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
func (a *Executor) batch(ctx context.Context, c *command.Batch) (command.Result, error) {
	command.ResetResponse(c)
	if slices.ContainsFunc(c.Commands, func(b command.Command) bool { return b.Op().Properties().Flushes }) {
		return a.oneByOne(ctx, c)
	}
	parts, err := a.scatter(ctx, c, command.ShardsOf(c))
	if err != nil {
		return command.Result{}, err
	}
	size := int64(0)
	r := command.Result{Applied: true}
	results := make([]command.Result, len(c.Commands))
	for _, p := range parts {
		size += command.ResponseSize(p.c, p.r)
		r.Changed, r.Now = r.Changed || p.r.Changed, max(r.Now, p.r.Now)
		for k, result := range command.ResponseOf[command.BatchResponse](p.c).Results {
			results[p.at[k]] = result
		}
	}
	// only commands that read have a size, so nothing was changed
	if c.Exceeds(size) {
		return command.RefuseSize(command.ResponseTooLarge, size), nil
	}
	c.Response.Results = results
	return r, nil
}

// oneByOne decides the commands of a batch one after another. It is used for a batch with a flush,
// which involves all leaders.
func (a *Executor) oneByOne(ctx context.Context, c *command.Batch) (command.Result, error) {
	r := command.Result{Applied: true}
	results := make([]command.Result, len(c.Commands))
	for i := range c.Commands {
		var err error
		results[i], err = a.Do(ctx, c.Commands[i])
		if i > 0 && (errors.Is(err, command.ErrUnavailable) || errors.Is(err, command.ErrReadOnly)) {
			err = fmt.Errorf("%w: the commands before it were done: %s", command.ErrOutcomeUnknown, err)
		}
		if err != nil {
			return command.Result{}, err
		}
		r.Changed, r.Now = r.Changed || results[i].Changed, results[i].Now
	}
	c.Response.Results = results
	return r, nil
}

// gather runs a command on the leaders of the given shards and merges their responses.
func (a *Executor) gather(ctx context.Context, c command.Command, shards command.ShardSet) (command.Result, error) {
	parts, err := a.scatter(ctx, c, shards)
	if err != nil {
		return command.Result{}, err
	}
	var r command.Result
	executed := make([]command.Command, len(parts))
	for i, p := range parts {
		executed[i] = p.c
		r.Now = max(r.Now, p.r.Now)
		r.Found = r.Found || p.r.Found
		r.Applied = r.Applied || p.r.Applied
		r.Changed = r.Changed || p.r.Changed
	}
	command.Merge(c, executed)
	return r, nil
}

// scan divides the limit among the leaders of the shards that the cursor has not passed.
func (a *Executor) scan(ctx context.Context, c *command.Scan) (command.Result, error) {
	var remaining command.ShardSet
	for shard := command.ShardOfPosition(c.Cursor); shard < command.Shards; shard++ {
		remaining.Add(shard)
	}
	perLeader := command.Clone(c)
	perLeader.Limit = c.Limit/max(1, len(a.engine.divide(c, remaining))) + 1
	r, err := a.gather(ctx, perLeader, remaining)
	c.Response = perLeader.Response
	return r, err
}
