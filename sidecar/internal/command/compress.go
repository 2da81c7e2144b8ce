package command

import (
	"bytes"
	"slices"
	"sync"

	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/zstd"
)

// Compression is the format in which a store keeps the large values that it is given. Every store
// reads all formats.
type Compression uint8

const (
	S2            Compression = iota // fastest
	Zstd                             // smallest
	NoCompression                    // values are kept as they are
)

const (
	// minCompressedLength is the compression threshold in bytes.
	minCompressedLength = 1 << 10
	// maxScratchSize is the capacity of the largest output buffer that is reused.
	maxScratchSize = 1 << 20
)

var zstdMagic = []byte{0x28, 0xb5, 0x2f, 0xfd}

var scratchBuffers = sync.Pool{New: func() any { return new([]byte) }}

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
func (c Compression) Compress(b []byte) []byte {
	if c == NoCompression || len(b) < minCompressedLength {
		return nil
	}
	scratch := scratchBuffers.Get().(*[]byte)
	defer scratchBuffers.Put(scratch)
	var compressed []byte
	if c == Zstd {
		compressed = zstdEncoder().EncodeAll(b, (*scratch)[:0])
	} else {
		compressed = s2.Encode(*scratch, b) //nolint:staticcheck // S2 is a stored format, which 0.1.0 must be able to read
	}
	if cap(compressed) <= maxScratchSize {
		*scratch = compressed
	}
	if len(compressed) > len(b)-len(b)/8 {
		return nil
	}
	return append([]byte(nil), compressed...) // without spare capacity
}

// decompress appends the decoded contents of compressed to b, which must have room for them. The
// format does not depend on this node's setting: a zstd frame starts with its magic number, and an
// S2 block with a varint of at least minCompressedLength, whose first byte is 0x80 or more.
func decompress(b, compressed []byte) []byte {
	var err error
	if bytes.HasPrefix(compressed, zstdMagic) {
		b, err = zstdDecoder().DecodeAll(compressed, b)
	} else {
		var decoded []byte
		decoded, err = s2.Decode(b[len(b):], compressed)
		b = b[:len(b)+len(decoded)]
	}
	if err != nil {
		panic("command: a compressed value is corrupt: " + err.Error())
	}
	return b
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
	case *Get: // spares the most frequent command the lookup of an interface
		return &c.Response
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
