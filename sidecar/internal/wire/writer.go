package wire

import (
	"encoding/binary"

	"github.com/vmihailenco/msgpack/v5"
)

// responseTag is the struct tag that names the fields of a response.
const responseTag = "json"

// Writer appends MessagePack values and protocol frames to a buffer.
type Writer struct {
	Out *[]byte // callers may also append to it directly
	enc *msgpack.Encoder
}

// NewWriter returns a Writer that appends to out.
func NewWriter(out *[]byte) *Writer {
	w := &Writer{Out: out}
	w.enc = msgpack.NewEncoder(w)
	w.enc.UseCompactInts(true)
	w.enc.SetCustomStructTag(responseTag)
	return w
}

// Write implements io.Writer. It appends b verbatim and never fails.
func (w *Writer) Write(b []byte) (int, error) {
	*w.Out = append(*w.Out, b...)
	return len(b), nil
}

// WriteByte implements io.ByteWriter.
func (w *Writer) WriteByte(b byte) error {
	*w.Out = append(*w.Out, b)
	return nil
}

// mustEncode panics on an encoding error. Writes cannot fail, so the only possible cause is a value
// of an unsupported type.
func mustEncode(err error) {
	if err != nil {
		panic("wire: cannot encode value: " + err.Error())
	}
}

// Nil appends nil.
func (w *Writer) Nil() { mustEncode(w.enc.EncodeNil()) }

// Bool appends a boolean.
func (w *Writer) Bool(v bool) { mustEncode(w.enc.EncodeBool(v)) }

// Int appends a signed integer.
func (w *Writer) Int(n int64) { mustEncode(w.enc.EncodeInt(n)) }

// Uint appends an unsigned integer.
func (w *Writer) Uint(n uint64) { mustEncode(w.enc.EncodeUint(n)) }

// Text appends a string.
func (w *Writer) Text(s string) { mustEncode(w.enc.EncodeString(s)) }

// BinaryHeader appends the header of a bin value. The caller appends its n bytes.
func (w *Writer) BinaryHeader(n int) { mustEncode(w.enc.EncodeBytesLen(n)) }

// List appends a list header. The caller appends its n elements.
func (w *Writer) List(n int) { mustEncode(w.enc.EncodeArrayLen(n)) }

// Map appends a map header. The caller appends its n entries.
func (w *Writer) Map(n int) { mustEncode(w.enc.EncodeMapLen(n)) }

// Field appends a map key and returns w, for chaining the value.
func (w *Writer) Field(name string) *Writer {
	w.Text(name)
	return w
}

// Pairs appends a map.
func (w *Writer) Pairs(p Pairs) {
	w.Map(len(p))
	for _, kv := range p {
		w.Field(kv.Key).writeValue(kv.Value)
	}
}

// Maps appends a list of maps.
func (w *Writer) Maps(list []Pairs) {
	w.List(len(list))
	for _, p := range list {
		w.Pairs(p)
	}
}

func (w *Writer) writeValue(v any) {
	switch v := v.(type) {
	case Pairs:
		w.Pairs(v)
	case []Pairs:
		w.Maps(v)
	case []byte:
		w.BinaryHeader(len(v))
		*w.Out = append(*w.Out, v...)
	case [][]byte:
		w.List(len(v))
		for _, text := range v {
			w.Text(string(text))
		}
	default:
		mustEncode(w.enc.Encode(v))
	}
}

// BeginResponse starts a successful response to request id. The caller appends the result and calls
// EndFrame.
func (w *Writer) BeginResponse(id uint32) {
	w.beginFrame(typeResponse, id)
	w.Nil()
}

// beginFrame appends a placeholder for the length prefix, the message type and the request ID.
func (w *Writer) beginFrame(messageType, id uint32) {
	*w.Out = append(*w.Out, 0, 0, 0, 0)
	w.List(4)
	w.Uint(uint64(messageType))
	w.Uint(uint64(id))
}

// EndFrame fills in the length prefix of the frame at offset start in Out.
func (w *Writer) EndFrame(start int) {
	frame := (*w.Out)[start:]
	binary.BigEndian.PutUint32(frame, uint32(len(frame)-HeaderSize))
}

// Error appends a complete error response to request id.
func (w *Writer) Error(id uint32, e *Error) {
	start := len(*w.Out)
	w.beginFrame(typeResponse, id)
	w.List(3)
	w.Text(string(e.Code))
	w.Text(e.Message)
	w.Pairs(e.Details)
	w.Nil()
	w.EndFrame(start)
}

// AppendError appends a complete error response to b and returns the extended buffer.
func AppendError(b []byte, id uint32, e *Error) []byte {
	NewWriter(&b).Error(id, e)
	return b
}

// AppendRequest appends a complete request to b and returns the extended buffer.
func AppendRequest(b []byte, id uint32, method string, params Pairs) []byte {
	start := len(b)
	w := NewWriter(&b)
	w.beginFrame(typeRequest, id)
	w.Field(method).Pairs(params)
	w.EndFrame(start)
	return b
}
