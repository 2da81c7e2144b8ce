package journal

import (
	"errors"
	"io/fs"
	"os"
	"syscall"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
)

// reserveName is the file that holds disk space for the next snapshot. Its contents are irrelevant.
const reserveName = "RESERVE"

// reserve maintains the RESERVE file. A snapshot is written into it and then renamed, so neither
// the journal nor another process can take the space in between.
type reserve struct {
	dir     directory
	missing bool // the last adjustment fell short, and that was logged
}

// size returns the number of reserved bytes.
func (r *reserve) size() (int64, error) {
	info, err := r.dir.Lstat(reserveName)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

// resize allocates or frees disk space until the reserve has the size to.
func (r *reserve) resize(to int64) error {
	from, err := r.size()
	if err != nil || from == to {
		return err
	}
	if to < from {
		return r.dir.truncate(reserveName, to)
	}
	f, err := r.dir.open(reserveName, os.O_WRONLY|os.O_CREATE)
	if err != nil {
		return err
	}
	return errors.Join(r.dir.Allocate(f, to), f.Close())
}

// inheritSpace grows the reserve by about half the size of a file that is about to be removed.
// After a snapshot has used up the reserve, the superseded files hold the only space for the next
// one. If all of it were free at once, a crash would leave it to other processes.
func (r *reserve) inheritSpace(name string) error {
	info, err := r.dir.Lstat(name)
	if err != nil {
		return err
	}
	half := info.Size() / 2
	growth := half - rotationBytes // leaves room for metadata
	// Another link may be someone's backup. It also keeps the space from being freed.
	hasOtherLinks := info.Sys().(*syscall.Stat_t).Nlink > 1
	if growth <= 0 || hasOtherLinks {
		return nil
	}
	free, err := r.dir.FreeSpace()
	if err != nil {
		return err
	}
	if free < info.Size() {
		if err := r.dir.truncate(name, half); err != nil {
			return err
		}
	}
	reserved, err := r.size()
	if err != nil {
		return err
	}
	return r.resize(reserved + growth)
}

// convert durably turns the reserve into the file name. write fills it, possibly beyond its size,
// and truncates it to the end of the data. If that fails, the reserve returns to its former size.
func (r *reserve) convert(name string, write func(fsutil.File) error) error {
	reserved, err := r.size()
	if err != nil {
		return err
	}
	f, err := r.dir.open(reserveName, os.O_WRONLY|os.O_CREATE)
	if err != nil {
		return err
	}
	if err := write(f); err != nil {
		return errors.Join(err, f.Close(), r.resize(reserved))
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := r.dir.Rename(reserveName, name); err != nil {
		return err
	}
	return r.dir.sync()
}
