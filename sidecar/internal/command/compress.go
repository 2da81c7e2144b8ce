package command

import (
	"slices"
	"sync"

	"github.com/klauspost/compress/zstd"
)

// minCompressedLength is the compression threshold in bytes.
const minCompressedLength = 1 << 10

// All stores share an encoder and a decoder, because they are expensive to create.
var (
	zstdEncoder = sync.OnceValue(func() *zstd.Encoder {
		return must(zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderCRC(false), zstd.WithWindowSize(1<<20)))
	})
	zstdDecoder = sync.OnceValue(func() *zstd.Decoder { return must(zstd.NewReader(nil)) })
)

func must[T any](c T, err error) T {
	if err != nil {
		panic("command: invalid codec options: " + err.Error())
	}
	return c
}

// Compress returns b compressed. It returns nil if b is short, or if compression saves less than an
// eighth.
func Compress(b []byte) []byte {
	if len(b) < minCompressedLength {
		return nil
	}
	compressed := zstdEncoder().EncodeAll(b, make([]byte, 0, len(b)/2))
	if len(compressed) > len(b)-len(b)/8 {
		return nil
	}
	return append([]byte(nil), compressed...) // without spare capacity
}

// decompress appends the decoded contents of compressed to b.
func decompress(b, compressed []byte) []byte {
	out, err := zstdDecoder().DecodeAll(compressed, b)
	if err != nil {
		panic("command: a compressed value is corrupt: " + err.Error())
	}
	return out
}

// ValueResponse contains a string. Its bytes belong to the store and must not be modified.
//
// If the request has a MaxResponseBytes, the string may still be in its stored form and must be
// read with Len and Append. That lets a server decompress it directly into its output buffer.
type ValueResponse struct {
	Value []byte `cbor:"1,keyasint,omitzero"`
	// UncompressedLen is 0 unless Value is compressed. Values also travel compressed between nodes,
	// so only the node that serves the client needs memory for the whole string.
	UncompressedLen int `cbor:"2,keyasint,omitzero"`
	// Tail follows Value and is never compressed.
	Tail []byte `cbor:"3,keyasint,omitzero"`
}

// ValueOf returns the string in c's response, or nil if the operation returns none.
func ValueOf(c Command) *ValueResponse {
	switch c := c.(type) {
	case *GetVersion:
		return &c.Response.ValueResponse
	case *Fill:
		return &c.Response.ValueResponse
	case Returning[ValueResponse]:
		return c.TypedResponse()
	}
	return nil
}

// Len returns the length of the string.
func (r *ValueResponse) Len() int {
	if r.UncompressedLen > 0 {
		return r.UncompressedLen + len(r.Tail)
	}
	return len(r.Value) + len(r.Tail)
}

// Append appends the string to b.
func (r *ValueResponse) Append(b []byte) []byte {
	b = slices.Grow(b, r.Len())
	if r.UncompressedLen > 0 {
		b = decompress(b, r.Value)
	} else {
		b = append(b, r.Value...)
	}
	return append(b, r.Tail...)
}

// Flatten makes Value the complete, uncompressed string.
func (r *ValueResponse) Flatten() {
	if r.UncompressedLen > 0 || len(r.Tail) > 0 {
		*r = ValueResponse{Value: r.Append(nil)}
	}
}
