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

// keptFile is a file in the data directory. It begins with head and a checksum of the rest.
type keptFile struct {
	name, head string
	advice     string // what to do when it is damaged
}

var (
	nodeFile = keptFile{
		"cluster-node", "coatcheck node 1 ",
		"delete it with the rest of the data directory, to join as a new host",
	}
	membersFile = keptFile{
		"cluster-members", "coatcheck members 1 ",
		"delete it: this host then finds the others by cluster.join",
	}
)

// disk keeps the node id and the address book in a directory. The empty disk keeps nothing.
type disk string

// kept is the content of the members file.
type kept struct {
	Cluster string    `json:"cluster"`
	Hosts   []Address `json:"members"`
}

// loadNode returns the node id. It makes an id if there is none. Its last byte is 0. The ids of the
// node's replicas differ from it only there.
func (d disk) loadNode() (uint64, error) {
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
		return 0, d.damaged(nodeFile, errors.New("it contains no node id"))
	}
	return id, nil
}

// loadBook returns the saved address book.
func (d disk) loadBook(cluster string) (map[uint64]Address, error) {
	book := make(map[uint64]Address)
	b, err := d.read(membersFile)
	if err != nil || b == nil {
		return book, err
	}
	var k kept
	if err := json.Unmarshal(b, &k); err != nil {
		return nil, d.damaged(membersFile, err)
	}
	if k.Cluster != cluster {
		return nil, fmt.Errorf("%s belongs to cluster %q, and this host is to be in %q: give it "+
			"another data directory, or delete the file", d.path(membersFile.name), k.Cluster, cluster)
	}
	for _, a := range k.Hosts {
		if err := a.parse(); err != nil {
			return nil, d.damaged(membersFile, err)
		}
		book[a.ID] = a
	}
	return book, nil
}

func (d disk) path(name string) string { return filepath.Join(string(d), name) }

func (d disk) damaged(f keptFile, what error) error {
	return fmt.Errorf("%s is damaged (%w): %s", d.path(f.name), what, f.advice)
}

// read returns the content of a file after its head, or nil if there is no file.
func (d disk) read(f keptFile) ([]byte, error) {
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
	switch sum, ok := bytes.CutPrefix(line, []byte(f.head)); {
	case !ok:
		return nil, d.damaged(f, fmt.Errorf("it does not begin with %q", f.head))
	case string(sum) != checksum(content):
		return nil, d.damaged(f, errors.New("its checksum is wrong"))
	}
	return content, nil
}

func checksum(b []byte) string {
	return fmt.Sprintf("%08x", crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
}

// write replaces a file completely or not at all. It returns when the file is on the disk.
func (d disk) write(f keptFile, content []byte) error {
	if d == "" {
		return nil
	}
	return fsutil.WriteFile(d.path(f.name), append([]byte(f.head+checksum(content)+"\n"), content...))
}
