package journal

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// Report is what Check found.
type Report struct {
	Files   int     // files that a start would read
	Records uint64  // all records, or those before the damage
	Torn    *Damage // cut-off end of the last segment, which a start would drop; nil: none
	Damage  *Damage // damage that makes a start fail; nil: none
}

// Check reads the journal in dir as a start would, and changes nothing. No daemon may use dir at
// the same time. It returns an error that wraps ErrKey if a file is encrypted with a key that is
// not in keys.
func Check(dir string, keys *Keys) (Report, error) {
	d, err := openDirectory(dir)
	if err != nil {
		return Report{}, err
	}
	defer d.Close()
	release, err := shareDir(d)
	if err != nil {
		return Report{}, err
	}
	defer release()
	c, err := list(d, keys)
	if err != nil {
		return Report{}, err
	}
	return c.check()
}

func (c contents) check() (Report, error) {
	r, err := c.replay(store.New(store.Limits{}).Restore, ignored{})
	report := Report{Files: len(c.segments) + min(len(c.snapshots), 1), Records: r.total, Torn: r.torn}
	if errors.As(err, &report.Damage) {
		return report, nil
	}
	return report, err
}

type ignored struct{}

func (ignored) Restore([]byte) error                { return nil }
func (ignored) Discard() bool                       { return false }
func (ignored) Snapshot() func(emit func(b []byte)) { return nil }

// shareDir prevents daemons from using a directory while it is read.
func shareDir(dir directory) (release func(), err error) {
	f, err := dir.open(lockName, os.O_RDONLY)
	if errors.Is(err, fs.ErrNotExist) { // no daemon has ever used the directory
		return func() {}, nil
	}
	if err != nil {
		return nil, err
	}
	if err := flock(f, unix.LOCK_SH); err != nil {
		f.Close()
		return nil, err
	}
	return func() { f.Close() }, nil
}

// Repair makes a damaged journal usable again. It keeps exactly the records before the damage. The
// rest is moved to files whose names end in .lost, which nothing reads. It returns one sentence for
// each thing that it did. It can't repair a damaged or missing snapshot: a part of a snapshot has
// some of the keys, and not the state of an earlier time.
func Repair(dir string, keys *Keys) (did []string, err error) {
	d, err := openDirectory(dir)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	lock, err := lockDir(d)
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	c, err := list(d, keys)
	if err != nil {
		return nil, err
	}
	report, err := c.check()
	if err != nil || report.Damage == nil {
		return nil, err
	}
	if err := c.repairable(report.Damage); err != nil {
		return nil, err
	}
	if did, err = c.cutAt(report.Damage); err != nil {
		return did, err
	}
	if err := d.Remove(syncedName); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return did, err // the file would describe data that is gone
	}
	return did, d.sync()
}

// repairable returns an error if the damage is in a snapshot.
func (c contents) repairable(d *Damage) error {
	const instead = "restore the directory from a backup, or move it away to start without data"
	if errors.Is(d, errNoSnapshot) {
		return fmt.Errorf("%s is missing, which cannot be repaired: put it back, %s", d.File, instead)
	}
	if n := len(c.snapshots); n > 0 && d.File == c.path(snapshotPrefix, c.snapshots[n-1]) {
		return fmt.Errorf("%s is a damaged snapshot, which cannot be repaired: %s", d.File, instead)
	}
	return nil
}

// cutAt removes the damage, and everything after it, from the segments.
func (c contents) cutAt(d *Damage) (did []string, err error) {
	damaged := filepath.Base(d.File)
	for _, n := range c.segments {
		name := fileName(segmentPrefix, n)
		if name < damaged {
			continue
		}
		lost := c.dir.unused(name + ".lost")
		what := fmt.Sprintf("%s is kept as %s and no longer read", c.dir.path(name), c.dir.path(lost))
		if name == damaged && d.Offset >= headSize {
			what = fmt.Sprintf("%s was cut to its first %d bytes; the rest is kept as %s",
				d.File, d.Offset, c.dir.path(lost))
			err = c.dir.splitFile(name, lost, d.Offset)
		} else {
			err = c.dir.Rename(name, lost)
		}
		if err != nil {
			return did, err
		}
		did = append(did, what)
	}
	if _, err := c.dir.Lstat(damaged); !errors.Is(err, fs.ErrNotExist) {
		return did, err
	}
	// The next segment, or a snapshot, needs a segment with this number.
	var number uint64
	fmt.Sscanf(damaged, segmentPrefix+"%d", &number)
	f, err := c.dir.open(damaged, os.O_WRONLY|os.O_CREATE)
	if err != nil {
		return did, err
	}
	_, err = f.Write(newHead(number, nil).encode(segmentMagic))
	return append(did, d.File+" is now an empty segment"), errors.Join(err, f.Sync(), f.Close())
}

// unused returns name, or name with a number if such a file exists.
func (d directory) unused(name string) string {
	free := name
	for n := 2; ; n++ {
		if _, err := d.Lstat(free); errors.Is(err, fs.ErrNotExist) {
			return free
		}
		free = fmt.Sprintf("%s.%d", name, n)
	}
}

// splitFile moves everything after the first size bytes of a file to another file.
func (d directory) splitFile(name, rest string, size int64) error {
	f, err := d.open(name, os.O_RDWR)
	if err != nil {
		return err
	}
	defer f.Close()
	to, err := d.open(rest, os.O_WRONLY|os.O_CREATE)
	if err != nil {
		return err
	}
	defer to.Close()
	_, err = f.Seek(size, io.SeekStart)
	if err == nil {
		_, err = io.Copy(to, f)
	}
	if err := errors.Join(err, to.Sync()); err != nil {
		return err
	}
	return errors.Join(f.Truncate(size), f.Sync())
}
