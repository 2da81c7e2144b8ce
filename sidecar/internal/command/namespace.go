package command

import (
	"strconv"
	"strings"
)

// Namespace identifies a set of sessions within a tenant. The same session ID in two namespaces
// names two unrelated sessions.
type Namespace struct {
	// Prefix is chosen by the client, usually from session.save_path.
	Prefix string
	// Copy, if not 0, selects the temporary copies that destroyed sessions of this generation have
	// left for their waiters. See SessionOpen.Generation.
	Copy uint64
}

// copyMarker starts the bucket of a temporary copy. No canonical path starts with it.
const copyMarker = "//copy:"

// IsReservedPrefix reports whether prefix could name a bucket of temporary copies. Such a prefix
// must not be accepted from a client.
func IsReservedPrefix(prefix string) bool { return strings.HasPrefix(prefix, copyMarker) }

// Bucket returns the Keyspace.Bucket under which the namespace's sessions are stored.
func (n Namespace) Bucket() string {
	if n.Copy == 0 {
		return n.Prefix
	}
	return copyMarker + strconv.FormatUint(n.Copy, 10) + ":" + n.Prefix
}

// Namespace returns the namespace of a keyspace that contains sessions.
func (k Keyspace) Namespace() Namespace {
	if rest, isCopy := strings.CutPrefix(k.Bucket, copyMarker); isCopy {
		number, prefix, _ := strings.Cut(rest, ":")
		if generation, err := strconv.ParseUint(number, 10, 64); err == nil {
			return Namespace{Prefix: prefix, Copy: generation}
		}
	}
	return Namespace{Prefix: k.Bucket}
}

// HoldsCopies reports whether the keyspace contains temporary copies rather than sessions.
func (k Keyspace) HoldsCopies() bool { return k.Namespace().Copy != 0 }

// ForCopies returns the keyspace of the temporary copies of this generation.
func (k Keyspace) ForCopies(generation uint64) Keyspace {
	k.Bucket = Namespace{Prefix: k.Bucket, Copy: generation}.Bucket()
	return k
}

// Caller is the Unix user on whose behalf a session command runs. The daemon derives it from the
// client's peer credentials. The zero value stands for the daemon itself.
type Caller struct {
	// User becomes the owner of the sessions that the command creates.
	User string `cbor:"1,keyasint,omitzero"`
	// Root grants access to the sessions of other users.
	Root bool `cbor:"2,keyasint,omitzero"`
}

// MayAccess reports whether the caller may use a session that belongs to owner.
func (c Caller) MayAccess(owner string) bool { return c.Root || c.User == "" || c.User == owner }
