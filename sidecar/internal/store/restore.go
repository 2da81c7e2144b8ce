package store

import (
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// Restore replays one record. It returns an error wrapping ErrInvalidRecord if the record is
// malformed, or ErrNewerRelease. In a batch, the records that precede such a one remain applied.
func (s *Store) Restore(b []byte) error {
	r, err := decodeRecord(b)
	if err != nil {
		return err
	}
	switch r.kind {
	case recBatch:
		for _, nested := range r.fields {
			if err := s.Restore(nested); err != nil {
				return err
			}
		}
	case recDiscardValues:
		execution{Store: s}.forEachShard(&command.FlushTenant{}, func(w *walker) bool {
			w.dropValues(w.revision)
			return true
		})
	case recClearShard:
		s.Clear(r.shard)
	case recShardState:
		s.tenant(r.keyspace.Tenant).shards[r.shard].restoreState(r.state)
		s.suspendGrants(r.expiresAt)
	case recFlushBucket, recFlushPrefix, recFlushTenant:
		s.restoreFlush(&r)
	default:
		s.restoreEntry(&r)
	}
	return nil
}

func (sh *shard) restoreState(state *shard) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.revision = max(sh.revision, state.revision)
	sh.maxPurgedToken = max(sh.maxPurgedToken, state.maxPurgedToken)
	for i := range sh.removalRevisions {
		sh.removalRevisions[i] = max(sh.removalRevisions[i], state.removalRevisions[i])
	}
}

// Clear empties one shard of every tenant without emitting records. The revision counter is
// preserved, because revisions must never be reused.
func (s *Store) Clear(shard int) {
	locked, unlock := s.lockShardOfAllTenants(shard)
	defer unlock()
	for _, sh := range locked {
		for ks := range sh.keyspaces.All() {
			for sess := range ks.sessions.All() {
				sess.drop(sh)
			}
			for l := range ks.locks.All() {
				l.drop(sh)
			}
		}
		sh.dropValues(0)
		clear(sh.watches.entries)
		sh.maxPurgedToken = 0
		clear(sh.removalRevisions[:])
	}
}

func (s *Store) restoreFlush(r *record) {
	var c command.Command = &command.Flush{Header: command.Header{Keyspace: r.keyspace}, ByPrefix: r.kind == recFlushPrefix}
	if r.kind == recFlushTenant {
		c = &command.FlushTenant{Header: command.Header{Keyspace: r.keyspace}}
	}
	locked, unlock := lockShards(r.shards, s.tenant(r.keyspace.Tenant))
	defer unlock()
	for _, sh := range locked {
		sh.flush(c, r.revision)
	}
}

func (s *Store) restoreEntry(r *record) {
	c := &command.Header{Keyspace: r.keyspace, Key: r.key}
	sh := s.shard(c)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.revision = max(sh.revision, r.revision)
	switch r.kind {
	case recSessionMeta, recSessionData:
		sh.restoreSession(r, c)
	case recSessionDelete:
		if sess := sh.peekSession(c); sess != nil {
			sess.drop(sh)
		}
		sh.maxPurgedToken = max(sh.maxPurgedToken, r.revision)
	case recLockGrant, recLockRelease, recLockDelete:
		sh.restoreLock(r, c)
	default:
		sh.restoreValue(r, c)
	}
}

func (sh *shard) restoreSession(r *record, c *command.Header) {
	ks, restored := sh.ensureKeyspace(c), r.session
	sess := ks.sessions.Get(stringOf(c.Key))
	if sess == nil {
		sess = &session{keyspace: ks, key: string(c.Key)}
		ks.sessions.Insert(sess)
	}
	existing := max(sess.fencingToken, sess.destroyRevision)
	if max(restored.fencingToken, restored.destroyRevision) < existing {
		// The removal record of the previous entry is missing: see IsTransient.
		sh.maxPurgedToken = max(sh.maxPurgedToken, existing)
	}
	sess.expiresAt = restored.expiresAt
	sess.fencingToken = restored.fencingToken
	sess.destroyRevision = restored.destroyRevision
	sess.tombstoneUntil = restored.tombstoneUntil
	sess.owner = restored.owner
	sess.protected = restored.protected
	sess.lastUse = restored.lastUse
	sess.imported = restored.imported
	if sess.imported {
		sh.noteImport(sess)
	}
	sh.setHolder(sess, restored.holder)
	if restored.holder != nil {
		// Waiters are not recorded, and the holder's destroy may reach this store before they poll.
		sess.waitersUntil = restored.holder.expiresAt
		sess.mayReleaseLate = true
	}
	if r.kind != recSessionMeta {
		sh.setData(sess, slices.Clone(restored.data))
		sess.dataRevision = restored.dataRevision
		sess.firstRevision = restored.firstRevision
		if restored.data != nil {
			sess.setLabel(restored.labelText())
		}
		sess.dirty = false // the data is already recorded
	}
	sh.revision = max(sh.revision, sess.fencingToken, sess.destroyRevision, sess.dataRevision)
	// The next sweep drops the entry if it has expired. The time is not known here.
	sh.deadlines.schedule(sess, max(sess.purgeTime(), 1))
	sh.chargeSession(sess, sess.estimateCost())
}

func (sh *shard) restoreLock(r *record, c *command.Header) {
	l := sh.peekLock(c)
	switch {
	case r.kind == recLockGrant:
		l = sh.ensureLock(l, c)
	case l == nil:
		return
	}
	l.removeExpired(r.now)
	if r.kind == recLockDelete || r.kind == recLockGrant && !r.shared {
		// The record supersedes all earlier holders.
		l.holders = nil
		l.byToken = nil
		l.holderBytes = 0
		l.weight = 0
	}
	l.release(r.data)
	for _, h := range r.holders {
		l.release([]byte(h.token))
		l.add(h)
		l.shared = r.shared
		sh.revision = max(sh.revision, h.fencingToken)
	}
	sh.reconcileLock(l)
}

func (sh *shard) restoreValue(r *record, c *command.Header) {
	sh.watches.invalidate(c)
	v := sh.peekValue(c)
	if r.kind == recValue || r.kind == recHash {
		old := v
		v = newValueOf(r)
		sh.putValue(c, old, v)
	}
	if v.IsNil() {
		return // a later record removed it
	}
	switch r.kind {
	case recValueDelete:
		sh.markRemoved(v.Key(), r.revision)
		sh.unlinkValue(sh.lookupBucket(c), v)
		return
	case recValueMeta:
		// An expiry does not change the revision. The record's is older if the value comes from a
		// later snapshot, and the appends that follow that snapshot must still find their base.
		sh.setExpiry(sh.lookupBucket(c), v, r.expiresAt)
		return
	case recValueAppend:
		if v.hash() != nil || v.Revision != r.baseRevision || v.length() != r.baseLength {
			return // already applied, or superseded by a later record
		}
		v = sh.extend(c, v, r.data)
	case recHash, recHashSet, recHashDelete:
		if v.hash() == nil {
			return // a later record replaced it
		}
		if r.kind == recHashDelete {
			sh.removeFields(c, v, r.fields)
		} else {
			sh.setFields(c, v, r.fields)
		}
	}
	v.Revision = r.revision
}

// newValueOf returns the string of a recValue, or the hash of a recHash without its fields.
func newValueOf(r *record) (v value) {
	if r.kind == recHash {
		v = newHash(r.key)
	} else {
		v = newString(r.key, cloneUnlessPackable(r.data, r.uncompressedLen), r.uncompressedLen)
	}
	v.ExpiresAt = r.expiresAt
	v.Retention = r.retention
	return v
}
