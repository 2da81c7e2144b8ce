package status

import (
	"cmp"
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// Limits on the locks in a Report and on the waiters listed per lock.
const (
	MaxLocks   = 15
	MaxWaiters = 3
)

// Lock is a held lock. Its fencing token identifies the grant.
type Lock struct {
	Kind         string    `json:"kind"` // lock or session
	Name         string    `json:"name"`
	Tenant       string    `json:"tenant"`
	Bucket       string    `json:"bucket"`
	Owner        string    `json:"owner,omitempty"` // of a session
	Shared       bool      `json:"shared"`
	FencingToken uint64    `json:"fencing_token"`
	Holder       Process   `json:"holder"`
	MoreHolders  int       `json:"more_holders"`
	Waiting      int       `json:"waiting"`
	Waiters      []Process `json:"waiters"` // head of the queue
	// ReleaseCommand frees the lock from a shell on this host. It is empty if the tenant has no socket here.
	ReleaseCommand string `json:"release_command,omitempty"`
}

// Scope returns the bucket of a named lock or the owner and namespace of a session, for display.
func (l Lock) Scope() string {
	if l.Kind != "session" {
		return l.Bucket
	}
	prefix := command.Keyspace{Bucket: l.Bucket}.Namespace().Prefix
	if prefix == "" {
		return l.Owner
	}
	return l.Owner + ":" + prefix
}

// Process is a PHP process that holds a lock or waits for it.
type Process struct {
	PID       int    `json:"pid"`
	Node      string `json:"node,omitempty"` // in a cluster, unless it has not responded
	SAPI      string `json:"sapi"`
	Route     string `json:"route"`
	ElapsedMS int64  `json:"elapsed_ms"` // time spent holding or waiting
}

// NewProcess describes a client that has been holding or waiting for elapsedMS.
func NewProcess(client command.ClientInfo, elapsedMS int64) Process {
	return Process{PID: client.PID, SAPI: client.SAPI, Route: client.Route, ElapsedMS: elapsedMS}
}

// NewLock describes a held lock by its first holder, without waiters. now is the store's time.
func NewLock(l command.LockInfo, now int64) Lock {
	first := l.Holders[0]
	lock := Lock{
		Kind:         "lock",
		Name:         l.Name,
		Tenant:       l.Keyspace.Tenant,
		Bucket:       l.Keyspace.Bucket,
		Owner:        l.Owner,
		Shared:       l.Shared,
		FencingToken: first.FencingToken,
		Holder:       NewProcess(first.Client, max(0, now-first.Since)),
		MoreHolders:  len(l.Holders) - 1,
		Waiters:      []Process{},
	}
	if l.Session {
		lock.Kind = "session"
	}
	return lock
}

// RankLocks sorts locks by contention and then by age, and returns the first MaxLocks.
func RankLocks(locks []Lock) []Lock {
	slices.SortFunc(locks, func(a, b Lock) int {
		return cmp.Or(
			cmp.Compare(b.Waiting, a.Waiting),
			cmp.Compare(b.Holder.ElapsedMS, a.Holder.ElapsedMS),
			cmp.Compare(a.FencingToken, b.FencingToken),
		)
	})
	return locks[:min(len(locks), MaxLocks)]
}
