package journal

import (
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
)

// keyChangeSlots makes it unlikely that a read waits for another key, even while the writes of all
// php-fpm workers wait for a hung disk.
const keyChangeSlots = 1 << 15

// keyChanges holds, for each key, an upper bound on the end of its last record, as a value of
// writer.appendedBytes. Keys with the same hash share a bound.
type keyChanges struct {
	byHash  [keyChangeSlots]atomic.Uint64
	allKeys atomic.Uint64 // of the last flush
}

func (c *keyChanges) boundOf(key []byte) *atomic.Uint64 {
	if len(key) == 0 {
		return &c.allKeys
	}
	return &c.byHash[xxhash.Sum64(key)%keyChangeSlots]
}

// trackChange notes that a record of key has been appended.
func (j *Journal) trackChange(key []byte) {
	bound := j.changes.boundOf(key)
	for {
		// appendedBytes is read second, so the bound never decreases.
		if previous := bound.Load(); bound.CompareAndSwap(previous, j.appendedBytes.Load()) {
			return
		}
	}
}

// CommitKey is a Commit of the changes of one key. If there are none, it takes no lock.
func (j *Journal) CommitKey(key []byte) error {
	if j.committedBytes.Load() == j.appendedBytes.Load() {
		return nil
	}
	return j.commitUpTo(max(j.changes.boundOf(key).Load(), j.changes.allKeys.Load()))
}
