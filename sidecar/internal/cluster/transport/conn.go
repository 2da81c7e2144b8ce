package transport

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
)

const (
	bufferSize      = 64 << 10 // read buffer of a connection to a server
	smallBufferSize = 4 << 10  // of any other connection, since there may be thousands
	maxMissedPings  = 10       // pings per peerTimeout; a local stall counts as only one miss
	maxInFlight     = 1024     // concurrent requests per connection; excess requests are rejected
	maxErrorSize    = 1 << 10  // error messages sent to the peer are truncated to this many bytes

	// agentTicksPerPing thins out the pings between agents and servers, which are most of the cost
	// of an idle agent.
	agentTicksPerPing = 2

	// peerTimeout is how long a peer may go without sending or reading before it is disconnected.
	peerTimeout = 5 * time.Second

	// requestTimeout bounds the wait for a response. It is checked once per ping interval, and
	// restarts while streams make progress.
	requestTimeout = 2 * time.Second

	// largeRequestTimeout replaces it for a request of many chunks, which is as slow to replicate.
	largeRequestTimeout = peerTimeout
)

// conn is a multiplexed connection on which both nodes can send requests. It supports one reader
// and any number of concurrent writers.
type conn struct {
	tls         *tls.Conn
	in          *bufio.Reader
	out         *asyncConn
	limit       int          // maximum size of an incoming body, in bytes
	credentials *credentials // used to authenticate the peer
	peer        greeting     // received from the peer

	ctx    context.Context         // canceled when the connection closes
	cancel context.CancelCauseFunc // closes the connection; the first cause wins

	reported   []Address // on an agent, the server's last report; guarded by Cluster.mu
	sentReport []byte    // on a server, the last report to the agent; guarded by Cluster.reportMu
	isLeaving  bool      // on a server, the agent has said goodbye; guarded by Cluster.mu

	inFlight atomic.Int32 // incoming requests being served

	// Used only by the read loop.
	batch    []frame // read, but not handled yet
	partial  reassembler
	received int // body bytes that have not been acknowledged

	streaming atomic.Bool // a stream has made progress; cleared by the keepalive loop

	calls struct {
		sync.Mutex
		lastID  uint64                 // most recently assigned request ID
		pending map[uint64]pendingCall // keyed by request ID
	}

	mu      sync.Mutex
	queue   sendQueue // guarded by mu
	frames  []byte    // encoded frames awaiting a write; guarded by mu
	spare   []byte    // swapped with frames during a write; guarded by mu
	writing bool      // some goroutine is responsible for flushing frames; guarded by mu

	corked bool // that goroutine is the read loop (see cork); guarded by mu
}

// pendingCall is an outgoing request that is awaiting its response.
type pendingCall struct {
	result   chan callResult // buffered, so delivery never blocks
	timeout  time.Duration
	deadline time.Time
}

type callResult struct {
	body []byte
	err  error
}

// handshakeTLS authenticates nc and returns the node name from the peer's certificate. side is
// tls.Client or tls.Server. The deadline that it sets also covers the greeting exchange.
//
// The returned conn is non-nil even on error, and closes when ctx is done.
func (c *Cluster) handshakeTLS(ctx context.Context, nc net.Conn, side func(net.Conn, *tls.Config) *tls.Conn) (co *conn, node string, err error) {
	co = &conn{out: newAsyncConn(nc), limit: c.cfg.MaxFrame, partial: make(reassembler), credentials: c.credentials.Load()}
	co.tls = side(co.out, co.credentials.tlsConfig())
	co.in = bufio.NewReaderSize(co.tls, smallBufferSize)
	co.calls.pending = make(map[uint64]pendingCall)
	co.ctx, co.cancel = context.WithCancelCause(ctx)
	context.AfterFunc(co.ctx, func() { nc.Close() }) // skip close_notify, which could block
	nc.SetDeadline(time.Now().Add(c.handshakeTimeout()))
	if err := co.tls.HandshakeContext(co.ctx); err != nil {
		return co, "", fmt.Errorf("TLS handshake (%s): %w", protocol, err)
	}
	node, err = co.credentials.authenticate(co.tls.ConnectionState())
	return co, node, err
}

// reauthenticate closes the connection if the current credentials no longer trust the peer.
func (co *conn) reauthenticate(current *credentials) {
	if co.credentials == current {
		return
	}
	if _, err := current.authenticate(co.tls.ConnectionState()); err != nil {
		co.cancel(fmt.Errorf("peer is no longer trusted: %w", err))
	}
}

// maxBacklog returns the send queue limit in bytes.
func (co *conn) maxBacklog() int { return 4 * co.limit }

// errQueueFull is returned when a frame is dropped because the send queue exceeds its limit.
var errQueueFull = errors.New("send queue is full")

// send writes a frame ahead of all streams, unless another goroutine is writing and takes it along.
// It never blocks on the peer. It returns errQueueFull if more than maxBacklog bytes are unwritten.
func (co *conn) send(f frame, maxBacklog int) error {
	co.mu.Lock()
	defer co.mu.Unlock()
	switch {
	case co.ctx.Err() != nil:
		return context.Cause(co.ctx)
	case len(co.frames)+co.out.backlogSize() > maxBacklog:
		return errQueueFull
	}
	co.frames = appendFrame(co.frames, f)
	co.queue.unacked += len(f.body)
	co.flush()
	return nil
}

// sendInStream is like send, but subject to flow control. The frame's body is the concatenation of
// parts, which it retains.
func (co *conn) sendInStream(id byte, k kind, requestID uint64, maxBacklog int, parts ...[]byte) error {
	co.mu.Lock()
	defer co.mu.Unlock()
	switch size := totalSize(parts); {
	case co.ctx.Err() != nil:
		return context.Cause(co.ctx)
	case co.queue.mayBypass(id, size):
		co.frames = appendFrameHeader(co.frames, k, requestID, size)
		for _, part := range parts {
			co.frames = append(co.frames, part...)
		}
		co.queue.unacked += size
	case co.queue.queuedBytes > maxBacklog:
		return errQueueFull
	default:
		co.queue.add(id, k, requestID, parts)
		co.frames = co.queue.appendChunks(co.frames)
	}
	if k != kindMessage && !co.writing && co.hasOtherCalls() {
		// Yield so that other runnable goroutines can add their frames to the same write.
		co.mu.Unlock()
		runtime.Gosched()
		co.mu.Lock()
	}
	co.flush()
	return nil
}

// hasOtherCalls reports whether further requests or responses may be about to follow the one that is
// being sent. Otherwise, yielding would only wake a thread.
func (co *conn) hasOtherCalls() bool {
	co.calls.Lock()
	defer co.calls.Unlock()
	return len(co.calls.pending) > 1 || co.inFlight.Load() > 0
}

// handleAck opens the window by the given number of bytes.
func (co *conn) handleAck(size int) {
	co.mu.Lock()
	defer co.mu.Unlock()
	if len(co.queue.streams) > 0 {
		co.streaming.Store(true)
	}
	co.queue.unacked -= size
	co.frames = co.queue.appendChunks(co.frames)
	co.flush()
}

// acknowledge records that the read loop has received size bytes.
func (co *conn) acknowledge(size int) error {
	co.received += size
	if co.received < ackInterval {
		return nil
	}
	ack := frame{kind: kindAck, requestID: uint64(co.received)}
	co.received = 0
	return co.send(ack, co.maxBacklog())
}

// isCongested reports whether data has to wait for the window.
func (co *conn) isCongested() bool {
	co.mu.Lock()
	defer co.mu.Unlock()
	return co.queue.unacked >= windowSize // always true while a stream has frames
}

// withdrawRequest stops sending a request whose caller has given up.
func (co *conn) withdrawRequest(id byte, requestID uint64) {
	co.mu.Lock()
	defer co.mu.Unlock()
	if f, ok := co.queue.removeRequest(id, requestID); ok && f.started {
		co.frames = appendFrameHeader(co.frames, kindChunk, uint64(id), 0)
		co.flush()
	}
}

// flush writes the queued frames unless another goroutine is responsible for them. The caller must
// hold co.mu, which is released during each write.
func (co *conn) flush() {
	if co.writing {
		return
	}
	co.writing = true
	for len(co.frames) > 0 && co.ctx.Err() == nil {
		b := co.frames
		co.frames = co.spare[:0]
		co.mu.Unlock()
		_, err := co.tls.Write(b)
		co.mu.Lock()
		co.spare = nil
		if cap(b) <= 4*co.in.Size() || len(co.queue.streams) > 0 {
			co.spare = b
		}
		if err != nil {
			co.cancel(err)
		}
	}
	co.writing = false
}

// cork defers flushing until uncork, so that the responses to a batch of requests share one write.
func (co *conn) cork() {
	co.mu.Lock()
	defer co.mu.Unlock()
	if !co.writing {
		co.writing = true
		co.corked = true
	}
}

func (co *conn) uncork() {
	co.mu.Lock()
	defer co.mu.Unlock()
	if co.corked {
		co.writing = false
		co.corked = false
		co.flush()
	}
}

// roundTrip sends a request and waits for its response. See Cluster.Call for the errors.
func (co *conn) roundTrip(ctx context.Context, body []byte) ([]byte, error) {
	if limit := min(co.limit, co.peer.MaxFrame); len(body) > limit {
		return nil, fmt.Errorf("%w: %w: request is %d bytes, limit is %d", ErrNotSent, ErrTooLarge, len(body), limit)
	}
	call := pendingCall{result: make(chan callResult, 1), timeout: requestTimeout}
	if len(body) > windowSize {
		call.timeout = largeRequestTimeout
	}
	call.deadline = time.Now().Add(call.timeout)
	co.calls.Lock()
	co.calls.lastID++
	requestID := co.calls.lastID
	co.calls.pending[requestID] = call
	co.calls.Unlock()
	id := callStream(len(body))
	if err := co.sendInStream(id, kindRequest, requestID, co.maxBacklog(), body); err != nil {
		co.removeCall(requestID)
		return nil, fmt.Errorf("%w: %w", ErrNotSent, err)
	}
	var cause error
	select {
	case r := <-call.result:
		if r.err != nil {
			co.withdrawRequest(id, requestID)
		}
		return r.body, r.err
	case <-ctx.Done():
		cause = context.Cause(ctx)
	case <-co.ctx.Done():
		cause = fmt.Errorf("lost connection to node %s: %w", co.peer.Name, context.Cause(co.ctx))
	}
	co.withdrawRequest(id, requestID)
	if _, pending := co.removeCall(requestID); !pending {
		// The response arrived first, as when a peer responds and then shuts down.
		r := <-call.result
		return r.body, r.err
	}
	return nil, fmt.Errorf("%w: %w", ErrNoResponse, cause)
}

// removeCall unregisters a pending call and returns it.
func (co *conn) removeCall(requestID uint64) (call pendingCall, ok bool) {
	co.calls.Lock()
	defer co.calls.Unlock()
	call, ok = co.calls.pending[requestID]
	delete(co.calls.pending, requestID)
	return call, ok
}

// deliverResponse completes the pending call that f responds to.
func (co *conn) deliverResponse(f frame) {
	r := callResult{body: f.body}
	switch f.kind {
	case kindRequestRejected:
		r = callResult{err: fmt.Errorf("%w: node %s rejected the request: %s", ErrNotSent, co.peer.Name, f.body)}
	case kindError:
		r = callResult{err: fmt.Errorf("%w: %w: node %s: %s", ErrNoResponse, ErrRemote, co.peer.Name, f.body)}
	}
	if call, ok := co.removeCall(f.requestID); ok { // not found if the call timed out or was canceled
		call.result <- r
	}
}

// expireCalls fails calls that are past their deadline. A periodic scan is cheaper than one timer
// per call.
func (co *conn) expireCalls() {
	now := time.Now()
	isStreaming := co.streaming.Swap(false)
	co.calls.Lock()
	defer co.calls.Unlock()
	for requestID, call := range co.calls.pending {
		if isStreaming { // a retry would only add to the congestion
			call.deadline = now.Add(call.timeout)
			co.calls.pending[requestID] = call
		} else if now.After(call.deadline) {
			delete(co.calls.pending, requestID)
			call.result <- callResult{err: fmt.Errorf("%w: request to node %s timed out", ErrNoResponse, co.peer.Name)}
		}
	}
}

// serve runs the read loop until the connection closes, waits for in-flight requests, and returns
// the cause of the close.
func (co *conn) serve(c *Cluster) error {
	var running sync.WaitGroup
	ticksPerPing := 1
	if c.cfg.Agent || !membership.IsServer(co.peer.ID) {
		ticksPerPing = agentTicksPerPing
	}
	running.Go(func() { co.keepalive(ticksPerPing) })
	// One read can hold several TLS records, so only the socket knows where a batch ends. No frame
	// waits for a read, not even for the rest of a large frame behind it.
	co.out.beforeRead = func() { co.handleBatch(c, &running) }
	for co.ctx.Err() == nil {
		f, err := readFrame(co.in, co.limit)
		if err != nil {
			co.handleBatch(c, &running) // the frames before an invalid one
			co.cancel(err)
			break
		}
		co.batch = append(co.batch, f)
	}
	running.Wait()
	return context.Cause(co.ctx)
}

// handleBatch handles the frames that have been read. Their responses share one write.
func (co *conn) handleBatch(c *Cluster, running *sync.WaitGroup) {
	if len(co.batch) == 0 {
		return
	}
	deliver := func(r Receiver) {
		for _, f := range co.batch {
			if co.ctx.Err() != nil {
				return // buffered frames are discarded after a close
			}
			err := co.acknowledge(len(f.body))
			if err == nil {
				err = co.handleFrame(c, r, f, running)
			}
			if err != nil {
				co.cancel(err)
			}
		}
	}
	co.cork()
	if h := c.handler.Load(); h != nil {
		(*h).Batch(deliver)
	} else {
		deliver(nil)
	}
	co.uncork()
	clear(co.batch)
	co.batch = co.batch[:0]
}

// handleFrame dispatches an incoming frame. running tracks the requests passed to r, which is nil
// while there is no Handler.
func (co *conn) handleFrame(c *Cluster, r Receiver, f frame, running *sync.WaitGroup) error {
	switch f.kind {
	case kindMessage:
		if r != nil {
			r.Receive(co.peer.ID, byte(f.requestID), f.body)
		}
	case kindRequest:
		c.requestsReceived.Add(1)
		switch {
		case r == nil || c.draining.Load():
			co.reply(frame{kindRequestRejected, f.requestID, []byte("node is starting or shutting down")})
		case co.inFlight.Add(1) > maxInFlight:
			co.inFlight.Add(-1)
			co.reply(frame{kindRequestRejected, f.requestID, fmt.Appendf(nil, "too many concurrent requests (limit %d)", maxInFlight)})
		default:
			running.Add(1)
			c.inFlight.Add(1)
			requestID := f.requestID // capturing f would retain the body until the response
			r.Serve(co.ctx, co.peer.ID, f.body, func(body []byte, err error) {
				defer running.Done()
				defer c.inFlight.Add(-1)
				co.inFlight.Add(-1)
				co.reply(co.responseFrame(requestID, body, err))
			})
		}
	case kindResponse, kindRequestRejected, kindError:
		co.deliverResponse(f)
	case kindServers:
		return c.receiveReport(co, f.body)
	case kindChunk:
		co.streaming.Store(true)
		assembled, complete, err := co.partial.add(byte(f.requestID), f.body, co.limit)
		recycleChunk(f.body)
		if !complete {
			return err
		}
		return co.handleFrame(c, r, assembled, running)
	case kindAck:
		co.handleAck(int(f.requestID))
	case kindPing:
	default:
		return fmt.Errorf("%w: unexpected kind %d after the handshake", errInvalidFrame, f.kind)
	}
	return nil
}

// responseFrame converts a Handler's result to a response or error frame.
func (co *conn) responseFrame(requestID uint64, body []byte, err error) frame {
	if err == nil && len(body) > min(co.limit, co.peer.MaxFrame) {
		err = fmt.Errorf("response is %d bytes: %w", len(body), ErrTooLarge)
	}
	if err != nil {
		text := err.Error()
		return frame{kindError, requestID, []byte(text[:min(len(text), maxErrorSize)])}
	}
	return frame{kindResponse, requestID, body}
}

// reply sends a frame that must not be dropped. If the send queue is full it closes the connection.
func (co *conn) reply(f frame) {
	if err := co.sendInStream(callStream(len(f.body)), f.kind, f.requestID, co.maxBacklog(), f.body); err != nil {
		co.cancel(err)
	}
}

// errPeerTimeout is the cause of the close when nothing is received for peerTimeout.
var errPeerTimeout = errors.New("keepalive timed out")

// keepalive sends pings, expires pending calls, and closes the connection to an unresponsive peer.
func (co *conn) keepalive(ticksPerPing int) {
	ticker := time.NewTicker(peerTimeout / maxMissedPings)
	defer ticker.Stop()
	for tick, missed := 0, 0; missed < maxMissedPings; tick, missed = tick+1, missed+1 {
		if tick%ticksPerPing == 0 {
			_ = co.send(frame{kind: kindPing}, co.maxBacklog()) // a full queue makes the ping redundant
		}
		select {
		case <-co.ctx.Done():
			return
		case <-ticker.C:
		}
		if co.out.received.Swap(false) {
			missed = -1
		}
		co.expireCalls()
	}
	co.cancel(errPeerTimeout)
}
