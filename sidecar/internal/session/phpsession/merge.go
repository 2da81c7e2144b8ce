package phpsession

import (
	"slices"
	"strconv"
	"strings"
)

// maxPathDepth bounds the time of a merge, because each level scans its values again. Deeper
// arrays are not split.
const maxPathDepth = 8

// Request describes two concurrent writes. Empty data is a session without keys in every format.
type Request struct {
	Format   Format
	Keys     string // declared key paths, such as "last_seen, uploads.*"
	Base     []byte // what the incoming writer read
	Stored   []byte // what other writers have stored since
	Incoming []byte
	// Current is set if the incoming writer holds the lock, or has timed out waiting for it. Instead of
	// conflicting, it may give up its changes to the unit if they all store a time in this period.
	Current Period
	// TimedOut makes the stored write give way by the same rule. A lock holder wins against it anyway.
	TimedOut bool
}

// Result is the outcome of a merge. Conflict or Overwritten reports every discarded change.
type Result struct {
	// Data is the merged session. After a conflict it has the unit of the incoming write.
	Data []byte
	// Conflict reports that both writes changed the unit. Identical changes conflict too: two
	// increments of a counter must not be acknowledged as one.
	Conflict bool
	// Overwritten lists the declared paths under which a stored change was discarded. It has the
	// paths as declared, because the keys that match a wildcard are session data.
	Overwritten []string
	Overlap     Overlap // of a conflict, if Request.Current is set
}

// version identifies one of the three inputs of a merge.
type version int

const (
	base version = iota
	stored
	incoming
	versionCount
)

// node is one key, aligned across the three versions. It is a declared value if declaredBy is set,
// a split array if isSplit is set, and otherwise part of the unit.
type node struct {
	encodedKey string
	values     [versionCount]string // encoded; empty if the key is absent
	declaredBy string
	isSplit    bool
	children   [versionCount][]*node // in the order of each version
}

// Merge merges the incoming write with the stored session.
func Merge(req Request) Result {
	root := &node{values: [versionCount]string{string(req.Base), string(req.Stored), string(req.Incoming)}}
	switch {
	case !root.changed(incoming):
		return Result{Data: req.Stored}
	case !root.changed(stored):
		return Result{Data: req.Incoming}
	}
	m := merger{entryBudget: int(versionCount) * maxEntries}
	paths := parseKeyPaths(req.Keys)
	m.splitNode(root, req.Format, paths, 0)
	storedChanged, incomingChanged := true, true
	if root.isSplit {
		baseUnit := root.unit(base)
		storedChanged = root.unit(stored) != baseUnit
		incomingChanged = root.unit(incoming) != baseUnit || root.writesBelowRemovedArray()
	}
	var overlap Overlap
	if storedChanged && incomingChanged && req.Current != (Period{}) {
		overlap = findOverlap(req, root, paths)
		incomingChanged = !overlap.incomingGivesWay()
		storedChanged = !req.TimedOut || !overlap.storedGivesWay()
	}
	if !root.isSplit {
		if !incomingChanged {
			return Result{Data: req.Stored}
		}
		return Result{Data: req.Incoming, Conflict: storedChanged, Overlap: overlap}
	}
	m.unitSource, m.other = incoming, stored
	if storedChanged && !incomingChanged {
		m.unitSource, m.other = stored, incoming
	}
	data := req.Format.joinArray(m.mergeChildren(root, req.Format))
	return Result{Data: []byte(data), Conflict: storedChanged && incomingChanged, Overwritten: m.overwritten, Overlap: overlap}
}

func (n *node) changed(v version) bool { return n.values[v] != n.values[base] }

// unit returns a canonical encoding of the undeclared content of n. An array that holds only
// declared keys contributes nothing, so concurrent writers may both create it.
func (n *node) unit(v version) string {
	switch {
	case n.declaredBy != "":
		return ""
	case !n.isSplit:
		return n.values[v]
	}
	var encoded strings.Builder
	for _, child := range n.children[v] {
		if content := child.unit(v); content != "" {
			encoded.WriteString(child.encodedKey + "{" + content + "}")
		}
	}
	return encoded.String()
}

// removedWithUnit reports whether version v removed or emptied an array that had undeclared
// content. A declared key must not bring it back: user.last_seen cannot undo a logout.
func (n *node) removedWithUnit(v version) bool {
	return n.isSplit && len(n.children[v]) == 0 && n.unit(base) != ""
}

// writesBelowRemovedArray reports whether the incoming write changed an array below n that the
// stored version has removed.
func (n *node) writesBelowRemovedArray() bool {
	return slices.ContainsFunc(n.children[incoming], func(child *node) bool {
		return child.changed(incoming) && (child.removedWithUnit(stored) || child.writesBelowRemovedArray())
	})
}

type merger struct {
	entryBudget int     // how many more entries may be split off
	unitSource  version // the write that provides the unit
	other       version
	overwritten []string
}

// splitNode splits n and its descendants along the declared paths. It leaves n unsplit unless
// every version of it is absent or an associative array.
func (m *merger) splitNode(n *node, format Format, paths []keyPath, depth int) {
	if len(paths) == 0 || depth == maxPathDepth {
		return
	}
	var children [versionCount][]*node
	var keys []string
	byKey := make(map[string]*node)
	for v, data := range n.values {
		if data == "" {
			continue
		}
		entries, ok := format.splitArray(data)
		m.entryBudget -= len(entries)
		if !ok || isList(entries) || m.entryBudget < 0 {
			return
		}
		for _, e := range entries {
			child := byKey[e.key]
			if child == nil {
				child = &node{encodedKey: e.encodedKey}
				byKey[e.key] = child
				keys = append(keys, e.key)
			}
			if child.values[v] != "" {
				return // duplicate key
			}
			child.values[v] = e.value
			children[v] = append(children[v], child)
		}
	}
	n.isSplit = true
	n.children = children
	// Integer keys may be positions, at which two appends store unrelated elements. If the writes
	// meet at one, these keys stay in the unit, so that the writes conflict.
	positionsCollide := slices.ContainsFunc(keys, func(key string) bool {
		return isIntegerKey(key) && byKey[key].changed(stored) && byKey[key].changed(incoming)
	})
	for _, key := range keys {
		if positionsCollide && isIntegerKey(key) {
			continue
		}
		child := byKey[key]
		declaredBy, nested := matchKey(paths, key)
		child.declaredBy = declaredBy
		m.splitNode(child, format.valueFormat(), nested, depth+1)
	}
}

// isIntegerKey reports whether PHP stores the array key as an integer.
func isIntegerKey(key string) bool {
	n, err := strconv.ParseInt(key, 10, 64)
	return err == nil && strconv.FormatInt(n, 10) == key
}

func isList(entries []entry) bool {
	for i, e := range entries {
		if e.key != strconv.Itoa(i) {
			return false
		}
	}
	return len(entries) > 0
}

// mergeChildren returns the entries of a split array, in the order of the unit's source.
func (m *merger) mergeChildren(n *node, format Format) []entry {
	children := slices.Clone(n.children[m.unitSource])
	for _, child := range n.children[m.other] {
		if child.values[m.unitSource] == "" {
			children = append(children, child)
		}
	}
	var entries []entry
	for _, child := range children {
		if value := m.mergeValue(child, format.valueFormat()); value != "" {
			entries = append(entries, entry{encodedKey: child.encodedKey, value: value})
		}
	}
	return entries
}

// mergeValue returns the merged value of n, or the empty string if the key is absent.
func (m *merger) mergeValue(n *node, format Format) string {
	switch {
	case n.declaredBy != "" && !n.changed(incoming):
		return n.values[stored]
	case n.declaredBy != "":
		m.reportOverwritten(n)
		return n.values[incoming]
	case !n.isSplit:
		return n.values[m.unitSource]
	case n.removedWithUnit(m.unitSource):
		m.reportOverwritten(n)
		return n.values[m.unitSource]
	}
	entries := m.mergeChildren(n, format)
	lastWriter := stored
	if n.changed(incoming) {
		lastWriter = incoming
	}
	if len(entries) == 0 && n.values[lastWriter] == "" {
		return ""
	}
	return format.joinArray(entries)
}

// reportOverwritten reports the stored changes to declared values at or below n.
func (m *merger) reportOverwritten(n *node) {
	if n.declaredBy != "" && n.changed(stored) && !slices.Contains(m.overwritten, n.declaredBy) {
		m.overwritten = append(m.overwritten, n.declaredBy)
	}
	for _, child := range n.children[stored] {
		m.reportOverwritten(child)
	}
}
