package server

import (
	"io"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// backlogChunkSize is the unit in which a backlog allocates memory and acquires quota.
const backlogChunkSize = 16 << 10

// backlog is a queue of the input that arrived while a write was blocked. It is separate from the
// input buffer, which the requests in progress still reference.
type backlog struct {
	quota  *tenant.MemoryQuota // nil until the client has authenticated
	chunks [][]byte
	isFull bool // the quota stopped the reading during the last blocked write
}

// grow ensures that the last chunk has spare capacity, and reports whether the quota allows that.
// A backlog leaves as much of the quota as it takes, for shorter pipelines. It also leaves a
// quarter, so that no number of clients that never read can delay the write of a large session.
func (b *backlog) grow() bool {
	if last := len(b.chunks) - 1; last >= 0 && len(b.chunks[last]) < cap(b.chunks[last]) {
		return true
	}
	headroom := max(b.size(), b.quota.Limit()/4)
	if !b.quota.TryAcquireLeaving(backlogChunkSize, headroom) {
		return false
	}
	b.chunks = append(b.chunks, make([]byte, 0, backlogChunkSize))
	return true
}

// size returns the number of bytes that the backlog has acquired from the quota.
func (b *backlog) size() int64 { return int64(len(b.chunks)) * backlogChunkSize }

// fill appends the input from r until a read fails or the quota is exhausted. It need not report a
// failed connection, because the connection's next read or write fails too. It calls onChunk after
// each complete chunk.
func (b *backlog) fill(r io.Reader, onChunk func()) {
	b.isFull = false
	for b.grow() {
		last := len(b.chunks) - 1
		chunk := b.chunks[last]
		n, err := io.ReadFull(r, chunk[len(chunk):cap(chunk)])
		b.chunks[last] = chunk[:len(chunk)+n]
		if err != nil {
			return
		}
		onChunk()
	}
	b.isFull = true
}

// moveTo moves the oldest input to dst, and returns its length.
func (b *backlog) moveTo(dst []byte) int {
	moved := 0
	for len(b.chunks) > 0 && moved < len(dst) {
		n := copy(dst[moved:], b.chunks[0])
		moved += n
		b.chunks[0] = b.chunks[0][n:]
		if len(b.chunks[0]) == 0 {
			b.chunks[0] = nil
			b.chunks = b.chunks[1:]
			b.quota.Release(backlogChunkSize)
		}
	}
	if len(b.chunks) == 0 {
		b.chunks = nil
	}
	return moved
}

// ReadWhileBlocked makes the connection keep reading while a write is blocked. Otherwise, a client
// that sends a whole pipeline before it reads would deadlock. Only the connection's own goroutine
// may then write.
//
// Reading pauses at the tenant's input buffer quota. That is backpressure for a client that reads as
// it sends, such as redis-cli --pipe. Any other is disconnected after a tenth of the write timeout.
func (c *Conn) ReadWhileBlocked() { c.onStall = c.startBacklogReader }

// startBacklogReader hands the backlog to another goroutine until stop returns.
func (c *Conn) startBacklogReader() (stop func()) {
	if c.Tenant == nil {
		return func() {}
	}
	c.nc.SetReadDeadline(time.Time{})
	done := make(chan struct{})
	go func() {
		defer close(done)
		// A client that is still sending over a slow link has not stalled.
		c.backlog.fill(c.nc, func() { c.nc.SetWriteDeadline(time.Now().Add(c.timeout)) })
		if c.backlog.isFull && c.backlog.size() > 0 {
			// Disconnect before the client's own write times out. phpredis would then keep the connection,
			// and take the unread replies for those of its next commands.
			c.nc.SetWriteDeadline(time.Now().Add(c.timeout / 10))
		}
	}()
	return func() {
		c.interruptRead() // readInput resets the expired deadline
		<-done
	}
}

// receive fills the spare capacity of the input buffer from the backlog, or else from the socket.
func (c *Conn) receive(fd uintptr) (int, error) {
	spare := c.in[len(c.in):cap(c.in)]
	if n := c.backlog.moveTo(spare); n > 0 {
		return n, nil
	}
	return platform.ReadNonblocking(fd, spare)
}
