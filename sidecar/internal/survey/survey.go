// Package survey defines the requests for what each node of a cluster knows only by itself, such as
// its waiters. A standalone daemon is surveyed as a cluster of one node without a name.
package survey

import (
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/endings"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
)

// Query is a request to all nodes. The CBOR keys are permanent.
type Query struct {
	// Tenant restricts the responses to one tenant, unless it is empty.
	Tenant string `cbor:"1,keyasint,omitzero"`
	// Queues is the number of lock queues that each node reports, longest first.
	Queues int `cbor:"2,keyasint,omitzero"`
	// Endings searches the history of Tenant, which only servers have.
	Endings *endings.Query `cbor:"3,keyasint,omitzero"`
	// Backup announces a backup that has just succeeded.
	Backup *status.Backup `cbor:"4,keyasint,omitzero"`
	// Profile requests the Profile of each server.
	Profile bool `cbor:"5,keyasint,omitzero"`
	// Probe makes each node test its paths to a future server.
	Probe *Probe `cbor:"6,keyasint,omitzero"`
}

// Absence is the reason why a node has not responded.
type Absence string

// Silent means that the node is down or unreachable.
const Silent Absence = "silent"

// Response is what one node knows.
type Response struct {
	Node    string  `cbor:"1,keyasint,omitzero"`
	Absence Absence `cbor:"2,keyasint,omitzero"` // if set, the fields below are empty

	// Scopes has the command.ClientInfo.LivenessScope of the node's clients.
	Scopes []uint64      `cbor:"3,keyasint,omitzero"`
	Queues []locks.Queue `cbor:"4,keyasint,omitzero"`

	Endings *endings.Page `cbor:"5,keyasint,omitzero"`

	// These two are nil from a node of release 0.2.
	Profile *Profile     `cbor:"6,keyasint,omitzero"`
	Probe   *ProbeResult `cbor:"7,keyasint,omitzero"`

	// Waiters accompanies Queues, and also counts the waiters of other queues and tenants.
	Waiters int `cbor:"8,keyasint,omitzero"`
}

// LockRef identifies a lock as listings do.
type LockRef struct {
	Keyspace command.Keyspace
	Session  bool
	Name     string
}

// RefOf returns the reference to a listed lock.
func RefOf(l *command.LockInfo) LockRef { return LockRef{l.Keyspace, l.Session, l.Name} }
