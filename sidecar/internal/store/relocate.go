package store

import "strings"

// The indexes relocate the survivors of a mass removal; see container.Index.RemoveAndRelocate. That
// changes neither the contents nor the estimated memory, so every replica does it on its own.

// maxRelocatedBytes is the size above which data shares its heap span with few other objects.
const maxRelocatedBytes = 4 << 10

// relocateData copies small data.
func relocateData(data []byte) []byte {
	if cap(data) == 0 || cap(data) > maxRelocatedBytes {
		return data
	}
	return append(make([]byte, 0, cap(data)), data...) // the capacity is what was charged
}

// relocate copies the key and the data. The session itself stays, because labels and heaps refer to it.
func (sess *session) relocate() *session {
	sess.key = strings.Clone(sess.key)
	sess.data = relocateData(sess.data)
	return sess
}

// relocate returns a copy of v that must replace it.
func (v value) relocate() value {
	moved := v.copyAs(bytesOf(v.Key()))
	if b := moved.Box(); b != nil {
		b.data = relocateData(b.data)
	}
	return moved
}
