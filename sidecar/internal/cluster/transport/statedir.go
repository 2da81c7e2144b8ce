package transport

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
)

// stateFile describes a file in the data directory. Its first line is the header followed by a
// checksum of the remaining content.
type stateFile struct {
	name, header string
	remedy       string // recovery instructions for a corrupt file
}

var (
	nodeFile = stateFile{
		"cluster-node", "coatcheck node 1 ",
		"delete it and the rest of the data directory to rejoin as a new node",
	}
	membersFile = stateFile{
		"cluster-members", "coatcheck members 1 ",
		"delete it to rediscover peers through cluster.join",
	}
)

// stateDir is the directory that stores the node ID and address book. If it is the empty string,
// nothing is persisted.
type stateDir string

// persistedBook is the JSON content of membersFile.
type persistedBook struct {
	Cluster string    `json:"cluster"`
	Members []Address `json:"members"`
}

// loadNodeID returns the node ID, generating and persisting one on first use. The low byte is
// always zero: it is reserved to distinguish the node's replica IDs.
func (d stateDir) loadNodeID() (uint64, error) {
	b, err := d.read(nodeFile)
	if err != nil {
		return 0, err
	}
	if b == nil {
		id := rand.Uint64() &^ 0xff
		return id, d.write(nodeFile, fmt.Appendf(nil, "%016x\n", id))
	}
	id, err := strconv.ParseUint(string(bytes.TrimSpace(b)), 16, 64)
	if err != nil {
		return 0, d.corruptionError(nodeFile, errors.New("invalid node ID"))
	}
	return id, nil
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
		if err := a.parse(); err != nil {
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
