package server

import (
	"errors"
	"net"
	"os"
	"sync"
	"syscall"
)

// drainingListener continues to return the connections that were in its backlog when it was closed.
// The kernel would reset them, and their clients could not tell whether a request was executed.
//
// An inherited socket must not be drained, because the next daemon takes over its backlog.
type drainingListener struct {
	*net.UnixListener

	mu      sync.Mutex
	pending []net.Conn // guarded by mu
}

// Accept implements net.Listener.
func (l *drainingListener) Accept() (net.Conn, error) {
	nc, err := l.UnixListener.Accept()
	if err == nil {
		return nc, nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.pending) == 0 {
		return nil, err
	}
	nc = l.pending[0]
	l.pending = l.pending[1:]
	return nc, nil
}

// Close implements net.Listener.
func (l *drainingListener) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	raw, err := l.SyscallConn()
	if err == nil {
		err = raw.Control(l.drainBacklog)
	}
	return errors.Join(err, l.UnixListener.Close())
}

// drainBacklog refuses new connections, and accepts the queued ones. It stops at the first error,
// which is EAGAIN unless the system is out of descriptors or, like macOS, cannot shut down a listener.
func (l *drainingListener) drainBacklog(listener uintptr) {
	if syscall.Shutdown(int(listener), syscall.SHUT_RD) != nil {
		return
	}
	for {
		fd, _, err := syscall.Accept(int(listener))
		if err != nil {
			return
		}
		file := os.NewFile(uintptr(fd), "connection")
		nc, err := net.FileConn(file)
		file.Close()
		if err != nil {
			return
		}
		l.pending = append(l.pending, nc)
	}
}
