package wire

import (
	"errors"
	"fmt"
	"math"
)

// The first element of a message.
const (
	typeRequest      = 0
	typeResponse     = 1
	typeNotification = 2
)

// Request is a decoded request or notification. It points into its frame.
type Request struct {
	ID           uint32
	Notification bool // the client expects no answer
	Method       Method
	Params       Params

	in *decoder // made once
}

// ErrMalformed is returned for bytes that are not a message. The connection can't be used any more.
var ErrMalformed = errors.New("not a message")

func protocolError(format string, args ...any) *Error {
	return &Error{Code: Protocol, Message: fmt.Errorf(format, args...).Error()}
}

// Decode reads the message in frame into r, and reuses r's slices. If frame is not a request, it
// returns an error that wraps ErrMalformed. If the request must be refused, it returns an *Error,
// and r.ID and r.Notification are valid.
func (r *Request) Decode(frame []byte) error {
	if r.in == nil {
		r.in = newDecoder(nil)
	}
	d := r.in
	d.frame, d.at = frame, 0
	defer func() { d.frame, d.at = nil, 0 }()
	r.Method = Unknown
	n, err := d.DecodeArrayLen()
	if err != nil {
		return fmt.Errorf("%w: not an array", ErrMalformed)
	}
	kind, err := d.integer()
	switch {
	case err == nil && kind == typeRequest && n == 4:
		id, err := d.integer()
		if err != nil || id < 0 || id > math.MaxUint32 {
			return fmt.Errorf("%w: the id is not a 32-bit integer", ErrMalformed)
		}
		r.Notification, r.ID = false, uint32(id)
	case err == nil && kind == typeNotification && n == 3:
		r.Notification, r.ID = true, 0
	default:
		return fmt.Errorf("%w: neither request nor notification", ErrMalformed)
	}
	name, err := d.bytes()
	if err != nil {
		return fmt.Errorf("%w: the method is not a string", ErrMalformed)
	}
	method, ok := methodByName[string(name)]
	if !ok {
		return protocolError("there is no method %q", cut(name, maxWord))
	}
	r.Method = method
	err = r.Params.decode(method, d)
	if err == nil && d.left() > 0 {
		err = protocolError("%s: %d bytes follow the message in its frame", method, d.left())
	}
	return err
}

// DecodeResponse reads an answer. It is for clients. It returns the request's id and the result,
// which consists of nil, bool, int64, uint64, string, []byte, []any and map[string]any. If the
// request failed, it returns an *Error. The order of its Details is random.
func DecodeResponse(frame []byte) (id uint32, result any, err error) {
	d := newDecoder(frame)
	if n, err := d.DecodeArrayLen(); err != nil || n != 4 {
		return 0, nil, fmt.Errorf("%w: not an array of four", ErrMalformed)
	}
	if kind, err := d.integer(); err != nil || kind != typeResponse {
		return 0, nil, fmt.Errorf("%w: not a response", ErrMalformed)
	}
	number, err := d.integer()
	if err != nil || number < 0 || number > math.MaxUint32 {
		return 0, nil, fmt.Errorf("%w: the id is not a 32-bit integer", ErrMalformed)
	}
	id = uint32(number)
	failure, err := d.value(maxDepth)
	if err != nil {
		return id, nil, fmt.Errorf("%w: the error: %w", ErrMalformed, err)
	}
	if failure != nil {
		return id, nil, asError(failure)
	}
	if result, err = d.value(maxDepth); err != nil {
		return id, nil, fmt.Errorf("%w: the result: %w", ErrMalformed, err)
	}
	return id, result, nil
}

// asError builds an *Error from the three parts of an error answer.
func asError(v any) error {
	parts, _ := v.([]any)
	if len(parts) != 3 {
		return fmt.Errorf("%w: the error has not three parts", ErrMalformed)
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
