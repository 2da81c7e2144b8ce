package journal

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// A backup is staged in a subdirectory of the data directory. The subdirectory's name records the
// progress of the restore, which makes every step idempotent across crashes.
const (
	unpackingDir  = "restored.new"    // being unpacked and verified
	stagedDir     = "restored"        // verified; the next startup removes the old journal
	installingDir = "restored.moving" // the old journal is gone; files are being moved in
	supersededDir = "restored.old"    // replaced by a later restore
)

const clusterDir = "cluster"

// errClusterRestore is returned for the directory of a cluster node, which a restore would make
// diverge from the other replicas.
var errClusterRestore = errors.New("the data directory belongs to a server of a cluster: restore into an empty directory")

func (d directory) isCluster() bool {
	_, err := d.Lstat(clusterDir)
	return err == nil
}

func openStandaloneDir(dir string) (directory, error) {
	d, err := openDirectory(dir)
	if err != nil {
		return d, err
	}
	if d.isCluster() {
		d.Close()
		return d, fmt.Errorf("%s: %w", dir, errClusterRestore)
	}
	return d, nil
}

// Source passes the records of a store to emit, and stops at its first error.
type Source func(emit func(record []byte) error) error

// Backup is a backup that is yet to be written.
type Backup struct {
	Source Source
	Keys   *Keys // nil disables encryption
	// AllowEmpty accepts a source without data, which otherwise suggests that the data was lost.
	AllowEmpty bool
}

// ErrEmptySource is returned instead of a backup without data.
var ErrEmptySource = errors.New("the source has no sessions, locks or values")

// Stream writes the backup as a tar archive, and returns the number of journal bytes in it. After
// an error, Restore rejects what was written.
func (b Backup) Stream(w io.Writer) (size int64, err error) {
	archive, err := newArchive(w, b.Keys)
	if err != nil {
		return 0, err
	}
	hasData := false
	err = b.Source(func(record []byte) error {
		holdsData, err := store.HoldsData(record)
		if err != nil {
			return err
		}
		hasData = hasData || holdsData
		return archive.append(record)
	})
	if err != nil {
		return 0, err
	}
	if !hasData && !b.AllowEmpty {
		return 0, ErrEmptySource
	}
	return archive.close()
}

// Save is like Stream, but replaces the file at path once the backup is durable and has been read
// back. After an error or a crash, the file is either unchanged or the complete new backup.
func (b Backup) Save(fsys fsutil.FS, path string) (size int64, err error) {
	err = fsutil.ReplaceOn(fsys, path, func(f fsutil.File) error {
		written := sha256.New()
		if size, err = b.Stream(io.MultiWriter(f, written)); err != nil {
			return err
		}
		if err := f.Sync(); err != nil {
			return err
		}
		platform.EvictFromPageCache(f)
		stored := sha256.New()
		if _, err := io.Copy(stored, io.NewSectionReader(f, 0, math.MaxInt64)); err != nil {
			return fmt.Errorf("verify the backup: %w", err)
		}
		if !bytes.Equal(stored.Sum(nil), written.Sum(nil)) {
			return errBackupDiffers
		}
		return nil
	})
	return size, err
}

var errBackupDiffers = errors.New("the backup differs from what was written; check the disk")

// CachePolicy determines whether a restore keeps the cache entries of the backup, and its locks without a lease.
type CachePolicy uint8

const (
	// DropCache is right if anything was written after the backup.
	DropCache CachePolicy = iota
	// KeepCache is for a planned move.
	KeepCache
)

// Restore unpacks and verifies a backup, and stages it in dir to replace the journal at the next
// startup. A running daemon is not affected. A backup that fails verification, as indicated by the
// error or the report, is not staged.
func Restore(dir string, r io.Reader, keys *Keys, cache CachePolicy) (report Report, err error) {
	d, err := openStandaloneDir(dir)
	if err != nil {
		return report, err
	}
	defer d.Close()
	defer func() { err = errors.Join(err, d.RemoveAll(unpackingDir)) }()
	if err := d.RemoveAll(supersededDir); err != nil {
		return report, err
	}
	if err := d.unpackBackup(r); err != nil {
		return report, err
	}
	if report, err = Check(d.path(unpackingDir), keys); err != nil || report.Corruption != nil {
		return report, err
	}
	if report.Files == 0 {
		return report, fmt.Errorf("not a coatcheck backup: %w", errNotJournal)
	}
	if cache == KeepCache {
		if err := d.stageCacheState(cacheCurrent); err != nil {
			return report, err
		}
	}
	// Remove a previously staged backup atomically, because a daemon may start at any time.
	if err := d.Rename(stagedDir, supersededDir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return report, err
	}
	if err := d.Rename(unpackingDir, stagedDir); err != nil {
		return report, err
	}
	return report, errors.Join(d.RemoveAll(supersededDir), d.sync())
}

// stageCacheState gives the unpacked journal another state than cacheRestored.
func (d directory) stageCacheState(state cacheState) error {
	root, err := d.OpenDir(unpackingDir)
	if err != nil {
		return err
	}
	return errors.Join(directory{root}.writeCacheState(state), root.Close())
}

// HasStagedBackup reports whether dir contains a staged backup that the next startup will
// install.
func HasStagedBackup(dir string) bool {
	d, err := openDirectory(dir)
	if err != nil {
		return false
	}
	defer d.Close()
	_, err = d.Lstat(stagedDir)
	return err == nil
}

func (d directory) unpackBackup(r io.Reader) error {
	if err := d.RemoveAll(unpackingDir); err != nil {
		return err
	}
	staging, err := d.createSubdirectory(unpackingDir)
	if err != nil {
		return err
	}
	defer staging.Close()
	t := tar.NewReader(truncationDetector{reader: r})
	files := 0
	for {
		h, err := t.Next()
		if errors.Is(err, io.EOF) && files > 0 {
			return staging.sync()
		}
		if errors.Is(err, errTruncatedBackup) {
			return err
		}
		if err != nil || h.Typeflag != tar.TypeReg || !isJournalFile(h.Name) {
			return fmt.Errorf("not a coatcheck backup: %w", errors.Join(err, errNotJournal))
		}
		if h.Name == cacheStateName { // in an archived data directory, it knows nothing of later writes
			continue
		}
		if err := staging.writeFile(h.Name, t); err != nil {
			return fmt.Errorf("unpack %s: %w", h.Name, err)
		}
		files++
	}
}

var errTruncatedBackup = errors.New("the backup is empty or truncated, so it was not restored; copy it again, or use another backup")

// truncationDetector reports the end of its input as an error. A tar.Reader stops at the
// end-of-archive marker, but would also accept an archive without one.
type truncationDetector struct{ reader io.Reader }

func (d truncationDetector) Read(p []byte) (int, error) {
	n, err := d.reader.Read(p)
	if errors.Is(err, io.EOF) {
		return n, errTruncatedBackup
	}
	return n, err
}

var errNotJournal = errors.New("expected a tar archive of journal files")

func isJournalFile(name string) bool {
	var n uint64
	for _, prefix := range []string{segmentPrefix, snapshotPrefix} {
		if _, err := fmt.Sscanf(name, prefix+"%d", &n); err == nil && name == fileName(prefix, n) {
			return true
		}
	}
	return name == watermarkName || name == clockName || name == cacheStateName
}

// writeFile creates and syncs a file with the contents of r.
func (d directory) writeFile(name string, r io.Reader) error {
	f, err := d.recreate(name)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, r)
	return errors.Join(err, f.Sync(), f.Close())
}

// installStagedBackup replaces the journal with the staged backup, if any. The caller holds the
// directory lock.
func (d directory) installStagedBackup() (installed bool, err error) {
	if _, err := d.Lstat(stagedDir); err == nil {
		if err := d.forEachJournalFile(".", d.Remove); err != nil {
			return false, err
		}
		d.unmarkRunning()
		// This also syncs the directory. A journal that keeps its locks brings a file of its own.
		if err := d.writeCacheState(cacheRestored); err != nil {
			return false, err
		}
		if err := d.Rename(stagedDir, installingDir); err != nil {
			return false, err
		}
		if err := d.sync(); err != nil {
			return false, err
		}
	}
	if _, err := d.Lstat(installingDir); errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	err = d.forEachJournalFile(installingDir, func(name string) error { return d.Rename(installingDir+"/"+name, name) })
	return true, errors.Join(err, d.sync(), d.Remove(installingDir), d.sync())
}

func (d directory) forEachJournalFile(subdir string, visit func(name string) error) error {
	entries, err := fs.ReadDir(d.FS(), subdir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if isJournalFile(e.Name()) {
			if err := visit(e.Name()); err != nil {
				return err
			}
		}
	}
	return nil
}
