package journal

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// RepairOptions configures Repair.
type RepairOptions struct {
	Keys *Keys
	// MaxLease is how long named locks get no new holders if a grant may have been lost.
	MaxLease time.Duration
	// Quarantine is the path of a journal that a server has set aside. If it is set, that journal is
	// salvaged, and replaces the current one.
	Quarantine string
	// DryRun only produces the report.
	DryRun bool
	// Unwrap returns the store records in a cluster record. If it is nil, those are an error.
	Unwrap func(record []byte) ([][]byte, error)
}

// Loss is a part of the journal that Repair could not read.
type Loss struct {
	File   string
	Offset int64
	Bytes  int64 // zero if the file is missing or ends early
}

// RepairReport is the result of Repair.
type RepairReport struct {
	store.SalvageCounts

	Losses          []Loss
	GrantsSuspended bool   // see RepairOptions.MaxLease
	WasCluster      bool   // the result is a standalone directory, which needs a bootstrap
	Original        string // the directory that holds the replaced files; empty in a dry run
}

// Repair replaces a corrupt journal with one that holds every record that is intact. It returns nil
// if the journal is not corrupt. A crash leaves either journal in place.
func Repair(dir string, options RepairOptions) (*RepairReport, error) {
	survivor, err := OpenSurvivor(dir, options.Keys)
	if err != nil {
		return nil, err
	}
	defer survivor.Close()
	source := survivor.dir
	if options.Quarantine != "" {
		if source, err = openDirectory(options.Quarantine); err != nil {
			return nil, err
		}
		defer source.Close()
	}
	files, err := listFiles(source, options.Keys)
	if err != nil {
		return nil, err
	}
	if report, err := files.check(); !errors.Is(err, syscall.EIO) && (err != nil || report.Corruption == nil) {
		return nil, err
	}
	now, wall, err := survivor.dir.readTime()
	if err != nil {
		return nil, err
	}
	r := &repairer{RepairOptions: options, files: files}
	r.report.WasCluster = survivor.dir.isCluster() || options.Quarantine != ""
	if err := r.read(now); err != nil {
		return nil, err
	}
	write := func(emit func(record []byte) error) (err error) {
		r.report.SalvageCounts, err = r.salvage.EmitRecords(wall, now-wall, emit)
		return err
	}
	if options.DryRun {
		return &r.report, write(func([]byte) error { return nil })
	}
	if r.report.Original, err = survivor.Convert(write); err != nil {
		return nil, err
	}
	return &r.report, nil
}

// repairer reads the live files of a journal in order, and continues after corruption.
type repairer struct {
	RepairOptions
	files   fileSet
	salvage *store.Salvage
	report  RepairReport

	// inLog is false while the store's part of a snapshot is read. That part has each entry once, so
	// a gap in it loses entries but leaves none stale.
	inLog bool
	// afterGap means that no intact store record has followed the last gap.
	afterGap bool
}

// read salvages the journal, whose clock reads now.
func (r *repairer) read(now int64) error {
	r.salvage = store.NewSalvage()
	if err := r.readFiles(); err != nil {
		return err
	}
	if r.MaxLease > 0 && len(r.report.Losses) > 0 { // any gap may have held a grant
		r.report.GrantsSuspended = true
		r.salvage.SuspendGrants(now + r.MaxLease.Milliseconds())
	}
	return nil
}

func (r *repairer) readFiles() error {
	c := r.files
	snapshot, segments, missing := c.liveFiles()
	first := max(snapshot, 1)
	switch {
	case missing != nil:
		r.addLoss(Loss{File: missing.File})
		segments = c.segments
		first = slices.Min(append(slices.Clone(segments), max(c.synced.segment, 1)))
	case snapshot > 0:
		if err := r.readFile(snapshotPrefix, snapshotMagic, snapshot, mustBeSealed); err != nil {
			return err
		}
	}
	if r.report.WasCluster {
		r.enterClusterLog()
	}
	r.inLog = true
	last := slices.Max(append([]uint64{snapshot, c.synced.segment}, segments...))
	for number := first; number <= last; number++ {
		synced := int64(mustBeSealed)
		switch {
		case !r.hasWatermark() && number < last, number < c.synced.segment:
		case number == c.synced.segment:
			synced = c.synced.offset
		default:
			synced = 0
		}
		err := r.readFile(segmentPrefix, segmentMagic, number, synced)
		if errors.Is(err, errEndOfLog) {
			break
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// hasWatermark reports whether it is known how much of the log was durable.
func (r *repairer) hasWatermark() bool {
	return r.files.synced != position{}
}

// enterClusterLog ends the store's part of a snapshot. A gap at its end may extend into the log.
func (r *repairer) enterClusterLog() {
	if !r.inLog && r.afterGap {
		r.salvage.SkipGap()
	}
	r.inLog = true
}

// mustBeSealed is the synced length of a file that is incomplete without its trailer.
const mustBeSealed = 1<<63 - 1

// errEndOfLog reports a gap in the unsynced tail. That is a power failure rather than a loss, and
// ends the log as it does at startup.
var errEndOfLog = errors.New("end of the log")

// readFile salvages one file, of which synced bytes were durable.
func (r *repairer) readFile(prefix, magic string, number uint64, synced int64) error {
	path := r.files.path(prefix, number)
	b, err := r.files.dir.readSurvivingBytes(fileName(prefix, number))
	if errors.Is(err, fs.ErrNotExist) {
		r.addLoss(Loss{File: path})
		return nil
	}
	if err != nil {
		return err
	}
	c, err := decodeCodec(b, magic, number, r.Keys)
	hasRecords := len(b) > headerSize
	isUnsynced := synced == 0 && (r.hasWatermark() || !hasRecords)
	switch {
	case errors.Is(err, errCorrupt) && isUnsynced:
		return errEndOfLog
	case errors.Is(err, errCorrupt): // no frame can be verified without the header's salt
		r.addLoss(Loss{File: path, Bytes: int64(len(b))})
		return nil
	case err == nil:
		err = r.readFrames(path, b, c, synced)
	}
	if err != nil {
		return fmt.Errorf("salvage %s: %w", path, err)
	}
	return nil
}

func decodeCodec(file []byte, magic string, number uint64, keys *Keys) (*codec, error) {
	h, err := decodeHeader(file, magic, number)
	if err != nil {
		return nil, err
	}
	return newCodec(h, keys)
}

func (r *repairer) readFrames(path string, b []byte, c *codec, synced int64) error {
	isSegment := bytes.HasPrefix(b, []byte(segmentMagic))
	hasGap := false
	records := uint64(0)
	for offset, size := headerSize, 0; offset < len(b); offset += size {
		frame := c.cutFrame(b[offset:])
		size = len(frame)
		isLast := offset+size == len(b)
		endsFrames := isLast || isSegment && isPadding(b[offset+size:])
		if endsFrames && c.isTrailer(frame) {
			if !hasGap && !bytes.Equal(frame, c.appendTrailer(nil, records)) { // whole records are missing
				r.addLoss(Loss{File: path, Offset: int64(offset), Bytes: int64(size)})
			}
			return nil
		}
		if record, ok := c.decodeRecord(frame); ok {
			records++
			if err := r.restore(record); err != nil {
				return fmt.Errorf("offset %d: %w", offset, err)
			}
			continue
		}
		if isUnsynced := int64(offset) >= synced; isUnsynced && (isLast || r.hasWatermark()) {
			return errEndOfLog
		}
		hasGap = true
		if isLast {
			r.addLoss(Loss{File: path, Offset: int64(offset), Bytes: measureUnpadded(b, synced) - int64(offset)})
			return nil
		}
		r.addLoss(Loss{File: path, Offset: int64(offset), Bytes: int64(size)})
	}
	if int64(len(b)) >= synced {
		return errEndOfLog
	}
	r.addLoss(Loss{File: path, Offset: int64(len(b))})
	return nil
}

// measureUnpadded returns the length of a file without the trailing zeros beyond its synced bytes.
func measureUnpadded(file []byte, synced int64) int64 {
	synced = min(synced, int64(len(file)))
	return synced + int64(len(bytes.TrimRight(file[synced:], "\x00")))
}

// cutFrame returns the intact frame at the start of b, or else the bytes up to the next one.
func (c *codec) cutFrame(b []byte) []byte {
	if f, intact := c.verifyFrame(b); intact {
		return b[:f.headerSize+int(f.payloadSize)]
	}
	if next := c.findFrame(b); next > 0 {
		return b[:next]
	}
	return b
}

func (c *codec) isTrailer(frame []byte) bool {
	f, intact := c.verifyFrame(frame)
	return intact && f.marker == trailerMarker
}

// decodeRecord returns the record in an intact frame, decrypting it in place if necessary.
func (c *codec) decodeRecord(frame []byte) (record []byte, ok bool) {
	f, intact := c.verifyFrame(frame)
	if !intact || f.marker != recordMarker {
		return nil, false
	}
	record, err := c.decrypt(frame[f.headerSize:])
	return record, err == nil
}

func (r *repairer) restore(record []byte) error {
	if !IsClusterRecord(record) {
		r.afterGap = false
		return r.salvage.Restore(record)
	}
	if r.Unwrap == nil {
		return errClusterDisabled
	}
	r.enterClusterLog()
	records, err := r.Unwrap(record)
	for i := 0; err == nil && i < len(records); i++ {
		err = r.salvage.Restore(records[i])
	}
	return err
}

func (r *repairer) addLoss(loss Loss) {
	r.report.Losses = append(r.report.Losses, loss)
	r.afterGap = true
	if r.inLog {
		r.salvage.SkipGap()
	}
}

// readSurvivingBytes reads a whole file, with zeros in place of unreadable sectors.
func (d directory) readSurvivingBytes(name string) ([]byte, error) {
	f, err := d.open(name, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	b := make([]byte, info.Size())
	const pageSize = 4096
	for offset := 0; offset < len(b); {
		n, err := f.ReadAt(b[offset:], int64(offset))
		offset += n
		switch {
		case errors.Is(err, syscall.EIO):
			offset += pageSize - offset%pageSize
		case err != nil:
			return nil, err
		}
	}
	return b, nil
}
