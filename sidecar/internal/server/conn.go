package server

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

const (
	// firstBuffer is the first size of a connection's read buffer. Most messages fit in it.
	firstBuffer = 4 << 10
	// FlushSize is how many bytes of answers are collected. When there are more, they are sent
	// before the next message is answered. It is also the size of the largest buffer that is kept
	// between messages.
	FlushSize = 64 << 10
)

// ErrUnfinished is returned when unfinished messages and waiting requests use all the memory that
// the tenant may use for them.
var ErrUnfinished = errors.New("too many unfinished messages of this tenant's clients together (limits.input_buffer)")

// Protocol answers the messages of one client. Only the connection's goroutine calls it.
type Protocol interface {
	// Serve answers the messages at the beginning of in that have arrived whole. It appends the
	// answers to Conn.Out and returns how many bytes of in it has used. It must not keep references
	// to in. After an error the connection ends; io.EOF means that the client needs no reason.
	Serve(in []byte) (used int, err error)
	// ReadBy returns until when the client must send more; the zero time means no limit. arrived is
	// the size of the unfinished message, which has waited since Conn.Began.
	ReadBy(arrived int) time.Time
	// Explain appends to Conn.Out why the connection ends.
	Explain(err error)
	// Peer returns attributes that identify the client in log lines.
	Peer() []any
}

// Conn is a connection to a client. Only the connection's goroutine may use it, except where noted.
type Conn struct {
	*socket

	Tenant *tenant.Tenant     // nil: the client has not authenticated
	Out    []byte             // answers that are not sent yet
	Memory tenant.Reservation // for the answers in Out
	Slot   *tenant.Slot       // the connection has its turn during Protocol.Serve
	Began  time.Time          // when the client paused inside a message; zero: it did not

	s        *Server
	protocol Protocol
	tryRead  func(fd uintptr) bool // c.read, stored to save allocations
	readErr  error                 // result of the last read
	in       []byte                // bytes read; the first message starts at index 0
	pooled   *buffers              // to be returned when the client is idle; nil: there are none
	held     int                   // bytes that unfinished messages use outside of in
	charged  int                   // bytes that count against the tenant's quota
	readBy   time.Time             // the read deadline; zero: none
	ending   atomic.Bool           // the server closes; any goroutine may set it
	file     *os.File              // sent with the next answers; nil: none
	writing  sync.Mutex            // held while writing
}

// buffers are what a connection reads into and writes from. An idle connection has none.
type buffers struct{ in, out []byte }

// NewConn returns a connection that speaks protocol. Its client belongs to no tenant yet.
func (s *Server) NewConn(nc net.Conn, protocol Protocol) (*Conn, error) {
	sock, err := newSocket(nc, s.WriteTimeout)
	if err != nil {
		return nil, err
	}
	c := &Conn{socket: sock, s: s, protocol: protocol}
	c.tryRead = c.read
	return c, nil
}

// Join makes the client one of the tenant's: the tenant's quotas apply to it. It returns false if
// the tenant has no free connection. Do not call it during the connection's turn.
func (c *Conn) Join(t *tenant.Tenant) bool {
	if !t.Connections.Take(1) {
		return false
	}
	c.Leave()
	c.Tenant, c.Slot, c.Memory, c.unread = t, t.Slot(), t.Reservation(c.s.MemoryTimeout), &t.Unread
	return true
}

// Leave gives back what the connection uses of its tenant's quotas.
func (c *Conn) Leave() {
	if t := c.Tenant; t != nil {
		c.Memory.Release()
		t.Unfinished.Give(int64(c.charged))
		t.Connections.Give(1)
		c.Tenant, c.charged = nil, 0
	}
}

// Run serves the client until the connection ends. Then the caller closes it.
func (c *Conn) Run() {
	defer c.releaseBuffers()
	for {
		err := c.fill()
		if err == nil {
			err = c.answer()
		}
		if err != nil && !errors.Is(err, io.EOF) {
			c.explain(err)
		}
		if c.Flush() != nil || err != nil {
			return
		}
	}
}

// fill waits until data arrives, and reads it. It returns io.EOF if the connection has ended.
func (c *Conn) fill() error {
	err := c.raw.Read(c.tryRead)
	for errors.Is(err, os.ErrDeadlineExceeded) && c.ending.Load() && c.nc.SetReadDeadline(time.Time{}) == nil {
		err = c.raw.Read(c.tryRead)
	}
	switch {
	case err == nil:
		return c.readErr
	case errors.Is(err, os.ErrDeadlineExceeded):
		return err
	}
	return io.EOF
}

// read tries to read once. It returns false if no data has arrived and the caller must wait.
// A read that does not fill the buffer is not enough to wait: the end of the connection may have
// arrived with the last bytes, and it is not reported a second time.
//
// When the server closes, the connection ends between two messages. It first stops the client from
// sending, and then reads once more. So no message is lost unread, and the client sends its next
// one to the next daemon.
func (c *Conn) read(fd uintptr) bool {
	if c.readErr = c.grow(); c.readErr != nil {
		return true
	}
	var n int
	n, c.readErr = ReadNow(fd, c.in[len(c.in):cap(c.in)])
	if errors.Is(c.readErr, ErrNotYet) && len(c.in) == 0 && c.ending.Load() && unix.Shutdown(int(fd), unix.SHUT_RD) == nil {
		n, c.readErr = ReadNow(fd, c.in[:cap(c.in)])
	}
	if errors.Is(c.readErr, ErrNotYet) {
		c.readErr = c.pause()
		return c.readErr != nil
	}
	c.in = c.in[:len(c.in)+n]
	return true
}

// grow makes sure that the read buffer has free space. It takes a buffer from the pool if the
// connection has none. It doubles a full buffer at most.
func (c *Conn) grow() error {
	if c.pooled == nil {
		c.pooled = c.s.buffers.Get().(*buffers)
		c.in, c.Out = c.pooled.in, c.pooled.out
	}
	if len(c.in) < cap(c.in) {
		return nil
	}
	size := max(2*len(c.in), firstBuffer)
	if err := c.charge(size - FlushSize); err != nil {
		return err
	}
	c.in = append(make([]byte, 0, size), c.in...)
	return nil
}

// pause runs when there is nothing to read. An idle client gives its buffers back. A client that is
// in the middle of a message pays for the whole buffer, except for its first size.
func (c *Conn) pause() error {
	c.Slot.Idle()
	if len(c.in) == 0 {
		c.Began = time.Time{}
		c.releaseBuffers()
	} else if c.Began.IsZero() {
		c.Began = time.Now()
	}
	if err := c.charge(cap(c.in) - firstBuffer); err != nil {
		return err
	}
	if by := c.protocol.ReadBy(len(c.in)); by != c.readBy {
		c.readBy = by
		c.nc.SetReadDeadline(by)
		if c.ending.Load() { // end may have set its deadline just before
			c.nc.SetReadDeadline(time.Unix(1, 0))
		}
	}
	return nil
}

// Hold sets how many bytes the client's unfinished messages use outside of the read buffer. It
// returns ErrUnfinished if the tenant's quota does not allow it.
func (c *Conn) Hold(bytes int) error {
	c.held = bytes
	return c.charge(cap(c.in) - FlushSize)
}

// charge counts buffer bytes of the read buffer, and what Hold has set, against the tenant's quota
// for unfinished messages. A client without a tenant is not charged: its protocol must limit it.
func (c *Conn) charge(buffer int) error {
	more := max(0, buffer) + c.held - c.charged
	switch {
	case more == 0 || c.Tenant == nil:
		return nil
	case more < 0:
		c.Tenant.Unfinished.Give(int64(-more))
	case !c.Tenant.Unfinished.Take(int64(more)):
		return ErrUnfinished
	}
	c.charged += more
	return nil
}

func (c *Conn) releaseBuffers() {
	if c.pooled != nil && cap(c.in) <= FlushSize {
		c.pooled.in, c.pooled.out = c.in[:0], c.Out[:0]
		c.s.buffers.Put(c.pooled)
	}
	c.pooled, c.in, c.Out = nil, nil, nil
}

// answer lets the protocol answer the messages that have arrived whole, in the connection's turn.
// It keeps the bytes after them.
func (c *Conn) answer() error {
	c.Slot.Acquire()
	used, err := c.protocol.Serve(c.in)
	c.Slot.Release()
	switch {
	case used == 0:
		return err
	case used == len(c.in) && cap(c.in) > FlushSize:
		c.in = nil
	default:
		c.in = c.in[:copy(c.in, c.in[used:])]
	}
	c.Began = time.Time{} // the next bytes belong to another message
	return err
}

func (c *Conn) explain(err error) {
	if errors.Is(err, ErrUnfinished) {
		c.Refused(c.Tenant, tenant.Unfinished, "connection closed: too many unfinished messages", "limit", c.Tenant.Unfinished.Limit())
	}
	c.protocol.Explain(err)
}

// Refused counts a refusal for the tenant's metrics, and logs it. Any goroutine may call it.
func (c *Conn) Refused(t *tenant.Tenant, why tenant.Reason, message string, attrs ...any) {
	if t != nil {
		t.Refuse(why)
		c.Warn(message, append(attrs, "tenant", t.Name)...)
	}
}

// Warn logs something that the client has caused. The message must be a constant.
func (c *Conn) Warn(message string, attrs ...any) {
	c.s.Log.Warn(message, append(attrs, c.protocol.Peer()...)...)
}

// Flush sends the answers in Out. After an error the connection is closed.
func (c *Conn) Flush() error {
	out, err := c.Out, error(nil)
	if c.file != nil {
		out, err = c.sendFile()
	}
	if err == nil && len(out) > 0 {
		err = c.Send(out, c.Memory.Settle(len(out)))
	}
	c.Memory.Release()
	if cap(c.Out) > FlushSize {
		c.Out = nil
	}
	c.Out = c.Out[:0]
	return err
}

// FlushInTurn is Flush for the middle of Protocol.Serve. It ends the connection's turn while it
// waits for the client to read.
func (c *Conn) FlushInTurn() error {
	c.Slot.Release()
	defer c.Slot.Acquire()
	return c.Flush()
}

// Attach sends a file descriptor with the next answers, over a Unix socket. It closes the file.
func (c *Conn) Attach(f *os.File) {
	if c.file != nil {
		c.file.Close()
	}
	c.file = f
}

func (c *Conn) sendFile() ([]byte, error) {
	defer func() {
		c.file.Close()
		c.file = nil
	}()
	c.writing.Lock()
	defer c.writing.Unlock()
	n, _, err := c.nc.(*net.UnixConn).WriteMsgUnix(c.Out, unix.UnixRights(int(c.file.Fd())), nil)
	return c.Out[n:], c.unsent(err)
}

// Send writes whole answers, for which paid bytes of the tenant's memory are reserved. Any
// goroutine may call it. After an error the connection is closed.
func (c *Conn) Send(answers []byte, paid int64) error {
	if err := c.lockToWrite(int64(len(answers)) - paid); err != nil {
		return c.unsent(err)
	}
	defer c.writing.Unlock()
	return c.unsent(c.write(answers, paid))
}

// lockToWrite locks c.writing. Answers that wait for the lock use memory too, so it reserves due
// bytes for them while they wait.
func (c *Conn) lockToWrite(due int64) error {
	if c.writing.TryLock() {
		return nil
	}
	if due <= 0 || c.unread == nil {
		c.writing.Lock()
		return nil
	}
	if !c.unread.Take(due) {
		return errUnread
	}
	c.writing.Lock()
	c.unread.Give(due)
	return nil
}

// unsent closes the connection after a failed write. The client may have received a part of an
// answer, so nothing can follow. It returns io.EOF then.
func (c *Conn) unsent(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, os.ErrDeadlineExceeded):
		c.Refused(c.Tenant, tenant.Unread, "connection closed: the client does not read its answers", "waited", c.timeout.String())
	case errors.Is(err, errUnread):
		c.Refused(c.Tenant, tenant.Unread, "connection closed: too many answers wait for clients that do not read them",
			"limit", c.unread.Limit())
	}
	c.Close()
	return io.EOF
}

// Reject sends what is in Out, which says why the connection is refused, and closes it.
func (c *Conn) Reject() {
	if c.Flush() == nil {
		c.s.reject(c.nc)
	}
}

// Descriptor returns the file descriptor for calls of other kinds.
func (c *Conn) Descriptor() syscall.RawConn { return c.raw }

// Address returns the client's address. All clients of a Unix socket have the same.
func (c *Conn) Address() net.Addr { return c.nc.RemoteAddr() }

// Ending reports whether the server closes. Any goroutine may call it.
func (c *Conn) Ending() bool { return c.ending.Load() }

// end makes Run return after it has answered everything that the client has sent. See read.
func (c *Conn) end() {
	c.ending.Store(true)
	c.nc.SetReadDeadline(time.Unix(1, 0)) // wakes fill
}

// Close closes the connection at once. Any goroutine may call it.
func (c *Conn) Close() { c.nc.Close() }
