// Package fsutil abstracts the file system, and replaces files atomically and durably.
//
// Readers see either the old file or the complete new one, even after a power failure. Once a
// replacement has succeeded, both the contents and the directory entry are on stable storage. New
// files have mode 0600. A crash can leave a temporary file behind, whose name starts with a dot and
// the name of its target.
package fsutil

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// WriteFile replaces the file at path with data.
func WriteFile(path string, data []byte) error {
	return Replace(path, func(f *os.File) error {
		_, err := f.Write(data)
		return err
	})
}

// WriteFileAs is like WriteFile, and gives the file an owner and a mode.
func WriteFileAs(path string, data []byte, uid, gid int, mode os.FileMode) error {
	return Replace(path, func(f *os.File) error {
		_, err := f.Write(data)
		return errors.Join(err, f.Chown(uid, gid), f.Chmod(mode))
	})
}

// Replace replaces the file at path with the output of write, which must not close the file. If
// write fails, the old file is left intact.
func Replace(path string, write func(*os.File) error) error {
	return ReplaceOn(OS{}, path, func(f File) error { return write(f.(*os.File)) })
}

// ReplaceOn is like [Replace] on any file system.
func ReplaceOn(fsys FS, path string, write func(File) error) error {
	dir, err := fsys.OpenDir(filepath.Dir(path))
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	defer dir.Close()
	return ReplaceIn(dir, filepath.Base(path), write)
}

// ReplaceIn is like [Replace] for a file directly inside dir.
func ReplaceIn(dir Dir, name string, write func(File) error) error {
	if err := writeAndRename(dir, name, write); err != nil {
		return fmt.Errorf("write %s: %w", filepath.Join(dir.Name(), name), err)
	}
	return dir.Sync()
}

// maxTempPrefixLen is how much of a name its temporary name repeats. The result fits in NAME_MAX.
const maxTempPrefixLen = 200

// TargetOfTemp returns the name that a temporary file was meant to get, or "" if name is not that of one.
func TargetOfTemp(name string) string {
	end := len(name) - len(rand.Text())
	if end <= 0 || name[0] != '.' {
		return ""
	}
	return name[1:end]
}

func writeAndRename(dir Dir, name string, write func(File) error) error {
	temp := "." + name[:min(len(name), maxTempPrefixLen)] + rand.Text()
	f, err := dir.OpenFile(temp, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err = write(f); err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = dir.Rename(temp, name)
	}
	if err != nil {
		return errors.Join(err, dir.Remove(temp))
	}
	return nil
}
