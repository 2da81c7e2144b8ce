// Package membership describes the servers of a cluster and the placement of replicas on them.
//
// A Membership changes only by operator command. Neither a server's address nor its reachability
// has any effect on it. The package performs no I/O; package replica replicates the Membership.
package membership

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Server is a member of a cluster.
type Server struct {
	Name string `cbor:"1,keyasint,omitempty"`
	Zone string `cbor:"2,keyasint,omitempty"`
	// Slot seeds the server's share of the placement. A replacement inherits it, and thereby the
	// replicas of its predecessor.
	Slot uint64 `cbor:"3,keyasint,omitempty"`
}

// ID returns the server's node ID.
func (s Server) ID() uint64 { return ServerID(s.Name) }

// Membership lists the servers of a cluster. Its zero value means that there is no cluster yet.
// Values are immutable: Apply returns a new one.
type Membership struct {
	UUID     string   `cbor:"1,keyasint,omitempty"` // assigned at bootstrap
	Version  uint64   `cbor:"2,keyasint,omitempty"` // increases with each change
	Replicas int      `cbor:"3,keyasint,omitempty"` // voters per group
	Servers  []Server `cbor:"4,keyasint,omitempty"` // sorted by name
}

// ErrRejected is wrapped by the errors of requests that were rejected without effect.
var ErrRejected = errors.New("rejected")

// Reject returns an error that wraps ErrRejected. Its message is only the formatted reason.
func Reject(format string, args ...any) error { return rejection(fmt.Sprintf(format, args...)) }

type rejection string

func (r rejection) Error() string { return string(r) }
func (rejection) Unwrap() error   { return ErrRejected }

// New returns the first Membership of a cluster. It assigns the slots of the servers.
func New(uuid string, replicas int, servers []Server) (Membership, error) {
	m := Membership{UUID: uuid, Version: 1, Replicas: replicas, Servers: slices.Clone(servers)}
	m.sortServers()
	for i := range m.Servers {
		m.Servers[i].Slot = uint64(i)
	}
	return m, m.Validate()
}

func (m *Membership) sortServers() {
	slices.SortFunc(m.Servers, func(a, b Server) int { return strings.Compare(a.Name, b.Name) })
}

// Validate returns an error that wraps ErrRejected if m cannot describe a cluster.
func (m Membership) Validate() error {
	if m.Replicas != 1 && m.Replicas != 3 && m.Replicas != 5 {
		return Reject("the number of replicas must be 1, 3 or 5, not %d", m.Replicas)
	}
	if len(m.Servers) < m.Replicas {
		return Reject("%d replicas need at least as many servers, but the cluster would have %d; "+
			"add a server or lower the number of replicas first", m.Replicas, len(m.Servers))
	}
	names := make(map[uint64]string)
	for _, s := range m.Servers {
		if other, taken := names[s.ID()]; taken {
			return Reject("servers %s and %s have the same node ID; rename one of them", other, s.Name)
		}
		names[s.ID()] = s.Name
	}
	return nil
}

// Exists reports whether m describes a cluster.
func (m Membership) Exists() bool { return m.Version > 0 }

// Server returns the member with the given node ID.
func (m Membership) Server(id uint64) (Server, bool) {
	for _, s := range m.Servers {
		if s.ID() == id {
			return s, true
		}
	}
	return Server{}, false
}

// Change is an operator's request to change a Membership. Setting both Add and Remove replaces a
// server.
type Change struct {
	Add      string `cbor:"1,keyasint,omitempty"` // name of a server
	Remove   string `cbor:"2,keyasint,omitempty"` // name of a server
	Replicas int    `cbor:"3,keyasint,omitempty"` // 0 keeps the current number
	// AddSecond takes a cluster from one server to three, so that no replica ever moves to a cluster of two.
	AddSecond string `cbor:"4,keyasint,omitempty"`
}

// Added returns the names of the servers that the change adds.
func (c Change) Added() []string {
	return slices.DeleteFunc([]string{c.Add, c.AddSecond}, func(name string) bool { return name == "" })
}

// Apply returns m after the change. zones has those of the added servers, by name; adding a member
// updates its zone. If m already reflects the change, Apply returns it with the same version, so an
// operator can repeat a command that was interrupted. Errors wrap ErrRejected.
func (m Membership) Apply(c Change, zones map[string]string) (Membership, error) {
	next := m
	next.Replicas = cmp.Or(c.Replicas, m.Replicas)
	next.Servers = slices.Clone(m.Servers)
	added := m.indexOf(c.Add)
	removed := m.indexOf(c.Remove)
	switch {
	case added >= 0 && removed >= 0:
		return m, Reject("%s is already a member and cannot replace %s", c.Add, c.Remove)
	case c.Add != "" && removed >= 0:
		next.Servers[removed].Name = c.Add
	case c.Add != "" && added < 0 && c.Remove != "":
		return m, Reject("%s is not a member", c.Remove)
	case removed >= 0:
		next.Servers = slices.Delete(next.Servers, removed, removed+1)
	}
	for _, name := range c.Added() {
		if next.indexOf(name) < 0 {
			next.Servers = append(next.Servers, Server{Name: name, Slot: next.unusedSlot()})
		}
		next.Servers[next.indexOf(name)].Zone = zones[name]
	}
	next.sortServers()
	if next.Replicas == m.Replicas && slices.Equal(next.Servers, m.Servers) {
		return m, nil
	}
	next.Version++
	return next, next.Validate()
}

func (m Membership) indexOf(name string) int {
	return slices.IndexFunc(m.Servers, func(s Server) bool { return s.Name == name })
}

func (m Membership) unusedSlot() (slot uint64) {
	for slices.ContainsFunc(m.Servers, func(s Server) bool { return s.Slot == slot }) {
		slot++
	}
	return slot
}

// Names returns the names of the servers.
func (m Membership) Names() (names []string) {
	for _, s := range m.Servers {
		names = append(names, s.Name)
	}
	return names
}
