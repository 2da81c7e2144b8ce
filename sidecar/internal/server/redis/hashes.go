package redis

import "github.com/coatcheck/coatcheck/sidecar/internal/store"

// planHSet plans HSET and HMSET: a key, then pairs of field and value.
func planHSet(c *conn, q *call) failure {
	if len(q.args)%2 != 0 {
		return wrongArity(q.cmd.name)
	}
	return planFields(store.OpHashSet)(c, q)
}

// planFields returns the plan of a command on a hash: a key, then fields.
func planFields(op store.Op) func(*conn, *call) failure {
	return with(op, func(cmd *store.Command, args [][]byte) { cmd.Pairs = args[2:] })
}

func replyHIncrBy(c *conn, q *call) {
	r := &q.rs[0]
	switch {
	case r.Reason == store.NotInteger:
		c.w.fail("ERR hash value is not an integer")
	case r.Status != store.OK:
		c.w.fail(refusal(r))
	default:
		c.w.int(r.N)
	}
}

func replyHGet(c *conn, q *call) { c.w.bulkOrNull(q.rs[0].Values[0]) }

func replyHExists(c *conn, q *call) { c.w.flag(q.rs[0].Values[0] != nil) }

func replyHKeys(c *conn, q *call) { c.replyKeys(q.rs[0].Keys) }

// replyHVals answers the values of all fields, or of those that the client named.
func replyHVals(c *conn, q *call) {
	c.w.array(len(q.rs[0].Values))
	for _, value := range q.rs[0].Values {
		if c.w.bulkOrNull(value); c.overflows() {
			return
		}
	}
}

func replyHGetAll(c *conn, q *call) {
	r := &q.rs[0]
	c.w.mapping(len(r.Keys))
	for i, field := range r.Keys {
		c.w.bulkText(field)
		if c.w.bulk(r.Values[i]); c.overflows() {
			return
		}
	}
}
