package store

import (
	"bytes"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// LossKind is what a record that cannot be read may have changed.
type LossKind string

// The kinds of loss.
const (
	LostValue   LossKind = "value"
	LostSession LossKind = "session" // a change to one session that did not destroy it
	LostLock    LossKind = "lock"
	LostUnknown LossKind = "unknown" // any number of records of any kind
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

// SkipUnknown accounts for a gap in a log, which may have destroyed any session so far.
func (s *Salvage) SkipUnknown() { clear(s.current) }

// SkipCorrupt accounts for a record that failed its checksum, unless it returns LostUnknown.
//
// The contents of b cannot be trusted, but its structure can if it is exactly what the encoder
// produces: the kinds have different fields, so corruption would have to change several tags and
// lengths consistently to turn one into another.
func (s *Salvage) SkipCorrupt(b []byte) LossKind {
	r, err := decodeRecord(b)
	switch {
	case err != nil:
		return LostUnknown
	case r.kind == recBatch && isBatchOfValues(b, r.fields):
		return LostValue
	case r.kind == recBatch, !bytes.Equal(r.append(nil), b):
		return LostUnknown
	case IsValueRecord(b):
		return LostValue
	case r.kind == recLockGrant, r.kind == recLockRelease, r.kind == recLockDelete:
		return LostLock
	case r.kind == recSessionData && r.session.data != nil && r.session.dataRevision != 0:
		delete(s.current, sessionRef{r.keyspace, string(r.key)})
		return LostSession
	case r.kind == recSessionMeta && r.session.expiresAt != 0 && r.session.destroyRevision == 0:
		return LostSession
	}
	return LostUnknown
}

func isBatchOfValues(b []byte, records [][]byte) bool {
	encoded := []byte{byte(recBatch)}
	for _, nested := range records {
		r, err := decodeRecord(nested)
		if err != nil || !IsValueRecord(nested) {
			return false
		}
		encoded = appendNestedRecord(encoded, r.append(nil))
	}
	return len(records) > 0 && bytes.Equal(encoded, b)
}

// SuspendGrants keeps named locks from getting new holders before the given time, because a lost
// record may have granted any of them.
func (s *Salvage) SuspendGrants(until int64) {
	s.store.tenant("default") // the time is recorded with the shards of any tenant, so one must exist
	s.store.suspendGrants(until)
}

// SalvageCounts describes the outcome of a Salvage.
type SalvageCounts struct {
	Sessions, Locks, Values int // that were kept
	// StaleSessions are intact, but a lost record may have changed or destroyed them.
	StaleSessions int
}

// EmitRecords emits the salvaged store, without its stale sessions unless keepStale is set. It
// converts the records as [Rebase] does, which fences off the writers of sessions that are missing.
func (s *Salvage) EmitRecords(now, offset int64, keepStale bool, emit func(record []byte) error) (n SalvageCounts, err error) {
	err = s.store.EmitRecords(func(b []byte) error {
		r, err := decodeRecord(b)
		if err != nil {
			return err
		}
		if r.kind == recSessionData && r.session.exists(now+offset) {
			if _, ok := s.current[sessionRef{r.keyspace, string(r.key)}]; !ok {
				n.StaleSessions++
				if !keepStale {
					return nil
				}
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
