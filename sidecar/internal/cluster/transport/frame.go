package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// kind is the kind of a frame.
type kind byte

const (
	hello    kind = iota + 1 // greeting of the host that connects; JSON
	welcome                  // greeting of the host that accepts; JSON
	rejected                 // the host is refused; the body is the reason
	question
	answer
	refusal // the question was not served; the body is the reason
	failure // the Handler returned an error; the body is its text
	ping    // shows that the sender runs, also while its Handler sends nothing
	message // has no answer
	kinds
)

// A frame on the wire: the length of the rest as 4 bytes, big endian; the kind; the number of the
// question as 8 bytes; the body.
const (
	lengthSize = 4
	headSize   = 1 + 8 // kind and number, which the length includes
	firstRead  = 128 << 10
)

type frame struct {
	kind   kind
	number uint64
	body   []byte
}

// errFrame is returned when bytes are not a frame of this protocol.
var errFrame = errors.New("no frame of a peer")

// readFrame reads a frame whose body has at most limit bytes. The buffer grows as the body arrives,
// so a large length alone allocates nothing.
func readFrame(r io.Reader, limit int) (frame, error) {
	var head [lengthSize + headSize]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return frame{}, err
	}
	size := int64(binary.BigEndian.Uint32(head[:])) - headSize
	f := frame{kind: kind(head[lengthSize]), number: binary.BigEndian.Uint64(head[lengthSize+1:])}
	switch {
	case size < 0 || f.kind == 0 || f.kind >= kinds:
		return frame{}, errFrame
	case size > int64(limit):
		return frame{}, fmt.Errorf("%w: a body of %d bytes, the limit is %d", errFrame, size, limit)
	}
	var err error
	f.body, err = readBody(r, int(size))
	return f, err
}

// readBody reads size bytes.
func readBody(r io.Reader, size int) ([]byte, error) {
	body := make([]byte, 0, min(size, firstRead))
	for len(body) < size {
		if len(body) == cap(body) {
			grown := make([]byte, len(body), min(size, 4*cap(body)))
			copy(grown, body)
			body = grown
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

// appendFrame appends a frame to b.
func appendFrame(b []byte, f frame) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(headSize+len(f.body)))
	b = binary.BigEndian.AppendUint64(append(b, byte(f.kind)), f.number)
	return append(b, f.body...)
}
