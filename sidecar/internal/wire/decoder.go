package wire

import (
	"errors"
	"io"
	"slices"

	"github.com/vmihailenco/msgpack/v5"
	"github.com/vmihailenco/msgpack/v5/msgpcode"
)

// maxDepth is how deep lists and maps may be nested in a response.
const maxDepth = 32

var (
	errType  = errors.New("a value of another type")
	errShort = errors.New("the frame ends before the value")
	errDeep  = errors.New("too many lists inside of each other")
)

// decoder reads the values of a frame. The embedded decoder reads numbers and lengths through Read
// and ReadByte. Strings are taken from the frame without a copy.
type decoder struct {
	*msgpack.Decoder
	frame []byte
	at    int // index of the next value
}

func newDecoder(frame []byte) *decoder {
	d := &decoder{frame: frame}
	d.Decoder = msgpack.NewDecoder(d)
	return d
}

// Read is part of io.Reader.
func (d *decoder) Read(b []byte) (int, error) {
	n := copy(b, d.frame[d.at:])
	if d.at += n; n < len(b) {
		return n, io.ErrUnexpectedEOF
	}
	return n, nil
}

// ReadByte is part of io.ByteScanner.
func (d *decoder) ReadByte() (byte, error) {
	if d.at == len(d.frame) {
		return 0, io.ErrUnexpectedEOF
	}
	d.at++
	return d.frame[d.at-1], nil
}

// UnreadByte is part of io.ByteScanner.
func (d *decoder) UnreadByte() error {
	d.at--
	return nil
}

func (d *decoder) left() int { return len(d.frame) - d.at }

// code returns the first byte of the next value. It tells the type.
func (d *decoder) code() byte {
	if d.left() == 0 {
		return 0xc1 // the byte that no value begins with
	}
	return d.frame[d.at]
}

// skipNil reads a nil, if it is next.
func (d *decoder) skipNil() bool {
	if d.code() != msgpcode.Nil {
		return false
	}
	d.at++
	return true
}

// integer reads an integer that fits in an int64. DecodeInt64 would read nil as 0, and a larger
// number as a negative one.
func (d *decoder) integer() (int64, error) {
	code := d.code()
	if code == msgpcode.Nil {
		return 0, errType
	}
	n, err := d.DecodeInt64()
	if err == nil && code == msgpcode.Uint64 && n < 0 {
		return 0, errType
	}
	return n, err
}

// bytes reads a string or a binary. The result is a part of the frame.
func (d *decoder) bytes() ([]byte, error) {
	n, err := d.DecodeBytesLen()
	switch {
	case err != nil:
		return nil, err
	case n < 0:
		return nil, errType
	case n > d.left():
		return nil, errShort
	}
	d.at += n
	return d.frame[d.at-n : d.at : d.at], nil
}

// mapLen reads the number of fields of a map. DecodeMapLen would skip an extension before it.
func (d *decoder) mapLen() (int, error) {
	if msgpcode.IsExt(d.code()) {
		return 0, errType
	}
	return d.DecodeMapLen()
}

// value reads any value except for extensions. depth is how deep it may be nested. The result does
// not refer to the frame.
func (d *decoder) value(depth int) (any, error) {
	if depth == 0 {
		return nil, errDeep
	}
	switch code := d.code(); {
	case d.skipNil():
		return nil, nil
	case code == msgpcode.False, code == msgpcode.True:
		return d.DecodeBool()
	case msgpcode.IsString(code):
		b, err := d.bytes()
		return string(b), err
	case msgpcode.IsBin(code):
		b, err := d.bytes()
		return slices.Clone(b), err
	case code == msgpcode.Float, code == msgpcode.Double:
		return d.DecodeFloat64()
	case msgpcode.IsFixedArray(code), code == msgpcode.Array16, code == msgpcode.Array32:
		return d.list(depth)
	case msgpcode.IsFixedMap(code), code == msgpcode.Map16, code == msgpcode.Map32:
		return d.fields(depth)
	case code == msgpcode.Uint64 && d.left() > 1 && d.frame[d.at+1] > 0x7f:
		return d.DecodeUint64()
	}
	return d.integer()
}

func (d *decoder) list(depth int) (any, error) {
	n, err := d.DecodeArrayLen()
	if err == nil && n > d.left() {
		err = errShort
	}
	list := []any{}
	for ; err == nil && n > 0; n-- {
		var v any
		v, err = d.value(depth - 1)
		list = append(list, v)
	}
	return list, err
}

func (d *decoder) fields(depth int) (any, error) {
	n, err := d.DecodeMapLen()
	fields := make(map[string]any)
	for ; err == nil && n > 0; n-- {
		var name []byte
		if name, err = d.bytes(); err == nil {
			fields[string(name)], err = d.value(depth - 1)
		}
	}
	return fields, err
}
