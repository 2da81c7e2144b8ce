package redis

import (
	"bytes"
	"unsafe"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// transaction has the commands that a client has queued after MULTI. It is nil outside of MULTI.
type transaction struct {
	calls   []call
	bytes   int  // size of the arguments
	spoiled bool // a command could not be queued
}

// spoil makes the later EXEC fail.
func (t *transaction) spoil() {
	if t != nil {
		t.spoiled = true
	}
}

// size returns the memory for the queued commands, in bytes.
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

// argumentCost is the memory for a queued argument, without its bytes.
const argumentCost = 32

func (c *conn) queue(cmd *commandSpec, args [][]byte) failure {
	t := c.multi
	size := 0
	for _, arg := range args {
		size += len(arg) + argumentCost
	}
	switch {
	case cmd.has(notInMulti):
		t.spoil()
		c.reportUnsupported(kindTransaction, cmd.name)
		return errNotInMulti
	case t.bytes+size > c.in.limits.size || len(t.calls) >= c.in.limits.args:
		t.spoil()
		return "ERR the transaction is too large (redis.max_command, redis.max_arguments)"
	}
	own := make([][]byte, len(args))
	for i, arg := range args {
		own[i] = bytes.Clone(arg)
	}
	t.bytes += size
	t.calls = append(t.calls, call{cmd: cmd, args: own, reply: cmd.reply})
	c.w.simple("QUEUED")
	return ""
}

func runMulti(c *conn, _ [][]byte) failure {
	if c.multi != nil {
		return "ERR MULTI calls can not be nested"
	}
	c.multi = &transaction{}
	c.w.ok()
	return ""
}

func runDiscard(c *conn, _ [][]byte) failure {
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

// runExec atomically checks the watched keys and runs all queued commands. If a command is invalid
// or the store refuses it, the others run anyway.
func runExec(c *conn, _ [][]byte) failure {
	t := c.multi
	if t == nil {
		return "ERR EXEC without MULTI"
	}
	watches := c.watches
	c.endTransaction()
	switch {
	case t.spoiled:
		return errExecAbort
	case watches.failed != "":
		return execAborted(watches.failed)
	}
	steps := len(watches.tokens)
	for i := range t.calls {
		steps += t.calls[i].cmd.steps(len(t.calls[i].args))
	}
	if f := c.makePlan(steps); f != "" {
		return f
	}
	db := c.db
	ends := c.planAll(t.calls)
	c.planWatchChecks(watches)
	var rs []command.Result
	if len(c.plan) > 0 {
		var f failure
		rs, f = c.decideAll(&command.Batch{Commands: c.plan, Atomic: true})
		if f != "" {
			c.selectDB(db) // planning has applied any queued SELECT
			return f
		}
		if len(rs) == 0 { // a watched key was modified
			c.selectDB(db)
			c.w.nullArray()
			return ""
		}
	}
	c.w.array(len(t.calls))
	from := 0
	for i := range t.calls {
		q := &t.calls[i]
		q.cmds, q.rs = c.plan[from:ends[i]], rs[from:ends[i]]
		from = ends[i]
		if c.answer(q); c.overflows() {
			break
		}
	}
	return ""
}

// planAll plans the calls in order. It returns the end of each call's part of the plan.
func (c *conn) planAll(calls []call) (ends []int) {
	c.plan = c.plan[:0]
	for i := range calls {
		q := &calls[i]
		from := len(c.plan)
		if q.failed = c.planCall(q); q.failed != "" {
			c.plan = c.plan[:from]
		}
		ends = append(ends, len(c.plan))
	}
	return ends
}
