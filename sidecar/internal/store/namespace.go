package store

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

// Bucket returns the Space.Bucket under which the namespace's sessions are stored.
func (n Namespace) Bucket() string { return n.User + ":" + n.Prefix }

// Namespace returns the namespace of a space that contains sessions.
func (s Space) Namespace() Namespace {
	user, prefix, ok := strings.Cut(s.Bucket, ":")
	if !ok {
		return Namespace{Prefix: s.Bucket}
	}
	return Namespace{User: user, Prefix: prefix}
}

// selectsNamespace reports whether a namespace passes the command's filters.
func (c *Command) selectsNamespace(n Namespace) bool {
	if c.SessionUser != "" && n.User != c.SessionUser {
		return false
	}
	return c.SessionPrefix == nil || n.Prefix == string(c.SessionPrefix)
}
