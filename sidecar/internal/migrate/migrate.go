// Package migrate copies PHP sessions between coatcheck and other session stores.
//
// A [Store] reads and writes the format of phpredis, php-memcached or PHP's files handler. [Open]
// accepts their addresses in session.save_path syntax.
//
// An [Import] runs in incremental passes while the source is in use, and never overwrites a newer
// session. Every request resets a session's TTL, so the version that expires later is the newer
// one.
package migrate

import (
	"context"
	"errors"
	"time"
)

// Session is a serialized PHP session.
type Session struct {
	ID      string
	Data    []byte
	Expires time.Time
}

// Store is an external session store.
type Store interface {
	// Each calls visit for every session and stops at the first error. Sessions that are modified
	// concurrently may be skipped.
	Each(ctx context.Context, visit func(Session) error) error
	// Get returns a session, or nil if it does not exist.
	Get(ctx context.Context, id string) (*Session, error)
	// Put stores a session.
	Put(ctx context.Context, s Session) error
	// Close completes all writes. If it fails, stored sessions may not survive a power failure.
	Close() error
}

var errUnsupportedAddress = errors.New("expected a session.save_path: tcp://HOST:PORT, tls://HOST:PORT or unix:///SOCKET " +
	"for Redis, memcached://HOST:PORT, or a directory")

// isSessionID reports whether key is a valid PHP session ID. This excludes the lock keys that other
// handlers store under the same prefix.
func isSessionID(key string) bool {
	for _, r := range key {
		switch {
		case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9', r == ',', r == '-':
		default:
			return false
		}
	}
	return key != "" && len(key) <= 256
}
