// Package contention records which routes hold locks while other requests wait.
//
// Each node records what its own clients experience: a wait on the waiter's node, and what a holder
// did to the session on the holder's node. [BuildReport] combines the samples of all nodes.
//
// Recording cannot fail and performs no I/O, and no decision about a request depends on it. Its
// memory is bounded per tenant, apart from a fixed amount for each waiting request.
package contention

import (
	"sync"
	"time"
)

// Period is the minimum time for which events are retained. They expire one interval at a time.
const Period = time.Hour

const (
	interval  = 5 * time.Minute
	intervals = int64(Period/interval) + 1 // including the current one
)

// Other stands for the routes or users that exceed a limit.
const Other = "(other)"

// Route is the name under which a client uses one kind of lock.
type Route struct {
	Tenant string `cbor:"1,keyasint,omitzero"`
	// Session distinguishes session locks from named locks.
	Session bool `cbor:"2,keyasint,omitzero"`
	// User is the client's session user. It is empty for named locks, which the tenant shares.
	User string `cbor:"3,keyasint,omitzero"`
	Name string `cbor:"4,keyasint,omitzero"`
}

// named returns another route of the same tenant, kind and user.
func (r Route) named(name string) Route {
	r.Name = name
	return r
}

// Pair is a route that held a lock, and the name of a route that waited for it.
type Pair struct {
	Holder Route  `cbor:"1,keyasint,omitzero"`
	Waiter string `cbor:"2,keyasint,omitzero"`
}

// Blocking sums up the waits of a Pair.
type Blocking struct {
	Waited time.Duration `cbor:"1,keyasint,omitzero"`
	Waits  int           `cbor:"2,keyasint,omitzero"`
	// Failed counts the waits that timed out, were canceled or ended with an error, and denials.
	Failed int `cbor:"3,keyasint,omitzero"`
	// MaxBlocked is the most requests that waited for the holder's route at once on one node.
	MaxBlocked int `cbor:"4,keyasint,omitzero"`
}

func (b *Blocking) add(other Blocking) {
	b.Waited += other.Waited
	b.Waits += other.Waits
	b.Failed += other.Failed
	b.MaxBlocked = max(b.MaxBlocked, other.MaxBlocked)
}

// Usage sums up what a route did with sessions, whether or not another request waited.
type Usage struct {
	Holds     int `cbor:"1,keyasint,omitzero"` // that have ended
	Unchanged int `cbor:"2,keyasint,omitzero"` // holds without a change
	Changes   int `cbor:"3,keyasint,omitzero"` // with or without the lock
	// Framework is the highest that the route's holds have stated.
	Framework Framework `cbor:"4,keyasint,omitzero"`
	// Held is the total duration of the holds.
	Held time.Duration `cbor:"5,keyasint,omitzero"`
}

func (u *Usage) add(other Usage) {
	u.Holds += other.Holds
	u.Held += other.Held
	u.Unchanged += other.Unchanged
	u.Changes += other.Changes
	u.Framework = max(u.Framework, other.Framework)
}

// bucket holds a tenant's events of one interval.
type bucket struct {
	number   int64 // of the interval
	blocking table[Pair, Blocking]
	usage    table[Route, Usage]
}

// Recorder records the events of one node. It is safe for concurrent use.
type Recorder struct {
	now func() time.Duration

	mu      sync.Mutex
	tenants map[string]*[intervals]bucket // guarded by mu
	queues  map[Lock]*queue               // of the locks that have waiters; guarded by mu
	blocked map[Route]int                 // current waiters, by holder; guarded by mu
}

// NewRecorder returns an empty Recorder. now returns the monotonic time since any past instant.
func NewRecorder(now func() time.Duration) *Recorder {
	return &Recorder{
		now:     now,
		tenants: make(map[string]*[intervals]bucket),
		queues:  make(map[Lock]*queue),
		blocked: make(map[Route]int),
	}
}

// RecordDenial counts a request of route that did not wait for holder, as a failed wait of no time.
func (r *Recorder) RecordDenial(route Route, holder string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	pair := Pair{Holder: route.named(holder), Waiter: route.Name}
	r.currentBucket(route.Tenant).blocking.ensureEntry(pair).add(Blocking{Waits: 1, Failed: 1})
}

// RecordHold counts a session lock that route no longer holds.
func (r *Recorder) RecordHold(route Route, framework Framework, held time.Duration, changed bool) {
	usage := Usage{Holds: 1, Held: held, Framework: framework}
	if !changed {
		usage.Unchanged = 1
	}
	r.recordUsage(route, usage)
}

// RecordChange counts an attempt by route to change or destroy a session.
func (r *Recorder) RecordChange(route Route) { r.recordUsage(route, Usage{Changes: 1}) }

func (r *Recorder) recordUsage(route Route, usage Usage) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.currentBucket(route.Tenant).usage.ensureEntry(route).add(usage)
}

// currentBucket requires that r.mu is held.
func (r *Recorder) currentBucket(tenant string) *bucket {
	buckets := r.tenants[tenant]
	if buckets == nil {
		buckets = new([intervals]bucket)
		r.tenants[tenant] = buckets
	}
	number := int64(r.now() / interval)
	b := &buckets[number%intervals]
	if b.number != number {
		*b = bucket{number: number}
	}
	return b
}

// Query selects the contents of a Sample.
type Query struct {
	Tenant string `cbor:"1,keyasint,omitzero"` // empty for all
	// User excludes the session locks of other users, unless it is empty.
	User string `cbor:"2,keyasint,omitzero"`
	// UsageOf requests the usage of these routes instead of the waits.
	UsageOf []Route `cbor:"3,keyasint,omitzero"`
}

func (q Query) covers(route Route) bool {
	isVisibleToUser := q.User == "" || route.User == "" || route.User == q.User
	return isVisibleToUser && (q.Tenant == "" || route.Tenant == q.Tenant)
}

// Sample returns this node's events of the last Period.
func (r *Recorder) Sample(q Query) Sample {
	r.mu.Lock()
	defer r.mu.Unlock()
	var sample Sample
	current := int64(r.now() / interval)
	for _, buckets := range r.tenants {
		for _, b := range buckets {
			if current-b.number < intervals {
				b.addTo(&sample, q)
			}
		}
	}
	return sample
}

func (b bucket) addTo(sample *Sample, q Query) {
	for _, route := range q.UsageOf {
		if usage := b.usage.entries[route]; usage != nil {
			sample.addUsage(route, *usage)
		} else if others := b.usage.findOverflow(route); others != nil {
			sample.addUsage(route, Usage{Changes: others.Changes}) // they may be this route's
		}
	}
	if len(q.UsageOf) > 0 {
		return
	}
	for pair, blocking := range b.blocking.entries {
		if q.covers(pair.Holder) {
			sample.addBlocking(pair, *blocking)
		}
	}
}
