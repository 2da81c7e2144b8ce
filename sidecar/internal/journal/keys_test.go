package journal

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/tests/check"
)

var (
	keyA = strings.Repeat("a1", keySize)
	keyB = strings.Repeat("b2", keySize)
)

// keys returns the keys of a file with these lines.
func keys(t *testing.T, lines ...string) *Keys {
	t.Helper()
	k, err := LoadKeys(keyFile(t, 0o600, lines...))
	check.Must(t, err)
	return k
}

func keyFile(t *testing.T, mode os.FileMode, lines ...string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "keys")
	check.Must(t, os.WriteFile(path, []byte(strings.Join(lines, "\n")), mode))
	return path
}

const secret = "a session's secret, long enough to be looked for"

// holds reports whether any file in dir contains the secret.
func holds(t *testing.T, dir string) bool {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*-*"))
	if err != nil || len(files) == 0 {
		t.Fatalf("files are %v: %v", files, err)
	}
	for _, path := range files {
		if bytes.Contains(readFile(t, path), []byte(secret)) {
			return true
		}
	}
	return false
}

func TestSealedDataIsNotToBeReadOnTheDisk(t *testing.T) {
	for name, k := range map[string]*Keys{"plain": nil, "sealed": keys(t, keyA)} {
		cfg := Config{Dir: t.TempDir(), Values: true, Keys: k}
		s, j := open(t, cfg)
		set(t, s, j, "in the snapshot", secret)
		check.Must(t, j.Snapshot())
		set(t, s, j, "in the segment", secret)
		crash(j)
		if got := holds(t, cfg.Dir); got != (k == nil) {
			t.Errorf("%s: the secret can be read: %t", name, got)
		}
		comesBack(t, cfg, "in the snapshot", secret, "in the segment", secret)
	}
}

// TestTheKeyIsChanged changes the key from none to one, and to another. The first snapshot encrypts
// all files with the new key. Then the old key is not needed any more.
func TestTheKeyIsChanged(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), Values: true}
	s, j := open(t, cfg)
	set(t, s, j, "k", secret)
	crash(j)
	for _, k := range []*Keys{keys(t, "# the first", keyA), keys(t, keyB, "", keyA)} {
		var lines *check.Log
		cfg.Log, lines = check.NewLog()
		cfg.Keys = k
		s, j = open(t, cfg)
		tick(j)
		if !strings.Contains(lines.String(), "all journal files are encrypted with the current key") {
			t.Errorf("the log does not say that the key was changed: %s", lines)
		}
		set(t, s, j, "k", secret)
		crash(j)
		if holds(t, cfg.Dir) {
			t.Error("the secret can be read")
		}
	}
	cfg.Keys = keys(t, keyB)
	comesBack(t, cfg, "k", secret)
}

func TestAMissingKeyIsNotDamage(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), Values: true, Keys: keys(t, keyA)}
	s, j := open(t, cfg)
	set(t, s, j, "k", secret)
	crash(j)
	for want, k := range map[string]*Keys{"no key file is set": nil, "is not in the key file": keys(t, keyB)} {
		other := cfg
		other.Keys = k
		err := start(other)
		var d *Damage
		if !errors.Is(err, ErrKey) || errors.As(err, &d) || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), cfg.Keys.current().String()) {
			t.Errorf("open: %v", err)
		}
		if _, err := Check(cfg.Dir, k); !errors.Is(err, ErrKey) {
			t.Errorf("check: %v", err)
		}
		if did, err := Repair(cfg.Dir, k); !errors.Is(err, ErrKey) || len(did) > 0 {
			t.Errorf("repair did %q: %v", did, err)
		}
	}
	comesBack(t, cfg, "k", secret)
}

// TestNoNonceIsUsedTwice: this also holds if a write fails and other records are encrypted instead.
func TestNoNonceIsUsedTwice(t *testing.T) {
	k := keys(t, keyA)
	h := newHead(1, k)
	c, err := newCodec(h, k)
	check.Must(t, err)
	seen := make(map[string]bool)
	for range 3 { // each as after a failure
		for range 100 {
			frame := c.appendRecord(nil, []byte("record"))
			f, err := decodeFrame(frame, int64(len(frame)))
			check.Must(t, err)
			nonce := string(frame[f.head : f.head+counterSize])
			if seen[nonce] {
				t.Fatalf("%x is used twice", nonce)
			}
			seen[nonce] = true
		}
	}
	if again := newHead(1, k); again.salt == h.salt {
		t.Error("two files have the same salt, and so the same key")
	}
}

func TestAKeyFileIsRefused(t *testing.T) {
	for name, c := range map[string]struct{ path, want string }{
		"missing":         {filepath.Join(t.TempDir(), "none"), "no such file"},
		"open to others":  {keyFile(t, 0o640, keyA), "mode 0640"},
		"empty":           {keyFile(t, 0o600, "# nothing", ""), "contains no key"},
		"short":           {keyFile(t, 0o600, keyA, keyA[2:]), "line 2"},
		"not hexadecimal": {keyFile(t, 0o600, strings.Repeat("x", 64)), "line 1"},
	} {
		k, err := LoadKeys(c.path)
		if err == nil || !strings.Contains(err.Error(), c.want) || k != nil {
			t.Errorf("%s: %v", name, err)
		}
		if err != nil && (strings.Contains(err.Error(), keyA[2:]) || strings.Contains(err.Error(), "xxx")) {
			t.Errorf("%s: the error tells a key: %v", name, err)
		}
	}
}

// ofUser is the file information of a user's file.
type ofUser struct {
	fs.FileInfo
	uid  uint32
	mode fs.FileMode
}

func (o ofUser) Mode() fs.FileMode { return o.mode }
func (o ofUser) Sys() any          { return &syscall.Stat_t{Uid: o.uid} }

// TestAKeyFileIsRootsOrTheDaemons: root can give the daemon access to root's file by the group.
func TestAKeyFileIsRootsOrTheDaemons(t *testing.T) {
	const own = 1000
	for _, c := range []struct {
		file    ofUser
		allowed bool
	}{
		{ofUser{uid: own, mode: 0o600}, true},
		{ofUser{uid: own, mode: 0o640}, false},
		{ofUser{uid: 0, mode: 0o440}, true},
		{ofUser{uid: 0, mode: 0o460}, false},
		{ofUser{uid: 0, mode: 0o444}, false},
		{ofUser{uid: 4711, mode: 0o600}, false},
	} {
		if err := checkKeyFile(c.file, own); (err == nil) != c.allowed {
			t.Errorf("user %d, mode %04o: %v", c.file.uid, c.file.mode, err)
		}
	}
}

// TestASealedRecordThatWasChangedIsDamage: the change is noticed even if the checksum fits.
func TestASealedRecordThatWasChangedIsDamage(t *testing.T) {
	k := keys(t, keyA)
	c, err := newCodec(newHead(1, k), k)
	check.Must(t, err)
	frame := c.appendRecord(nil, []byte("record"))
	f, err := decodeFrame(frame, int64(len(frame)))
	check.Must(t, err)
	frame[len(frame)-1] ^= 1
	frame = c.sum(frame, 0)
	if _, err := c.open(frame[f.head:]); !errors.Is(err, errDamaged) {
		t.Errorf("it was opened: %v", err)
	}
}
