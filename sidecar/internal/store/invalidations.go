package store

import (
	"unsafe"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// A fill is a Set that copies what its client has read elsewhere, such as a database row. It is refused
// if another client has invalidated its key since that read, because the copy may predate the change.
// It has nothing to do with command.Fill, which reads a value for a near cache.
//
// Each shard logs its recent invalidations, once the tenant has sent a fill. The log is neither
// journaled nor replicated, so a fill is also refused if it predates the shard's current leader or
// process, or another client's invalidation that was not logged. One that the log has dropped refuses
// nothing, or a busy store would never cache a slow computation.

const (
	// maxInvalidations bounds a tenant's logs to 3 MiB. They cover 13 s at 10,000 writes a second.
	maxInvalidations = 512
	// minInvalidations is what a log gets whatever the memory limits: 48 KiB for a tenant.
	minInvalidations = 8
	// A log grows only while all logs take less than this fraction of a memory limit.
	invalidationShareDivisor = 32
	// A full log grows only to retain an invalidation that is younger than this.
	invalidationMillis = 600_000

	invalidationSize = int64(unsafe.Sizeof(invalidation{}))
)

// scopeKind says which fills an invalidation affects.
type scopeKind uint8

const (
	scopeKey          scopeKind = iota // hash is a command.KeyHash
	scopeAddsOfKey                     // likewise, but only fills with command.IfAbsent
	scopeBucket                        // hash is a command.BucketHash
	scopeBucketPrefix                  // hash is the command.BucketHash of the first prefixLen bytes
	scopeTenant
)

// invalidation is a delete, an overwrite or a flush, whether or not it found a value.
type invalidation struct {
	hash      uint64
	at        int64  // on the shard's clock
	writer    uint32 // see command.Header.Writer
	prefixLen uint16
	kind      scopeKind
}

func (e invalidation) affects(c *command.Set, keyHash, bucketHash uint64) bool {
	switch e.kind {
	case scopeKey:
		return e.hash == keyHash
	case scopeAddsOfKey:
		return e.hash == keyHash && c.If == command.IfAbsent
	case scopeBucket:
		return e.hash == bucketHash
	case scopeBucketPrefix:
		bucket := c.Keyspace.Bucket
		return int(e.prefixLen) <= len(bucket) && e.hash == command.BucketHash(bucket[:e.prefixLen])
	}
	return true
}

// invalidationLog holds a shard's latest invalidations, in the order of their times.
type invalidationLog struct {
	ring     []invalidation // its capacity is charged to the tenant
	oldest   int            // an index into ring; 0 unless that is full
	unlogged unloggedInvalidations
}

// unloggedInvalidations summarizes those before the store's first fill of the tenant, whatever their keys.
type unloggedInvalidations struct {
	lastAt        int64
	lastByOtherAt int64 // of the last one that is not by lastWriter
	lastWriter    uint32
}

func (u *unloggedInvalidations) add(writer uint32, at int64) {
	if writer != u.lastWriter {
		u.lastByOtherAt = u.lastAt
		u.lastWriter = writer
	}
	u.lastAt = max(u.lastAt, at)
}

// lastNotBy returns the time of the last invalidation that may be another client's.
func (u *unloggedInvalidations) lastNotBy(writer uint32) int64 {
	if writer != 0 && writer == u.lastWriter {
		return u.lastByOtherAt
	}
	return u.lastAt
}

// latest returns the nth most recent entry, from 0.
func (l *invalidationLog) latest(n int) *invalidation {
	return &l.ring[(l.oldest+len(l.ring)-1-n)%len(l.ring)]
}

// logKeyInvalidation costs a tenant that does not fill neither a hash nor memory.
func (sh *shard) logKeyInvalidation(c *command.Header) {
	if !sh.tenant.hasFilled.Load() {
		sh.invalidations.unlogged.add(c.Writer, c.Now)
		return
	}
	sh.logInvalidation(invalidation{kind: scopeKey, hash: command.KeyHash(c.Keyspace.Bucket, c.Key), at: c.Now, writer: c.Writer})
}

// logFlush logs a Flush or a FlushTenant.
func (sh *shard) logFlush(c command.Command, now int64) {
	h := c.Head()
	e := invalidation{kind: scopeTenant, hash: command.BucketHash(h.Keyspace.Bucket), at: now, writer: h.Writer}
	switch flushKindOf(c) {
	case recFlushBucket:
		e.kind = scopeBucket
	case recFlushPrefix:
		e.kind = scopeBucketPrefix
		e.prefixLen = uint16(len(h.Keyspace.Bucket))
	}
	sh.logInvalidation(e)
}

func (sh *shard) logInvalidation(e invalidation) {
	l := &sh.invalidations
	if !sh.tenant.hasFilled.Load() {
		l.unlogged.add(e.writer, e.at)
		return
	}
	if len(l.ring) > 0 {
		last := l.latest(0)
		e.at = max(e.at, last.at)
		if last.kind == e.kind && last.hash == e.hash { // a hot key would displace all others
			*last = e
			return
		}
	}
	if len(l.ring) == cap(l.ring) {
		sh.growInvalidationLog(e.at)
	}
	if len(l.ring) < cap(l.ring) {
		l.ring = append(l.ring, e)
		return
	}
	l.ring[l.oldest] = e
	l.oldest = (l.oldest + 1) % len(l.ring)
}

// growInvalidationLog doubles a full log, if that is both useful and affordable.
func (sh *shard) growInvalidationLog(now int64) {
	l := &sh.invalidations
	size := max(minInvalidations, 2*len(l.ring))
	bytes := int64(size-len(l.ring)) * invalidationSize
	if size > minInvalidations {
		isUseful := size <= maxInvalidations && now-l.ring[l.oldest].at < invalidationMillis
		if !isUseful || !sh.tenant.usage.fitsInvalidations(bytes) || !sh.store.total.fitsInvalidations(bytes) {
			return
		}
	}
	l.ring = append(append(make([]invalidation, 0, size), l.ring[l.oldest:]...), l.ring[:l.oldest]...)
	l.oldest = 0
	sh.chargeInvalidations(bytes)
}

func (u *usage) fitsInvalidations(bytes int64) bool {
	return u.limit == 0 || u.invalidationBytes.Load()+bytes <= u.limit/invalidationShareDivisor
}

// chargeInvalidations reserves the memory, because it is no part of a replica's state.
func (sh *shard) chargeInvalidations(delta int64) {
	sh.store.chargeReserved(sh.tenant.name, delta)
	sh.tenant.usage.invalidationBytes.Add(delta)
	sh.store.total.invalidationBytes.Add(delta)
}

// isOutdated reports whether a fill must be refused. It is not if its client has made the key's last
// invalidation, since that is a writer, which refills what it has changed.
func (sh *shard) isOutdated(c *command.Set) bool {
	if !sh.tenant.hasFilled.Load() {
		sh.tenant.hasFilled.Store(true)
	}
	l := &sh.invalidations
	keyHash, bucketHash := command.KeyHash(c.Keyspace.Bucket, c.Key), command.BucketHash(c.Keyspace.Bucket)
	for n := range l.ring {
		e := l.latest(n)
		if e.at < c.Since {
			return false
		}
		if e.affects(c, keyHash, bucketHash) {
			return e.writer == 0 || e.writer != c.Writer
		}
	}
	return c.Since <= max(l.unlogged.lastNotBy(c.Writer), sh.store.servedSince[sh.number].Load())
}

// refuseFill allows for a client that is a writer after all, and has the newer value. So it removes the
// old one, and refuses the adds that the new one would have blocked. If it refused sets too, readers of a
// hot key could refuse each other forever.
func (sh *shard) refuseFill(v value, c *command.Set) {
	sh.store.refusedFills.Add(1)
	if !v.IsNil() {
		sh.deleteValue(sh.lookupBucket(&c.Header), v, c.Now)
	}
	if c.If == command.Always {
		sh.logInvalidation(invalidation{kind: scopeAddsOfKey, hash: command.KeyHash(c.Keyspace.Bucket, c.Key), at: c.Now})
	}
}

// BeginServing makes a shard refuse earlier fills, because another leader or process may have seen
// their invalidations. now is on the shard's clock.
func (s *Store) BeginServing(shard int, now int64) {
	locked, unlock := s.lockShardOfAllTenants(shard)
	defer unlock()
	s.servedSince[shard].Store(now)
	for _, sh := range locked {
		sh.chargeInvalidations(-int64(cap(sh.invalidations.ring)) * invalidationSize)
		sh.invalidations = invalidationLog{}
	}
}

// CountRefusedFills returns how many fills this store has refused.
func (s *Store) CountRefusedFills() int64 { return s.refusedFills.Load() }
