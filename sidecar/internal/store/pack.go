package store

import (
	"sync"

	"github.com/klauspost/compress/zstd"
)

// packFrom is the length in bytes from which values are compressed.
const packFrom = 1 << 10

// All stores share an encoder and a decoder, because they are expensive to make.
var (
	encoder = sync.OnceValue(func() *zstd.Encoder {
		return ready(zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderCRC(false), zstd.WithWindowSize(1<<20)))
	})
	decoder = sync.OnceValue(func() *zstd.Decoder { return ready(zstd.NewReader(nil)) })
)

func ready[T any](c T, err error) T {
	if err != nil {
		panic("store: zstd: " + err.Error())
	}
	return c
}

// pack returns b compressed. It returns nil if b is short, or if compression saves less than an
// eighth.
func pack(b []byte) []byte {
	if len(b) < packFrom {
		return nil
	}
	packed := encoder().EncodeAll(b, make([]byte, 0, len(b)/2))
	if len(packed) > len(b)-len(b)/8 {
		return nil
	}
	return append([]byte(nil), packed...) // without spare capacity
}

// unpack appends the plain bytes of packed to b.
func unpack(b, packed []byte) []byte {
	out, err := decoder().DecodeAll(packed, b)
	if err != nil {
		panic("store: a compressed value is damaged: " + err.Error())
	}
	return out
}
