// Package fsutil replaces files atomically and durably.
//
// Readers see either the old file or the complete new one, even after a power failure. Once a
// replacement has succeeded, both the contents and the directory entry are on stable storage. New
// files have mode 0600. A crash can leave a temporary file behind: see [TempPattern].
package fsutil

import (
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

func writeAndRename(dir *os.Root, name string, write func(*os.File) error) (err error) {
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
