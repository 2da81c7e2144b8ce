package migrate

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
)

// History lists what earlier runs of a migration have copied. The other store keeps no trace of a
// deleted session, so only this list distinguishes a logout from a session that it never had.
type History struct {
	Path    string
	entries map[string]fingerprint // zero if the version is unknown
}

// LoadHistory reads the history of the migration that identity describes, and creates dir.
func LoadHistory(dir, identity string) (*History, error) {
	digest := sha256.Sum256([]byte(identity))
	h := &History{Path: filepath.Join(dir, fmt.Sprintf("migration-%x", digest[:8])), entries: make(map[string]fingerprint)}
	if err := makeTrustedDir(dir); err != nil {
		return nil, err
	}
	var text []byte
	err := checkTrusted(h.Path)
	if err == nil {
		text, err = os.ReadFile(h.Path)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for line := range strings.Lines(string(text)) {
		entry, version := parseHistoryLine(line)
		h.entries[entry] = version
	}
	return h, nil
}

func formatHistoryLine(entry string, version fingerprint) string {
	return fmt.Sprintf("%s %x %d\n", entry, version.hash, version.expires.UnixMilli())
}

// parseHistoryLine returns an unknown version if the line was cut short, as by a full disk.
func parseHistoryLine(line string) (string, fingerprint) {
	entry, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
	var hash uint64
	var expiresMillis int64
	if _, err := fmt.Sscanf(rest, "%x %d", &hash, &expiresMillis); err != nil {
		return entry, fingerprint{}
	}
	return entry, fingerprint{hash: hash, expires: time.UnixMilli(expiresMillis)}
}

// makeTrustedDir is like os.MkdirAll, but creates nothing below a directory that checkTrusted rejects.
func makeTrustedDir(dir string) error {
	if _, err := os.Lstat(dir); errors.Is(err, fs.ErrNotExist) && dir != filepath.Dir(dir) {
		if err := makeTrustedDir(filepath.Dir(dir)); err != nil {
			return err
		}
		if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return checkTrusted(dir)
}

// checkTrusted returns an error if another user could forge root's history, which decides what a
// migration deletes.
func checkTrusted(path string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	_, err := fsutil.ResolveTrusted(path)
	return err
}

// add records a new entry at once, so that it survives if the process is killed before Save.
func (h *History) add(entry string, version fingerprint) error {
	if h.contains(entry) {
		return nil
	}
	file, err := os.OpenFile(h.Path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = file.WriteString(formatHistoryLine(entry, version))
	if err := errors.Join(err, file.Close()); err != nil {
		return err
	}
	h.entries[entry] = version
	return nil
}

func (h *History) contains(entry string) bool {
	_, found := h.entries[entry]
	return found
}

// hasOtherVersion reports whether the entry was recorded with a version that differs from this one.
func (h *History) hasOtherVersion(entry string, version fingerprint) bool {
	recorded, found := h.entries[entry]
	return found && !recorded.matches(version)
}

// Save persists the history.
func (h *History) Save() error {
	var text []byte
	for entry, version := range h.entries {
		text = append(text, formatHistoryLine(entry, version)...)
	}
	return fsutil.WriteFile(h.Path, text)
}

// Discard deletes the history of a migration that is complete.
func (h *History) Discard() error { return os.Remove(h.Path) }
