package journal

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
)

// recoveredTail is the end of the journal as the previous run left it.
type recoveredTail struct {
	files    fileSet
	replayed replayResult
}

// activateSegment seals the recovered tail and creates the first segment of this run, unless that
// is done. It can be repeated after an error. The caller has exclusive access to the segment.
func (w *writer) activateSegment() error {
	if w.seg.isCreated() {
		return nil
	}
	if w.tail != nil {
		if err := w.tail.seal(); err != nil {
			return err
		}
		if err := w.watermark.advance(w.tail.end()); err != nil {
			return err
		}
		w.tail = nil
	}
	// Recovery from a power failure needs a watermark, so one must be durable before any record.
	// It must not refer to the new segment yet, which may fail to be created.
	if err := w.watermark.sync(); err != nil {
		return err
	}
	seg, err := w.createSegment(w.seg.number)
	if err != nil {
		return err
	}
	seg.markSynced(headerSize)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.seg = seg
	return nil
}

// end returns the position after the last replayed record. In an empty directory, it precedes the
// first segment but differs from the zero position, which means that there is no watermark.
func (t *recoveredTail) end() position {
	if t.replayed.last == nil {
		return position{0, headerSize}
	}
	return position{t.replayed.number, t.replayed.last.offset}
}

// seal makes what was replayed durable, and removes what was not.
func (t *recoveredTail) seal() error {
	// This must be durable first. Otherwise, the new trailer would let a later replay continue
	// into these segments, across the gap.
	if err := t.removeUnreplayedSegments(); err != nil {
		return err
	}
	_, segments, _ := t.files.liveFiles()
	for _, n := range segments {
		if n == t.replayed.number || n < t.replayed.number && n >= t.files.synced.segment {
			if err := t.sealSegment(n); err != nil {
				return fmt.Errorf("seal %s: %w", t.files.path(segmentPrefix, n), err)
			}
		}
	}
	return nil
}

func (t *recoveredTail) removeUnreplayedSegments() error {
	if t.replayed.torn == nil {
		return nil
	}
	for _, n := range t.files.segments {
		if n <= t.replayed.number {
			continue
		}
		if err := t.files.dir.Remove(fileName(segmentPrefix, n)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return t.files.dir.sync()
}

func (t *recoveredTail) sealSegment(number uint64) error {
	f, err := t.files.dir.open(fileName(segmentPrefix, number), os.O_RDWR)
	if err != nil {
		return err
	}
	defer f.Close()
	if r := t.replayed; number == r.number && (r.torn != nil || !r.last.sealed) {
		trailer, err := t.encodeTrailer()
		if err != nil {
			return err
		}
		if err := f.Truncate(r.last.offset); err != nil {
			return err
		}
		if _, err := f.WriteAt(trailer, r.last.offset); err != nil {
			return err
		}
	}
	// If an fsync of the previous run failed, the page cache can hold records that are not on disk
	// and that no fsync will write. Writing the unsynced part again marks it as dirty.
	var from int64
	if number == t.files.synced.segment {
		from = t.files.synced.offset
	}
	if _, err := f.Seek(from, io.SeekStart); err != nil {
		return err
	}
	if _, err := io.Copy(io.NewOffsetWriter(f, from), f); err != nil {
		return err
	}
	return f.Sync()
}

// encodeTrailer returns the bytes that complete the last replayed segment.
func (t *recoveredTail) encodeTrailer() ([]byte, error) {
	last := t.replayed.last
	if last.codec != nil {
		return last.codec.appendTrailer(nil, last.records), nil
	}
	h := newHeader(t.replayed.number, nil) // the header itself was torn
	c, err := newCodec(h, nil)
	if err != nil {
		return nil, err
	}
	return c.appendTrailer(h.encode(segmentMagic), 0), nil
}
