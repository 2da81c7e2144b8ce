package cluster

import (
	"cmp"
	"errors"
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

// A WAL record is a kind byte followed by a walRecord. The kinds are permanent. They start at 0x80
// because the store's records share the same files.
const (
	recBase   byte = 0x80 // starts a replica's log: ReplicaID, Snapshot
	recEntry  byte = 0x81 // Entry
	recState  byte = 0x82 // Term, Vote, Commit
	recAhead  byte = 0x83 // ReplicaID, Ahead
	recClock  byte = 0x84 // ClockOffset
	recOrigin byte = 0x85 // ClusterUUID
)

// walRecord is the body of a WAL record. It evolves by the rules in message.go.
type walRecord struct {
	Group       int              `cbor:"1,keyasint,omitempty"`
	ReplicaID   uint64           `cbor:"2,keyasint,omitempty"`
	Snapshot    snapshotMetadata `cbor:"3,keyasint,omitzero"`
	Entry       logEntry         `cbor:"4,keyasint,omitempty"`
	Term        uint64           `cbor:"5,keyasint,omitempty"`
	Vote        uint64           `cbor:"6,keyasint,omitempty"`
	Commit      uint64           `cbor:"7,keyasint,omitempty"`
	Ahead       logPosition      `cbor:"8,keyasint,omitempty"`
	ClockOffset int64            `cbor:"9,keyasint,omitempty"`
	ClusterUUID uint64           `cbor:"10,keyasint,omitempty"`
}

func (r *walRecord) validate() error { return errors.Join(validateGroup(r.Group), r.Entry.validate()) }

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
	kind, body := splitKind(record)
	var r walRecord
	if _, err := decodeMessage(body, &r); err != nil {
		return err
	}
	was := &e.kept[r.Group]
	switch kind {
	case recBase:
		x := replay{id: r.ReplicaID, base: r.Snapshot.toBase(), ahead: r.Snapshot.Ahead.toPosition()}
		if hostOf(x.id) != e.cfg.ID {
			return fmt.Errorf("the journal belongs to node %s, and this is node %s: empty the data directory to join as a new host",
				hostName(hostOf(x.id)), hostName(e.cfg.ID))
		}
		if x.id == was.id {
			x.hard = was.hard
		}
		*was = x
	case recAhead:
		was.id, was.ahead = r.ReplicaID, r.Ahead.toPosition()
	case recOrigin:
		e.origin = r.ClusterUUID
	case recClock:
		c := &e.groups[r.Group].clock
		c.kept = r.ClockOffset
		c.offset.Store(c.kept)
	case recState:
		was.hard = &pb.HardState{Term: new(r.Term), Vote: new(r.Vote), Commit: new(r.Commit)}
	case recEntry:
		was.add(r.Entry.toRaft())
	default:
		return fmt.Errorf("%w: unknown WAL record kind %#x, possibly from a newer version", errMessage, kind)
	}
	return nil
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
		emit(appendWALEntry(nil, n, entry))
	}
}

// start encodes the start of the log.
func (x *replay) start(n int, ahead position) []byte {
	return appendMessage([]byte{recBase}, &walRecord{Group: n, ReplicaID: x.id, Snapshot: newSnapshotMetadata(x.base, ahead)})
}

func encodeAhead(n int, id uint64, ahead position) []byte {
	return appendMessage([]byte{recAhead}, &walRecord{Group: n, ReplicaID: id, Ahead: newLogPosition(ahead)})
}

func encodeOrigin(origin uint64) []byte {
	return appendMessage([]byte{recOrigin}, &walRecord{ClusterUUID: origin})
}

func encodeClock(n int, offset int64) []byte {
	return appendMessage([]byte{recClock}, &walRecord{Group: n, ClockOffset: offset})
}

func encodeState(n int, s *pb.HardState) []byte {
	return appendMessage([]byte{recState}, &walRecord{Group: n, Term: s.GetTerm(), Vote: s.GetVote(), Commit: s.GetCommit()})
}

func appendWALEntry(b []byte, group int, e *pb.Entry) []byte {
	return appendMessage(append(b, recEntry), &walRecord{Group: group, Entry: newLogEntry(e)})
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
