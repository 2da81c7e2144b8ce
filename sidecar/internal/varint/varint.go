// Package varint reads and writes the binary formats of the journal and of messages between hosts.
// Numbers are varints, as in [encoding/binary]. Byte strings have their length first.
package varint

import (
	"encoding/binary"
	"fmt"
)

// AppendBytes appends v with its length.
func AppendBytes[T string | []byte](b []byte, v T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(v))), v...)
}

// Reader reads values from B. After the first error it returns zeros, and Err has the reason, which
// wraps Format.
type Reader struct {
	B      []byte
	Format error
	Err    error
}

// Fail sets Err, unless it is set already, and drops the rest of the bytes.
func (r *Reader) Fail(why string) {
	if r.Err == nil {
		r.Err = fmt.Errorf("%w: %s", r.Format, why)
	}
	r.B = nil
}

// Uint reads an unsigned number.
func (r *Reader) Uint() uint64 {
	n, size := binary.Uvarint(r.B)
	if size <= 0 {
		r.Fail("a number is incomplete")
		return 0
	}
	r.B = r.B[size:]
	return n
}

// Int reads a signed number.
func (r *Reader) Int() int64 {
	n, size := binary.Varint(r.B)
	if size <= 0 {
		r.Fail("a number is incomplete")
		return 0
	}
	r.B = r.B[size:]
	return n
}

// Byte reads one byte.
func (r *Reader) Byte() byte {
	if len(r.B) == 0 {
		r.Fail("it is incomplete")
		return 0
	}
	c := r.B[0]
	r.B = r.B[1:]
	return c
}

// Bytes reads a byte string. The result is a part of B.
func (r *Reader) Bytes() []byte {
	n := r.Uint()
	if n > uint64(len(r.B)) {
		r.Fail("a length is beyond its end")
		return nil
	}
	v := r.B[:n:n]
	r.B = r.B[n:]
	return v
}

// Count reads the number of parts that follow. Each part takes at least size bytes, so a wrong
// count can't make the caller allocate much.
func (r *Reader) Count(size int) int {
	n := r.Uint()
	if n > uint64(len(r.B)/size) {
		r.Fail("a count is beyond its end")
		return 0
	}
	return int(n)
}
