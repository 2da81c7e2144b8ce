package store

import (
	"cmp"
	"slices"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// heldLock is a lock with a holder: a named lock, or the lock of a session.
type heldLock interface {
	info() command.LockInfo
	since() int64 // time of the oldest grant
}

func (l *lock) since() int64 {
	oldest := l.list[0].since
	for i := range l.list[:min(len(l.list), maxShown)] {
		oldest = min(oldest, l.list[i].since)
	}
	return oldest
}

func (x *session) since() int64 { return x.hold.since }

func (x *session) info() command.LockInfo {
	return command.LockInfo{Keyspace: x.space.name, Name: string(command.HandleOf(x.key)), Session: true, Holds: []command.Hold{x.hold.listed()}}
}

// heldLocks calls visit for the shard's held locks that match f. It returns false if visit does, or
// if the command was canceled.
func (w *walk) heldLocks(f *lockFilter, visit func(heldLock) bool) bool {
	for _, sp := range w.spaces {
		if f.sessions.Handle != "" || f.namedInBucket && sp.name.Bucket != w.c.Keyspace.Bucket {
			continue
		}
		for name, l := range sp.locks {
			l = l.withoutExpired(w.c.Now)
			matches := strings.HasPrefix(name, f.namePrefix) && (len(w.c.Key) == 0 || name == string(w.c.Key))
			if len(l.list) > 0 && matches && !visit(l) || !w.next() {
				return false
			}
		}
	}
	if f.namedInBucket || f.namePrefix != "" || len(w.c.Key) > 0 { // never applied to IDs
		return true
	}
	for x := range w.held {
		selected := x.space.matches(&f.sessions, w.c.Keyspace.Bucket) && x.matches(&f.sessions)
		if x.hold.live(w.c.Now) && selected && !visit(x) || !w.next() {
			return false
		}
	}
	return true
}

// lockFilter selects held locks. The zero value selects all.
type lockFilter struct {
	namedInBucket bool // only the named locks of the command's bucket
	namePrefix    string
	sessions      command.SessionFilter
}

// listLocks lists the named locks of a keyspace.
func (s *Store) listLocks(c *command.ListLocks) command.Result {
	c.Response.Locks = s.collectLocks(c, &lockFilter{namedInBucket: true, namePrefix: string(c.NamePrefix)}, c.Limit)
	return command.Result{}
}

func (s *Store) listHeldLocks(c *command.ListHeldLocks) command.Result {
	c.Response.Locks = s.collectLocks(c, &lockFilter{namePrefix: string(c.NamePrefix), sessions: c.SessionFilter}, c.Limit)
	return command.Result{}
}

// collectLocks limits holders rather than locks, because one lock can have many.
func (s *Store) collectLocks(c command.Command, f *lockFilter, maxHolders int) (locks []command.LockInfo) {
	holders := 0
	s.each(c, func(w *walk) bool {
		return w.heldLocks(f, func(l heldLock) bool {
			info := l.info()
			locks = append(locks, info)
			holders += len(info.Holds)
			return holders < maxHolders
		})
	})
	return locks
}

// listOldest lists the held locks that were granted first, the oldest first.
func (s *Store) listOldest(c *command.ListOldestLocks) command.Result {
	r := &c.Response
	s.each(c, func(w *walk) bool {
		return w.heldLocks(&lockFilter{}, func(l heldLock) bool {
			at, _ := slices.BinarySearchFunc(r.Locks, l.since(), func(i command.LockInfo, since int64) int {
				return cmp.Compare(i.Holds[0].Since, since)
			})
			if at < c.Limit {
				r.Locks = slices.Insert(r.Locks, at, l.info())
				r.Locks = r.Locks[:min(len(r.Locks), c.Limit)]
			}
			return true
		})
	})
	return command.Result{}
}

// listSpaces lists the spaces that have values, of one tenant or of all.
func (s *Store) listSpaces(c *command.ListKeyspaces) command.Result {
	r := &c.Response
	at := make(map[command.Keyspace]int) // index in r.Spaces
	s.each(c, func(w *walk) bool {
		for _, b := range w.buckets {
			i, known := at[b.name]
			if !known && len(at) < c.Limit {
				i, known = len(at), true
				at[b.name] = i
				r.Keyspaces = append(r.Keyspaces, command.KeyspaceInfo{Keyspace: b.name})
			}
			if known {
				r.Keyspaces[i].Values += len(b.values)
				r.Keyspaces[i].Expiring += len(b.due)
				r.Keyspaces[i].Bytes += b.bytes
			}
			if !w.next() {
				return false
			}
		}
		return true
	})
	slices.SortFunc(r.Keyspaces, func(a, b command.KeyspaceInfo) int {
		return a.Keyspace.Compare(b.Keyspace)
	})
	return command.Result{}
}

func (s *Store) size(c *command.CountKeys) command.Result {
	r := &c.Response
	s.each(c, func(w *walk) bool {
		if b := w.buckets[c.Keyspace.Bucket]; b != nil {
			r.Count += int64(len(b.values))
		}
		return true
	})
	return command.Result{}
}

// stats counts the entries of a tenant, or of all tenants if the name is empty.
func (s *Store) stats(c *command.GetStats) command.Result {
	u, limit := &s.total, s.limits.Total
	if c.Keyspace.Tenant != "" {
		u = &s.tenant(c.Keyspace.Tenant).usage
		if limit == 0 || u.limit != 0 && u.limit < limit {
			limit = u.limit
		}
	}
	st := &c.Response
	st.Bytes = u.bytes.Load()
	st.ValueBytes = u.values.Load()
	st.Limit = limit
	st.PerTenant = c.Keyspace.Tenant != "" && limit == u.limit
	st.Evicted = u.evicted.Load()
	if c.Only != nil { // usage is not counted per shard
		st.Bytes, st.ValueBytes = 0, 0
	}
	s.each(c, func(w *walk) bool {
		st.Values += w.values
		st.Sessions += w.records
		st.Locks += w.locks
		if c.Only != nil {
			st.Bytes += w.bytes
			st.ValueBytes += w.valueBytes
		}
		for x := range w.held {
			if x.hold.live(c.Now) {
				st.Locks++
			}
			if !w.next() {
				return false
			}
		}
		return true
	})
	return command.Result{}
}
