package redis

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// trait is a property of a command.
type trait uint8

const (
	beforeAuth      trait = 1 << iota // may be sent before AUTH
	duringMulti                       // runs at once inside MULTI, is not queued
	notInMulti                        // not allowed inside MULTI
	looksAtRefusals                   // its reply function handles refused results
	writes                            // changes values
	quick                             // takes constant time
	// releases something; the rate limit counts it, but never refuses it
	ends
)

// commandSpec is an entry of the command table. It has either plan and reply, or run.
type commandSpec struct {
	name   string
	arity  int // number of arguments with the name, as in Redis; negative: the minimum
	traits trait
	keys   keyRange

	// ends reports whether a call has the trait ends. It is set if that depends on the arguments.
	ends func(*conn, [][]byte) bool

	// plan adds the call's store commands to the connection's plan.
	plan func(*conn, *call) failure
	// reply writes the answer when all results are there. If one was refused, reply only runs for
	// commands with the trait looksAtRefusals.
	reply func(*conn, *call)
	// run runs the whole command and answers it. A failure replaces the answer.
	run func(*conn, [][]byte) failure
	// many runs a command with more than manyKeys keys in several steps instead of one atomic step.
	// Nil means that the command always runs in one step.
	many func(*conn, [][]byte) failure

	served prometheus.Counter // counts the answers without an error
}

// keyRange tells clients which arguments are keys: the first, the last (negative: from the end) and
// the step.
type keyRange struct{ first, last, step int }

func (cmd *commandSpec) has(t trait) bool { return cmd.traits&t != 0 }

// takes reports whether the command accepts n arguments, with its name.
func (cmd *commandSpec) takes(n int) bool {
	if cmd.arity < 0 {
		return n >= -cmd.arity
	}
	return n == cmd.arity
}

// endsSomething reports whether a call has the trait ends.
func (cmd *commandSpec) endsSomething(c *conn, args [][]byte) bool {
	return cmd.has(ends) || cmd.ends != nil && cmd.ends(c, args)
}

// call is one use of a planned command.
type call struct {
	cmd       *commandSpec
	args      [][]byte
	cmds      []command.Command
	rs        []command.Result // results of cmds; nil if allAbsent is set and a key exists
	reply     func(*conn, *call)
	failed    failure
	allAbsent bool // run the commands only if all keys are missing
}

// longestName limits the length of command names, in bytes. A longer name is never found.
const longestName = 16

// find returns the command with this name, or nil. Upper and lower case are equal.
func (s *Server) find(name []byte) *commandSpec {
	var lower [longestName]byte
	if len(name) > longestName {
		return nil
	}
	for i, b := range name {
		lower[i] = toLower(b)
	}
	return s.table[string(lower[:len(name)])]
}

func toLower(b byte) byte {
	if b >= 'A' && b <= 'Z' {
		return b + 'a' - 'A'
	}
	return b
}

// is compares an argument with words in lower case. Upper and lower case are equal.
func is(arg []byte, words ...string) bool {
	for _, word := range words {
		same := len(arg) == len(word)
		for i := 0; same && i < len(arg); i++ {
			same = toLower(arg[i]) == word[i]
		}
		if same {
			return true
		}
	}
	return false
}

// maxKey is the longest key, in bytes. Clients of the Unix socket have the same limit.
const maxKey = 1<<16 - 1

// planCall adds a call to the plan.
func (c *conn) planCall(q *call) failure {
	from := len(c.plan)
	if f := q.cmd.plan(c, q); f != "" {
		return f
	}
	for _, cmd := range c.plan[from:] {
		if !cmd.Op().Properties().Flushes && !isKey(cmd.Head().Key) {
			return errKeyLength
		}
	}
	return ""
}

func isKey(key []byte) bool { return len(key) > 0 && len(key) <= maxKey }

// add appends a store command on key to the plan, and returns it.
func add[C command.Command](c *conn, cmd C, key []byte) C {
	if len(c.plan)%elementsAtOnce == elementsAtOnce-1 {
		c.proceed()
	}
	*cmd.Head() = command.ForKey(c.space, key)
	c.plan = append(c.plan, cmd)
	return cmd
}

// reusedCommands holds the first command of a plan, so that frequent requests do not allocate.
type reusedCommands struct {
	get    command.Get
	set    command.Set
	ttl    command.TTL
	strlen command.Strlen
}

// addOp appends a store command without arguments to the plan.
func (c *conn) addOp(op command.Op, key []byte) command.Command { return add(c, c.newCommand(op), key) }

func (c *conn) newCommand(op command.Op) command.Command {
	if len(c.plan) == 0 {
		switch op {
		case command.OpGet:
			return &c.reused.get
		case command.OpTTL:
			return &c.reused.ttl
		case command.OpStrlen:
			return &c.reused.strlen
		case command.OpSet:
			c.reused.set = command.Set{}
			return &c.reused.set
		}
	}
	return op.New()
}

func planGet(c *conn, q *call) failure {
	c.addOp(command.OpGet, q.args[1])
	return ""
}

func (c *conn) addSet(key, value []byte) *command.Set {
	cmd := c.addOp(command.OpSet, key).(*command.Set)
	cmd.Value = value
	return cmd
}

// plain returns a plan with one store command without options.
func plain(op command.Op) func(*conn, *call) failure {
	return func(c *conn, q *call) failure {
		c.addOp(op, q.args[1])
		return ""
	}
}

// with returns a plan with one store command, which is built from the client's arguments.
func with(build func(args [][]byte) command.Command) func(*conn, *call) failure {
	return func(c *conn, q *call) failure {
		add(c, build(q.args), q.args[1])
		return ""
	}
}

// forEachKey returns a plan with the same store command for each key.
func forEachKey(op command.Op) func(*conn, *call) failure {
	return func(c *conn, q *call) failure {
		for _, key := range q.args[1:] {
			c.addOp(op, key)
		}
		return ""
	}
}

// Replies that several commands share. They use the first result, unless stated otherwise.

func replyOK(c *conn, _ *call)     { c.w.ok() }
func replyDone(c *conn, q *call)   { c.w.flag(q.rs[0].Applied) }
func replyValue(c *conn, q *call)  { c.w.value(q.cmds[0], q.rs[0]) }
func replyCount(c *conn, q *call)  { c.w.int(response[command.CountResponse](q).Count) }
func replyLength(c *conn, q *call) { c.w.int(response[command.LengthResponse](q).Length) }
func replyNumber(c *conn, q *call) { c.w.int(response[command.NumberResponse](q).Number) }

// response returns the response to the call's first store command.
func response[R any](q *call) *R { return command.ResponseOf[R](q.cmds[0]) }

// replyHowMany answers the number of results that found a value.
func replyHowMany(c *conn, q *call) {
	n := int64(0)
	for i := range q.rs {
		if q.rs[i].Found {
			n++
		}
	}
	c.w.int(n)
}
