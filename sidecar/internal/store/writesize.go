package store

import (
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// recordOverhead covers the tags, lengths, revisions and times in the record of a value.
const recordOverhead = 64

// WriteSize estimates how many bytes of records a command emits, before compression. It does not
// include evictions, or stored data that the command moves.
func WriteSize(c command.Command) int {
	if !c.Op().Properties().Mutates {
		return 0
	}
	h := c.Head()
	size := recordOverhead + int(nameLen(h.Keyspace)) + len(h.Key)
	switch c := c.(type) {
	case *command.Batch:
		size = 0
		for _, member := range c.Commands {
			size += WriteSize(member)
		}
	case *command.SessionCommit:
		size += len(c.Value)
	case *command.SessionImport:
		size += len(c.Value)
	case *command.HashDelete:
		size += totalLen(c.Fields)
	default:
		data, _ := estimateWrite(c)
		size += data
	}
	return size
}

// LimitWrites makes the store refuse, with command.WriteTooLarge, a command that must be recorded
// atomically and would emit more than maxBytes. Call it before using the store.
func (s *Store) LimitWrites(maxBytes int) { s.maxWriteBytes = maxBytes }

// exceedsWriteLimit checks the arguments of c. The records of a batch can be split between its
// commands, unless it is atomic or must be recorded with its response.
func (s *Store) exceedsWriteLimit(c command.Command) bool {
	if s.maxWriteBytes == 0 {
		return false
	}
	if batch, ok := c.(*command.Batch); ok && !batch.IsAtomic() && batch.RequestID.IsZero() {
		return slices.ContainsFunc(batch.Commands, s.exceedsWriteLimit)
	}
	return WriteSize(c) > s.maxWriteBytes
}

// recordSize estimates how many bytes of records recreate v. It stops counting at limit.
func (v value) recordSize(limit int) int {
	const fieldOverhead = 8
	data, tail, _ := v.parts()
	size := recordOverhead + len(data) + len(tail)
	if v.hash() != nil {
		v.hash().Ascend(func(f field) bool {
			size += fieldOverhead + len(f.name) + len(f.data)
			return size <= limit
		})
	}
	return size
}

// SplitSnapshot returns the records that make up a result of AppendSnapshot. Restoring them in order
// has the same effect, but is not atomic.
func SplitSnapshot(snapshot []byte) ([][]byte, error) {
	r, err := decodeRecord(snapshot)
	return r.fields, err
}
