package redis

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"strconv"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

func replyType(c *conn, q *call) { c.w.simple(typeOf(q.rs[0].Found, response[command.TTLResponse](q))) }

// typeOf returns the Redis name of the type that OpTTL found.
func typeOf(found bool, r *command.TTLResponse) string {
	switch {
	case !found:
		return "none"
	case r.IsHash:
		return "hash"
	}
	return "string"
}

// manyKeys is the largest number of keys that a command outside of MULTI handles in one atomic
// step.
const manyKeys = 1000

// inSteps runs the same store command for many keys, in several steps. It calls visit with each
// result. It stops when visit returns false.
func (c *conn) inSteps(op command.Op, keys [][]byte, visit func(command.Command, command.Result) bool) failure {
	if slices.ContainsFunc(keys, func(key []byte) bool { return !isKey(key) }) {
		return errKeyLength
	}
	if f := c.makePlan(manyKeys); f != "" {
		return f
	}
	for some := range slices.Chunk(keys, manyKeys) {
		c.plan = c.plan[:0]
		for _, key := range some {
			c.addOp(op, key)
		}
		rs, f := c.decideAll(&command.Batch{Commands: c.plan})
		if f != "" {
			return f
		}
		for i := range rs {
			if !visit(c.plan[i], rs[i]) {
				return ""
			}
		}
	}
	return ""
}

// countMany returns a function that answers for how many of many keys something was found.
func countMany(op command.Op) func(*conn, [][]byte) failure {
	return func(c *conn, args [][]byte) failure {
		n := int64(0)
		f := c.inSteps(op, args[1:], func(_ command.Command, r command.Result) bool {
			if r.Found {
				n++
			}
			return true
		})
		c.w.int(n)
		return f
	}
}

// runRename returns the function for RENAME, or for RENAMENX if condition is set. A rename writes
// the whole value to the disk.
func runRename(condition command.Condition) func(*conn, [][]byte) failure {
	return func(c *conn, args [][]byte) (f failure) {
		if !isKey(args[1]) || !isKey(args[2]) {
			return errKeyLength
		}
		var r command.Result
		c.Slot.Release() // Rewrite may wait for other connections
		c.Tenant.ThrottleRewrite(func() int64 {
			c.Slot.Acquire()
			defer c.Slot.Release()
			cmd := &command.Rename{Header: command.ForKey(c.space, args[1]), NewKey: args[2], NoOverwrite: condition == command.IfAbsent}
			r, f = c.one(cmd)
			return cmd.Response.MovedBytes
		})
		c.Slot.Acquire()
		if f == "" {
			f = c.proceed()
		}
		switch {
		case f != "":
		case !r.Found:
			f = errNoKey
		case condition == command.Always:
			c.w.ok()
		default:
			c.w.flag(r.Applied)
		}
		return f
	}
}

// planFlush returns the plan of FLUSHDB or FLUSHALL. The options ASYNC and SYNC have no effect,
// because a flush is always fast.
func planFlush(op command.Op) func(*conn, *call) failure {
	return func(c *conn, q *call) failure {
		c.addOp(op, nil)
		if len(q.args) > 2 || len(q.args) == 2 && !is(q.args[1], "async", "sync") {
			return errSyntax
		}
		return ""
	}
}

func runDBSize(c *conn, _ [][]byte) failure {
	cmd := &command.CountKeys{Header: command.Header{Keyspace: c.space}}
	_, f := c.one(cmd)
	c.w.int(cmd.Response.Count)
	return f
}

func runRandomKey(c *conn, _ [][]byte) failure {
	cmd := &command.RandomKey{Header: command.Header{Keyspace: c.space}, Seed: rand.Uint64()}
	r, f := c.one(cmd)
	if r.Found {
		c.w.bulkText(cmd.Response.Key)
	} else {
		c.w.null()
	}
	return f
}

// The number of keys that a scan reads at a time: the default and the maximum.
const (
	scanCount    = 10
	maxScanCount = 10_000
	// leastScanCount is the smallest number of keys that one step of SCAN reads.
	leastScanCount = 500
)

// globOf returns the client's pattern, or a failure if it is too long.
func globOf(pattern []byte) (*glob, failure) {
	if len(pattern) > maxPattern {
		return nil, errLongPattern
	}
	return newGlob(pattern), ""
}

const (
	// stepsAtOnce is after how many matching steps other connections may run. It takes about 10 µs.
	stepsAtOnce = 1 << 14
	// keyCost is the memory for one key in the list and in the reply, without the key's bytes.
	keyCost = 48
)

// matching returns the keys that match, in the same slice, and the memory that they take. It
// returns a failure if the answer is no longer needed.
func (c *conn) matching(g *glob, keys []string) (some []string, size int, f failure) {
	some, steps := keys[:0], 0
	for _, key := range keys {
		if steps += (len(key) + 1) * g.words; steps > stepsAtOnce {
			steps = 0
			if f := c.proceed(); f != "" {
				return nil, 0, f
			}
		}
		if g.match(key) {
			some = append(some, key)
			size += len(key) + keyCost
		}
	}
	return some, size, ""
}

// scanOf returns a scan of the keys that can match the pattern.
func (c *conn) scanOf(pattern []byte, count int) *command.Scan {
	return &command.Scan{Header: command.Header{Keyspace: c.space}, KeyPrefix: literalPrefix(pattern), Limit: count}
}

func runKeys(c *conn, args [][]byte) failure {
	g, f := globOf(args[1])
	if f != "" {
		return f
	}
	cmd := c.scanOf(args[1], maxScanCount)
	var keys []string
	for size := 0; ; {
		_, f = c.one(cmd)
		if f != "" {
			return f
		}
		some, more, f := c.matching(g, cmd.Response.Keys)
		keys, size = append(keys, some...), size+more
		if f == "" && size-keyCost*len(keys) > c.s.cfg.OutputBuffer {
			f = errLargeReply
		}
		if f == "" {
			f = c.take(int64(size))
		}
		if cmd.Cursor = cmd.Response.Cursor; f == "" && cmd.Cursor > 0 {
			f = c.proceed()
		}
		if f != "" {
			return f
		}
		if cmd.Cursor == 0 {
			c.replyKeys(keys)
			return ""
		}
	}
}

func (c *conn) replyKeys(keys []string) {
	c.w.array(len(keys))
	for _, key := range keys {
		if c.w.bulkText(key); c.overflows() {
			return
		}
	}
}

// runScan answers SCAN cursor with the options MATCH pattern, COUNT n and TYPE name.
func runScan(c *conn, args [][]byte) failure {
	cursor, err := strconv.ParseUint(string(args[1]), 10, 64)
	if err != nil {
		return errCursor
	}
	o, f := scanOptions(args[2:])
	if f != "" {
		return f
	}
	g, f := globOf(o.pattern)
	if f != "" {
		return f
	}
	// Each step of a scan reads a whole shard, so small steps would read the same keys many times.
	// Redis may return more than COUNT keys too.
	cmd := c.scanOf(o.pattern, max(o.count, leastScanCount))
	cmd.Cursor = cursor
	_, f = c.one(cmd)
	if f != "" {
		return f
	}
	keys, size, f := c.matching(g, cmd.Response.Keys)
	if f == "" && o.kind != nil {
		keys, f = c.ofType(keys, o.kind)
	}
	if f == "" {
		f = c.take(int64(size))
	}
	c.w.array(2)
	c.w.bulkText(strconv.FormatUint(cmd.Response.Cursor, 10))
	c.replyKeys(keys)
	return f
}

type scanOption struct {
	pattern []byte
	count   int
	kind    []byte // nil: any type
}

func scanOptions(args [][]byte) (o scanOption, f failure) {
	o.pattern, o.count = []byte{'*'}, scanCount
	for ; len(args) > 0; args = args[2:] {
		if len(args) == 1 {
			return o, errSyntax
		}
		switch value := args[1]; {
		case is(args[0], "match"):
			o.pattern = value
		case is(args[0], "count"):
			n, ok := store.ParseInt(value)
			switch {
			case !ok:
				return o, errNotInteger
			case n < 1:
				return o, errSyntax
			}
			o.count = int(min(n, maxScanCount))
		case is(args[0], "type"):
			o.kind = value
		default:
			return o, errSyntax
		}
	}
	return o, ""
}

// keysAtOnce is after how many key lookups other connections may run.
const keysAtOnce = 32

// ofType returns the keys whose values have this type.
func (c *conn) ofType(keys []string, kind []byte) (some []string, f failure) {
	for i, key := range keys {
		if i%keysAtOnce == keysAtOnce-1 {
			f = c.proceed()
		}
		cmd := &command.TTL{Header: command.ForKey(c.space, []byte(key))}
		var r command.Result
		if f == "" {
			r, f = c.one(cmd)
		}
		if f != "" {
			return nil, f
		}
		if bytes.EqualFold([]byte(typeOf(r.Found, &cmd.Response)), kind) {
			some = append(some, key)
		}
	}
	return some, ""
}
