package migrate

import (
	"bytes"
	"compress/zlib"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"regexp"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/pierrec/lz4/v4"
	"github.com/redis/go-redis/v9"
)

// Magento's Redis handler keeps each session in a hash, together with the state of its lock.
const (
	magentoDataField   = "data"
	magentoWritesField = "writes"
	// magentoReturningWrites is the number of writes from which a session gets its full lifetime.
	magentoReturningWrites = 2
)

// magentoCompressionTag matches the name of the algorithm, which precedes compressed data.
var magentoCompressionTag = regexp.MustCompile(`^:[a-z0-9]{2}:`)

var (
	errTooLarge           = errors.New("the decompressed session exceeds the size limit")
	errUnknownCompression = errors.New("unsupported compression")
)

// putHash replaces the whole hash, because Magento would wait for a lock that was left in it.
func (r *redisStore) putHash(ctx context.Context, s Session, ttl time.Duration) error {
	key := r.prefix + s.ID
	_, err := r.client.TxPipelined(ctx, func(p redis.Pipeliner) error {
		p.Del(ctx, key)
		p.HSet(ctx, key, magentoDataField, s.Data, magentoWritesField, magentoReturningWrites)
		p.PExpire(ctx, key, ttl)
		return nil
	})
	return err
}

// decodeMagentoField is like decodeItem, for the data field of a hash.
func (p PHP) decodeMagentoField(id string, field []byte, expires time.Time, skipped Tally) *Session {
	if !p.isSessionID(id) { // the handler accepts any cookie, so a visitor could make the import fail
		skipped[NotSession]++
		return nil
	}
	data, err := decompressMagento(field, p.maxSessionBytes())
	if errors.Is(err, errTooLarge) {
		skipped[TooLarge]++
		return nil
	}
	if err != nil {
		skipped[Undecodable]++
		return nil
	}
	s := p.decodeItem(id, data, expires, false, skipped)
	if s != nil {
		// The handler sets a TTL of six hours while a request runs, so a later version can expire earlier.
		s.Precedence = ReplacesAny
	}
	return s
}

// decompressMagento returns errTooLarge rather than decompress more than maxBytes.
func decompressMagento(field []byte, maxBytes int) ([]byte, error) {
	tag := magentoCompressionTag.Find(field)
	body := field[len(tag):]
	switch string(tag) {
	case "":
		return body, nil
	case ":gz:":
		return decompressZlib(body, maxBytes)
	case ":sn:":
		return decompressSnappy(body, maxBytes)
	case ":l4:":
		return decompressLZ4(body, maxBytes)
	}
	return nil, errUnknownCompression
}

func decompressZlib(stream []byte, maxBytes int) ([]byte, error) {
	r, err := zlib.NewReader(bytes.NewReader(stream))
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(io.LimitReader(r, int64(maxBytes)+1))
	if len(data) > maxBytes {
		return nil, errTooLarge
	}
	return data, err
}

func decompressSnappy(block []byte, maxBytes int) ([]byte, error) {
	size, err := snappy.DecodedLen(block)
	if err != nil {
		return nil, err
	}
	if size > maxBytes {
		return nil, errTooLarge
	}
	return snappy.Decode(nil, block)
}

// decompressLZ4 decodes the output of PHP's lz4_compress(): the original size, followed by a block.
func decompressLZ4(framed []byte, maxBytes int) ([]byte, error) {
	var size uint32
	headerSize, err := binary.Decode(framed, binary.LittleEndian, &size)
	if err != nil {
		return nil, err
	}
	if int64(size) > int64(maxBytes) {
		return nil, errTooLarge
	}
	data := make([]byte, size)
	n, err := lz4.UncompressBlock(framed[headerSize:], data)
	if err == nil && n < len(data) {
		return nil, io.ErrUnexpectedEOF
	}
	return data, err
}
