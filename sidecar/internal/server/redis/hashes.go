package redis

import (
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// planHSet plans HSET and HMSET: a key, then pairs of field and value.
func planHSet(c *conn, q *call) failure {
	if len(q.args)%2 != 0 {
		return wrongArity(q.cmd.name)
	}
	add(c, &command.HashSet{Pairs: q.args[2:]}, q.args[1])
	return ""
}

func getFields(args [][]byte) command.Command { return &command.HashGet{Fields: args[2:]} }

func deleteFields(args [][]byte) command.Command { return &command.HashDelete{Fields: args[2:]} }

func planHIncrBy(c *conn, q *call) failure {
	delta, ok := store.ParseInt(q.args[3])
	if !ok {
		return errNotInteger
	}
	add(c, &command.HashIncr{Field: q.args[2], Delta: delta}, q.args[1])
	return ""
}

func replyHIncrBy(c *conn, q *call) {
	r := &q.rs[0]
	switch {
	case r.Reason == command.NotInteger:
		c.w.fail("ERR hash value is not an integer")
	case r.Status != command.OK:
		c.w.fail(refusal(r))
	default:
		replyNumber(c, q)
	}
}

func replyHGet(c *conn, q *call) { c.w.bulkOrNull(response[command.HashGetResponse](q).Values[0]) }

func replyHExists(c *conn, q *call) { c.w.flag(response[command.HashGetResponse](q).Values[0] != nil) }

func replyHKeys(c *conn, q *call) { c.replyKeys(response[command.HashGetAllResponse](q).Fields) }

func replyHVals(c *conn, q *call) { c.replyFieldValues(response[command.HashGetAllResponse](q).Values) }

func replyHMGet(c *conn, q *call) { c.replyFieldValues(response[command.HashGetResponse](q).Values) }

func (c *conn) replyFieldValues(values [][]byte) {
	c.w.array(len(values))
	for _, value := range values {
		if c.w.bulkOrNull(value); c.overflows() {
			return
		}
	}
}

func replyHGetAll(c *conn, q *call) {
	r := response[command.HashGetAllResponse](q)
	c.w.mapping(len(r.Fields))
	for i, field := range r.Fields {
		c.w.bulkText(field)
		if c.w.bulk(r.Values[i]); c.overflows() {
			return
		}
	}
}
