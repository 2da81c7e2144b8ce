package wire

import (
	"bytes"
	"errors"
	"fmt"
	"math"

	"github.com/vmihailenco/msgpack/v5"
)

// Message types. The type is the first element of every message.
const (
	typeRequest      = 0
	typeResponse     = 1
	typeNotification = 2
)

// maxRetainedKeys is the capacity up to which a Request reuses its key list after Reset.
const maxRetainedKeys = 256

// ErrMalformed is returned when a frame does not contain a valid message. The caller must close the
// connection.
var ErrMalformed = errors.New("malformed message")

// Request is the envelope of a request or notification. The zero value is ready to use. Reuse one
// Request per connection to avoid allocations.
type Request struct {
	ID           uint32
	Notification bool // the client expects no response
	Method       Method

	decoder *decoder // positioned at the parameters after Decode
	keys    [][]byte // backs the key list that DecodeParams returns
}

// Decode decodes the envelope of the message in frame; [DecodeParams] decodes the rest. r retains
// frame until the next Decode or Reset.
//
// It returns an error wrapping ErrMalformed if frame is not a request or notification. It returns
// an [*Error] if the method is unknown; r.ID and r.Notification are valid in that case.
func (r *Request) Decode(frame []byte) error {
	if r.decoder == nil {
		r.decoder = newDecoder(nil)
	}
	d := r.decoder
	d.reset(frame)
	*r = Request{decoder: d, keys: r.keys[:0]}

	length, err := d.DecodeArrayLen()
	if err != nil {
		return fmt.Errorf("%w: not an array", ErrMalformed)
	}
	messageType, err := d.readInt()
	switch {
	case err == nil && messageType == typeRequest && length == 4:
		if r.ID, err = readRequestID(d); err != nil {
			return err
		}
	case err == nil && messageType == typeNotification && length == 3:
		r.Notification = true
	default:
		return fmt.Errorf("%w: not a request or notification", ErrMalformed)
	}
	name, err := d.readBytes()
	if err != nil {
		return fmt.Errorf("%w: method is not a string", ErrMalformed)
	}
	r.Method = methodByName[string(name)]
	if r.Method == Unknown {
		return protocolError("unknown method %q", truncateName(name))
	}
	return nil
}

// KeyCount returns the length of the key list that DecodeParams decoded, or 0 if there was none.
func (r *Request) KeyCount() int { return len(r.keys) }

// Reset drops all references to decoded frames so that their buffers can be garbage collected.
func (r *Request) Reset() {
	if r.decoder != nil {
		r.decoder.reset(nil)
	}
	if cap(r.keys) > maxRetainedKeys {
		r.keys = nil
	}
	r.keys = r.keys[:0]
	clear(r.keys[:cap(r.keys)]) // the spare capacity may still point into earlier frames
}

// DecodeResponse returns the request ID and the result of a response. The result consists of nil,
// bool, int64, uint64, float64, string, []byte, []any and map[string]any, and does not alias frame.
//
// It returns an [*Error], with Details in unspecified order, if the request failed, and an error
// wrapping ErrMalformed if frame is not a response.
func DecodeResponse(frame []byte) (id uint32, result any, err error) {
	d := newDecoder(frame)
	if length, err := d.DecodeArrayLen(); err != nil || length != 4 {
		return 0, nil, fmt.Errorf("%w: not a four-element array", ErrMalformed)
	}
	if messageType, err := d.readInt(); err != nil || messageType != typeResponse {
		return 0, nil, fmt.Errorf("%w: not a response", ErrMalformed)
	}
	if id, err = readRequestID(d); err != nil {
		return 0, nil, err
	}
	failure, err := d.readValue(maxDepth)
	if err != nil {
		return id, nil, fmt.Errorf("%w: decode error field: %w", ErrMalformed, err)
	}
	if failure != nil {
		return id, nil, parseError(failure)
	}
	if result, err = d.readValue(maxDepth); err != nil {
		return id, nil, fmt.Errorf("%w: decode result: %w", ErrMalformed, err)
	}
	return id, result, nil
}

// DecodeResult decodes the result of a frame that [DecodeResponse] has accepted. dst must point to
// a scalar response type, a response type with field tags, or a List of those. Unknown fields are
// ignored, so that the daemon may add some.
func DecodeResult(frame []byte, dst any) error {
	d := msgpack.NewDecoder(bytes.NewReader(frame))
	d.SetCustomStructTag(responseTag)
	var messageType, id, failure any
	if _, err := d.DecodeArrayLen(); err != nil {
		return fmt.Errorf("%w: not an array", ErrMalformed)
	}
	if err := d.DecodeMulti(&messageType, &id, &failure, dst); err != nil {
		return fmt.Errorf("%w: decode result as %T: %w", ErrMalformed, dst, err)
	}
	return nil
}

func readRequestID(d *decoder) (uint32, error) {
	id, err := d.readInt()
	if err != nil || id < 0 || id > math.MaxUint32 {
		return 0, fmt.Errorf("%w: request ID is not an unsigned 32-bit integer", ErrMalformed)
	}
	return uint32(id), nil
}

// parseError converts the error field of a response to an *Error.
func parseError(field any) error {
	parts, _ := field.([]any)
	if len(parts) != 3 {
		return fmt.Errorf("%w: error field is not [code, message, details]", ErrMalformed)
	}
	code, _ := parts[0].(string)
	message, _ := parts[1].(string)
	details, _ := parts[2].(map[string]any)
	e := &Error{Code: Code(code), Message: message}
	for key, value := range details {
		e.Details = append(e.Details, Pair{key, value})
	}
	return e
}

func protocolError(format string, args ...any) *Error {
	return &Error{Code: Protocol, Message: fmt.Sprintf(format, args...)}
}

// truncateName bounds a client-supplied name that is echoed in an error message.
func truncateName(name []byte) []byte { return name[:min(len(name), maxNameLen)] }
