package cluster

import (
	"cmp"
	"encoding/binary"
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"
)

// Disk keeps the records of an Engine. A nil Disk means memory only.
type Disk interface {
	// Take adds a record. It must copy what it keeps.
	Take(record []byte)
	// Flush makes the taken records as safe as the configuration demands. It returns true if that
	// is done at once. Otherwise it calls then from another goroutine when it is done. It is not
	// called again before that.
	Flush(then func()) bool
}

// The records of an Engine on disk. Their kinds differ from those of the store's records, which are
// in the same files.
const (
	recBase   byte = 0x80 + iota // start of a replica's log: group, id, base, ahead
	recEntry                     // group, entry
	recState                     // group, term, vote, commit
	recAhead                     // group, id, ahead
	recClock                     // group, offset of its time
	recOrigin                    // 0, origin
)

// replay is a replica on disk.
type replay struct {
	id      uint64
	base    base
	ahead   position
	hard    *pb.HardState
	entries []*pb.Entry
	damage  error // why the log cannot be used
}

// Restore reads a record from disk. All records must be passed in their order before Start.
func (e *Engine) Restore(record []byte) error {
	r := newReader(record)
	kind, n := r.Byte(), r.group()
	if r.Err != nil {
		return r.Err
	}
	was := &e.kept[n]
	switch kind {
	case recBase:
		x := replay{id: r.Uint(), base: r.base(), ahead: r.position()}
		if r.Err == nil && hostOf(x.id) != e.cfg.ID {
			return fmt.Errorf("the journal belongs to node %s, and this is node %s: empty the data directory to join as a new host",
				hostName(hostOf(x.id)), hostName(e.cfg.ID))
		}
		if x.id == was.id {
			x.hard = was.hard
		}
		if r.Err == nil {
			*was = x
		}
	case recAhead:
		was.id, was.ahead = r.Uint(), r.position()
	case recOrigin:
		e.origin = r.Uint()
	case recClock:
		c := &e.groups[n].clock
		c.kept = r.Int()
		c.offset.Store(c.kept)
	case recState:
		was.hard = &pb.HardState{Term: new(r.Uint()), Vote: new(r.Uint()), Commit: new(r.Uint())}
	case recEntry:
		entry := r.entry()
		entry.Data = append([]byte(nil), entry.Data...)
		if r.Err == nil {
			was.add(entry)
		}
	default:
		r.Fail("a record's kind is unknown; a newer version may have written it")
	}
	return r.Err
}

// Discard drops all that Restore has read, because the disk is damaged. This host then gets new
// replicas. Discard returns false, and does nothing, if the other hosts can't be a majority.
func (e *Engine) Discard() bool {
	if len(e.cfg.Hosts()) < most {
		return false
	}
	for n := range e.kept {
		e.kept[n] = replay{id: max(e.kept[n].id, e.cfg.ID+1), ahead: dropped}
	}
	return true
}

// add adds an entry. It replaces all entries from its index on.
func (x *replay) add(entry *pb.Entry) {
	switch at, end := entry.GetIndex(), x.base.index+uint64(len(x.entries)); {
	case at <= x.base.index: // a snapshot contains it already
	case at <= end+1:
		x.entries = append(x.entries[:at-x.base.index-1], entry)
		if x.ahead != dropped && at <= x.ahead.index && entry.GetTerm() > x.ahead.term {
			x.ahead = spoiled // see group.extend
		}
	default:
		x.damage = fmt.Errorf("the log on the disk lacks the entries after %d", end)
	}
}

// reopen starts the replica that was read from the disk. It panics if the log is damaged: see
// guard.
func (g *group) reopen(x *replay) {
	switch {
	case x.ahead == dropped:
		g.drop()
	case x.damage != nil:
		panic(x.damage)
	case x.id != 0:
		g.open(x.id, x.storage(), x.ahead)
		g.doubtful, g.restored = g.e.cfg.Doubtful, true
	}
}

// storage returns the log that was read.
func (x *replay) storage() *storage {
	s := newStorage(x.base)
	s.append(x.entries)
	s.hard = &pb.HardState{Term: new(x.base.term), Commit: new(x.base.index)}
	if x.hard != nil {
		last, _ := s.LastIndex()
		commit := min(max(x.hard.GetCommit(), x.base.index), last)
		s.hard = &pb.HardState{Term: x.hard.Term, Vote: x.hard.Vote, Commit: new(commit)}
	}
	return s
}

// emit encodes the whole replica. The store may be ahead of the log up to the given position.
func (x *replay) emit(n int, ahead position, emit func(record []byte)) {
	emit(x.start(n, ahead))
	emit(encodeState(n, x.hard))
	for _, entry := range x.entries {
		emit(appendEntry(appendHead(nil, recEntry, n), entry))
	}
}

// start encodes the start of the log.
func (x *replay) start(n int, ahead position) []byte {
	return appendUint(x.base.append(appendUint(appendHead(nil, recBase, n), x.id)), ahead.index, ahead.term)
}

func encodeAhead(n int, id uint64, ahead position) []byte {
	return appendUint(appendHead(nil, recAhead, n), id, ahead.index, ahead.term)
}

func encodeOrigin(origin uint64) []byte { return appendUint(appendHead(nil, recOrigin, 0), origin) }

func encodeClock(n int, offset int64) []byte {
	return binary.AppendVarint(appendHead(nil, recClock, n), offset)
}

func encodeState(n int, s *pb.HardState) []byte {
	return appendUint(appendHead(nil, recState, n), s.GetTerm(), s.GetVote(), s.GetCommit())
}

func appendHead(b []byte, kind byte, group int) []byte {
	return appendUint(append(b, kind), uint64(group))
}

func (e *Engine) take(record []byte) {
	if e.cfg.Disk != nil {
		e.cfg.Disk.Take(record)
		e.unsafe = true
	}
}

// image returns the replica for the disk.
func (g *group) image() replay {
	if g.node == nil {
		return replay{id: g.id, ahead: dropped}
	}
	b := g.log.base()
	return replay{id: g.id, base: b, hard: g.log.hard, entries: g.log.after(b.index)}
}

// Snapshot helps to copy everything that is kept on disk. Call it before the store's shards are
// copied. It returns a function to call after the copy, which emits the records that complete it.
func (e *Engine) Snapshot() func(emit func(record []byte)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	var all [Groups]replay
	for n := range e.groups {
		all[n] = e.groups[n].image()
	}
	origin := e.origin
	return func(emit func([]byte)) {
		emit(encodeOrigin(origin))
		for n := range all {
			if x := &all[n]; x.id != 0 {
				x.emit(n, cmp.Or(x.ahead, e.reach(n, x.id)), emit)
				emit(encodeClock(n, e.groups[n].clock.offset.Load()))
			}
		}
	}
}

// reach returns the position up to which a copy of the store that ends now may be ahead of a
// replica's log.
func (e *Engine) reach(n int, id uint64) position {
	e.mu.Lock()
	defer e.mu.Unlock()
	g := &e.groups[n]
	ahead := spoiled
	g.guard(func() { ahead = g.logAll() })
	if g.node != nil { // older records in the log are read after the copy, and must not count
		e.take(encodeAhead(n, g.id, ahead))
	}
	e.round()
	if g.id != id {
		return spoiled
	}
	return ahead
}
