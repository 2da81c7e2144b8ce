package migrate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
)

// fileStore implements Store for PHP's files handler. Like PHP, it ignores files owned by other
// users, because session directories are usually world-writable.
type fileStore struct {
	dir      string
	depth    int // levels of subdirectories, each named after one character of the ID
	lifetime time.Duration
	uid, gid int // owner of the session files
	writes   fsutil.Batch
}

const filePrefix = "sess_"

func (f *fileStore) path(id string) string {
	parts := []string{f.dir}
	for i := range min(f.depth, len(id)) {
		parts = append(parts, id[i:i+1])
	}
	return filepath.Join(append(parts, filePrefix+id)...)
}

func (f *fileStore) Each(ctx context.Context, visit func(Session) error) error {
	return filepath.WalkDir(f.dir, func(path string, entry fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) { // deleted during the walk
			return nil
		}
		id, ok := strings.CutPrefix(filepath.Base(path), filePrefix)
		if err != nil || ctx.Err() != nil || !ok || !isSessionID(id) || !entry.Type().IsRegular() {
			return errors.Join(err, ctx.Err())
		}
		s, err := f.Get(ctx, id)
		if err != nil || s == nil {
			return err
		}
		return visit(*s)
	})
}

// redactError replaces the path of a session's file, which contains its ID, with its handle.
func (f *fileStore) redactError(action, id string, err error) error {
	if err == nil {
		return nil
	}
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = os.NewSyscallError(pathErr.Op, pathErr.Err)
	} else if linkErr, ok := errors.AsType[*os.LinkError](err); ok {
		err = os.NewSyscallError(linkErr.Op, linkErr.Err)
	}
	return fmt.Errorf("%s session %s in %s: %w", action, command.HandleOf(id), f.dir, err)
}

func (f *fileStore) Get(ctx context.Context, id string) (*Session, error) {
	s, err := f.readFile(ctx, id)
	return s, f.redactError("read", id, err)
}

// readFile takes a shared lock, so that it never sees a partial write by PHP.
func (f *fileStore) readFile(ctx context.Context, id string) (*Session, error) {
	file, err := os.OpenFile(f.path(id), os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() || int(info.Sys().(*syscall.Stat_t).Uid) != f.uid {
		return nil, err
	}
	if err := lockShared(ctx, file); err != nil {
		return nil, err
	}
	if info, err = file.Stat(); err != nil {
		return nil, err
	}
	data, err := io.ReadAll(file)
	expires := info.ModTime().Add(f.lifetime)
	if err != nil || time.Now().After(expires) {
		return nil, err
	}
	return &Session{id, data, expires}, nil
}

func lockShared(ctx context.Context, file *os.File) error {
	for {
		err := unix.Flock(int(file.Fd()), unix.LOCK_SH|unix.LOCK_NB)
		if !errors.Is(err, unix.EWOULDBLOCK) {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for file lock: %w", ctx.Err())
		case <-time.After(10 * time.Millisecond):
		}
	}
}

func (f *fileStore) Put(_ context.Context, s Session) error {
	return f.redactError("write", s.ID, f.writeFile(s))
}

func (f *fileStore) writeFile(s Session) error {
	path := f.path(s.ID)
	dir, err := os.OpenRoot(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer dir.Close()
	return f.writes.ReplaceIn(dir, filepath.Base(path), func(file *os.File) error {
		if _, err := file.Write(s.Data); err != nil {
			return err
		}
		if err := file.Chown(f.uid, f.gid); err != nil {
			return err
		}
		modTime := s.Expires.Add(-f.lifetime) // PHP derives the expiry from it
		return dir.Chtimes(filepath.Base(file.Name()), modTime, modTime)
	})
}

func (f *fileStore) Close() error { return f.writes.Sync() }
