package store

import (
	"math/bits"
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store/layout"
)

// This file decides which values are packed and which are boxed, and what each form costs.

// value is a string or a hash. It does not know its bucket, because a packed value has no pointers.
// The zero value stands for a missing key. Package layout has the rules for using one.
type value struct{ layout.Handle[box] }

// box holds a hash, or a string that is long or compressed. The bytes of a string are never modified
// in place, so readers can use them after the shard is unlocked.
type box struct {
	data            []byte  // string contents, excluding tail
	tail            []byte  // bytes appended since the string was boxed; see tailCapacity
	uncompressedLen int     // 0 if data is not compressed
	hash            *fields // nil for a string
	hashBytes       int64   // estimated memory of hash
	nameBytes       int64   // total length of the names in hash
}

// maxPackedLen is the length up to which a string is packed. Each append or rename copies it.
const maxPackedLen = 1 << 10

// isPackable reports whether a string is packed. uncompressedLen is 0 if it is not compressed.
func isPackable(dataLen, uncompressedLen int) bool {
	return dataLen <= maxPackedLen && uncompressedLen == 0
}

// newString copies data if it is packable. Otherwise, data passes to the value.
func newString(key, data []byte, uncompressedLen int) value {
	if isPackable(len(data), uncompressedLen) {
		return value{layout.NewPacked[box](key, data, nil)}
	}
	return value{layout.NewBoxed(key, box{data: data, uncompressedLen: uncompressedLen})}
}

// cloneUnlessPackable prepares borrowed data for newString, without copying it twice.
func cloneUnlessPackable(data []byte, uncompressedLen int) []byte {
	if isPackable(len(data), uncompressedLen) {
		return data
	}
	return slices.Clone(data)
}

// newHash returns a hash without fields.
func newHash(key []byte) value {
	return value{layout.NewBoxed(key, box{hash: newFields(), hashBytes: hashCost(0)})}
}

// IndexKey implements container.Keyed.
func (v value) IndexKey() string { return v.Key() }

// parts returns the stored form of a string.
func (v value) parts() (data, tail []byte, uncompressedLen int) {
	if b := v.Box(); b != nil {
		return b.data, b.tail, b.uncompressedLen
	}
	return v.Data(), nil, 0
}

// hash returns the fields of a hash, or nil for a string.
func (v value) hash() *fields {
	if b := v.Box(); b != nil {
		return b.hash
	}
	return nil
}

// copyAs returns a copy of v with another key, or the same. The two share the contents of a box, so
// only one of them may be stored.
func (v value) copyAs(key []byte) (copied value) {
	if b := v.Box(); b != nil {
		copied = value{layout.NewBoxed(key, *b)}
	} else {
		copied = newString(key, v.Data(), 0)
	}
	copied.copyMetadata(v)
	return copied
}

// concat returns a copy of a packed string with a suffix.
func (v value) concat(suffix []byte) (extended value) {
	key, data := bytesOf(v.Key()), v.Data()
	if isPackable(len(data)+len(suffix), 0) {
		extended = value{layout.NewPacked[box](key, data, suffix)}
	} else {
		extended = newString(key, slices.Concat(data, suffix), 0)
	}
	extended.copyMetadata(v)
	return extended
}

// copyMetadata copies all that is independent of the contents and of the place in a heap.
func (v value) copyMetadata(from value) {
	v.ExpiresAt = from.ExpiresAt
	v.Revision = from.Revision
	v.Retention = from.Retention
	v.LastAccess = from.LastAccess
	v.CachedSeconds = from.CachedSeconds
}

// appendToTail does not modify bytes that readers may still reference.
func (b *box) appendToTail(suffix []byte) {
	if length := len(b.tail) + len(suffix); length > cap(b.tail) {
		b.tail = append(make([]byte, 0, tailCapacity(length)), b.tail...)
	}
	b.tail = append(b.tail, suffix...)
}

// tailCapacity rounds a length up by less than a quarter, to three significant bits. The capacity grows
// geometrically, so the amortized cost of an append is independent of the string's length.
func tailCapacity(length int) int {
	step := 1 << max(0, bits.Len(uint(length))-3)
	return (length + step - 1) &^ (step - 1)
}

// cost returns the estimated memory of v.
//
// Invariant: it depends only on lengths, and not on the commands or records that produced them, so all
// replicas charge the same.
func (v value) cost() int64 {
	keyLen := len(v.Key())
	if b := v.Box(); b != nil {
		return boxCost(keyLen) + sizeClass(len(b.data)) + tailCost(len(b.tail)) + b.hashBytes
	}
	return stringCost(keyLen, len(v.Data()), 0)
}

// appendCost returns by how much an append of n bytes raises the charge for a string.
func (v value) appendCost(k command.Keyspace, n int) int64 {
	keyLen := len(v.Key())
	b := v.Box()
	if b == nil {
		return stringCost(keyLen, len(v.Data())+n, 0) - v.cost()
	}
	chargeForTail := func(length int) int64 { return tailCost(length) + tailRecordsCost(k, keyLen, length) }
	return chargeForTail(len(b.tail)+n) - chargeForTail(len(b.tail))
}

// stringCost returns the cost of newString's result.
func stringCost(keyLen, dataLen, uncompressedLen int) int64 {
	if isPackable(dataLen, uncompressedLen) {
		return valueSlots + sizeClass(layout.PackedSize(keyLen, dataLen))
	}
	return boxCost(keyLen) + sizeClass(dataLen)
}

// boxCost returns the cost of a boxed value without contents.
func boxCost(keyLen int) int64 {
	return valueSlots + sizeClass(layout.BoxedSize[box]()) + sizeClass(keyLen)
}

func tailCost(length int) int64 { return sizeClass(tailCapacity(length)) }
