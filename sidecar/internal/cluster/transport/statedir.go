package transport

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
)

// stateFile describes a file in the data directory. Its first line is the header followed by a
// checksum of the remaining content.
type stateFile struct {
	name, header string
	remedy       string // recovery instructions for a corrupt file
}

// isLaterVersion reports whether line is the header of a version after the first.
func (f stateFile) isLaterVersion(line string) bool {
	var version int
	_, err := fmt.Sscanf(line, strings.TrimSuffix(f.header, "1 ")+"%d", &version)
	return err == nil && version > 1
}

var (
	nodeFile = stateFile{
		"cluster-node", "coatcheck node 1 ",
		"delete it if the directory is known to belong to this server",
	}
	membersFile = stateFile{
		"cluster-members", "coatcheck members 1 ",
		"delete it to rediscover peers through cluster.join",
	}
)

// stateDir is the directory that stores a node's address book and a server's name. If it is the empty
// string, nothing is persisted.
type stateDir string

// persistedBook is the JSON content of membersFile.
type persistedBook struct {
	Cluster string    `json:"cluster"`
	Members []Address `json:"members"`
}

// pinName records the server's name on first use, and fails if another name is recorded.
func (d stateDir) pinName(name string) error {
	if isPinned, err := d.checkName(name); err != nil || isPinned {
		return err
	}
	return d.write(nodeFile, []byte(name+"\n"))
}

// checkName reports whether a name is recorded, and fails if it is another one.
func (d stateDir) checkName(name string) (isPinned bool, err error) {
	b, err := d.read(nodeFile)
	if err != nil || b == nil {
		return false, err
	}
	if pinned := string(bytes.TrimSpace(b)); pinned != name {
		return true, fmt.Errorf("%s belongs to server %q, but this server is named %q: set cluster.name "+
			"to %[2]q, or use an empty data directory", d, pinned, name)
	}
	return true, nil
}

func (d stateDir) saveBook(cluster string, book map[uint64]Address) error {
	return d.write(membersFile, mustMarshal(persistedBook{cluster, slices.SortedFunc(maps.Values(book), compareIDs)}))
}

// loadBook returns the persisted address book. It fails if the file belongs to another cluster.
func (d stateDir) loadBook(cluster string) (map[uint64]Address, error) {
	book := make(map[uint64]Address)
	b, err := d.read(membersFile)
	if err != nil || b == nil {
		return book, err
	}
	var stored persistedBook
	if err := json.Unmarshal(b, &stored); err != nil {
		return nil, d.corruptionError(membersFile, err)
	}
	if stored.Cluster != cluster {
		return nil, fmt.Errorf("%s belongs to cluster %q, but this node is configured for %q: use "+
			"another data directory or delete the file", d.path(membersFile.name), stored.Cluster, cluster)
	}
	for _, a := range stored.Members {
		if err := a.parseServer(); err != nil {
			return nil, d.corruptionError(membersFile, err)
		}
		book[a.ID] = a
	}
	return book, nil
}

func (d stateDir) path(name string) string { return filepath.Join(string(d), name) }

func (d stateDir) corruptionError(f stateFile, cause error) error {
	return fmt.Errorf("%s is corrupt (%w): %s", d.path(f.name), cause, f.remedy)
}

// read verifies a file's header and checksum and returns its content, or nil if it does not exist.
func (d stateDir) read(f stateFile) ([]byte, error) {
	if d == "" {
		return nil, nil
	}
	b, err := os.ReadFile(d.path(f.name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	line, content, _ := bytes.Cut(b, []byte("\n"))
	switch sum, ok := bytes.CutPrefix(line, []byte(f.header)); {
	case !ok && f.isLaterVersion(string(line)):
		return nil, fmt.Errorf("%s: a newer release of coatcheck wrote this file: run that release", d.path(f.name))
	case !ok:
		return nil, d.corruptionError(f, fmt.Errorf("missing header %q", f.header))
	case string(sum) != checksum(content):
		return nil, d.corruptionError(f, errors.New("checksum mismatch"))
	}
	return content, nil
}

func checksum(b []byte) string {
	return fmt.Sprintf("%08x", crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
}

// write replaces a file atomically and durably.
func (d stateDir) write(f stateFile, content []byte) error {
	if d == "" {
		return nil
	}
	return fsutil.WriteFile(d.path(f.name), append([]byte(f.header+checksum(content)+"\n"), content...))
}
