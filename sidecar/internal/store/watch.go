package store

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"
)

// A watch records that a key has not been written since the watch was created. All clients that
// watch the key share it, and each holds a watch token: the watch's ID and whether the key existed.
//
// Invariant: every write that leaves a key present drops its watch, whether it comes from a command
// or a replayed record. Deletion, expiry, eviction and flushes need not: the key no longer exists,
// and only a write can bring it back.
//
// A token without its watch is stale, so dropping a watch is always safe. Watches are therefore
// not journaled or replicated, and clients never release them.
type watch struct {
	id       uint64
	lastUsed uint64 // watchTable.clock at the latest OpWatch
}

// watchKey has a fixed size. A hash collision can only invalidate a watch unnecessarily.
type watchKey struct{ bucket, key uint64 }

// maxWatchesPerShard bounds the watches of a tenant to about 2 MiB.
const maxWatchesPerShard = 128

// watchTable holds the most recently used watches of a shard.
type watchTable struct {
	entries map[watchKey]watch
	clock   uint64 // counts OpWatch commands
}

func watchKeyOf(c *Command) watchKey {
	return watchKey{xxhash.Sum64String(c.Space.Bucket), xxhash.Sum64(c.Key)}
}

// token returns the watch token for the key's current value, which may be nil.
func (w watch) token(v *value) uint64 {
	if v == nil {
		return w.id << 1
	}
	return w.id<<1 | 1
}

// invalidate makes all watch tokens for the command's key stale.
func (t *watchTable) invalidate(c *Command) {
	if len(t.entries) > 0 {
		delete(t.entries, watchKeyOf(c))
	}
}

// newID returns an ID that no node reuses, even if the same command is delivered twice.
func (t *watchTable) newID(c *Command) uint64 {
	seed := make([]byte, 0, 24)
	seed = binary.LittleEndian.AppendUint64(seed, c.WatchNonce)
	seed = binary.LittleEndian.AppendUint64(seed, uint64(c.Now))
	seed = binary.LittleEndian.AppendUint64(seed, t.clock)
	return xxhash.Sum64(seed)
}

func (t *watchTable) dropLeastRecentlyUsed() {
	var victim watchKey
	oldest := t.clock
	for key, w := range t.entries {
		if w.lastUsed < oldest {
			victim = key
			oldest = w.lastUsed
		}
	}
	delete(t.entries, victim)
}

func (sh *shard) watchValue(v *value, c *Command) Result {
	t := &sh.watches
	if t.entries == nil {
		t.entries = make(map[watchKey]watch)
	}
	t.clock++
	key := watchKeyOf(c)
	w, ok := t.entries[key]
	if !ok {
		w.id = t.newID(c)
	}
	w.lastUsed = t.clock
	t.entries[key] = w
	if len(t.entries) > maxWatchesPerShard {
		t.dropLeastRecentlyUsed()
	}
	return Result{WatchToken: w.token(v)}
}

func (sh *shard) checkWatch(v *value, c *Command) Result {
	w, ok := sh.watches.entries[watchKeyOf(c)]
	return Result{Done: ok && w.token(v) == c.WatchToken}
}

// checkWatches reports whether every OpCheckWatch of a batch passes. The caller holds the shards.
func (s *Store) checkWatches(batch []Command) bool {
	for i := range batch {
		if c := &batch[i]; c.Op == OpCheckWatch && !s.shard(c).run(c).Done {
			return false
		}
	}
	return true
}
