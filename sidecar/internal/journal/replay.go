package journal

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// CorruptionError reports a corrupt or missing journal file.
type CorruptionError struct {
	File   string
	Offset int64 // of the first invalid byte or frame
	Err    error
}

func (e *CorruptionError) Error() string {
	if errors.Is(e.Err, errIncompleteCopy) {
		return fmt.Sprintf("%s: %v", e.File, e.Err)
	}
	if errors.Is(e.Err, errMissingSnapshot) {
		return fmt.Sprintf("%s: %v; put it back, or restore the directory from a backup", e.File,
			e.Err)
	}
	return fmt.Sprintf("%s, offset %d: %v; for details, run: coatcheck journal check %s; "+
		"to salvage the intact records, run: coatcheck journal repair %s",
		e.File, e.Offset, e.Err, filepath.Dir(e.File), filepath.Dir(e.File))
}

func (e *CorruptionError) Unwrap() error { return e.Err }

const (
	segmentPrefix  = "journal-"
	snapshotPrefix = "snapshot-"
)

func fileName(prefix string, number uint64) string { return fmt.Sprintf("%s%016d", prefix, number) }

// fileSet lists a directory's segments and snapshots by ascending sequence number.
type fileSet struct {
	dir       directory
	keys      *Keys
	segments  []uint64
	snapshots []uint64
	synced    position

	isLiveCopy bool
}

// listFiles scans the directory, ignoring temporary files.
func listFiles(dir directory, keys *Keys) (c fileSet, err error) {
	c.dir, c.keys = dir, keys
	if c.synced, err = readWatermark(dir); err != nil {
		return c, err
	}
	entries, err := fs.ReadDir(dir.FS(), ".")
	if err != nil {
		return c, withHint(dir.Name(), err)
	}
	for _, e := range entries {
		for prefix, numbers := range map[string]*[]uint64{segmentPrefix: &c.segments, snapshotPrefix: &c.snapshots} {
			digits, ok := strings.CutPrefix(e.Name(), prefix)
			if n, err := strconv.ParseUint(digits, 10, 64); ok && err == nil && e.Name() == fileName(prefix, n) {
				if err := dir.checkRegular(e.Name(), e.Type()); err != nil {
					return c, err
				}
				*numbers = append(*numbers, n)
			}
		}
	}
	slices.Sort(c.segments)
	slices.Sort(c.snapshots)
	c.isLiveCopy, err = dir.isLiveCopy()
	return c, err
}

// sizes returns the size of the newest snapshot and the total size of the segments that follow it.
func (c fileSet) sizes() (segments, snapshot int64) {
	number, live, _ := c.liveFiles() // replay reports missing and inaccessible files
	for _, n := range live {
		segments += c.dir.sizeOf(fileName(segmentPrefix, n))
	}
	return segments, c.dir.sizeOf(fileName(snapshotPrefix, number))
}

type replayResult struct {
	number     uint64           // of the last replayed segment; zero if there is none
	last       *scanner         // of the last replayed segment; nil if there is none
	torn       *CorruptionError // start of the unsynced data that was not replayed, if any
	records    uint64
	bytes      int64
	needsRekey bool // some file is not encrypted with the current key

	hasClusterRecords bool
}

func (r *replayResult) addFile(s *scanner, keys *Keys) {
	r.records += s.records
	r.bytes += s.offset
	r.needsRekey = r.needsRekey || s.key != keys.currentID()
}

// liveFiles returns the newest snapshot (zero if there is none) and the segments that follow it.
// Segments are numbered from 1 and are removed only by compaction, so a higher first number
// without a snapshot means that the snapshot was lost.
func (c fileSet) liveFiles() (snapshot uint64, segments []uint64, corruption *CorruptionError) {
	if n := len(c.snapshots); n > 0 {
		snapshot = c.snapshots[n-1]
		at, _ := slices.BinarySearch(c.segments, snapshot)
		return snapshot, c.segments[at:], nil
	}
	first := c.synced.segment
	if len(c.segments) > 0 {
		first = c.segments[0]
	}
	if first > 1 {
		return 0, nil, &CorruptionError{c.path(snapshotPrefix, first), 0, errMissingSnapshot}
	}
	return 0, c.segments, nil
}

// replay reads the newest snapshot and then the segments that follow it. Store records go to
// restore, which must be safe for concurrent use. Cluster records go to log, and are an error if
// log is nil. It stops at the first gap in the unsynced tail, and reports that in the result.
func (c fileSet) replay(restore func(record []byte) error, log ClusterLog) (replayResult, error) {
	if c.isLiveCopy {
		return c.replayLiveCopy(restore, log)
	}
	return c.replayToWatermark(restore, log)
}

func (c fileSet) replayToWatermark(restore func(record []byte) error, log ClusterLog) (r replayResult, err error) {
	pool := newReplayPool(restore, log)
	defer pool.close()
	snapshot, segments, corruption := c.liveFiles()
	if corruption != nil {
		return r, corruption
	}
	if snapshot > 0 {
		s, err := c.replayFile(snapshotPrefix, snapshotMagic, snapshot, pool)
		if err == nil {
			err = c.checkSealed(s, snapshotPrefix, snapshot)
		}
		if err != nil {
			return r, err
		}
		r.addFile(s, c.keys)
		if len(segments) == 0 || segments[0] != snapshot {
			return r, &CorruptionError{c.path(segmentPrefix, snapshot), 0, errors.New("the segment that follows the snapshot is missing")}
		}
	}
	for i, number := range segments {
		if i > 0 && number != segments[i-1]+1 {
			return r, &CorruptionError{c.path(segmentPrefix, segments[i-1]+1), 0, errMissingSegment}
		}
		last := i == len(segments)-1
		s, err := c.replayFile(segmentPrefix, segmentMagic, number, pool)
		if err == nil && !last {
			err = c.checkSealed(s, segmentPrefix, number)
		}
		switch {
		case err == nil:
		case c.synced != position{} && number >= c.synced.segment:
			r.torn, err = splitCorruption(err) // checkWatermark rejects it if it was synced
		case last:
			r.torn, err = c.classifyTornWrite(s, err)
		}
		if err != nil {
			r.records += s.records
			return r, err
		}
		r.number, r.last = number, s
		r.addFile(s, c.keys)
		if r.torn != nil {
			break
		}
	}
	r.hasClusterRecords = pool.hasClusterRecords
	if corruption := c.checkWatermark(r); corruption != nil {
		return r, corruption
	}
	return r, nil
}

// checkWatermark detects the loss of synced data, which neither a crash nor a power failure can
// explain.
func (c fileSet) checkWatermark(r replayResult) *CorruptionError {
	switch {
	case r.number < c.synced.segment:
		return &CorruptionError{c.path(segmentPrefix, r.number+1), 0, errMissingSegment}
	case r.number > c.synced.segment || r.last == nil || r.last.offset >= c.synced.offset:
		return nil
	}
	cause := fmt.Errorf("%w: unexpected end of file", errCorrupt)
	if r.torn != nil {
		cause = r.torn.Err
	} else if r.last.paddingBytes > 0 {
		cause = fmt.Errorf("%w: zeros in place of a record", errCorrupt)
	}
	return &CorruptionError{
		c.path(segmentPrefix, r.number), r.last.offset,
		fmt.Errorf("%w, although %d bytes had been synced", cause, c.synced.offset),
	}
}

var (
	errMissingSegment  = errors.New("segment is missing")
	errMissingSnapshot = errors.New("snapshot is missing, and the segments it replaced were already removed")
)

func (c fileSet) path(prefix string, number uint64) string {
	return c.dir.path(fileName(prefix, number))
}

func (c fileSet) checkSealed(s *scanner, prefix string, number uint64) error {
	if s.sealed {
		return nil
	}
	return &CorruptionError{c.path(prefix, number), s.offset, fmt.Errorf("%w: missing trailer", errCorrupt)}
}

// replayFile replays one file. The returned scanner holds the position reached, even on error.
func (c fileSet) replayFile(prefix, magic string, number uint64, pool *replayPool) (*scanner, error) {
	path := c.path(prefix, number)
	f, err := c.dir.open(fileName(prefix, number), os.O_RDONLY)
	if err != nil {
		return &scanner{}, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return &scanner{}, err
	}
	s := &scanner{r: bufio.NewReaderSize(f, int(min(scanBufferSize, info.Size()))), size: info.Size()}
	at := int64(0)
	for err = s.readHeader(magic, number, c.keys); err == nil; {
		at = s.offset
		var record []byte
		if record, err = s.next(); err == nil {
			err = pool.submit(record, at)
		}
	}
	if failed := pool.wait(); failed != nil {
		at, err = failed.Offset, failed.Err
	}
	switch {
	case errors.Is(err, io.EOF):
		return s, nil
	case errors.Is(err, errCorrupt), errors.Is(err, store.ErrInvalidRecord):
		s.offset = at
		return s, &CorruptionError{path, at, err}
	}
	return s, fmt.Errorf("read %s: %w", path, err)
}

// splitCorruption returns err as its first result if it reports invalid bytes, and as its second
// otherwise.
func splitCorruption(err error) (*CorruptionError, error) {
	if corruption, ok := errors.AsType[*CorruptionError](err); ok && errors.Is(err, errCorrupt) {
		return corruption, nil
	}
	return nil, err
}

// classifyTornWrite applies if the watermark was lost, so that any data may have been synced. It
// returns err as its first result if no valid record follows it, and as its second otherwise.
func (c fileSet) classifyTornWrite(s *scanner, err error) (*CorruptionError, error) {
	corruption, other := splitCorruption(err)
	if other != nil {
		return nil, other
	}
	rest, readErr := c.dir.readAt(filepath.Base(corruption.File), corruption.Offset, s.size-corruption.Offset)
	if readErr != nil {
		return nil, err
	}
	if s.codec == nil {
		if len(rest) >= headerSize && len(bytes.Trim(rest, "\x00")) > 0 {
			return nil, err
		}
		return corruption, nil
	}
	if s.codec.findFrame(rest[min(1, len(rest)):]) >= 0 {
		return nil, err
	}
	return corruption, nil
}
