package server

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/user"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// TemporarySuffix is the suffix of a new Unix socket's path until the socket has its owner and
// mode.
const TemporarySuffix = ".new"

// File is the mode and the owner of a socket's file.
type File struct {
	Mode  fs.FileMode
	Owner string // name or number; empty: the daemon's user
	Group string // name or number; empty: the daemon's group
}

// checkPlace returns an error unless a socket can be created at path: the path must be free, or a
// socket that no daemon listens on any more.
func checkPlace(path string) error {
	info, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("look at socket %s: %w", path, err)
	}
	if info.Mode().Type() != fs.ModeSocket {
		return fmt.Errorf("socket %s: a file of that name is there and is not a socket; remove it or choose another path", path)
	}
	c, err := net.Dial("unix", path)
	if err == nil {
		c.Close()
		return fmt.Errorf("socket %s is in use: another daemon listens on it", path)
	}
	if !errors.Is(err, syscall.ECONNREFUSED) {
		return fmt.Errorf("socket %s: cannot find out whether it is in use: %w", path, err)
	}
	return nil
}

// ListenUnix opens a socket. It replaces a socket file that no daemon listens on any more. Closing
// the listener does not remove the file.
func ListenUnix(path string, file File) (net.Listener, error) {
	if err := checkPlace(path); err != nil {
		return nil, err
	}
	l, err := listen(path, file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("socket %s: its directory does not exist; make it, or choose another path", path)
	case errors.Is(err, errNotOurs):
		return nil, fmt.Errorf("socket %s: %w", path, err)
	case errors.Is(err, fs.ErrPermission):
		return nil, fmt.Errorf("socket %s: this user may not make it there; give the user the directory, or choose another path", path)
	case err != nil:
		return nil, fmt.Errorf("listen on socket %s: %w", path, err)
	}
	return l, nil
}

// listen creates the socket under a temporary name with a private umask, and renames it when its
// mode and owner are set. So no client can connect before that.
func listen(path string, file File) (net.Listener, error) {
	ready := path + TemporarySuffix
	if err := os.Remove(ready); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	old := syscall.Umask(0o177)
	l, err := net.Listen("unix", ready)
	syscall.Umask(old)
	if err != nil {
		return nil, err
	}
	l.(*net.UnixListener).SetUnlinkOnClose(false) // it would remove the temporary name
	if err := publish(ready, path, file); err != nil {
		l.Close()
		os.Remove(ready)
		return nil, err
	}
	return l, nil
}

var errNotOurs = errors.New("it cannot be given away")

// publish sets the owner and the mode of the new socket, and renames it from ready to path.
func publish(ready, path string, file File) error {
	if file.Owner != "" {
		uid, err := userID(file.Owner)
		if err != nil {
			return err
		}
		if err := os.Lchown(ready, uid, -1); err != nil {
			return fmt.Errorf("%w: only root can give it to user %s, and the daemon runs as user number %d: %v",
				errNotOurs, file.Owner, os.Geteuid(), errors.Unwrap(err))
		}
	}
	if file.Group != "" {
		gid, err := groupID(file.Group)
		if err != nil {
			return err
		}
		if err := os.Lchown(ready, -1, gid); err != nil {
			return fmt.Errorf("%w: to give it to group %s, the daemon's user, number %d, must be root or a member of the group: %v",
				errNotOurs, file.Group, os.Geteuid(), errors.Unwrap(err))
		}
	}
	if err := chmodSocket(ready, file.Mode); err != nil {
		return err
	}
	return os.Rename(ready, path)
}

var errNotSocket = errors.New("another process has replaced it")

// chmodSocket sets the mode of a socket. It does not follow a symbolic link at path.
func chmodSocket(path string, mode fs.FileMode) error {
	fd, err := unix.Open(path, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return &fs.PathError{Op: "open", Path: path, Err: err}
	}
	defer unix.Close(fd)
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return &fs.PathError{Op: "stat", Path: path, Err: err}
	}
	if st.Mode&unix.S_IFMT != unix.S_IFSOCK {
		return errNotSocket
	}
	// fchmod does not work on an O_PATH descriptor, but its path in /proc does.
	return os.Chmod(fmt.Sprintf("/proc/self/fd/%d", fd), mode)
}

func userID(name string) (int, error) {
	if uid, err := strconv.Atoi(name); err == nil {
		return uid, nil
	}
	u, err := user.Lookup(name)
	if err != nil {
		return 0, fmt.Errorf("find its owner: %w", err)
	}
	return strconv.Atoi(u.Uid)
}

func groupID(name string) (int, error) {
	if gid, err := strconv.Atoi(name); err == nil {
		return gid, nil
	}
	g, err := user.LookupGroup(name)
	if err != nil {
		return 0, fmt.Errorf("find its group: %w", err)
	}
	return strconv.Atoi(g.Gid)
}
