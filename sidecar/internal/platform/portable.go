//go:build !linux || portable

package platform

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// native.go documents the contracts. The comments here explain how POSIX meets them.

// Native is false because this build uses neither /proc nor shared memory.
const Native = false

// Receive goes through the C library where there is one, because macOS has no stable system calls.
func Receive(fd uintptr, b []byte) (int, syscall.Errno) {
	n, err := unix.Read(int(fd), b)
	errno, _ := errors.AsType[syscall.Errno](err)
	return n, errno
}

// Send relies on the Go runtime to ignore SIGPIPE.
func Send(fd uintptr, b []byte) (int, syscall.Errno) {
	n, err := unix.Write(int(fd), b)
	errno, _ := errors.AsType[syscall.Errno](err)
	return n, errno
}

// IsPeerClosed also peeks for the end of input, because POSIX does not require POLLHUP after a
// half-close. macOS does report it, even if input remains.
func IsPeerClosed(fd uintptr) bool {
	if pollNow(fd, unix.POLLIN)&(unix.POLLHUP|unix.POLLERR) != 0 {
		return true
	}
	n, err := peek(fd)
	return n == 0 && err == nil
}

func peek(fd uintptr) (int, error) {
	n, _, err := unix.Recvfrom(int(fd), make([]byte, 1), unix.MSG_PEEK)
	return n, err
}

// MayHoldUnreadFiles is always false, because only Linux charges such descriptors to their sender.
func MayHoldUnreadFiles(int) bool { return false }

// peerPollInterval delays only the release of locks whose socket outlives its process.
const peerPollInterval = 100 * time.Millisecond

// WatchPeerExit polls the peer's PID, which exists until its parent has reaped it.
func WatchPeerExit(socket syscall.RawConn) (stop func(), err error) {
	var peer Peer
	var closed bool
	inspect := func(fd uintptr) {
		peer, err = ReadPeer(fd)
		closed = IsPeerClosed(fd)
	}
	if err := socket.Control(inspect); err != nil {
		return func() {}, err
	}
	switch {
	case err != nil:
		return func() {}, fmt.Errorf("identify the peer: %w", err)
	case peer.PID == 0 && closed:
		return func() {}, nil
	case peer.PID == 0:
		return func() {}, errors.New("the peer's PID is not visible")
	}
	ctx, stop := context.WithCancel(context.Background())
	go shutDownAfterExit(ctx, socket, peer.PID)
	return stop, nil
}

// shutDownAfterExit waits until the input has been read before it shuts down that direction, because
// macOS would discard the rest.
func shutDownAfterExit(ctx context.Context, socket syscall.RawConn, pid int) {
	hasExited := func() bool { return errors.Is(unix.Kill(pid, 0), unix.ESRCH) }
	isDrained := func() bool {
		var unread int
		err := socket.Control(func(fd uintptr) { unread, _ = peek(fd) })
		return err != nil || unread <= 0
	}
	if !pollUntil(ctx, hasExited) {
		return
	}
	shutDownSocket(socket, unix.SHUT_WR)
	if pollUntil(ctx, isDrained) {
		shutDownSocket(socket, unix.SHUT_RD)
	}
}

// pollUntil returns false if ctx is canceled before the condition holds.
func pollUntil(ctx context.Context, condition func() bool) bool {
	ticker := time.NewTicker(peerPollInterval)
	defer ticker.Stop()
	for !condition() {
		select {
		case <-ctx.Done():
			return false
		case <-ticker.C:
		}
	}
	return true
}

// watchdogScript reads a PID, and signals it if the input ends without a second line.
const watchdogScript = `read -r pid && { read -r dismissed || kill -s TERM "$pid"; }`

// StartDependent starts a shell that reads from a pipe, which the kernel closes if this process dies.
// The shell has its own process group, so that it survives a signal to ours.
func StartDependent(cmd *exec.Cmd) (wait func() error, err error) {
	watchdog := exec.Command("/bin/sh", "-c", watchdogScript)
	watchdog.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	pipe, err := watchdog.StdinPipe()
	if err == nil {
		err = watchdog.Start()
	}
	if err != nil {
		return nil, fmt.Errorf("start watchdog: %w", err)
	}
	stopWatchdog := func() {
		pipe.Close()
		_ = watchdog.Wait() // its exit status means nothing
	}
	if err := cmd.Start(); err != nil {
		stopWatchdog()
		return nil, err
	}
	if _, err := fmt.Fprintln(pipe, cmd.Process.Pid); err != nil {
		stopWatchdog()
		return nil, errors.Join(fmt.Errorf("inform watchdog: %w", err), cmd.Process.Kill(), cmd.Wait())
	}
	return func() error {
		defer stopWatchdog()
		err := cmd.Wait()
		_, _ = fmt.Fprintln(pipe) // fails only if the watchdog is gone
		return err
	}, nil
}

// SyncData syncs the whole file, including its timestamps.
func SyncData(f *os.File) error { return f.Sync() }

// IdentifyFile returns the inode's number, which a copy gets only if the original was deleted first.
func IdentifyFile(f File) (string, error) {
	var st syscall.Stat_t
	err := syscall.Fstat(int(f.Fd()), &st)
	return fmt.Sprint(st.Ino), err
}

// Allocate appends zeros. If they do not fit, it restores the previous size.
func Allocate(f File, size int64) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	zeros := make([]byte, 256<<10)
	for offset := info.Size(); offset < size; offset += int64(len(zeros)) {
		if _, err := f.WriteAt(zeros[:min(int64(len(zeros)), size-offset)], offset); err != nil {
			return errors.Join(err, f.Truncate(info.Size()))
		}
	}
	return nil
}

// EvictFromPageCache does nothing, because macOS has no posix_fadvise.
func EvictFromPageCache(File) {}

// PrepareBulkSync syncs the file, because a whole file system cannot be synced reliably.
func PrepareBulkSync(f *os.File) error { return f.Sync() }

// BulkSync syncs each directory.
func BulkSync(dirs []string) error { return forEachDirectory(dirs, (*os.File).Sync) }

// SetCredentials sets the effective UID, the effective GID and the groups of the whole process, whose
// real UID must be 0.
func SetCredentials(uid, gid int, groups []int) error {
	if err := syscall.Seteuid(0); err != nil {
		return err
	}
	return errors.Join(syscall.Setgroups(groups), syscall.Setegid(gid), syscall.Seteuid(uid))
}

// AdviseHugePages does nothing.
func AdviseHugePages([]byte) {}

// DisableHugePages does nothing.
func DisableHugePages() {}

// SetTimerSlack does nothing.
func SetTimerSlack(time.Duration) {}
