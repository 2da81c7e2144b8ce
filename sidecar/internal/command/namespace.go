package command

import "strings"

// Namespace identifies a set of sessions within a tenant. The same session ID in two namespaces
// names two unrelated sessions.
type Namespace struct {
	// User owns the sessions. The daemon derives it from the client's peer credentials. It never
	// contains a colon, so no Prefix can reach into the namespaces of another user.
	User string
	// Prefix is chosen by the client, usually from session.save_path.
	Prefix string
}

// Bucket returns the Keyspace.Bucket under which the namespace's sessions are stored.
func (n Namespace) Bucket() string { return n.User + ":" + n.Prefix }

// Namespace returns the namespace of a keyspace that contains sessions.
func (k Keyspace) Namespace() Namespace {
	user, prefix, ok := strings.Cut(k.Bucket, ":")
	if !ok {
		return Namespace{Prefix: k.Bucket}
	}
	return Namespace{User: user, Prefix: prefix}
}
