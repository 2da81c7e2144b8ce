package migrate

import (
	"os"
	"strings"
	"testing"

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
