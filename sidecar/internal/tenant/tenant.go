// Package tenant enforces the quotas of each tenant: connections, requests a second, waiting
// requests, and the memory for unfinished requests and for answers.
//
// The clients on a tenant's socket and the tenant's users of the Redis protocol share one [Tenant].
// So each quota counts both protocols together. A quota of 0 means no limit.
//
// # Guarantees
//
//   - A tenant never uses or frees the quota of another tenant.
//   - A [Scheduler] gives all busy tenants the same processor time, regardless of the number of
//     their connections.
//   - Requests that finish something are counted, but never refused: see [Tenant.Ask].
//
// # Concurrency
//
// Everything here is safe for concurrent use, except [Slot] and [Reservation], which belong to one
// goroutine. Without contention nothing takes a lock.
package tenant

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// Limits are the quotas of a tenant. 0 means no limit.
type Limits struct {
	UIDs        []int // users that may connect to its socket; empty: all that can open it
	Connections int   // at a time
	Rate        int   // requests a second
	Waiters     int   // requests that wait at a time
	Unfinished  int64 // bytes of requests that have not arrived whole or wait
	Unread      int64 // bytes of answers
}

// Tenant is one tenant and its current usage.
type Tenant struct {
	Name        string
	Connections Quota
	Waiters     Quota
	Unfinished  Quota
	Unread      Memory

	uids      []int
	rate      *rate      // nil: no limit
	scheduler *Scheduler // nil: connections never wait
	queue     queue      // of the scheduler
	start     time.Time
	rewrites  rewrites
	requests  atomic.Int64
	refused   [reasons]atomic.Int64
}

// Reason is the quota or rule because of which something was refused.
type Reason uint8

const (
	UID         Reason = iota // the peer's user is not allowed
	Connections               // too many of them
	Rate                      // too many requests
	Waiters                   // too many requests wait
	Unfinished                // too many bytes of requests that have not arrived whole
	Unread                    // too many bytes of answers that clients have not read
	reasons
)

func (r Reason) String() string {
	return [...]string{"uid", "connections", "rate", "waiters", "input_buffer", "output_buffer"}[r]
}

// Reasons lists every reason.
func Reasons() (all []Reason) {
	for r := range reasons {
		all = append(all, r)
	}
	return all
}

// New returns a tenant. The scheduler g decides when its connections are served; with a nil g they
// never wait.
func New(name string, l Limits, g *Scheduler) *Tenant {
	t := &Tenant{
		Name: name, uids: l.UIDs, scheduler: g, start: time.Now(),
		Connections: Quota{limit: int64(l.Connections)}, Waiters: Quota{limit: int64(l.Waiters)},
		rewrites:   rewrites{turn: make(chan struct{}, 1)},
		Unfinished: Quota{limit: l.Unfinished}, Unread: Memory{Quota: Quota{limit: l.Unread}},
	}
	if l.Rate > 0 {
		t.rate = newRate(l.Rate)
	}
	return t
}

const maxName = 64

// ValidName reports whether a tenant can have the name. The name appears in metrics, logs and the
// names of settings.
func ValidName(name string) bool {
	return name != "" && len(name) <= maxName && strings.Trim(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-") == ""
}

// NameRule says in words what ValidName accepts.
const NameRule = "1 to 64 of a-z A-Z 0-9 _ -"

// Setting returns the name of one of the tenant's settings.
func (t *Tenant) Setting(name string) string { return "tenants." + t.Name + "." + name }

// Allows reports whether a process of the user may connect to the tenant's socket.
func (t *Tenant) Allows(uid int) bool { return len(t.uids) == 0 || slices.Contains(t.uids, uid) }

// TooManyRequests is returned for a request above the rate.
type TooManyRequests struct {
	Setting string
	Limit   int
	Wait    time.Duration // until the next one is served
}

func (e *TooManyRequests) Error() string {
	return fmt.Sprintf("more than %d requests a second (%s); the next is served in %d ms", e.Limit, e.Setting, e.Milliseconds())
}

// Milliseconds returns how long to wait, rounded up.
func (e *TooManyRequests) Milliseconds() int64 { return (e.Wait + time.Millisecond - 1).Milliseconds() }

// Ask counts a request. It returns a *TooManyRequests if the request is above the rate. A request
// that finishes something (ends is true) is never refused: without its commit a client would lose
// its changes, and without its release a lock would block other clients. Such a request uses up the
// rate of the following ones instead.
func (t *Tenant) Ask(ends bool) error {
	t.requests.Add(1)
	if t.rate == nil {
		return nil
	}
	wait := t.rate.take(time.Since(t.start), ends)
	if wait == 0 {
		return nil
	}
	t.Refuse(Rate)
	return &TooManyRequests{Setting: t.Setting("requests_per_second"), Limit: t.rate.limit, Wait: wait}
}

// Requests returns how many requests were counted.
func (t *Tenant) Requests() int64 { return t.requests.Load() }

// Refuse counts one refusal.
func (t *Tenant) Refuse(why Reason) { t.refused[why].Add(1) }

// Refused returns the number of refusals.
func (t *Tenant) Refused(why Reason) int64 { return t.refused[why].Load() }

// Quota limits how much of something is in use at a time. A limit of 0 means no limit.
type Quota struct {
	limit int64
	used  atomic.Int64
}

// NewQuota returns a quota.
func NewQuota(limit int64) *Quota { return &Quota{limit: limit} }

// Take takes n and returns true, or returns false if the limit does not allow it. The caller must
// give n back. Of two calls at the same time, both may fail although one of them would fit.
func (q *Quota) Take(n int64) bool {
	if used := q.used.Add(n); q.limit == 0 || used <= q.limit {
		return true
	}
	q.used.Add(-n)
	return false
}

// Add takes n, even above the limit. The caller must give n back.
func (q *Quota) Add(n int64) { q.used.Add(n) }

// Give gives n back.
func (q *Quota) Give(n int64) { q.used.Add(-n) }

// Used returns how much is taken.
func (q *Quota) Used() int64 { return q.used.Load() }

// Limit returns the limit. 0 means no limit.
func (q *Quota) Limit() int64 { return q.limit }

// Set is the tenants of a daemon, by name. It never changes.
type Set struct{ byName map[string]*Tenant }

// NewSet returns a tenant for each entry of limits. They share the scheduler g, which may be nil.
func NewSet(limits map[string]Limits, g *Scheduler) *Set {
	s := &Set{byName: make(map[string]*Tenant)}
	for name, l := range limits {
		s.byName[name] = New(name, l, g)
	}
	return s
}

// Of returns the named tenant. It panics if there is none.
func (s *Set) Of(name string) *Tenant {
	t := s.byName[name]
	if t == nil {
		panic("tenant: nobody made " + name)
	}
	return t
}

// All returns the tenants in the order of their names.
func (s *Set) All() []*Tenant {
	all := slices.Collect(maps.Values(s.byName))
	slices.SortFunc(all, func(a, b *Tenant) int { return strings.Compare(a.Name, b.Name) })
	return all
}
