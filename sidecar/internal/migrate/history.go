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
	for entry := range strings.FieldsSeq(string(text)) {
		h.entries[entry] = struct{}{}
	}
	return h, nil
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

// add records an entry at once, so that it survives if the process is killed before Save.
func (h *History) add(entry string) error {
	if h.contains(entry) {
		return nil
	}
	file, err := os.OpenFile(h.Path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = file.WriteString(entry + "\n")
	if err := errors.Join(err, file.Close()); err != nil {
		return err
	}
	h.entries[entry] = struct{}{}
	return nil
}

func (h *History) contains(entry string) bool {
	_, found := h.entries[entry]
	return found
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
