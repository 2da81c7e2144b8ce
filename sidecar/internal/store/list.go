package store

import (
	"cmp"
	"slices"
	"strings"
)

// heldLock is a lock with a holder: a named lock, or the lock of a session.
type heldLock interface {
	info() LockInfo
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

func (x *session) info() LockInfo {
	return LockInfo{Space: x.space.name, Name: string(HandleOf(x.key)), Session: true, Holds: []Hold{x.hold.listed()}}
}

// Lookup returns a command that lists the current holders of this lock, and of locks with the same
// name in other buckets of its tenant.
func (l *LockInfo) Lookup() Command {
	c := Command{Op: OpListHeld, Space: l.Space, Limit: 1 << 20}
	if l.Session {
		c.Handle = Handle(l.Name)
	} else {
		c.Key = []byte(l.Name)
	}
	return c
}

// heldLocks calls visit for the shard's held locks that the command lists, until visit returns
// false. It returns false when the listing must stop.
func (w *walk) heldLocks(visit func(heldLock) bool) bool {
	for _, sp := range w.spaces {
		if w.c.Handle != "" || w.c.Op == OpListLocks && sp.name.Bucket != w.c.Space.Bucket {
			continue
		}
		for name, l := range sp.locks {
			l = l.withoutExpired(w.c.Now)
			if len(l.list) > 0 && w.c.lists(name) && !visit(l) || !w.next() {
				return false
			}
		}
	}
	if w.c.Op == OpListLocks || len(w.c.Match) > 0 || len(w.c.Key) > 0 { // never applied to IDs
		return true
	}
	for x := range w.held {
		selected := w.c.selectsSpace(x.space) && w.c.selectsSession(x)
		if x.hold.live(w.c.Now) && selected && !visit(x) || !w.next() {
			return false
		}
	}
	return true
}

// lists reports whether the name of a named lock begins with Match, or is Key.
func (c *Command) lists(name string) bool {
	return strings.HasPrefix(name, string(c.Match)) && (len(c.Key) == 0 || name == string(c.Key))
}

// listLocks lists held locks: the named locks of a space, or all locks of a tenant, or of all
// tenants. The length of the list counts holders, because a lock can have many.
func (s *Store) listLocks(c *Command) (r Result) {
	s.each(c, func(w *walk) bool {
		return w.heldLocks(func(l heldLock) bool {
			i := l.info()
			r.Locks = append(r.Locks, i)
			r.N += int64(len(i.Holds))
			return r.N < int64(c.Limit)
		})
	})
	return r
}

// listOldest lists the held locks that were granted first, the oldest first.
func (s *Store) listOldest(c *Command) (r Result) {
	s.each(c, func(w *walk) bool {
		return w.heldLocks(func(l heldLock) bool {
			at, _ := slices.BinarySearchFunc(r.Locks, l.since(), func(i LockInfo, since int64) int {
				return cmp.Compare(i.Holds[0].Since, since)
			})
			if at < c.Limit {
				r.Locks = slices.Insert(r.Locks, at, l.info())
				r.Locks = r.Locks[:min(len(r.Locks), c.Limit)]
			}
			return true
		})
	})
	return r
}

// listSpaces lists the spaces that have values, of one tenant or of all.
func (s *Store) listSpaces(c *Command) (r Result) {
	at := make(map[Space]int) // index in r.Spaces
	s.each(c, func(w *walk) bool {
		for _, b := range w.buckets {
			i, known := at[b.name]
			if !known && len(at) < c.Limit {
				i, known = len(at), true
				at[b.name] = i
				r.Spaces = append(r.Spaces, SpaceInfo{Space: b.name})
			}
			if known {
				r.Spaces[i].Values += len(b.values)
				r.Spaces[i].Expiring += len(b.due)
				r.Spaces[i].Bytes += b.bytes
			}
			if !w.next() {
				return false
			}
		}
		return true
	})
	slices.SortFunc(r.Spaces, func(a, b SpaceInfo) int {
		return cmp.Or(cmp.Compare(a.Space.Tenant, b.Space.Tenant), cmp.Compare(a.Space.Bucket, b.Space.Bucket))
	})
	return r
}

func (s *Store) size(c *Command) (r Result) {
	s.each(c, func(w *walk) bool {
		if b := w.buckets[c.Space.Bucket]; b != nil {
			r.N += int64(len(b.values))
		}
		return true
	})
	return r
}

// stats counts the entries of a tenant, or of all tenants if the name is empty.
func (s *Store) stats(c *Command) Result {
	u, limit := &s.total, s.limits.Total
	if c.Space.Tenant != "" {
		u = &s.tenant(c.Space.Tenant).usage
		if limit == 0 || u.limit != 0 && u.limit < limit {
			limit = u.limit
		}
	}
	st := Stats{
		Bytes: u.bytes.Load(), ValueBytes: u.values.Load(), Limit: limit, Own: c.Space.Tenant != "" && limit == u.limit,
		Evicted: u.evicted.Load(),
	}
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
	return Result{Stats: st}
}
