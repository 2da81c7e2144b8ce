package command

import (
	"time"

	"github.com/cespare/xxhash/v2"
)

// MaxCacheAge is how long a near cache may serve the response to a Fill, measured from before the
// request was sent. It bounds how long a leader must remember the request.
const MaxCacheAge = 30 * time.Second

// Fill is a Get whose response, including a miss, a near cache intends to retain.
type Fill struct {
	Header                `cbor:"1,keyasint,omitzero"`
	Returns[FillResponse] `cbor:"-"`

	// Lease identifies the requester's read lease on the key's group. It is 0 outside a cluster.
	Lease uint64 `cbor:"2,keyasint,omitzero"`
}

// Op implements Command.
func (*Fill) Op() Op { return OpFill }

// FillResponse is the response to Fill.
type FillResponse struct {
	ValueResponse `cbor:"1,keyasint,omitzero"`

	// ValidMillis is how long the response may be cached unless it is invalidated, measured from
	// before the request was sent. If it is 0, the response must not be cached.
	ValidMillis int64 `cbor:"2,keyasint,omitzero"`
}

// Invalidation identifies the cached responses that a change has made stale.
type Invalidation struct {
	Tenant string            `cbor:"1,keyasint,omitzero"`
	Scope  InvalidationScope `cbor:"2,keyasint,omitzero"`
	Hash   uint64            `cbor:"3,keyasint,omitzero"` // see InvalidationScope
}

// InvalidationScope is the extent of an Invalidation. A receiver must treat an unknown scope as
// ScopeTenant.
type InvalidationScope uint8

const (
	// ScopeTenant covers all of the tenant's keys.
	ScopeTenant InvalidationScope = iota
	// ScopeBucket covers the buckets whose BucketHash is Hash.
	ScopeBucket
	// ScopeKey covers the keys whose KeyHash is Hash.
	ScopeKey
)

// BucketHash returns the hash that identifies a bucket in an Invalidation.
func BucketHash(bucket string) uint64 { return xxhash.Sum64String(bucket) }

// KeyHash returns the hash that identifies a key in an Invalidation.
func KeyHash(bucket string, key []byte) uint64 { return BucketHash(bucket)*3 ^ xxhash.Sum64(key) }
