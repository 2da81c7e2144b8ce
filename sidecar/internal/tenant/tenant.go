// Package tenant enforces per-tenant quotas on connections, request rate, blocked requests, and
// input and output buffers. The client protocol and the Redis protocol share the same quotas.
//
// # Guarantees
//
//   - A tenant never acquires or releases another tenant's quota.
//   - The rate limit never rejects a request that releases a resource; see [Tenant.AdmitRequest].
//
// # Concurrency
//
// All types except [Reservation] are safe for concurrent use. Uncontended paths are
// lock-free.
package tenant

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// Limits configures the quotas of a tenant. Zero means unlimited.
type Limits struct {
	UIDs         []int // users allowed on its socket; empty allows anyone who can open it
	Connections  int   // concurrent connections
	Rate         int   // requests per second
	Waiters      int   // concurrently blocked requests
	InputBuffer  int64 // bytes of partially received and blocked requests
	OutputBuffer int64 // bytes of unsent responses
}

// Tenant tracks the resource usage of one tenant.
type Tenant struct {
	Name         string
	Connections  Quota
	Waiters      Quota
	InputBuffer  MemoryQuota
	OutputBuffer MemoryQuota

	uids       []int
	rate       *rateLimiter // nil if unlimited
	start      time.Time
	rewrites   rewriteThrottle
	requests   atomic.Int64
	rejections [numReasons]atomic.Int64
}

// Reason identifies the limit that caused a rejection.
type Reason uint8

// Rejection reasons, one for each field of Limits.
const (
	ReasonUID Reason = iota
	ReasonConnections
	ReasonRate
	ReasonWaiters
	ReasonInputBuffer
	ReasonOutputBuffer
	numReasons
)

// String returns the name used in metric labels and error details.
func (r Reason) String() string {
	return [...]string{"uid", "connections", "rate", "waiters", "input_buffer", "output_buffer"}[r]
}

// Reasons lists every reason.
func Reasons() (all []Reason) {
	for r := range numReasons {
		all = append(all, r)
	}
	return all
}

// New returns a Tenant.
func New(name string, l Limits) *Tenant {
	t := &Tenant{
		Name:         name,
		Connections:  Quota{limit: int64(l.Connections)},
		Waiters:      Quota{limit: int64(l.Waiters)},
		InputBuffer:  MemoryQuota{Quota: Quota{limit: l.InputBuffer}},
		OutputBuffer: MemoryQuota{Quota: Quota{limit: l.OutputBuffer}},
		uids:         l.UIDs,
		start:        time.Now(),
		rewrites:     rewriteThrottle{semaphore: make(chan struct{}, 1)},
	}
	if l.Rate > 0 {
		t.rate = newRateLimiter(l.Rate)
	}
	return t
}

var namePattern = regexp.MustCompile(`^[A-Za-z0-9_-]{1,64}$`)

// ValidName reports whether name is a valid tenant name. Names are restricted because they appear
// in metrics, logs and setting keys.
func ValidName(name string) bool {
	return namePattern.MatchString(name)
}

// NameRule describes valid tenant names, for error messages.
const NameRule = "1 to 64 characters from a-z A-Z 0-9 _ -"

// Setting returns the fully qualified key of a tenant setting.
func (t *Tenant) Setting(name string) string { return "tenants." + t.Name + "." + name }

// AllowsUID reports whether the user may connect to the tenant's socket.
func (t *Tenant) AllowsUID(uid int) bool { return len(t.uids) == 0 || slices.Contains(t.uids, uid) }

// RateLimitError is returned when a request exceeds the tenant's rate limit.
type RateLimitError struct {
	Setting    string
	Limit      int
	RetryAfter time.Duration
}

func (e *RateLimitError) Error() string {
	return fmt.Sprintf("more than %d requests per second (%s); retry in %d ms", e.Limit, e.Setting, e.RetryAfterMillis())
}

// RetryAfterMillis returns the retry delay in milliseconds, rounded up.
func (e *RateLimitError) RetryAfterMillis() int64 {
	return (e.RetryAfter + time.Millisecond - 1).Milliseconds()
}

// AdmitRequest counts a request and returns a [*RateLimitError] if it exceeds the rate limit.
//
// Exempt requests consume the rate but are never rejected. Commits and releases are exempt, because
// rejecting them would lose writes and leave locks held.
func (t *Tenant) AdmitRequest(exempt bool) error {
	t.requests.Add(1)
	if t.rate == nil {
		return nil
	}
	retryAfter := t.rate.consumeToken(time.Since(t.start), exempt)
	if retryAfter == 0 {
		return nil
	}
	t.CountRejection(ReasonRate)
	return &RateLimitError{Setting: t.Setting("requests_per_second"), Limit: t.rate.limit, RetryAfter: retryAfter}
}

// Requests returns the total number of requests, including rejected ones.
func (t *Tenant) Requests() int64 { return t.requests.Load() }

// CountRejection increments the rejection counter for reason.
func (t *Tenant) CountRejection(reason Reason) { t.rejections[reason].Add(1) }

// Rejections returns the total number of rejections for reason.
func (t *Tenant) Rejections(reason Reason) int64 { return t.rejections[reason].Load() }

// Quota is a non-blocking weighted semaphore. The zero value is unlimited.
type Quota struct {
	limit int64
	used  atomic.Int64
}

// NewQuota returns a Quota with the given limit. Zero means unlimited.
func NewQuota(limit int64) *Quota { return &Quota{limit: limit} }

// TryAcquire acquires n units and reports whether it succeeded. Two concurrent calls may both fail
// even though one of them would fit.
func (q *Quota) TryAcquire(n int64) bool {
	used := q.used.Add(n)
	if q.limit == 0 || used <= q.limit {
		return true
	}
	q.used.Add(-n)
	return false
}

// ForceAcquire acquires n units even if that exceeds the limit.
func (q *Quota) ForceAcquire(n int64) { q.used.Add(n) }

// Release returns n previously acquired units.
func (q *Quota) Release(n int64) { q.used.Add(-n) }

// Used returns the number of units in use.
func (q *Quota) Used() int64 { return q.used.Load() }

// Limit returns the limit, or 0 if unlimited.
func (q *Quota) Limit() int64 { return q.limit }

// Set is an immutable collection of tenants.
type Set struct{ byName map[string]*Tenant }

// NewSet creates a tenant for each entry in limits.
func NewSet(limits map[string]Limits) *Set {
	s := &Set{byName: make(map[string]*Tenant)}
	for name, l := range limits {
		s.byName[name] = New(name, l)
	}
	return s
}

// MustGet returns the named tenant. It panics if the tenant does not exist.
func (s *Set) MustGet(name string) *Tenant {
	t := s.byName[name]
	if t == nil {
		panic("tenant: unknown tenant " + name)
	}
	return t
}

// All returns the tenants sorted by name.
func (s *Set) All() []*Tenant {
	all := slices.Collect(maps.Values(s.byName))
	slices.SortFunc(all, func(a, b *Tenant) int { return strings.Compare(a.Name, b.Name) })
	return all
}
