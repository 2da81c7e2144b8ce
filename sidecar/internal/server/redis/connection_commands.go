package redis

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

func planNothing(*conn, *call) errorReply { return "" }

func planPing(_ *conn, req *call) errorReply {
	if len(req.args) > 2 {
		return wrongArity(req.cmd.name)
	}
	return ""
}

func replyPing(c *conn, req *call) {
	if len(req.args) == 2 {
		replyEcho(c, req)
		return
	}
	c.w.simple("PONG")
}

func replyEcho(c *conn, req *call) {
	if errReply := c.ensureMemory(int64(len(req.args[1]))); errReply != "" {
		c.w.fail(errReply)
		return
	}
	c.w.bulk(req.args[1])
}

// databases is the number of databases. An unused database costs nothing, because it is only a
// bucket's name.
const databases = 1 << 16

// planSelect changes the bucket. This also applies to the commands after it in the same plan.
func planSelect(c *conn, req *call) errorReply {
	n, ok := store.ParseInt(req.args[1])
	switch {
	case !ok:
		return errNotInteger
	case n < 0 || n >= databases:
		return errDBIndexOutOfRange
	}
	c.selectDB(int(n))
	return ""
}

func (c *conn) selectDB(n int) {
	c.db = n
	c.keyspace.Bucket = ""
	if n > 0 {
		c.keyspace.Bucket = strconv.Itoa(n)
	}
}

// runOK acknowledges connection setup commands that are no-ops here.
func runOK(c *conn, _ [][]byte) errorReply {
	c.w.ok()
	return ""
}

func runQuit(c *conn, _ [][]byte) errorReply {
	c.quit = true
	return runOK(c, nil)
}

// runReset restores the connection's initial state.
func runReset(c *conn, _ [][]byte) errorReply {
	c.endTransaction()
	c.name = ""
	c.w.resp3 = false
	c.selectDB(0)
	if c.s.requiresPassword() {
		c.authenticated = false
		c.in.limits = unauthenticatedLimits
	}
	c.w.simple("RESET")
	return ""
}

// runHello handles HELLO [version [AUTH username password] [SETNAME name]].
func runHello(c *conn, args [][]byte) errorReply {
	resp3, options := c.w.resp3, args[1:]
	if len(options) > 0 {
		version, ok := store.ParseInt(options[0])
		switch {
		case !ok:
			return errNotIntProto
		case version != 2 && version != 3:
			return errBadProto
		}
		resp3 = version == 3
		options = options[1:]
	}
	name := c.name
	for len(options) > 0 {
		switch {
		case isKeyword(options[0], "auth") && len(options) >= 3:
			if errReply := c.authenticate(string(options[1]), options[2]); errReply != "" {
				return errReply
			}
			options = options[3:]
		case isKeyword(options[0], "setname") && len(options) >= 2:
			if !isValidClientName(options[1]) {
				return errClientName
			}
			name = string(options[1])
			options = options[2:]
		default:
			return errorReply("ERR Syntax error in HELLO option '" + printable(options[0]) + "'")
		}
	}
	if !c.authenticated {
		return "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time"
	}
	c.name = name
	c.w.resp3 = resp3
	c.replyHello()
	return ""
}

func (c *conn) replyHello() {
	c.w.mapHeader(7)
	c.w.bulkStrings("server", "redis", "version", redisVersion, "proto")
	c.w.int(c.protocol())
	c.w.bulkStrings("id")
	c.w.int(c.id)
	c.w.bulkStrings("mode", "standalone", "role", "master", "modules")
	c.w.array(0)
}

// protocol returns the negotiated RESP version.
func (c *conn) protocol() int64 {
	if c.w.resp3 {
		return 3
	}
	return 2
}

const errClientName errorReply = "ERR Client names cannot contain spaces, newlines or special characters."

// maxClientNameLen bounds the bytes that a connection retains for its name.
const maxClientNameLen = 1 << 10

func isValidClientName(b []byte) bool {
	return len(b) <= maxClientNameLen && !slices.ContainsFunc(b, func(c byte) bool { return c < '!' || c > '~' })
}

func runGetName(c *conn, _ [][]byte) errorReply {
	if c.name == "" {
		c.w.null()
	} else {
		c.w.bulkString(c.name)
	}
	return ""
}

func runSetName(c *conn, args [][]byte) errorReply {
	if !isValidClientName(args[2]) {
		return errClientName
	}
	c.name = string(args[2])
	return runOK(c, nil)
}

// info formats the reply to CLIENT INFO.
func (c *conn) info() string {
	return fmt.Sprintf("id=%d addr=%s laddr=%s name=%s db=%d multi=%d user=%s resp=%d\n",
		c.id, c.RemoteAddr(), c.s.cfg.Address, c.name, c.db, c.multi.queued(), defaultUser, c.protocol())
}
