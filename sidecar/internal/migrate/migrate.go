// Package migrate copies PHP sessions between coatcheck and other session stores.
//
// A [Store] reads and writes Redis, memcached or a directory, in one of the layouts that [Format]
// names. [Open] accepts their addresses in session.save_path syntax. A [Query] reads a database
// through its command-line client.
//
// An [Import] runs in incremental passes while the source is in use. The daemon rejects every
// session that a request has used or destroyed there. Each entry that is read ends in exactly one
// [Outcome]. A [Cutover] coordinates the final passes of several hosts.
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
	// Precedence says which earlier imports the session replaces, besides those that expire before it.
	Precedence Precedence
}

// Precedence resolves a conflict with an imported version that expires later.
type Precedence int

const (
	// ReplacesNone suits files, whose expiry follows their modification time.
	ReplacesNone Precedence = iota
	// ReplacesOwn replaces a session that has changed in the source since the same migration imported it,
	// because a write can shorten a TTL.
	ReplacesOwn
	// ReplacesAny also replaces a session that another command or host has imported.
	ReplacesAny
)

// Source is an external session store that can be read.
type Source interface {
	// Each calls visit for every session and stops at the first error. It counts all other entries
	// in skipped. Sessions that are modified concurrently may be missed.
	Each(ctx context.Context, skipped Tally, visit func(Session) error) error
	// Get returns a session, or nil if Each would not visit it.
	Get(ctx context.Context, id string) (*Session, error)
	// String describes where the store looks for sessions. It contains no credentials.
	String() string
	// Close completes all writes. If it fails, stored sessions may not survive a power failure.
	Close() error
}

// Store is a Source that can also be written.
type Store interface {
	Source
	// Put stores a session. It may not be visible before Close.
	Put(ctx context.Context, s Session) error
	// Delete removes a session, which need not exist.
	Delete(ctx context.Context, id string) error
}

var errUnsupportedAddress = errors.New("expected a session.save_path: tcp://HOST:PORT, tls://HOST:PORT or unix:///SOCKET " +
	"for Redis, memcached://HOST:PORT, or a directory")
