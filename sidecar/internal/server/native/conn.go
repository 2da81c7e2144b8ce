package native

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"slices"
	"syscall"
	"time"
	"unsafe"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
	"github.com/coatcheck/coatcheck/sidecar/internal/server"
	"github.com/coatcheck/coatcheck/sidecar/internal/session"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// maxCachedBucketLen is the longest bucket name that a connection caches, in bytes.
const maxCachedBucketLen = 64

// conn holds the state of a connection and its current request. It implements server.Protocol.
type conn struct {
	*server.Conn
	s             *Server
	client        *locks.Client
	peer          peer
	clientInfo    *command.ClientInfo // copy-on-write, because held locks share it
	acceptedAt    time.Time
	writer        uint32 // see command.Header.Writer
	handshakeDone bool
	waits         waitSet

	isAdmittedToSite  bool // the client may use values and named locks, and has done so
	isStarting        bool // the daemon was not ready when the current pipeline began
	hasPartialRequest bool // the last input ended within a request

	sessions    session.Access // set by hello
	predecessor predecessor
	importHold  *session.Hold // nil unless the client is importing sessions
	dump        *dumpStream   // nil unless the client is reading a dump

	lockRequest   locks.Request // the current request; passed to c.client through ctx
	stopPeerWatch func()        // nil until watchPeerExit is called

	req              wire.Request
	w                *wire.Writer // writes to Out
	responseDeferred bool         // the current request's response does not go through Out
	reused           reusedCommands
	group            server.GroupCommit[servedRequest]
	pipeline         pipeline        // used only with Config.Batching
	bucket           string          // the last bucket's name, cached to save allocations
	memory           reserver        // for the responses in Out
	ctx              context.Context // adds memory and lockRequest to Context, for the locker
	lent             command.Call
	aborted          bool // yieldAndContinue has stopped the current store command
}

// reusedCommands holds the most frequent commands, so that executing them does not allocate.
type reusedCommands struct {
	get    command.Get
	set    command.Set
	open   command.SessionOpen
	commit command.SessionCommit
}

// peer holds the client's credentials, as the kernel reports them.
type peer struct{ pid, uid int }

func newConn(s *Server, nc net.Conn) (*conn, error) {
	c := &conn{s: s, acceptedAt: time.Now(), writer: max(1, rand.Uint32())}
	var err error
	if c.Conn, err = s.net.NewConn(nc, c); err != nil {
		return nil, err
	}
	c.peer = peerOf(c.RawConn())
	return c, nil
}

// unknownUID marks a peer whose credentials are unavailable. Such a peer fails the handshake.
const unknownUID = -1

func peerOf(raw syscall.RawConn) peer {
	var cred platform.Peer
	var credErr error
	err := raw.Control(func(fd uintptr) { cred, credErr = platform.ReadPeer(fd) })
	if err != nil || credErr != nil {
		return peer{uid: unknownUID}
	}
	return peer{pid: cred.PID, uid: cred.UID}
}

func (c *conn) serve() {
	c.initState()
	c.Run()
	c.importHold.Release()
	c.waits.cancelAll()
	c.awaitHeirs()
	c.client.Close()
	c.waits.running.Wait()
	if c.stopPeerWatch != nil {
		c.stopPeerWatch()
	}
	c.Close()
	c.releaseConnectionQuotas()
}

// initState prepares an admitted connection for its first request.
func (c *conn) initState() {
	c.client = c.s.locker.NewClient()
	c.clientInfo = &command.ClientInfo{PID: c.peer.pid}
	c.waits = waitSet{c: c}
	c.w = wire.NewWriter(&c.Out)
	c.lent = command.Call{Yield: c.yieldAndContinue, Commits: &c.group.Commits}
	c.memory = reserver{c: c, reserved: &c.Memory}
	c.Context = command.WithCall(c.Context, &c.lent)
	c.ctx = locks.WithReserver(c.Context, &c.memory)
	c.ctx = locks.WithRequest(c.ctx, &c.lockRequest)
	c.TolerateSlowReader(c.client.HoldsLocks)
}

// LogAttrs implements server.Protocol.
func (c *conn) LogAttrs() []any { return []any{"pid", c.peer.pid, "uid", c.peer.uid} }

// ReadDeadline applies limits.message_timeout to the handshake and to partial frames. Lock holders
// are exempt: a client that times out while sending completes the frame with its next request.
func (c *conn) ReadDeadline(int) time.Time {
	switch {
	case !c.handshakeDone:
		return c.acceptedAt.Add(c.s.cfg.MessageTimeout)
	case !c.PartialSince.IsZero() && !c.client.HoldsLocks():
		return c.PartialSince.Add(c.s.cfg.MessageTimeout)
	}
	return time.Time{}
}

// AppendCloseReason writes a connection-level error, which has request ID 0.
func (c *conn) AppendCloseReason(err error) {
	e := toWireError(err)
	switch {
	case errors.Is(err, server.ErrInputBufferFull):
	case errors.Is(err, os.ErrDeadlineExceeded):
		expected := "the rest of the request"
		if !c.handshakeDone {
			expected = "hello"
		}
		e = &wire.Error{Code: wire.Protocol, Message: fmt.Sprintf("timed out after %v waiting for %s", c.s.cfg.MessageTimeout, expected)}
		fallthrough
	default:
		c.s.cfg.Metrics.malformed.Inc()
		c.Warn("connection closed: protocol error", "error", e)
	}
	c.w.Error(0, e)
}

// Serve executes every complete frame in the input and returns the number of bytes consumed.
func (c *conn) Serve(in []byte) (used int, err error) {
	// Clients can retry a pipeline only if all of it was refused, so startup must not end within one.
	if !c.hasPartialRequest {
		c.isStarting = !c.s.ready.Load()
	}
	for rest := in; ; {
		var frame []byte
		frame, rest, err = wire.NextFrame(rest, c.s.cfg.MaxFrame)
		switch {
		case errors.Is(err, wire.ErrIncomplete):
			err = c.serveQueued()
			c.resetRequest()
			c.hasPartialRequest = len(rest) > 0
			c.ExpectInput(wire.FrameSize(rest))
			return len(in) - len(rest), err
		case err != nil:
			err = cmp.Or(c.serveQueued(), err)
		case c.s.cfg.Batching && (len(c.pipeline.requests) > 0 || len(rest) > 0):
			err = c.servePipelined(frame)
		default:
			err = c.serveFrame(frame)
		}
		if err == nil && len(c.Out) >= server.FlushSize {
			err = c.Flush()
		}
		if err == nil {
			err = c.FinishRequest()
		}
		if err != nil {
			return 0, err
		}
	}
}

// resetRequest drops all references to the last request, which would otherwise pin an input buffer
// that the connection has released.
func (c *conn) resetRequest() {
	c.req.Reset()
	c.reused = reusedCommands{}
	if len(c.bucket) > maxCachedBucketLen {
		c.bucket = ""
	}
}

// serveFrame executes one request. A returned error is fatal to the connection.
func (c *conn) serveFrame(frame []byte) error {
	err := c.req.Decode(frame)
	if errors.Is(err, wire.ErrMalformed) {
		return err
	}
	r := &c.req
	start := len(c.Out)
	c.w.BeginResponse(r.ID)
	c.responseDeferred = false
	if err == nil {
		err = c.dispatch(r)
	}
	switch {
	case errors.Is(err, errHelloRequired):
		c.Out = c.Out[:start]
		return err
	case err != nil:
		c.Out = c.Out[:start]
		c.w.Error(r.ID, toWireError(err))
	case !c.responseDeferred:
		c.w.EndFrame(start)
	}
	if c.responseDeferred || r.Notification {
		c.Out = c.Out[:start]
	}
	if !c.responseDeferred {
		c.endResponse(servedRequest{id: r.ID, method: r.Method, notification: r.Notification, err: err}, start)
	}
	return nil
}

// servedRequest is a request whose response is in Out.
type servedRequest struct {
	id           uint32
	method       wire.Method
	notification bool
	err          error
}

// endResponse counts the request whose response starts at the given offset in Out, unless its
// outcome depends on a commit.
func (c *conn) endResponse(req servedRequest, start int) {
	if !c.group.Hold(req, start, len(c.Out)) {
		c.s.cfg.Metrics.countRequest(req.method, req.err)
	}
}

// Commit implements server.Protocol.
func (c *conn) Commit() {
	c.group.Commit(c.Conn, func(req servedRequest, err error) {
		if err != nil && !req.notification {
			c.w.Error(req.id, toWireError(err))
		}
		c.s.cfg.Metrics.countRequest(req.method, cmp.Or(err, req.err))
	})
}

// dispatch runs the request's handler, which writes the result to Out.
func (c *conn) dispatch(r *wire.Request) error {
	c.lockRequest = locks.Request{ID: r.ID}
	before := len(c.Out)
	if err := handlers[r.Method].serve(c); err != nil {
		return err
	}
	return c.checkResponseSize(before)
}

// checkResponseSize returns an error if the result at offset start in Out is too large to send.
func (c *conn) checkResponseSize(start int) error {
	if size, limit := len(c.Out)-start, c.s.cfg.MaxFrame+responseOverhead; size > limit {
		return wire.TooLargeError("the response", size, limit)
	}
	return nil
}

// keyCost is the overhead of each decoded key in bytes. For short keys it exceeds the encoded size.
const keyCost = int64(unsafe.Sizeof([]byte{}))

// responseOverhead is how many bytes a response may exceed the frame limit by. Any session that
// fits in a commit must also fit in the session.open response, which has more fields.
const responseOverhead = 8 << 10

// reserver charges a batch of responses to the output buffer quota. It implements locks.Reserver.
type reserver struct {
	c        *conn
	reserved *tenant.Reservation
}

// Reserve reserves n additional bytes. Its errors are suitable for the client.
func (r *reserver) Reserve(n int64) error {
	if limit := r.c.s.cfg.MaxFrame + responseOverhead; n > int64(limit) {
		return wire.TooLargeError("the response", int(n), limit)
	}
	return r.reportFailure(n, r.reserved.Reserve(n))
}

// ensure grows the reservation to at least n bytes, for a response and its intermediate data.
func (r *reserver) ensure(n int64) error { return r.reportFailure(n, r.reserved.Ensure(n)) }

// reportFailure logs and counts err, if any, and returns it.
func (r *reserver) reportFailure(n int64, err error) error {
	if err == nil {
		return nil
	}
	r.c.ReportRejection(r.c.s.cfg.Tenant, tenant.ReasonOutputBuffer, "request rejected: output buffer limit reached",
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

// valueHeader is like header for a command on values. Only a write names its Writer, which would lengthen
// every forwarded read.
func (c *conn) valueHeader(op command.Op, bucket, key []byte) command.Header {
	h := c.header(bucket, key)
	if op.Properties().Mutates {
		h.Writer = c.writer
	}
	return h
}

// yieldAndContinue lets other connections run during a long request, and reports whether the
// response is still needed. PeerClosed is ignored while draining, when it is always true.
func (c *conn) yieldAndContinue() bool {
	runtime.Gosched()
	c.aborted = c.s.net.Context.Err() != nil || !c.Draining() && c.PeerClosed()
	return !c.aborted
}

func (c *conn) execute(cmd command.Command) (command.Result, error) {
	c.aborted = false
	r, err := c.client.Do(c.ctx, cmd)
	if err == nil && c.aborted {
		return command.Result{}, locks.ErrClosed // the response is incomplete
	}
	if value := command.ValueOf(cmd); err == nil && value != nil && value.Len() > server.FlushSize {
		c.GrowOutput(value.Len())
	}
	return r, err
}

// executeChecked is like execute, but converts a rejection by the store into an error.
func (c *conn) executeChecked(cmd command.Command) (command.Result, error) {
	r, err := c.execute(cmd)
	if err == nil && r.Status == command.Refused {
		err = rejectionError(&r)
	}
	return r, err
}

// clientInfoFor records route as the client's current route and returns the updated identity.
func (c *conn) clientInfoFor(route []byte) *command.ClientInfo {
	route = route[:min(len(route), maxRouteBytes)]
	if string(route) != c.clientInfo.Route {
		info := *c.clientInfo
		info.Route = sanitizeRoute(route)
		c.clientInfo = &info
	}
	return c.clientInfo
}

// detachCommand returns a copy of cmd that references neither the input buffer nor the
// connection, for use by a deferred response.
func detachCommand[C command.Command](cmd C) C {
	clone := command.Clone(cmd)
	command.ResetResponse(clone)
	h := clone.Head()
	h.Key = slices.Clone(h.Key)
	if acquirer, ok := any(clone).(command.Acquirer); ok {
		claim := acquirer.LockClaim()
		claim.Token = slices.Clone(claim.Token)
	}
	if acquire, ok := any(clone).(*command.LockAcquire); ok {
		acquire.Owner = slices.Clone(acquire.Owner)
	}
	return clone
}
