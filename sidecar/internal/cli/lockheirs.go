package cli

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// firstInheritedFD is above the descriptors that scripts use for themselves.
const firstInheritedFD = 100

// heirs are the processes that inherit a lock from lock run. The daemon keeps the lock for as long as any of
// them has the liveness file open.
type heirs struct {
	pipe *os.File // only they can write to it, so it hangs up when the last one has exited
}

// startWithHeirs calls start, whose child inherits liveness.
func startWithHeirs(liveness *os.File, start func() error) (*heirs, error) {
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("pass the lock to the command: %w", err)
	}
	defer writer.Close()
	for _, f := range []*os.File{liveness, writer} {
		fd, err := unix.FcntlInt(f.Fd(), unix.F_DUPFD, firstInheritedFD) // without close-on-exec
		if err != nil {
			return nil, errors.Join(fmt.Errorf("pass the lock to the command: %w", err), reader.Close())
		}
		defer unix.Close(fd)
	}
	if err := start(); err != nil {
		return nil, errors.Join(err, reader.Close())
	}
	return &heirs{reader}, nil
}

// areAlive reports whether any process still needs the lock. If that is unknown, the daemon decides.
func (h *heirs) areAlive() bool {
	if h == nil {
		return false
	}
	status := []unix.PollFd{{Fd: int32(h.pipe.Fd()), Events: unix.POLLIN}}
	_, err := unix.Poll(status, 0)
	return err != nil || status[0].Revents&unix.POLLHUP == 0
}
