package platform

import (
	"io"
	"syscall"
)

// TemporarySocketSuffix is appended to a Unix socket's path until its permissions are set.
const TemporarySocketSuffix = ".new"

// ErrWouldBlock is returned by a non-blocking read when no data is available.
var ErrWouldBlock error = syscall.EAGAIN

// ReadNonblocking reads available data into b, which must not be empty. It returns ErrWouldBlock if
// there is none, and io.EOF if the connection is closed or has failed.
func ReadNonblocking(fd uintptr, b []byte) (int, error) {
	for {
		n, errno := Receive(fd, b)
		switch {
		case errno == syscall.EINTR:
		case errno == syscall.EAGAIN:
			return 0, ErrWouldBlock
		case errno != 0 || n == 0:
			return 0, io.EOF
		default:
			return n, nil
		}
	}
}
