package wire

import (
	"encoding/binary"

	"github.com/vmihailenco/msgpack/v5"
)

// Writer appends messages and values to a buffer.
type Writer struct {
	Out *[]byte // the caller may append encoded values too
	enc *msgpack.Encoder
}

// NewWriter returns a Writer that appends to out.
func NewWriter(out *[]byte) *Writer {
	w := &Writer{Out: out}
	w.enc = msgpack.NewEncoder(w)
	w.enc.UseCompactInts(true)
	return w
}

// Write is part of io.Writer. It appends encoded values.
func (w *Writer) Write(b []byte) (int, error) {
	*w.Out = append(*w.Out, b...)
	return len(b), nil
}

// WriteByte is part of io.ByteWriter.
func (w *Writer) WriteByte(b byte) error {
	*w.Out = append(*w.Out, b)
	return nil
}

// must panics if a value can't be encoded. Writing to the buffer does not fail.
func must(err error) {
	if err != nil {
		panic("wire: a value that has no form: " + err.Error())
	}
}

// Nil appends nil.
func (w *Writer) Nil() { must(w.enc.EncodeNil()) }

// Bool appends true or false.
func (w *Writer) Bool(v bool) { must(w.enc.EncodeBool(v)) }

// Int appends an integer.
func (w *Writer) Int(n int64) { must(w.enc.EncodeInt(n)) }

// Uint appends an integer that is not negative.
func (w *Writer) Uint(n uint64) { must(w.enc.EncodeUint(n)) }

// Text appends a string.
func (w *Writer) Text(s string) { must(w.enc.EncodeString(s)) }

// Bytes appends the beginning of a binary of n bytes. The bytes follow.
func (w *Writer) Bytes(n int) { must(w.enc.EncodeBytesLen(n)) }

// List appends the beginning of a list. The n elements follow.
func (w *Writer) List(n int) { must(w.enc.EncodeArrayLen(n)) }

// Map appends the beginning of a map. The n fields follow.
func (w *Writer) Map(n int) { must(w.enc.EncodeMapLen(n)) }

// Field appends a field's name. Its value follows.
func (w *Writer) Field(name string) *Writer {
	w.Text(name)
	return w
}

// Pairs appends a map.
func (w *Writer) Pairs(p Pairs) {
	w.Map(len(p))
	for _, kv := range p {
		w.Field(kv.Key).value(kv.Value)
	}
}

// Maps appends a list of maps.
func (w *Writer) Maps(list []Pairs) {
	w.List(len(list))
	for _, p := range list {
		w.Pairs(p)
	}
}

func (w *Writer) value(v any) {
	switch v := v.(type) {
	case Pairs:
		w.Pairs(v)
	case []Pairs:
		w.Maps(v)
	case []byte:
		w.Bytes(len(v))
		*w.Out = append(*w.Out, v...)
	case [][]byte:
		w.List(len(v))
		for _, text := range v {
			w.Text(string(text))
		}
	default:
		must(w.enc.Encode(v))
	}
}

// Begin begins the answer to request id. The result follows, and then End with the length that Out
// had before.
func (w *Writer) Begin(id uint32) {
	w.begin(typeResponse, id)
	w.Nil()
}

// begin appends an empty header and the first elements of a message of four.
func (w *Writer) begin(kind, id uint32) {
	*w.Out = append(*w.Out, 0, 0, 0, 0)
	w.List(4)
	w.Uint(uint64(kind))
	w.Uint(uint64(id))
}

// End completes the frame that begins at index start of Out.
func (w *Writer) End(start int) {
	frame := (*w.Out)[start:]
	binary.BigEndian.PutUint32(frame, uint32(len(frame)-HeaderSize))
}

// Error appends an error as the answer to request id.
func (w *Writer) Error(id uint32, e *Error) {
	start := len(*w.Out)
	w.begin(typeResponse, id)
	w.List(3)
	w.Text(string(e.Code))
	w.Text(e.Message)
	w.Pairs(e.Details)
	w.Nil()
	w.End(start)
}

// AppendError appends an error as the answer to request id.
func AppendError(b []byte, id uint32, e *Error) []byte {
	NewWriter(&b).Error(id, e)
	return b
}

// AppendRequest appends a request. It is for clients.
func AppendRequest(b []byte, id uint32, method string, params Pairs) []byte {
	start, w := len(b), NewWriter(&b)
	w.begin(typeRequest, id)
	w.Field(method).Pairs(params)
	w.End(start)
	return b
}
