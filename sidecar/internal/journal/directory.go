package journal

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// directory is a data directory. Its files are opened relative to it and never through a symbolic
// link, so nobody can make the journal read or overwrite another file.
type directory struct{ *os.Root }

func openDirectory(path string) (directory, error) {
	root, err := os.OpenRoot(path)
	if err != nil {
		return directory{}, explain(path, err)
	}
	return directory{root}, nil
}

// MakeDir makes the data directory if it does not exist, and checks that no other user can replace
// its files. The error says what to change.
func MakeDir(path string) error {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return explain(path, err)
	}
	d, err := openDirectory(path)
	if err != nil {
		return err
	}
	defer d.Close()
	if err := unix.Access(path, unix.W_OK|unix.X_OK); err != nil {
		return explain(path, &fs.PathError{Op: "write to", Path: path, Err: err})
	}
	return d.checkOwners()
}

// checkOwners returns an error if a user other than root and the daemon's user owns the directory's
// files or can replace them. The group may write to a directory that root owns: in this way root
// can let the daemon use a directory and still own it. In a sticky directory, users can replace
// only their own files.
func (d directory) checkOwners() error {
	info, err := d.Stat(".")
	if err != nil {
		return err
	}
	own, owner, mode := os.Geteuid(), ownerOf(info), info.Mode()
	const groupWrites, allWrite = 0o020, 0o002
	switch {
	case owner != 0 && owner != own:
		return fmt.Errorf("%s belongs to user %d, who can replace its files, and the daemon runs as user %d: "+
			"chown it to the daemon's user, or run the daemon as its owner", d.Name(), owner, own)
	case mode&fs.ModeSticky != 0:
	case mode&allWrite != 0, mode&groupWrites != 0 && owner == own:
		return fmt.Errorf("other users can replace the files of %s (mode %04o): chmod go-w it, "+
			"or name a directory inside it", d.Name(), mode.Perm())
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
		if owner := ownerOf(info); owner != 0 && owner != own {
			return fmt.Errorf("%s belongs to user %d, and the daemon runs as user %d: remove it, "+
				"or chown it to the daemon's user", d.path(e.Name()), owner, own)
		}
	}
	return err
}

func ownerOf(info fs.FileInfo) int { return int(info.Sys().(*syscall.Stat_t).Uid) }

func (d directory) path(name string) string { return filepath.Join(d.Name(), name) }

// open opens a regular file. With os.O_CREATE it makes a missing file. When root makes a file, it
// gives the file to the owner of the directory, so that the daemon can use it.
func (d directory) open(name string, flag int) (*os.File, error) {
	info, err := d.Lstat(name)
	created := errors.Is(err, fs.ErrNotExist) && flag&os.O_CREATE != 0
	switch {
	case created:
		flag |= os.O_EXCL
	case err != nil:
		return nil, explain(d.path(name), err)
	default:
		if err := d.checkRegular(name, info.Mode()); err != nil {
			return nil, err
		}
	}
	f, err := d.OpenFile(name, flag, 0o600)
	if err != nil {
		return nil, explain(d.path(name), err)
	}
	if created && os.Geteuid() == 0 {
		if err := d.giveToOwner(f); err != nil {
			f.Close()
			return nil, err
		}
	}
	return f, nil
}

// checkRegular returns an error if the file is not a regular one, for example a symbolic link.
func (d directory) checkRegular(name string, mode fs.FileMode) error {
	if mode.IsRegular() {
		return nil
	}
	return fmt.Errorf("%s is not a regular file (%s), and is not followed: put the file itself there, "+
		"or name its directory as the data directory", d.path(name), mode.Type())
}

func (d directory) giveToOwner(f *os.File) error {
	info, err := d.Stat(".")
	if err != nil {
		return err
	}
	st := info.Sys().(*syscall.Stat_t)
	if st.Uid == 0 { // in a container, root may not be able to change even the group
		return nil
	}
	return f.Chown(int(st.Uid), int(st.Gid))
}

// replace makes an empty file. It removes a file that an earlier attempt left.
func (d directory) replace(name string) (*os.File, error) {
	if err := d.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return d.open(name, os.O_WRONLY|os.O_CREATE)
}

// sync makes the names in the directory durable.
func (d directory) sync() error {
	f, err := d.Open(".")
	if err != nil {
		return err
	}
	defer f.Close()
	return f.Sync()
}

// explain adds advice for the operator to an error of the system.
func explain(path string, err error) error {
	switch {
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%w: %s", err, whose(path))
	case errors.Is(err, unix.EROFS):
		return fmt.Errorf("%w: the journal must be able to write there", err)
	case errors.Is(err, unix.ENOTDIR):
		return fmt.Errorf("%w: name a directory, or remove the file", err)
	}
	return err
}

// whose returns a text that names the owner of path and the user of this process. If path can't be
// read, it names the owner of the nearest readable parent.
func whose(path string) string {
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

// lockDir locks the directory for this process. The lock ends when the file is closed or the
// process ends.
func lockDir(dir directory) (*os.File, error) {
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

func flock(f *os.File, how int) error {
	switch err := unix.Flock(int(f.Fd()), how|unix.LOCK_NB); {
	case errors.Is(err, unix.EWOULDBLOCK):
		return fmt.Errorf("%s: another daemon uses this directory; stop it or choose another directory", f.Name())
	case err != nil:
		return fmt.Errorf("lock %s: %w", f.Name(), err)
	}
	return nil
}

func removeUnfinished(dir directory) error {
	leftovers, err := fs.Glob(dir.FS(), snapshotPrefix+"*.new")
	for _, name := range leftovers {
		if err := dir.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return err
}
