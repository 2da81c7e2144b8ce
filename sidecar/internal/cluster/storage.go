package cluster

import (
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// storage is the part of a replica's log in memory, for raft and for followers that are behind. Its
// snapshots have no data: the follower copies the shards from the leader.
type storage struct {
	*raft.MemoryStorage
	hard    *pb.HardState
	conf    *pb.ConfState // as of applied
	applied uint64
	bytes   int      // of the entries' data
	changes []uint64 // indexes of entries that change which hosts have replicas
}

func newStorage(b base) *storage {
	s := &storage{MemoryStorage: raft.NewMemoryStorage(), conf: b.conf, hard: &pb.HardState{}}
	if b.index > 0 {
		s.reset(b)
	}
	return s
}

// reset starts the log again at b.
func (s *storage) reset(b base) {
	s.MemoryStorage = raft.NewMemoryStorage()
	// The only error is for a snapshot that is older than the one before.
	_ = s.ApplySnapshot(b.snapshot())
	s.conf, s.applied, s.bytes = b.conf, b.index, 0
}

func (x base) snapshot() *pb.Snapshot {
	return &pb.Snapshot{Metadata: &pb.SnapshotMetadata{
		Index: new(x.index), Term: new(x.term), ConfState: x.conf,
	}}
}

// InitialState is part of raft.Storage.
func (s *storage) InitialState() (*pb.HardState, *pb.ConfState, error) {
	return s.hard, pb.EnsureConfState(s.conf), nil
}

// Snapshot is part of raft.Storage.
func (s *storage) Snapshot() (*pb.Snapshot, error) {
	if s.applied == 0 {
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	return s.base().snapshot(), nil
}

// at returns the position of the entry with an index, which must be in the log.
func (s *storage) at(index uint64) position {
	term, _ := s.Term(index)
	return position{index, term}
}

// end returns the position of the last entry.
func (s *storage) end() position {
	last, _ := s.LastIndex()
	return s.at(last)
}

// base returns the beginning of the log as if all applied entries were removed.
func (s *storage) base() base {
	return base{s.at(s.applied), s.conf} // compact keeps the last applied entry
}

// append adds entries. They replace entries with the same or later indexes.
func (s *storage) append(entries []*pb.Entry) {
	_ = s.Append(entries) // it never fails
	for _, e := range entries {
		s.bytes += len(e.GetData())
		if e.GetType() != pb.EntryNormal {
			s.changes = append(s.changes, e.GetIndex())
		}
	}
}

// compact drops applied entries if the log has more than keep bytes, until half of that is left.
func (s *storage) compact(keep int) {
	first, _ := s.FirstIndex()
	if s.bytes <= keep || s.applied < first {
		return
	}
	all := s.after(first - 1)
	s.bytes = 0 // replaced entries were counted too
	for _, e := range all {
		s.bytes += len(e.GetData())
	}
	last := first - 1
	for _, e := range all {
		if s.bytes <= keep/2 || e.GetIndex() > s.applied {
			break
		}
		s.bytes -= len(e.GetData())
		last = e.GetIndex()
	}
	if last >= first {
		_ = s.Compact(last) // it never fails for an entry that is there
		s.changes = slices.DeleteFunc(s.changes, func(at uint64) bool { return at <= last })
	}
}

// contradicts reports whether a leader has newer entries in place of committed ones. The core does
// not compare committed entries.
func (s *storage) contradicts(m *pb.Message) bool {
	commit := s.hard.GetCommit()
	if m.GetIndex() > commit {
		return false
	}
	term := s.at(commit).term
	return m.GetLogTerm() > term || slices.ContainsFunc(m.GetEntries(), func(e *pb.Entry) bool {
		return e.GetIndex() <= commit && e.GetTerm() > term
	})
}

// reconfigures reports whether an entry after from and up to to changes which hosts have replicas.
func (s *storage) reconfigures(from, to uint64) bool {
	return slices.ContainsFunc(s.changes, func(at uint64) bool { return from < at && at <= to })
}

// after returns the entries after an index.
func (s *storage) after(index uint64) []*pb.Entry {
	last, _ := s.LastIndex()
	if last <= index {
		return nil
	}
	all, _ := s.Entries(index+1, last+1, 1<<62)
	return all
}
