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

// Report is the result of Check.
type Report struct {
	Files      int              // segments, plus the newest snapshot
	Records    uint64           // valid records, up to the first corruption
	Torn       *CorruptionError // torn write that startup would drop, or nil
	Corruption *CorruptionError // corruption that would prevent startup, or nil
}

// Check verifies the journal in dir without modifying it. It fails if a daemon is using dir, and
// returns an error wrapping ErrMissingKey if keys lacks the key of a file.
func Check(dir string, keys *Keys) (Report, error) {
	d, err := openDirectory(dir)
	if err != nil {
		return Report{}, err
	}
	defer d.Close()
	release, err := lockDirShared(d)
	if err != nil {
		return Report{}, err
	}
	defer release()
	c, err := listFiles(d, keys)
	if err != nil {
		return Report{}, err
	}
	return c.check()
}

func (c fileSet) check() (Report, error) {
	r, err := c.replay(store.New(store.Limits{}).Restore, nopClusterLog{})
	report := Report{Files: len(c.segments) + min(len(c.snapshots), 1), Records: r.records, Torn: r.torn}
	if errors.As(err, &report.Corruption) {
		return report, nil
	}
	return report, err
}

// nopClusterLog lets Check verify the framing of cluster records without decoding them.
type nopClusterLog struct{}

func (nopClusterLog) Restore([]byte) error                { return nil }
func (nopClusterLog) Discard() bool                       { return false }
func (nopClusterLog) Snapshot() func(emit func(b []byte)) { return nil }

// lockDirShared keeps daemons out of the directory until release is called.
func lockDirShared(dir directory) (release func(), err error) {
	f, err := dir.open(lockName, os.O_RDONLY)
	if errors.Is(err, fs.ErrNotExist) { // no daemon has used the directory yet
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

// Repair truncates the journal at the first corruption, moves the remainder to *.lost files, and
// returns a description of each action. A corrupt or missing snapshot cannot be repaired, because
// part of a snapshot is a subset of the keys rather than an earlier state.
func Repair(dir string, keys *Keys) (actions []string, err error) {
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
	c, err := listFiles(d, keys)
	if err != nil {
		return nil, err
	}
	report, err := c.check()
	if err != nil || report.Corruption == nil {
		return nil, err
	}
	if err := c.checkRepairable(report.Corruption); err != nil {
		return nil, err
	}
	if actions, err = c.truncateAt(report.Corruption); err != nil {
		return actions, err
	}
	// The watermark may now point past the end of the journal.
	if err := d.Remove(watermarkName); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return actions, err
	}
	return actions, d.sync()
}

func (c fileSet) checkRepairable(corruption *CorruptionError) error {
	const hint = "restore the directory from a backup, or move it aside to start empty"
	if errors.Is(corruption, errMissingSnapshot) {
		return fmt.Errorf("%s is missing, which cannot be repaired: put it back, %s",
			corruption.File, hint)
	}
	if n := len(c.snapshots); n > 0 && corruption.File == c.path(snapshotPrefix, c.snapshots[n-1]) {
		return fmt.Errorf("%s is a corrupt snapshot, which cannot be repaired: %s", corruption.File,
			hint)
	}
	return nil
}

// truncateAt moves the corruption and everything after it out of the segments.
func (c fileSet) truncateAt(corruption *CorruptionError) (actions []string, err error) {
	corruptName := filepath.Base(corruption.File)
	for _, n := range c.segments {
		name := fileName(segmentPrefix, n)
		if name < corruptName {
			continue
		}
		lost := c.dir.uniqueName(name + ".lost")
		action := fmt.Sprintf("%s was moved to %s", c.dir.path(name), c.dir.path(lost))
		if name == corruptName && corruption.Offset >= headerSize {
			action = fmt.Sprintf("%s was truncated to %d bytes; the remainder was saved as %s",
				corruption.File, corruption.Offset, c.dir.path(lost))
			err = c.dir.splitFile(name, lost, corruption.Offset)
		} else {
			err = c.dir.Rename(name, lost)
		}
		if err != nil {
			return actions, err
		}
		actions = append(actions, action)
	}
	if _, err := c.dir.Lstat(corruptName); !errors.Is(err, fs.ErrNotExist) {
		return actions, err
	}
	// Recreate the segment so that the sequence has no gap.
	var number uint64
	if _, err := fmt.Sscanf(corruptName, segmentPrefix+"%d", &number); err != nil {
		return actions, fmt.Errorf("parse segment name %s: %w", corruptName, err)
	}
	f, err := c.dir.open(corruptName, os.O_WRONLY|os.O_CREATE)
	if err != nil {
		return actions, err
	}
	_, err = f.Write(newHeader(number, nil).encode(segmentMagic))
	return append(actions, corruption.File+" was recreated as an empty segment"),
		errors.Join(err, f.Sync(), f.Close())
}

// uniqueName returns name, with a numeric suffix if that file exists.
func (d directory) uniqueName(name string) string {
	free := name
	for n := 2; ; n++ {
		if _, err := d.Lstat(free); errors.Is(err, fs.ErrNotExist) {
			return free
		}
		free = fmt.Sprintf("%s.%d", name, n)
	}
}

// splitFile truncates a file to size and saves the removed bytes in the file rest.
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
