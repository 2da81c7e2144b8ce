package cluster

import (
	"cmp"
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// Disk is the write-ahead log (WAL) of an Engine.
type Disk interface {
	// Append buffers a record. It must not retain the slice.
	Append(record []byte)
	// Flush makes the buffered records as durable as the fsync policy requires. It returns true if
	// it completed synchronously; otherwise it calls done from another goroutine on completion. At
	// most one flush is in progress.
	Flush(done func()) bool
}

// A WAL record is a kind byte followed by a walRecord, unless noted otherwise. The kinds are
// permanent. They start at 0x80 because the store's records share the same files.
const (
	recBase        byte = 0x80 // starts a replica's log: ReplicaID, Snapshot
	recEntry       byte = 0x81 // the group as one byte, then a raftpb.Entry
	recHardState   byte = 0x82 // Term, Vote, Commit
	recAhead       byte = 0x83 // ReplicaID, Ahead
	recClock       byte = 0x84 // ClockOffset
	recClusterUUID byte = 0x85 // ClusterUUID
	recResponses   byte = 0x86 // Responses
)

// walRecord is the body of a WAL record. It evolves by the rules in message.go.
type walRecord struct {
	Group       int              `cbor:"1,keyasint,omitempty"`
	ReplicaID   uint64           `cbor:"2,keyasint,omitempty"`
	Snapshot    snapshotMetadata `cbor:"3,keyasint,omitzero"`
	Term        uint64           `cbor:"5,keyasint,omitempty"`
	Vote        uint64           `cbor:"6,keyasint,omitempty"`
	Commit      uint64           `cbor:"7,keyasint,omitempty"`
	Ahead       logPosition      `cbor:"8,keyasint,omitempty"`
	ClockOffset int64            `cbor:"9,keyasint,omitempty"`
	ClusterUUID uint64           `cbor:"10,keyasint,omitempty"`
	Responses   []byte           `cbor:"11,keyasint,omitempty"`
}

func (r *walRecord) validate() error { return validateGroup(r.Group) }

// persistedReplica is the state of a replica as stored in the WAL.
type persistedReplica struct {
	id         uint64
	base       logBase
	ahead      position
	hardState  *pb.HardState
	entries    []*pb.Entry
	corruption error // non-nil if the log is unusable
}

// Restore replays a WAL record. Pass all records, in order, before calling Start. It returns an
// error if the record is malformed or was written by another node.
func (e *Engine) Restore(record []byte) error {
	kind, body := splitKind(record)
	if kind == recEntry {
		return e.restoreEntry(body)
	}
	var r walRecord
	if _, err := decodeMessage(body, &r); err != nil {
		return err
	}
	prev := &e.persisted[r.Group]
	switch kind {
	case recBase:
		replica := persistedReplica{id: r.ReplicaID, base: r.Snapshot.toBase(), ahead: r.Snapshot.Ahead.toPosition()}
		if nodeOf(replica.id) != e.cfg.ID {
			return fmt.Errorf("journal belongs to node %s, but this is node %s; empty the data directory to join as a new node",
				formatNodeID(nodeOf(replica.id)), formatNodeID(e.cfg.ID))
		}
		if replica.id == prev.id {
			replica.hardState = prev.hardState
		}
		*prev = replica
	case recAhead:
		prev.id = r.ReplicaID
		prev.ahead = r.Ahead.toPosition()
	case recClusterUUID:
		e.clusterUUID = r.ClusterUUID
	case recResponses:
		return e.groups[r.Group].responses.restore(r.Responses)
	case recClock:
		c := &e.groups[r.Group].clock
		c.persistedOffset = r.ClockOffset
		c.offset.Store(c.persistedOffset)
	case recHardState:
		prev.hardState = &pb.HardState{Term: new(r.Term), Vote: new(r.Vote), Commit: new(r.Commit)}
	default:
		return fmt.Errorf("%w: unknown WAL record kind %#x, possibly from a newer version", errMalformed, kind)
	}
	return nil
}

func (e *Engine) restoreEntry(body []byte) error {
	group, encoded := splitKind(body)
	entry := new(pb.Entry)
	err := cmp.Or(validateGroup(int(group)), proto.Unmarshal(encoded, entry), validateEntry(entry))
	if err != nil {
		return fmt.Errorf("%w: log entry: %w", errMalformed, err)
	}
	e.persisted[group].appendEntry(entry)
	return nil
}

// Discard drops the state restored from a corrupt WAL, so that the leaders rebuild this node's
// replicas. It does nothing and returns false if the other nodes are too few to form a quorum.
func (e *Engine) Discard() bool {
	if len(e.cfg.Nodes()) < replicationFactor {
		return false
	}
	for n := range e.persisted {
		e.persisted[n] = persistedReplica{id: max(e.persisted[n].id, e.cfg.ID+1), ahead: positionRemoved}
	}
	return true
}

// appendEntry truncates the log at the entry's index and appends the entry.
func (replica *persistedReplica) appendEntry(entry *pb.Entry) {
	switch index, end := entry.GetIndex(), replica.base.index+uint64(len(replica.entries)); {
	case index <= replica.base.index: // covered by the snapshot
	case index <= end+1:
		replica.entries = append(replica.entries[:index-replica.base.index-1], entry)
		if replica.ahead != positionRemoved && index <= replica.ahead.index && entry.GetTerm() > replica.ahead.term {
			replica.ahead = positionDiverged // see group.appendEntries
		}
	default:
		replica.corruption = fmt.Errorf("WAL is missing entries after index %d", end)
	}
}

// restoreReplica starts a persisted replica. It panics if the log is corrupt, so it must run under
// runIsolated.
func (g *group) restoreReplica(replica *persistedReplica) {
	switch {
	case replica.ahead == positionRemoved:
		g.removeReplica()
	case replica.corruption != nil:
		panic(replica.corruption)
	case replica.id != 0:
		g.openReplica(replica.id, replica.toStorage(), replica.ahead)
		g.unclean = g.engine.cfg.UncleanShutdown
		g.restored = true
	}
}

func (replica *persistedReplica) toStorage() *storage {
	s := newStorage(replica.base)
	s.append(replica.entries)
	s.hardState = &pb.HardState{Term: new(replica.base.term), Commit: new(replica.base.index)}
	if replica.hardState != nil {
		last, _ := s.LastIndex()
		commit := min(max(replica.hardState.GetCommit(), replica.base.index), last)
		s.hardState = &pb.HardState{Term: replica.hardState.Term, Vote: replica.hardState.Vote, Commit: new(commit)}
	}
	return s
}

// emitRecords encodes the replica as WAL records. See group.ahead for the meaning of ahead.
func (replica *persistedReplica) emitRecords(n int, ahead position, emit func(record []byte)) {
	emit(replica.encodeBase(n, ahead))
	emit(encodeHardState(n, replica.hardState))
	for _, entry := range replica.entries {
		emit(appendWALEntry(nil, n, entry))
	}
}

func (replica *persistedReplica) encodeBase(n int, ahead position) []byte {
	return appendMessage([]byte{recBase}, &walRecord{
		Group: n, ReplicaID: replica.id, Snapshot: newSnapshotMetadata(replica.base, ahead),
	})
}

func encodeAhead(n int, id uint64, ahead position) []byte {
	return appendMessage([]byte{recAhead}, &walRecord{Group: n, ReplicaID: id, Ahead: newLogPosition(ahead)})
}

func encodeClusterUUID(uuid uint64) []byte {
	return appendMessage([]byte{recClusterUUID}, &walRecord{ClusterUUID: uuid})
}

func encodeResponses(n int, responses []byte) []byte {
	return appendMessage([]byte{recResponses}, &walRecord{Group: n, Responses: responses})
}

func encodeClock(n int, offset int64) []byte {
	return appendMessage([]byte{recClock}, &walRecord{Group: n, ClockOffset: offset})
}

func encodeHardState(n int, s *pb.HardState) []byte {
	return appendMessage([]byte{recHardState}, &walRecord{
		Group: n, Term: s.GetTerm(), Vote: s.GetVote(), Commit: s.GetCommit(),
	})
}

func appendWALEntry(b []byte, group int, e *pb.Entry) []byte {
	return appendProto(append(b, recEntry, byte(group)), e)
}

func (e *Engine) appendToWAL(record []byte) {
	if e.cfg.Disk != nil {
		e.cfg.Disk.Append(record)
		e.walDirty = true
	}
}

// captureReplica returns the replica's persistent state, without the applied entries.
func (g *group) captureReplica() persistedReplica {
	if g.raft == nil {
		return persistedReplica{id: g.replicaID, ahead: positionRemoved}
	}
	b := g.log.base()
	return persistedReplica{id: g.replicaID, base: b, hardState: g.log.hardState, entries: g.log.entriesAfter(b.index)}
}

// Snapshot begins a snapshot for journal compaction. Call it before writing the store's shards, and
// call the returned function afterward to emit the matching Raft state.
func (e *Engine) Snapshot() func(emit func(record []byte)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	var replicas [Groups]persistedReplica
	for n := range e.groups {
		replicas[n] = e.groups[n].captureReplica()
	}
	uuid := e.clusterUUID
	return func(emit func([]byte)) {
		emit(encodeClusterUUID(uuid))
		for n := range replicas {
			if replica := &replicas[n]; replica.id != 0 {
				emit(encodeResponses(n, e.groups[n].responses.snapshot()))
				replica.emitRecords(n, cmp.Or(replica.ahead, e.persistAheadPosition(n, replica.id)), emit)
				emit(encodeClock(n, e.groups[n].clock.offset.Load()))
			}
		}
	}
}

// persistAheadPosition records and returns the last log position whose writes a store snapshot
// finished now may contain. It returns positionDiverged if the replica has been replaced.
func (e *Engine) persistAheadPosition(n int, id uint64) position {
	e.mu.Lock()
	defer e.mu.Unlock()
	g := &e.groups[n]
	ahead := positionDiverged
	g.runIsolated(func() { ahead = g.flushProposals() })
	if g.raft != nil { // supersede older WAL records, which are replayed after the snapshot
		e.appendToWAL(encodeAhead(n, g.replicaID, ahead))
	}
	e.processGroups()
	if g.replicaID != id {
		return positionDiverged
	}
	return ahead
}
