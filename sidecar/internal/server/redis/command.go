package redis

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/coatcheck/coatcheck/sidecar/internal/store"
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

// command is an entry of the command table. It has either plan and reply, or run.
type command struct {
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

func (cmd *command) has(t trait) bool { return cmd.traits&t != 0 }

// takes reports whether the command accepts n arguments, with its name.
func (cmd *command) takes(n int) bool {
	if cmd.arity < 0 {
		return n >= -cmd.arity
	}
	return n == cmd.arity
}

// endsSomething reports whether a call has the trait ends.
func (cmd *command) endsSomething(c *conn, args [][]byte) bool {
	return cmd.has(ends) || cmd.ends != nil && cmd.ends(c, args)
}

// call is one use of a planned command.
type call struct {
	cmd       *command
	args      [][]byte
	cmds      []store.Command
	rs        []store.Result // results of cmds; nil if allAbsent is set and a key exists
	reply     func(*conn, *call)
	failed    failure
	allAbsent bool // run the commands only if all keys are missing
}

// longestName limits the length of command names, in bytes. A longer name is never found.
const longestName = 16

// find returns the command with this name, or nil. Upper and lower case are equal.
func (s *Server) find(name []byte) *command {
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
	for i := range c.plan[from:] {
		if cmd := &c.plan[from+i]; !cmd.Op.Flushes() && !isKey(cmd.Key) {
			return errKeyLength
		}
	}
	return ""
}

func isKey(key []byte) bool { return len(key) > 0 && len(key) <= maxKey }

// add adds a store command to the plan. The caller may change the command until the next add.
func (c *conn) add(op store.Op, key []byte) *store.Command {
	n := len(c.plan)
	if n%elementsAtOnce == elementsAtOnce-1 {
		c.proceed()
	}
	if n < cap(c.plan) {
		c.plan = c.plan[:n+1]
		c.plan[n] = store.Command{}
	} else {
		c.plan = append(c.plan, store.Command{})
	}
	cmd := &c.plan[n]
	cmd.Op, cmd.Space, cmd.Key = op, c.space, key
	return cmd
}

// plain returns a plan with one store command without options.
func plain(op store.Op) func(*conn, *call) failure {
	return with(op, func(*store.Command, [][]byte) {})
}

// with returns a plan with one store command, to which set adds the client's arguments.
func with(op store.Op, set func(cmd *store.Command, args [][]byte)) func(*conn, *call) failure {
	return func(c *conn, q *call) failure {
		set(c.add(op, q.args[1]), q.args)
		return ""
	}
}

// forEachKey returns a plan with the same store command for each key.
func forEachKey(op store.Op) func(*conn, *call) failure {
	return func(c *conn, q *call) failure {
		for _, key := range q.args[1:] {
			c.add(op, key)
		}
		return ""
	}
}

// Replies that several commands share. They use the first result, unless stated otherwise.

func replyOK(c *conn, _ *call)          { c.w.ok() }
func replyN(c *conn, q *call)           { c.w.int(q.rs[0].N) }
func replyDone(c *conn, q *call)        { c.w.flag(q.rs[0].Done) }
func replyValue(c *conn, q *call)       { c.w.value(&q.rs[0]) }
func replyStoredValue(c *conn, q *call) { c.w.bulk(q.rs[0].Value) }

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
