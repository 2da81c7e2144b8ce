package redis

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// The positions of a command's keys, as COMMAND reports them.
var (
	noKeys   = keyRange{}
	oneKey   = keyRange{1, 1, 1}
	twoKeys  = keyRange{1, 2, 1}
	allKeys  = keyRange{1, -1, 1}
	keyPairs = keyRange{1, -1, 2}
)

// newTable returns the commands by name. Each server has its own table with its own counters.
func newTable() map[string]*commandSpec {
	return byName(stringCommands(), keyCommands(), hashCommands(), connectionCommands())
}

func byName(lists ...[]commandSpec) map[string]*commandSpec {
	table := make(map[string]*commandSpec)
	for _, cmd := range slices.Concat(lists...) {
		table[cmd.name] = &cmd
	}
	return table
}

func stringCommands() []commandSpec {
	return []commandSpec{
		{name: "get", arity: 2, flags: flagFast, keys: oneKey, plan: planGet, reply: replyValue},
		{name: "set", arity: -3, flags: flagWrite, keys: oneKey, plan: planSet, reply: replySet},
		{name: "setex", arity: 4, flags: flagWrite, keys: oneKey, plan: planSetEx, reply: replyOK},
		{name: "psetex", arity: 4, flags: flagWrite, keys: oneKey, plan: planSetEx, reply: replyOK},
		{name: "setnx", arity: 3, flags: flagWrite | flagFast, keys: oneKey, plan: planWith(setIfAbsent), reply: replyApplied},
		{name: "getset", arity: 3, flags: flagWrite | flagFast, keys: oneKey, plan: planWith(setAndGet), reply: replyValue},
		{name: "getdel", arity: 2, flags: flagWrite | flagFast, keys: oneKey, plan: planOp(command.OpGetDelete), reply: replyValue},
		{name: "getex", arity: -2, flags: flagWrite | flagFast, keys: oneKey, plan: planGetEx, reply: replyValue},
		{name: "mget", arity: -2, flags: flagHandlesErrors, keys: allKeys, plan: planEachKey(command.OpGet), reply: replyMGet, runChunked: runMGet},
		{name: "mset", arity: -3, flags: flagWrite, keys: keyPairs, plan: planMSet, reply: replyOK},
		{name: "msetnx", arity: -3, flags: flagWrite | flagNoMulti, keys: keyPairs, plan: planMSetNX, reply: replyMSetNX},
		{name: "incr", arity: 2, flags: flagWrite | flagFast, keys: oneKey, plan: planWith(increment), reply: replyNumber},
		{name: "decr", arity: 2, flags: flagWrite | flagFast, keys: oneKey, plan: planWith(decrement), reply: replyNumber},
		{name: "incrby", arity: 3, flags: flagWrite | flagFast, keys: oneKey, plan: planIncrBy(1), reply: replyNumber},
		{name: "decrby", arity: 3, flags: flagWrite | flagFast, keys: oneKey, plan: planIncrBy(-1), reply: replyNumber},
		{name: "incrbyfloat", arity: 3, flags: flagWrite | flagFast, keys: oneKey, plan: planWith(incrementFloat), reply: replyValue},
		{name: "append", arity: 3, flags: flagWrite | flagFast, keys: oneKey, plan: planAppend, reply: replyLength},
		{name: "strlen", arity: 2, flags: flagFast, keys: oneKey, plan: planOp(command.OpStrlen), reply: replyLength},
		{name: "delifeq", arity: 3, flags: flagWrite | flagFast | flagRateExempt, keys: oneKey, plan: planWith(deleteIfEqual), reply: replyApplied},
		{name: "delex", arity: -2, flags: flagWrite | flagFast | flagRateExempt, keys: oneKey, plan: planDelEx, reply: replyApplied},
	}
}

func keyCommands() []commandSpec {
	return []commandSpec{
		{name: "del", arity: -2, flags: flagWrite, keys: allKeys, plan: planEachKey(command.OpDelete), reply: replyFoundCount, runChunked: countChunked(command.OpDelete)},
		{name: "unlink", arity: -2, flags: flagWrite | flagFast, keys: allKeys, plan: planEachKey(command.OpDelete), reply: replyFoundCount, runChunked: countChunked(command.OpDelete)},
		{name: "exists", arity: -2, flags: flagFast, keys: allKeys, plan: planEachKey(command.OpTTL), reply: replyFoundCount, runChunked: countChunked(command.OpTTL)},
		{name: "touch", arity: -2, flags: flagFast, keys: allKeys, plan: planEachKey(command.OpTTL), reply: replyFoundCount, runChunked: countChunked(command.OpTTL)},
		{name: "expire", arity: -3, flags: flagWrite | flagFast, keys: oneKey, plan: planExpire, reply: replyApplied},
		{name: "pexpire", arity: -3, flags: flagWrite | flagFast, keys: oneKey, plan: planExpire, reply: replyApplied},
		{name: "expireat", arity: -3, flags: flagWrite | flagFast, keys: oneKey, plan: planExpire, reply: replyApplied},
		{name: "pexpireat", arity: -3, flags: flagWrite | flagFast, keys: oneKey, plan: planExpire, reply: replyApplied},
		{name: "persist", arity: 2, flags: flagWrite | flagFast, keys: oneKey, plan: planOp(command.OpExpire), reply: replyApplied},
		{name: "ttl", arity: 2, flags: flagFast, keys: oneKey, plan: planOp(command.OpTTL), reply: replyTTL(time.Second)},
		{name: "pttl", arity: 2, flags: flagFast, keys: oneKey, plan: planOp(command.OpTTL), reply: replyTTL(time.Millisecond)},
		{name: "expiretime", arity: 2, flags: flagFast, keys: oneKey, plan: planOp(command.OpTTL), reply: replyExpireTime(time.Second)},
		{name: "pexpiretime", arity: 2, flags: flagFast, keys: oneKey, plan: planOp(command.OpTTL), reply: replyExpireTime(time.Millisecond)},
		{name: "type", arity: 2, flags: flagFast, keys: oneKey, plan: planOp(command.OpTTL), reply: replyType},
		{name: "rename", arity: 3, flags: flagWrite | flagNoMulti, keys: twoKeys, run: runRename(command.Always)},
		{name: "renamenx", arity: 3, flags: flagWrite | flagNoMulti, keys: twoKeys, run: runRename(command.IfAbsent)},
		{name: "flushdb", arity: -1, flags: flagWrite, keys: noKeys, plan: planFlush(command.OpFlush), reply: replyOK},
		{name: "flushall", arity: -1, flags: flagWrite, keys: noKeys, plan: planFlush(command.OpFlushTenant), reply: replyOK},
		{name: "dbsize", arity: 1, flags: flagNoMulti, keys: noKeys, run: runDBSize},
		{name: "randomkey", arity: 1, flags: flagNoMulti, keys: noKeys, run: runRandomKey},
		{name: "keys", arity: 2, flags: flagNoMulti, keys: noKeys, run: runKeys},
		{name: "scan", arity: -2, flags: flagNoMulti, keys: noKeys, run: runScan},
	}
}

func hashCommands() []commandSpec {
	return []commandSpec{
		{name: "hset", arity: -4, flags: flagWrite | flagFast, keys: oneKey, plan: planHSet, reply: replyCount},
		{name: "hmset", arity: -4, flags: flagWrite | flagFast, keys: oneKey, plan: planHSet, reply: replyOK},
		{name: "hget", arity: 3, flags: flagFast, keys: oneKey, plan: planWith(getFields), reply: replyHGet},
		{name: "hmget", arity: -3, flags: flagFast, keys: oneKey, plan: planWith(getFields), reply: replyHMGet},
		{name: "hexists", arity: 3, flags: flagFast, keys: oneKey, plan: planWith(getFields), reply: replyHExists},
		{name: "hdel", arity: -3, flags: flagWrite | flagFast, keys: oneKey, plan: planWith(deleteFields), reply: replyCount},
		{name: "hgetall", arity: 2, keys: oneKey, plan: planOp(command.OpHashGetAll), reply: replyHGetAll},
		{name: "hscan", arity: -3, flags: flagNoMulti, keys: oneKey, run: runHScan},
		{name: "hkeys", arity: 2, keys: oneKey, plan: planWith(fillHKeys), reply: replyHKeys},
		{name: "hvals", arity: 2, keys: oneKey, plan: planOp(command.OpHashGetAll), reply: replyHVals},
		{name: "hlen", arity: 2, flags: flagFast, keys: oneKey, plan: planOp(command.OpHashLen), reply: replyCount},
		{name: "hsetnx", arity: 4, flags: flagWrite | flagFast, keys: oneKey, plan: planWith(setFieldIfAbsent), reply: replyApplied},
		{name: "hstrlen", arity: 3, flags: flagFast, keys: oneKey, plan: planWith(getFields), reply: replyHStrlen},
		{name: "hincrbyfloat", arity: 4, flags: flagWrite | flagFast | flagHandlesErrors, keys: oneKey, plan: planHIncrByFloat, reply: replyHIncrByFloat},
		{name: "hincrby", arity: 4, flags: flagWrite | flagFast | flagHandlesErrors, keys: oneKey, plan: planHIncrBy, reply: replyHIncrBy},
	}
}

func connectionCommands() []commandSpec {
	return []commandSpec{
		{name: "ping", arity: -1, flags: flagFast, plan: planPing, reply: replyPing},
		{name: "echo", arity: 2, flags: flagFast, plan: planNothing, reply: replyEcho},
		{name: "select", arity: 2, flags: flagFast, plan: planSelect, reply: replyOK},
		{name: "auth", arity: -2, flags: flagFast | flagNoAuth | flagNoMulti | flagRateExempt, run: runAuth},
		{name: "hello", arity: -1, flags: flagFast | flagNoAuth | flagNoMulti | flagRateExempt, run: runHello},
		{name: "quit", arity: -1, flags: flagFast | flagNoAuth | flagNoQueue | flagRateExempt, run: runQuit},
		{name: "reset", arity: 1, flags: flagFast | flagNoAuth | flagNoQueue | flagRateExempt, run: runReset},
		{name: "client", arity: -2, flags: flagNoMulti, run: runSubcommand},
		{name: "info", arity: -1, flags: flagNoMulti, run: runInfo},
		{name: "command", arity: -1, flags: flagNoMulti, run: runCommand},
		{name: "eval", arity: -3, flags: flagWrite, isRateExempt: isEvalRateExempt, plan: planEval},
		{name: "evalsha", arity: -3, flags: flagWrite, isRateExempt: isEvalRateExempt, plan: planEval},
		{name: "script", arity: -2, flags: flagNoMulti, run: runSubcommand},
		{name: "config", arity: -2, flags: flagNoMulti, run: runSubcommand},
		{name: "latency", arity: -2, flags: flagNoMulti, run: runSubcommand},
		{name: "slowlog", arity: -2, flags: flagNoMulti, run: runSubcommand},
		// If MULTI were throttled, the commands pipelined after it would run unguarded.
		{name: "multi", arity: 1, flags: flagFast | flagNoQueue | flagRateExempt, run: runMulti},
		{name: "exec", arity: 1, flags: flagNoQueue | flagRateExempt, run: runExec},
		{name: "discard", arity: 1, flags: flagFast | flagNoQueue | flagRateExempt, run: runDiscard},
		{name: "watch", arity: -2, flags: flagFast | flagNoQueue, keys: allKeys, run: runWatch},
		{name: "unwatch", arity: 1, flags: flagFast | flagRateExempt, plan: planUnwatch, reply: replyOK},
	}
}

func subcommands() []commandSpec {
	return []commandSpec{
		{name: "client|getname", arity: 2, run: runGetName},
		{name: "client|id", arity: 2, run: func(c *conn, _ [][]byte) errorReply { c.w.int(c.id); return "" }},
		{name: "client|info", arity: 2, run: func(c *conn, _ [][]byte) errorReply { c.w.verbatim(c.info()); return "" }},
		{name: "client|no-evict", arity: 3, run: runOK},
		{name: "client|no-touch", arity: 3, run: runOK},
		{name: "client|setinfo", arity: 4, run: runOK},
		{name: "client|setname", arity: 3, run: runSetName},
		{name: "command|count", arity: 2, run: func(c *conn, _ [][]byte) errorReply { c.w.int(int64(len(c.s.table))); return "" }},
		// Clients tolerate an empty COMMAND DOCS reply.
		{name: "command|docs", arity: -2, run: runEmptyMap},
		{name: "command|info", arity: -2, run: runCommandInfo},
		{name: "command|list", arity: 2, run: func(c *conn, _ [][]byte) errorReply { c.replyKeys(c.s.names()); return "" }},
		{name: "config|get", arity: -3, run: runConfigGet},
		{name: "config|resetstat", arity: 2, run: runOK},
		{name: "config|set", arity: -2, run: runConfigSet},
		{name: "latency|histogram", arity: -2, run: runEmptyMap},
		{name: "latency|history", arity: 3, run: runEmptyArray},
		{name: "latency|latest", arity: 2, run: runEmptyArray},
		{name: "script|exists", arity: -3, run: runScriptExists},
		{name: "script|flush", arity: -2, run: runScriptFlush},
		{name: "script|load", arity: 3, run: runScriptLoad},
		{name: "slowlog|get", arity: -2, run: runSlowlogGet},
		{name: "slowlog|len", arity: 2, run: runSlowlogLen},
	}
}

// runSubcommand dispatches on the first argument of a container command such as CLIENT.
func runSubcommand(c *conn, args [][]byte) errorReply {
	container := strings.ToLower(string(args[0]))
	cmd := c.s.subcommands[container+"|"+strings.ToLower(printable(args[1]))]
	switch {
	case cmd == nil:
		c.reportUnsupportedCommand(container + "|" + printable(args[1]))
		return unknownSubcommand(container, args[1])
	case !cmd.acceptsArgCount(len(args)):
		return wrongArity(cmd.name)
	}
	return cmd.run(c, args)
}

func runCommand(c *conn, args [][]byte) errorReply {
	if len(args) > 1 {
		return runSubcommand(c, args)
	}
	return runCommandInfo(c, [][]byte{nil, nil})
}

func (s *Server) names() []string { return slices.Sorted(maps.Keys(s.table)) }

// runCommandInfo describes the named commands, or all commands. Unknown names yield null.
func runCommandInfo(c *conn, args [][]byte) errorReply {
	names := c.s.names()
	if len(args) > 2 {
		names = names[:0]
		for _, name := range args[2:] {
			names = append(names, strings.ToLower(printable(name)))
		}
	}
	c.w.array(len(names))
	for _, name := range names {
		if cmd := c.s.table[name]; cmd != nil {
			c.replyCommand(cmd)
		} else {
			c.w.null()
		}
	}
	return ""
}

// replyCommand writes a ten-element COMMAND INFO entry, as in Redis 7. The last four are empty.
func (c *conn) replyCommand(cmd *commandSpec) {
	c.w.array(10)
	c.w.bulkString(cmd.name)
	c.w.int(int64(cmd.arity))
	flags := cmd.flagNames()
	c.w.set(len(flags))
	for _, flag := range flags {
		c.w.simple(flag)
	}
	c.w.int(int64(cmd.keys.first))
	c.w.int(int64(cmd.keys.last))
	c.w.int(int64(cmd.keys.step))
	c.w.set(0)   // categories
	c.w.array(0) // tips
	c.w.array(0) // key specifications
	c.w.array(0) // subcommands
}

// flagNames returns the flags as COMMAND INFO reports them.
func (cmd *commandSpec) flagNames() []string {
	var flags []string
	switch {
	case cmd.has(flagWrite):
		flags = append(flags, "write")
	case cmd.keys != noKeys:
		flags = append(flags, "readonly")
	}
	for _, f := range []struct {
		flag commandFlag
		name string
	}{{flagFast, "fast"}, {flagNoAuth, "no_auth"}, {flagNoMulti, "no_multi"}} {
		if cmd.has(f.flag) {
			flags = append(flags, f.name)
		}
	}
	return flags
}
