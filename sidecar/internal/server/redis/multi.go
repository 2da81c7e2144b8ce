package redis

import (
	"bytes"
	"cmp"
	"unsafe"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
)

// transaction holds the commands queued since MULTI. Its methods accept a nil receiver, which means
// that no transaction is open.
type transaction struct {
	calls   []call
	bytes   int        // size of the arguments
	aborted bool       // a command could not be queued
	refusal errorReply // why, if Redis would have queued it

	footprint footprint // of the watched keys and the queued commands
	forecast  forecast
}

// abort makes EXEC fail with EXECABORT. Unless Redis has the same error, all later commands fail too:
// Laravel leaves the transaction open, and would take QUEUED for a granted lock or a stored value.
func (t *transaction) abort(cause errorReply) {
	if t == nil {
		return
	}
	t.aborted = true
	if cause.class() != "ERR" {
		t.refusal = cmp.Or(t.refusal, cause)
	}
}

// size returns the memory usage of the queued commands, in bytes.
func (t *transaction) size() int {
	if t == nil {
		return 0
	}
	return t.bytes + cap(t.calls)*int(unsafe.Sizeof(call{}))
}

// queued returns the number of queued commands, or -1 outside of MULTI.
func (t *transaction) queued() int {
	if t == nil {
		return -1
	}
	return len(t.calls)
}

// argumentOverhead is the bookkeeping cost of a queued argument, in bytes.
const argumentOverhead = 32

// queue adds a command to the open transaction, or aborts that.
func (c *conn) queue(cmd *commandSpec, args [][]byte) errorReply {
	t := c.multi
	size := 0
	for _, arg := range args {
		size += len(arg) + argumentOverhead
	}
	if errReply := c.admitToTransaction(cmd, args, size); errReply != "" {
		t.abort(errReply)
		return errReply + "; end the transaction with DISCARD"
	}
	cloned := make([][]byte, len(args))
	for i, arg := range args {
		cloned[i] = bytes.Clone(arg)
	}
	t.bytes += size
	t.calls = append(t.calls, call{cmd: cmd, args: cloned, reply: cmd.reply})
	c.w.simple("QUEUED")
	return ""
}

// admitToTransaction checks whether a command of size bytes can be queued.
func (c *conn) admitToTransaction(cmd *commandSpec, args [][]byte, size int) errorReply {
	t := c.multi
	switch {
	case cmd.has(flagNoMulti):
		c.reportUnsupported(status.UnsupportedTransaction, cmd.name)
		return errNotInMulti
	case t.refusal != "":
		return t.refusal
	case t.bytes+size > c.in.limits.size || len(t.calls) >= c.in.limits.args:
		return "LIMIT the transaction is too large (limits.max_frame, redis.max_arguments)"
	}
	if errReply := c.trackQueuedCall(&t.footprint, cmd, args); errReply != "" {
		return errReply
	}
	// Failing at EXEC is too late: Laravel ignores its reply, and would report the writes as stored.
	if errReply := c.checkGroups(t); errReply != "" {
		return errReply
	}
	return c.checkRoom(cmd, args, size)
}

func runMulti(c *conn, _ [][]byte) errorReply {
	if c.multi != nil {
		return "ERR MULTI calls can not be nested"
	}
	c.multi = &transaction{forecast: forecast{db: c.db}}
	c.trackWatches(&c.multi.footprint)
	c.w.ok()
	return ""
}

func runDiscard(c *conn, _ [][]byte) errorReply {
	if c.multi == nil {
		return "ERR DISCARD without MULTI"
	}
	c.endTransaction()
	c.w.ok()
	return ""
}

// endTransaction leaves MULTI and unwatches all keys.
func (c *conn) endTransaction() {
	c.multi = nil
	c.watches = watchSet{}
}

// runExec atomically checks the watched keys and executes the queued commands. As in Redis, an
// error in one command does not prevent the others from executing.
func runExec(c *conn, _ [][]byte) errorReply {
	t := c.multi
	if t == nil {
		return "ERR EXEC without MULTI"
	}
	watches := c.watches
	c.endTransaction()
	switch {
	case t.aborted:
		return errExecAbort
	case watches.failed != "":
		return execAborted(watches.failed)
	}
	planSize := len(watches.tokens)
	for i := range t.calls {
		planSize += t.calls[i].cmd.planSize(len(t.calls[i].args))
	}
	if errReply := c.resetPlan(planSize); errReply != "" {
		return errReply
	}
	// phpredis 5 takes every reply to EXEC for an array, and waits for its elements until it times out.
	// After WATCH, however, an array would tell the client that its check-and-set has succeeded.
	if len(watches.tokens) == 0 {
		c.errorArrayLen = len(t.calls)
	}
	db := c.db
	endOffsets := c.planAll(t.calls)
	c.planWatchChecks(watches)
	var results []command.Result
	if len(c.plan) > 0 {
		var errReply errorReply
		results, errReply = c.executeTransaction(t)
		if errReply != "" {
			c.selectDB(db) // planning has applied any queued SELECT
			return errReply
		}
		if len(results) == 0 { // a watched key was modified
			c.selectDB(db)
			c.w.nullArray()
			return ""
		}
	}
	isPartial := t.footprint.spansGroups() && isPartlyExecuted(results)
	c.w.array(len(t.calls))
	from := 0
	for i := range t.calls {
		req := &t.calls[i]
		req.cmds = c.plan[from:endOffsets[i]]
		req.results = results[from:endOffsets[i]]
		from = endOffsets[i]
		if isPartial {
			req.failed = cmp.Or(req.failed, partialError(req.results))
		}
		c.writeReply(req)
		if c.shouldAbortReply() {
			break
		}
	}
	return ""
}

// executeTransaction executes the plan of t atomically or, if it may be split, atomically in each group.
func (c *conn) executeTransaction(t *transaction) ([]command.Result, errorReply) {
	c.trackPlan(&t.footprint)
	if errReply := c.checkGroups(t); errReply != "" {
		return nil, errReply
	}
	isSplit := t.footprint.spansGroups()
	return c.executeBatch(&command.Batch{Commands: c.plan, Atomic: !isSplit, AtomicPerGroup: isSplit})
}

// planAll plans the calls in order. It returns each call's end offset in the plan.
func (c *conn) planAll(calls []call) (endOffsets []int) {
	c.plan = c.plan[:0]
	for i := range calls {
		req := &calls[i]
		from := len(c.plan)
		req.failed = c.planCall(req)
		if req.failed != "" {
			c.plan = c.plan[:from]
		}
		endOffsets = append(endOffsets, len(c.plan))
	}
	return endOffsets
}
