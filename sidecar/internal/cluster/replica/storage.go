package replica

import (
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// storage is a replica's in-memory Raft log. Its snapshots carry only metadata; followers pull the
// shards separately.
type storage struct {
	*raft.MemoryStorage
	hardState   *pb.HardState
	conf        *pb.ConfState // as of applied
	applied     uint64
	bytes       int      // total payload size
	confChanges []uint64 // indexes of configuration change entries
}

func newStorage(b logBase) *storage {
	s := &storage{MemoryStorage: raft.NewMemoryStorage(), conf: b.conf, hardState: &pb.HardState{}}
	if b.Index > 0 {
		s.reset(b)
	}
	return s
}

// reset discards the log and restarts it at b.
func (s *storage) reset(b logBase) {
	s.MemoryStorage = raft.NewMemoryStorage()
	// ApplySnapshot cannot fail on an empty storage.
	_ = s.ApplySnapshot(b.snapshot())
	s.conf = b.conf
	s.applied = b.Index
	s.bytes = 0
}

func (b logBase) snapshot() *pb.Snapshot {
	return &pb.Snapshot{Metadata: &pb.SnapshotMetadata{
		Index: new(b.Index), Term: new(b.Term), ConfState: b.conf,
	}}
}

// InitialState implements raft.Storage.
func (s *storage) InitialState() (*pb.HardState, *pb.ConfState, error) {
	return s.hardState, pb.EnsureConfState(s.conf), nil
}

// Snapshot implements raft.Storage.
func (s *storage) Snapshot() (*pb.Snapshot, error) {
	if s.applied == 0 {
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	return s.base().snapshot(), nil
}

// positionAt returns the position of an entry. Its term is 0 if the entry is not in the log.
func (s *storage) positionAt(index uint64) position {
	term, _ := s.Term(index)
	return position{index, term}
}

func (s *storage) lastPosition() position {
	last, _ := s.LastIndex()
	return s.positionAt(last)
}

// base returns the base that the log would have if all applied entries were compacted.
func (s *storage) base() logBase {
	return logBase{s.positionAt(s.applied), s.conf} // compaction retains this entry's term
}

// append adds entries, overwriting any conflicting suffix.
func (s *storage) append(entries []*pb.Entry) {
	_ = s.Append(entries) // always returns nil
	for _, e := range entries {
		s.bytes += len(e.GetData())
		if e.GetType() != pb.EntryNormal {
			s.confChanges = append(s.confChanges, e.GetIndex())
		}
	}
}

// compact discards entries once the log exceeds maxBytes, down to half that size. It keeps those
// after index upTo, which must have been applied.
func (s *storage) compact(maxBytes int, upTo uint64) {
	first, _ := s.FirstIndex()
	if s.bytes <= maxBytes || upTo < first {
		return
	}
	entries := s.entriesAfter(first - 1)
	s.bytes = 0 // recount: the total includes overwritten entries
	for _, e := range entries {
		s.bytes += len(e.GetData())
	}
	last := first - 1
	for _, e := range entries {
		if s.bytes <= maxBytes/2 || e.GetIndex() > upTo {
			break
		}
		s.bytes -= len(e.GetData())
		last = e.GetIndex()
	}
	if last >= first {
		_ = s.Compact(last) // cannot fail for an index in the log
		s.confChanges = slices.DeleteFunc(s.confChanges, func(index uint64) bool { return index <= last })
	}
}

// conflictsWithCommitted reports whether a MsgApp shows that the leader has different entries at
// committed indexes. Raft itself does not check this.
func (s *storage) conflictsWithCommitted(m *pb.Message) bool {
	commit := s.hardState.GetCommit()
	if m.GetIndex() > commit {
		return false
	}
	term := s.positionAt(commit).Term
	return m.GetLogTerm() > term || slices.ContainsFunc(m.GetEntries(), func(e *pb.Entry) bool {
		return e.GetIndex() <= commit && e.GetTerm() > term
	})
}

// hasConfChange reports whether there is a configuration change in the index range (from, to].
func (s *storage) hasConfChange(from, to uint64) bool {
	return slices.ContainsFunc(s.confChanges, func(index uint64) bool { return from < index && index <= to })
}

func (s *storage) entriesAfter(index uint64) []*pb.Entry {
	last, _ := s.LastIndex()
	if last <= index {
		return nil
	}
	entries, _ := s.Entries(index+1, last+1, 1<<62)
	return entries
}
