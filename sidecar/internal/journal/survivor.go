package journal

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// originalDir is the subdirectory in which Survivor.Convert keeps the files that it replaces.
const originalDir = "before-recovery"

// Survivor is the data directory of a stopped server. No daemon can use it until Close.
type Survivor struct {
	dir  directory
	keys *Keys
	lock fsutil.File
}

// OpenSurvivor locks a data directory, and fails if it is in use. Like a daemon, it completes a
// conversion that was interrupted after its commit point.
func OpenSurvivor(path string, keys *Keys) (*Survivor, error) {
	dir, err := openDirectory(path)
	if err != nil {
		return nil, err
	}
	lock, err := lockDir(dir)
	if err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	s := &Survivor{dir: dir, keys: keys, lock: lock}
	if _, err := dir.installStagedBackup(); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// Close unlocks the directory.
func (s *Survivor) Close() error { return errors.Join(s.lock.Close(), s.dir.Close()) }

// Replay passes the journal's store records to state and its cluster records to restoreLog.
func (s *Survivor) Replay(state *store.Store, restoreLog func(record []byte) error) error {
	files, err := listFiles(s.dir, s.keys)
	if err != nil {
		return err
	}
	_, err = files.replay(state.Restore, replayedLog{restore: restoreLog})
	return err
}

// ClockSkew returns how many ms the server's clock is ahead of the wall clock.
func (s *Survivor) ClockSkew() (int64, error) {
	now, wall, err := s.dir.readTime()
	return now - wall, err
}

// replayedLog is a ClusterLog that is only read.
type replayedLog struct {
	nopClusterLog
	restore func(record []byte) error
}

func (l replayedLog) Restore(record []byte) error { return l.restore(record) }

// Convert replaces the journal with a standalone one that holds the records that write emits. It
// returns the path of a subdirectory with the original files.
//
// The commit point is the staging of the new journal. A crash before it leaves the original in
// place; after it, the next daemon or OpenSurvivor completes the installation.
func (s *Survivor) Convert(write Source) (original string, err error) {
	d := s.dir
	defer func() { err = errors.Join(err, d.RemoveAll(unpackingDir)) }()
	if err := s.unpackRecords(write); err != nil {
		return "", err
	}
	report, err := Check(d.path(unpackingDir), s.keys)
	if err == nil && report.Corruption != nil {
		err = report.Corruption.Err
	}
	if err != nil {
		return "", fmt.Errorf("verify the recovered journal: %w", err)
	}
	if err := d.stageCacheState(cacheStale); err != nil { // the holders of its locks may still run
		return "", err
	}
	original = d.uniqueName(originalDir)
	if err := d.copyJournalTo(original); err != nil {
		return "", errors.Join(fmt.Errorf("copy the original journal: %w", err), d.RemoveAll(original))
	}
	if err := d.Rename(unpackingDir, stagedDir); err != nil {
		return "", err
	}
	if err := d.sync(); err != nil {
		return "", err
	}
	if _, err := d.installStagedBackup(); err != nil {
		return "", err
	}
	// This comes last because the original needs its shutdown marker. The new journal ignores it.
	if err := d.Rename(clusterDir, original+"/"+clusterDir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	return d.path(original), d.sync()
}

// unpackRecords writes a standalone journal to unpackingDir.
func (s *Survivor) unpackRecords(write Source) error {
	r, w := io.Pipe()
	written := make(chan error, 1)
	go func() {
		_, err := Backup{Source: write, Keys: s.keys, AllowEmpty: true}.Stream(w)
		w.CloseWithError(err)
		written <- err
	}()
	unpackErr := s.dir.unpackBackup(r)
	r.CloseWithError(unpackErr) // the writer then fails with the same error
	if err := <-written; err != nil {
		return err
	}
	return unpackErr
}

// copyJournalTo copies the journal files into a new subdirectory, and makes them durable.
func (d directory) copyJournalTo(name string) error {
	target, err := d.createSubdirectory(name)
	if err != nil {
		return err
	}
	defer target.Close()
	err = d.forEachJournalFile(".", func(name string) error {
		b, err := d.readSurvivingBytes(name)
		if err != nil {
			return err
		}
		return target.writeFile(name, bytes.NewReader(b))
	})
	return errors.Join(err, target.sync(), d.sync())
}
