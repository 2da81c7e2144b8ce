package redis

import (
	"math/rand/v2"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

const (
	// maxWatchedKeys is the limit for one connection.
	maxWatchedKeys = 4096
	// watchCost is the memory for a watched key, without its bytes.
	watchCost = 128

	errTooManyWatches failure = "ERR too many watched keys: the limit is 4096 keys and " +
		"redis.max_command bytes per connection; use UNWATCH"
	errWatchedTenant failure = "ERR the connection switched tenants after WATCH"
)

type watchedKey struct {
	space command.Keyspace
	key   string
}

// watchSet holds the keys that guard a connection's next transaction. The zero value is empty.
type watchSet struct {
	tokens map[watchedKey]uint64
	bytes  int
	// failed is why a key could not be watched. Clients commonly ignore the response to WATCH, so
	// EXEC must fail too rather than run unguarded.
	failed failure
}

// fail makes the next EXEC abort, and releases the keys.
func (w *watchSet) fail(f failure) { *w = watchSet{failed: f} }

func runWatch(c *conn, args [][]byte) failure {
	if c.multi != nil {
		return "ERR WATCH inside MULTI is not allowed"
	}
	if f := c.watchKeys(args[1:]); f != "" {
		c.watches.fail(f)
		return f
	}
	c.w.ok()
	return ""
}

// watchKeys adds keys to the watch set. After a failure the caller must fail the set.
func (c *conn) watchKeys(keys [][]byte) failure {
	w := &c.watches
	if w.tokens == nil {
		w.tokens = make(map[watchedKey]uint64)
	}
	if f := c.makePlan(min(len(keys), maxWatchedKeys)); f != "" {
		return f
	}
	for _, key := range keys {
		if !isKey(key) {
			return errKeyLength
		}
		watched := watchedKey{c.space, string(key)}
		if _, ok := w.tokens[watched]; ok {
			continue // a new token would hide changes since the first WATCH
		}
		w.tokens[watched] = 0
		w.bytes += len(key) + watchCost
		if len(w.tokens) > maxWatchedKeys || w.bytes > c.in.limits.size {
			return errTooManyWatches
		}
		add(c, &command.Watch{}, key).Nonce = rand.Uint64()
	}
	results, f := c.decide(&call{cmds: c.plan})
	if f != "" {
		return f
	}
	for i := range results {
		w.tokens[watchedKey{c.space, string(c.plan[i].Head().Key)}] = command.ResponseOf[command.WatchResponse](c.plan[i]).WatchToken
	}
	return ""
}

func planUnwatch(c *conn, _ *call) failure {
	c.watches = watchSet{}
	return ""
}

// planWatchChecks makes the planned batch conditional on the watched keys.
func (c *conn) planWatchChecks(w watchSet) {
	for watched, token := range w.tokens {
		cmd := add(c, &command.CheckWatch{}, []byte(watched.key))
		cmd.Keyspace = watched.space
		cmd.WatchToken = token
	}
}
