package server

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// WatchPeerExit shuts down a Unix connection when the process that opened it exits, even if a child
// process has inherited the socket. The caller must call stop, which is never nil.
func WatchPeerExit(socket syscall.RawConn) (stop func(), err error) {
	process, err := openPeerProcess(socket)
	if errors.Is(err, unix.ESRCH) {
		shutDownSocket(socket)
		return func() {}, nil
	}
	if err != nil {
		return func() {}, err
	}
	go func() {
		if awaitExit(process) {
			shutDownSocket(socket)
		}
	}()
	return func() { process.Close() }, nil
}

// openPeerProcess returns a pidfd. SO_PEERPIDFD (Linux 6.5) also works across PID namespaces, which
// pidfd_open (Linux 5.3) does not.
func openPeerProcess(socket syscall.RawConn) (*os.File, error) {
	var pidfd int
	var err error
	getPidfd := func(fd uintptr) {
		pidfd, err = unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_PEERPIDFD)
		if err == nil {
			return
		}
		peer, credErr := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
		if credErr == nil && peer.Pid != 0 {
			pidfd, err = unix.PidfdOpen(int(peer.Pid), 0)
		}
	}
	if err := socket.Control(getPidfd); err != nil {
		return nil, err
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
func shutDownSocket(socket syscall.RawConn) {
	_ = socket.Control(func(fd uintptr) { _ = unix.Shutdown(int(fd), unix.SHUT_RDWR) })
}
