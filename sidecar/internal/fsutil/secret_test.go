package fsutil

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCheckSecret_OwnerAndMode(t *testing.T) {
	for _, c := range []struct {
		mode             fs.FileMode
		owner, euid      int
		inGroup, allowed bool
	}{
		{0o600, 1000, 1000, true, true},
		{0o640, 1000, 1000, true, false},
		{0o440, 0, 1000, true, true},  // fsGroup
		{0o440, 0, 1000, false, true}, // ACL
		{0o440, 0, 0, true, true},
		{0o440, 0, 0, false, false},
		{0o460, 0, 1000, true, false},
		{0o444, 0, 1000, true, false},
		{0o602, 0, 0, true, false},
		{0o600, 4711, 1000, true, false},
		{0o600, 4711, 0, true, false},
	} {
		if err := checkSecret(c.mode, c.owner, c.euid, c.inGroup); (err == nil) != c.allowed {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestCheckOperatorSecret_RootReadsDaemonsFile(t *testing.T) {
	for _, c := range []struct {
		mode        fs.FileMode
		owner, euid int
		allowed     bool
	}{
		{0o640, 0, 0, true},
		{0o600, 1000, 0, true},
		{0o640, 1000, 0, false},
		{0o644, 0, 0, false},
		{0o600, 4711, 1000, false},
	} {
		if err := checkOperatorSecret(c.mode, c.owner, c.euid, false); (err == nil) != c.allowed {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestReadSecret_FollowsKubernetesLinks(t *testing.T) {
	dir := t.TempDir()
	path, mode := filepath.Join(dir, "secret"), fs.FileMode(0o400)
	if os.Geteuid() == 0 {
		mode = 0o440
	}
	if err := errors.Join(
		os.Mkdir(filepath.Join(dir, "..1"), 0o755),
		os.WriteFile(filepath.Join(dir, "..1", "secret"), []byte("text"), mode),
		os.Symlink("..1", filepath.Join(dir, "..data")),
		os.Symlink("..data/secret", path),
	); err != nil {
		t.Fatal(err)
	}
	if b, err := ReadSecret(path); err != nil || string(b) != "text" {
		t.Errorf("got %q, %v", b, err)
	}
	if err := os.Chmod(path, 0o444); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadSecret(path); err == nil || !strings.Contains(err.Error(), path+" is accessible") {
		t.Errorf("world-readable file: %v", err)
	}
}
