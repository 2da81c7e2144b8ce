package store

import (
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

type sessionRef struct {
	keyspace command.Keyspace
	id       string
}

// Salvage rebuilds a store from a sequence of records that has gaps. It is not safe for concurrent
// use.
type Salvage struct {
	store *Store
	// current holds the sessions whose last complete record cannot have been superseded in a gap.
	current map[sessionRef]struct{}
}

// NewSalvage returns an empty Salvage.
func NewSalvage() *Salvage {
	return &Salvage{store: New(Limits{}), current: make(map[sessionRef]struct{})}
}

// Restore replays an intact record.
func (s *Salvage) Restore(b []byte) error {
	r, err := decodeRecord(b)
	if err != nil {
		return err
	}
	switch r.kind {
	case recBatch:
		for i := 0; err == nil && i < len(r.fields); i++ {
			err = s.Restore(r.fields[i])
		}
		return err
	case recSessionData:
		s.current[sessionRef{r.keyspace, string(r.key)}] = struct{}{}
	case recSessionDelete:
		delete(s.current, sessionRef{r.keyspace, string(r.key)})
	}
	return s.store.Restore(b)
}

// SkipGap accounts for a gap in a log, which may have destroyed any session so far.
func (s *Salvage) SkipGap() { clear(s.current) }

// SuspendGrants keeps named locks from getting new holders before the given time, because a lost
// record may have granted any of them.
func (s *Salvage) SuspendGrants(until int64) {
	s.store.tenant("default") // the time is recorded with the shards of any tenant, so one must exist
	s.store.suspendGrants(until)
}

// SalvageCounts describes the outcome of a Salvage.
type SalvageCounts struct {
	Sessions, Locks, Values int // that were kept
	// StaleSessions were dropped, because a lost record may have changed or destroyed them.
	StaleSessions int
}

// EmitRecords emits the salvaged store, without its stale sessions. It converts the records as
// [Rebase] does, which fences off the writers of sessions that are missing.
func (s *Salvage) EmitRecords(now, offset int64, emit func(record []byte) error) (n SalvageCounts, err error) {
	err = s.store.EmitRecords(func(b []byte) error {
		r, err := decodeRecord(b)
		if err != nil {
			return err
		}
		if r.kind == recSessionData && r.session.exists(now+offset) {
			if _, ok := s.current[sessionRef{r.keyspace, string(r.key)}]; !ok {
				n.StaleSessions++
				return nil
			}
			n.Sessions++
		}
		switch r.kind {
		case recLockGrant:
			n.Locks++
		case recValue, recHash:
			n.Values++
		}
		if b, err = Rebase(b, now, offset); err != nil {
			return err
		}
		return emit(b)
	})
	return n, err
}

// suspendGrants extends the time until which named locks get no new holders.
func (s *Store) suspendGrants(until int64) {
	for {
		current := s.grantsSuspendedUntil.Load()
		if until <= current || s.grantsSuspendedUntil.CompareAndSwap(current, until) {
			return
		}
	}
}

// unknownHolder stands for the holders whose grants a repair may have lost.
func unknownHolder(now, until int64) *lockHolder {
	return &lockHolder{acquiredAt: now, expiresAt: until, client: &command.ClientInfo{SAPI: "journal repair"}}
}
