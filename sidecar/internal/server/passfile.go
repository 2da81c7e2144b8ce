package server

import (
	"errors"
	"fmt"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
)

// ErrTooManyUnreadFiles is returned by PassFile if clients do not read the descriptors sent to them.
var ErrTooManyUnreadFiles = errors.New("clients of this socket have left too many file descriptors unread")

// unreadFiles tracks the descriptors that a server has passed and its clients may not have read.
//
// Linux counts them against the sender's RLIMIT_NOFILE, over all sockets, until the recipient reads
// them or closes its end. Closing the daemon's end does not release them.
type unreadFiles struct {
	mu      sync.Mutex
	conns   map[*Conn]struct{} // each has at most one
	orphans []int              // duplicates of closed connections' sockets, kept only to be probed
}

// PassFile sends a short, complete response together with a duplicate of f, without blocking. On
// error nothing was sent, and the connection remains usable. It must be a Unix socket.
func (c *Conn) PassFile(f *os.File, response []byte) error {
	if !c.writeMu.TryLock() {
		return platform.ErrWouldBlock
	}
	defer c.writeMu.Unlock()
	u := &c.server.unread
	u.mu.Lock()
	defer u.mu.Unlock()
	if _, tracked := u.conns[c]; tracked && c.mayHoldUnreadFiles() {
		return ErrTooManyUnreadFiles
	}
	if u.count() >= c.server.MaxUnreadFiles {
		u.removeRead()
	}
	if u.count() >= c.server.MaxUnreadFiles {
		return ErrTooManyUnreadFiles
	}
	var sendErr error
	err := c.raw.Control(func(fd uintptr) {
		// A message that fits in one socket buffer is sent atomically.
		sendErr = unix.Sendmsg(int(fd), response, unix.UnixRights(int(f.Fd())), nil, unix.MSG_NOSIGNAL)
	})
	if err = errors.Join(err, sendErr); err != nil {
		return fmt.Errorf("pass file descriptor: %w", err)
	}
	u.conns[c] = struct{}{}
	return nil
}

func (u *unreadFiles) count() int { return len(u.conns) + len(u.orphans) }

// removeRead stops tracking the sockets whose output was read or discarded. It requires u.mu.
func (u *unreadFiles) removeRead() {
	for c := range u.conns {
		if !c.mayHoldUnreadFiles() {
			delete(u.conns, c)
		}
	}
	remaining := u.orphans[:0]
	for _, fd := range u.orphans {
		if platform.MayHoldUnreadFiles(fd) {
			remaining = append(remaining, fd)
		} else {
			unix.Close(fd)
		}
	}
	u.orphans = remaining
}

// closeConn closes a connection, but continues to count its descriptor if that may be unread.
func (u *unreadFiles) closeConn(c *Conn) {
	defer c.nc.Close()
	u.mu.Lock()
	defer u.mu.Unlock()
	if _, tracked := u.conns[c]; !tracked {
		return
	}
	delete(u.conns, c)
	_ = c.raw.Control(func(fd uintptr) { // fails only on a closed connection
		if !platform.MayHoldUnreadFiles(int(fd)) {
			return
		}
		// Out of descriptors, the daemon can only lose track of this one.
		if orphan, err := unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0); err == nil {
			_ = unix.Shutdown(orphan, unix.SHUT_RDWR) // cannot fail on a Unix socket
			u.orphans = append(u.orphans, orphan)
		}
	})
}

func (u *unreadFiles) closeOrphans() {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, fd := range u.orphans {
		unix.Close(fd)
	}
	u.orphans = nil
}

func (c *Conn) mayHoldUnreadFiles() (unread bool) {
	err := c.raw.Control(func(fd uintptr) { unread = platform.MayHoldUnreadFiles(int(fd)) })
	return err == nil && unread
}
