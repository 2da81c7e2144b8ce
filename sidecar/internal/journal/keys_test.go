package journal

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

var (
	keyA = strings.Repeat("a1", keySize)
	keyB = strings.Repeat("b2", keySize)
)

func mustLoadKeys(t *testing.T, lines ...string) *Keys {
	t.Helper()
	k, err := LoadKeys(writeKeyFile(t, 0o600, lines...))
	check.Must(t, err)
	return k
}

func writeKeyFile(t *testing.T, mode os.FileMode, lines ...string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "keys")
	check.Must(t, os.WriteFile(path, []byte(strings.Join(lines, "\n")), mode))
	return path
}

const secret = "distinctive plaintext that must not reach the disk"

func containsSecret(t *testing.T, dir string) bool {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*-*"))
	if err != nil || len(files) == 0 {
		t.Fatalf("journal files = %v: %v", files, err)
	}
	for _, path := range files {
		if bytes.Contains(readFile(t, path), []byte(secret)) {
			return true
		}
	}
	return false
}

func TestEncryption_LeavesNoPlaintext(t *testing.T) {
	for name, k := range map[string]*Keys{"plain": nil, "encrypted": mustLoadKeys(t, keyA)} {
		cfg := Config{Dir: t.TempDir(), PersistValues: true, Keys: k}
		s, j := mustOpen(t, cfg)
		set(t, s, j, "in the snapshot", secret)
		check.Must(t, j.Snapshot())
		set(t, s, j, "in the segment", secret)
		crash(j)
		if got := containsSecret(t, cfg.Dir); got != (k == nil) {
			t.Errorf("%s: plaintext on disk = %t", name, got)
		}
		assertRecovered(t, cfg, "in the snapshot", secret, "in the segment", secret)
	}
}

// The first snapshot after a key change re-encrypts everything, which makes the old key obsolete.
func TestEncryption_RotatesKeys(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), PersistValues: true}
	s, j := mustOpen(t, cfg)
	set(t, s, j, "k", secret)
	crash(j)
	for _, k := range []*Keys{mustLoadKeys(t, "# comment", keyA), mustLoadKeys(t, keyB, "", keyA)} {
		var lines *check.Log
		cfg.Log, lines = check.NewLog()
		cfg.Keys = k
		s, j = mustOpen(t, cfg)
		tick(j)
		if !strings.Contains(lines.String(), "all journal files are encrypted with the current key") {
			t.Errorf("key rotation was not logged: %s", lines)
		}
		set(t, s, j, "k", secret)
		crash(j)
		if containsSecret(t, cfg.Dir) {
			t.Error("found plaintext on disk")
		}
	}
	cfg.Keys = mustLoadKeys(t, keyB)
	assertRecovered(t, cfg, "k", secret)
}

func TestEncryption_MissingKeyIsNotCorruption(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), PersistValues: true, Keys: mustLoadKeys(t, keyA)}
	s, j := mustOpen(t, cfg)
	set(t, s, j, "k", secret)
	crash(j)
	for want, k := range map[string]*Keys{"no key file is set": nil, "is not in the key file": mustLoadKeys(t, keyB)} {
		other := cfg
		other.Keys = k
		err := openError(other)
		var corruption *CorruptionError
		if !errors.Is(err, ErrMissingKey) || errors.As(err, &corruption) ||
			!strings.Contains(err.Error(), want) ||
			!strings.Contains(err.Error(), cfg.Keys.currentID().String()) {
			t.Errorf("open: %v", err)
		}
		if _, err := Check(cfg.Dir, k); !errors.Is(err, ErrMissingKey) {
			t.Errorf("check: %v", err)
		}
		if report, err := Repair(cfg.Dir, RepairOptions{Keys: k}); !errors.Is(err, ErrMissingKey) || report != nil {
			t.Errorf("Repair() = %+v, %v; want a missing key error", report, err)
		}
	}
	assertRecovered(t, cfg, "k", secret)
}

func TestEncryption_NeverReusesNonce(t *testing.T) {
	k := mustLoadKeys(t, keyA)
	h := newHeader(1, k)
	c, err := newCodec(h, k)
	check.Must(t, err)
	seen := make(map[string]bool)
	for range 3 { // the output is discarded, as after a failed write
		for range 100 {
			frame := c.appendRecord(nil, []byte("record"))
			f, err := decodeFrameHeader(frame, int64(len(frame)))
			check.Must(t, err)
			nonce := string(frame[f.headerSize : f.headerSize+counterSize])
			if seen[nonce] {
				t.Fatalf("nonce %x was reused", nonce)
			}
			seen[nonce] = true
		}
	}
	if again := newHeader(1, k); again.salt == h.salt {
		t.Error("two files share a salt and therefore a key")
	}
}

func TestLoadKeys_RejectsInvalidFile(t *testing.T) {
	groupReadable := writeKeyFile(t, 0o640, keyA)
	if os.Geteuid() == 0 { // root may share a file with the process's own groups
		check.Must(t, os.Chown(groupReadable, 0, 4711))
	}
	for name, c := range map[string]struct{ path, want string }{
		"missing":         {filepath.Join(t.TempDir(), "none"), "no such file"},
		"group-readable":  {groupReadable, "mode 0640"},
		"empty":           {writeKeyFile(t, 0o600, "# nothing", ""), "contains no key"},
		"short":           {writeKeyFile(t, 0o600, keyA, keyA[2:]), "line 2"},
		"not hexadecimal": {writeKeyFile(t, 0o600, strings.Repeat("x", 64)), "line 1"},
	} {
		k, err := LoadKeys(c.path)
		if err == nil || !strings.Contains(err.Error(), c.want) || k != nil {
			t.Errorf("%s: %v", name, err)
		}
		if err != nil && (strings.Contains(err.Error(), keyA[2:]) || strings.Contains(err.Error(), "xxx")) {
			t.Errorf("%s: error leaks key material: %v", name, err)
		}
	}
}

// Authentication must detect a modified record even if its checksum was recomputed.
func TestEncryption_DetectsTampering(t *testing.T) {
	k := mustLoadKeys(t, keyA)
	c, err := newCodec(newHeader(1, k), k)
	check.Must(t, err)
	frame := c.appendRecord(nil, []byte("record"))
	f, err := decodeFrameHeader(frame, int64(len(frame)))
	check.Must(t, err)
	frame[len(frame)-1] ^= 1
	frame = c.setChecksum(frame, 0)
	if _, err := c.decrypt(frame[f.headerSize:]); !errors.Is(err, errCorrupt) {
		t.Errorf("decrypt() = %v, want errCorrupt", err)
	}
}
