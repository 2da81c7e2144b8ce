package cli

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
)

// seriesNameLayout names the backups of --keep, which thus sort by their time.
const seriesNameLayout = "coatcheck-20060102T150405Z.tar"

func isSeriesName(name string) bool {
	_, err := time.Parse(seriesNameLayout, name)
	return err == nil
}

// lockSeries waits until no other backup into dir is running. Closing the file ends the turn.
func lockSeries(dir string) (*os.File, error) {
	f, err := os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, fmt.Errorf("%w; with --keep, name a directory", err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX); err != nil {
		return nil, errors.Join(fmt.Errorf("lock %s: %w", dir, err), f.Close())
	}
	return f, nil
}

// pruneSeries deletes the oldest backups before latest, and the temporary files of killed runs. It neither
// deletes nor counts later backups, which are from another host, or from a time when the clock was ahead.
// The caller holds the lock of lockSeries.
func pruneSeries(latest string, keep int) error {
	dir := filepath.Dir(latest)
	entries, err := os.ReadDir(dir)
	var earlier, abandoned []string
	for _, e := range entries {
		switch name := e.Name(); {
		case !e.Type().IsRegular():
		case isSeriesName(fsutil.TargetOfTemp(name)):
			abandoned = append(abandoned, name)
		case isSeriesName(name) && name < filepath.Base(latest):
			earlier = append(earlier, name)
		}
	}
	surplus := earlier[:max(0, len(earlier)-(keep-1))]
	for _, name := range append(abandoned, surplus...) {
		err = errors.Join(err, os.Remove(filepath.Join(dir, name)))
	}
	if err != nil {
		return fmt.Errorf("the backup is complete, but older ones were not deleted: %w", err)
	}
	return nil
}
