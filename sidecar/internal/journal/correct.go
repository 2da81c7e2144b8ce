package journal

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"
	"math/bits"
)

// recoverCodec returns the codec of a file whose header may be corrupt, and whether it was. It
// returns an error wrapping errCorrupt if no frame of the file can be verified.
func recoverCodec(file []byte, magic string, number uint64, keys *Keys) (c *codec, corrected bool, err error) {
	if len(file) < headerSize {
		return nil, false, fmt.Errorf("%w: truncated file header", errCorrupt)
	}
	b := bytes.Clone(file[:headerSize])
	checksum := binary.LittleEndian.Uint32(b[headerSize-4:])
	corrected = crc32.Checksum(b[:headerSize-4], castagnoli) != checksum
	if corrected {
		isExact := correctBit(0, b[:headerSize-4], checksum)
		h := header{number: number}
		copy(h.salt[:], b[16:])
		copy(h.key[:], b[32:])
		if !isExact { // only the salt is indispensable, and the frames will show whether it is intact
			if keys == nil || keys.keys[h.key] == nil {
				h.key = keys.currentID()
			}
			b = h.encode(magic)
		}
		binary.LittleEndian.PutUint32(b[headerSize-4:], crc32.Checksum(b[:headerSize-4], castagnoli))
		probe := codec{seed: crc32.Checksum(h.salt[:], castagnoli)}
		if !isExact && probe.findFrame(file[headerSize:]) < 0 {
			return nil, false, fmt.Errorf("%w: file header checksum mismatch", errCorrupt)
		}
	}
	h, err := decodeHeader(b, magic, number)
	if err != nil {
		return nil, false, err
	}
	c, err = newCodec(h, keys)
	return c, corrected, err
}

// correctBit reports whether b matches its CRC-32C, if necessary after flipping one bit of either.
func correctBit(seed uint32, b []byte, checksum uint32) bool {
	syndrome := crc32.Update(seed, castagnoli, b) ^ checksum
	if bits.OnesCount32(syndrome) <= 1 {
		return true
	}
	// A CRC is linear, so a flipped bit changes it by an amount that depends only on its distance from
	// the end.
	change := uint32(1)
	for bit := 8*len(b) - 1; bit >= 0; bit-- {
		change = change>>1 ^ crc32.Castagnoli*(change&1)
		if change == syndrome {
			b[bit/8] ^= 1 << (bit % 8)
			return true
		}
	}
	return false
}

// sizeOfFrame returns the size of the valid frame at the start of b, or 0 if there is none.
func (c *codec) sizeOfFrame(b []byte) int {
	f, err := decodeFrameHeader(b[:min(len(b), maxFrameHeaderSize)], int64(len(b)))
	if err != nil || !f.checksumMatches(c, b) {
		return 0
	}
	return f.headerSize + int(f.payloadSize)
}

// findFrame returns the offset of the first valid frame in b, or -1.
func (c *codec) findFrame(b []byte) int {
	for offset := range b {
		if b[offset] == markerFirstByte && c.sizeOfFrame(b[offset:]) > 0 {
			return offset
		}
	}
	return -1
}

// cutFrame returns the valid frame at the start of b, or else the bytes up to the next one.
func (c *codec) cutFrame(b []byte) (frame []byte, intact bool) {
	if size := c.sizeOfFrame(b); size > 0 {
		return b[:size], true
	}
	if next := c.findFrame(b); next > 0 {
		return b[:next], false
	}
	return b, false
}

func isTrailer(frame []byte) bool { return binary.LittleEndian.Uint16(frame) == trailerMarker }

func countDifferences(a, b []byte) (n int) {
	if len(a) != len(b) {
		return math.MaxInt
	}
	for i := range a {
		if a[i] != b[i] {
			n++
		}
	}
	return n
}

// maxCorrectedSize is the size of the largest unencrypted frame in which a bit is corrected. The
// chance that other corruption passes for a flipped bit grows with the size, to 1 in 8,192 here.
// Encryption has no such risk, because it authenticates the result.
const maxCorrectedSize = 64 << 10

// recoverRecord treats frame as a single record, whatever its marker and length say, and modifies
// it. If ok is false, the record is corrupt, and may be nil.
func (c *codec) recoverRecord(frame []byte) (record []byte, ok bool) {
	var payload []byte
	for width := 1; payload == nil; width++ {
		size := len(frame) - framePrefixSize - width
		if size <= 0 || width > binary.MaxVarintLen64 {
			return nil, false
		}
		if length := binary.AppendUvarint(nil, uint64(size)); len(length) == width {
			copy(frame[framePrefixSize:], length)
			payload = frame[framePrefixSize+width:]
		}
	}
	covered, checksum := frame[framePrefixSize:], binary.LittleEndian.Uint32(frame[2:])
	if c.aead == nil {
		if len(frame) > maxCorrectedSize {
			return payload, crc32.Update(c.seed, castagnoli, covered) == checksum
		}
		return payload, correctBit(c.seed, covered, checksum)
	}
	correctBit(c.seed, covered, checksum)
	if record, err := c.decrypt(bytes.Clone(payload)); err == nil {
		return record, true
	}
	return c.decryptUnauthenticated(payload), false
}

// decryptUnauthenticated relies on GCM being a stream cipher: encrypting again decrypts. The nonce
// is reused only in memory.
func (c *codec) decryptUnauthenticated(payload []byte) []byte {
	size := len(payload) - counterSize - c.aead.Overhead()
	if size <= 0 {
		return nil
	}
	return c.aead.Seal(nil, nonce(binary.LittleEndian.Uint64(payload)), payload[counterSize:][:size], nil)[:size]
}
