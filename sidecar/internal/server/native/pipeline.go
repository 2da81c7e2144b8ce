package native

import (
	"errors"
	"fmt"
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/server"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// pipeline holds admitted requests that will be executed together. They reference the input
// buffer, so it is empty whenever Serve returns.
type pipeline struct {
	requests []queuedRequest
	commands []command.Command // one per request; nil if it was rejected
	bytes    int               // size of the requests' frames
}

type queuedRequest struct {
	id           uint32
	method       wire.Method
	notification bool
	rejection    error
}

// servePipelined queues a request if it can be batched. Otherwise it executes the queue and then
// the request, which thereby orders the requests on either side of it.
func (c *conn) servePipelined(frame []byte) error {
	p := &c.pipeline
	if len(p.requests) == server.MaxBatchCommands || p.bytes+len(frame) > server.MaxBatchRequestBytes {
		if err := c.serveQueued(); err != nil {
			return err
		}
	}
	if len(frame) <= server.MaxBatchRequestBytes && c.queueRequest(frame) {
		return nil
	}
	if err := c.serveQueued(); err != nil {
		return err
	}
	return c.serveFrame(frame)
}

// queueRequest returns false, without any effect, if the request is invalid or cannot be batched.
func (c *conn) queueRequest(frame []byte) bool {
	r := &c.req
	if !c.handshakeDone || r.Decode(frame) != nil || handlers[r.Method].plan == nil {
		return false
	}
	cmd := handlers[r.Method].plan(c)
	if cmd == nil || !server.IsBatchable(cmd) {
		return false
	}
	cmd = command.Clone(cmd) // it may be in c.reused
	rejection := c.admitWhenReady(false)
	if rejection != nil {
		cmd = nil
	}
	p := &c.pipeline
	p.requests = append(p.requests, queuedRequest{id: r.ID, method: r.Method, notification: r.Notification, rejection: rejection})
	p.commands = append(p.commands, cmd)
	p.bytes += len(frame)
	return true
}

// serveQueued executes the queued requests and responds to them in order. A returned error is fatal
// to the connection.
func (c *conn) serveQueued() error {
	if len(c.pipeline.requests) == 0 {
		return nil
	}
	p := c.pipeline
	c.pipeline = pipeline{}
	outcomes, release := server.ExecuteBatches(c.Context, c.client, c.Tenant, p.commands)
	defer release()
	for i, outcome := range outcomes {
		req := &p.requests[i]
		start := len(c.Out)
		c.w.BeginResponse(req.id)
		err := req.rejection
		if err == nil {
			err = c.respondQueued(req.method, p.commands[i], outcome)
		}
		p.commands[i] = nil // unpins a value that was read outside a batch
		if err == nil {
			c.w.EndFrame(start)
		} else {
			c.Out = c.Out[:start]
			c.w.Error(req.id, toWireError(err))
		}
		if req.notification {
			c.Out = c.Out[:start]
		}
		c.endResponse(servedRequest{id: req.id, method: req.method, notification: req.notification, err: err}, start)
		if len(c.Out) >= server.FlushSize {
			if err := c.Flush(); err != nil {
				return err
			}
		}
		if !outcome.Attempted {
			if err := c.FinishRequest(); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *conn) respondQueued(method wire.Method, cmd command.Command, outcome server.Outcome) error {
	r, err := c.completeCommand(cmd, outcome, tenant.UnreservedBytes)
	if err != nil {
		return err
	}
	start := len(c.Out)
	if err := handlers[method].respond(c, cmd, r); err != nil {
		return err
	}
	return c.checkResponseSize(start)
}

// completeCommand returns the result of a command that was passed to ExecuteBatches, and executes
// it if necessary. Either way, it reserves output memory for a value larger than freeBytes.
func (c *conn) completeCommand(cmd command.Command, outcome server.Outcome, freeBytes int64) (command.Result, error) {
	if !outcome.Attempted {
		cmd.Head().MaxResponseBytes = freeBytes
		return c.execute(cmd)
	}
	if size := command.ResponseSize(cmd, outcome.Result); outcome.Err == nil && size > freeBytes {
		return outcome.Result, c.memory.Reserve(size)
	}
	return outcome.Result, outcome.Err
}

const (
	// keysPerBatch is how many keys of a multi-key request run together, and without a yield.
	keysPerBatch = 1000
	// keysPerYield applies instead to the keys that a batch has left to be executed one at a time.
	keysPerYield = 32
)

// keyCommands describes the commands of a multi-key request, which differ only in key and value.
type keyCommands struct {
	prototype command.Command
	bucket    []byte
	keys      [][]byte
	values    [][]byte // one per key if prototype is a Set; otherwise nil
}

// assign makes cmd, which is the prototype or its clone, the command for the key at index i.
func (k *keyCommands) assign(cmd command.Command, i int) {
	cmd.Head().Key = k.keys[i]
	if k.values != nil {
		cmd.(*command.Set).Value = k.values[i]
	}
}

// nextBatch returns the commands from index first on that fit in one batch, but at least one.
func (k *keyCommands) nextBatch(arena *command.Arena, first int) []command.Command {
	commands := make([]command.Command, 0, min(len(k.keys)-first, keysPerBatch))
	size := 0
	for i := first; i < len(k.keys) && len(commands) < keysPerBatch; i++ {
		size += len(k.bucket) + len(k.keys[i])
		if k.values != nil {
			size += len(k.values[i])
		}
		if size > server.MaxBatchRequestBytes && len(commands) > 0 {
			break
		}
		cmd := arena.Clone(k.prototype)
		k.assign(cmd, i)
		commands = append(commands, cmd)
	}
	return commands
}

// keyVisitor consumes the results of a multi-key request, including refusals, in the order of its
// keys.
type keyVisitor func(command.Command, command.Result) error

// executeOnKeys executes the commands, and stops at the first error. The values that visit encodes
// count against the output buffer quota.
func (c *conn) executeOnKeys(k keyCommands, visit keyVisitor) error {
	*k.prototype.Head() = c.valueHeader(k.prototype.Op(), k.bucket, nil)
	command.ResetResponse(k.prototype)
	if len(k.keys) != 1 {
		return c.executeOnKeysInBatches(k, visit)
	}
	k.assign(k.prototype, 0)
	r, err := c.completeCommand(k.prototype, server.Outcome{}, c.freeOutputBytes(len(c.Out)))
	if err != nil {
		return err
	}
	return visit(k.prototype, r)
}

// freeOutputBytes returns the reserved bytes that remain for the response at offset start in Out.
func (c *conn) freeOutputBytes(start int) int64 {
	return max(1, c.Memory.Capacity()-int64(len(c.Out)-start))
}

func (c *conn) executeOnKeysInBatches(k keyCommands, visit keyVisitor) error {
	start := len(c.Out)
	mayHaveExecuted := false
	executeChunk := func(commands []command.Command, hasMore bool) error {
		outcomes, release := server.ExecuteBatch(c.Context, c.client, c.Tenant, commands)
		defer release()
		mayHaveExecuted = mayHaveExecuted || slices.ContainsFunc(outcomes, func(o server.Outcome) bool {
			return o.Err == nil || errors.Is(o.Err, command.ErrOutcomeUnknown)
		})
		for i, cmd := range commands {
			isYieldDue := i == len(commands)-1 && hasMore || !outcomes[i].Attempted && i%keysPerYield == keysPerYield-1
			if isYieldDue && !c.yieldAndContinue() {
				return locks.ErrClosed
			}
			r, err := c.completeCommand(cmd, outcomes[i], c.freeOutputBytes(start))
			if err == nil {
				err = visit(cmd, r)
			}
			if err != nil {
				return err
			}
			command.ResetResponse(cmd) // unpins a value that was read outside a batch
		}
		return nil
	}
	var arena command.Arena
	defer arena.Release()
	for next := 0; next < len(k.keys); {
		arena.Reset()
		commands := k.nextBatch(&arena, next)
		next += len(commands)
		err := executeChunk(commands, next < len(k.keys))
		if err != nil && mayHaveExecuted && command.PropertiesOf(k.prototype).Mutates {
			// Only the text is kept, because a client retries a request that was not executed.
			return fmt.Errorf("%w: the request was partially executed: %s", command.ErrOutcomeUnknown, err.Error())
		}
		if err != nil {
			return err
		}
	}
	return nil
}
