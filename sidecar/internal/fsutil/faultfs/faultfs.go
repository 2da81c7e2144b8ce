// Package faultfs is a file system for tests that injects I/O errors and simulates power failures.
//
// It passes operations to a real directory, which therefore holds what a process would find after
// kill -9. It also tracks what has reached stable storage, and assumes no more than POSIX promises:
//
//   - Each page of a file that was written since the last fsync independently has any of the
//     contents that it had since then. The same holds for the size of the file.
//   - Each change to a directory since its last fsync independently is kept or lost. A rename is
//     atomic. An fsync of a file does not make its directory entry durable.
//   - As on Linux, a failed fsync drops the dirty pages: a later fsync does not write them.
//
// Files must be changed only through the FS, and not be opened with os.O_APPEND.
package faultfs

import (
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
)

// Kind is the type of a file operation.
type Kind string

// The operations that a hook can observe and fail.
const (
	Create   Kind = "create" // of a file or a directory
	Read     Kind = "read"
	Write    Kind = "write" // if it fails, it stops at a page boundary in its first half
	Truncate Kind = "truncate"
	Allocate Kind = "allocate"
	Sync     Kind = "fsync"
	SyncDir  Kind = "fsync directory"
	Rename   Kind = "rename"
	Remove   Kind = "remove"
)

// Op is a file operation.
type Op struct {
	Kind Kind
	Path string // relative to the root; for an open file, the path under which it was opened
}

func (op Op) String() string { return string(op.Kind) + " " + op.Path }

// FS implements [fsutil.FS] for one directory tree. It is safe for concurrent use.
type FS struct {
	path string

	mu       sync.Mutex
	hook     func(Op) error
	capacity int64
	root     *node
	unsynced []dirChange // in the order in which they were made
}

// New returns a file system for the tree at path, whose present contents count as durable.
func New(path string) (*FS, error) {
	root, err := loadNode(path)
	return &FS{path: path, root: root, capacity: math.MaxInt64 / 4}, err
}

// SetHook installs a function that is called before each operation, or removes it if hook is nil.
// If it returns an error, the operation fails with it. It may block and may call [FS.Crash].
func (s *FS) SetHook(hook func(Op) error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hook = hook
}

// SetCapacity limits the total size of the files. Operations that exceed it fail with ENOSPC.
func (s *FS) SetCapacity(bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.capacity = bytes
}

// Used returns the total size of the files.
func (s *FS) Used() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.root.totalSize()
}

func (s *FS) freeSpace() int64 { return max(0, s.capacity-s.root.totalSize()) }

// run calls the hook, and then perform with mu held. It passes on the hook's error.
func (s *FS) run(kind Kind, path string, perform func(injected error) error) error {
	s.mu.Lock()
	hook := s.hook
	s.mu.Unlock()
	var injected error
	if hook != nil {
		if err := hook(Op{kind, path}); err != nil {
			injected = &fs.PathError{Op: string(kind), Path: filepath.Join(s.path, path), Err: err}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return perform(injected)
}

// runAtomic is like run for an operation that has no effect if it fails.
func (s *FS) runAtomic(kind Kind, path string, perform func() error) error {
	return s.run(kind, path, func(injected error) error {
		if injected != nil {
			return injected
		}
		return perform()
	})
}

// OpenDir implements [fsutil.FS].
func (s *FS) OpenDir(path string) (fsutil.Dir, error) {
	relative, err := filepath.Rel(s.path, path)
	if err != nil || !filepath.IsLocal(relative) {
		return nil, fmt.Errorf("%s is outside %s", path, s.path)
	}
	opened, err := fsutil.OS{}.OpenDir(path)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return &dir{opened, s, s.root.find(relative), relative}, nil
}

type dir struct {
	fsutil.Dir
	fs   *FS
	node *node
	path string
}

func (d *dir) join(name string) string { return filepath.Join(d.path, name) }

// link returns the directory entry that makes name refer to target.
func (d *dir) link(name string, target *node) link {
	return link{d.node.find(filepath.Dir(name)), filepath.Base(name), target}
}

func (d *dir) OpenDir(name string) (fsutil.Dir, error) {
	return d.fs.OpenDir(filepath.Join(d.fs.path, d.join(name)))
}

func (d *dir) OpenFile(name string, flag int, perm fs.FileMode) (fsutil.File, error) {
	f := &file{fs: d.fs, path: d.join(name)}
	open := func() (err error) {
		if f.File, err = d.Dir.OpenFile(name, flag, perm); err != nil {
			return err
		}
		if f.node = d.node.find(name); f.node == nil {
			f.node = &node{}
			d.fs.changeDir(d.link(name, f.node))
		}
		if flag&os.O_TRUNC != 0 {
			f.node.resize(0)
		}
		return nil
	}
	var err error
	if flag&os.O_CREATE != 0 {
		err = d.fs.runAtomic(Create, f.path, open)
	} else {
		err = d.fs.runAtomic(Read, f.path, open)
	}
	if err != nil {
		return nil, err
	}
	return f, nil
}

func (d *dir) Mkdir(name string, perm fs.FileMode) error {
	return d.fs.runAtomic(Create, d.join(name), func() error {
		err := d.Dir.Mkdir(name, perm)
		if err == nil {
			d.fs.changeDir(d.link(name, newDirNode()))
		}
		return err
	})
}

func (d *dir) Rename(from, to string) error {
	return d.fs.runAtomic(Rename, d.join(from), func() error {
		err := d.Dir.Rename(from, to)
		if err == nil {
			d.fs.changeDir(d.link(from, nil), d.link(to, d.node.find(from)))
		}
		return err
	})
}

func (d *dir) Remove(name string) error    { return d.remove(name, d.Dir.Remove) }
func (d *dir) RemoveAll(name string) error { return d.remove(name, d.Dir.RemoveAll) }

func (d *dir) remove(name string, remove func(string) error) error {
	return d.fs.runAtomic(Remove, d.join(name), func() error {
		err := remove(name)
		if err == nil && d.node.find(name) != nil {
			d.fs.changeDir(d.link(name, nil))
		}
		return err
	})
}

func (d *dir) Sync() error {
	return d.fs.runAtomic(SyncDir, d.path, func() error {
		d.fs.syncDir(d.node)
		return nil
	})
}

func (d *dir) Allocate(opened fsutil.File, size int64) error {
	f := opened.(*file)
	return d.fs.runAtomic(Allocate, f.path, func() error {
		switch growth := size - f.node.size(); {
		case growth <= 0:
			return nil
		case growth > d.fs.freeSpace():
			return &fs.PathError{Op: string(Allocate), Path: f.Name(), Err: syscall.ENOSPC}
		}
		return f.resize(size)
	})
}

func (d *dir) FreeSpace() (int64, error) {
	d.fs.mu.Lock()
	defer d.fs.mu.Unlock()
	return d.fs.freeSpace(), nil
}

type file struct {
	fsutil.File
	fs   *FS
	node *node
	path string
}

func (f *file) Read(b []byte) (n int, err error) {
	err = f.fs.runAtomic(Read, f.path, func() error {
		n, err = f.File.Read(b)
		return err
	})
	return n, err
}

func (f *file) ReadAt(b []byte, offset int64) (n int, err error) {
	err = f.fs.runAtomic(Read, f.path, func() error {
		n, err = f.File.ReadAt(b, offset)
		return err
	})
	return n, err
}

func (f *file) Write(b []byte) (int, error) {
	offset, err := f.Seek(0, io.SeekCurrent)
	if err != nil {
		return 0, err
	}
	return f.write(b, offset, f.File.Write)
}

func (f *file) WriteAt(b []byte, offset int64) (int, error) {
	return f.write(b, offset, func(b []byte) (int, error) { return f.File.WriteAt(b, offset) })
}

func (f *file) write(b []byte, offset int64, write func([]byte) (int, error)) (n int, err error) {
	err = f.fs.run(Write, f.path, func(failure error) error {
		if failure != nil {
			middle := offset + int64(len(b)/2)
			b = b[:max(0, middle-middle%PageSize-offset)]
		}
		if room := max(0, f.node.size()+f.fs.freeSpace()-offset); int64(len(b)) > room {
			b = b[:room]
			failure = &fs.PathError{Op: string(Write), Path: f.Name(), Err: syscall.ENOSPC}
		}
		n, err = write(b)
		f.node.write(b[:n], offset)
		if err != nil {
			return err
		}
		return failure
	})
	return n, err
}

func (f *file) Truncate(size int64) error {
	return f.fs.runAtomic(Truncate, f.path, func() error { return f.resize(size) })
}

func (f *file) resize(size int64) error {
	err := f.File.Truncate(size)
	if err == nil {
		f.node.resize(size)
	}
	return err
}

func (f *file) Sync() error {
	return f.fs.run(Sync, f.path, func(injected error) error {
		if _, err := f.Seek(0, io.SeekCurrent); err != nil { // the file is closed
			return err
		}
		if injected != nil {
			f.node.dropDirtyPages()
			return injected
		}
		f.node.sync()
		return nil
	})
}
