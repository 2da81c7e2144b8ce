package journal

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// A restored journal is a directory inside the data directory. Its name says how far the
// replacement of the old files has come. So each step can be repeated after a crash.
const (
	restoring = "restored.new" // not complete, or not checked
	restored  = "restored"     // the next start removes the old files
	// the old files are gone; the next start moves these to their places
	replacing = "restored.moving"
	discarded = "restored.old" // replaced by a later backup
)

const clusterName = "cluster"

// errOfHost is returned for the data of a cluster's host. It is one part of the cluster's data, and
// an old copy would contradict the other hosts.
var errOfHost = errors.New("this is the data of a host of a cluster, which the other hosts have too: " +
	"to replace a lost host, start a new one with an empty directory")

func openWhole(dir string) (directory, error) {
	d, err := openDirectory(dir)
	if err != nil {
		return d, err
	}
	if _, err := d.Lstat(clusterName); err == nil {
		d.Close()
		return d, fmt.Errorf("%s: %w", dir, errOfHost)
	}
	return d, nil
}

// Backup writes the journal in dir to w as a tar file, which Restore reads. A daemon can use dir
// meanwhile. The backup has the state of one moment during the call. It returns the size of the
// data.
func Backup(dir string, w io.Writer) (size int64, err error) {
	d, err := openWhole(dir)
	if err != nil {
		return 0, err
	}
	defer d.Close()
	files, synced, err := d.openCurrent()
	if err != nil {
		return 0, err
	}
	defer closeAll(files)
	t := tar.NewWriter(w)
	if synced != (position{}) {
		b := synced.encode()
		if err := writeMember(t, syncedName, int64(len(b))); err != nil {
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
		if err := writeMember(t, info.Name(), info.Size()); err != nil {
			return size, err
		}
		n, err := io.CopyN(t, f, info.Size()) // the daemon may have appended more
		if size += n; err != nil {
			return size, fmt.Errorf("copy %s: %w", f.Name(), err)
		}
	}
	return size, t.Close()
}

func writeMember(t *tar.Writer, name string, size int64) error {
	return t.WriteHeader(&tar.Header{Name: name, Size: size, Mode: 0o600, ModTime: time.Now()})
}

func closeAll(files []*os.File) {
	for _, f := range files {
		f.Close()
	}
}

// openCurrent opens the files that a start would read now. A snapshot that ends meanwhile can
// remove some of them before they are open. Then it begins again.
func (d directory) openCurrent() (files []*os.File, synced position, err error) {
	const tries = 100
	for range tries {
		var c contents
		if c, err = list(d, nil); err != nil {
			return nil, synced, err
		}
		if files, err = c.openCurrent(); err == nil {
			return files, c.synced, nil
		}
	}
	return nil, synced, err
}

func (c contents) openCurrent() (files []*os.File, err error) {
	snapshot, segments, damage := c.current()
	if damage != nil {
		return nil, damage
	}
	var names []string
	if snapshot > 0 {
		names = append(names, fileName(snapshotPrefix, snapshot))
	}
	for i, n := range segments {
		if n != segments[0]+uint64(i) {
			return nil, &Damage{c.path(segmentPrefix, segments[0]+uint64(i)), 0, errNoSegment}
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

// Restore unpacks and checks a backup in dir. The next start of a daemon replaces its data by it.
// Until then, a daemon that uses dir goes on as before. If Restore returns an error, or if the
// report has damage, nothing will be replaced.
func Restore(dir string, r io.Reader, keys *Keys) (report Report, err error) {
	d, err := openWhole(dir)
	if err != nil {
		return report, err
	}
	defer d.Close()
	defer d.RemoveAll(restoring)
	if err := d.RemoveAll(discarded); err != nil {
		return report, err
	}
	if err := d.unpack(r); err != nil {
		return report, err
	}
	if report, err = Check(d.path(restoring), keys); err != nil || report.Damage != nil {
		return report, err
	}
	// An earlier backup can be there that no daemon has used yet. A daemon that starts now must
	// find it whole or not at all.
	if err := d.Rename(restored, discarded); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return report, err
	}
	if err := d.Rename(restoring, restored); err != nil {
		return report, err
	}
	return report, errors.Join(d.RemoveAll(discarded), d.sync())
}

// Restored reports whether a restored journal in dir waits for the next start of a daemon.
func Restored(dir string) bool {
	d, err := openDirectory(dir)
	if err != nil {
		return false
	}
	defer d.Close()
	_, err = d.Lstat(restored)
	return err == nil
}

func (d directory) unpack(r io.Reader) error {
	if err := d.RemoveAll(restoring); err != nil {
		return err
	}
	if err := d.Mkdir(restoring, 0o700); err != nil {
		return explain(d.path(restoring), err)
	}
	root, err := d.OpenRoot(restoring)
	if err != nil {
		return err
	}
	to := directory{root}
	defer to.Close()
	if os.Geteuid() == 0 {
		f, err := to.Open(".")
		if err != nil {
			return err
		}
		defer f.Close()
		if err := d.giveToOwner(f); err != nil {
			return err
		}
	}
	t := tar.NewReader(r)
	files := 0
	for {
		h, err := t.Next()
		if errors.Is(err, io.EOF) && files > 0 {
			return to.sync()
		}
		if err != nil || h.Typeflag != tar.TypeReg || !isJournal(h.Name) {
			return fmt.Errorf("this is not a backup of coatcheck: %w", errors.Join(err, errNotJournal))
		}
		if err := to.write(h.Name, t); err != nil {
			return fmt.Errorf("unpack %s: %w", h.Name, err)
		}
		files++
	}
}

var errNotJournal = errors.New("it must contain only the files of a journal")

func isJournal(name string) bool {
	var n uint64
	for _, prefix := range []string{segmentPrefix, snapshotPrefix} {
		if _, err := fmt.Sscanf(name, prefix+"%d", &n); err == nil && name == fileName(prefix, n) {
			return true
		}
	}
	return name == syncedName
}

// write makes a file of everything in r, and makes it durable.
func (d directory) write(name string, r io.Reader) error {
	f, err := d.replace(name)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, r)
	return errors.Join(err, f.Sync(), f.Close())
}

// useRestored replaces the journal by a restored one, if there is one. The caller has locked the
// directory.
func (d directory) useRestored() (used bool, err error) {
	if _, err := d.Lstat(restored); err == nil {
		if err := d.eachFile(".", func(name string) error { return d.Remove(name) }); err != nil {
			return false, err
		}
		if err := errors.Join(d.sync(), d.Rename(restored, replacing), d.sync()); err != nil {
			return false, err
		}
	}
	if _, err := d.Lstat(replacing); errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	err = d.eachFile(replacing, func(name string) error { return d.Rename(replacing+"/"+name, name) })
	return true, errors.Join(err, d.sync(), d.Remove(replacing), d.sync())
}

// eachFile calls do with the name of each file of the journal in a directory inside of d.
func (d directory) eachFile(inside string, do func(name string) error) error {
	entries, err := fs.ReadDir(d.FS(), inside)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if isJournal(e.Name()) {
			if err := do(e.Name()); err != nil {
				return err
			}
		}
	}
	return nil
}

// Load reads the journal in dir into a new store. A daemon can use dir meanwhile.
func Load(dir string, keys *Keys) (*store.Store, error) {
	d, err := openWhole(dir)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	const tries = 10 // a snapshot can replace the files before they are read
	for range tries {
		var c contents
		if c, err = list(d, keys); err != nil {
			return nil, err
		}
		s := store.New(store.Limits{})
		if _, err = c.replay(s.Restore, nil); err == nil {
			return s, nil
		}
	}
	return nil, err
}
