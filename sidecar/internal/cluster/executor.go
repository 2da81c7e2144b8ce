package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// Request kinds, sent as the first byte of a request between nodes.
const (
	requestCommand byte = iota + 1
	requestWake
	requestRelay // a relayHeader, then a requestCommand
)

// Routing is the configuration of an Executor.
type Routing struct {
	Engine *Engine

	// Call sends a request to another node and returns the response. An error that wraps
	// transport.ErrNotSent guarantees that the request is never executed.
	Call func(ctx context.Context, to uint64, request []byte) ([]byte, error)

	// Wake notifies local waiters that a command from another node released a lock or changed a
	// key. An empty key stands for the whole keyspace. It must not block.
	Wake func(keyspace command.Keyspace, session bool, key string)

	// Reservation returns an empty reservation against the tenant's output buffer limit.
	Reservation func(tenant string) tenant.Reservation
}

// Executor routes each command to the leader of its key's group.
//
// # Guarantees
//
// A node that receives a forwarded command executes or rejects it. Rejected commands are retried
// against the current leader until the request times out; there is no fallback to local execution.
// A command whose response was lost is retried only if it is idempotent or has a request ID, and
// its outcome is reported as unknown unless the retry is conclusive.
//
// # Does not guarantee
//
// Commands that span groups are not atomic, and listings are not point-in-time snapshots. An atomic
// command that spans groups fails with [command.ErrCrossGroup].
type Executor struct {
	Routing
	engine     *Engine
	self       uint64
	metrics    *Metrics
	wakeups    wakeRegistry
	requestIDs requestIDPool
	relayCount atomic.Uint64 // round-robin counter for choosing a relay
}

var _ command.Executor = (*Executor)(nil)

// NewExecutor returns an Executor for an Engine.
func NewExecutor(r Routing) *Executor {
	return &Executor{Routing: r, engine: r.Engine, self: r.Engine.cfg.ID, metrics: r.Engine.metrics}
}

// Serve handles a request from another node. It does not block, and calls reply exactly once.
func (ex *Executor) Serve(ctx context.Context, from uint64, request []byte, reply func(response []byte, err error)) {
	if len(request) == 0 {
		reply(nil, errMalformed)
		return
	}
	switch kind, body := request[0], request[1:]; kind {
	case requestCommand:
		ex.serveCommand(ctx, from, body, reply)
	case requestRelay:
		go func() { reply(ex.relayRequest(ctx, body)) }()
	case requestWake:
		reply(nil, ex.serveWake(body))
	default:
		reply(nil, fmt.Errorf("%w: unknown request kind %d", errMalformed, kind))
	}
}

// Do implements command.Executor. It routes the command according to the operation table.
func (ex *Executor) Do(ctx context.Context, c command.Command) (command.Result, error) {
	properties := command.PropertiesOf(c)
	if command.NeedsRequestID(c) {
		c.Head().RequestID = ex.requestIDs.acquire()
		defer ex.requestIDs.release(c.Head())
	}
	switch c := c.(type) {
	case *command.Sweep:
		return ex.engine.sweep(c)
	case *command.Scan:
		return ex.scan(ctx, c)
	case *command.Batch:
		if !properties.Atomic {
			return ex.executeBatch(ctx, c)
		}
	}
	switch properties.Routing {
	case command.Broadcast:
		return ex.gather(ctx, c, command.ShardsOf(c))
	case command.Local:
		return command.Result{}, fmt.Errorf("%v must be executed in the local store", c.Op())
	}
	if properties.Atomic && len(ex.engine.groupsOf(c, nil)) > 1 {
		return command.Result{}, command.ErrCrossGroup
	}
	return ex.executeWithRetry(ctx, c)
}

// sweep removes expired entries from one shard if this node is its leader and holds the lease.
// Followers learn of the removals from the log. No response depends on a sweep, so it does not wait
// for a quorum.
func (e *Engine) sweep(c *command.Sweep) (command.Result, error) {
	command.ResetResponse(c)
	g := &e.groups[groupOf(c.Shard)]
	// Reusing the last requester preserves the choice of eager follower.
	r, _, err := e.executeCommand(c, g.lastRequester.Load())
	if errors.Is(err, command.ErrUnavailable) {
		return command.Result{}, nil
	}
	return r, err
}

// leaderChanged returns a channel that is closed at the next leader change in any group.
func (e *Engine) leaderChanged() <-chan struct{} { return *e.leaderChange.Load() }
