package journal

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// Preflight returns the error that Open would return for the files in dir: a missing key, missing
// permissions, corruption, a newer format, or cluster records if clustered is false. It verifies every
// checksum, but loads no data and changes no file, so it is safe while a daemon uses the directory.
func Preflight(dir string, keys *Keys, clustered bool) error {
	d, err := openLiveDirectory(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	if _, _, err := d.readClock(); err != nil {
		return err
	}
	var log ClusterLog
	if clustered {
		log = nopClusterLog{}
	}
	return d.readLiveJournal(keys, func(files fileSet) error { return files.verifyUsable(log) })
}

// openLiveDirectory opens the directory with the journal that the next start would load.
func openLiveDirectory(dir string) (directory, error) {
	if HasStagedBackup(dir) {
		dir = filepath.Join(dir, stagedDir)
	}
	return openDirectory(dir)
}

// readLiveJournal repeats read for as long as a daemon's changes can explain its error.
func (d directory) readLiveJournal(keys *Keys, read func(fileSet) error) error {
	files, err := listFiles(d, keys)
	if err != nil {
		return err
	}
	for {
		verifyErr := read(files)
		if verifyErr == nil {
			return nil
		}
		// A rotation or compaction since the listing makes files appear to be missing.
		previous := files
		if files, err = listFiles(d, keys); err != nil {
			return err
		}
		hasSameFiles := slices.Equal(files.segments, previous.segments) && slices.Equal(files.snapshots, previous.snapshots)
		if hasSameFiles && !errors.Is(verifyErr, errFileShrank) { // sealing removes a segment's padding
			return verifyErr
		}
	}
}

// LockPath returns the file that a daemon keeps open and locked while it uses dir.
func LockPath(dir string) string { return filepath.Join(dir, lockName) }

// CheckUnlocked returns an error if a daemon uses dir, which need not exist.
func CheckUnlocked(dir string) error {
	d, err := openDirectory(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer d.Close()
	release, err := lockDirShared(d)
	if err != nil {
		return err
	}
	release()
	return nil
}

// verifyUsable reads the live files, and opens for writing those that a start modifies.
func (c fileSet) verifyUsable(log ClusterLog) error {
	r, err := c.replay(store.CheckKind, log)
	if err != nil {
		return err
	}
	modified := []string{lockName, watermarkName}
	if r.last != nil && !r.last.sealed {
		modified = append(modified, fileName(segmentPrefix, r.number))
	}
	for _, name := range modified {
		f, err := c.dir.open(name, os.O_RDWR)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		f.Close()
	}
	return nil
}

// DiscardStagedBackup cancels a Restore that no daemon has installed yet.
func DiscardStagedBackup(dir string) error {
	d, err := openDirectory(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	if err := d.Rename(stagedDir, supersededDir); err != nil { // a daemon may start at any time
		return err
	}
	return errors.Join(d.sync(), d.RemoveAll(supersededDir))
}
