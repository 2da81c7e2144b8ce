package transport

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

const (
	bufferSize  = 64 << 10
	silentTicks = 10      // pings in silence. A pause of this host counts as one missed ping
	mostServing = 1024    // questions served at a time on a connection; more are refused
	maxReason   = 1 << 10 // bytes of an error's text that are sent to the peer

	// silence is how long a peer may send or accept no data until its connection is closed.
	silence = 5 * time.Second

	// answerLimit is how long a peer may take to answer a question. It may be exceeded by a tick.
	answerLimit = 2 * time.Second
)

// conn is a connection to a peer. Both hosts may ask and answer on it. One goroutine may read. Any
// goroutine may write.
type conn struct {
	tls   *tls.Conn
	in    *bufio.Reader
	out   *asyncConn
	limit int      // largest body that is read, in bytes
	trust *trust   // by which the peer was accepted
	peer  greeting // of the other host

	ctx context.Context         // ends with the connection
	end context.CancelCauseFunc // closes the connection. Only the first reason is kept

	serving atomic.Int32 // number of the peer's questions that are being served

	calls struct {
		sync.Mutex
		last uint64          // number of the newest question
		open map[uint64]call // open questions by number
	}

	mu      sync.Mutex
	frames  []byte // frames to write; guarded by mu
	spare   []byte // the next buffer for frames; guarded by mu
	writing bool   // a goroutine writes frames until none are left; guarded by mu

	collects bool // that goroutine reads, and writes later: see collect; guarded by mu
}

// call is a question that waits for its answer.
type call struct {
	answer chan reply // holds one
	until  time.Time
}

type reply struct {
	body []byte
	err  error
}

// secure does the TLS handshake on a new connection, and starts the deadline for the greetings.
// side is tls.Client or tls.Server. It returns the name in the peer's certificate too. The
// connection ends with ctx.
func (c *Cluster) secure(ctx context.Context, nc net.Conn, side func(net.Conn, *tls.Config) *tls.Conn) (co *conn, node string, err error) {
	co = &conn{out: newAsyncConn(nc), limit: c.cfg.MaxFrame, trust: c.trust.Load()}
	co.tls = side(co.out, co.trust.tls())
	co.in = bufio.NewReaderSize(co.tls, bufferSize)
	co.calls.open = make(map[uint64]call)
	co.ctx, co.end = context.WithCancelCause(ctx)
	context.AfterFunc(co.ctx, func() { nc.Close() }) // without TLS's close message: it could block
	nc.SetDeadline(time.Now().Add(dialTimeout))
	if err := co.tls.HandshakeContext(co.ctx); err != nil {
		return co, "", fmt.Errorf("handshake as %s: %w", protocol, err)
	}
	node, err = co.trust.proof(co.tls.ConnectionState())
	return co, node, err
}

// review ends the connection if the peer would be refused by the new secrets and certificates.
func (co *conn) review(now *trust) {
	if co.trust == now {
		return
	}
	if _, err := now.proof(co.tls.ConnectionState()); err != nil {
		co.end(fmt.Errorf("it is not trusted any more: %w", err))
	}
}

// most returns how many bytes may wait for the peer.
func (co *conn) most() int { return 4 * co.limit }

// errCrowded is returned for a frame that is not written because too many bytes wait for the peer.
var errCrowded = errors.New("the peer reads too slowly")

// put writes a frame. If another goroutine is writing, that one writes the frame too. put does not
// wait for the peer. If more than most bytes wait already, it returns errCrowded and writes
// nothing.
func (co *conn) put(f frame, most int) error {
	co.mu.Lock()
	defer co.mu.Unlock()
	switch {
	case co.ctx.Err() != nil:
		return context.Cause(co.ctx)
	case len(co.frames)+co.out.waiting() > most:
		return errCrowded
	}
	co.frames = appendFrame(co.frames, f)
	if f.kind != message && !co.writing {
		// Goroutines that are ready to run may have frames too. One write then serves all.
		co.mu.Unlock()
		runtime.Gosched()
		co.mu.Lock()
	}
	co.flush()
	return nil
}

// flush writes the frames that wait, unless another goroutine will do it. The caller holds mu,
// which flush releases while it writes.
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
		if co.spare = nil; cap(b) <= 4*bufferSize {
			co.spare = b
		}
		if err != nil {
			co.end(err)
		}
	}
	co.writing = false
}

// collect makes frames wait until release. So one write has all that the peer's frames cause.
func (co *conn) collect() {
	co.mu.Lock()
	defer co.mu.Unlock()
	if !co.writing {
		co.writing, co.collects = true, true
	}
}

func (co *conn) release() {
	co.mu.Lock()
	defer co.mu.Unlock()
	if co.collects {
		co.writing, co.collects = false, false
		co.flush()
	}
}

// ask asks the peer a question and waits for the answer: see Cluster.Call.
func (co *conn) ask(ctx context.Context, body []byte) ([]byte, error) {
	if most := min(co.limit, co.peer.MaxFrame); len(body) > most {
		return nil, fmt.Errorf("%w: %w: a question of %d bytes, the limit is %d", ErrNotSent, ErrTooLarge, len(body), most)
	}
	q := call{make(chan reply, 1), time.Now().Add(answerLimit)}
	co.calls.Lock()
	co.calls.last++
	number := co.calls.last
	co.calls.open[number] = q
	co.calls.Unlock()
	if err := co.put(frame{question, number, body}, co.most()); err != nil {
		co.take(number)
		return nil, fmt.Errorf("%w: %w", ErrNotSent, err)
	}
	var why error
	select {
	case r := <-q.answer:
		return r.body, r.err
	case <-ctx.Done():
		why = context.Cause(ctx)
	case <-co.ctx.Done():
		why = fmt.Errorf("the connection to node %s is lost: %w", co.peer.Node, context.Cause(co.ctx))
	}
	co.take(number)
	return nil, fmt.Errorf("%w: %w", ErrNoAnswer, why)
}

// take removes an open question.
func (co *conn) take(number uint64) (q call, ok bool) {
	co.calls.Lock()
	defer co.calls.Unlock()
	q, ok = co.calls.open[number]
	delete(co.calls.open, number)
	return q, ok
}

// answered passes an answer to the goroutine that waits for it.
func (co *conn) answered(f frame) {
	r := reply{body: f.body}
	switch f.kind {
	case refusal:
		r = reply{err: fmt.Errorf("%w: node %s refused: %s", ErrNotSent, co.peer.Node, f.body)}
	case failure:
		r = reply{err: fmt.Errorf("%w: %w: node %s: %s", ErrNoAnswer, ErrFailed, co.peer.Node, f.body)}
	}
	if q, ok := co.take(f.number); ok { // otherwise the caller has gone
		q.answer <- r
	}
}

// expire ends the questions whose time is up. Each having a timer would cost more.
func (co *conn) expire() {
	now := time.Now()
	co.calls.Lock()
	defer co.calls.Unlock()
	for number, q := range co.calls.open {
		if now.After(q.until) {
			delete(co.calls.open, number)
			q.answer <- reply{err: fmt.Errorf("%w: node %s is too slow", ErrNoAnswer, co.peer.Node)}
		}
	}
}

// serve handles the peer's frames until the connection ends. It returns the reason of the end when
// no question is being served any more.
func (co *conn) serve(c *Cluster) error {
	var running sync.WaitGroup
	running.Go(co.watch)
	for co.ctx.Err() == nil { // frames that are left in the buffer are dropped
		f, err := readFrame(co.in, co.limit)
		if err == nil {
			co.collect()
			err = co.handle(c, f, &running)
		}
		if err != nil {
			co.end(err)
		}
		if !co.hasFrame() {
			co.release()
		}
	}
	running.Wait()
	return context.Cause(co.ctx)
}

// hasFrame reports whether the next frame has arrived completely. The rest of a large one can take
// long, and what this host has to say must not wait for it.
func (co *conn) hasFrame() bool {
	if co.in.Buffered() < lengthSize {
		return false
	}
	length, _ := co.in.Peek(lengthSize)
	return int64(co.in.Buffered()-lengthSize) >= int64(binary.BigEndian.Uint32(length))
}

// handle handles a frame of the peer. It counts the questions that are being served in running.
func (co *conn) handle(c *Cluster, f frame, running *sync.WaitGroup) error {
	h := c.handler.Load()
	switch f.kind {
	case message:
		if h != nil {
			(*h).Receive(co.peer.ID, f.body)
		}
	case question:
		c.asked.Add(1)
		switch {
		case h == nil || c.draining.Load():
			co.reply(frame{refusal, f.number, []byte("this host is starting or stopping")})
		case co.serving.Add(1) > mostServing:
			co.serving.Add(-1)
			co.reply(frame{refusal, f.number, fmt.Appendf(nil, "%d questions of this peer are being served", mostServing)})
		default:
			running.Add(1)
			c.open.Add(1)
			(*h).Serve(co.ctx, co.peer.ID, f.body, func(body []byte, err error) {
				defer running.Done()
				defer c.open.Add(-1)
				co.serving.Add(-1)
				co.reply(co.answer(f.number, body, err))
			})
		}
	case answer, refusal, failure:
		co.answered(f)
	case ping:
	default:
		return fmt.Errorf("%w: kind %d after the greetings", errFrame, f.kind)
	}
	return nil
}

// answer returns the frame with the Handler's answer.
func (co *conn) answer(number uint64, body []byte, err error) frame {
	if err == nil && len(body) > min(co.limit, co.peer.MaxFrame) {
		err = fmt.Errorf("an answer of %d bytes: %w", len(body), ErrTooLarge)
	}
	if err != nil {
		text := err.Error()
		return frame{failure, number, []byte(text[:min(len(text), maxReason)])}
	}
	return frame{answer, number, body}
}

// reply writes an answer. It closes the connection if the peer does not read its answers.
func (co *conn) reply(f frame) {
	if err := co.put(f, co.most()); err != nil {
		co.end(err)
	}
}

// errSilent ends a connection on which no data arrives.
var errSilent = errors.New("the peer sends no data")

// watch sends pings, and ends the connection when no data arrives for too long.
func (co *conn) watch() {
	tick := time.NewTicker(silence / silentTicks)
	defer tick.Stop()
	for missed := 0; missed < silentTicks; missed++ {
		_ = co.put(frame{kind: ping}, co.most()) // if this fails, other data waits
		select {
		case <-co.ctx.Done():
			return
		case <-tick.C:
		}
		if co.out.heard.Swap(false) {
			missed = -1
		}
		co.expire()
	}
	co.end(errSilent)
}
