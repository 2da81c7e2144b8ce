package redis

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/server"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

const (
	// keptPlan is the largest plan, in store commands, whose memory is kept between commands.
	keptPlan = 16
	// slowest gives large commands more time to arrive: 1 s for each slowest bytes.
	slowest = 1 << 20
)

// conn is the client of one connection, and its current command. It is the connection's
// server.Protocol.
type conn struct {
	*server.Conn
	s      *Server
	client *locks.Client
	id     int64
	name   string // set by CLIENT SETNAME or HELLO
	user   string // the authenticated user
	authed bool
	space  command.Keyspace
	db     int
	authBy time.Time   // deadline for authenticating; zero: not needed
	wrong  int         // number of wrong passwords that the client has sent
	yield  func() bool // calls proceed, during long store commands

	in       reader
	w        writer
	ctx      context.Context // for store commands; they reserve memory in the connection
	start    int             // index in Out where the current command's answer starts
	elements int             // number of answer elements written, for overflows
	quit     bool

	call   call // the current command, outside of MULTI
	plan   []command.Command
	reused reusedCommands
	single [1]command.Result
	multi  *transaction // nil outside of MULTI

	watches watchSet

	place *list.Element // in unauthenticated.line; nil: not in it; guarded by unauthenticated.mu
	// dropped is set when the unauthenticated connection was closed to make room for another. It no
	// longer counts against the connection limit. Guarded by unauthenticated.mu.
	dropped bool
}

func newConn(s *Server, nc net.Conn) (*conn, error) {
	c := &conn{s: s, client: s.locker.NewClient(), id: s.lastID.Add(1), user: defaultUser, authed: s.login.open()}
	var err error
	if c.Conn, err = s.net.NewConn(nc, c); err != nil {
		return nil, err
	}
	c.w.Conn = c.Conn
	c.in = newReader(unknownLimits)
	c.yield = func() bool { return c.proceed() == "" }
	c.ctx = locks.WithReserver(context.Background(), c)
	if !c.authed {
		c.authBy = time.Now().Add(s.cfg.Timeout)
	}
	return c, nil
}

// setUser sets the connection's user and tenant. It returns a failure if the tenant has no free
// connection. A client that authenticates again loses its earlier user.
func (c *conn) setUser(user, name string) failure {
	if t := c.s.cfg.Tenants.MustGet(name); t != c.Tenant {
		if !c.JoinTenant(t) {
			c.ReportRejection(t, tenant.ReasonConnections, "connection rejected: tenant connection limit reached", "limit", t.Connections.Limit())
			return failure(fmt.Sprintf("%s of tenant %s: %d (%s)", errMaxClients, t.Name, t.Connections.Limit(), t.Setting("connections")))
		}
		if !c.s.unauthenticated.leave(c) {
			c.quit = true
			return errGone
		}
	}
	if name != c.space.Tenant && len(c.watches.tokens) > 0 {
		c.watches.fail(errWatchedTenant)
	}
	c.authed, c.user = true, user
	c.space.Tenant = name
	c.in.limits = readLimits{args: c.s.cfg.MaxArguments, size: c.s.cfg.MaxCommand}
	return ""
}

func (c *conn) serve() {
	defer c.giveBack()
	defer c.Close()
	defer c.client.Close()
	c.Run()
}

// giveBack gives back what the connection has used of all quotas.
func (c *conn) giveBack() {
	c.LeaveTenant()
	if c.s.unauthenticated.leave(c) {
		c.s.cfg.Connections.Release(1)
	}
}

// LogAttrs is part of server.Protocol.
func (c *conn) LogAttrs() []any { return []any{"client", c.RemoteAddr().String()} }

// Serve answers all commands that have arrived completely.
func (c *conn) Serve(in []byte) (used int, err error) {
	c.in.buf = in
	err = c.serveCommands()
	c.forget()
	used = c.in.used()
	if err == nil {
		err = c.SetRetainedInput(c.unfinished())
	}
	if err == nil && c.authOverdue() { // the client sends other commands all the time
		err = os.ErrDeadlineExceeded
	}
	return used, err
}

// serveCommands returns io.EOF after the client's last command.
func (c *conn) serveCommands() error {
	for !c.quit {
		args, err := c.in.next()
		if errors.Is(err, errIncomplete) {
			return nil
		}
		if err == nil && len(args) > keptArguments {
			err = c.SetRetainedInput(c.unfinished())
		}
		if err != nil {
			return err
		}
		c.serveCommand(args)
		if len(c.Out) >= server.FlushSize {
			c.forget()
			if err := c.FlushAndYield(); err != nil {
				return err
			}
		}
		c.Slot.FinishRequest()
	}
	return io.EOF
}

// unfinished returns the memory for unfinished commands outside of the read buffer, in bytes.
func (c *conn) unfinished() int { return c.in.extra() + c.multi.size() + c.watches.bytes }

// forget drops the references to finished commands and their results. A reference would keep a
// buffer in memory that the connection has given back, and that no longer counts against a quota.
func (c *conn) forget() {
	c.call, c.single[0] = call{}, command.Result{}
	c.reused = reusedCommands{}
	clear(c.plan[:cap(c.plan)]) // also the plans of earlier commands in the pipeline
	c.plan = c.plan[:0]
	c.in.forget()
}

// ReadDeadline returns the earliest deadline: for an idle client, for a command to arrive completely, and
// for authenticating.
func (c *conn) ReadDeadline(arrived int) time.Time {
	var by time.Time
	if limit := c.s.cfg.IdleTimeout; limit > 0 {
		// Rounded, because a new deadline takes longer than reading the clock.
		by = c.s.started.Add((time.Since(c.s.started) + limit).Truncate(limit / 16))
	}
	if !c.PartialSince.IsZero() {
		whole := c.PartialSince.Add(c.s.cfg.Timeout + time.Duration(arrived/slowest)*time.Second)
		if by.IsZero() || whole.Before(by) {
			by = whole
		}
	}
	if c.mustAuthenticate() && (by.IsZero() || c.authBy.Before(by)) {
		by = c.authBy
	}
	return by
}

// mustAuthenticate reports whether the client must authenticate and never has.
func (c *conn) mustAuthenticate() bool { return c.Tenant == nil && !c.authBy.IsZero() }

// authOverdue reports whether the deadline for authenticating has passed.
func (c *conn) authOverdue() bool { return c.mustAuthenticate() && !time.Now().Before(c.authBy) }

// AppendCloseReason writes the reason why the connection ends. An idle client gets none.
func (c *conn) AppendCloseReason(err error) {
	late := errors.Is(err, os.ErrDeadlineExceeded)
	switch {
	case errors.Is(err, server.ErrInputBufferFull):
	case late && c.authOverdue():
		c.Warn("connection closed: it did not authenticate in time")
		err = fmt.Errorf("no AUTH within %v (limits.message_timeout)", c.s.cfg.Timeout)
	case late && c.PartialSince.IsZero():
		return
	case late:
		err = fmt.Errorf("a command that was begun %v ago has not arrived whole", time.Since(c.PartialSince).Round(time.Second))
		fallthrough
	default:
		c.s.cfg.Metrics.malformed.Inc()
		c.Warn("connection closed: not the Redis protocol", "error", err)
	}
	c.w.fail(failure("ERR " + err.Error()))
}

func (c *conn) serveCommand(args [][]byte) {
	c.start, c.w.class = len(c.Out), ""
	cmd := c.execute(args)
	if c.overflows() {
		c.Out = c.Out[:c.start]
		c.w.fail(errLargeReply)
	}
	c.s.cfg.Metrics.count(cmd, c.w.class)
	if cap(c.plan) > keptPlan {
		c.plan = nil
	}
}

// overflows reports whether the answer is too large or no longer needed. It is called for each
// element of a long answer, and lets other connections run from time to time.
func (c *conn) overflows() bool {
	if c.elements++; c.elements%elementsAtOnce == 0 && c.proceed() != "" {
		return true
	}
	return len(c.Out)-c.start > c.s.cfg.OutputBuffer
}

// elementsAtOnce is after how many elements of an answer, or planned store commands, other
// connections may run.
const elementsAtOnce = 256

// execute finds and runs a command. It returns nil if the command does not exist.
func (c *conn) execute(args [][]byte) *commandSpec {
	cmd := c.s.find(args[0])
	if cmd == nil && is(args[0], "post", "host:") {
		// A web page may have made a browser send an HTTP request here. Its body could contain
		// commands.
		c.Warn("connection closed: it speaks HTTP")
		c.quit = true
	}
	if f := c.admit(cmd, args); f != "" {
		if cmd != nil && cmd.name == "watch" && len(args) > 1 {
			c.watches.fail(f)
		}
		c.reject(cmd, f)
		return cmd
	}
	f := failure("")
	switch {
	case c.multi != nil && !cmd.has(duringMulti):
		f = c.queue(cmd, args)
	case cmd.run != nil:
		f = cmd.run(c, args)
	case cmd.many != nil && len(args) > manyKeys:
		f = cmd.many(c, args)
	default:
		q := &c.call
		*q = call{cmd: cmd, args: args, reply: cmd.reply}
		if q.failed = c.makePlan(cmd.steps(len(args))); q.failed == "" {
			q.failed = c.planCall(q)
		}
		if q.failed == "" {
			q.cmds = c.plan
			q.rs, q.failed = c.decide(q)
		}
		c.answer(q)
	}
	if f != "" {
		c.Out = c.Out[:c.start]
		c.w.fail(f)
	}
	return cmd
}

// reject answers a command that can't run. Inside MULTI, the later EXEC then fails. If the command
// is EXEC itself, the transaction ends.
func (c *conn) reject(cmd *commandSpec, f failure) {
	c.multi.spoil()
	if cmd != nil && cmd.name == "exec" {
		c.endTransaction()
		f = execAborted(f)
	}
	c.w.fail(f)
}

// admit returns a failure if the command can't run.
func (c *conn) admit(cmd *commandSpec, args [][]byte) failure {
	switch {
	case cmd == nil:
		c.reportUnsupportedCommand(printable(args[0]))
		return unknownCommand(args)
	case !cmd.takes(len(args)):
		return wrongArity(cmd.name)
	case !c.authed && !cmd.has(beforeAuth):
		return errNoAuth
	case c.Tenant == nil:
		return ""
	}
	if err := c.Tenant.AdmitRequest(cmd.endsSomething(c, args)); err != nil {
		c.Warn("request rejected: tenant rate limit exceeded", "tenant", c.Tenant.Name)
		return failure("THROTTLED " + err.Error())
	}
	return ""
}

// decide runs the store commands of one call as one atomic step.
func (c *conn) decide(q *call) ([]command.Result, failure) {
	switch {
	case len(q.cmds) == 0:
		return nil, ""
	case len(q.cmds) > 1 || q.allAbsent:
		return c.decideAll(&command.Batch{Commands: q.cmds, IfAllAbsent: q.allAbsent})
	}
	var f failure
	c.single[0], f = c.do(q.cmds[0])
	return c.single[:], f
}

// do runs a store command. It makes room for a large result in the answer's buffer.
func (c *conn) do(cmd command.Command) (command.Result, failure) {
	header := cmd.Head()
	header.MaxResponseBytes = tenant.UnreservedBytes
	header.Yield = c.yield
	r, err := c.client.Do(c.ctx, cmd)
	if err != nil {
		return r, undecided(err)
	}
	if n := command.ResponseSize(cmd, r); n > tenant.UnreservedBytes {
		c.Out = slices.Grow(c.Out, int(n))
	}
	return r, ""
}

// one runs a store command outside of a plan. Its refusal is a failure too.
func (c *conn) one(cmd command.Command) (command.Result, failure) {
	r, f := c.do(cmd)
	if f == "" && r.Status != command.OK {
		f = refusal(&r)
	}
	return r, f
}

// decideAll runs a batch of store commands as one atomic step. It returns no results if the batch
// did not run because a key existed or a watched key was modified.
func (c *conn) decideAll(batch *command.Batch) ([]command.Result, failure) {
	batch.Keyspace = c.space
	_, f := c.do(batch)
	return batch.Response.Results, f
}

// answer writes the reply of a call that has its results.
func (c *conn) answer(q *call) {
	if q.failed == "" && !q.cmd.has(looksAtRefusals) {
		for i := range q.rs {
			if q.rs[i].Status != command.OK {
				q.failed = refusal(&q.rs[i])
				break
			}
		}
	}
	if q.failed != "" {
		c.w.fail(q.failed)
		return
	}
	q.reply(c, q)
}
