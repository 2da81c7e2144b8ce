package journal

import (
	"bytes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
)

// A file begins with its head:
//
//	 8 bytes  kind of file, and the version of its format
//	 8 bytes  number of the file, little endian, as all numbers
//	16 bytes  salt, random
//	 8 bytes  id of the encryption key; zero: records are not encrypted
//	 4 bytes  CRC-32C of the bytes before
//
// Frames follow. Each is a record or the end mark:
//
//	2 bytes  mark, by which frames can be found after damage
//	4 bytes  CRC-32C of the salt, the length and the payload
//	         length of the payload, a varint
//	         the payload
//
// The payload of a record is the record itself. If it is encrypted, the payload is an 8-byte nonce,
// which is unique in the file, and the record, encrypted by AES-256-GCM with a key that is derived
// from the salt. The payload of the end mark is the number of records before it. The end mark
// follows the last record of a snapshot, and of a segment that another segment follows.
//
// The salt is part of the checksum, so that a client can't store session data that looks like
// frames.
//
// Format 2 has records that format 1 does not have. Files of format 1 can still be read.
//
// The file SYNCED is overwritten in place after each fsync of a segment:
//
//	8 bytes  kind of file, and the version of its format
//	8 bytes  number of the segment
//	8 bytes  how much of the segment is on the disk, in bytes
//	4 bytes  CRC-32C of the bytes before
const (
	segmentMagic  = "coatjrn\x03"
	snapshotMagic = "coatsnp\x03"
	syncedMagic   = "coatsyn\x01"
	headSize      = 44

	firstOfMark = 0xC0
	recordMark  = 0xA700 | firstOfMark
	endMark     = 0xE000 | firstOfMark

	frameFixed = 6                                  // mark and checksum
	frameHead  = frameFixed + binary.MaxVarintLen64 // at most

	counterSize = 8
)

var errDamaged = errors.New("damaged")

type head struct {
	number uint64
	salt   [16]byte
	key    keyID
}

func newHead(number uint64, keys *Keys) head {
	h := head{number: number, key: keys.current()}
	rand.Read(h.salt[:])
	return h
}

func (h head) encode(magic string) []byte {
	b := binary.LittleEndian.AppendUint64([]byte(magic), h.number)
	b = append(append(b, h.salt[:]...), h.key[:]...)
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// decodeHead reads the head of a file. It returns an error that wraps errDamaged if b is not a head
// of this kind and number.
func decodeHead(b []byte, magic string, number uint64) (h head, err error) {
	kind := len(magic) - 1
	switch {
	case len(b) < headSize:
		return h, fmt.Errorf("%w: the file's head is incomplete", errDamaged)
	case crc32.Checksum(b[:headSize-4], castagnoli) != binary.LittleEndian.Uint32(b[headSize-4:]):
		return h, fmt.Errorf("%w: the checksum of the file's head is wrong", errDamaged)
	case string(b[:kind]) != magic[:kind]:
		return h, fmt.Errorf("%w: this is a %q file, not a %q file", errDamaged, b[:kind], magic[:kind])
	case b[kind] != magic[kind]:
		return h, fmt.Errorf("the file has format %d and this coatcheck reads format %d: use the version that wrote it", b[kind], magic[kind])
	}
	h.number = binary.LittleEndian.Uint64(b[8:])
	copy(h.salt[:], b[16:])
	copy(h.key[:], b[32:])
	if h.number != number {
		return h, fmt.Errorf("%w: this is file %d by its head", errDamaged, h.number)
	}
	return h, nil
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// codec writes and reads the frames of one file.
type codec struct {
	seed    uint32      // checksum of the salt
	aead    cipher.AEAD // nil: records are not encrypted
	counter uint64      // last used nonce; never goes back, even if a write failed
}

// newCodec returns an error that wraps ErrKey if keys does not contain the file's key.
func newCodec(h head, keys *Keys) (*codec, error) {
	c := &codec{seed: crc32.Checksum(h.salt[:], castagnoli)}
	if h.key == noKey {
		return c, nil
	}
	aead, err := keys.aead(h)
	c.aead = aead
	return c, err
}

// beginFrame appends the head of a frame to b, with an empty checksum.
func beginFrame(b []byte, mark uint16, size int) []byte {
	b = binary.LittleEndian.AppendUint16(b, mark)
	return binary.AppendUvarint(append(b, 0, 0, 0, 0), uint64(size))
}

// sum sets the checksum of the last frame in b. The frame begins at start.
func (c *codec) sum(b []byte, start int) []byte {
	binary.LittleEndian.PutUint32(b[start+2:], crc32.Update(c.seed, castagnoli, b[start+frameFixed:]))
	return b
}

// appendRecord appends a record's frame to b.
func (c *codec) appendRecord(b, record []byte) []byte {
	start := len(b)
	if c.aead == nil {
		return c.sum(append(beginFrame(b, recordMark, len(record)), record...), start)
	}
	c.counter++
	b = beginFrame(b, recordMark, counterSize+len(record)+c.aead.Overhead())
	b = binary.LittleEndian.AppendUint64(b, c.counter)
	return c.sum(c.aead.Seal(b, nonce(c.counter), record, nil), start)
}

// appendPending appends a record with its length first.
func appendPending(b, record []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(record))), record...)
}

// appendRecords appends the frames of records, which have their lengths first. It returns the
// number of records.
func (c *codec) appendRecords(b, records []byte) ([]byte, uint64) {
	count := uint64(0)
	for len(records) > 0 {
		size, n := binary.Uvarint(records)
		end := uint64(n) + size
		b = c.appendRecord(b, records[n:end])
		records = records[end:]
		count++
	}
	return b, count
}

// appendEnd appends the end mark to b. The mark is not encrypted: a daemon that completes a file
// after a crash does not know which nonces were used.
func (c *codec) appendEnd(b []byte, records uint64) []byte {
	start := len(b)
	n := binary.AppendUvarint(nil, records)
	return c.sum(append(beginFrame(b, endMark, len(n)), n...), start)
}

func nonce(counter uint64) []byte {
	return binary.LittleEndian.AppendUint64(make([]byte, 4, 12), counter)
}

// frame is the head of a frame.
type frame struct {
	mark uint16
	sum  uint32
	head int    // bytes before the payload
	size uint64 // of the payload
}

// decodeFrame reads the head of the frame at the beginning of b. left is the number of bytes left
// in the file.
func decodeFrame(b []byte, left int64) (f frame, err error) {
	if len(b) < frameFixed+1 {
		return f, fmt.Errorf("%w: a record is incomplete", errDamaged)
	}
	f.mark, f.sum = binary.LittleEndian.Uint16(b), binary.LittleEndian.Uint32(b[2:])
	size, n := binary.Uvarint(b[frameFixed:])
	switch {
	case f.mark != recordMark && f.mark != endMark:
		return f, fmt.Errorf("%w: there is no record", errDamaged)
	case n < 0 || n == 0 && len(b) >= frameHead || size == 0 && n > 0:
		return f, fmt.Errorf("%w: a record's length is impossible", errDamaged)
	case n == 0 || size > uint64(left)-uint64(frameFixed+n):
		return f, fmt.Errorf("%w: a record is incomplete", errDamaged)
	}
	f.head, f.size = frameFixed+n, size
	return f, nil
}

// whole reports whether b contains the complete frame with the right checksum.
func (f frame) whole(c *codec, b []byte) bool {
	return crc32.Update(c.seed, castagnoli, b[frameFixed:uint64(f.head)+f.size]) == f.sum
}

// open returns the record in the payload of a complete frame. It decrypts in place.
func (c *codec) open(payload []byte) ([]byte, error) {
	if c.aead == nil {
		return payload, nil
	}
	if len(payload) <= counterSize+c.aead.Overhead() {
		return nil, fmt.Errorf("%w: an encrypted record is too short", errDamaged)
	}
	sealed := payload[counterSize:]
	record, err := c.aead.Open(sealed[:0], nonce(binary.LittleEndian.Uint64(payload)), sealed, nil)
	if err != nil {
		return nil, fmt.Errorf("%w: a record cannot be decrypted with the file's key", errDamaged)
	}
	return record, nil
}

// frameFollows reports whether a complete frame begins anywhere in b. If so, the bytes before it
// are damaged, and not just a cut-off end.
func (c *codec) frameFollows(b []byte) bool {
	for at := 0; at >= 0; {
		b = b[at:]
		f, err := decodeFrame(b[:min(len(b), frameHead)], int64(len(b)))
		if err == nil && f.whole(c, b) {
			return true
		}
		if len(b) == 0 {
			return false
		}
		b = b[1:]
		at = bytes.IndexByte(b, firstOfMark)
	}
	return false
}
