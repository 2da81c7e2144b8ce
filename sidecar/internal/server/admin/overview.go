package admin

import (
	"cmp"
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
)

// Overview is the data behind the status page and `coatcheck top`. It contains no session IDs or
// session data.
type Overview struct {
	Host     string   `json:"host"`
	Version  string   `json:"version"`
	UptimeMS int64    `json:"uptime_ms"`
	Problems []string `json:"problems"` // empty if healthy

	// Scope says what the counts, locks and tenants cover: "cluster" on an agent, "local replicas" on
	// a server, and "" in standalone mode.
	Scope string `json:"scope"`
	// Incomplete means that they could not be read, which Problems explains.
	Incomplete bool `json:"incomplete"`

	Sessions    int   `json:"sessions"`
	LocksHeld   int   `json:"locks_held"`
	Waiting     int   `json:"waiting"` // lock waiters on this node
	Memory      int64 `json:"memory"`
	MemoryLimit int64 `json:"memory_limit"` // 0 if unlimited

	NearCache *NearCache `json:"near_cache"` // nil until it is first used

	Locks   []Lock   `json:"locks"` // most contended first; at most MaxLocks
	Tenants []Tenant `json:"tenants"`
	Pool    *Pool    `json:"pool"`    // nil if no php-fpm pool is configured
	Cluster *Cluster `json:"cluster"` // nil if standalone
	History []Sample `json:"history"` // last hour, oldest first
}

// NearCache describes the near caches of all tenants on this node, since startup.
type NearCache struct {
	Bytes         int64 `json:"bytes"`
	HitPercent    int   `json:"hit_percent"`
	Invalidations int   `json:"invalidations"`
}

// Limits on the locks in an Overview and on the waiters listed per lock.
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
	SAPI      string `json:"sapi"`
	Script    string `json:"script"`
	ElapsedMS int64  `json:"elapsed_ms"` // time spent holding or waiting
}

// Tenant reports a tenant's memory usage.
type Tenant struct {
	Name   string  `json:"name"`
	Memory int64   `json:"memory"`
	Limit  int64   `json:"limit"` // 0 if unlimited
	Usage  []Usage `json:"usage"`
}

// Usage reports the memory usage of one category of entries, such as a bucket.
type Usage struct {
	Name    string `json:"name"`
	Entries int    `json:"entries"`
	Bytes   int64  `json:"bytes"`
}

// Pool is the state of the php-fpm pool.
type Pool struct {
	Name  string `json:"name"`
	Busy  int    `json:"busy"`
	Total int    `json:"total"`
	Queue int    `json:"queue"`
	Error string `json:"error"` // set if the status request failed
}

// Cluster is the state of the cluster as this node, or on an agent one of its servers, sees it.
type Cluster struct {
	ID   string `json:"id"`
	Node string `json:"node"` // the name of this node
	Role string `json:"role"` // of this node

	Groups     int `json:"groups"`
	Leaderless int `json:"leaderless"` // groups without a leader that this node can reach

	// The remaining fields are empty if no server responds.
	UUID            string   `json:"uuid"` // empty before the bootstrap
	Replicas        int      `json:"replicas"`
	UnderReplicated int      `json:"under_replicated"`
	Rebalancing     int      `json:"rebalancing"`
	CriticalZone    string   `json:"critical_zone"`
	Servers         []Server `json:"servers"`
	Agents          []Agent  `json:"agents"` // those that are connected
}

// AvailableGroups returns the number of groups whose leader this node can reach.
func (c *Cluster) AvailableGroups() int { return c.Groups - c.Leaderless }

// Health is the most serious condition of a server.
type Health string

// The conditions of a server, most serious first.
const (
	HealthDown       Health = "down"
	HealthSuspectLog Health = "may have lost writes"
	HealthIneligible Health = "draining or degraded"
	HealthLagging    Health = "lagging"
	HealthOK         Health = "healthy"
)

// Server is a server of the cluster.
type Server struct {
	Name          string `json:"name"`
	Address       string `json:"address"`
	Zone          string `json:"zone"`
	State         string `json:"state"` // member, leaving or non-member
	Self          bool   `json:"self"`
	Health        Health `json:"health"`
	LastContactMS int64  `json:"last_contact_ms"` // negative if there has been none
	LeaderGroups  int    `json:"leader_groups"`
	VoterGroups   int    `json:"voter_groups"`
	LaggingGroups int    `json:"lagging_groups"`
}

// IsHealthy reports whether nothing is wrong with the server.
func (s Server) IsHealthy() bool { return s.Health == HealthOK }

// Agent is an agent of the cluster.
type Agent struct {
	Name string `json:"name"`
	Self bool   `json:"self"`
}

// Sample holds the metrics for one HistoryInterval.
type Sample struct {
	Sessions int     `json:"sessions"`
	Requests float64 `json:"requests"`  // per second
	WaitedMS float64 `json:"waited_ms"` // mean wait for a contended lock
	HeldMS   float64 `json:"held_ms"`   // mean lock hold time
}

// AddLock adds a held lock to the overview. now is the store's time.
func (o *Overview) AddLock(l command.LockInfo, waiters []locks.Waiter, waiting int, now int64) {
	row := Lock{
		Kind: "lock", Name: l.Name, Tenant: l.Keyspace.Tenant, Bucket: l.Keyspace.Bucket, Owner: l.Owner, Shared: l.Shared,
		MoreHolders: len(l.Holders) - 1, Waiting: waiting, Waiters: make([]Process, 0, len(waiters)),
	}
	if l.Session {
		row.Kind = "session"
	}
	first := l.Holders[0]
	row.FencingToken = first.FencingToken
	row.Holder = newProcess(first.Client, max(0, now-first.Since))
	for _, w := range waiters {
		row.Waiters = append(row.Waiters, newProcess(w.Client, w.Waited.Milliseconds()))
	}
	o.Locks = append(o.Locks, row)
}

// SortLocks orders the locks by contention, then by age, and truncates the list to MaxLocks.
func (o *Overview) SortLocks() {
	slices.SortFunc(o.Locks, func(a, b Lock) int {
		return cmp.Or(cmp.Compare(b.Waiting, a.Waiting), cmp.Compare(b.Holder.ElapsedMS, a.Holder.ElapsedMS), cmp.Compare(a.FencingToken, b.FencingToken))
	})
	o.Locks = o.Locks[:min(len(o.Locks), MaxLocks)]
}

func newProcess(client command.ClientInfo, elapsedMS int64) Process {
	return Process{PID: client.PID, SAPI: client.SAPI, Script: client.Script, ElapsedMS: elapsedMS}
}
