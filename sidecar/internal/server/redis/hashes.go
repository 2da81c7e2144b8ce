package redis

import (
	"slices"
	"strconv"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// planHSet plans HSET and HMSET: a key, then pairs of field and value.
func planHSet(c *conn, req *call) errorReply {
	if len(req.args)%2 != 0 {
		return wrongArity(req.cmd.name)
	}
	add[*command.HashSet](c, req.args[1]).Pairs = req.args[2:]
	return ""
}

func getFields(cmd *command.HashGet, args [][]byte) { cmd.Fields = args[2:] }

func deleteFields(cmd *command.HashDelete, args [][]byte) { cmd.Fields = args[2:] }

func planHIncrBy(c *conn, req *call) errorReply {
	delta, ok := store.ParseInt(req.args[3])
	if !ok {
		return errNotInteger
	}
	cmd := add[*command.HashIncr](c, req.args[1])
	cmd.Field, cmd.Delta = req.args[2], delta
	return ""
}

func replyHIncrBy(c *conn, req *call) {
	r := &req.results[0]
	switch {
	case r.Reason == command.NotInteger:
		c.w.fail("ERR hash value is not an integer")
	case r.Status != command.OK:
		c.w.fail(resultError(r))
	default:
		replyNumber(c, req)
	}
}

func setFieldIfAbsent(cmd *command.HashSetIfAbsent, args [][]byte) {
	cmd.Field, cmd.Value = args[2], args[3]
}

func planHIncrByFloat(c *conn, req *call) errorReply {
	if !store.IsFloat(req.args[3]) {
		return errNotFloat
	}
	cmd := add[*command.HashIncrFloat](c, req.args[1])
	cmd.Field, cmd.Increment = req.args[2], req.args[3]
	return ""
}

func replyHIncrByFloat(c *conn, req *call) {
	r := &req.results[0]
	switch {
	case r.Reason == command.NotFloat:
		c.w.fail("ERR hash value is not a float")
	case r.Status != command.OK:
		c.w.fail(resultError(r))
	default:
		replyValue(c, req)
	}
}

func replyHStrlen(c *conn, req *call) {
	c.w.int(int64(len(response[command.HashGetResponse](req).Values[0])))
}

func replyHGet(c *conn, req *call) { c.w.bulkOrNull(response[command.HashGetResponse](req).Values[0]) }

func replyHExists(c *conn, req *call) {
	c.w.boolInt(response[command.HashGetResponse](req).Values[0] != nil)
}

func fillHKeys(cmd *command.HashGetAll, _ [][]byte) { cmd.NamesOnly = true }

func replyHKeys(c *conn, req *call) { c.replyKeys(response[command.HashGetAllResponse](req).Fields) }

func replyHVals(c *conn, req *call) {
	c.replyFieldValues(response[command.HashGetAllResponse](req).Values)
}

func replyHMGet(c *conn, req *call) {
	c.replyFieldValues(response[command.HashGetResponse](req).Values)
}

func (c *conn) replyFieldValues(values [][]byte) {
	c.w.array(len(values))
	for _, value := range values {
		c.w.bulkOrNull(value)
		if c.shouldAbortReply() {
			return
		}
	}
}

// runHScan handles HSCAN key cursor [MATCH pattern] [COUNT n]. It returns all matching fields in the
// first iteration, as Redis does for a small hash.
func runHScan(c *conn, args [][]byte) errorReply {
	if _, err := strconv.ParseUint(string(args[2]), 10, 64); err != nil {
		return errInvalidCursor
	}
	o, errReply := parseScanOptions(args[3:])
	if errReply != "" {
		return errReply
	}
	if o.typeName != nil {
		return errSyntax
	}
	g, errReply := compileGlob(o.pattern)
	if errReply != "" {
		return errReply
	}
	cmd := &command.HashGetAll{Header: command.ForKey(c.keyspace, args[1])}
	if _, errReply := c.doChecked(cmd); errReply != "" {
		return errReply
	}
	hash := &cmd.Response
	fields, _, errReply := c.filterByPattern(g, slices.Clone(hash.Fields))
	if errReply != "" {
		return errReply
	}
	c.w.array(2)
	c.w.bulkString("0")
	c.w.array(2 * len(fields))
	for _, field := range fields {
		i, _ := slices.BinarySearch(hash.Fields, field) // the fields are sorted
		c.w.bulkString(field)
		c.w.bulk(hash.Values[i])
		if c.shouldAbortReply() {
			break
		}
	}
	return ""
}

func replyHGetAll(c *conn, req *call) {
	r := response[command.HashGetAllResponse](req)
	c.w.mapHeader(len(r.Fields))
	for i, field := range r.Fields {
		c.w.bulkString(field)
		c.w.bulk(r.Values[i])
		if c.shouldAbortReply() {
			return
		}
	}
}
