package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
)

const (
	// Version is the protocol version, which client and daemon exchange in the handshake.
	Version = 1
	// MinorVersion rises with each release that adds parameters or methods. A daemon rejects those
	// that it does not know, so clients send them only if the handshake has announced this number.
	MinorVersion = 2
	// HeaderSize is the size of a frame's length prefix, in bytes.
	HeaderSize = 4
	// DefaultMaxFrame is the default limit on a frame's payload, in bytes.
	DefaultMaxFrame = 16 << 20
)

// ErrIncomplete is returned when the input ends in the middle of a frame.
var ErrIncomplete = errors.New("incomplete frame")

// NextFrame splits b into the payload of its first frame and the remaining bytes. It returns
// ErrIncomplete if more input is needed, and an [*Error] with code TooLarge if the payload exceeds
// limit bytes.
func NextFrame(b []byte, limit int) (frame, rest []byte, err error) {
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

// FrameSize returns the size of the frame that b starts with, including its header, or 0 if the header
// is incomplete.
func FrameSize(b []byte) int {
	if len(b) < HeaderSize {
		return 0
	}
	return HeaderSize + int(binary.BigEndian.Uint32(b))
}

// TooLargeError reports that subject, such as "the frame", exceeds a limit in bytes.
func TooLargeError(subject string, size, limit int) *Error {
	return &Error{
		Code:    TooLarge,
		Message: fmt.Sprintf("%s is %d bytes long; the limit is %d", subject, size, limit),
		Details: Pairs{{"size", size}, {"limit", limit}},
	}
}
