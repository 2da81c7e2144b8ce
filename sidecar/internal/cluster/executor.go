package cluster

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/bits"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/routing"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/contention"
	"github.com/coatcheck/coatcheck/sidecar/internal/loglimit"
	"github.com/coatcheck/coatcheck/sidecar/internal/survey"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// Host is what an Executor needs from the daemon.
type Host struct {
	// Wake notifies local waiters that a command from another node released a lock or changed a
	// key. An empty key stands for the whole keyspace and, with an empty bucket, for the whole
	// tenant. It must not block.
	Wake func(keyspace command.Keyspace, session bool, key string)

	// Reservation returns an empty reservation against the tenant's output buffer limit.
	Reservation func(tenant string) tenant.Reservation

	// Contention returns the sample of this node. Only a Node calls it.
	Contention func(contention.Query) contention.Sample

	// Survey returns the response of this node, without its name. Only a Node calls it.
	Survey func(survey.Query) survey.Response

	Metrics prometheus.Registerer // optional
}

// CallFunc sends a request to another node and returns the response. An error that wraps
// transport.ErrNotSent guarantees that the request is never executed.
type CallFunc func(ctx context.Context, to uint64, request []byte) ([]byte, error)

// Executor routes each command to the leader of its key's group.
//
// # Guarantees
//
// A server that receives a forwarded command executes or rejects it. Rejected commands are retried
// against the current leader until the request times out; there is no fallback to local execution.
// A command whose response was lost is retried only if it is idempotent or has a request ID, and
// its outcome is reported as unknown unless a leader responds to the retry. Once a group is known to
// have no quorum, its commands fail immediately with [command.ErrNoQuorum].
//
// A mutation is not executed after its deadline, or after a later attempt or request of its tenant
// from this node has reached its group, even if its outcome was reported as unknown.
//
// A commit that changes none of a session's data may be acknowledged before a quorum has it. This node
// then repeats it, and its next command on that session waits for the repetition.
//
// # Does not guarantee
//
// Such a commit is lost if this node fails first.
//
// Commands that span groups are not atomic, and listings are not point-in-time snapshots. An atomic
// command that spans groups fails with [command.ErrCrossGroup].
type Executor struct {
	host       Host
	self       uint64
	engine     *replica.Engine // nil on an agent
	routes     *routing.Table
	call       CallFunc
	runtime    Runtime
	serverName func(id uint64) string
	metrics    *metrics
	budgets    writeBudgets
	wakeups    wakeRegistry
	requestIDs requestIDPool
	attempts   attemptTracker
	background *backgroundCommits
	limitedLog *slog.Logger
}

var _ command.Executor = (*Executor)(nil)

// ExecutorConfig is the configuration of an Executor.
type ExecutorConfig struct {
	Self    uint64          // the node's ID
	Sender  uint64          // identifies the node; see command.Attempt
	Engine  *replica.Engine // nil on an agent
	Call    CallFunc
	Runtime Runtime
	Host    Host
	Log     *slog.Logger // optional
}

// NewExecutor returns an Executor without routes. The caller must update and tick its Routes, and
// then call Reroute. A daemon leaves that to a Node.
func NewExecutor(cfg ExecutorConfig) *Executor {
	ex := &Executor{
		host: cfg.Host, self: cfg.Self, engine: cfg.Engine, routes: routing.NewTable(cfg.Self, cfg.Runtime.Uptime),
		call: cfg.Call, runtime: cfg.Runtime, serverName: formatID, metrics: newMetrics(cfg.Host.Metrics),
	}
	ex.background = newBackgroundCommits(ex.metrics.backgroundPending)
	ex.limitedLog = loglimit.Wrap(cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)))
	ex.attempts.nodeSender = cfg.Sender
	ex.attempts.initialFence = cfg.Runtime.Uptime() + 1
	ex.attempts.fences = make(map[uint64]int64)
	return ex
}

// Routes returns the routing table.
func (ex *Executor) Routes() *routing.Table { return ex.routes }

func formatID(node uint64) string { return fmt.Sprintf("%016x", node) }

// Serve handles a request from another node. It does not block, and calls reply exactly once. On an
// agent, batch is nil.
func (ex *Executor) Serve(
	ctx context.Context, batch *replica.Batch, from uint64, request []byte, reply func(response []byte, err error),
) {
	switch kind, body := splitKind(request); {
	case kind == requestWake:
		reply(nil, ex.serveWake(body))
	case kind == requestCommand && ex.engine != nil:
		ex.serveCommand(ctx, batch, from, body, reply)
	case kind == requestRelay && ex.engine != nil:
		ex.runtime.Go(func() { reply(ex.relayRequest(ctx, body)) })
	default:
		reply(nil, fmt.Errorf("%w: unsupported request kind %d", errMalformed, kind))
	}
}

// Do implements command.Executor. It routes the command according to the operation table.
func (ex *Executor) Do(ctx context.Context, c command.Command) (command.Result, error) {
	if pending := ex.background.find(c); len(pending) > 0 {
		var cancel context.CancelFunc
		ctx, cancel = ex.runtime.WithDeadline(ctx, ex.deadlineOf(ctx)) // covers the wait and the command
		defer cancel()
		if err := ex.awaitConfirmations(ctx, pending); err != nil {
			return command.Result{}, err
		}
	}
	if commit, isCommit := c.(*command.SessionCommit); isCommit {
		switch {
		case commit.Background && ex.startBackgroundCommit(commit):
			return command.Result{Applied: true}, nil
		case isUnlockedTouch(commit):
			return ex.touchProvisionally(ctx, commit)
		}
	}
	properties := command.PropertiesOf(c)
	if command.NeedsRequestID(c) {
		c.Head().RequestID = ex.requestIDs.acquire(ex.runtime)
		defer ex.requestIDs.release(c.Head())
	}
	switch c := c.(type) {
	case *command.Sweep:
		if ex.engine == nil {
			return command.Result{}, nil
		}
		return ex.engine.Sweep(c)
	case *command.Scan:
		return ex.scan(ctx, c)
	case *command.Dump:
		return ex.dump(ctx, c)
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
	if properties.Atomic && bits.OnesCount64(groupsOf(c)) > 1 {
		return command.Result{}, command.ErrCrossGroup
	}
	return ex.executeWithRetry(ctx, c)
}
