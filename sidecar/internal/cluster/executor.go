package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// The kinds of questions between hosts. The kind is the first byte of a question.
const (
	questionCommand byte = iota + 1
	questionWake
	questionPass // a relayHeader, then a questionCommand
)

// Routing is the configuration of an Executor.
type Routing struct {
	Engine *Engine

	// Call asks another host a question. An error that wraps peers.ErrNotSent means that the
	// question was not served and never will be.
	Call func(ctx context.Context, to uint64, question []byte) ([]byte, error)

	// Wake is called when another host's command released or changed a lock or key that clients may
	// wait for here. An empty key means all keys of the space. Wake must not block.
	Wake func(space command.Keyspace, session bool, key string)

	// Reservation returns an empty reservation of memory for an answer to a client of a tenant.
	Reservation func(tenant string) tenant.Reservation
}

// Executor sends each command to the leader of its key's group, on this or another host.
//
// # Guarantees
//
// A leader never forwards a command. If a host refuses a command, the Executor asks the current
// leader again, for a while. It never decides a command here just because the leader does not
// answer. If a command was sent and not answered, it is sent again only if its token makes this
// harmless. Its outcome is unknown unless a later answer settles it.
//
// # Does not guarantee
//
// That a command on keys of several groups is one step, or that a list shows one moment. A command
// that must be one step is refused with [command.ErrCrossGroup] if its keys are in several
// groups.
type Executor struct {
	Routing
	engine *Engine
	self   uint64
	m      *Metrics
	waking waking
	passed atomic.Uint64 // number of questions sent through another host
}

var _ command.Executor = (*Executor)(nil)

// NewExecutor returns an Executor for an Engine.
func NewExecutor(r Routing) *Executor {
	return &Executor{Routing: r, engine: r.Engine, self: r.Engine.cfg.ID, m: r.Engine.m}
}

// Serve answers a question of another host. It does not block, and calls reply once.
func (a *Executor) Serve(ctx context.Context, from uint64, question []byte, reply func(answer []byte, err error)) {
	if len(question) == 0 {
		reply(nil, errMessage)
		return
	}
	switch kind, body := question[0], question[1:]; kind {
	case questionCommand:
		a.serveCommand(ctx, from, body, reply)
	case questionPass:
		go func() { reply(a.pass(ctx, body)) }()
	case questionWake:
		reply(nil, a.serveWake(body))
	default:
		reply(nil, fmt.Errorf("%w: a question of kind %d", errMessage, kind))
	}
}

// Do implements command.Executor. It routes the command according to the operation table.
func (a *Executor) Do(ctx context.Context, c command.Command) (command.Result, error) {
	properties := command.PropertiesOf(c)
	switch c := c.(type) {
	case *command.Sweep:
		return a.engine.sweep(c)
	case *command.Scan:
		return a.scan(ctx, c)
	case *command.Batch:
		if !properties.Atomic {
			return a.batch(ctx, c)
		}
	}
	switch properties.Routing {
	case command.Broadcast:
		return a.gather(ctx, c, command.ShardsOf(c))
	case command.Local:
		return command.Result{}, fmt.Errorf("%v must be executed in the local store", c.Op())
	}
	if properties.Atomic && len(a.engine.groupsOf(c, nil)) > 1 {
		return command.Result{}, command.ErrCrossGroup
	}
	return a.askLeader(ctx, c)
}

// sweep removes expired entries from one shard if this node is its leader and holds the lease.
// Followers learn of the removals from the log. No response depends on a sweep, so it does not wait
// for a quorum.
func (e *Engine) sweep(c *command.Sweep) (command.Result, error) {
	command.ResetResponse(c)
	g := &e.groups[groupOf(c.Shard)]
	r, _, err := e.decide(c, g.asker.Load()) // does not change which follower is served first
	if errors.Is(err, command.ErrUnavailable) {
		return command.Result{}, nil
	}
	return r, err
}

// leaderChanged returns a channel that is closed when a group gets another leader.
func (e *Engine) leaderChanged() <-chan struct{} { return *e.changed.Load() }
