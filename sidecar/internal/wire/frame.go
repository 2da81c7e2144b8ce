package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
)

const (
	// Version is the version of the protocol. Clients and daemons exchange it in hello.
	Version = 1
	// HeaderSize is the size of a frame's length field, in bytes.
	HeaderSize = 4
	// DefaultMaxFrame is the default for the largest frame, in bytes without the header.
	DefaultMaxFrame = 16 << 20
)

// ErrIncomplete is returned when the end of the frame has not arrived yet.
var ErrIncomplete = errors.New("incomplete frame")

// Next returns the first frame in b without its header, and the bytes after it. It returns
// ErrIncomplete if more bytes are needed, and an *Error with code TooLarge if the frame is longer
// than limit bytes.
func Next(b []byte, limit int) (frame, rest []byte, err error) {
	if len(b) < HeaderSize {
		return nil, b, ErrIncomplete
	}
	size := binary.BigEndian.Uint32(b)
	if uint64(size) > uint64(limit) {
		return nil, b, TooLargeError("the frame", int(size), limit)
	}
	end := HeaderSize + int(size)
	if len(b) < end {
		return nil, b, ErrIncomplete
	}
	return b[HeaderSize:end], b[end:], nil
}

// TooLargeError returns the error for something that has size bytes and is above its limit.
func TooLargeError(what string, size, limit int) *Error {
	return &Error{
		Code:    TooLarge,
		Message: fmt.Sprintf("%s is %d bytes long; the limit is %d", what, size, limit),
		Details: Pairs{{"size", size}, {"limit", limit}},
	}
}
