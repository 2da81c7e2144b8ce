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
	outcomes, release := server.ExecuteBatches(c.client, c.Tenant, p.commands)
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
		c.s.cfg.Metrics.countRequest(req.method, err)
		if len(c.Out) >= server.FlushSize {
			if err := c.FlushAndYield(); err != nil {
				return err
			}
		}
		if !outcome.Attempted {
			c.Slot.FinishRequest()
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

// keysPerYield is how many keys a multi-key request processes before yielding to other connections.
const keysPerYield = 32

// keyVisitor consumes the results of a multi-key request, in the order of its keys.
type keyVisitor func(command.Command, command.Result) error

// executeOnKeys executes a command like cmd on each key, and stops at the first error. The values
// that visit encodes count against the output buffer quota.
func (c *conn) executeOnKeys(cmd command.Command, bucket []byte, keys [][]byte, visit keyVisitor) error {
	if c.s.cfg.Batching && len(keys) > 1 {
		return c.executeOnKeysInBatches(cmd, bucket, keys, visit)
	}
	start := len(c.Out)
	for i, key := range keys {
		if i%keysPerYield == keysPerYield-1 && !c.yieldAndContinue() {
			return locks.ErrClosed
		}
		*cmd.Head() = c.header(bucket, key)
		cmd.Head().MaxResponseBytes = c.freeOutputBytes(start)
		r, err := c.executeChecked(cmd)
		if err == nil {
			err = visit(cmd, r)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// freeOutputBytes returns the reserved bytes that remain for the response at offset start in Out.
func (c *conn) freeOutputBytes(start int) int64 {
	return max(1, c.Memory.Capacity()-int64(len(c.Out)-start))
}

func (c *conn) executeOnKeysInBatches(prototype command.Command, bucket []byte, keys [][]byte, visit keyVisitor) error {
	start := len(c.Out)
	mayHaveExecuted := false
	executeChunk := func(commands []command.Command) error {
		outcomes, release := server.ExecuteBatches(c.client, c.Tenant, commands)
		defer release()
		mayHaveExecuted = mayHaveExecuted || slices.ContainsFunc(outcomes, func(o server.Outcome) bool {
			return o.Err == nil || errors.Is(o.Err, command.ErrOutcomeUnknown)
		})
		for i, cmd := range commands {
			commands[i] = nil // unpins a value that is read outside a batch
			if i%keysPerYield == keysPerYield-1 && !c.yieldAndContinue() {
				return locks.ErrClosed
			}
			r, err := c.completeCommand(cmd, outcomes[i], c.freeOutputBytes(start))
			if err == nil {
				err = checkResult(r)
			}
			if err == nil {
				err = visit(cmd, r)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
	for len(keys) > 0 {
		var commands []command.Command
		for size := 0; len(keys) > 0 && len(commands) < server.MaxBatchCommands && size < server.MaxBatchRequestBytes; keys = keys[1:] {
			cmd := prototype.Op().New()
			*cmd.Head() = c.header(bucket, keys[0])
			commands = append(commands, cmd)
			size += len(bucket) + len(keys[0])
		}
		err := executeChunk(commands)
		if err != nil && mayHaveExecuted && command.PropertiesOf(prototype).Mutates {
			// Only the text is kept, because a client retries a request that was not executed.
			return fmt.Errorf("%w: the request was partially executed: %s", command.ErrOutcomeUnknown, err.Error())
		}
		if err != nil {
			return err
		}
	}
	return nil
}
