package commandtest

import (
	"encoding/binary"
	"math/bits"
)

// CollidingKeys returns n keys of 64 bytes that all have the same xxHash64, and so the same position.
// Each round of the hash can be inverted, so the second half of a key can cancel what the first half
// has done.
func CollidingKeys(n int) (keys []string) {
	const prime1, prime2 uint64 = 11400714785074694791, 14029467366897019727
	inverse := prime2
	for range 6 { // Newton's iteration
		inverse *= 2 - prime2*inverse
	}
	initial := prime1 // of the first lane
	initial += prime2
	for i := range uint64(n) {
		lane := bits.RotateLeft64(initial+i*prime2, 31) * prime1
		key := make([]byte, 64)
		binary.LittleEndian.PutUint64(key, i)
		binary.LittleEndian.PutUint64(key[32:], -lane*inverse)
		keys = append(keys, string(key))
	}
	return keys
}
