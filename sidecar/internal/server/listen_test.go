package server

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func listenIn(dir, name string, mode fs.FileMode, group string) (net.Listener, error) {
	return ListenUnix(filepath.Join(dir, name), SocketPermissions{Mode: mode, Group: group})
}

func TestListenUnix_SetsPermissions(t *testing.T) {
	dir := t.TempDir()
	for _, mode := range []fs.FileMode{0o600, 0o660, 0o666} {
		gid := os.Getgid()
		l, err := listenIn(dir, "mode", mode, fmt.Sprint(gid))
		check.Must(t, err)
		info, err := os.Stat(filepath.Join(dir, "mode"))
		if err != nil || info.Mode().Perm() != mode || int(info.Sys().(*syscall.Stat_t).Gid) != gid {
			t.Errorf("want mode %o and GID %d, got %v, %v", mode, gid, info.Mode(), err)
		}
		l.Close() // leaves a stale socket file
	}
	if os.Getuid() == 0 { // only root can chown to an arbitrary group
		l, err := listenIn(dir, "group", 0o660, "12345")
		check.Must(t, err)
		defer l.Close()
		if info, err := os.Stat(filepath.Join(dir, "group")); err != nil || info.Sys().(*syscall.Stat_t).Gid != 12345 {
			t.Errorf("socket does not have GID 12345: %v", err)
		}
	}
}

func TestApplyPermissions_RejectsReplacedFile(t *testing.T) {
	dir := t.TempDir()
	target := filepath.Join(dir, "target")
	check.Must(t, os.WriteFile(target, nil, 0o600))
	link := filepath.Join(dir, "link.new")
	check.Must(t, os.Symlink(target, link))
	for _, replacement := range []string{link, target} {
		if err := applyPermissions(replacement, SocketPermissions{Mode: 0o666}); !errors.Is(err, platform.ErrNotSocket) {
			t.Errorf("applyPermissions(%s) = %v, want ErrNotSocket", replacement, err)
		}
	}
	if info, err := os.Stat(target); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("symlink target was modified: %v, %v", info.Mode(), err)
	}
}

func TestListenUnix_ReplacesOnlyStaleSockets(t *testing.T) {
	dir := t.TempDir()
	live, err := listenIn(dir, "live", 0o600, "")
	check.Must(t, err)
	check.Must(t, os.WriteFile(filepath.Join(dir, "file"), []byte("original"), 0o600))
	for _, c := range []struct{ name, group, wantErr string }{
		{"live", "", "in use"},
		{"file", "", "not a socket"},
		{"no/such/dir", "", "no/such/dir"},
		{"nogroup", "no-such-group-here", "no-such-group-here"},
	} {
		if _, err := listenIn(dir, c.name, 0o600, c.group); err == nil || !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%s: %v, want %q", c.name, err, c.wantErr)
		}
	}
	if leftovers, err := filepath.Glob(filepath.Join(dir, "nogroup*")); err != nil || len(leftovers) > 0 {
		t.Errorf("a failed start left %v behind", leftovers)
	}
	if b, err := os.ReadFile(filepath.Join(dir, "file")); err != nil || string(b) != "original" {
		t.Errorf("regular file was modified: %q, %v", b, err)
	}
	nc, err := net.Dial("unix", filepath.Join(dir, "live"))
	check.Must(t, err)
	nc.Close()
	live.Close() // leaves a stale socket file
	stale, err := listenIn(dir, "live", 0o600, "")
	check.Must(t, err)
	stale.Close()
}
