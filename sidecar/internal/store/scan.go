package store

import (
	"cmp"
	"slices"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// scanned limits the work of one scan. The scan stops after the shard in which it has seen
// scanned*Limit keys.
const scanned = 10

type entry struct {
	at  uint64
	key string
}

// scan returns keys of one space in the order of their positions, from Cursor on. It returns Limit
// keys or a few more. The position of a key never changes, so a key that exists during the whole
// scan is returned exactly once.
func (s *Store) scan(c *command.Scan) command.Result {
	r := &c.Response
	from, seen := c.Cursor, 0
	t := s.tenant(c.Keyspace.Tenant)
	for i := from >> command.PositionShift; i < command.Shards; i++ {
		if !c.Covers(int(i)) {
			continue
		}
		entries, n := t.shards[i].entries(c, from)
		for _, e := range entries {
			// Keys with the same position must stay together, because the cursor can't separate
			// them.
			if len(r.Keys) >= c.Limit && e.at != from {
				r.Cursor = e.at
				return command.Result{}
			}
			from = e.at
			r.Keys = append(r.Keys, e.key)
		}
		if seen += n; seen >= scanned*c.Limit && i+1 < command.Shards {
			r.Cursor = (i + 1) << command.PositionShift
			return command.Result{}
		}
	}
	return command.Result{}
}

// entries returns the shard's matching keys from a position on, in order. seen is the number of
// keys that it looked at.
func (sh *shard) entries(c *command.Scan, from uint64) (matching []entry, seen int) {
	sh.mu.Lock()
	refreshTime(&c.Header, sh.number)
	w := &walk{shard: sh, c: &c.Header}
	if b := sh.buckets[c.Keyspace.Bucket]; b != nil {
		for key, v := range b.values {
			seen++
			if !v.over(c.Now) && strings.HasPrefix(key, string(c.KeyPrefix)) {
				if at := command.Position(key); at >= from {
					matching = append(matching, entry{at, key})
				}
			}
			if !w.next() {
				break
			}
		}
	}
	sh.mu.Unlock()
	slices.SortFunc(matching, func(a, b entry) int {
		return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.key, b.key))
	})
	return matching, seen
}

// randomKey returns a key of the space, if there is one. The command's Seed is the random number.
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

// randomKey returns a key of the space in this shard. It drops the expired keys that it finds, so
// that later calls do not find them again.
func (sh *shard) randomKey(c *command.RandomKey) (string, bool) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	refreshTime(&c.Header, sh.number)
	w := &walk{shard: sh, c: &c.Header}
	for {
		b := sh.buckets[c.Keyspace.Bucket]
		if b == nil {
			return "", false
		}
		v := b.list[(c.Seed/command.Shards)%uint64(len(b.list))]
		if !v.over(c.Now) {
			return v.key, true
		}
		v.expire(sh, c.Now)
		if !w.next() {
			return "", false
		}
	}
}
