package transport

import (
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
)

// asyncConn is a net.Conn whose Write never blocks. Bytes that do not fit in the socket buffer are
// queued and flushed by a background goroutine, which closes the connection if the peer stops
// reading for peerTimeout.
//
// It uses raw system calls on the non-blocking socket. Package net notifies the scheduler around
// every call, which accounts for a fifth of the CPU time.
type asyncConn struct {
	net.Conn
	raw syscall.RawConn // if nil, all I/O goes through Conn

	// beforeRead, if set, runs when the layers above have consumed all that they can of the previous read.
	beforeRead func()

	readBuf  []byte // destination of the current Read
	readN    int    // bytes read into readBuf
	readErr  error
	received atomic.Bool // set by Read, cleared by the keepalive loop
	tryRead  func(fd uintptr) bool
	writeBuf []byte // unwritten part of the current Write; guarded by mu
	tryWrite func(fd uintptr) bool

	mu       sync.Mutex
	backlog  []byte // bytes queued for flushBacklog; guarded by mu
	flushing bool   // flushBacklog is running; guarded by mu
	err      error  // first write error; guarded by mu
}

func newAsyncConn(nc net.Conn) *asyncConn {
	c := &asyncConn{Conn: nc}
	if s, ok := nc.(syscall.Conn); ok {
		c.raw, _ = s.SyscallConn() // on error, fall back to the slower net.Conn methods
	}
	c.tryRead = c.readNonblocking
	c.tryWrite = c.writeNonblocking // bound once to avoid allocations
	return c
}

// Read implements net.Conn. It is not safe for concurrent use.
func (c *asyncConn) Read(b []byte) (int, error) {
	if c.beforeRead != nil {
		c.beforeRead()
	}
	defer c.received.Store(true)
	if c.raw == nil || len(b) == 0 {
		return c.Conn.Read(b)
	}
	c.readBuf = b
	err := c.raw.Read(c.tryRead)
	c.readBuf = nil
	if err != nil {
		return 0, err
	}
	return c.readN, c.readErr
}

// readNonblocking is the RawConn.Read callback. It returns false if the read would block.
func (c *asyncConn) readNonblocking(fd uintptr) bool {
	c.readN, c.readErr = platform.ReadNonblocking(fd, c.readBuf)
	return !errors.Is(c.readErr, platform.ErrWouldBlock)
}

// writeNonblocking is the RawConn.Write callback. It ignores errors because the unwritten bytes go
// to flushBacklog, which reports any error that persists.
func (c *asyncConn) writeNonblocking(fd uintptr) bool {
	n, errno := platform.Send(fd, c.writeBuf)
	if errno == 0 {
		c.writeBuf = c.writeBuf[n:]
	}
	return true
}

// Write implements net.Conn.
func (c *asyncConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil {
		return 0, c.err
	}
	c.writeBuf = b
	if c.raw != nil && !c.flushing && len(b) > 0 {
		if err := c.raw.Write(c.tryWrite); err != nil {
			return 0, err
		}
	}
	if len(c.writeBuf) > 0 {
		c.backlog = append(c.backlog, c.writeBuf...)
		if !c.flushing {
			c.flushing = true
			go c.flushBacklog()
		}
	}
	c.writeBuf = nil
	return len(b), nil
}

// flushBacklog writes queued bytes until the backlog is empty or a write fails.
func (c *asyncConn) flushBacklog() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(c.backlog) > 0 && c.err == nil {
		b := c.backlog
		c.backlog = nil
		c.mu.Unlock()
		var err error
		for len(b) > 0 && err == nil { // per-chunk deadlines tolerate slow but steady peers
			chunk := b[:min(len(b), bufferSize)]
			_ = c.SetWriteDeadline(time.Now().Add(peerTimeout)) // if this fails, so does Write
			_, err = c.Conn.Write(chunk)
			b = b[len(chunk):]
		}
		c.mu.Lock()
		c.err = err
		if err != nil {
			c.Close()
		}
	}
	_ = c.SetWriteDeadline(time.Time{}) // a stale deadline would fail the next Write
	c.flushing = false
}

// backlogSize returns the number of queued bytes, excluding those being flushed.
func (c *asyncConn) backlogSize() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.backlog)
}
