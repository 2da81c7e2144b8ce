package journal

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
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

// errClusterBackup is returned for the directory of a cluster node. It may hold only part of the
// data, and restoring it would make the node diverge from the other replicas.
var errClusterBackup = errors.New("the data directory belongs to a server of a cluster: " +
	"back up a cluster without --data, and restore it into an empty directory")

func openStandaloneDir(dir string) (directory, error) {
	d, err := openDirectory(dir)
	if err != nil {
		return d, err
	}
	if _, err := d.Lstat(clusterDir); err == nil {
		d.Close()
		return d, fmt.Errorf("%s: %w", dir, errClusterBackup)
	}
	return d, nil
}

// Backup writes a point-in-time copy of the journal in dir to w as a tar archive, and returns the
// number of journal bytes copied. A daemon may be using dir.
func Backup(dir string, w io.Writer) (size int64, err error) {
	d, err := openStandaloneDir(dir)
	if err != nil {
		return 0, err
	}
	defer d.Close()
	files, synced, err := d.openLiveFiles()
	if err != nil {
		return 0, err
	}
	defer closeAll(files)
	t := tar.NewWriter(w)
	if synced != (position{}) {
		b := synced.encode()
		if err := writeTarHeader(t, watermarkName, int64(len(b))); err != nil {
			return 0, err
		}
		if _, err := t.Write(b); err != nil {
			return 0, err
		}
	}
	for _, f := range files {
		info, err := f.Stat()
		if err != nil {
			return size, err
		}
		if err := writeTarHeader(t, info.Name(), info.Size()); err != nil {
			return size, err
		}
		n, err := io.CopyN(t, f, info.Size()) // the file may still be growing
		size += n
		if err != nil {
			return size, fmt.Errorf("copy %s: %w", f.Name(), err)
		}
	}
	return size, t.Close()
}

func writeTarHeader(t *tar.Writer, name string, size int64) error {
	return t.WriteHeader(&tar.Header{Name: name, Size: size, Mode: 0o600, ModTime: time.Now()})
}

func closeAll(files []fsutil.File) {
	for _, f := range files {
		f.Close()
	}
}

// openLiveFiles opens the files that a replay would read. It retries because a concurrent
// compaction can remove files between listing and opening them.
func (d directory) openLiveFiles() (files []fsutil.File, synced position, err error) {
	const maxAttempts = 100
	for range maxAttempts {
		var c fileSet
		if c, err = listFiles(d, nil); err != nil {
			return nil, synced, err
		}
		if files, err = c.openLiveFiles(); err == nil {
			return files, c.synced, nil
		}
	}
	return nil, synced, err
}

func (c fileSet) openLiveFiles() (files []fsutil.File, err error) {
	snapshot, segments, corruption := c.liveFiles()
	if corruption != nil {
		return nil, corruption
	}
	var names []string
	if snapshot > 0 {
		names = append(names, fileName(snapshotPrefix, snapshot))
	}
	for i, n := range segments {
		if n != segments[0]+uint64(i) {
			return nil, &CorruptionError{c.path(segmentPrefix, segments[0]+uint64(i)), 0, errMissingSegment}
		}
		names = append(names, fileName(segmentPrefix, n))
	}
	for _, name := range names {
		f, err := c.dir.open(name, os.O_RDONLY)
		if err != nil {
			closeAll(files)
			return nil, err
		}
		files = append(files, f)
	}
	return files, nil
}

// Restore unpacks and verifies a backup, and stages it in dir to replace the journal at the next
// startup. A running daemon is not affected. A backup that fails verification, as indicated by the
// error or the report, is not staged.
func Restore(dir string, r io.Reader, keys *Keys) (report Report, err error) {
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
	// Remove a previously staged backup atomically, because a daemon may start at any time.
	if err := d.Rename(stagedDir, supersededDir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return report, err
	}
	if err := d.Rename(unpackingDir, stagedDir); err != nil {
		return report, err
	}
	return report, errors.Join(d.RemoveAll(supersededDir), d.sync())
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
	t := tar.NewReader(r)
	files := 0
	for {
		h, err := t.Next()
		if errors.Is(err, io.EOF) && files > 0 {
			return staging.sync()
		}
		if err != nil || h.Typeflag != tar.TypeReg || !isJournalFile(h.Name) {
			return fmt.Errorf("not a coatcheck backup: %w", errors.Join(err, errNotJournal))
		}
		if err := staging.writeFile(h.Name, t); err != nil {
			return fmt.Errorf("unpack %s: %w", h.Name, err)
		}
		files++
	}
}

var errNotJournal = errors.New("expected a tar archive of journal files")

func isJournalFile(name string) bool {
	var n uint64
	for _, prefix := range []string{segmentPrefix, snapshotPrefix} {
		if _, err := fmt.Sscanf(name, prefix+"%d", &n); err == nil && name == fileName(prefix, n) {
			return true
		}
	}
	return name == watermarkName || name == clockName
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
		if err := d.sync(); err != nil {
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
