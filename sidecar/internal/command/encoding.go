package command

import (
	"bytes"
	"errors"
	"fmt"
	"math"

	"github.com/fxamacker/cbor/v2"
)

// A message is a CBOR sequence (RFC 8742) in which structs are maps with integer keys:
//
//	request:  code, request; for a batch also the number of commands, then each as a request
//	response: Result, response or null; for a batch also the response of each executed command
//
// Fields are tagged omitzero rather than omitempty, which keeps nil and empty slices distinct.

// ErrMalformed is returned for a message that cannot be decoded.
var ErrMalformed = errors.New("malformed message")

// Keys and names are arbitrary bytes, so Go strings are encoded as byte strings.
var (
	encMode = must(cbor.EncOptions{String: cbor.StringToByteString}.UserBufferEncMode())
	decMode = must(cbor.DecOptions{
		ByteStringToString: cbor.ByteStringToStringAllowed,
		MaxArrayElements:   math.MaxInt32, // the transport limits the size of a message
	}.DecMode())
)

func encode(buf *bytes.Buffer, item any) {
	if err := encMode.MarshalToBuffer(item, buf); err != nil {
		panic(fmt.Sprintf("command: encode %T: %v", item, err)) // an unsupported field type
	}
}

// AppendCBOR appends the encoding of item to b, with the options that all messages between nodes
// use. It panics if item has a field of an unsupported type.
func AppendCBOR(b []byte, item any) []byte {
	buf := bytes.NewBuffer(b)
	encode(buf, item)
	return buf.Bytes()
}

// DecodeCBOR is the inverse of AppendCBOR. It returns the bytes that follow the item, which does
// not alias b.
func DecodeCBOR(b []byte, item any) (rest []byte, err error) { return decMode.UnmarshalFirst(b, item) }

// AppendRequest appends the encoding of c's request to b.
func AppendRequest(b []byte, c Command) []byte {
	buf := bytes.NewBuffer(b)
	encodeRequest(buf, c)
	return buf.Bytes()
}

func encodeRequest(buf *bytes.Buffer, c Command) {
	encode(buf, c.Op())
	encode(buf, c)
	if batch, ok := c.(*Batch); ok {
		encode(buf, len(batch.Commands))
		for _, member := range batch.Commands {
			encodeRequest(buf, member)
		}
	}
}

// AppendResponse appends the encoding of r and of c's response to b.
func AppendResponse(b []byte, c Command, r Result) []byte {
	buf := bytes.NewBuffer(b)
	encode(buf, &r)
	encodeResponse(buf, c)
	return buf.Bytes()
}

func encodeResponse(buf *bytes.Buffer, c Command) {
	var response any
	if r, ok := c.(responder); ok {
		response = r.response()
	}
	encode(buf, response)
	if batch, ok := c.(*Batch); ok {
		for i := range batch.Response.Results {
			encodeResponse(buf, batch.Commands[i])
		}
	}
}

// decoder holds the unread part of a message.
type decoder struct{ rest []byte }

func (d *decoder) decode(item any) (err error) {
	d.rest, err = DecodeCBOR(d.rest, item)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrMalformed, err)
	}
	return nil
}

func (d *decoder) checkEnd() error {
	if len(d.rest) > 0 {
		return fmt.Errorf("%w: %d trailing bytes", ErrMalformed, len(d.rest))
	}
	return nil
}

// DecodeRequest decodes a command that is safe to pass to the store. It returns ErrIncompatible for
// an unsupported operation or argument, and ErrMalformed for anything else that it cannot decode.
func DecodeRequest(b []byte) (Command, error) {
	d := decoder{b}
	c, err := d.decodeRequest()
	if err != nil {
		return nil, err
	}
	if batch, ok := c.(*Batch); ok {
		if err := d.decodeBatchCommands(batch); err != nil {
			return nil, err
		}
	}
	return c, d.checkEnd()
}

func (d *decoder) decodeRequest() (Command, error) {
	var op Op
	if err := d.decode(&op); err != nil {
		return nil, err
	}
	if !op.known() {
		return nil, fmt.Errorf("%w: unknown operation %d", ErrIncompatible, op)
	}
	c := op.New()
	if err := d.decode(c); err != nil {
		return nil, err
	}
	if v, ok := c.(validator); ok && !v.valid() {
		return nil, fmt.Errorf("%w: unsupported arguments for %v", ErrIncompatible, op)
	}
	return c, nil
}

func (d *decoder) decodeBatchCommands(batch *Batch) error {
	var count uint64
	if err := d.decode(&count); err != nil {
		return err
	}
	for range count {
		c, err := d.decodeRequest()
		if err != nil {
			return err
		}
		if op := c.Op(); !op.SingleKey() && !op.Properties().Flushes {
			return fmt.Errorf("%w: %v is not supported in a batch", ErrIncompatible, op)
		}
		batch.Commands = append(batch.Commands, c)
	}
	return nil
}

// DecodeResponse fills in c's response from b and returns the result. Its errors wrap ErrMalformed.
func DecodeResponse(b []byte, c Command) (Result, error) {
	d := decoder{b}
	var r Result
	if err := d.decode(&r); err != nil {
		return Result{}, err
	}
	if err := d.decodeResponse(c, r); err != nil {
		return Result{}, err
	}
	return r, d.checkEnd()
}

func (d *decoder) decodeResponse(c Command, r Result) error {
	if r.Status > Refused || int(r.Reason) >= len(reasonNames) || r.Reason == Full && r.Memory == nil {
		return fmt.Errorf("%w: unsupported result with status %d, reason %d", ErrMalformed, r.Status, r.Reason)
	}
	target, ok := c.(responder)
	if !ok {
		return d.decode(&struct{}{}) // a newer version may have added a response
	}
	target.resetResponse()
	if err := d.decode(target.response()); err != nil {
		return err
	}
	batch, ok := c.(*Batch)
	if !ok {
		return nil
	}
	results := batch.Response.Results
	if len(results) != 0 && len(results) != len(batch.Commands) {
		return fmt.Errorf("%w: %d results for %d commands", ErrMalformed, len(results), len(batch.Commands))
	}
	for i, result := range results {
		if err := d.decodeResponse(batch.Commands[i], result); err != nil {
			return err
		}
	}
	return nil
}
