package store

import (
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// CacheTracker keeps near caches coherent with a store. Its methods run with the shard locked, so
// they must not block or call back into the store.
type CacheTracker interface {
	// TrackFill reports whether the response to c may be cached. If so, every later change of the
	// key must reach that cache. age is the time since the key was written, and is at least
	// command.MaxCacheAge if the key is missing.
	TrackFill(shard int, c *command.Fill, age time.Duration) bool
	// Invalidate is called for every change that a command, an expiry or an eviction makes to
	// values, before any other command can observe it. It is not called for replayed records.
	Invalidate(shard int, stale command.Invalidation)
}

// TrackCaches registers the tracker. Without one, no response may be cached. Call it before using
// the store.
func (s *Store) TrackCaches(tracker CacheTracker) { s.cacheTracker = tracker }

func (sh *shard) fill(v value, c *command.Fill) command.Result {
	r := readString(&c.Header, v, &c.Response.ValueResponse)
	age, valid := command.MaxCacheAge, command.MaxCacheAge.Milliseconds()
	if !v.IsNil() {
		age = time.Duration(c.Now-int64(v.Revision>>logicalBits)) * time.Millisecond
		if v.ExpiresAt != 0 {
			valid = min(valid, v.ttlMillis(c.Now)-1) // Now is rounded down
		}
	}
	tracker := sh.store.cacheTracker
	if r.Status != command.OK || valid <= 0 || tracker == nil || !tracker.TrackFill(sh.number, c, age) {
		return r
	}
	c.Response.ValidMillis = valid
	if !v.IsNil() { // hits do not reach the store, and must not make the value look unused
		v.CachedSeconds = max(v.CachedSeconds, uint8(valid/1000))
	}
	return r
}

// invalidateCaches reports the change that r records to the tracker.
func (sh *shard) invalidateCaches(r *record) {
	if sh.store.cacheTracker == nil || !r.kind.affectsValues() {
		return
	}
	stale := command.Invalidation{Tenant: sh.tenant.name}
	switch r.kind {
	case recFlushPrefix, recFlushTenant: // near caches know buckets only by their hashes
		stale.Scope = command.ScopeTenant
	case recFlushBucket:
		stale.Scope = command.ScopeBucket
		stale.Hash = command.BucketHash(r.keyspace.Bucket)
	default:
		stale.Scope = command.ScopeKey
		stale.Hash = command.KeyHash(r.keyspace.Bucket, r.key)
	}
	sh.store.cacheTracker.Invalidate(sh.number, stale)
}
