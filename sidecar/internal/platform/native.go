//go:build linux && !portable

package platform

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Native reports whether this build uses the features that only Linux has, including /proc and the
// near cache's shared memory.
const Native = true

// Receive reads from a non-blocking socket into b, which must not be empty. Like Send, it does not
// notify the Go scheduler.
func Receive(fd uintptr, b []byte) (int, syscall.Errno) {
	n, _, errno := syscall.RawSyscall(syscall.SYS_READ, fd, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)))
	return int(n), errno
}

// Send writes b, which must not be empty, to a non-blocking socket.
func Send(fd uintptr, b []byte) (int, syscall.Errno) {
	n, _, errno := syscall.RawSyscall6(syscall.SYS_SENDTO, fd, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)),
		syscall.MSG_NOSIGNAL, 0, 0)
	return int(n), errno
}

// IsPeerClosed reports whether a socket can receive no further input.
func IsPeerClosed(fd uintptr) bool {
	return pollNow(fd, unix.POLLRDHUP)&(unix.POLLRDHUP|unix.POLLHUP|unix.POLLERR) != 0
}

// MayHoldUnreadFiles reports whether descriptors that were passed over a Unix socket may still count
// against this process's limit.
func MayHoldUnreadFiles(fd int) bool {
	queued, err := unix.IoctlGetInt(fd, unix.SIOCOUTQ)
	return err == nil && queued > 0
}

// WatchPeerExit shuts down a Unix connection when the process that opened it exits, even if a child
// process has inherited the socket. The requests that have arrived, such as a final session write,
// can still be read. The caller must call stop, which is never nil.
func WatchPeerExit(socket syscall.RawConn) (stop func(), err error) {
	process, err := openPeerProcess(socket)
	if errors.Is(err, unix.ESRCH) {
		shutDownSocket(socket, unix.SHUT_RDWR)
		return func() {}, nil
	}
	if err != nil {
		return func() {}, err
	}
	go func() {
		if awaitExit(process) {
			shutDownSocket(socket, unix.SHUT_RDWR)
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
		if peer, peerErr := ReadPeer(fd); peerErr == nil && peer.PID != 0 {
			pidfd, err = unix.PidfdOpen(peer.PID, 0)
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
	hasExited := func(fd uintptr) bool { return pollNow(fd, unix.POLLIN) != 0 }
	raw, err := process.SyscallConn()
	return err == nil && raw.Read(hasExited) == nil
}

// StartDependent starts a command that receives SIGTERM if this process dies, even from SIGKILL. The
// command must have a SysProcAttr. The caller must call wait instead of cmd.Wait.
func StartDependent(cmd *exec.Cmd) (wait func() error, err error) {
	cmd.SysProcAttr.Pdeathsig = syscall.SIGTERM
	started, exited := make(chan error), make(chan error, 1)
	go func() {
		// The signal is sent when the parent thread exits, rather than the process.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		started <- err
		if err == nil {
			exited <- cmd.Wait()
		}
	}()
	if err := <-started; err != nil {
		return nil, err
	}
	return func() error { return <-exited }, nil
}

// IdentifyFile returns what a file has in common with none of its copies. An inode's number can be reused.
func IdentifyFile(f File) (string, error) {
	var st unix.Statx_t
	err := unix.Statx(int(f.Fd()), "", unix.AT_EMPTY_PATH, unix.STATX_INO|unix.STATX_BTIME, &st)
	return fmt.Sprintf("%d %d.%09d", st.Ino, st.Btime.Sec, st.Btime.Nsec), err
}

// Allocate extends a file to size bytes and assigns disk space to them.
func Allocate(f File, size int64) error {
	var err error = unix.EINTR
	for errors.Is(err, unix.EINTR) { // tmpfs gives up on any signal
		err = unix.Fallocate(int(f.Fd()), 0, 0, size)
	}
	return err
}

// SyncData makes a file's contents and size durable, but not necessarily its timestamps.
func SyncData(f *os.File) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	var syncErr error = unix.EINTR
	err = raw.Control(func(fd uintptr) {
		for errors.Is(syncErr, unix.EINTR) {
			syncErr = unix.Fdatasync(int(fd))
		}
	})
	if err == nil {
		err = syncErr
	}
	if err != nil {
		return &os.PathError{Op: "sync", Path: f.Name(), Err: err}
	}
	return nil
}

// EvictFromPageCache makes the next read of a synced file come from the disk, if possible.
func EvictFromPageCache(f File) { _ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) }

// PrepareBulkSync must follow the last write to each file that BulkSync is to make durable.
func PrepareBulkSync(*os.File) error { return nil }

// BulkSync makes the entries of directories and their prepared files durable. It syncs each file
// system once, which is much faster than syncing each file.
func BulkSync(dirs []string) error {
	synced := make(map[uint64]bool)
	return forEachDirectory(dirs, func(dir *os.File) error {
		var info unix.Stat_t
		if err := unix.Fstat(int(dir.Fd()), &info); err != nil || synced[info.Dev] {
			return err
		}
		synced[info.Dev] = true
		return unix.Syncfs(int(dir.Fd()))
	})
}

// SetCredentials sets the effective UID, the effective GID and the groups of the calling thread,
// whose real UID must be 0. Package syscall would interrupt every thread for each of them, which is
// too slow to do for every file of an export.
func SetCredentials(uid, gid int, groups []int) error {
	if err := setEffectiveID(unix.SYS_SETRESUID, 0); err != nil {
		return err
	}
	err := errors.Join(unix.Setgroups(groups), setEffectiveID(unix.SYS_SETRESGID, gid), setEffectiveID(unix.SYS_SETRESUID, uid))
	if err == nil && (unix.Geteuid() != uid || unix.Getegid() != gid) {
		return unix.EOVERFLOW // on 32-bit systems, these calls truncate IDs to 16 bits
	}
	return err
}

func setEffectiveID(trap uintptr, id int) error {
	const unchanged = ^uintptr(0)
	if _, _, errno := unix.RawSyscall(trap, unchanged, uintptr(id), unchanged); errno != 0 {
		return errno
	}
	return nil
}

// AdviseHugePages requests transparent huge pages for a region, if the kernel has them.
func AdviseHugePages(region []byte) { _ = unix.Madvise(region, unix.MADV_HUGEPAGE) }

// DisableHugePages stops the use of transparent huge pages, unless a seccomp filter prevents that.
func DisableHugePages() { _ = unix.Prctl(unix.PR_SET_THP_DISABLE, 1, 0, 0, 0) }

// SetTimerSlack lets the kernel end the sleeps of all threads up to slack late. It is only a hint, which
// has no effect in a build with cgo, or if a seccomp filter prevents it.
func SetTimerSlack(slack time.Duration) {
	_, _, _ = syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(slack.Nanoseconds()), 0)
}
