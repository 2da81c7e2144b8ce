package journal

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
)

// A backup of the whole host reads the files one after the other, so its SYNCED may be newer than its
// segments. That looks like lost data, but is only an earlier state, like that of any other backup.

// runningName is the file that exists while a standalone daemon runs. It contains its own identity in the
// file system, which no copy has. It is not synced, because without it a directory counts as the original.
const runningName = "RUNNING"

// markRunning only logs a failure, because a daemon must run on a full disk.
func (j *Journal) markRunning() {
	if j.cfg.Cluster != nil { // a server with a shorter log must not vote
		j.dir.unmarkRunning()
		return
	}
	f, err := j.dir.recreate(runningName)
	if err == nil {
		err = writeIdentity(f)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		j.cfg.Log.Warn("failed to mark the directory as in use; a copy of it may not start", "dir", j.cfg.Dir, "error", err)
	}
}

func writeIdentity(f platform.File) error {
	identity, err := platform.IdentifyFile(f)
	if err != nil {
		return err
	}
	_, err = f.WriteAt([]byte(identity+"\n"), 0)
	return err
}

// unmarkRunning reports no error, because a mark that remains affects only copies.
func (d directory) unmarkRunning() { _ = d.Remove(runningName) }

// isLiveCopy reports whether the directory was copied from a standalone daemon that had not stopped.
func (d directory) isLiveCopy() (bool, error) {
	f, err := d.open(runningName, os.O_RDONLY)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer f.Close()
	saved, err := io.ReadAll(io.LimitReader(f, 256))
	if isWhole := len(saved) > 0 && saved[len(saved)-1] == '\n'; err != nil || !isWhole {
		return false, err
	}
	identity, err := platform.IdentifyFile(f)
	return string(saved) != identity+"\n" && !d.isCluster(), err
}

// allowShorterEnd lowers the watermark of a live copy to the start of its segments. The copying program may
// have read zeros of the padding anywhere, before the daemon overwrote them.
func (c *fileSet) allowShorterEnd() {
	if _, segments, _ := c.liveFiles(); len(segments) > 0 {
		c.synced = position{segment: segments[0]}
	}
}

var errIncompleteCopy = errors.New("this directory was copied while the daemon wrote a snapshot, and the copy missed a file; " +
	"use another copy, or a file from coatcheck backup")

// explainMissingFile names the cause if a live copy lacks a file.
func (c fileSet) explainMissingFile(err error) error {
	corruption, isCorruption := errors.AsType[*CorruptionError](err)
	if isCorruption && c.isLiveCopy && c.dir.lacks(filepath.Base(corruption.File)) {
		return &CorruptionError{corruption.File, 0, errIncompleteCopy}
	}
	return err
}

// adoptLiveCopy turns a replayed copy into a restored directory. It needs no free space, and must precede
// markRunning, so that a crash in between repeats it.
func (j *Journal) adoptLiveCopy(c fileSet) error {
	j.cfg.Log.Warn("the directory was copied from a running daemon; starting as from a backup, which lacks the later writes", "dir", j.cfg.Dir)
	err := errors.Join(j.dir.writeCacheState(cacheRestored), j.watermark.advance(c.synced), j.watermark.sync())
	if err != nil {
		return fmt.Errorf("adopt the copy: %w", err)
	}
	j.cache.saved = cacheRestored
	return nil
}
