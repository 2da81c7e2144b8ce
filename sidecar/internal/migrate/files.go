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

	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// files has the sessions of PHP's handler "files". PHP locks a file while a request uses it. It
// refuses files that belong to another user, and so does this store: every user of the machine can
// usually put files into the directory.
type files struct {
	dir      string
	depth    int // of the subdirectories, named by the first characters of the ids
	lifetime time.Duration
	uid, gid int // of the user that runs PHP
}

const sessionFile = "sess_"

func (f *files) path(id string) string {
	parts := []string{f.dir}
	for i := range min(f.depth, len(id)) {
		parts = append(parts, id[i:i+1])
	}
	return filepath.Join(append(parts, sessionFile+id)...)
}

func (f *files) Each(ctx context.Context, do func(Session) error) error {
	return filepath.WalkDir(f.dir, func(path string, entry fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) { // it ended meanwhile
			return nil
		}
		id, ok := strings.CutPrefix(filepath.Base(path), sessionFile)
		if err != nil || ctx.Err() != nil || !ok || !isID(id) || !entry.Type().IsRegular() {
			return errors.Join(err, ctx.Err())
		}
		s, err := f.Get(ctx, id)
		if err != nil || s == nil {
			return err
		}
		return do(*s)
	})
}

// redactError replaces the path of a session's file, which contains its ID, with its handle.
func (f *files) redactError(action, id string, err error) error {
	if err == nil {
		return nil
	}
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = os.NewSyscallError(pathErr.Op, pathErr.Err)
	} else if linkErr, ok := errors.AsType[*os.LinkError](err); ok {
		err = os.NewSyscallError(linkErr.Op, linkErr.Err)
	}
	return fmt.Errorf("%s session %s in %s: %w", action, store.HandleOf(id), f.dir, err)
}

func (f *files) Get(ctx context.Context, id string) (*Session, error) {
	s, err := f.readFile(ctx, id)
	return s, f.redactError("read", id, err)
}

// readFile waits while a request uses the session, because the file may be half written.
func (f *files) readFile(ctx context.Context, id string) (*Session, error) {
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
			return fmt.Errorf("the file is in use: %w", ctx.Err())
		case <-time.After(10 * time.Millisecond):
		}
	}
}

func (f *files) Put(_ context.Context, s Session) error {
	return f.redactError("write", s.ID, f.writeFile(s))
}

func (f *files) writeFile(s Session) error {
	path := f.path(s.ID)
	file, err := os.CreateTemp(filepath.Dir(path), "coatcheck.*") // mode 0600
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	_, err = file.Write(s.Data)
	if err = errors.Join(err, file.Chown(f.uid, f.gid), file.Close()); err != nil {
		return err
	}
	written := s.Expires.Add(-f.lifetime)
	if err := os.Chtimes(file.Name(), written, written); err != nil {
		return err
	}
	return os.Rename(file.Name(), path)
}

func (f *files) Close() error { return nil }
