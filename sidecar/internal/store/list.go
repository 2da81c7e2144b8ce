package store

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// heldLock is a named lock or a session lock that has a holder.
type heldLock interface {
	info() command.LockInfo
	since() int64 // time of the oldest grant
}

func (l *lock) since() int64 {
	oldest := l.holders[0].acquiredAt
	for i := range l.holders[:min(len(l.holders), maxListedHolders)] {
		oldest = min(oldest, l.holders[i].acquiredAt)
	}
	return oldest
}

func (sess *session) since() int64 { return sess.holder.acquiredAt }

func (sess *session) info() command.LockInfo {
	return command.LockInfo{
		Keyspace: sess.keyspace.name,
		Name:     string(command.HandleOf(sess.key)),
		Session:  true,
		Owner:    sess.owner,
		Holders:  []command.Holder{sess.holder.redactedInfo()},
	}
}

// lockedSessions yields the sessions that have a holder, even if its lease has expired.
func (sh *shard) lockedSessions() iter.Seq[*session] {
	return func(yield func(*session) bool) {
		for ks := range sh.keyspaces.All() {
			for sess := range ks.locked.All() {
				if !yield(sess) {
					return
				}
			}
		}
	}
}

// heldLocks calls visit for the shard's held locks that match f. It returns false if visit does, or
// if the command was canceled.
func (w *walker) heldLocks(f *lockFilter, visit func(heldLock) bool) bool {
	for ks := range w.keyspaces.All() {
		if f.sessions.Handle != "" || f.namedInBucket && ks.name.Bucket != w.header.Keyspace.Bucket {
			continue
		}
		for l := range ks.locks.All() {
			l = l.withoutExpired(w.header.Now)
			matches := strings.HasPrefix(l.key, f.namePrefix) && (len(w.header.Key) == 0 || l.key == string(w.header.Key))
			if len(l.holders) > 0 && matches && !visit(l) || !w.advance() {
				return false
			}
		}
	}
	if f.namedInBucket || f.namePrefix != "" || len(w.header.Key) > 0 { // these exclude sessions
		return true
	}
	for sess := range w.lockedSessions() {
		selected := sess.keyspace.matches(&f.sessions, w.header.Keyspace.Bucket) && sess.matches(&f.sessions)
		if sess.holder.active(w.header.Now) && selected && !visit(sess) || !w.advance() {
			return false
		}
	}
	return true
}

// lockFilter selects held locks. The zero value selects all.
type lockFilter struct {
	namedInBucket  bool // only the named locks of the command's bucket
	namePrefix     string
	sessions       command.SessionFilter
	revealSessions bool // see command.ListHeldLocks
}

// listLocks lists the named locks of a keyspace.
func (s execution) listLocks(c *command.ListLocks) command.Result {
	c.Response.Locks = s.collectLocks(c, &lockFilter{
		namedInBucket: true, namePrefix: string(c.NamePrefix),
	}, c.Limit)
	return command.Result{}
}

func (s execution) listHeldLocks(c *command.ListHeldLocks) command.Result {
	c.Response.Locks = s.collectLocks(c, &lockFilter{
		namePrefix: string(c.NamePrefix), sessions: c.SessionFilter, revealSessions: c.RevealSessions,
	}, c.Limit)
	return command.Result{}
}

// collectLocks limits holders rather than locks, because one lock can have many.
func (s execution) collectLocks(c command.Command, f *lockFilter, maxHolders int) (locks []command.LockInfo) {
	holders := 0
	s.forEachShard(c, func(w *walker) bool {
		return w.heldLocks(f, func(l heldLock) bool {
			info := l.info()
			if sess, isSession := l.(*session); isSession && f.revealSessions {
				info.SessionID = sess.key
				info.Holders[0].Token = sess.holder.token
			}
			locks = append(locks, info)
			holders += len(info.Holders)
			return holders < maxHolders
		})
	})
	return locks
}

// listOldestLocks lists the longest-held locks, oldest first.
func (s execution) listOldestLocks(c *command.ListOldestLocks) command.Result {
	r := &c.Response
	s.forEachShard(c, func(w *walker) bool {
		return w.heldLocks(&lockFilter{}, func(l heldLock) bool {
			index, _ := slices.BinarySearchFunc(r.Locks, l.since(), func(i command.LockInfo, since int64) int {
				return cmp.Compare(i.Holders[0].Since, since)
			})
			if index < c.Limit {
				r.Locks = slices.Insert(r.Locks, index, l.info())
				r.Locks = r.Locks[:min(len(r.Locks), c.Limit)]
			}
			return true
		})
	})
	return command.Result{}
}

// listKeyspaces lists the largest keyspaces, for one tenant or all.
func (s execution) listKeyspaces(c *command.ListKeyspaces) command.Result {
	var sums, ofShard []command.KeyspaceInfo
	index := make(map[command.Keyspace]int) // into sums
	s.forEachShard(c, func(w *walker) (isComplete bool) {
		ofShard, isComplete = w.findLargestBuckets(c, ofShard)
		for _, info := range ofShard {
			if i, found := index[info.Keyspace]; found {
				sums[i].Add(info)
			} else {
				index[info.Keyspace] = len(sums)
				sums = append(sums, info)
			}
		}
		return isComplete
	})
	slices.SortFunc(sums, command.CompareLargestFirst)
	sums = sums[:max(0, min(len(sums), c.Limit))]
	slices.SortFunc(sums, func(a, b command.KeyspaceInfo) int { return a.Keyspace.Compare(b.Keyspace) })
	c.Response.Keyspaces = sums
	return command.Result{}
}

// findLargestBuckets returns the shard's largest buckets that match c, and overwrites buffer to do so. The
// list is incomplete if the command was canceled.
func (w *walker) findLargestBuckets(c *command.ListKeyspaces, buffer []command.KeyspaceInfo) (largest []command.KeyspaceInfo, isComplete bool) {
	largest = buffer[:0]
	for b := range w.buckets.All() {
		if !c.OnlyDatabases || isDatabase(b.name.Bucket) {
			info := command.KeyspaceInfo{Keyspace: b.name, Values: b.values.Len(), Expiring: b.ttlCount, Bytes: b.bytes}
			if i, _ := slices.BinarySearchFunc(largest, info, command.CompareLargestFirst); i < c.Limit {
				largest = slices.Insert(largest, i, info)
				largest = largest[:min(len(largest), c.Limit)]
			}
		}
		if !w.advance() {
			return largest, false
		}
	}
	return largest, true
}

func isDatabase(bucket string) bool {
	_, isNumber := ParseInt(bytesOf(bucket))
	return isNumber || bucket == ""
}

func (s execution) countKeys(c *command.CountKeys) command.Result {
	r := &c.Response
	s.forEachShard(c, func(w *walker) bool {
		if b := w.lookupBucket(&c.Header); b != nil {
			r.Count += int64(b.values.Len())
		}
		return true
	})
	return command.Result{}
}

// stats counts the entries of a tenant, or of all tenants if the name is empty.
func (s execution) stats(c *command.GetStats) command.Result {
	u, limit := &s.total, s.limits.Total
	if c.Keyspace.Tenant != "" {
		u = &s.tenant(c.Keyspace.Tenant).usage
		if limit == 0 || u.limit != 0 && u.limit < limit {
			limit = u.limit
		}
	}
	st := &c.Response
	st.Limit = limit
	st.PerTenant = c.Keyspace.Tenant != "" && limit == u.limit
	st.Evicted = u.evicted[command.EvictableValues].Load()
	st.EvictedLabeled = u.evicted[command.LabeledSessions].Load()
	st.EvictedProtected = u.evicted[command.ProtectedSessions].Load()
	st.EvictedSessions = st.EvictedLabeled + st.EvictedProtected + u.evicted[command.ProbationarySessions].Load()
	st.IsEvictingProtected = u.isEvictingProtected(c.Now)
	if c.ShardFilter == nil { // near caches belong to no shard
		st.Bytes = u.reserved.Load()
		st.NearCacheBytes = max(0, st.Bytes-u.invalidationBytes.Load())
	}
	s.forEachShard(c, func(w *walker) bool {
		st.Values += w.valueCount
		st.Sessions += w.sessionCount
		st.Locks += w.lockCount
		st.Bytes += w.bytes
		st.ValueBytes += w.classBytes[command.EvictableValues] + w.classBytes[command.UnevictableValues]
		st.UnevictableBytes += w.classBytes[command.UnevictableValues] + w.classBytes[command.NamedLocks]
		st.ProtectedBytes += w.classBytes[command.ProtectedSessions]
		st.LabeledBytes += w.classBytes[command.LabeledSessions]
		for sess := range w.lockedSessions() {
			if sess.holder.active(c.Now) {
				st.Locks++
			}
			if !w.advance() {
				return false
			}
		}
		return true
	})
	return command.Result{}
}
