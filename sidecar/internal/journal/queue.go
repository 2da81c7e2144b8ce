package journal

import (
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

// add copies a record to the end of the queue, and returns the number of bytes that it takes.
func (q *recordQueue) add(record []byte) int {
	if len(q.last) > 0 && len(q.last)+len(record) > maxRetainedBuffer {
		q.full = append(q.full, q.last)
		q.last = nil
	}
	before := len(q.last)
	q.last = appendLengthPrefixed(q.last, record)
	added := len(q.last) - before
	q.size += added
	return added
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
