package store

import (
	"cmp"
	"slices"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// scanWorkFactor bounds one scan call: it stops at the next shard boundary after examining
// scanWorkFactor*Limit keys.
const scanWorkFactor = 10

type scanEntry struct {
	position uint64
	key      string
}

// scan returns the next page of about Limit keys, ordered by hash position. Positions are stable,
// so a key that exists throughout the iteration is returned exactly once.
func (s *Store) scan(c *command.Scan) command.Result {
	r := &c.Response
	from, examined := c.Cursor, 0
	t := s.tenant(c.Keyspace.Tenant)
	for i := from >> command.PositionShift; i < command.Shards; i++ {
		if !c.Covers(int(i)) {
			continue
		}
		entries, n := t.shards[i].scanEntries(c, from)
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

// scanEntries returns the sorted matching keys at or after position from, and the number of keys
// examined.
func (sh *shard) scanEntries(c *command.Scan, from uint64) (matching []scanEntry, examined int) {
	sh.mu.Lock()
	refreshTime(&c.Header, sh.number)
	w := &walker{shard: sh, header: &c.Header}
	if b := sh.buckets[c.Keyspace.Bucket]; b != nil {
		for key, v := range b.values {
			examined++
			if !v.expired(c.Now) && strings.HasPrefix(key, string(c.KeyPrefix)) {
				if position := command.Position(key); position >= from {
					matching = append(matching, scanEntry{position, key})
				}
			}
			if !w.advance() {
				break
			}
		}
	}
	sh.mu.Unlock()
	slices.SortFunc(matching, func(a, b scanEntry) int {
		return cmp.Or(cmp.Compare(a.position, b.position), cmp.Compare(a.key, b.key))
	})
	return matching, examined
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
