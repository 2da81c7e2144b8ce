//go:build !next

package cluster

import "fmt"

// newest is the newest format that this version reads and writes.
const newest = 1

// encodeEntry completes the data of an entry, whose first byte is free for the format.
func encodeEntry(data []byte, format byte) []byte {
	data[0] = format
	return data
}

// recordsOf returns the records in the data of an entry. It panics if it can't read the format: see
// group.guard.
func recordsOf(data []byte) []byte {
	if data[0] > newest {
		panic(fmt.Sprintf("an entry of the log has format %d: a newer version wrote it", data[0]))
	}
	return data[1:]
}
