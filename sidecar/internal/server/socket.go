package server

import (
	"errors"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// errOutputBufferFull is returned when a write would block and the response does not fit in the
// tenant's output buffer quota.
var errOutputBufferFull = errors.New("output buffer limit reached")

// socket performs I/O with raw system calls, which saves at least 20% per request over package net:
// system calls and the Go scheduler dominate a single request, and waking another core can cost more
// than the request itself. The descriptor is non-blocking, so the Go scheduler need not be notified
// of each call, and the write deadline is armed only if a write blocks. Package net still provides
// polling, deadlines and Close.
//
// One reader and one writer may use a socket concurrently.
type socket struct {
	nc       net.Conn
	raw      syscall.RawConn
	timeout  time.Duration        // for a blocked write to complete
	isExempt func() bool          // see TolerateSlowReader; may be nil
	onStall  func() (stop func()) // starts a task that runs while a write is blocked; may be nil

	out         []byte // unsent part of the current write
	writeErr    error
	unreserved  int64                 // bytes to charge to outputQuota while stalled
	stalled     bool                  // the write has blocked and its deadline is armed
	stopTask    func()                // the result of onStall while stalled
	outputQuota *tenant.MemoryQuota   // nil if unlimited
	tryWrite    func(fd uintptr) bool // writeNonblocking, cached to avoid an allocation per write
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
	s.tryWrite = s.writeNonblocking
	return s, nil
}

// TolerateSlowReader extends the write timeout for as long as isExempt returns true. Unsent data
// still counts against the tenant's quota. Call it before the first write.
func (s *socket) TolerateSlowReader(isExempt func() bool) { s.isExempt = isExempt }

// PeerClosed reports whether the peer has closed or half-closed the connection; TCP cannot
// distinguish the two. It also returns true once draining has shut down the read side.
func (s *socket) PeerClosed() bool {
	closed := false
	err := s.raw.Control(func(fd uintptr) { closed = platform.IsPeerClosed(fd) })
	return closed || err != nil
}

// write writes all of b or times out. reserved is the amount of outputQuota that the caller holds
// for b and remains responsible for releasing.
func (s *socket) write(b []byte, reserved int64) error {
	s.out = b
	s.unreserved = max(0, int64(len(b))-reserved)
	s.writeErr = nil
	err := s.raw.Write(s.tryWrite)
	for errors.Is(err, os.ErrDeadlineExceeded) && s.isExempt != nil && s.isExempt() && !s.PeerClosed() {
		_ = s.nc.SetWriteDeadline(time.Now().Add(s.timeout)) // Write reports a closed connection
		err = s.raw.Write(s.tryWrite)
	}
	if err == nil {
		err = s.writeErr
	}
	if s.stalled {
		s.stalled = false
		if s.onStall != nil {
			s.stopTask()
		}
		_ = s.nc.SetWriteDeadline(time.Time{}) // fails only when the connection is closed
		if s.outputQuota != nil {
			s.outputQuota.Release(s.unreserved)
		}
	}
	s.out = nil
	return err
}

// writeNonblocking is the [syscall.RawConn] write callback. It returns false to wait for
// writability.
func (s *socket) writeNonblocking(fd uintptr) bool {
	for len(s.out) > 0 {
		n, errno := platform.Send(fd, s.out)
		switch {
		case errno == syscall.EINTR:
		case errno == syscall.EAGAIN:
			return !s.beginStall()
		case errno != 0:
			s.writeErr = errno
			return true
		default:
			s.out = s.out[n:]
		}
	}
	return true
}

// beginStall charges a blocked write to the quota and arms its deadline. It returns false if the
// quota is exhausted.
func (s *socket) beginStall() bool {
	if s.stalled {
		return true
	}
	if s.outputQuota != nil && s.unreserved > 0 && !s.outputQuota.TryAcquire(s.unreserved) {
		s.writeErr = errOutputBufferFull
		return false
	}
	s.stalled = true
	_ = s.nc.SetWriteDeadline(time.Now().Add(s.timeout))
	if s.onStall != nil {
		s.stopTask = s.onStall()
	}
	return true
}
