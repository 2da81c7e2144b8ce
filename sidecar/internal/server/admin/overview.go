package admin

import (
	"cmp"
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// Overview is what the status page and `coatcheck top` show. It has no session data, and it
// identifies sessions by handle.
type Overview struct {
	Host     string   `json:"host"`
	Version  string   `json:"version"`
	UptimeMS int64    `json:"uptime_ms"`
	Problems []string `json:"problems"` // sentences; empty: everything works

	Sessions    int   `json:"sessions"`
	LocksHeld   int   `json:"locks_held"`
	Waiting     int   `json:"waiting"` // requests that wait for a lock of this host
	Memory      int64 `json:"memory"`
	MemoryLimit int64 `json:"memory_limit"` // 0: none

	Locks   []Lock   `json:"locks"` // those with the most waiters first; at most MaxLocks
	Tenants []Tenant `json:"tenants"`
	Pool    *Pool    `json:"pool"`    // nil: the daemon knows no php-fpm pool
	Hosts   []Host   `json:"hosts"`   // empty without a cluster
	History []Sample `json:"history"` // of the last hour, the oldest first
}

// The most locks in an overview, and the most waiters of each lock.
const (
	MaxLocks   = 15
	MaxWaiters = 3
)

// Lock is a held lock. Its fence identifies the grant.
type Lock struct {
	Kind        string    `json:"kind"` // lock or session
	Name        string    `json:"name"`
	Tenant      string    `json:"tenant"`
	Bucket      string    `json:"bucket"`
	Shared      bool      `json:"shared"`
	Fence       uint64    `json:"fence"`
	Holder      Process   `json:"holder"`
	MoreHolders int       `json:"more_holders"`
	Waiting     int       `json:"waiting"`
	Waiters     []Process `json:"waiters"` // the first ones
}

// Process is a PHP process that holds a lock or waits for it.
type Process struct {
	PID    int    `json:"pid"`
	SAPI   string `json:"sapi"`
	Script string `json:"script"`
	ForMS  int64  `json:"elapsed_ms"` // since when
}

// Tenant is the memory of a tenant's entries.
type Tenant struct {
	Name   string `json:"name"`
	Memory int64  `json:"memory"`
	Limit  int64  `json:"limit"` // 0: none
	Uses   []Use  `json:"uses"`
}

// Use is the memory of one kind of entries.
type Use struct {
	Name    string `json:"name"`
	Entries int    `json:"entries"`
	Bytes   int64  `json:"bytes"`
}

// Pool is the state of the php-fpm pool.
type Pool struct {
	Name  string `json:"name"`
	Busy  int    `json:"busy"`
	All   int    `json:"all"`
	Queue int    `json:"queue"`
	Error string `json:"error"` // why the pool did not answer; empty: it did
}

// Host is a member of the cluster, as this host sees it.
type Host struct {
	Name    string `json:"name"`
	Address string `json:"address"`
	Self    bool   `json:"self"`
	Alive   bool   `json:"alive"`
	Leads   int    `json:"leader_groups"`
	Behind  int    `json:"lagging_groups"`
}

// Sample is the state of the daemon at one time.
type Sample struct {
	Sessions int     `json:"sessions"`
	Requests float64 `json:"requests"`  // a second
	WaitedMS float64 `json:"waited_ms"` // how long a request waited for a busy lock, on average
	HeldMS   float64 `json:"held_ms"`   // how long a request held its locks, on average
}

// AddLock adds a held lock to the overview. now is the store's time.
func (o *Overview) AddLock(l store.LockInfo, waiters []locks.Waiter, waiting int, now int64) {
	row := Lock{
		Kind: "lock", Name: l.Name, Tenant: l.Space.Tenant, Bucket: l.Space.Bucket, Shared: l.Shared,
		MoreHolders: len(l.Holds) - 1, Waiting: waiting, Waiters: make([]Process, 0, len(waiters)),
	}
	if l.Session {
		row.Kind = "session"
	}
	first := l.Holds[0]
	row.Fence, row.Holder = first.Fence, process(first.Who, max(0, now-first.Since))
	for _, w := range waiters {
		row.Waiters = append(row.Waiters, process(w.Who, w.Waited.Milliseconds()))
	}
	o.Locks = append(o.Locks, row)
}

// SortLocks sorts the locks and drops those beyond MaxLocks.
func (o *Overview) SortLocks() {
	slices.SortFunc(o.Locks, func(a, b Lock) int {
		return cmp.Or(cmp.Compare(b.Waiting, a.Waiting), cmp.Compare(b.Holder.ForMS, a.Holder.ForMS), cmp.Compare(a.Fence, b.Fence))
	})
	o.Locks = o.Locks[:min(len(o.Locks), MaxLocks)]
}

func process(w store.Who, forMS int64) Process {
	return Process{PID: w.PID, SAPI: w.SAPI, Script: w.Script, ForMS: forMS}
}
