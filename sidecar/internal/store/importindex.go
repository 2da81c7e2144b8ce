package store

import (
	"cmp"
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/session/phpsession"
)

// An imported session has no label until its first request, so a search for a user reads its data. An index
// makes that happen once. It is derived from the sessions, and neither recorded nor charged: it takes 16 bytes
// a value. Its entries may be stale, so each match is verified.

const (
	// maxImportIndexes bounds a keyspace's indexes. A site needs one, and a mistyped key must not displace it.
	maxImportIndexes = 4
	// maxIndexedValues bounds a session's entries. With more, it is indexed under manyValues.
	maxIndexedValues = 4
	manyValues       = 1 << 63 // no text has this position
)

// importSearch says where sessions have their label.
type importSearch struct{ format, labelKey string }

// importIndex holds positions instead of pointers, because sessions are relocated.
type importIndex struct {
	search   importSearch
	pending  []uint64 // positions of the sessions that have not been examined
	entries  []importEntry
	isSorted bool
}

type importEntry struct{ value, session uint64 }

func compareImportEntries(a, b importEntry) int {
	return cmp.Or(cmp.Compare(a.value, b.value), cmp.Compare(a.session, b.session))
}

// noteImport must follow each change of an imported session's data.
func (sh *shard) noteImport(sess *session) {
	sh.importsUntil = max(sh.importsUntil, sess.expiresAt)
	ks := sess.keyspace
	ks.importIndexes = slices.DeleteFunc(ks.importIndexes, func(x *importIndex) bool {
		isMostlyStale := len(x.pending)+len(x.entries) > 2*maxIndexedValues*ks.sessions.Len()
		return isMostlyStale
	})
	for _, x := range ks.importIndexes {
		x.pending = append(x.pending, command.Position(sess.key))
	}
}

// useImportIndex returns the index of a search, and makes it the most recently used one.
func (ks *keyspace) useImportIndex(search importSearch) *importIndex {
	x := &importIndex{search: search}
	if i := slices.IndexFunc(ks.importIndexes, func(x *importIndex) bool { return x.search == search }); i >= 0 {
		x = ks.importIndexes[i]
		ks.importIndexes = slices.Delete(ks.importIndexes, i, i+1)
	} else {
		for sess := range ks.sessions.All() {
			if sess.imported {
				x.pending = append(x.pending, command.Position(sess.key))
			}
		}
	}
	surplus := max(0, len(ks.importIndexes)+1-maxImportIndexes)
	ks.importIndexes = append(slices.Delete(ks.importIndexes, 0, surplus), x)
	return x
}

// importsAt returns the unlabeled imported sessions at a position, of which there is rarely more than one.
func (ks *keyspace) importsAt(position uint64) (found []*session) {
	for sess := range ks.sessions.From(position, "") {
		if command.Position(sess.key) != position {
			break
		}
		if sess.imported && sess.data != nil && sess.label == nil {
			found = append(found, sess)
		}
	}
	return found
}

// examineNext indexes one pending session, and returns the size of its data.
func (x *importIndex) examineNext(ks *keyspace, finder phpsession.Finder) (size int) {
	position := x.pending[len(x.pending)-1]
	x.pending = x.pending[:len(x.pending)-1]
	for _, sess := range ks.importsAt(position) {
		size += len(sess.data)
		values := finder.Values(stringOf(sess.data))
		if len(values) > maxIndexedValues {
			x.entries = append(x.entries, importEntry{manyValues, position})
			values = nil
		}
		for _, value := range values {
			x.entries = append(x.entries, importEntry{command.Position(value), position})
		}
		x.isSorted = false
	}
	return size
}

// lookUp returns the positions of the sessions that may have a value. Nothing may be pending.
func (x *importIndex) lookUp(text string) (positions []uint64) {
	if !x.isSorted {
		slices.SortFunc(x.entries, compareImportEntries)
		x.entries = slices.Clone(slices.Compact(x.entries))
		x.pending = nil
		x.isSorted = true
	}
	for _, value := range []uint64{command.Position(text), manyValues} {
		i, _ := slices.BinarySearchFunc(x.entries, importEntry{value: value}, compareImportEntries)
		for ; i < len(x.entries) && x.entries[i].value == value; i++ {
			positions = append(positions, x.entries[i].session)
		}
	}
	return positions
}

// bytesPerVisit converts the size of the sessions that labelImports examines into visited entries, so that
// it yields after at most about 256 KiB.
const bytesPerVisit = 1 << 10

func (s execution) labelImports(c *command.LabelImports) (r command.Result) {
	finder := phpsession.NewFinder(phpsession.Format(c.Format), c.LabelKey)
	s.forEachShard(c, func(w *walker) bool {
		hasImports := c.Now <= saturatingAdd(w.importsUntil, retentionMillis) // a locked session outlives its expiry
		examinedBytes := 0
		for ks := range w.selectedKeyspaces(&c.SessionFilter) {
			if !hasImports {
				ks.importIndexes = nil
				continue
			}
			x := ks.useImportIndex(importSearch{c.Format, c.LabelKey})
			for len(x.pending) > 0 {
				if c.MaxBytes > 0 && examinedBytes >= c.MaxBytes {
					r.Found = true
					return true
				}
				size := x.examineNext(ks, finder)
				examinedBytes += size
				w.visited += size / bytesPerVisit
				if !w.advance() {
					return false
				}
			}
			for _, position := range x.lookUp(string(c.Text)) {
				r.Changed = w.labelImportsAt(ks, position, finder, c) || r.Changed
				if !w.advance() {
					return false
				}
			}
		}
		return true
	})
	return r
}

func (sh *shard) labelImportsAt(ks *keyspace, position uint64, finder phpsession.Finder, c *command.LabelImports) (hasChanged bool) {
	unlabeled := c.SessionFilter
	unlabeled.Label = nil
	for _, sess := range ks.importsAt(position) {
		if sess.exists(c.Now) && sess.matches(&unlabeled) && slices.Contains(finder.Values(stringOf(sess.data)), string(c.Text)) {
			sess.setLabel(string(c.Label))
			sess.dirty = true
			sh.saveSession(sess, c.Now, State)
			hasChanged = true
		}
	}
	return hasChanged
}
