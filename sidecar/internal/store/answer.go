package store

import "slices"

// A result refers to the stored bytes. Append uncompresses them into the buffer of the answer.
// Command.MaxResult limits their size before anything is allocated or changed.

// listCost is the estimated size of a list entry in a result, beside its bytes.
const listCost = 40

// Len returns the length of the result's value.
func (r *Result) Len() int {
	if r.plain > 0 {
		return r.plain + len(r.tail)
	}
	return len(r.Value) + len(r.tail)
}

// Append appends the result's value to b.
func (r *Result) Append(b []byte) []byte {
	b = slices.Grow(b, r.Len())
	if r.plain > 0 {
		b = unpack(b, r.Value)
	} else {
		b = append(b, r.Value...)
	}
	return append(b, r.tail...)
}

// settle lists the fields of a hash, and uncompresses the value unless the caller does that by
// Append.
func (r *Result) settle(c *Command) {
	if r.listing != nil {
		r.listFields(c)
	}
	if c.MaxResult == 0 && (r.plain > 0 || len(r.tail) > 0) {
		r.Value, r.plain, r.tail = r.Append(nil), 0, nil
	}
}

// lacks reports whether a result of n bytes is larger than the command allows.
func (c *Command) lacks(n int64) bool { return c.MaxResult > 0 && n > c.MaxResult }

// TooLargeResult returns the answer to a command whose result would take n bytes. The command
// changed nothing.
func TooLargeResult(n int64) Result { return Result{Status: Refused, Reason: ResultTooLarge, N: n} }

// Size returns the size of the result's values in bytes. For a result that was refused with
// ResultTooLarge it is the size that they would have.
func (r *Result) Size() int64 {
	if r.Reason == ResultTooLarge {
		return r.N
	}
	n := int64(r.Len())
	if r.listing != nil {
		n += r.listing.size
	}
	for _, v := range r.Values {
		n += int64(len(v)) + listCost
	}
	for i := range r.Batch {
		n += r.Batch[i].Size()
	}
	return n
}
