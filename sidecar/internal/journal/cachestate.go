package journal

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// cacheStateName is the file that tells the next run whether the journal may lack writes. Any cache entry
// may then be older than the data that it mirrors. Like CLOCK, the file is overwritten in place, which
// needs no free space.
const cacheStateName = "CACHE"

// cacheState is the content of that file. All have the same length, and any other counts as cacheStale.
type cacheState string

const (
	// cacheCurrent means that every acknowledged write is synced. A missing file means the same, because
	// 0.1.0 wrote none.
	cacheCurrent cacheState = "current \n"
	// cacheUnsynced means that some may be only in the page cache, so they last as long as the boot.
	cacheUnsynced cacheState = "unsynced\n"
	// cacheStale means that writes are missing.
	cacheStale cacheState = "stale   \n"
	// cacheRestored is like cacheStale, but the applications have gone on since, so locks are stale too.
	cacheRestored cacheState = "restored\n"
)

// cacheKeeper maintains the file.
type cacheKeeper struct {
	dir directory
	log *slog.Logger

	saved   cacheState // empty if there is no file
	failing bool
}

func (k *cacheKeeper) load() error {
	b, err := k.dir.readAt(cacheStateName, 0, int64(len(cacheStale)))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if k.saved = cacheState(b); k.saved != cacheCurrent && k.saved != cacheUnsynced && k.saved != cacheRestored {
		k.saved = cacheStale
	}
	return err
}

// save only logs a failure, because a daemon must run on a full disk.
func (k *cacheKeeper) save(state cacheState) {
	if state == k.saved && !k.failing {
		return
	}
	err := k.dir.writeCacheState(state)
	if err != nil && !k.failing {
		k.log.Warn("failed to record whether the cache is current; will retry", "dir", k.dir.Name(), "error", err)
	}
	k.saved, k.failing = state, err != nil
}

func (d directory) writeCacheState(state cacheState) error {
	f, err := d.open(cacheStateName, os.O_WRONLY|os.O_CREATE)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt([]byte(state), 0); err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close(), d.sync())
}

// currentCacheState returns what holds if the daemon is killed now.
func (j *Journal) currentCacheState() cacheState {
	switch {
	case j.Ready() != nil: // deletes take effect only in memory
		return cacheStale
	case j.cfg.Fsync == Always:
		return cacheCurrent
	}
	return cacheUnsynced
}

// dropCacheIfStale must precede the first save of the clock, which forgets a reboot.
func (j *Journal) dropCacheIfStale() {
	hasHostCrashed := j.cache.saved == cacheUnsynced && j.clock.hasRebooted()
	switch {
	case j.cache.saved == cacheRestored:
		j.releaseEndlessLocks()
	case hasHostCrashed, j.cache.saved == cacheStale:
		j.cache.save(cacheStale)
	default:
		return
	}
	var dropped int64
	for shard := range command.Shards {
		dropped += j.store.DiscardCache(shard, j.clock.now(), j.Append)
	}
	cause := "the data was restored or repaired, or the daemon stopped while it could not write"
	if hasHostCrashed {
		cause = "the host was restarted without stopping the daemon"
	}
	j.cfg.Log.Warn("dropped the cache, because writes may be missing", "cause", cause, "entries", dropped)
}

// releaseEndlessLocks frees the locks whose release is among the missing writes, and would never come again.
func (j *Journal) releaseEndlessLocks() {
	var released int64
	for shard := range command.Shards {
		released += j.store.ReleaseEndlessLocks(shard, j.clock.now(), j.Append)
	}
	j.cfg.Log.Warn("released the locks without a lease, because their jobs may have ended since the backup", "locks", released)
}
