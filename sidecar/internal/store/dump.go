package store

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// The values of command.DumpCursor.Kind, in the order of a dump. They are sent between nodes.
const (
	dumpSession uint8 = iota + 1
	dumpLock
	dumpValue
	// dumpShardState is last, so that the revision counters cover every entry that was returned and
	// every entry that was removed before its turn.
	dumpShardState
)

// maxDumpEntries limits the entries of one tenant in a page, and thus the memory for sorting them.
const maxDumpEntries = 8192

// MarkEncrypted declares that the store's records are encrypted at rest. Dumps report this, so that
// a backup through another node is not written in plaintext. Call it before using the store.
func (s *Store) MarkEncrypted() { s.encrypted = true }

// dump returns the entries of a shard in the order of their cursors, which is the same on every
// replica. Like Snapshot, it ignores the time and includes expired entries.
func (s *Store) dump(c *command.Dump) command.Result {
	c.Response.Encrypted = s.encrypted
	tenants := slices.SortedFunc(slices.Values(s.selectTenants(&c.Header)), func(a, b *tenant) int {
		return cmp.Compare(a.name, b.name)
	})
	d := &dumper{walker: walker{header: &c.Header}, request: c}
	for _, t := range tenants {
		if t.name < c.Cursor.Tenant {
			continue
		}
		d.shard = &t.shards[c.Shard]
		d.mu.Lock()
		refreshTime(&c.Header, c.Shard)
		complete := d.dumpTenant()
		d.mu.Unlock()
		if !complete {
			break
		}
	}
	return command.Result{}
}

// dumper builds one page of a dump.
type dumper struct {
	walker
	request *command.Dump
	scratch []byte
}

// dumpTenant adds the entries of the locked shard. It returns false if the page ends before they do,
// or if the command was canceled.
func (d *dumper) dumpTenant() bool {
	entries, ok := d.selectEntries()
	if !ok {
		return false
	}
	response := &d.request.Response
	for i, entry := range entries {
		if d.isFull(0) || i == maxDumpEntries {
			response.Cursor = entry
			return false
		}
		if entry.Element = d.dumpEntry(entry); entry.Element != "" {
			response.Cursor = entry
			return false
		}
		if !d.advance() {
			return false
		}
	}
	return true
}

// isFull reports whether the page ends after pending more bytes. An empty page never does.
func (d *dumper) isFull(pending int) bool {
	return len(d.request.Response.Records)+pending >= max(1, d.request.PageBytes)
}

// selectEntries returns the shard's next entries in order: all of them, or more than
// maxDumpEntries. ok is false if the command was canceled.
func (d *dumper) selectEntries() (entries []command.DumpCursor, ok bool) {
	from := d.request.Cursor
	if from.Tenant == d.tenant.name {
		entries = append(entries, from) // even if it has been removed: see dumpValue
	}
	sortAndTruncate := func() {
		d.pause()
		defer d.resume()
		slices.SortFunc(entries, command.DumpCursor.Compare)
		entries = entries[:min(len(entries), maxDumpEntries+1)]
	}
	end := command.DumpCursor{Tenant: d.tenant.name, Kind: dumpShardState + 1}
	ok = d.forEachEntry(func(kind uint8, bucket, key string) bool {
		entry := command.DumpCursor{Tenant: d.tenant.name, Kind: kind, Bucket: bucket, Key: key}
		if entry.Compare(from) > 0 && entry.Compare(end) < 0 {
			entries = append(entries, entry)
		}
		if len(entries) == 2*maxDumpEntries {
			sortAndTruncate()
			end = entries[maxDumpEntries]
		}
		return d.advance()
	})
	sortAndTruncate()
	return entries, ok
}

// forEachEntry visits the entries that the request covers, and returns false if visit does. An entry
// that is removed and recreated meanwhile may be visited twice, which replay tolerates.
func (d *dumper) forEachEntry(visit func(kind uint8, bucket, key string) bool) bool {
	for bucket, ks := range d.keyspaces {
		for id := range ks.sessions {
			if !visit(dumpSession, bucket, id) {
				return false
			}
		}
	}
	if d.request.SessionsOnly {
		return true
	}
	for bucket, ks := range d.keyspaces {
		for name := range ks.locks {
			if !visit(dumpLock, bucket, name) {
				return false
			}
		}
	}
	for bucket, b := range d.buckets {
		for key := range b.values {
			if !visit(dumpValue, bucket, key) {
				return false
			}
		}
	}
	return visit(dumpShardState, "", "")
}

// dumpEntry adds the current state of an entry. If only a part fits, it returns the next element.
func (d *dumper) dumpEntry(entry command.DumpCursor) (next string) {
	h := command.ForKey(command.Keyspace{Tenant: entry.Tenant, Bucket: entry.Bucket}, bytesOf(entry.Key))
	switch entry.Kind {
	case dumpSession:
		if ks := d.lookupKeyspace(&h); ks != nil && ks.sessions[entry.Key] != nil {
			d.addRecord(ks.sessions[entry.Key].record(true))
		}
	case dumpLock:
		if l := d.peekLock(&h); l != nil {
			return d.dumpHolders(l, entry.Element)
		}
	case dumpValue:
		return d.dumpValue(&h, entry.Element)
	case dumpShardState:
		// A former leader may have issued revisions that are in no record, but none after this time.
		state := &shard{
			revision: d.maxRevision(d.header.Now), maxPurgedToken: d.maxPurgedToken, removalRevisions: d.removalRevisions,
		}
		d.addRecord(record{kind: recShardState, keyspace: h.Keyspace, shard: d.number, state: state, expiresAt: d.store.grantsSuspendedUntil.Load()})
	}
	return ""
}

func (d *dumper) dumpHolders(l *lock, from string) (next string) {
	holders := slices.DeleteFunc(slices.Clone(l.holders), func(h lockHolder) bool { return h.token < from })
	slices.SortFunc(holders, func(a, b lockHolder) int { return cmp.Compare(a.token, b.token) })
	for i := range holders {
		if d.isFull(0) {
			return holders[i].token
		}
		d.addRecord(l.record(holders[i:i+1], 0))
	}
	return ""
}

func (d *dumper) dumpValue(h *command.Header, from string) (next string) {
	v := d.peekValue(h)
	switch {
	case v == nil && from != "": // discard the part of the hash that earlier pages returned
		d.addRecord(record{kind: recValueDelete, keyspace: h.Keyspace, key: h.Key, revision: d.revision})
	case v == nil:
	case v.hash == nil:
		v.snapshot(d.addRecord, func() {})
	default:
		return d.dumpFields(v, from)
	}
	return ""
}

func (d *dumper) dumpFields(v *value, from string) (next string) {
	const fieldOverhead = 4 // the tags and lengths of a short name and value
	r := v.record(recHash)
	if from != "" {
		r.kind = recHashSet
	}
	size := 0
	v.hash.AscendGreaterOrEqual(field{name: from}, func(f field) bool {
		if d.isFull(size) {
			next = f.name // not empty, because it follows another field
			return false
		}
		r.fields = append(r.fields, bytesOf(f.name), f.data)
		size += len(f.name) + len(f.data) + fieldOverhead
		return true
	})
	if len(r.fields) > 0 {
		d.addRecord(r)
	}
	return next
}

func (d *dumper) addRecord(r record) {
	d.scratch = r.append(d.scratch[:0])
	page := &d.request.Response.Records
	*page = binary.AppendUvarint(*page, uint64(len(d.scratch)))
	*page = append(*page, d.scratch...)
	d.visited += len(d.scratch) >> 12 // every 4 KiB counts as one more entry
}

// ExportedSession is a session including its ID and data.
type ExportedSession struct {
	Keyspace  command.Keyspace
	Owner     string
	ID        string
	Data      []byte // aliases the record; nil if the session was destroyed
	ExpiresAt int64  // Unix ms
	Revision  uint64 // of the last write or destroy
	// ImportedUntil is when the version in the source of an import expires (Unix ms), or 0.
	ImportedUntil int64
}

// DecodeSession returns the session in a record of a dump. ok is false if the record holds neither
// a session that is live at now (Unix ms) nor a destroyed one.
func DecodeSession(b []byte, now int64) (s ExportedSession, ok bool, err error) {
	r, err := decodeRecord(b)
	if err != nil || r.kind != recSessionData || r.keyspace.HoldsCopies() {
		return s, false, err
	}
	sess := r.session
	s = ExportedSession{Keyspace: r.keyspace, Owner: sess.owner, ID: string(r.key), Revision: sess.destroyRevision}
	if !sess.exists(now) {
		return s, sess.destroyRevision > sess.dataRevision, nil
	}
	s.Data = sess.data
	s.ExpiresAt = sess.expiresAt
	s.Revision = sess.dataRevision
	s.ImportedUntil = sess.tombstoneUntil
	return s, true, nil
}

// HoldsData reports whether a record of a snapshot or a dump holds a session's data, a lock or a
// value. It returns an error wrapping ErrInvalidRecord if the record is malformed.
func HoldsData(b []byte) (bool, error) {
	r, err := decodeRecord(b)
	if err != nil {
		return false, err
	}
	if r.kind == recSessionData {
		return r.session.data != nil, nil
	}
	return r.kind == recLockGrant || r.kind == recValue || r.kind == recHash, nil
}
