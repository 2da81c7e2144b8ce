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
)

type file interface {
	Write(b []byte) (int, error)
	Truncate(size int64) error
	Seek(offset int64, whence int) (int64, error)
	Sync() error
	Close() error
}

func createFile(dir directory, name string) (file, error) { return dir.replace(name) }

// errFsync is returned when an fsync failed. The kernel reports such a failure only once and may
// have dropped the data. So the file can't be trusted from then on, even if a later fsync succeeds.
var errFsync = errors.New("fsync failed")

// segment is the file to which records are appended. Only one goroutine at a time may use it, but
// sync and close may be called by any.
type segment struct {
	file    file
	metrics *Metrics
	synced  *synced
	codec   *codec
	number  uint64
	size    atomic.Int64 // of the good part, in bytes
	records uint64
	ragged  bool // there may be bytes after the good part
	frames  []byte
}

func (j *Journal) createSegment(number uint64) (*segment, error) {
	name := fileName(segmentPrefix, number)
	h := newHead(number, j.cfg.Keys)
	c, err := newCodec(h, j.cfg.Keys)
	if err != nil {
		return nil, err
	}
	f, err := j.cfg.create(j.dir, name)
	if err != nil {
		return nil, err
	}
	s := &segment{file: f, metrics: j.cfg.Metrics, synced: j.synced, codec: c, number: number}
	_, err = f.Write(h.encode(segmentMagic))
	if err == nil {
		err = j.dir.sync()
	}
	if err == nil {
		s.size.Store(headSize)
		err = s.sync()
	}
	if err != nil {
		f.Close()
		j.dir.Remove(name)
		return nil, fmt.Errorf("begin %s: %w", j.dir.path(name), err)
	}
	return s, nil
}

func (s *segment) begun() bool { return s.file != nil }

// append appends records, each with its length first. It returns the number of bytes written. If it
// fails, none of the records counts.
func (s *segment) append(records []byte, sync bool) (int, error) {
	if err := s.cut(); err != nil {
		return 0, err
	}
	var count uint64
	s.frames, count = s.codec.appendRecords(s.frames[:0], records)
	written := len(s.frames)
	if err := s.write(s.frames); err != nil {
		return 0, err
	}
	if cap(s.frames) > keptBuffer {
		s.frames = nil
	}
	s.size.Add(int64(written))
	if sync {
		if err := s.sync(); err != nil {
			s.size.Add(-int64(written))
			s.ragged = true
			return 0, err
		}
	}
	s.records += count
	return written, nil
}

// write appends frames. If it fails, the good part stays unchanged.
func (s *segment) write(frames []byte) error {
	if _, err := s.file.Write(frames); err != nil {
		s.ragged = true
		s.metrics.failures.WithLabelValues("write").Inc()
		return errors.Join(err, s.cut())
	}
	s.metrics.written.Add(float64(len(frames)))
	return nil
}

// cut removes bytes after the good part.
func (s *segment) cut() error {
	if !s.ragged {
		return nil
	}
	size := s.size.Load()
	if err := s.file.Truncate(size); err != nil {
		return err
	}
	if _, err := s.file.Seek(size, io.SeekStart); err != nil {
		return err
	}
	s.ragged = false
	return nil
}

// finish appends the end mark and makes the segment durable. If no new segment is begun afterwards,
// the next append cuts the end mark off again.
func (s *segment) finish() error {
	if err := s.cut(); err != nil {
		return err
	}
	if err := s.write(s.codec.appendEnd(nil, s.records)); err != nil {
		return err
	}
	s.ragged = true
	return s.sync()
}

func (s *segment) close() error {
	if !s.begun() {
		return nil
	}
	return errors.Join(s.sync(), s.file.Close())
}

// sync makes what is written durable.
func (s *segment) sync() error {
	if !s.begun() {
		return nil
	}
	began, size := time.Now(), s.size.Load()
	if err := s.file.Sync(); err != nil {
		if errors.Is(err, os.ErrClosed) {
			return err
		}
		s.metrics.failures.WithLabelValues("fsync").Inc()
		return fmt.Errorf("%w: %w", errFsync, err)
	}
	s.metrics.fsync.Observe(time.Since(began).Seconds())
	if err := s.synced.advance(position{s.number, size}); err != nil {
		s.metrics.failures.WithLabelValues("write").Inc()
	}
	return nil
}

// syncedName is the name of the file that records how much of the journal is on the disk.
const syncedName = "SYNCED"

// position is a place in the journal.
type position struct {
	segment uint64
	size    int64 // of the segment up to there
}

func (p position) before(q position) bool {
	return p.segment < q.segment || p.segment == q.segment && p.size < q.size
}

// syncedSize is the size of an encoded position.
const syncedSize = 28

func (p position) encode() []byte {
	b := binary.LittleEndian.AppendUint64([]byte(syncedMagic), p.segment)
	b = binary.LittleEndian.AppendUint64(b, uint64(p.size))
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// readSynced returns the position up to which the journal was on the disk. It returns the zero
// position if the file is damaged or missing, as in directories of earlier versions.
func readSynced(d directory) (p position, err error) {
	f, err := d.open(syncedName, os.O_RDONLY)
	if errors.Is(err, fs.ErrNotExist) {
		return p, nil
	}
	if err != nil {
		return p, err
	}
	defer f.Close()
	var b [syncedSize]byte
	_, err = f.ReadAt(b[:], 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return p, err
	}
	if err != nil || string(b[:8]) != syncedMagic ||
		crc32.Checksum(b[:syncedSize-4], castagnoli) != binary.LittleEndian.Uint32(b[syncedSize-4:]) {
		return p, nil
	}
	return position{binary.LittleEndian.Uint64(b[8:]), int64(binary.LittleEndian.Uint64(b[16:]))}, nil
}

// synced updates the file.
type synced struct {
	mu   sync.Mutex
	file *os.File
	at   position // guarded by mu
}

func openSynced(d directory) (*synced, error) {
	f, err := d.open(syncedName, os.O_WRONLY|os.O_CREATE)
	return &synced{file: f}, err
}

// advance records that the journal is on the disk up to p. It does not sync the file: an outdated
// position is lower, but not wrong. For the same reason the caller only counts an error.
func (s *synced) advance(p position) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.at.before(p) {
		return nil
	}
	s.at = p
	_, err := s.file.WriteAt(p.encode(), 0)
	return err
}

func (s *synced) close() error { return errors.Join(s.file.Sync(), s.file.Close()) }
