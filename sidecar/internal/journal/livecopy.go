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

// runningName is the file that, while a standalone daemon runs, contains its own identity in the file system,
// which no copy has. It is not synced, because an empty one makes a directory count as the original.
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

// unmarkRunning leaves an empty file, so that a second pass of rsync updates the copy. It reports no error,
// because a mark that remains affects only copies.
func (d directory) unmarkRunning() { _ = d.truncate(runningName, 0) }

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

// withoutWatermark returns the files as if none of their segments had been synced.
func (c fileSet) withoutWatermark() fileSet {
	if _, segments, _ := c.liveFiles(); len(segments) > 0 {
		c.synced = position{segment: segments[0]}
	}
	return c
}

var errIncompleteCopy = errors.New("this directory was copied while the daemon wrote a snapshot, and the copy missed a file; " +
	"use another copy, or a file from coatcheck backup")

// replayLiveCopy accepts an end before the watermark, but no damage.
func (c fileSet) replayLiveCopy(restore func(record []byte) error, log ClusterLog) (replayResult, error) {
	r, err := c.withoutWatermark().replayToWatermark(restore, log)
	if corruption, ok := errors.AsType[*CorruptionError](err); ok && c.dir.lacks(filepath.Base(corruption.File)) {
		return r, &CorruptionError{corruption.File, 0, errIncompleteCopy}
	}
	if err != nil || r.torn == nil || c.startsWithPadding(r.torn) {
		return r, err
	}
	if isUnsynced := c.synced != (position{}) && !(position{r.number, r.torn.Offset}).before(c.synced); isUnsynced {
		return r, nil
	}
	r.torn, err = c.classifyTornWrite(r.last, r.torn)
	return r, err
}

// startsWithPadding reports whether a gap has zeros in place of a whole frame. The copying program has read
// them just before the daemon wrote there, whereas a lost page begins within a frame.
func (c fileSet) startsWithPadding(gap *CorruptionError) bool {
	const markerAndChecksum = 6
	start, err := c.dir.readAt(filepath.Base(gap.File), gap.Offset, markerAndChecksum)
	return err == nil && gap.Offset >= headerSize && isPadding(start)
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
