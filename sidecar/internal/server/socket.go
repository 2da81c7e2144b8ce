package server

import (
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// ErrNotYet is returned by ReadNow when no bytes have arrived.
var ErrNotYet error = syscall.EAGAIN

// errUnread is returned by write when the peer does not read the answer at once and the tenant's
// quota has no room for it.
var errUnread = errors.New("too many answers wait for clients that do not read them")

// socket reads and writes the file descriptor of a connection directly. This saves a fifth of the
// time of a request, or more, compared with package net (docs/performance.md,
// docs/decisions, 0005). Package net tells the scheduler before each call that the call may block.
// These calls never block, because the descriptor is non-blocking. And with package net a write
// deadline needs a timer for each answer, although hardly any answer has to wait. Package net still
// does the rest: deadlines, Close, and waiting until the descriptor is ready.
//
// One goroutine may read while another writes.
type socket struct {
	nc        net.Conn
	raw       syscall.RawConn
	timeout   time.Duration // for the peer to read all of a write
	tolerated func() bool   // see TolerateSlowReader; may be nil

	out      []byte // what is left of a write
	writeErr error
	due      int64                 // bytes taken from unread while the peer does not read
	stalled  bool                  // the peer does not read: its time is limited
	unread   *tenant.Memory        // nil: there is no limit
	tryWrite func(fd uintptr) bool // a method value, made once
}

func newSocket(nc net.Conn, writeTimeout time.Duration) (*socket, error) {
	sc, ok := nc.(syscall.Conn)
	if !ok {
		return nil, errors.New("the connection has no file descriptor")
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return nil, err
	}
	s := &socket{nc: nc, raw: raw, timeout: writeTimeout}
	s.tryWrite = s.writeNow
	return s, nil
}

// TolerateSlowReader extends the write timeout for as long as tolerated returns true. The unread
// data still counts against the tenant's quota. Call it before the first write.
func (s *socket) TolerateSlowReader(tolerated func() bool) { s.tolerated = tolerated }

// Gone reports whether the peer has closed the connection or its sending half. Over TCP the two
// look the same. After the server began to close, it is always true.
func (s *socket) Gone() bool {
	gone := false
	err := s.raw.Control(func(fd uintptr) {
		poll := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}
		n, err := unix.Poll(poll, 0)
		gone = err == nil && n > 0 && poll[0].Revents&(unix.POLLRDHUP|unix.POLLHUP|unix.POLLERR) != 0
	})
	return gone || err != nil
}

// ReadNow reads available bytes into b, which must not be empty. It returns ErrNotYet when there
// are none, and io.EOF at the end of the connection.
func ReadNow(fd uintptr, b []byte) (int, error) {
	for {
		n, _, errno := syscall.RawSyscall(syscall.SYS_READ, fd, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)))
		switch {
		case errno == syscall.EINTR:
		case errno == syscall.EAGAIN:
			return 0, ErrNotYet
		case errno != 0 || n == 0:
			return 0, io.EOF
		default:
			return int(n), nil
		}
	}
}

// write writes all of b. It fails if the peer does not read it in time. paid is how many bytes of b
// the caller has already taken from the quota. The caller gives those back itself.
func (s *socket) write(b []byte, paid int64) error {
	s.out, s.due, s.writeErr = b, max(0, int64(len(b))-paid), nil
	err := s.raw.Write(s.tryWrite)
	for errors.Is(err, os.ErrDeadlineExceeded) && s.tolerated != nil && s.tolerated() && !s.Gone() {
		_ = s.nc.SetWriteDeadline(time.Now().Add(s.timeout)) // Write reports a closed connection
		err = s.raw.Write(s.tryWrite)
	}
	if err == nil {
		err = s.writeErr
	}
	if s.stalled {
		s.stalled = false
		_ = s.nc.SetWriteDeadline(time.Time{}) // fails only when the connection is closed
		if s.unread != nil {
			s.unread.Give(s.due)
		}
	}
	s.out = nil
	return err
}

// writeNow writes as much as possible. It returns false when the peer must read before more can be
// written.
func (s *socket) writeNow(fd uintptr) bool {
	for len(s.out) > 0 {
		n, _, errno := syscall.RawSyscall6(syscall.SYS_SENDTO, fd, uintptr(unsafe.Pointer(&s.out[0])), uintptr(len(s.out)),
			syscall.MSG_NOSIGNAL, 0, 0)
		switch {
		case errno == syscall.EINTR:
		case errno == syscall.EAGAIN:
			return !s.stall()
		case errno != 0:
			s.writeErr = errno
			return true
		default:
			s.out = s.out[n:]
		}
	}
	return true
}

// stall starts the time limit for a peer that does not read. It returns false when the quota has no
// room for the rest of the answer.
func (s *socket) stall() bool {
	if s.stalled {
		return true
	}
	if s.unread != nil && s.due > 0 && !s.unread.Take(s.due) {
		s.writeErr = errUnread
		return false
	}
	s.stalled = true
	_ = s.nc.SetWriteDeadline(time.Now().Add(s.timeout))
	return true
}
