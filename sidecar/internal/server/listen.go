package server

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
)

// SocketPermissions holds the mode and ownership of a socket file.
type SocketPermissions struct {
	Mode  fs.FileMode
	Owner string // name or UID; defaults to the daemon's user
	Group string // name or GID; defaults to the daemon's group
}

// CheckSocketPath returns an error unless path is a socket or one can be created there. An existing
// socket needs no writable directory, because systemd may have created it.
func CheckSocketPath(path string) (exists bool, err error) {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return false, describeSocketError(path, unix.Access(filepath.Dir(path), unix.W_OK|unix.X_OK))
	case err != nil:
		return false, fmt.Errorf("stat socket %s: %w", path, err)
	case info.Mode().Type() != fs.ModeSocket:
		return false, fmt.Errorf("socket %s: the path exists and is not a socket; remove it or choose another path", path)
	}
	return true, nil
}

// checkUnused returns an error unless path is free or a stale socket.
func checkUnused(path string) error {
	if exists, err := CheckSocketPath(path); err != nil || !exists {
		return err
	}
	c, err := net.Dial("unix", path)
	if err == nil {
		c.Close()
		return fmt.Errorf("socket %s is in use: another daemon is listening on it", path)
	}
	if !errors.Is(err, syscall.ECONNREFUSED) {
		return fmt.Errorf("socket %s: cannot determine whether it is in use: %w", path, err)
	}
	return nil
}

// ListenUnix listens on a Unix socket, replacing a stale socket file. It fails if path is in use or
// is not a socket. Closing the listener does not remove the file.
func ListenUnix(path string, perms SocketPermissions) (net.Listener, error) {
	if err := checkUnused(path); err != nil {
		return nil, err
	}
	l, err := createSocket(path, path+platform.TemporarySocketSuffix, perms)
	return l, describeSocketError(path, err)
}

// ProbeUnix returns the error that ListenUnix would return once the process with the given PID has
// stopped listening. It does not disturb that process, but removes a stale socket file.
func ProbeUnix(path string, perms SocketPermissions, pid int) error {
	tempPath := path + platform.TemporarySocketSuffix
	trialPath := path
	if isServedBy(path, pid) {
		trialPath = tempPath // the trial socket must not replace the live one
	} else if err := checkUnused(path); err != nil {
		return err
	}
	l, err := createSocket(trialPath, tempPath, perms)
	if err != nil {
		return describeSocketError(path, err)
	}
	return errors.Join(os.Remove(trialPath), l.Close())
}

func isServedBy(path string, pid int) bool {
	c, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: path})
	if err != nil {
		return false
	}
	defer c.Close()
	raw, err := c.SyscallConn()
	if err != nil {
		return false
	}
	var peer platform.Peer
	var peerErr error
	err = raw.Control(func(fd uintptr) { peer, peerErr = platform.ReadPeer(fd) })
	return err == nil && peerErr == nil && peer.PID == pid
}

func describeSocketError(path string, err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("socket %s: parent directory does not exist; create it, or choose another path", path)
	case errors.Is(err, errChown):
		return fmt.Errorf("socket %s: %w", path, err)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("socket %s: permission denied; make the directory writable for this user or choose another path", path)
	case err != nil:
		return fmt.Errorf("listen on socket %s: %w", path, err)
	}
	return nil
}

// createSocket binds tempPath under a restrictive umask, so that no client can connect
// before the permissions are set. It then renames the socket to path.
func createSocket(path, tempPath string, perms SocketPermissions) (net.Listener, error) {
	if err := os.Remove(tempPath); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	oldUmask := syscall.Umask(0o177)
	l, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: tempPath})
	syscall.Umask(oldUmask)
	if err != nil {
		return nil, err
	}
	l.SetUnlinkOnClose(false) // tempPath may belong to another daemon by then
	err = applyPermissions(tempPath, perms)
	if err == nil {
		err = os.Rename(tempPath, path)
	}
	if err != nil {
		l.Close()
		os.Remove(tempPath)
		return nil, err
	}
	return &drainingListener{UnixListener: l}, nil
}

var errChown = errors.New("cannot change ownership")

func applyPermissions(tempPath string, perms SocketPermissions) error {
	if perms.Owner != "" {
		uid, err := lookupUID(perms.Owner)
		if err != nil {
			return err
		}
		if err := os.Lchown(tempPath, uid, -1); err != nil {
			return ownerError(perms.Owner, err)
		}
	}
	if perms.Group != "" {
		gid, err := lookupGID(perms.Group)
		if err != nil {
			return err
		}
		if err := os.Lchown(tempPath, -1, gid); err != nil {
			return groupError(perms.Group, err)
		}
	}
	err := platform.ChmodSocket(tempPath, perms.Mode)
	if perms.Owner != "" && errors.Is(err, fs.ErrPermission) { // CAP_CHOWN gave the socket away
		return ownerError(perms.Owner, err)
	}
	return err
}

func ownerError(owner string, cause error) error {
	return fmt.Errorf("%w: only root can set the owner to %s, but the daemon runs as UID %d: %w",
		errChown, owner, os.Geteuid(), errors.Unwrap(cause))
}

func groupError(group string, cause error) error {
	uid := os.Geteuid()
	fix := "start it with that supplementary group" // in a container, the user may have no name
	if u, err := user.LookupId(strconv.Itoa(uid)); err == nil {
		fix = fmt.Sprintf("run `usermod -aG %[1]s %[2]s` (on Alpine, `addgroup %[2]s %[1]s`) and restart it", group, u.Username)
	}
	return fmt.Errorf("%w to group %s: %w; the daemon (UID %d) must be a member of the group, so %s",
		errChown, group, errors.Unwrap(cause), uid, fix)
}

func lookupUID(name string) (int, error) {
	if uid, err := strconv.Atoi(name); err == nil {
		return uid, nil
	}
	u, err := user.Lookup(name)
	if err != nil {
		return 0, fmt.Errorf("look up owner: %w", err)
	}
	return strconv.Atoi(u.Uid)
}

func lookupGID(name string) (int, error) {
	if gid, err := strconv.Atoi(name); err == nil {
		return gid, nil
	}
	g, err := user.LookupGroup(name)
	if err != nil {
		return 0, fmt.Errorf("look up group: %w", err)
	}
	return strconv.Atoi(g.Gid)
}
