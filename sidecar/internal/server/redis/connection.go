package redis

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

func planNothing(*conn, *call) failure { return "" }

func planPing(_ *conn, q *call) failure {
	if len(q.args) > 2 {
		return wrongArity(q.cmd.name)
	}
	return ""
}

func replyPing(c *conn, q *call) {
	if len(q.args) == 2 {
		replyEcho(c, q)
		return
	}
	c.w.simple("PONG")
}

func replyEcho(c *conn, q *call) {
	if f := c.take(int64(len(q.args[1]))); f != "" {
		c.w.fail(f)
		return
	}
	c.w.bulk(q.args[1])
}

// databases is the number of databases. An unused database costs nothing, because it is only a
// bucket's name.
const databases = 1 << 16

// planSelect changes the bucket. This also applies to the commands after it in the same plan.
func planSelect(c *conn, q *call) failure {
	n, ok := store.ParseInt(q.args[1])
	switch {
	case !ok:
		return errNotInteger
	case n < 0 || n >= databases:
		return errIndex
	}
	c.selectDB(int(n))
	return ""
}

func (c *conn) selectDB(n int) {
	c.db, c.space.Bucket = n, ""
	if n > 0 {
		c.space.Bucket = strconv.Itoa(n)
	}
}

// runOK answers commands that clients send when they connect, and that have no effect here.
func runOK(c *conn, _ [][]byte) failure {
	c.w.ok()
	return ""
}

func runQuit(c *conn, _ [][]byte) failure {
	c.quit = true
	return runOK(c, nil)
}

// runReset resets the connection to its first state.
func runReset(c *conn, _ [][]byte) failure {
	c.endTransaction()
	c.name = ""
	c.w.resp3 = false
	c.selectDB(0)
	if !c.s.login.open() {
		c.authed = false
		c.in.limits = unknownLimits
	}
	c.w.simple("RESET")
	return ""
}

// runAuth answers AUTH password and AUTH user password.
func runAuth(c *conn, args [][]byte) failure {
	user, password := defaultUser, args[len(args)-1]
	switch {
	case len(args) > 3:
		return errSyntax
	case len(args) == 3:
		user = string(args[1])
	case c.s.login.open():
		return "ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?"
	}
	c.w.ok()
	return c.authenticate(user, password)
}

// maxWrong is the number of wrong passwords after which the connection is closed.
const maxWrong = 5

// authenticate checks the password and sets the connection's user. If no users are configured, the
// default user needs no password.
func (c *conn) authenticate(user string, password []byte) failure {
	if c.s.login.open() {
		if user != defaultUser {
			return errWrongPass
		}
		return ""
	}
	c.Slot.Release() // the check takes long
	name, f := c.s.login.check(user, password, c.RemoteAddr(), c.unneeded)
	if f == "" {
		f = c.setUser(user, name)
	}
	c.Slot.Acquire() // that of the new tenant
	switch f {
	case errWrongPass:
		c.Warn("password refused", "user", locks.Short(user))
		c.wrong++
		c.quit = c.wrong >= maxWrong
	case errStopping, errGone:
		c.quit = true
	}
	return f
}

// runHello answers HELLO version, with the options AUTH user password and SETNAME name.
func runHello(c *conn, args [][]byte) failure {
	resp3, options := c.w.resp3, args[1:]
	if len(options) > 0 {
		version, ok := store.ParseInt(options[0])
		switch {
		case !ok:
			return errNotIntProto
		case version != 2 && version != 3:
			return errBadProto
		}
		resp3, options = version == 3, options[1:]
	}
	name := c.name
	for len(options) > 0 {
		switch {
		case is(options[0], "auth") && len(options) >= 3:
			if f := c.authenticate(string(options[1]), options[2]); f != "" {
				return f
			}
			options = options[3:]
		case is(options[0], "setname") && len(options) >= 2:
			if !isName(options[1]) {
				return errClientName
			}
			name, options = string(options[1]), options[2:]
		default:
			return failure("ERR Syntax error in HELLO option '" + printable(options[0]) + "'")
		}
	}
	if !c.authed {
		return "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time"
	}
	c.name, c.w.resp3 = name, resp3
	c.replyHello()
	return ""
}

func (c *conn) replyHello() {
	c.w.mapping(7)
	c.w.texts("server", "redis", "version", redisVersion, "proto")
	c.w.int(c.protocol())
	c.w.texts("id")
	c.w.int(c.id)
	c.w.texts("mode", "standalone", "role", "master", "modules")
	c.w.array(0)
}

// protocol returns the client's version of the protocol.
func (c *conn) protocol() int64 {
	if c.w.resp3 {
		return 3
	}
	return 2
}

const errClientName failure = "ERR Client names cannot contain spaces, newlines or special characters."

// maxName is the longest client name, in bytes. The connection keeps the name in memory.
const maxName = 1 << 10

// isName reports whether b is a valid client name.
func isName(b []byte) bool {
	return len(b) <= maxName && !slices.ContainsFunc(b, func(c byte) bool { return c < '!' || c > '~' })
}

func runGetName(c *conn, _ [][]byte) failure {
	if c.name == "" {
		c.w.null()
	} else {
		c.w.bulkText(c.name)
	}
	return ""
}

func runSetName(c *conn, args [][]byte) failure {
	if !isName(args[2]) {
		return errClientName
	}
	c.name = string(args[2])
	return runOK(c, nil)
}

// info describes the connection in one line.
func (c *conn) info() string {
	return fmt.Sprintf("id=%d addr=%s laddr=%s name=%s db=%d multi=%d user=%s resp=%d\n",
		c.id, c.RemoteAddr(), c.s.cfg.Address, c.name, c.db, c.multi.queued(), c.user, c.protocol())
}
