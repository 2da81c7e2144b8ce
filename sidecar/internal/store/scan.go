package store

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"sync"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// scanWorkFactor bounds one scan call: it stops at the next shard boundary after examining
// scanWorkFactor*Limit keys.
const scanWorkFactor = 10

type scanEntry struct {
	position uint64
	key      string
}

// scanBuffers holds *[]scanEntry. In a large store, collecting their garbage would double the cost of a scan.
var scanBuffers = sync.Pool{New: func() any { return new([]scanEntry) }}

// scan returns the next page of about Limit keys, ordered by hash position. Positions are stable,
// so a key that exists throughout the iteration is returned exactly once.
func (s *Store) scan(c *command.Scan) command.Result {
	r := &c.Response
	from, examined := c.Cursor, 0
	t := s.tenant(c.Keyspace.Tenant)
	buffer := scanBuffers.Get().(*[]scanEntry)
	defer scanBuffers.Put(buffer)
	for i := from >> command.PositionShift; i < command.Shards; i++ {
		if !c.Covers(int(i)) {
			continue
		}
		entries, n := t.shards[i].scanEntries(c, from, c.Limit-len(r.Keys), *buffer)
		*buffer = entries
		r.Keys = slices.Grow(r.Keys, len(entries))
		for _, e := range entries {
			// The cursor cannot split keys whose positions collide.
			if len(r.Keys) >= c.Limit && e.position != from {
				r.Cursor = e.position
				return command.Result{}
			}
			from = e.position
			r.Keys = append(r.Keys, e.key)
		}
		examined += n
		if examined >= scanWorkFactor*c.Limit && i+1 < command.Shards {
			r.Cursor = (i + 1) << command.PositionShift
			return command.Result{}
		}
	}
	return command.Result{}
}

// scanEntries returns the first matching keys at or after position from, as selected by trimToPage, and
// the number of keys examined. It overwrites buffer.
func (sh *shard) scanEntries(c *command.Scan, from uint64, limit int, buffer []scanEntry) (page []scanEntry, examined int) {
	page = buffer[:0]
	pageSize := limit
	last := uint64(math.MaxUint64)
	sh.mu.Lock()
	refreshTime(&c.Header, sh.number)
	w := &walker{shard: sh, header: &c.Header}
	if b := sh.buckets[c.Keyspace.Bucket]; b != nil {
		for key, v := range b.values {
			examined++
			if strings.HasPrefix(key, string(c.KeyPrefix)) {
				// The value is read last, because that is a cache miss.
				if position := command.Position(key); from <= position && position <= last && !v.expired(c.Now) {
					page = append(page, scanEntry{position: position, key: key})
				}
			}
			if len(page)/2 > pageSize {
				w.pause()
				page, last = trimToPage(page, limit)
				pageSize = len(page) // collisions can enlarge it
				w.resume()
			}
			if !w.advance() {
				break
			}
		}
	}
	sh.mu.Unlock()
	page, _ = trimToPage(page, limit)
	return page, examined
}

// trimToPage sorts the entries. It retains the first limit, any whose position collides with theirs, and
// one more as the next cursor. It returns the last position that can still belong to them.
func trimToPage(entries []scanEntry, limit int) (page []scanEntry, last uint64) {
	slices.SortFunc(entries, func(a, b scanEntry) int {
		if a.position != b.position {
			return cmp.Compare(a.position, b.position)
		}
		return strings.Compare(a.key, b.key)
	})
	for i := max(1, limit); i < len(entries); i++ {
		if entries[i].position != entries[i-1].position {
			return entries[:i+1], entries[i].position
		}
	}
	return entries, math.MaxUint64
}

// randomKey returns a key chosen by c.Seed, unless the keyspace is empty.
func (s *Store) randomKey(c *command.RandomKey) command.Result {
	t := s.tenant(c.Keyspace.Tenant)
	for i := range uint64(command.Shards) {
		shard := (c.Seed + i) % command.Shards
		if !c.Covers(int(shard)) {
			continue
		}
		if key, ok := t.shards[shard].randomKey(c); ok {
			c.Response.Key = key
			return command.Result{Found: true}
		}
	}
	return command.Result{}
}

// randomKey picks a key from this shard. It removes the expired keys that it encounters, which
// amortizes the cost of skipping them.
func (sh *shard) randomKey(c *command.RandomKey) (string, bool) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	refreshTime(&c.Header, sh.number)
	w := &walker{shard: sh, header: &c.Header}
	for {
		b := sh.buckets[c.Keyspace.Bucket]
		if b == nil {
			return "", false
		}
		v := b.valueList[(c.Seed/command.Shards)%uint64(len(b.valueList))]
		if !v.expired(c.Now) {
			return v.key, true
		}
		v.expire(sh, c.Now)
		if !w.advance() {
			return "", false
		}
	}
}
