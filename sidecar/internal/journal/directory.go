package journal

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
)

// directory is an open data directory. Files are opened relative to it and symbolic links are
// rejected, so the journal cannot be tricked into reading or overwriting another file.
type directory struct{ fsutil.Dir }

func openDirectory(path string) (directory, error) { return openDirectoryOn(fsutil.OS{}, path) }

func openDirectoryOn(fsys fsutil.FS, path string) (directory, error) {
	root, err := fsys.OpenDir(path)
	if err != nil {
		return directory{}, withHint(path, err)
	}
	return directory{root}, nil
}

// MakeDir creates the data directory if necessary. It returns an error if the directory is not
// writable or if another user could replace its files.
func MakeDir(path string) error {
	if err := fsutil.MkdirAll(path, 0o700); err != nil {
		return withHint(path, err)
	}
	return CheckDir(path)
}

// CheckDir is like MakeDir for a directory that must exist.
func CheckDir(path string) error {
	d, err := openDirectory(path)
	if err != nil {
		return err
	}
	defer d.Close()
	if err := unix.Access(path, unix.W_OK|unix.X_OK); err != nil {
		return withHint(path, &fs.PathError{Op: "write to", Path: path, Err: err})
	}
	if err := d.revokeVolumeGroup(); err != nil {
		return err
	}
	return d.checkOwners()
}

// revokeVolumeGroup makes the daemon's subdirectory of a Kubernetes volume private again. With
// fsGroup, every mount makes all directories of the volume setgid and group-writable. It must run
// before checkOwners, which then finds any file that the group has added.
func (d directory) revokeVolumeGroup() error {
	info, err := d.Stat(".")
	if err != nil {
		return err
	}
	if fsutil.OwnerOf(info) != os.Geteuid() || !isGroupShared(info) || info.Mode()&worldWritable != 0 {
		return nil
	}
	volume, err := os.Stat(d.Name() + "/..") // not filepath.Dir, which ignores symbolic links
	if err != nil {
		return err
	}
	if fsutil.OwnerOf(volume) != 0 || !isGroupShared(volume) || groupOf(volume) != groupOf(info) {
		return nil
	}
	if err := d.Chmod(".", 0o700); err != nil {
		return fmt.Errorf("make %s private: %w", d.Name(), err)
	}
	return nil
}

const groupWritable, worldWritable = 0o020, 0o002

func isGroupShared(info fs.FileInfo) bool {
	return info.Mode()&fs.ModeSetgid != 0 && info.Mode()&groupWritable != 0
}

func groupOf(info fs.FileInfo) int { return int(info.Sys().(*syscall.Stat_t).Gid) }

// checkOwners verifies that only root and the daemon's user own or can replace the files. A
// root-owned directory may be group-writable, which is how root grants the daemon access. A sticky
// directory may be world-writable, because users can replace only their own files there.
func (d directory) checkOwners() error {
	info, err := d.Stat(".")
	if err != nil {
		return err
	}
	euid, owner, mode := os.Geteuid(), fsutil.OwnerOf(info), info.Mode()
	switch {
	case owner != 0 && owner != euid:
		return fmt.Errorf("%s belongs to user %d, who can replace its files, and the daemon runs as user %d: "+
			"chown it to the daemon's user, or run the daemon as its owner", d.Name(), owner, euid)
	case mode&fs.ModeSticky != 0:
	case mode&worldWritable != 0, mode&groupWritable != 0 && owner == euid:
		return fmt.Errorf("other users can replace the files of %s (mode %04o): chmod go-w it, "+
			"or use a subdirectory", d.Name(), mode.Perm())
	}
	entries, err := fs.ReadDir(d.FS(), ".")
	for _, e := range entries {
		info, err := e.Info()
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		if owner := fsutil.OwnerOf(info); owner != 0 && owner != euid {
			return fmt.Errorf("%s belongs to user %d, and the daemon runs as user %d: remove it, "+
				"or chown it to the daemon's user", d.path(e.Name()), owner, euid)
		}
	}
	return err
}

func (d directory) path(name string) string { return filepath.Join(d.Name(), name) }

// open opens a regular file, creating it if flag includes os.O_CREATE.
func (d directory) open(name string, flag int) (fsutil.File, error) {
	info, err := d.Lstat(name)
	created := errors.Is(err, fs.ErrNotExist) && flag&os.O_CREATE != 0
	switch {
	case created:
		flag |= os.O_EXCL
	case err != nil:
		return nil, withHint(d.path(name), err)
	default:
		if err := d.checkRegular(name, info.Mode()); err != nil {
			return nil, err
		}
	}
	f, err := d.OpenFile(name, flag, 0o600)
	if err != nil {
		return nil, withHint(d.path(name), err)
	}
	if created {
		if err := d.inheritOwner(f); err != nil {
			f.Close()
			return nil, err
		}
	}
	return f, nil
}

func (d directory) checkRegular(name string, mode fs.FileMode) error {
	if mode.IsRegular() {
		return nil
	}
	return fmt.Errorf("%s is not a regular file (%s): replace it with the actual file, "+
		"or use that file's directory as the data directory", d.path(name), mode.Type())
}

// inheritOwner gives a file that root created to the directory's owner, so that the daemon can use
// it. It is a no-op for other users.
func (d directory) inheritOwner(f fsutil.File) error {
	if os.Geteuid() != 0 {
		return nil
	}
	info, err := d.Stat(".")
	if err != nil {
		return err
	}
	st := info.Sys().(*syscall.Stat_t)
	if st.Uid == 0 { // in a container, root may not even be allowed to change the group
		return nil
	}
	return f.Chown(int(st.Uid), int(st.Gid))
}

// recreate creates an empty file, removing any leftover with the same name.
func (d directory) recreate(name string) (fsutil.File, error) {
	if err := d.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return d.open(name, os.O_WRONLY|os.O_CREATE)
}

// sizeOf returns 0 if it is unknown.
func (d directory) sizeOf(name string) int64 {
	info, err := d.Lstat(name)
	if err != nil {
		return 0
	}
	return info.Size()
}

// readAt returns up to size bytes of a file.
func (d directory) readAt(name string, offset, size int64) ([]byte, error) {
	f, err := d.open(name, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.NewSectionReader(f, offset, size))
}

func (d directory) truncate(name string, size int64) error {
	f, err := d.open(name, os.O_WRONLY)
	if err != nil {
		return err
	}
	return errors.Join(f.Truncate(size), f.Close())
}

// createSubdirectory creates and opens a directory that has the same owner as d.
func (d directory) createSubdirectory(name string) (directory, error) {
	if err := d.Mkdir(name, 0o700); err != nil {
		return directory{}, withHint(d.path(name), err)
	}
	root, err := d.OpenDir(name)
	if err != nil {
		return directory{}, err
	}
	f, err := root.OpenFile(".", os.O_RDONLY, 0)
	if err == nil {
		err = errors.Join(d.inheritOwner(f), f.Close())
	}
	if err != nil {
		return directory{}, errors.Join(err, root.Close())
	}
	return directory{root}, nil
}

func (d directory) sync() error { return d.Sync() }

// withHint adds advice for the operator to a file system error.
func withHint(path string, err error) error {
	switch {
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%w: %s", err, describeOwner(path))
	case errors.Is(err, unix.EROFS):
		return fmt.Errorf("%w: the data directory must be writable", err)
	case errors.Is(err, unix.ENOTDIR):
		return fmt.Errorf("%w: specify a directory, or remove the file", err)
	}
	return err
}

// describeOwner names the process's user and the owner of path or its nearest accessible ancestor.
func describeOwner(path string) string {
	for ; ; path = filepath.Dir(path) {
		var st unix.Stat_t
		if err := unix.Stat(path, &st); err == nil {
			return fmt.Sprintf("%s belongs to user %d, mode %04o, and this process runs as user %d", path, st.Uid, st.Mode&0o7777, os.Geteuid())
		}
		if path == filepath.Dir(path) {
			return fmt.Sprintf("this process runs as user %d", os.Geteuid())
		}
	}
}

const lockName = "LOCK"

// lockDir locks the directory exclusively until the returned file is closed or the process exits.
func lockDir(dir directory) (fsutil.File, error) {
	f, err := dir.open(lockName, os.O_RDWR|os.O_CREATE)
	if err != nil {
		return nil, err
	}
	if err := flock(f, unix.LOCK_EX); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

func flock(f fsutil.File, how int) error {
	switch err := unix.Flock(int(f.Fd()), how|unix.LOCK_NB); {
	case errors.Is(err, unix.EWOULDBLOCK):
		return fmt.Errorf("%s: another daemon uses this directory; stop it, with its coatcheck.socket unit, or choose another directory", f.Name())
	case err != nil:
		return fmt.Errorf("lock %s: %w", f.Name(), err)
	}
	return nil
}
