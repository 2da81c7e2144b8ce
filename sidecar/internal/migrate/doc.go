// Package migrate copies PHP sessions from other stores into a daemon, and back.
//
// A [Store] is a Redis that phpredis fills, a memcached that php-memcached fills, or a directory of
// PHP's handler "files". [Open] takes their addresses in the form of session.save_path.
//
// An [Import] can copy while the other store is in use. Each further pass copies what changed since
// the last one. A session that is newer in the daemon stays as it is. The newer one is that which
// expires later, because each request gives a session its whole lifetime again.
package migrate

import (
	"context"
	"errors"
	"time"
)

// Session is a session as PHP stored it.
type Session struct {
	ID      string
	Data    []byte
	Expires time.Time
}

// Store is another store of sessions.
type Store interface {
	// Each calls do with every session. Sessions that change during the call may be left out. It
	// stops at the first error of do.
	Each(ctx context.Context, do func(Session) error) error
	// Get returns a session, or nil if it does not exist.
	Get(ctx context.Context, id string) (*Session, error)
	// Put stores a session.
	Put(ctx context.Context, s Session) error
	Close() error
}

var errScheme = errors.New("it must be the session.save_path of the old handler: tcp://HOST:PORT, tls://HOST:PORT or unix:///SOCKET " +
	"of Redis, memcached://HOST:PORT, or a directory")

// isID reports whether a key can be a session's id, as PHP makes them. Locks of the old handler are
// stored under similar keys.
func isID(key string) bool {
	for _, r := range key {
		switch {
		case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9', r == ',', r == '-':
		default:
			return false
		}
	}
	return key != "" && len(key) <= 256
}
