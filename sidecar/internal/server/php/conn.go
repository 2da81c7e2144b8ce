package php

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/server"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// keptName is the longest bucket name that a connection caches, in bytes.
const keptName = 64

// conn is the client of one connection, and its current request. It is the connection's
// server.Protocol.
type conn struct {
	*server.Conn
	s       *Server
	client  *locks.Client
	peer    peer
	who     *command.ClientInfo // its locks point to it too: replaced, never changed
	opened  time.Time
	greeted bool
	waits   waits

	sessions   sessionAccess // set by hello
	heldBucket string        // the namespace that this client holds for an import, if any

	lockRequest   locks.Request // describes the current request to client, through ctx
	stopPeerWatch func()        // nil until watchPeerExit is called

	req    wire.Request
	w      *wire.Writer // writes to Out
	later  bool         // the current request is answered when its wait ends
	reused reusedCommands
	bucket string          // the last bucket's name, cached to save allocations
	memory reserver        // for the answers in Out
	ctx    context.Context // for commands; they reserve memory in memory
	yield  func() bool     // c.proceed, stored to save allocations
}

// reusedCommands holds the most frequent commands, so that executing them does not allocate.
type reusedCommands struct {
	get    command.Get
	set    command.Set
	open   command.SessionOpen
	commit command.SessionCommit
}

// peer is the client's process and user, as the kernel reports them.
type peer struct{ pid, uid int }

func newConn(s *Server, nc net.Conn) (*conn, error) {
	c := &conn{s: s, opened: time.Now()}
	var err error
	if c.Conn, err = s.net.NewConn(nc, c); err != nil {
		return nil, err
	}
	c.peer = peerOf(c.RawConn())
	return c, nil
}

// unknownUID is not a valid user number. It is used when the kernel does not report one.
const unknownUID = -1

func peerOf(raw syscall.RawConn) peer {
	p := peer{uid: unknownUID}
	raw.Control(func(fd uintptr) {
		if cred, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
			p = peer{pid: int(cred.Pid), uid: int(cred.Uid)}
		}
	})
	return p
}

func (c *conn) serve() {
	c.begin()
	c.Run()
	c.endHold()
	c.waits.cancel()
	c.client.Close()
	c.waits.running.Wait()
	if c.stopPeerWatch != nil {
		c.stopPeerWatch()
	}
	c.Close()
	c.giveBack()
}

// begin prepares an admitted connection for its first request.
func (c *conn) begin() {
	c.client = c.s.locker.NewClient()
	c.who = &command.ClientInfo{PID: c.peer.pid}
	c.waits = waits{c: c}
	c.w = wire.NewWriter(&c.Out)
	c.yield = c.proceed
	c.memory = reserver{c: c, reserved: &c.Memory, slot: c.Slot}
	c.ctx = locks.WithReserver(context.Background(), &c.memory)
	c.ctx = locks.WithRequest(c.ctx, &c.lockRequest)
	c.TolerateSlowReader(c.client.HoldsLocks)
}

// LogAttrs is part of server.Protocol.
func (c *conn) LogAttrs() []any { return []any{"pid", c.peer.pid, "uid", c.peer.uid} }

// ReadDeadline gives the client limits.message_timeout for hello and for each unfinished message. A lock
// holder is exempt: if it times out while sending, it completes the message with its next request.
func (c *conn) ReadDeadline(int) time.Time {
	switch {
	case !c.greeted:
		return c.opened.Add(c.s.cfg.Timeout)
	case !c.PartialSince.IsZero() && !c.client.HoldsLocks():
		return c.PartialSince.Add(c.s.cfg.Timeout)
	}
	return time.Time{}
}

// AppendCloseReason sends an error that belongs to no request.
func (c *conn) AppendCloseReason(err error) {
	e := asError(err)
	switch {
	case errors.Is(err, server.ErrInputBufferFull):
	case errors.Is(err, os.ErrDeadlineExceeded):
		what := "a message that was begun"
		if !c.greeted {
			what = "hello"
		}
		e = &wire.Error{Code: wire.Protocol, Message: fmt.Sprintf("%s did not arrive whole within %v", what, c.s.cfg.Timeout)}
		fallthrough
	default:
		c.s.cfg.Metrics.malformed.Inc()
		c.Warn("connection closed: not the client protocol", "error", e)
	}
	c.w.Error(0, e)
}

// Serve runs all requests that have arrived completely.
func (c *conn) Serve(in []byte) (used int, err error) {
	for rest := in; ; c.Slot.FinishRequest() {
		var frame []byte
		frame, rest, err = wire.NextFrame(rest, c.s.cfg.MaxFrame)
		if errors.Is(err, wire.ErrIncomplete) {
			c.forget()
			return len(in) - len(rest), nil
		}
		if err == nil {
			err = c.serveFrame(frame)
		}
		if err == nil && len(c.Out) >= server.FlushSize {
			err = c.FlushAndYield()
		}
		if err != nil {
			return 0, err
		}
	}
}

// forget drops the references to the last request. They would keep a buffer in memory that the
// connection has given back.
func (c *conn) forget() {
	c.req.Reset()
	c.reused = reusedCommands{}
	if len(c.bucket) > keptName {
		c.bucket = ""
	}
}

// serveFrame runs one request. It returns an error when the connection must end.
func (c *conn) serveFrame(frame []byte) error {
	err := c.req.Decode(frame)
	if errors.Is(err, wire.ErrMalformed) {
		return err
	}
	r := &c.req
	start := len(c.Out)
	c.w.BeginResponse(r.ID)
	c.later = false
	if err == nil {
		err = c.call(r)
	}
	switch {
	case errors.Is(err, errHelloRequired):
		c.Out = c.Out[:start]
		return err
	case err != nil:
		c.Out = c.Out[:start]
		c.w.Error(r.ID, asError(err))
	case !c.later:
		c.w.EndFrame(start)
	}
	if c.later || r.Notification {
		c.Out = c.Out[:start]
	}
	if !c.later {
		c.s.cfg.Metrics.count(r.Method, err)
	}
	return nil
}

// call runs the request's handler, which writes the result to Out.
func (c *conn) call(r *wire.Request) error {
	c.lockRequest = locks.Request{ID: r.ID}
	before := len(c.Out)
	err := handlers[r.Method].serve(c)
	if size, limit := len(c.Out)-before, c.s.cfg.MaxFrame+answerSlack; err == nil && size > limit {
		return wire.TooLargeError("the answer", size, limit)
	}
	return err
}

// keyCost is the memory for one key in a request's list, without the key's bytes. Short keys take
// more memory here than in the frame.
const keyCost = int64(unsafe.Sizeof([]byte{}))

// answerSlack is how much longer than the frame limit an answer may be. A session that fits in a
// commit must also fit in the answer to session.open, which has more fields.
const answerSlack = 8 << 10

// reserver reserves the memory for answers that are sent together. It is the locks.Reserver of
// their commands.
type reserver struct {
	c        *conn
	reserved *tenant.Reservation
	slot     *tenant.Slot // nil: the answer is built in a goroutine of its own, which has no turn
}

// Reserve reserves memory for n more bytes of an answer. Its errors can be sent to the client.
func (r *reserver) Reserve(n int64) error {
	if limit := r.c.s.cfg.MaxFrame + answerSlack; n > int64(limit) {
		return wire.TooLargeError("the answer", int(n), limit)
	}
	return r.check(n, r.reserved.Reserve(n, r.slot))
}

// take makes sure that n bytes are reserved for the answer and the data that it is built from.
func (r *reserver) take(n int64) error { return r.check(n, r.reserved.Ensure(n, r.slot)) }

// check counts and logs a refused reservation.
func (r *reserver) check(n int64, err error) error {
	if err == nil {
		return nil
	}
	r.c.ReportRejection(r.c.s.cfg.Tenant, tenant.ReasonOutputBuffer, "answer refused: other answers use the memory",
		"size", n, "limit", r.c.s.cfg.Tenant.OutputBuffer.Limit())
	return err
}

func (c *conn) header(bucket, key []byte) command.Header {
	if string(bucket) != c.bucket {
		c.bucket = string(bucket)
	}
	keyspace := command.Keyspace{Tenant: c.s.cfg.Tenant.Name, Bucket: c.bucket}
	return command.Header{Keyspace: keyspace, Key: key, MaxResponseBytes: tenant.UnreservedBytes}
}

// proceed is called from time to time by long requests. It lets other connections run. It returns
// false when the answer is no longer needed. While the server closes, it does not ask whether the
// client has gone: the answer would always be yes.
func (c *conn) proceed() bool {
	c.Slot.Yield()
	return c.s.net.Context.Err() == nil && (c.Draining() || !c.PeerClosed())
}

func (c *conn) do(cmd command.Command) (command.Result, error) {
	cmd.Head().Yield = c.yield
	return c.client.Do(c.ctx, cmd)
}

// ask is like do, and returns an error if the store refuses the command.
func (c *conn) ask(cmd command.Command) (command.Result, error) {
	r, err := c.do(cmd)
	if err == nil && r.Status == command.Refused {
		err = refusal(&r)
	}
	return r, err
}

// requester returns the client's identity, with the script that runs now.
func (c *conn) requester(script []byte) *command.ClientInfo {
	const shown = 1 << 10
	if script = script[:min(len(script), shown)]; string(script) != c.who.Script {
		who := *c.who
		who.Script = string(script)
		c.who = &who
	}
	return c.who
}

// own copies a command, so that it stays valid after its frame is gone and the connection's turn
// has ended.
func own[C command.Command](cmd C) C {
	clone := command.Clone(cmd)
	command.ResetResponse(clone)
	h := clone.Head()
	h.Yield = nil
	h.Key = slices.Clone(h.Key)
	if acquirer, ok := any(clone).(command.Acquirer); ok {
		claim := acquirer.LockClaim()
		claim.Token = slices.Clone(claim.Token)
	}
	return clone
}
