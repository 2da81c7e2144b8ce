package store

import (
	"maps"
	"strings"
)

// Go never shrinks a map or a slice. The store rebuilds one when a removal leaves it at most a
// quarter full, which takes amortized constant time. Rebuilding changes neither the contents nor
// the estimated memory, so every replica does it on its own.
const (
	shrinkFactor = 4
	// minShrinkCapacity keeps small containers from being rebuilt constantly.
	minShrinkCapacity = 32
	// maxRelocatedBytes is the size above which data shares its heap span with few other objects.
	maxRelocatedBytes = 4 << 10
)

func isSparse(length, capacity int) bool {
	return capacity >= minShrinkCapacity && length <= capacity/shrinkFactor
}

// shrinkSlice returns list, or a smaller copy if it is sparse.
func shrinkSlice[S ~[]E, E any](list S) S {
	if !isSparse(len(list), cap(list)) {
		return list
	}
	return append(make(S, 0, 2*len(list)), list...)
}

// peakLength is the most entries that a map has had since it was built.
type peakLength int

// claimRebuild must follow every removal from a map, which now has length entries. If it returns
// true, the caller must rebuild the map.
//
// A paused walker would continue in the old map and visit removed entries, so the rebuild is then
// left to a later removal. For the same reason, a walker must not remove entries from its map.
func (sh *shard) claimRebuild(peak *peakLength, length int) bool {
	*peak = max(*peak, peakLength(length+1))
	if sh.pausedWalkers > 0 || !isSparse(length, int(*peak)) {
		return false
	}
	*peak = peakLength(length)
	return true
}

// rebuildMap differs from maps.Clone, which preserves the capacity.
func rebuildMap[K comparable, V any](old map[K]V) map[K]V {
	rebuilt := make(map[K]V, len(old))
	maps.Copy(rebuilt, old)
	return rebuilt
}

// relocate copies small data. Go's collector does not move objects, so each survivor of a mass
// removal would otherwise keep a whole heap span resident.
func relocate(data []byte) []byte {
	if cap(data) == 0 || cap(data) > maxRelocatedBytes {
		return data
	}
	return append(make([]byte, 0, cap(data)), data...) // the capacity is what was charged
}

func (ks *keyspace) rebuild() {
	sessions := make(map[string]*session, len(ks.sessions))
	for _, sess := range ks.sessions {
		sess.key = strings.Clone(sess.key)
		sess.data = relocate(sess.data)
		sessions[sess.key] = sess
	}
	ks.sessions = sessions
	ks.locks = rebuildMap(ks.locks)
	ks.labels = rebuildMap(ks.labels)
}

func (b *bucket) rebuild() {
	b.values = make(map[string]*value, len(b.valueList))
	for _, v := range b.valueList {
		v.key = strings.Clone(v.key)
		v.data = relocate(v.data)
		b.values[v.key] = v
	}
}
