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
var ErrTooManyUnreadFiles = errors.New("this user has left its share of the socket's file descriptors unread")

// unreadFiles tracks the descriptors that a server has passed and its clients may not have read.
//
// Linux counts them against the sender's RLIMIT_NOFILE, over all sockets, until the recipient reads
// them or closes its end. Closing the daemon's end does not release them.
//
// A user is passed another one only while it has fewer than remain free. One user can therefore
// take half of the limit, the next half of the rest, and so on.
type unreadFiles struct {
	mu         sync.Mutex
	conns      map[*Conn]int // the UID of each; a connection has at most one descriptor
	orphans    []orphan
	countByUID map[int]int // of conns and orphans
}

// orphan is a duplicate of a closed connection's socket, kept only to be probed.
type orphan struct{ fd, uid int }

// probesPerOrphan is how many orphans are probed for each new one. With two, the sockets of departed
// clients hardly outnumber those that are still needed, and closing takes constant time.
const probesPerOrphan = 2

// PassFile sends a short, complete response together with a duplicate of f, without blocking. uid
// is the client's user. On error nothing was sent, and the connection remains usable. It must be a
// Unix socket.
func (c *Conn) PassFile(uid int, f *os.File, response []byte) error {
	if !c.writeMu.TryLock() {
		return platform.ErrWouldBlock
	}
	defer c.writeMu.Unlock()
	u := &c.server.unread
	u.mu.Lock()
	defer u.mu.Unlock()
	if _, tracked := u.conns[c]; tracked {
		if c.mayHoldUnreadFiles() {
			return ErrTooManyUnreadFiles
		}
		u.removeConn(c)
	}
	if !u.hasRoom(uid, c.server.MaxUnreadFiles) {
		u.removeRead()
	}
	if !u.hasRoom(uid, c.server.MaxUnreadFiles) {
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
	u.conns[c] = uid
	u.countByUID[uid]++
	return nil
}

func (u *unreadFiles) hasRoom(uid, limit int) bool {
	free := limit - len(u.conns) - len(u.orphans)
	return u.countByUID[uid] < free
}

func (u *unreadFiles) removeConn(c *Conn) {
	u.decrementCount(u.conns[c])
	delete(u.conns, c)
}

func (u *unreadFiles) decrementCount(uid int) {
	u.countByUID[uid]--
	if u.countByUID[uid] == 0 {
		delete(u.countByUID, uid)
	}
}

// removeRead stops tracking the sockets whose output was read or discarded. It requires u.mu.
func (u *unreadFiles) removeRead() {
	for c := range u.conns {
		if !c.mayHoldUnreadFiles() {
			u.removeConn(c)
		}
	}
	u.probeOrphans(len(u.orphans))
}

// probeOrphans closes those of the next count orphans whose output was read or discarded, and moves
// the others to the end of the queue. It requires u.mu.
func (u *unreadFiles) probeOrphans(count int) {
	for range min(count, len(u.orphans)) {
		o := u.orphans[0]
		u.orphans = u.orphans[1:]
		if platform.MayHoldUnreadFiles(o.fd) {
			u.orphans = append(u.orphans, o)
		} else {
			unix.Close(o.fd)
			u.decrementCount(o.uid)
		}
	}
}

// closeConn closes a connection, but continues to count its descriptor if that may be unread.
func (u *unreadFiles) closeConn(c *Conn) {
	defer c.nc.Close()
	u.mu.Lock()
	defer u.mu.Unlock()
	uid, tracked := u.conns[c]
	if !tracked {
		return
	}
	u.removeConn(c)
	_ = c.raw.Control(func(fd uintptr) { // fails only on a closed connection
		if !platform.MayHoldUnreadFiles(int(fd)) {
			return
		}
		u.probeOrphans(probesPerOrphan)
		// Out of descriptors, the daemon can only lose track of this one.
		if duplicate, err := unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0); err == nil {
			_ = unix.Shutdown(duplicate, unix.SHUT_RDWR) // cannot fail on a Unix socket
			u.orphans = append(u.orphans, orphan{fd: duplicate, uid: uid})
			u.countByUID[uid]++
		}
	})
}

func (u *unreadFiles) closeOrphans() {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, o := range u.orphans {
		unix.Close(o.fd)
		u.decrementCount(o.uid)
	}
	u.orphans = nil
}

func (c *Conn) mayHoldUnreadFiles() (unread bool) {
	err := c.raw.Control(func(fd uintptr) { unread = platform.MayHoldUnreadFiles(int(fd)) })
	return err == nil && unread
}
