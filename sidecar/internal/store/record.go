package store

import (
	"errors"
	"sync"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// recordKind is the first byte of an encoded record. The values are permanent, and those from 0x80
// up are reserved for the cluster's WAL.
type recordKind byte

const (
	recSession     recordKind = 1  // a session's metadata and lock
	recSessionData recordKind = 2  // a complete session
	recSessionGone recordKind = 3  // removal of a session
	recValue       recordKind = 4  // a string
	recHash        recordKind = 5  // a complete hash
	recFields      recordKind = 6  // hash fields that were set
	recNoFields    recordKind = 7  // hash fields that were deleted
	recValueMeta   recordKind = 8  // a value's expiry and revision
	recValueGone   recordKind = 9  // removal of a value
	recAppended    recordKind = 10 // bytes appended to a string
	recFlushIn     recordKind = 11 // removal of a bucket's values from a set of shards
	recFlushTenant recordKind = 12 // removal of a tenant's values from a set of shards
	recHold        recordKind = 13 // a lock grant or renewal
	recHoldGone    recordKind = 14 // removal of expired holders, and optionally a release
	recLockGone    recordKind = 15 // removal of a lock with all its holders
	recTogether    recordKind = 16 // a batch of records that is persisted atomically
	recNoValues    recordKind = 17 // values are no longer persisted; discards earlier ones
	recClear       recordKind = 18 // empties a shard before its snapshot is installed
	recState       recordKind = 19 // the revision counters of a tenant's shard

	maxRecordKind = recState
)

// A record is the image of one entry after a change, or says that the entry is gone. Records make a
// store durable: replaying all records in their order restores its entries. A snapshot and all
// records since it began restore them too. It does no harm to replay records twice, as long as
// their order stays the same.
type record struct {
	kind  recordKind
	space command.Keyspace
	key   []byte
	stamp uint64 // of the change

	session *session
	holds   []hold
	shared  bool  // the lock is
	now     int64 // when a hold was granted or released

	at     int64    // expiry of a value
	plain  int      // length of data before compression; 0: not compressed
	data   []byte   // of a string, or appended to it; the token of a released hold
	from   uint64   // version of a string before an append. The record changes no other string
	before int      // length of a string before an append
	fields [][]byte // of a hash: names and values, or only names. Of a step: its records

	about command.ShardSet // of a flush
	shard int
	state *shard // has the stamps of the shard
}

// IsTransient reports whether a record changes only the lock and the expiry of a session. It
// returns false for records of a session's data or destruction.
func IsTransient(b []byte) bool {
	if len(b) == 0 {
		return false
	}
	switch recordKind(b[0]) {
	case recSession, recSessionGone:
		return true
	case recSessionData:
		r, err := readRecord(b)
		return err == nil && r.session.data == nil && r.session.destroyed == 0
	}
	return false
}

// IsCache reports whether a record is about values. A journal can leave such records out.
func IsCache(b []byte) bool {
	kind := kindOfRecord(b)
	if kind == recTogether { // only values have multi-key operations
		kind = kindOfRecord(findBytesField(b, tagNestedRecord))
	}
	switch kind {
	case recValue, recHash, recFields, recNoFields, recValueMeta, recValueGone, recAppended,
		recFlushIn, recFlushTenant:
		return true
	}
	return false
}

// NoValues returns the record that marks where a journal begins to leave values out. Without it, a
// later start would restore old values that clients have replaced since.
func NoValues() []byte { return []byte{byte(recNoValues)} }

// ErrRecord is returned when a record cannot be decoded.
var ErrRecord = errors.New("invalid record")

// OnChange makes the store hand a record of each change to sink, which must copy what it keeps. The
// shard of the entry is held during the call, so the records of one key come in the order of its
// changes. It must be called before the store is used.
func (s *Store) OnChange(sink func(record []byte)) {
	s.sink, s.apart = func(_ int, record []byte) { sink(record) }, false
}

// OnCopy is like OnChange for a store whose shards are copied to different hosts. sink also gets
// the shard that the record changes. A change of several shards gives one record for each. The
// store evicts only values of shards for which evicts returns true.
func (s *Store) OnCopy(sink func(shard int, record []byte), evicts func(shard int) bool) {
	s.sink, s.apart, s.evicts = sink, true, evicts
}

// maxScratch is the size of the largest encoding buffer that is reused.
const maxScratch = 16 << 10

var scratch = sync.Pool{New: func() any { return new([]byte) }}

func (sh *shard) note(r record) {
	if sh.store.sink == nil {
		return
	}
	sh.changed = true
	buf := scratch.Get().(*[]byte)
	*buf = r.append((*buf)[:0])
	if sh.step == nil {
		sh.store.sink(sh.number, *buf)
	} else {
		*sh.step = appendNestedRecord(*sh.step, *buf)
	}
	if cap(*buf) <= maxScratch {
		scratch.Put(buf)
	}
}

// together runs f and makes one record of all records that f makes in the given shards, so that
// they are replayed all or none: half a rename would lose the value. The caller holds the shards.
// It reports whether f made any record.
func (s *Store) together(shards []*shard, f func()) (changed bool) {
	step := []byte{byte(recTogether)}
	for _, sh := range shards {
		sh.changed = false
		if !s.apart {
			sh.step = &step
		}
	}
	f()
	for _, sh := range shards {
		sh.step = nil
		changed = changed || sh.changed
	}
	if len(step) > 1 {
		s.sink(-1, step)
	}
	return changed
}
