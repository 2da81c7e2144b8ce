package faultfs

import (
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// PageSize is the unit of atomic writes. It is small, so that a few records span several pages.
const PageSize = 128

type page [PageSize]byte

// node is a file or a directory, both as processes see it and as it is on stable storage.
type node struct {
	entries, durableEntries map[string]*node // nil for a file

	data, durableData []byte
	dirtyPages        map[int][]page // by index, the contents since the last fsync, oldest first
	dirtySizes        []int
}

func newDirNode() *node {
	return &node{entries: map[string]*node{}, durableEntries: map[string]*node{}}
}

func loadNode(path string) (*node, error) {
	entries, err := os.ReadDir(path)
	if err != nil {
		data, err := os.ReadFile(path)
		return &node{data: data, durableData: slices.Clone(data)}, err
	}
	n := newDirNode()
	for _, e := range entries {
		if n.entries[e.Name()], err = loadNode(filepath.Join(path, e.Name())); err != nil {
			return nil, err
		}
	}
	n.durableEntries = maps.Clone(n.entries)
	return n, nil
}

// find returns the node at a relative path, or nil.
func (n *node) find(path string) *node {
	for name := range strings.SplitSeq(filepath.Clean(path), "/") {
		if n != nil && name != "." {
			n = n.entries[name]
		}
	}
	return n
}

func (n *node) size() int64 { return int64(len(n.data)) }

func (n *node) totalSize() int64 {
	total := n.size()
	for _, child := range n.entries {
		total += child.totalSize()
	}
	return total
}

func withSize(b []byte, size int) []byte {
	if size <= len(b) {
		return b[:size]
	}
	return append(b, make([]byte, size-len(b))...)
}

func (n *node) resize(size int64) {
	before := len(n.data)
	n.data = withSize(n.data, int(size))
	n.dirtySizes = append(n.dirtySizes, len(n.data))
	n.markDirty(len(n.data), before)
}

func (n *node) write(b []byte, offset int64) {
	if len(b) == 0 {
		return
	}
	end := offset + int64(len(b))
	if end > n.size() {
		n.resize(end)
	}
	copy(n.data[offset:], b)
	n.markDirty(int(offset), int(end))
}

func (n *node) markDirty(from, to int) {
	if n.dirtyPages == nil {
		n.dirtyPages = map[int][]page{}
	}
	for i := from / PageSize; from < to && i*PageSize < to; i++ {
		var p page
		copy(p[:], n.data[min(i*PageSize, len(n.data)):])
		n.dirtyPages[i] = append(n.dirtyPages[i], p)
	}
}

func (n *node) dropDirtyPages() { n.dirtyPages = nil }

func (n *node) sync() {
	n.durableData = n.recoverData(n.durableData, KeepAll)
	n.dirtyPages, n.dirtySizes = nil, nil
}

// recoverData applies the unsynced changes that survive to data, which holds the durable contents.
func (n *node) recoverData(data []byte, outcome Outcome) []byte {
	if kept := outcome(len(n.dirtySizes)); kept > 0 {
		data = withSize(data, n.dirtySizes[kept-1])
	}
	for _, i := range slices.Sorted(maps.Keys(n.dirtyPages)) {
		if kept := outcome(len(n.dirtyPages[i])); kept > 0 && i*PageSize < len(data) {
			copy(data[i*PageSize:], n.dirtyPages[i][kept-1][:])
		}
	}
	return data
}

// link sets a directory entry, or removes it if target is nil.
type link struct {
	dir    *node
	name   string
	target *node
}

func (l link) applyTo(entries map[string]*node) {
	if l.target == nil {
		delete(entries, l.name)
	} else {
		entries[l.name] = l.target
	}
}

// dirChange is an atomic change to one or two directories.
type dirChange []link

func (s *FS) changeDir(change ...link) {
	for _, l := range change {
		l.applyTo(l.dir.entries)
	}
	s.unsynced = append(s.unsynced, change)
}

func (s *FS) syncDir(dir *node) {
	s.unsynced = slices.DeleteFunc(s.unsynced, func(change dirChange) bool {
		if !slices.ContainsFunc(change, func(l link) bool { return l.dir == dir }) {
			return false
		}
		for _, l := range change {
			l.applyTo(l.dir.durableEntries)
		}
		return true
	})
}

// Outcome determines how many of n successive unsynced changes to a page, a file size or a
// directory entry survive a power failure.
type Outcome func(n int) int

// LoseAll is the outcome in which nothing unsynced survives.
func LoseAll(int) int { return 0 }

// KeepAll is the outcome in which everything survives, except what a failed fsync has dropped.
func KeepAll(n int) int { return n }

// Random returns an outcome that loses and reorders changes reproducibly.
func Random(seed uint64) Outcome {
	rnd := rand.New(rand.NewPCG(seed, 0))
	return func(n int) int {
		if rnd.IntN(2) == 0 { // favors long files with holes
			return n
		}
		return rnd.IntN(n + 1)
	}
}

// Crash writes the tree that a power failure at this moment would leave into the empty directory
// target. It does not affect the file system.
func (s *FS) Crash(target string, outcome Outcome) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var kept []link
	for _, change := range s.unsynced {
		if outcome(1) == 1 {
			kept = append(kept, change...)
		}
	}
	return s.root.recoverTo(target, kept, outcome)
}

func (n *node) recoverTo(path string, kept []link, outcome Outcome) error {
	if n.entries == nil {
		return os.WriteFile(path, n.recoverData(slices.Clone(n.durableData), outcome), 0o600)
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return err
	}
	entries := maps.Clone(n.durableEntries)
	for _, l := range kept {
		if l.dir == n {
			l.applyTo(entries)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		if err := entries[name].recoverTo(filepath.Join(path, name), kept, outcome); err != nil {
			return err
		}
	}
	return nil
}
