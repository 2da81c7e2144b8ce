package server

import (
	"context"
	"slices"
	"sync"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

const (
	// MaxBatchCommands limits the requests that a pipeline passes to one ExecuteBatches call, which does not yield.
	MaxBatchCommands = 256
	// MaxBatchRequestBytes limits their total size, so that a batch fits in a frame between nodes.
	MaxBatchRequestBytes = 512 << 10
	// maxBatchResponseBytes limits the values that one call holds in memory.
	maxBatchResponseBytes = 4 << 20
	// batchQuotaDivisor also limits them to a fraction of the tenant's output buffer quota, because
	// the caller reserves memory for the responses while it still holds the values.
	batchQuotaDivisor = 16
)

// Outcome is what ExecuteBatches did with one command.
type Outcome struct {
	// Attempted means that Result and Err are what Executor.Do would have returned.
	Attempted bool
	Result    command.Result
	Err       error
}

// IsBatchable reports whether ExecuteBatches accepts c. A command that both mutates and returns a
// value would make its batch unsafe to retry; see command.NeedsRequestID.
func IsBatchable(c command.Command) bool {
	p := command.PropertiesOf(c)
	return p.Routing == command.ByKey && p.Target == command.Values && (!p.Mutates || !p.ReturnsValue)
}

// ExecuteBatches executes commands as a few non-atomic batches, each of which costs a cluster one
// round trip. Commands on the same key keep their order, even in different buckets. Nil commands
// are skipped.
//
// It charges the returned values to t, and stops if they do not fit or a store is full. So ctx must not
// carry a locks.Reserver. The caller must call release once, which ends the charge and discards the outcomes.
//
// The caller must execute the commands that were not attempted, one at a time and in order. That
// preserves the order per key, because the attempted commands of a key always precede its others.
func ExecuteBatches(
	ctx context.Context, executor command.Executor, t *tenant.Tenant, commands []command.Command,
) (outcomes []Outcome, release func()) {
	b := newBatcher(executor, t, len(commands))
	for _, indexes := range planBatches(commands) {
		members := make([]command.Command, len(indexes))
		for k, i := range indexes {
			members[k] = commands[i]
		}
		if !b.executeWithinLimit(ctx, members, func(k int) int { return indexes[k] }) {
			break
		}
	}
	return b.outcomes, b.release
}

// ExecuteBatch is ExecuteBatches for commands that differ only in key and value, and so form one batch.
func ExecuteBatch(
	ctx context.Context, executor command.Executor, t *tenant.Tenant, commands []command.Command,
) (outcomes []Outcome, release func()) {
	b := newBatcher(executor, t, len(commands))
	b.executeWithinLimit(ctx, commands, func(k int) int { return k })
	return b.outcomes, b.release
}

// planBatches returns the indexes of the commands of each batch. A batch is read-only or write-only,
// and a command joins the first one that does not precede its key's previous command.
//
// Clients build locks from conditional writes, so those are never reordered with other kinds of
// commands: "SET lock NX, GET data" reads under the lock.
func planBatches(commands []command.Command) (batches [][]int) {
	lastBatch := make(map[string]int) // the first one if absent
	var batchMutates []bool
	firstOpen := 0       // earlier batches take no more commands
	conditional := false // of the commands in the open batches
	for i, c := range commands {
		if c == nil {
			continue
		}
		if isConditionalWrite(c) != conditional {
			conditional = !conditional
			firstOpen = len(batches)
		}
		n := max(firstOpen, lastBatch[string(c.Head().Key)])
		mutates := c.Op().Properties().Mutates
		for n < len(batches) && batchMutates[n] != mutates {
			n++
		}
		if n == len(batches) {
			batches = append(batches, nil)
			batchMutates = append(batchMutates, mutates)
		}
		batches[n] = append(batches[n], i)
		if n > 0 {
			lastBatch[string(c.Head().Key)] = n
		}
	}
	return batches
}

func isConditionalWrite(c command.Command) bool {
	switch c := c.(type) {
	case *command.Set:
		return c.If != command.Always
	case *command.Delete:
		return c.If != command.Always
	case *command.Expire:
		return c.If != command.Always
	}
	return false
}

// batcher is the state of one ExecuteBatches call.
type batcher struct {
	executor         command.Executor
	outcomes         []Outcome
	memory           tenant.Reservation
	maxResponseBytes int64
	responseBytes    int64 // size of the values read so far
}

// batchers retains the outcomes, which would be half of what a multi-key read allocates.
var batchers = sync.Pool{New: func() any { return new(batcher) }}

func newBatcher(executor command.Executor, t *tenant.Tenant, commands int) *batcher {
	b := batchers.Get().(*batcher)
	b.executor = executor
	b.outcomes = slices.Grow(b.outcomes, commands)[:commands]
	b.memory = t.NewReservation(0)
	b.maxResponseBytes = maxBatchResponseBytes
	if limit := t.OutputBuffer.Limit(); limit > 0 {
		b.maxResponseBytes = min(b.maxResponseBytes, limit/batchQuotaDivisor)
	}
	return b
}

func (b *batcher) release() {
	b.memory.Release()
	clear(b.outcomes)
	*b = batcher{outcomes: b.outcomes[:0]}
	batchers.Put(b)
}

// executeWithinLimit executes one batch, whose outcomes go where indexOf says. It returns false if it leaves commands to the caller, because
// a store was full or the response of a read-only batch does not fit in memory.
func (b *batcher) executeWithinLimit(ctx context.Context, members []command.Command, indexOf func(int) int) bool {
	for {
		c := buildCommand(members, max(1, b.memory.Capacity()-b.responseBytes))
		r, err := b.executor.Do(ctx, c)
		total := b.responseBytes + command.ResponseSize(c, r)
		if err != nil || r.Reason != command.ResponseTooLarge {
			b.responseBytes = total
			return b.recordOutcomes(len(members), indexOf, c, r, err)
		}
		if total > b.maxResponseBytes || b.memory.Ensure(total) != nil {
			return false
		}
	}
}

// buildCommand returns a batch of the given commands, or the command itself if there is only one.
func buildCommand(members []command.Command, maxResponseBytes int64) command.Command {
	for _, member := range members {
		member.Head().MaxResponseBytes = maxResponseBytes
	}
	if len(members) == 1 {
		return members[0]
	}
	header := command.Header{Keyspace: members[0].Head().Keyspace, MaxResponseBytes: maxResponseBytes}
	return &command.Batch{Header: header, Commands: members}
}

// recordOutcomes returns false if a store was full. It rejects its part of a batch as a whole, including
// deletes and writes that would fit by themselves, so those commands count as not attempted.
func (b *batcher) recordOutcomes(members int, indexOf func(int) int, c command.Command, r command.Result, err error) (hadRoom bool) {
	hadRoom = true
	batch, isBatch := c.(*command.Batch)
	for k := range members {
		outcome := Outcome{Attempted: true, Result: r, Err: err}
		if isBatch && batch.Response.Results != nil {
			outcome.Result = batch.Response.Results[k]
		}
		if isBatch && batch.Response.Errors != nil {
			outcome.Err = batch.Response.Errors[k]
		}
		if outcome.Err == nil && outcome.Result.Reason == command.Full {
			hadRoom = false
			continue
		}
		b.outcomes[indexOf(k)] = outcome
	}
	return hadRoom
}
