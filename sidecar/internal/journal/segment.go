package journal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
)

// file is the subset of *os.File that the journal writes through.
type file interface {
	Write(b []byte) (int, error)
	Truncate(size int64) error
	Seek(offset int64, whence int) (int64, error)
	Sync() error
	Close() error
}

func (j *Journal) createFile(name string) (file, error) {
	raw, err := j.dir.recreate(name)
	if err != nil {
		return nil, err
	}
	f, err := j.cfg.wrapFile(name, raw)
	if err != nil {
		return nil, errors.Join(err, raw.Close(), j.dir.Remove(name))
	}
	return f, nil
}

// errFsync marks a failed fsync. The kernel reports the failure only once and may have dropped the
// dirty pages, so the file cannot be trusted even if a later fsync succeeds.
var errFsync = errors.New("fsync failed")

// segment is an append-only journal file. Only sync and close are safe for concurrent use.
type segment struct {
	file      file // nil while creation is deferred
	metrics   *Metrics
	watermark *watermark
	codec     *codec
	number    uint64
	size      atomic.Int64 // length of the valid prefix
	records   uint64
	dirtyTail bool   // the file may extend past size
	frames    []byte // reusable encoding buffer
}

func (j *Journal) createSegment(number uint64) (*segment, error) {
	name := fileName(segmentPrefix, number)
	h := newHeader(number, j.cfg.Keys)
	c, err := newCodec(h, j.cfg.Keys)
	if err != nil {
		return nil, err
	}
	f, err := j.createFile(name)
	if err != nil {
		return nil, err
	}
	s := &segment{file: f, metrics: j.cfg.Metrics, watermark: j.watermark, codec: c, number: number}
	_, err = f.Write(h.encode(segmentMagic))
	if err == nil {
		err = j.dir.sync()
	}
	if err == nil {
		s.size.Store(headerSize)
		err = s.sync()
	}
	if err != nil {
		err = errors.Join(err, f.Close(), j.dir.Remove(name))
		return nil, fmt.Errorf("create %s: %w", j.dir.path(name), err)
	}
	return s, nil
}

func (s *segment) isCreated() bool { return s.file != nil }

// append writes length-prefixed records and returns the number of bytes added to the file. On
// error, the valid prefix includes none of them.
func (s *segment) append(records []byte, sync bool) (int, error) {
	if err := s.truncateTail(); err != nil {
		return 0, err
	}
	var count uint64
	s.frames, count = s.codec.appendRecords(s.frames[:0], records)
	written := len(s.frames)
	if err := s.write(s.frames); err != nil {
		return 0, err
	}
	if cap(s.frames) > maxRetainedBuffer {
		s.frames = nil
	}
	s.size.Add(int64(written))
	if sync {
		if err := s.sync(); err != nil {
			s.size.Add(-int64(written))
			s.dirtyTail = true
			return 0, err
		}
	}
	s.records += count
	return written, nil
}

// write appends frames and rolls back a partial write.
func (s *segment) write(frames []byte) error {
	if _, err := s.file.Write(frames); err != nil {
		s.dirtyTail = true
		s.metrics.failures.WithLabelValues("write").Inc()
		return errors.Join(err, s.truncateTail())
	}
	s.metrics.written.Add(float64(len(frames)))
	return nil
}

// truncateTail removes any bytes after the valid prefix.
func (s *segment) truncateTail() error {
	if !s.dirtyTail {
		return nil
	}
	size := s.size.Load()
	if err := s.file.Truncate(size); err != nil {
		return err
	}
	if _, err := s.file.Seek(size, io.SeekStart); err != nil {
		return err
	}
	s.dirtyTail = false
	return nil
}

// seal appends the trailer and syncs. The trailer is not part of the valid prefix, so if rotation
// then fails, the next append removes it again.
func (s *segment) seal() error {
	if err := s.truncateTail(); err != nil {
		return err
	}
	if err := s.write(s.codec.appendTrailer(nil, s.records)); err != nil {
		return err
	}
	s.dirtyTail = true
	return s.sync()
}

func (s *segment) close() error {
	if !s.isCreated() {
		return nil
	}
	return errors.Join(s.sync(), s.file.Close())
}

func (s *segment) sync() error {
	if !s.isCreated() {
		return nil
	}
	start, size := time.Now(), s.size.Load()
	if err := s.file.Sync(); err != nil {
		if errors.Is(err, os.ErrClosed) {
			return err
		}
		s.metrics.failures.WithLabelValues("fsync").Inc()
		return fmt.Errorf("%w: %w", errFsync, err)
	}
	s.metrics.fsync.Observe(time.Since(start).Seconds())
	if err := s.watermark.advance(position{s.number, size}); err != nil {
		s.metrics.failures.WithLabelValues("write").Inc()
	}
	return nil
}

// watermarkName is the file that records how much of the journal has been synced.
const watermarkName = "SYNCED"

// position is a byte offset in a segment.
type position struct {
	segment uint64
	offset  int64
}

func (p position) before(q position) bool {
	return p.segment < q.segment || p.segment == q.segment && p.offset < q.offset
}

const watermarkSize = 28

func (p position) encode() []byte {
	b := binary.LittleEndian.AppendUint64([]byte(watermarkMagic), p.segment)
	b = binary.LittleEndian.AppendUint64(b, uint64(p.offset))
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// readWatermark returns the position up to which the journal was synced. A missing or corrupt file
// yields the zero position, which is always a valid lower bound.
func readWatermark(d directory) (p position, err error) {
	f, err := d.open(watermarkName, os.O_RDONLY)
	if errors.Is(err, fs.ErrNotExist) {
		return p, nil
	}
	if err != nil {
		return p, err
	}
	defer f.Close()
	var b [watermarkSize]byte
	_, err = f.ReadAt(b[:], 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return p, err
	}
	if err != nil || string(b[:8]) != watermarkMagic ||
		crc32.Checksum(b[:watermarkSize-4], castagnoli) != binary.LittleEndian.Uint32(b[watermarkSize-4:]) {
		return p, nil
	}
	return position{binary.LittleEndian.Uint64(b[8:]), int64(binary.LittleEndian.Uint64(b[16:]))}, nil
}

// watermark maintains the SYNCED file. It is safe for concurrent use.
type watermark struct {
	mu       sync.Mutex
	file     fsutil.File
	position position // guarded by mu
}

func openWatermark(d directory) (*watermark, error) {
	f, err := d.open(watermarkName, os.O_WRONLY|os.O_CREATE)
	return &watermark{file: f}, err
}

// advance records that the journal is synced up to p. A stale watermark is still a valid lower
// bound, so the file is not synced and an error is not fatal.
func (s *watermark) advance(p position) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.position.before(p) {
		return nil
	}
	s.position = p
	_, err := s.file.WriteAt(p.encode(), 0)
	return err
}

func (s *watermark) close() error { return errors.Join(s.file.Sync(), s.file.Close()) }
