package redis

import (
	"math"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// planSet plans SET key value, with the options NX, XX or IFEQ value, GET, and EX, PX, EXAT, PXAT
// or KEEPTTL.
func planSet(c *conn, q *call) failure {
	cmd := c.addSet(q.args[1], q.args[2])
	if len(q.args) == 3 {
		return ""
	}
	var timeUnit, expiry []byte
	for options := q.args[3:]; len(options) > 0; options = options[1:] {
		more := len(options) > 1
		word := options[0]
		switch {
		case is(word, "nx") && cmd.If == command.Always:
			cmd.If = command.IfAbsent
		case is(word, "xx") && cmd.If == command.Always:
			cmd.If = command.IfPresent
		case is(word, "ifeq") && cmd.If == command.Always && more:
			options = options[1:]
			cmd.If, cmd.Expected = command.IfEqual, options[0]
		case is(word, "nx") && cmd.If == command.IfAbsent, is(word, "xx") && cmd.If == command.IfPresent:
		case is(word, "get"):
			cmd.ReturnOld = true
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
		return expire(&cmd.Expiry, unitOf(timeUnit), expiry, q.cmd.name, false)
	}
	return ""
}

// replySet answers OK or null, or the old value if GET was given.
func replySet(c *conn, q *call) {
	switch r := &q.rs[0]; {
	case q.cmds[0].(*command.Set).ReturnOld:
		replyValue(c, q)
	case r.Applied:
		c.w.ok()
	default:
		c.w.null()
	}
}

// planSetEx plans SETEX and PSETEX: key, time, value.
func planSetEx(c *conn, q *call) failure {
	cmd := c.addSet(q.args[1], q.args[3])
	return expire(&cmd.Expiry, unitOf(q.args[0]), q.args[2], q.cmd.name, false)
}

func setIfAbsent(args [][]byte) command.Command {
	return &command.Set{Value: args[2], If: command.IfAbsent}
}

func setAndGet(args [][]byte) command.Command { return &command.Set{Value: args[2], ReturnOld: true} }

func deleteIfEqual(args [][]byte) command.Command {
	return &command.Delete{If: command.IfEqual, Expected: args[2]}
}

func increment([][]byte) command.Command { return &command.Incr{Delta: 1} }

func decrement([][]byte) command.Command { return &command.Incr{Delta: -1} }

func incrementFloat(args [][]byte) command.Command { return &command.IncrFloat{Increment: args[2]} }

// planGetEx plans GETEX key, with the options EX, PX, EXAT, PXAT or PERSIST.
func planGetEx(c *conn, q *call) failure {
	options := q.args[2:]
	if len(options) == 0 {
		return planGet(c, q)
	}
	cmd := &command.Expire{ReturnValue: true}
	switch {
	case is(options[0], "ex", "px", "exat", "pxat") && len(options) == 2:
		if f := expire(&cmd.Expiry, unitOf(options[0]), options[1], q.cmd.name, false); f != "" {
			q.reply = failWhenFound(f)
			return planGet(c, q)
		}
	case !is(options[0], "persist") || len(options) > 1:
		return errSyntax
	}
	add(c, cmd, q.args[1])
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
		if c.w.value(q.cmds[i], q.rs[i]); c.overflows() {
			return
		}
	}
}

func runMGet(c *conn, args [][]byte) failure {
	c.w.array(len(args) - 1)
	return c.inSteps(command.OpGet, args[1:], func(cmd command.Command, r command.Result) bool {
		c.w.value(cmd, r)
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
		c.addSet(pairs[0], pairs[1])
	}
	return ""
}

func planMSetNX(c *conn, q *call) failure {
	q.allAbsent = true
	return planMSet(c, q)
}

func replyMSetNX(c *conn, q *call) { c.w.flag(q.rs != nil) }

// planAdd returns the plan of INCRBY, or of DECRBY if sign is -1.
func planAdd(sign int64) func(*conn, *call) failure {
	return func(c *conn, q *call) failure {
		delta, ok := store.ParseInt(q.args[2])
		switch {
		case !ok:
			return errNotInteger
		case sign < 0 && delta == math.MinInt64:
			return "ERR decrement would overflow"
		}
		add(c, &command.Incr{Delta: sign * delta}, q.args[1])
		return ""
	}
}

func planAppend(c *conn, q *call) failure {
	cmd := add(c, &command.Append{}, q.args[1])
	cmd.Value, cmd.MaxLength = q.args[2], c.s.cfg.MaxCommand
	return ""
}

// planDelEx plans DELEX key, with the options IFEQ value or IFNE value.
func planDelEx(c *conn, q *call) failure {
	cmd := add(c, &command.Delete{}, q.args[1])
	switch len(q.args) {
	case 2:
		return ""
	case 4:
		cmd.Expected = q.args[3]
	default:
		return wrongArity(q.cmd.name)
	}
	switch word := q.args[2]; {
	case is(word, "ifeq"):
		cmd.If = command.IfEqual
	case is(word, "ifne"):
		cmd.If = command.IfNotEqual
	case is(word, "ifdeq", "ifdne"):
		return errDigest
	default:
		return errSyntax
	}
	return ""
}
