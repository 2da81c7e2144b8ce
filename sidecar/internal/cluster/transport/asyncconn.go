package transport

import (
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"github.com/coatcheck/coatcheck/sidecar/internal/server"
)

// asyncConn is a connection whose Write never waits. If the kernel does not take all bytes at once,
// a goroutine writes the rest. It closes the connection when the peer accepts no data for too long.
//
// It makes the system calls itself, because they never block. Package net tells the scheduler
// before each call that the call may block, and that costs a fifth of the processor time.
type asyncConn struct {
	net.Conn
	raw syscall.RawConn // nil: package net does everything

	in       []byte // where Read wants bytes
	read     int    // how many it got
	readErr  error
	heard    atomic.Bool // bytes have arrived since the flag was cleared
	tryRead  func(fd uintptr) bool
	out      []byte // what Write has to write; guarded by mu
	tryWrite func(fd uintptr) bool

	mu      sync.Mutex
	rest    []byte // bytes that the kernel has not taken; guarded by mu
	writing bool   // the goroutine is running; guarded by mu
	err     error  // why the connection accepts no more data; guarded by mu
}

func newAsyncConn(nc net.Conn) *asyncConn {
	o := &asyncConn{Conn: nc}
	if s, ok := nc.(syscall.Conn); ok {
		o.raw, _ = s.SyscallConn() // without it, all is only slower
	}
	o.tryRead, o.tryWrite = o.readNow, o.writeNow // method values, made once
	return o
}

// Read is part of net.Conn. Only one goroutine may read.
func (o *asyncConn) Read(b []byte) (int, error) {
	defer o.heard.Store(true)
	if o.raw == nil || len(b) == 0 {
		return o.Conn.Read(b)
	}
	o.in = b
	err := o.raw.Read(o.tryRead)
	o.in = nil
	if err != nil {
		return 0, err
	}
	return o.read, o.readErr
}

// readNow reads available bytes. It returns false when there are none.
func (o *asyncConn) readNow(fd uintptr) bool {
	o.read, o.readErr = server.ReadNonblocking(fd, o.in)
	return !errors.Is(o.readErr, server.ErrWouldBlock)
}

// writeNow writes what the kernel takes. The goroutine writes the rest, and gets the error if there
// is one.
func (o *asyncConn) writeNow(fd uintptr) bool {
	n, _, errno := syscall.RawSyscall(syscall.SYS_WRITE, fd, uintptr(unsafe.Pointer(&o.out[0])), uintptr(len(o.out)))
	if errno == 0 {
		o.out = o.out[n:]
	}
	return true
}

// Write is part of net.Conn.
func (o *asyncConn) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.err != nil {
		return 0, o.err
	}
	o.out = b
	if o.raw != nil && !o.writing && len(b) > 0 {
		if err := o.raw.Write(o.tryWrite); err != nil {
			return 0, err
		}
	}
	if len(o.out) > 0 {
		o.rest = append(o.rest, o.out...)
		if !o.writing {
			o.writing = true
			go o.write()
		}
	}
	o.out = nil
	return len(b), nil
}

// write writes the rest.
func (o *asyncConn) write() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for len(o.rest) > 0 && o.err == nil {
		b := o.rest
		o.rest = nil
		o.mu.Unlock()
		var err error
		for len(b) > 0 && err == nil { // each part has a deadline, because all of b can take long
			part := b[:min(len(b), bufferSize)]
			_ = o.SetWriteDeadline(time.Now().Add(silence)) // it fails when the write does
			_, err = o.Conn.Write(part)
			b = b[len(part):]
		}
		o.mu.Lock()
		if o.err = err; err != nil {
			o.Close()
		}
	}
	_ = o.SetWriteDeadline(time.Time{}) // it would end the next Write, however late
	o.writing = false
}

// waiting returns the number of bytes that the kernel has not taken.
func (o *asyncConn) waiting() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.rest)
}
