package journal

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// StateCount counts the entries of a journal that are not cache entries.
type StateCount struct {
	Sessions int `toml:"sessions"`
	Locks    int `toml:"locks"`
	Values   int `toml:"values"`
}

// IsZero reports whether nothing would be lost with the journal.
func (c StateCount) IsZero() bool { return c == StateCount{} }

func (c StateCount) String() string {
	return fmt.Sprintf("sessions: %d, locks: %d, values other than cache entries: %d", c.Sessions, c.Locks, c.Values)
}

// CountState replays a standalone journal. Like Preflight, it is safe while a daemon uses the directory.
func CountState(dir string, keys *Keys) (count StateCount, err error) {
	d, err := openLiveDirectory(dir)
	if err != nil {
		return count, err
	}
	defer d.Close()
	now, _, err := d.readTime()
	if err != nil {
		return count, err
	}
	var state *store.Store
	err = d.readLiveJournal(keys, func(files fileSet) error {
		state = store.New(store.Limits{})
		_, err := files.replay(state.Restore, nil)
		return err
	})
	if err != nil {
		return count, err
	}
	for shard := range command.Shards {
		state.DiscardCache(shard, now, func([]byte) {})
	}
	local := NewLocal(state, func() int64 { return now }, nil)
	if _, err := command.SweepAll(context.Background(), local, math.MaxInt); err != nil {
		return count, err
	}
	var stats command.GetStats
	_, err = local.Do(context.Background(), &stats)
	return StateCount{Sessions: stats.Response.Sessions, Locks: stats.Response.Locks, Values: stats.Response.Values}, err
}

// MoveAside moves the journal of a directory that no daemon uses into a subdirectory, which is then a
// data directory of its own. After a crash, it continues when it is repeated.
func MoveAside(dir, subdir string) error {
	d, err := openDirectory(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	lock, err := lockDir(d)
	if err != nil {
		return err
	}
	defer lock.Close()
	if _, err := d.installStagedBackup(); err != nil {
		return err
	}
	if err := d.Mkdir(subdir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return withHint(d.path(subdir), err)
	}
	if err := d.forEachJournalFile(".", func(name string) error { return d.Rename(name, subdir+"/"+name) }); err != nil {
		return err
	}
	aside, err := d.OpenDir(subdir)
	if err != nil {
		return err
	}
	return errors.Join(aside.Sync(), aside.Close(), d.sync())
}

// StageAside undoes a complete MoveAside. The next start replaces the journal, as it does for a restore.
// It does nothing if the subdirectory is gone.
func StageAside(dir, subdir string) error {
	d, err := openDirectory(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	if err := d.Rename(subdir, stagedDir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return d.sync()
}
