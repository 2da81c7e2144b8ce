package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"
)

// kind is the frame type. Its values are part of the wire protocol.
type kind byte

const (
	kindHello             kind = iota + 1 // the dialer's greeting, as JSON
	kindWelcome                           // the listener's greeting, as JSON
	kindHandshakeRejected                 // the body is the reason
	kindRequest
	kindResponse
	kindRequestRejected // the request was not executed; the body is the reason
	kindError           // the Handler failed; the body is the error message
	kindPing            // keepalive
	kindMessage         // one-way message; the request ID field holds the topic
	kindServers         // from a server to an agent: the servers that it is connected to, as JSON
	kindChunk           // part of a frame; the request ID field holds the stream
	kindAck             // the request ID field holds the body bytes received since the previous one
	kindEnd             // first invalid value
)

// Frame layout, with big-endian integers:
//
//	length (4 bytes) | kind (1 byte) | request ID (8 bytes) | body
const (
	lengthSize        = 4
	headerSize        = 1 + 8 // kind and request ID; length counts these and the body
	initialBodyBuffer = 128 << 10
)

type frame struct {
	kind      kind
	requestID uint64
	body      []byte
}

// errInvalidFrame is returned for a malformed, oversized or unexpected frame.
var errInvalidFrame = errors.New("invalid peer frame")

// readFrame reads one frame with a body of at most limit bytes.
func readFrame(r io.Reader, limit int) (frame, error) {
	f, size, err := readFrameHeader(r, limit)
	switch {
	case err != nil:
	case f.kind == kindChunk && size <= chunkSize:
		f.body = chunkBuffers.Get().(*[chunkSize]byte)[:size]
		_, err = io.ReadFull(r, f.body)
	case f.kind == kindChunk:
		err = fmt.Errorf("%w: chunk of %d bytes", errInvalidFrame, size)
	default:
		f.body, err = readBody(r, size)
	}
	return f, err
}

// chunkBuffers holds the buffers into which chunks are read.
var chunkBuffers = sync.Pool{New: func() any { return new([chunkSize]byte) }}

// recycleChunk takes back the body of a chunk that readFrame returned.
func recycleChunk(body []byte) { chunkBuffers.Put((*[chunkSize]byte)(body[:chunkSize])) }

// readFrameHeader returns a frame without its body, and the size of the body.
func readFrameHeader(r io.Reader, limit int) (frame, int, error) {
	var header [lengthSize + headerSize]byte
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return frame{}, 0, err
	}
	size := int64(binary.BigEndian.Uint32(header[:])) - headerSize
	f := frame{kind: kind(header[lengthSize]), requestID: binary.BigEndian.Uint64(header[lengthSize+1:])}
	switch {
	case size < 0 || f.kind == 0 || f.kind >= kindEnd:
		return frame{}, 0, errInvalidFrame
	case size > int64(limit):
		return frame{}, 0, fmt.Errorf("%w: body is %d bytes, limit is %d", errInvalidFrame, size, limit)
	}
	return f, int(size), nil
}

// growBody returns a copy of an incomplete body with more capacity. A buffer grows only as data
// arrives, so a forged length cannot force a large allocation.
func growBody(body []byte, size int) []byte {
	const growthFactor = 256
	capacity := min(int64(size), max(initialBodyBuffer, growthFactor*int64(cap(body))))
	return append(make([]byte, 0, capacity), body...)
}

// readBody reads exactly size bytes.
func readBody(r io.Reader, size int) ([]byte, error) {
	body := make([]byte, 0, min(size, initialBodyBuffer))
	for len(body) < size {
		if len(body) == cap(body) {
			body = growBody(body, size)
		}
		n, err := io.ReadFull(r, body[len(body):cap(body)])
		body = body[:len(body)+n]
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			return nil, err
		}
	}
	return body, nil
}

// appendFrame appends the wire encoding of f to b.
func appendFrame(b []byte, f frame) []byte {
	return append(appendFrameHeader(b, f.kind, f.requestID, len(f.body)), f.body...)
}

func appendFrameHeader(b []byte, k kind, requestID uint64, bodySize int) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(headerSize+bodySize))
	return binary.BigEndian.AppendUint64(append(b, byte(k)), requestID)
}
