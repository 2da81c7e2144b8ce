// Package fsutil replaces files atomically and durably.
//
// Readers see either the old file or the complete new one, even after a power failure. Once a
// replacement has succeeded, both the contents and the directory entry are on stable storage. New
// files have mode 0600. A crash can leave a temporary file behind: see [TempPattern].
package fsutil

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/google/renameio/v2"
)

// WriteFile replaces the file at path with data.
func WriteFile(path string, data []byte) error {
	return Replace(path, func(f *os.File) error {
		_, err := f.Write(data)
		return err
	})
}

// Replace replaces the file at path with the output of write, which must not close the file. If
// write fails, the old file is left intact.
func Replace(path string, write func(*os.File) error) error {
	dir, err := os.OpenRoot(filepath.Dir(path))
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	defer dir.Close()
	return ReplaceIn(dir, filepath.Base(path), write)
}

// ReplaceIn is like [Replace] for a file directly inside dir.
func ReplaceIn(dir *os.Root, name string, write func(*os.File) error) error {
	if err := writeAndRename(dir, name, write); err != nil {
		return fmt.Errorf("write %s: %w", filepath.Join(dir.Name(), name), err)
	}
	return SyncDir(dir)
}

// Batch replaces many files, but syncs each directory only once. Every replacement is atomic, and
// becomes durable when Sync succeeds. The zero value is ready to use. It is not safe for concurrent
// use.
type Batch struct {
	unsynced map[string]struct{} // directory paths
}

// ReplaceIn is like the package-level [ReplaceIn], but leaves the directory to [Batch.Sync].
func (b *Batch) ReplaceIn(dir *os.Root, name string, write func(*os.File) error) error {
	if err := writeAndRename(dir, name, write); err != nil {
		return fmt.Errorf("write %s: %w", filepath.Join(dir.Name(), name), err)
	}
	if b.unsynced == nil {
		b.unsynced = make(map[string]struct{})
	}
	b.unsynced[dir.Name()] = struct{}{}
	return nil
}

// Sync makes all replacements so far durable.
func (b *Batch) Sync() error {
	for path := range b.unsynced {
		dir, err := os.Open(path)
		if err != nil {
			return err
		}
		if err := errors.Join(dir.Sync(), dir.Close()); err != nil {
			return err
		}
		delete(b.unsynced, path)
	}
	return nil
}

// maxStagedNameLen is the longest name for which renameio can create a temporary file: it adds a
// dot and up to 19 digits, and the result must fit in NAME_MAX.
const maxStagedNameLen = 255 - 20

func writeAndRename(dir *os.Root, name string, write func(*os.File) error) (err error) {
	if len(name) > maxStagedNameLen {
		staged := "." + name[:maxStagedNameLen/2] + rand.Text()
		if err := writeAndRename(dir, staged, write); err != nil {
			return err
		}
		if err := dir.Rename(staged, name); err != nil {
			return errors.Join(err, dir.Remove(staged))
		}
		return nil
	}
	pending, err := renameio.NewPendingFile(name, renameio.WithRoot(dir), renameio.WithPermissions(0o600))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, pending.Cleanup()) }()
	if err := write(pending.File); err != nil {
		return err
	}
	return pending.CloseAtomicallyReplace()
}

// SyncDir makes the creation, renaming and removal of files in dir durable.
func SyncDir(dir *os.Root) error {
	f, err := dir.Open(".")
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// TempPattern returns a glob that matches the temporary files of names that start with prefix.
func TempPattern(prefix string) string { return "." + prefix + "*" }
