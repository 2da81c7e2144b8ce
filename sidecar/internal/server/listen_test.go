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

	"github.com/coatcheck/coatcheck/tests/check"
)

func TestSocketFile(t *testing.T) {
	dir := t.TempDir()
	listenAt := func(name string, mode fs.FileMode, group string) (net.Listener, error) {
		return ListenUnix(filepath.Join(dir, name), File{Mode: mode, Group: group})
	}
	for _, mode := range []fs.FileMode{0o600, 0o660, 0o666} {
		gid := os.Getgid()
		l, err := listenAt("mode", mode, fmt.Sprint(gid))
		check.Must(t, err)
		info, err := os.Stat(filepath.Join(dir, "mode"))
		if err != nil || info.Mode().Perm() != mode || int(info.Sys().(*syscall.Stat_t).Gid) != gid {
			t.Errorf("mode %o of group %d became %v, %v", mode, gid, info.Mode(), err)
		}
		l.Close() // leaves its file behind, like a daemon that was killed
	}
	if os.Getuid() == 0 { // only root may give files to any group
		l, err := listenAt("group", 0o660, "12345")
		check.Must(t, err)
		defer l.Close()
		if info, err := os.Stat(filepath.Join(dir, "group")); err != nil || info.Sys().(*syscall.Stat_t).Gid != 12345 {
			t.Errorf("the socket was not given to its group: %v", err)
		}
	}

	// If another file has replaced the socket while it was created, that file is not changed.
	target := filepath.Join(dir, "target")
	check.Must(t, os.WriteFile(target, nil, 0o600))
	link := filepath.Join(dir, "link.new")
	check.Must(t, os.Symlink(target, link))
	for _, other := range []string{link, target} {
		if err := publish(other, filepath.Join(dir, "link"), File{Mode: 0o666}); !errors.Is(err, errNotSocket) {
			t.Errorf("%s is published: %v", other, err)
		}
	}
	if info, err := os.Stat(target); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the file that a link leads to became %v, %v", info.Mode(), err)
	}

	live, err := listenAt("live", 0o600, "")
	check.Must(t, err)
	check.Must(t, os.WriteFile(filepath.Join(dir, "file"), []byte("precious"), 0o600))
	for _, c := range []struct{ name, group, says string }{
		{"live", "", "in use"},
		{"file", "", "not a socket"},
		{"no/such/dir", "", "no/such/dir"},
		{"nogroup", "no-such-group-here", "no-such-group-here"},
	} {
		if _, err := listenAt(c.name, 0o600, c.group); err == nil || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v, want %q", c.name, err, c.says)
		}
	}
	if left, err := filepath.Glob(filepath.Join(dir, "nogroup*")); err != nil || len(left) > 0 {
		t.Errorf("a failed start left %v behind", left)
	}
	if b, err := os.ReadFile(filepath.Join(dir, "file")); err != nil || string(b) != "precious" {
		t.Errorf("the file became %q, %v", b, err)
	}
	nc, err := net.Dial("unix", filepath.Join(dir, "live"))
	check.Must(t, err)
	nc.Close()
	live.Close() // leaves its file behind
	stale, err := listenAt("live", 0o600, "")
	check.Must(t, err)
	stale.Close()
}
