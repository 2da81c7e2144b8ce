//go:build next

package cluster

// This file makes the daemon of a next version, whose entries have an additional field. A test uses
// it to prove that two successive versions work together.
const newest = 2

const nextField = "a field that format 1 does not have"

func encodeEntry(data []byte, format byte) []byte {
	data[0] = format
	if format < 2 {
		return data
	}
	return append(append([]byte{format}, nextField...), data[1:]...)
}

func recordsOf(data []byte) []byte {
	if data[0] < 2 {
		return data[1:]
	}
	if string(data[1:1+len(nextField)]) != nextField {
		panic("the field is missing")
	}
	return data[1+len(nextField):]
}
