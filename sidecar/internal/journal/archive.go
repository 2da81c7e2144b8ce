package journal

import (
	"archive/tar"
	"io"
	"math"
	"time"
)

// archiveSegmentBytes is the size at which an archive starts a new segment. A tar header precedes
// its file and states the size, so one segment is buffered in memory.
const archiveSegmentBytes = 8 << 20

// archive writes a stream of store records as a backup that [Restore] accepts.
//
// The backup starts with a watermark that no journal can reach, and close appends the real one,
// which replaces it on extraction. An archive that ends early therefore fails verification.
type archive struct {
	tar     *tar.Writer
	keys    *Keys
	number  uint64 // of the buffered segment
	codec   *codec
	segment []byte
	records uint64 // in the buffered segment
	size    int64  // of the written segments
}

// newArchive starts a backup. If keys is nil, it is not encrypted.
func newArchive(w io.Writer, keys *Keys) (*archive, error) {
	a := &archive{tar: tar.NewWriter(w), keys: keys}
	if err := a.writeFile(watermarkName, position{segment: math.MaxInt64}.encode()); err != nil {
		return nil, err
	}
	return a, a.startSegment()
}

// append adds a record.
func (a *archive) append(record []byte) error {
	a.segment = a.codec.appendRecord(a.segment, record)
	a.records++
	if len(a.segment) < archiveSegmentBytes {
		return nil
	}
	if err := a.writeSegment(); err != nil {
		return err
	}
	return a.startSegment()
}

// close completes the backup and returns the number of journal bytes in it. It must not be called
// after an error, or if records are missing.
func (a *archive) close() (size int64, err error) {
	end := position{segment: a.number, offset: int64(len(a.segment))}
	if err := a.writeSegment(); err != nil {
		return 0, err
	}
	if err := a.writeFile(watermarkName, end.encode()); err != nil {
		return 0, err
	}
	return a.size, a.tar.Close()
}

func (a *archive) startSegment() (err error) {
	a.number++
	h := newHeader(a.number, a.keys)
	a.segment = append(a.segment[:0], h.encode(segmentMagic)...)
	a.records = 0
	a.codec, err = newCodec(h, a.keys)
	return err
}

func (a *archive) writeSegment() error {
	a.segment = a.codec.appendTrailer(a.segment, a.records)
	a.size += int64(len(a.segment))
	return a.writeFile(fileName(segmentPrefix, a.number), a.segment)
}

func (a *archive) writeFile(name string, data []byte) error {
	header := &tar.Header{Name: name, Size: int64(len(data)), Mode: 0o600, ModTime: time.Now()}
	if err := a.tar.WriteHeader(header); err != nil {
		return err
	}
	_, err := a.tar.Write(data)
	return err
}
