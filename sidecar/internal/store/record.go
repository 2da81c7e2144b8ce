package store

import (
	"errors"
	"slices"
	"sync"

	"github.com/coatcheck/coatcheck/sidecar/internal/varint"
)

type recordKind byte

const (
	recShard       recordKind = iota + 1 // used by format 1 in place of recState
	recSession                           // everything but the data
	recSessionData                       // everything
	recSessionGone
	recValue     // a string
	recHash      // a hash with all fields
	recFields    // fields of a hash that were set
	recNoFields  // fields of a hash that were removed
	recValueMeta // expiry and stamp
	recValueGone
	recFlush // of all shards; used by older versions in place of recFlushIn
	recLock  // used by format 1 in place of recHold: a lock with all holders
	recLockGone
	recTogether    // records of one step on several keys, each with its length first
	recNoValues    // no values are kept from here on; earlier values are gone
	recFlushIn     // a flush of some shards
	recClear       // the shard is empty; its entries follow
	recHold        // a hold that was granted or renewed, and when
	recHoldGone    // holds that had expired by a time, and optionally one released then
	recAppended    // bytes appended to a string
	recFlushTenant // a flush of all values of a tenant in some shards
	recState       // the stamps of a tenant's shard
	recLabelled    // everything of a session that has a label
)

// A record is the image of one entry after a change, or says that the entry is gone. Records make a
// store durable: replaying all records in their order restores its entries. A snapshot and all
// records since it began restore them too. It does no harm to replay records twice, as long as
// their order stays the same.
type record struct {
	kind  recordKind
	space Space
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

	about ShardSet // of a flush
	shard int
	state *shard // has the stamps of the shard
}

func (x *coder) record(r *record) {
	switch x.code((*byte)(&r.kind)); r.kind {
	case recNoValues:
		return
	case recTogether: // is written by note
		for len(x.B) > 0 {
			part := x.Bytes()
			if len(part) > 0 && recordKind(part[0]) == recTogether {
				x.Fail("a step is within a step")
			}
			r.fields = append(r.fields, part)
		}
		return
	case recState:
		x.code(&r.space.Tenant)
		fallthrough
	case recShard, recClear:
		if x.size(&r.shard); r.shard >= Shards {
			x.Fail("there is no such shard")
		}
		if r.kind == recState {
			if !x.writes {
				r.state = new(shard)
			}
			x.code(&r.state.stamp, &r.state.forgotten)
			for i := range r.state.removed {
				x.code(&r.state.removed[i])
			}
		}
		return
	}
	switch x.code(&r.space.Tenant, &r.space.Bucket, &r.key); r.kind {
	case recSession, recSessionData, recLabelled:
		if !x.writes {
			r.session = new(session)
		}
		x.session(r.session, r.kind)
	case recHold:
		x.code(&r.now)
		x.flags(&r.shared)
		if !x.writes {
			r.holds = make([]hold, 1)
		}
		if x.hold(&r.holds[0]); r.holds[0].token == "" {
			x.Fail("a hold has no token")
		}
	case recLock:
		x.flags(&r.shared)
		for i := range list(x, &r.holds, 1) {
			x.hold(&r.holds[i])
		}
	case recHoldGone:
		x.code(&r.now, &r.data)
	case recValue:
		x.code(&r.at, &r.stamp)
		x.size(&r.plain)
		x.code(&r.data)
	case recValueMeta:
		x.code(&r.at, &r.stamp)
	case recAppended:
		x.size(&r.before)
		x.code(&r.from, &r.stamp, &r.data)
	case recHash:
		x.code(&r.at, &r.stamp)
		x.pairs(&r.fields)
	case recFields, recNoFields:
		x.code(&r.stamp)
		for i := range list(x, &r.fields, 1) {
			x.code(&r.fields[i])
		}
	case recSessionGone, recValueGone, recLockGone, recFlush:
		x.code(&r.stamp)
	case recFlushIn, recFlushTenant:
		x.code(&r.stamp)
		x.shards(&r.about)
	default:
		x.Fail("its kind is unknown; a newer version may have written it")
	}
}

// pairs codes names and values, with the number of pairs first.
func (x *coder) pairs(fields *[][]byte) {
	n := len(*fields) / 2
	if x.size(&n); !x.writes {
		if n > len(x.B)/2 {
			x.Fail("a count is beyond its end")
			return
		}
		*fields = make([][]byte, 2*n)
	}
	for i := range *fields {
		x.code(&(*fields)[i])
	}
}

// session codes what a record of this kind has of a session.
func (x *coder) session(s *session, kind recordKind) {
	x.code(&s.expiresAt, &s.grant, &s.destroyed, &s.tombstone)
	x.hold(&s.hold)
	if kind == recLabelled {
		if !x.writes {
			s.label = new(label)
		}
		x.code(&s.label.text)
	}
	if kind != recSession {
		x.optional(&s.data)
	}
	if !x.writes && len(x.B) == 0 {
		return // older versions did not write the remaining fields
	}
	if kind != recSession && s.data != nil {
		x.code(&s.written)
		x.flags(&s.mergeable)
	}
	if present(x, &s.replaced) {
		x.code(&s.replaced.graceEnd, &s.replaced.successor)
	}
}

func (x *coder) hold(h *hold) {
	if x.code(&h.token); h.token == "" {
		return
	}
	x.code(&h.fence, &h.since, &h.until)
	if !x.writes {
		h.who = new(Who)
	}
	known := h.who.Presence != 0
	x.flags(&h.bound, &h.ended, &known)
	x.code(&h.who.PID, &h.who.SAPI, &h.who.Script)
	if known {
		x.code(&h.who.Presence)
	}
}

func (r *record) append(b []byte) []byte {
	x := writerTo(b)
	x.record(r)
	return x.out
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
	if len(b) == 0 {
		return false
	}
	kind := recordKind(b[0])
	if kind == recTogether {
		x := readerOf(b[1:], ErrRecord)
		return IsCache(x.Bytes()) // steps on several keys are steps on values
	}
	return kind >= recValue && kind <= recFlush || slices.Contains([]recordKind{recFlushIn, recFlushTenant, recAppended}, kind)
}

// NoValues returns the record that marks where a journal begins to leave values out. Without it, a
// later start would restore old values that clients have replaced since.
func NoValues() []byte { return []byte{byte(recNoValues)} }

// ErrRecord is returned when bytes are not a record of this version.
var ErrRecord = errors.New("not a record")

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
		*sh.step = varint.AppendBytes(*sh.step, *buf)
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
