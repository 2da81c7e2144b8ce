package journal

import (
	"encoding/binary"
	"iter"
	"slices"
)

// recordQueue holds length-prefixed records that wait to be written. It consists of chunks, because a
// single buffer would be copied each time that a large record made it grow. No record spans chunks.
type recordQueue struct {
	full [][]byte
	last []byte
	size int // in bytes
}

// add copies a record, given in parts, to the end of the queue, and returns the number of bytes that it takes.
func (q *recordQueue) add(parts ...[]byte) int {
	size := 0
	for _, part := range parts {
		size += len(part)
	}
	if len(q.last) > 0 && len(q.last)+size > maxRetainedBuffer {
		q.full = append(q.full, q.last)
		q.last = nil
	}
	before := len(q.last)
	q.last = binary.AppendUvarint(q.last, uint64(size))
	q.last = slices.Grow(q.last, size)
	for _, part := range parts {
		q.last = append(q.last, part...)
	}
	added := len(q.last) - before
	q.size += added
	return added
}

// reset empties the queue. It keeps the last chunk's buffer for reuse, unless that is large.
func (q *recordQueue) reset() {
	spare := q.last[:0]
	if cap(spare) > maxRetainedBuffer {
		spare = nil
	}
	*q = recordQueue{last: spare}
}

// prepend moves the records of earlier to the front of the queue.
func (q *recordQueue) prepend(earlier recordQueue) {
	if q.size == 0 {
		*q = earlier
		return
	}
	q.full = slices.Concat(earlier.full, [][]byte{earlier.last}, q.full)
	q.size += earlier.size
}

// discard removes the first size bytes, which must end at a record boundary.
func (q *recordQueue) discard(size int) {
	q.size -= size
	for len(q.full) > 0 && size >= len(q.full[0]) {
		size -= len(q.full[0])
		q.full = q.full[1:]
	}
	if len(q.full) > 0 {
		q.full[0] = q.full[0][size:]
	} else {
		q.last = q.last[size:]
	}
}

// chunks yields the records in order, as sequences of whole records.
func (q *recordQueue) chunks() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for _, chunk := range q.full {
			if !yield(chunk) {
				return
			}
		}
		yield(q.last)
	}
}
