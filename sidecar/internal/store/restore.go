package store

import (
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// Restore replays one record of this store. It returns an error that wraps ErrRecord when it is not
// one; then nothing of it has an effect that could be mistaken for a record's.
func (s *Store) Restore(b []byte) error {
	r, err := readRecord(b)
	if err != nil {
		return err
	}
	switch r.kind {
	case recTogether:
		for _, part := range r.fields {
			if err := s.Restore(part); err != nil {
				return err
			}
		}
	case recNoValues:
		s.each(&command.FlushTenant{}, func(w *walk) bool {
			w.dropValues(w.stamp)
			return true
		})
	case recClear:
		s.Clear(r.shard)
	case recState:
		s.tenant(r.space.Tenant).shards[r.shard].restoreState(r.state)
	case recFlushIn, recFlushTenant:
		s.restoreFlush(&r)
	default:
		s.restoreEntry(&r)
	}
	return nil
}

func (sh *shard) restoreState(state *shard) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.stamp, sh.forgotten = max(sh.stamp, state.stamp), max(sh.forgotten, state.forgotten)
	for i := range sh.removed {
		sh.removed[i] = max(sh.removed[i], state.removed[i])
	}
}

// Clear drops everything in one shard of all tenants, without a record. It keeps the last stamps: a
// client that knows a stamp must never see it again for something else.
func (s *Store) Clear(shard int) {
	held, release := s.lockOfAll(shard)
	defer release()
	for _, sh := range held {
		for _, sp := range sh.spaces {
			for _, x := range sp.sessions {
				x.drop(sh)
			}
			for _, l := range sp.locks {
				l.drop(sh)
			}
		}
		sh.dropValues(0)
		clear(sh.watches.entries)
		sh.forgotten = 0
		clear(sh.removed[:])
	}
}

func (s *Store) restoreFlush(r *record) {
	var c command.Command = &command.Flush{Header: command.Header{Keyspace: r.space}}
	if r.kind == recFlushTenant {
		c = &command.FlushTenant{Header: command.Header{Keyspace: r.space}}
	}
	held, release := lockShards(r.about, s.tenant(r.space.Tenant))
	defer release()
	for _, sh := range held {
		sh.flush(c, r.stamp)
	}
}

func (s *Store) restoreEntry(r *record) {
	c := &command.Header{Keyspace: r.space, Key: r.key}
	sh := s.shard(c)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.stamp = max(sh.stamp, r.stamp)
	switch r.kind {
	case recSession, recSessionData:
		sh.restoreSession(r, c)
	case recSessionGone:
		if sp := sh.space(c); sp != nil && sp.sessions[string(c.Key)] != nil {
			sp.sessions[string(c.Key)].drop(sh)
		}
		sh.forgotten = max(sh.forgotten, r.stamp)
	case recHold, recHoldGone, recLockGone:
		sh.restoreLock(r, c)
	default:
		sh.restoreValue(r, c)
	}
}

func (sh *shard) restoreSession(r *record, c *command.Header) {
	sp, image := sh.makeSpace(c), r.session
	x := sp.sessions[string(c.Key)]
	if x == nil {
		x = &session{space: sp, key: string(c.Key)}
		sp.sessions[x.key] = x
	}
	if known := max(x.grant, x.destroyed); max(image.grant, image.destroyed) < known {
		// The removal record of the previous entry is missing: see IsTransient.
		sh.forgotten = max(sh.forgotten, known)
	}
	x.expiresAt, x.grant, x.destroyed, x.tombstone = image.expiresAt, image.grant, image.destroyed, image.tombstone
	x.replaced = image.replaced
	sh.setHold(x, image.hold)
	if r.kind != recSession {
		sh.setData(x, slices.Clone(image.data))
		x.written, x.mergeable = image.written, image.mergeable
		if image.data != nil {
			x.setLabel(image.labelText())
		}
		x.fresh = false // this record has it
	}
	sh.stamp = max(sh.stamp, x.grant, x.destroyed, x.written)
	// The next sweep drops the entry if it has expired. The time is not known here.
	sh.due.schedule(x, max(x.end(), 1))
	sh.recharge(&x.cost, x.costs())
}

func (sh *shard) restoreLock(r *record, c *command.Header) {
	l := sh.knownLock(c)
	switch {
	case r.kind == recHold:
		l = sh.makeLock(l, c)
	case l == nil:
		return
	}
	l.prune(r.now)
	if r.kind == recLockGone || r.kind == recHold && !r.shared {
		l.list, l.byToken, l.cost = nil, nil, 0 // the holders before it are gone
	}
	l.release(r.data)
	for _, h := range r.holds {
		l.release([]byte(h.token))
		l.add(h)
		l.shared = r.shared
		sh.stamp = max(sh.stamp, h.fence)
	}
	sh.settleLock(l)
}

func (sh *shard) restoreValue(r *record, c *command.Header) {
	sh.watches.invalidate(c)
	v := sh.value(c)
	if r.kind == recValue || r.kind == recHash {
		if v == nil {
			v = sh.link(c)
		}
		v.data, v.plain, v.tail, v.hash = slices.Clone(r.data), r.plain, nil, nil
		if r.kind == recHash {
			v.hash = newFields()
		}
		sh.chargeValue(v, v.baseCost())
		sh.schedule(v, r.at)
	}
	if v == nil {
		return // a later record removed it
	}
	switch r.kind {
	case recValueGone:
		sh.markRemoved(v.key, r.stamp)
		sh.unlink(v)
		return
	case recValueMeta:
		sh.schedule(v, r.at)
	case recAppended:
		if v.hash != nil || v.stamp != r.from || v.length() != r.before {
			return // the string has the bytes already, or a later record replaced it
		}
		v.extend(r.data)
		sh.chargeValue(v, v.baseCost())
	case recHash, recFields, recNoFields:
		if v.hash == nil {
			return // a later record replaced it
		}
		sh.restoreFields(v, r)
	}
	v.stamp = r.stamp
}

func (sh *shard) restoreFields(v *value, r *record) {
	if r.kind == recNoFields {
		for _, name := range r.fields {
			sh.removeField(v, name)
		}
		return
	}
	for i := 0; i+1 < len(r.fields); i += 2 {
		sh.setField(v, field{string(r.fields[i]), slices.Clone(r.fields[i+1])})
	}
}
