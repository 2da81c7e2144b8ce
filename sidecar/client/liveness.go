package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
)

// Liveness lets bound locks survive a daemon restart. It holds a read lock on one byte of the
// daemon's liveness file. The kernel drops that lock when this process exits, so a restarted daemon
// can tell whether the lock holder is still alive (docs/protocol.md).
//
// The zero value is ready to use. It is not safe for concurrent use.
type Liveness struct {
	file   *os.File // nil if the daemon does not track liveness
	offset int64    // of the locked byte; 0 if there is none
}

// Dial is like the package-level [Dial], and also registers this process for liveness tracking.
// Reconnect with the same receiver to retain bound locks.
func (l *Liveness) Dial(ctx context.Context, path, name, sapi string) (*Client, error) {
	socket, err := dialSocket(ctx, path)
	if err != nil {
		return nil, err
	}
	conn := &fileReceiver{UnixConn: socket}
	c := newClient(path, conn)
	hello, err := c.sendHello(ctx, name, sapi, NewParams("liveness", l.offset))
	if err != nil {
		c.Close()
		return nil, err
	}
	var offset int64
	if hello.LivenessID != nil {
		offset = *hello.LivenessID
	}
	if err := l.replaceLock(conn.file, offset); err != nil {
		c.Close()
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return c, nil
}

// File returns the description that holds the byte lock, or nil if the daemon does not track liveness.
func (l *Liveness) File() *os.File { return l.file }

// replaceLock acquires the new lock before it releases the previous one, so that the process never
// appears to be dead. An offset of 0 only releases the previous lock.
func (l *Liveness) replaceLock(file *os.File, offset int64) error {
	if offset != 0 {
		if file == nil {
			return errors.New("handshake did not include the liveness file descriptor")
		}
		if err := platform.LockByte(file.Fd(), offset); err != nil {
			return fmt.Errorf("lock liveness file: %w", err)
		}
	}
	if l.file != nil {
		l.file.Close()
	}
	l.file = file
	l.offset = offset
	return nil
}

// fileReceiver is a connection that retains a file descriptor passed with SCM_RIGHTS.
type fileReceiver struct {
	*net.UnixConn
	file *os.File
}

func (r *fileReceiver) Read(b []byte) (int, error) {
	control := make([]byte, unix.CmsgLen(4)) // exactly one descriptor
	n, controlLen, _, _, err := r.ReadMsgUnix(b, control)
	if err != nil {
		return 0, err
	}
	messages, err := unix.ParseSocketControlMessage(control[:controlLen])
	if err != nil {
		return 0, fmt.Errorf("parse control message: %w", err)
	}
	for _, message := range messages {
		if fds, err := unix.ParseUnixRights(&message); err == nil && len(fds) > 0 {
			r.file = os.NewFile(uintptr(fds[0]), "liveness")
		}
	}
	return n, nil
}
