package wire

import (
	"errors"
	"io"
	"slices"

	"github.com/vmihailenco/msgpack/v5"
	"github.com/vmihailenco/msgpack/v5/msgpcode"
)

// maxDepth is the maximum nesting depth of lists and maps in a response.
const maxDepth = 32

// invalidCode is the only format code that MessagePack leaves unassigned.
const invalidCode = 0xc1

var (
	errUnexpectedType = errors.New("unexpected value type")
	errTruncated      = errors.New("truncated value")
	errTooDeep        = errors.New("maximum nesting depth exceeded")
)

// decoder adds zero-copy strings and stricter type checks to msgpack.Decoder. It is also the
// embedded decoder's input, so that both share one read position.
type decoder struct {
	*msgpack.Decoder
	frame []byte
	pos   int
}

func newDecoder(frame []byte) *decoder {
	d := &decoder{frame: frame}
	d.Decoder = msgpack.NewDecoder(d)
	return d
}

func (d *decoder) reset(frame []byte) {
	d.frame = frame
	d.pos = 0
}

// Read implements io.Reader.
func (d *decoder) Read(b []byte) (int, error) {
	n := copy(b, d.frame[d.pos:])
	d.pos += n
	if n < len(b) {
		return n, io.ErrUnexpectedEOF
	}
	return n, nil
}

// ReadByte implements io.ByteScanner.
func (d *decoder) ReadByte() (byte, error) {
	if d.pos == len(d.frame) {
		return 0, io.ErrUnexpectedEOF
	}
	d.pos++
	return d.frame[d.pos-1], nil
}

// UnreadByte implements io.ByteScanner.
func (d *decoder) UnreadByte() error {
	d.pos--
	return nil
}

func (d *decoder) remaining() int { return len(d.frame) - d.pos }

// peekCode returns the format code of the next value, or invalidCode at the end of the frame.
func (d *decoder) peekCode() byte {
	if d.remaining() == 0 {
		return invalidCode
	}
	return d.frame[d.pos]
}

// skipNil consumes the next value if it is nil, and reports whether it did.
func (d *decoder) skipNil() bool {
	if d.peekCode() != msgpcode.Nil {
		return false
	}
	d.pos++
	return true
}

// readInt is DecodeInt64, except that it rejects nil and values that overflow an int64.
func (d *decoder) readInt() (int64, error) {
	code := d.peekCode()
	if code == msgpcode.Nil {
		return 0, errUnexpectedType
	}
	n, err := d.DecodeInt64()
	if err == nil && code == msgpcode.Uint64 && n < 0 {
		return 0, errUnexpectedType
	}
	return n, err
}

// readBytes reads a str or bin value. The result aliases the frame.
func (d *decoder) readBytes() ([]byte, error) {
	n, err := d.DecodeBytesLen()
	switch {
	case err != nil:
		return nil, err
	case n < 0:
		return nil, errUnexpectedType
	case n > d.remaining():
		return nil, errTruncated
	}
	d.pos += n
	return d.frame[d.pos-n : d.pos : d.pos], nil
}

// readMapLen is DecodeMapLen, except that it rejects extension types. It returns -1 for nil.
func (d *decoder) readMapLen() (int, error) {
	if msgpcode.IsExt(d.peekCode()) {
		return 0, errUnexpectedType
	}
	return d.DecodeMapLen()
}

// readValue copies any non-extension value with at most depth levels of nesting out of the frame.
func (d *decoder) readValue(depth int) (any, error) {
	if depth == 0 {
		return nil, errTooDeep
	}
	switch code := d.peekCode(); {
	case d.skipNil():
		return nil, nil
	case code == msgpcode.False, code == msgpcode.True:
		return d.DecodeBool()
	case msgpcode.IsString(code):
		b, err := d.readBytes()
		return string(b), err
	case msgpcode.IsBin(code):
		b, err := d.readBytes()
		return slices.Clone(b), err
	case code == msgpcode.Float, code == msgpcode.Double:
		return d.DecodeFloat64()
	case msgpcode.IsFixedArray(code), code == msgpcode.Array16, code == msgpcode.Array32:
		return d.readList(depth)
	case msgpcode.IsFixedMap(code), code == msgpcode.Map16, code == msgpcode.Map32:
		return d.readMap(depth)
	case code == msgpcode.Uint64 && d.remaining() > 1 && d.frame[d.pos+1] > 0x7f: // above MaxInt64
		return d.DecodeUint64()
	}
	return d.readInt()
}

func (d *decoder) readList(depth int) ([]any, error) {
	count, err := d.DecodeArrayLen()
	if err != nil {
		return nil, err
	}
	if count > d.remaining() {
		return nil, errTruncated
	}
	list := []any{}
	for range count {
		value, err := d.readValue(depth - 1)
		if err != nil {
			return nil, err
		}
		list = append(list, value)
	}
	return list, nil
}

func (d *decoder) readMap(depth int) (map[string]any, error) {
	count, err := d.DecodeMapLen()
	if err != nil {
		return nil, err
	}
	entries := make(map[string]any)
	for range count {
		key, err := d.readBytes()
		if err != nil {
			return nil, err
		}
		value, err := d.readValue(depth - 1)
		if err != nil {
			return nil, err
		}
		entries[string(key)] = value
	}
	return entries, nil
}
