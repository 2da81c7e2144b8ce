package redis

import (
	"math"

	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// planSet plans SET key value, with the options NX, XX or IFEQ value, GET, and EX, PX, EXAT, PXAT
// or KEEPTTL.
func planSet(c *conn, q *call) failure {
	cmd := c.add(store.OpSet, q.args[1])
	cmd.Value = q.args[2]
	if len(q.args) == 3 {
		return ""
	}
	var timeUnit, expiry []byte
	for options := q.args[3:]; len(options) > 0; options = options[1:] {
		more := len(options) > 1
		word := options[0]
		switch {
		case is(word, "nx") && cmd.If == store.Always:
			cmd.If = store.IfAbsent
		case is(word, "xx") && cmd.If == store.Always:
			cmd.If = store.IfPresent
		case is(word, "ifeq") && cmd.If == store.Always && more:
			options = options[1:]
			cmd.If, cmd.Match = store.IfEqual, options[0]
		case is(word, "nx") && cmd.If == store.IfAbsent, is(word, "xx") && cmd.If == store.IfPresent:
		case is(word, "get"):
			cmd.WantOld = true
		case is(word, "keepttl") && expiry == nil:
			cmd.KeepTTL = true
		case is(word, "ex", "px", "exat", "pxat") && expiry == nil && !cmd.KeepTTL && more:
			options = options[1:]
			timeUnit, expiry = word, options[0]
		default:
			return errSyntax
		}
	}
	if expiry != nil {
		return expire(cmd, unitOf(timeUnit), expiry, q.cmd.name, false)
	}
	return ""
}

// replySet answers OK or null, or the old value if GET was given.
func replySet(c *conn, q *call) {
	switch r := &q.rs[0]; {
	case q.cmds[0].WantOld:
		c.w.value(r)
	case r.Done:
		c.w.ok()
	default:
		c.w.null()
	}
}

// planSetEx plans SETEX and PSETEX: key, time, value.
func planSetEx(c *conn, q *call) failure {
	cmd := c.add(store.OpSet, q.args[1])
	cmd.Value = q.args[3]
	return expire(cmd, unitOf(q.args[0]), q.args[2], q.cmd.name, false)
}

func setIfAbsent(cmd *store.Command, args [][]byte) { cmd.Value, cmd.If = args[2], store.IfAbsent }

func setAndGet(cmd *store.Command, args [][]byte) { cmd.Value, cmd.WantOld = args[2], true }

func ifEqual(cmd *store.Command, args [][]byte) { cmd.If, cmd.Match = store.IfEqual, args[2] }

// planGetEx plans GETEX key, with the options EX, PX, EXAT, PXAT or PERSIST.
func planGetEx(c *conn, q *call) failure {
	options := q.args[2:]
	if len(options) == 0 {
		c.add(store.OpGet, q.args[1])
		return ""
	}
	cmd := c.add(store.OpExpire, q.args[1])
	cmd.WantOld = true
	switch {
	case is(options[0], "ex", "px", "exat", "pxat") && len(options) == 2:
		if f := expire(cmd, unitOf(options[0]), options[1], q.cmd.name, false); f != "" {
			cmd.Op = store.OpGet
			q.reply = failWhenFound(f)
		}
	case !is(options[0], "persist") || len(options) > 1:
		return errSyntax
	}
	return ""
}

// failWhenFound returns the reply of a GETEX with a wrong time. As in Redis, it is an error only if
// the key exists.
func failWhenFound(f failure) func(*conn, *call) {
	return func(c *conn, q *call) {
		if q.rs[0].Found {
			c.w.fail(f)
			return
		}
		c.w.null()
	}
}

// replyMGet answers null for missing keys and for values that are not strings.
func replyMGet(c *conn, q *call) {
	c.w.array(len(q.rs))
	for i := range q.rs {
		if c.w.value(&q.rs[i]); c.overflows() {
			return
		}
	}
}

func runMGet(c *conn, args [][]byte) failure {
	c.w.array(len(args) - 1)
	return c.inSteps(store.OpGet, args[1:], func(r *store.Result) bool {
		c.w.value(r)
		return !c.overflows()
	})
}

// planMSet plans MSET and MSETNX: pairs of key and value.
func planMSet(c *conn, q *call) failure {
	pairs := q.args[1:]
	if len(pairs)%2 != 0 {
		return wrongArity(q.cmd.name)
	}
	for ; len(pairs) > 0; pairs = pairs[2:] {
		c.add(store.OpSet, pairs[0]).Value = pairs[1]
	}
	return ""
}

func planMSetNX(c *conn, q *call) failure {
	q.allAbsent = true
	return planMSet(c, q)
}

func replyMSetNX(c *conn, q *call) { c.w.flag(q.rs != nil) }

// planAdd returns the plan of INCRBY, DECRBY and HINCRBY: a key, maybe a field, and a number to add
// or, if sign is -1, to subtract.
func planAdd(op store.Op, sign int64) func(*conn, *call) failure {
	return func(c *conn, q *call) failure {
		last := len(q.args) - 1
		delta, ok := store.ParseInt(q.args[last])
		switch {
		case !ok:
			return errNotInteger
		case sign < 0 && delta == math.MinInt64:
			return "ERR decrement would overflow"
		}
		cmd := c.add(op, q.args[1])
		cmd.Pairs, cmd.Delta = q.args[2:last], sign*delta
		return ""
	}
}

func planAppend(c *conn, q *call) failure {
	cmd := c.add(store.OpAppend, q.args[1])
	cmd.Value, cmd.Limit = q.args[2], c.s.cfg.MaxCommand
	return ""
}

// planDelEx plans DELEX key, with the options IFEQ value or IFNE value.
func planDelEx(c *conn, q *call) failure {
	cmd := c.add(store.OpDel, q.args[1])
	switch len(q.args) {
	case 2:
		return ""
	case 4:
		cmd.Match = q.args[3]
	default:
		return wrongArity(q.cmd.name)
	}
	switch word := q.args[2]; {
	case is(word, "ifeq"):
		cmd.If = store.IfEqual
	case is(word, "ifne"):
		cmd.If = store.IfNotEqual
	case is(word, "ifdeq", "ifdne"):
		return errDigest
	default:
		return errSyntax
	}
	return ""
}
