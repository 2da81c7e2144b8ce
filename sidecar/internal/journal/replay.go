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

// Damage describes where a file is damaged. Open returns it when it can't read the journal.
type Damage struct {
	File   string
	Offset int64
	What   error
}

func (d *Damage) Error() string {
	if errors.Is(d.What, errNoSnapshot) {
		return fmt.Sprintf("%s: %v; put it back, or restore the directory from a backup", d.File, d.What)
	}
	return fmt.Sprintf("%s, offset %d: %v; for details run: coatcheck journal check %s; to keep only the records before it run: coatcheck journal repair %s",
		d.File, d.Offset, d.What, filepath.Dir(d.File), filepath.Dir(d.File))
}

func (d *Damage) Unwrap() error { return d.What }

const (
	segmentPrefix  = "journal-"
	snapshotPrefix = "snapshot-"
)

func fileName(prefix string, number uint64) string { return fmt.Sprintf("%s%016d", prefix, number) }

// contents lists the files of a journal's directory, by their numbers in ascending order.
type contents struct {
	dir       directory
	keys      *Keys
	segments  []uint64
	snapshots []uint64
	synced    position
}

// list reads the directory. It skips unfinished snapshots.
func list(dir directory, keys *Keys) (c contents, err error) {
	c.dir, c.keys = dir, keys
	if c.synced, err = readSynced(dir); err != nil {
		return c, err
	}
	entries, err := fs.ReadDir(dir.FS(), ".")
	if err != nil {
		return c, explain(dir.Name(), err)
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
	return c, nil
}

// sizes returns the total size of all segments, and the size of the newest snapshot.
func (c contents) sizes() (segments, snapshot int64) {
	size := func(prefix string, number uint64) int64 {
		info, err := c.dir.Lstat(fileName(prefix, number))
		if err != nil {
			return 0
		}
		return info.Size()
	}
	for _, n := range c.segments {
		segments += size(segmentPrefix, n)
	}
	if n := len(c.snapshots); n > 0 {
		snapshot = size(snapshotPrefix, c.snapshots[n-1])
	}
	return segments, snapshot
}

type replayed struct {
	number uint64   // of the last segment; 0: there is none
	last   *scanner // of the last segment; nil: there is none
	torn   *Damage  // cut-off end of the last segment, which is dropped
	total  uint64   // records of all files
	bytes  int64    // of all files
	rekey  bool     // a file is not encrypted with the current key
}

func (r *replayed) add(s *scanner, keys *Keys) {
	r.total += s.records
	r.bytes += s.offset
	r.rekey = r.rekey || s.key != keys.current()
}

// current returns the newest snapshot, or 0, and the segments that complete it. It returns damage
// if the snapshot is missing: segments are numbered from 1 on, and the first ones are removed only
// when a snapshot replaces them.
func (c contents) current() (snapshot uint64, segments []uint64, damage *Damage) {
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
		return 0, nil, &Damage{c.path(snapshotPrefix, first), 0, errNoSnapshot}
	}
	return 0, c.segments, nil
}

// replay passes the records of the store to restore, and those of a cluster's log to log: first the
// newest snapshot, then the segments from the snapshot's number on. Without a log, its records are
// an error. restore must be safe for concurrent use. A cut-off end of the last segment is reported
// in the result and is not an error.
func (c contents) replay(restore func(record []byte) error, log ClusterLog) (r replayed, err error) {
	to := newRestorers(restore, log)
	defer to.end()
	snapshot, segments, damage := c.current()
	if damage != nil {
		return r, damage
	}
	if snapshot > 0 {
		s, err := c.read(snapshotPrefix, snapshotMagic, snapshot, to)
		if err == nil {
			err = c.mustHaveEnded(s, snapshotPrefix, snapshot)
		}
		if err != nil {
			return r, err
		}
		r.add(s, c.keys)
		if len(segments) == 0 || segments[0] != snapshot {
			return r, &Damage{c.path(segmentPrefix, snapshot), 0, errors.New("the segment that follows the snapshot is missing")}
		}
	}
	for i, number := range segments {
		if i > 0 && number != segments[i-1]+1 {
			return r, &Damage{c.path(segmentPrefix, segments[i-1]+1), 0, errNoSegment}
		}
		last := i == len(segments)-1
		s, err := c.read(segmentPrefix, segmentMagic, number, to)
		switch {
		case err != nil && last:
			r.torn, err = c.torn(s, err)
		case err == nil && !last:
			err = c.mustHaveEnded(s, segmentPrefix, number)
		}
		if err != nil {
			r.total += s.records
			return r, err
		}
		r.number, r.last = number, s
		r.add(s, c.keys)
	}
	if d := c.lost(r); d != nil {
		return r, d
	}
	return r, nil
}

// lost returns the damage if a part of the journal is missing that was on the disk already. A crash
// or a loss of power can only cut off what follows that part.
func (c contents) lost(r replayed) *Damage {
	switch {
	case r.number < c.synced.segment:
		return &Damage{c.path(segmentPrefix, r.number+1), 0, errNoSegment}
	case r.number > c.synced.segment || r.last == nil || r.last.offset >= c.synced.size:
		return nil
	}
	what := fmt.Errorf("%w: the file ends here", errDamaged)
	if r.torn != nil {
		what = r.torn.What
	}
	return &Damage{
		c.path(segmentPrefix, r.number), r.last.offset,
		fmt.Errorf("%w, but %d bytes of it were on the disk", what, c.synced.size),
	}
}

var (
	errNoSegment = errors.New("the segment is missing")
	// errNoSnapshot is returned when segments can't be used because their snapshot is missing.
	errNoSnapshot = errors.New("the snapshot, which the segments complete, is missing; and so are the segments that it replaced")
)

func (c contents) path(prefix string, number uint64) string {
	return c.dir.path(fileName(prefix, number))
}

func (c contents) mustHaveEnded(s *scanner, prefix string, number uint64) error {
	if s.ended {
		return nil
	}
	return &Damage{c.path(prefix, number), s.offset, fmt.Errorf("%w: the end mark is missing", errDamaged)}
}

// read restores the records of one file. The returned scanner has the position that was reached,
// also after an error.
func (c contents) read(prefix, magic string, number uint64, to *restorers) (*scanner, error) {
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
	s := &scanner{r: bufio.NewReaderSize(f, scanBuffer), size: info.Size()}
	at := int64(0)
	for err = s.start(magic, number, c.keys); err == nil; {
		at = s.offset
		var record []byte
		if record, err = s.next(); err == nil {
			err = to.restore(record, at)
		}
	}
	if failed := to.wait(); failed != nil {
		at, err = failed.Offset, failed.What
	}
	switch {
	case errors.Is(err, io.EOF):
		return s, nil
	case errors.Is(err, errDamaged), errors.Is(err, store.ErrRecord):
		s.offset = at
		return s, &Damage{path, at, err}
	}
	return s, fmt.Errorf("read %s: %w", path, err)
}

// torn checks whether err is a cut-off end of the last segment, which a crash can leave. This is so
// if no complete record follows the damage. torn then returns it as damage to drop. A file without
// a complete head was cut off when it was made, and has nothing else.
func (c contents) torn(s *scanner, err error) (*Damage, error) {
	var d *Damage
	if !errors.As(err, &d) || !errors.Is(err, errDamaged) {
		return nil, err
	}
	f, openErr := c.dir.open(filepath.Base(d.File), os.O_RDONLY)
	if openErr != nil {
		return nil, err
	}
	defer f.Close()
	rest, readErr := io.ReadAll(io.NewSectionReader(f, d.Offset, s.size-d.Offset))
	if readErr != nil {
		return nil, err
	}
	if s.codec == nil {
		if len(rest) >= headSize && len(bytes.Trim(rest, "\x00")) > 0 {
			return nil, err
		}
		return d, nil
	}
	if s.codec.frameFollows(rest[min(1, len(rest)):]) {
		return nil, err
	}
	return d, nil
}
