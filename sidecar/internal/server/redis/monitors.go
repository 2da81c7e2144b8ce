package redis

import "github.com/coatcheck/coatcheck/sidecar/internal/store"

// Monitoring tools poll LATENCY and SLOWLOG. The replies are those of a Redis that has the latency
// monitor, latency tracking and the slow log turned off.

func runEmptyArray(c *conn, _ [][]byte) errorReply {
	c.w.array(0)
	return ""
}

func runEmptyMap(c *conn, _ [][]byte) errorReply {
	c.w.mapHeader(0)
	return ""
}

func runSlowlogLen(c *conn, _ [][]byte) errorReply {
	c.w.int(0)
	return ""
}

// runSlowlogGet handles SLOWLOG GET [count].
func runSlowlogGet(c *conn, args [][]byte) errorReply {
	if len(args) > 3 {
		return errSlowlogGetArity
	}
	if len(args) == 3 {
		if count, ok := store.ParseInt(args[2]); !ok || count < -1 {
			return errSlowlogCount
		}
	}
	return runEmptyArray(c, args)
}
