package phpserver

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// watchPeerExit ends the connection when the process that opened it exits. The kernel alone keeps
// the connection, and with it the bound locks, alive for as long as a child process has inherited
// the socket. The watch costs a file descriptor, so it starts with the first bound lock.
func (c *conn) watchPeerExit() {
	if c.stopPeerWatch != nil {
		return
	}
	c.stopPeerWatch = func() {}
	process, err := c.openPeerProcess()
	switch {
	case errors.Is(err, unix.ESRCH):
		c.shutDownSocket()
	case err != nil:
		c.Warn("cannot watch the client process: its child processes can keep its locks alive", "error", err)
	default:
		c.stopPeerWatch = func() { process.Close() }
		go func() {
			if awaitExit(process) {
				c.shutDownSocket()
			}
		}()
	}
}

// openPeerProcess returns a pidfd. SO_PEERPIDFD (Linux 6.5) also works across PID namespaces, which
// pidfd_open (Linux 5.3) does not.
func (c *conn) openPeerProcess() (*os.File, error) {
	var pidfd int
	var err error
	getPidfd := func(fd uintptr) { pidfd, err = unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_PEERPIDFD) }
	if err := c.Descriptor().Control(getPidfd); err != nil {
		return nil, err
	}
	if err != nil && c.peer.pid != 0 {
		pidfd, err = unix.PidfdOpen(c.peer.pid, 0)
	}
	if err != nil {
		return nil, fmt.Errorf("open pidfd: %w", err)
	}
	if err := unix.SetNonblock(pidfd, true); err != nil { // so that Go's poller handles it
		unix.Close(pidfd)
		return nil, fmt.Errorf("configure pidfd: %w", err)
	}
	return os.NewFile(uintptr(pidfd), "pidfd"), nil
}

// awaitExit returns true when the process exits, and false when the pidfd is closed.
func awaitExit(process *os.File) bool {
	hasExited := func(fd uintptr) bool {
		for {
			n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
			if !errors.Is(err, unix.EINTR) {
				return n > 0
			}
		}
	}
	raw, err := process.SyscallConn()
	return err == nil && raw.Read(hasExited) == nil
}

// shutDownSocket has the same effect as the client closing its socket: the requests that have
// arrived, such as a final session write, are still read. It fails only on a closed connection.
func (c *conn) shutDownSocket() {
	_ = c.Descriptor().Control(func(fd uintptr) { _ = unix.Shutdown(int(fd), unix.SHUT_RDWR) })
}
