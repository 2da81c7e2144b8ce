package journal

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// scanBufferSize is the size of the read buffer. Larger records use a separate buffer.
const scanBufferSize = 1 << 20

var errFileShrank = errors.New("the file was truncated while it was being read")

// scanner reads and verifies the frames of one file.
type scanner struct {
	r        *bufio.Reader
	size     int64  // of the file
	offset   int64  // of the next frame
	codec    *codec // nil until a valid header was read
	key      keyID
	records  uint64
	sealed   bool   // the trailer was read
	overflow []byte // for frames that exceed scanBufferSize

	allowsPadding bool  // the file is a segment
	paddingBytes  int64 // after the last frame; set once next has returned io.EOF
}

// readHeader returns an error wrapping errCorrupt if the file header is invalid, or ErrMissingKey
// if the file's key is not available.
func (s *scanner) readHeader(magic string, number uint64, keys *Keys) error {
	b, err := s.peek(min(headerSize, s.size))
	if err != nil {
		return err
	}
	h, err := decodeHeader(b, magic, number)
	if err != nil {
		return err
	}
	if s.codec, err = newCodec(h, keys); err != nil {
		return err
	}
	_, _ = s.r.Discard(headerSize)
	s.offset, s.key = headerSize, h.key
	s.allowsPadding = magic == segmentMagic
	return nil
}

// next returns the next record, which is valid until the following call. It returns io.EOF after
// the last frame, and an error wrapping errCorrupt if the frame at offset is invalid.
func (s *scanner) next() ([]byte, error) {
	remaining := s.size - s.offset
	if remaining == 0 {
		return nil, io.EOF
	}
	if s.sealed {
		return nil, fmt.Errorf("%w: unexpected data after the trailer", errCorrupt)
	}
	b, err := s.peek(min(maxFrameHeaderSize, remaining))
	if err != nil {
		return nil, err
	}
	f, err := decodeFrameHeader(b, remaining)
	if err != nil {
		return nil, s.endAtPadding(err)
	}
	if b, err = s.consume(f.headerSize + int(f.payloadSize)); err != nil {
		return nil, err
	}
	if !f.checksumMatches(s.codec, b) {
		return nil, fmt.Errorf("%w: record checksum mismatch", errCorrupt)
	}
	payload := b[f.headerSize:]
	if f.marker == trailerMarker {
		return nil, s.verifyTrailer(payload, int64(len(b)))
	}
	record, err := s.codec.decrypt(payload)
	if err != nil {
		return nil, err
	}
	s.offset += int64(len(b))
	s.records++
	return record, nil
}

// endAtPadding returns io.EOF if the rest of the file is padding, and corruption otherwise. Zeroed
// records look the same, so the caller must check the offset against the watermark.
func (s *scanner) endAtPadding(corruption error) error {
	remaining := s.size - s.offset
	if !s.allowsPadding || remaining > paddingSize {
		return corruption
	}
	rest, err := s.peek(remaining)
	if err != nil {
		return err
	}
	if !isPadding(rest) {
		return corruption
	}
	s.paddingBytes = remaining
	return io.EOF
}

func (s *scanner) peek(size int64) ([]byte, error) {
	b, err := s.r.Peek(int(size))
	if errors.Is(err, io.EOF) {
		err = errFileShrank
	}
	return b, err
}

// consume returns the next size bytes, which are valid until the next read.
func (s *scanner) consume(size int) ([]byte, error) {
	if size <= s.r.Size() {
		b, err := s.peek(int64(size))
		_, _ = s.r.Discard(len(b)) // cannot fail for buffered bytes
		return b, err
	}
	if cap(s.overflow) < size {
		s.overflow = make([]byte, size)
	}
	_, err := io.ReadFull(s.r, s.overflow[:size])
	return s.overflow[:size], err
}

// verifyTrailer returns io.EOF if the trailer is valid and is the last frame of the file.
func (s *scanner) verifyTrailer(payload []byte, size int64) error {
	if n, width := binary.Uvarint(payload); width <= 0 || n != s.records {
		return fmt.Errorf("%w: trailer expects %d records, found %d", errCorrupt, n, s.records)
	}
	s.sealed = true
	s.offset += size
	if s.offset != s.size {
		// A power failure can keep the trailer, but undo the truncation that preceded it.
		return s.endAtPadding(fmt.Errorf("%w: unexpected data after the trailer", errCorrupt))
	}
	return io.EOF
}
