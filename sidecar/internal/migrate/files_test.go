package migrate

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/tests/check"
)

func TestFiles_ErrorsShowHandles(t *testing.T) {
	f := &fileStore{dir: t.TempDir(), uid: os.Getuid(), gid: os.Getgid()}
	check.Must(t, os.Symlink("elsewhere", f.path("SECRET1")))
	check.Must(t, os.Mkdir(f.path("SECRET2"), 0o700))
	_, getErr := f.Get(t.Context(), "SECRET1")
	putErr := f.Put(t.Context(), Session{ID: "SECRET2"})
	for id, err := range map[string]error{"SECRET1": getErr, "SECRET2": putErr} {
		if err == nil || strings.Contains(err.Error(), "SECRET") || !strings.Contains(err.Error(), string(command.HandleOf(id))) {
			t.Errorf("error: %v", err)
		}
	}
}

func TestFiles_PutReplacesFile(t *testing.T) {
	const maxIDLen = 255 - len(filePrefix) // NAME_MAX
	for _, id := range []string{"abc", strings.Repeat("a", maxIDLen)} {
		f := &fileStore{dir: t.TempDir(), lifetime: time.Hour, uid: os.Getuid(), gid: os.Getgid()}
		expires := time.Now().Add(time.Minute).Truncate(time.Second)
		check.Must(t, f.Put(t.Context(), Session{ID: id, Data: []byte("old data"), Expires: expires}))
		check.Must(t, f.Put(t.Context(), Session{ID: id, Data: []byte("new"), Expires: expires}))
		check.Must(t, f.Close())

		s, err := f.Get(t.Context(), id)
		if err != nil || s == nil || string(s.Data) != "new" || !s.Expires.Equal(expires) {
			t.Errorf("Get = %v, %v; want the new data, expiring at %v", s, err, expires)
		}
		if entries, err := os.ReadDir(f.dir); err != nil || len(entries) != 1 {
			t.Errorf("the directory contains %v, %v; want only the session", entries, err)
		}
	}
}

func TestFiles_CloseReportsFailedSync(t *testing.T) {
	f := &fileStore{dir: t.TempDir(), uid: os.Getuid(), gid: os.Getgid()}
	check.Must(t, f.Put(t.Context(), Session{ID: "abc", Expires: time.Now()}))
	check.Must(t, os.RemoveAll(f.dir))
	if err := f.Close(); err == nil {
		t.Error("Close succeeded although the directory cannot be synced")
	}
}
