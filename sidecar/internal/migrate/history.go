package migrate

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
)

// History lists what earlier runs of a migration have copied. The other store keeps no trace of a
// deleted session, so only this list distinguishes a logout from a session that it never had.
type History struct {
	Path    string
	entries map[string]struct{}
}

// LoadHistory reads the history of the migration that identity describes, and creates dir.
func LoadHistory(dir, identity string) (*History, error) {
	digest := sha256.Sum256([]byte(identity))
	h := &History{Path: filepath.Join(dir, fmt.Sprintf("migration-%x", digest[:8])), entries: make(map[string]struct{})}
	if err := checkClosestExisting(dir); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	if err := checkClosestExisting(h.Path); err != nil {
		return nil, err
	}
	text, err := os.ReadFile(h.Path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for entry := range strings.FieldsSeq(string(text)) {
		h.entries[entry] = struct{}{}
	}
	return h, nil
}

// checkClosestExisting returns an error if another user could forge root's history, which decides
// what a migration deletes.
func checkClosestExisting(path string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) && path != filepath.Dir(path) {
		return checkClosestExisting(filepath.Dir(path))
	}
	_, err := fsutil.ResolveTrusted(path)
	return err
}

// Save persists the history.
func (h *History) Save() error {
	var text []byte
	for entry := range h.entries {
		text = append(text, entry+"\n"...)
	}
	return fsutil.WriteFile(h.Path, text)
}

// Discard deletes the history of a migration that is complete.
func (h *History) Discard() error { return os.Remove(h.Path) }
