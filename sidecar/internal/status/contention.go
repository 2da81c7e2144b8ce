package status

// Limits on the routes in a Contention and on the waiting routes listed for each.
const (
	MaxBlockingRoutes = 50
	MaxBlockedRoutes  = 5
)

// Contention lists the routes that held a lock while other requests waited, in the last hour and on
// all nodes.
type Contention struct {
	Routes     []BlockingRoute `json:"routes"` // by descending WaitedMS, then Waits
	MoreRoutes int             `json:"more_routes"`
	// MissingNodes did not respond, so their clients are not included.
	MissingNodes []string `json:"missing_nodes,omitempty"`
}

// BlockingRoute describes the waits that one route caused with one kind of lock.
type BlockingRoute struct {
	Route  string `json:"route"` // empty if the client stated none
	Kind   string `json:"kind"`  // lock or session
	Tenant string `json:"tenant"`
	User   string `json:"user,omitempty"` // the owner of the sessions

	WaitedMS    int64 `json:"waited_ms"`
	Waits       int   `json:"waits"`
	FailedWaits int   `json:"failed_waits"` // timed out, canceled, failed or denied; included in Waits
	MaxBlocked  int   `json:"max_blocked"`  // concurrent waiters on one node

	Holds     int   `json:"holds"`     // of session locks, contended or not
	HeldMS    int64 `json:"held_ms"`   // their total duration
	Unchanged int   `json:"unchanged"` // holds that did not change the session

	Waiters     []BlockedRoute `json:"waiters"` // by descending WaitedMS, then Waits
	MoreWaiters int            `json:"more_waiters"`
	Suggestion  *Suggestion    `json:"suggestion,omitempty"` // set if the route never changed a session
}

// MeanHoldMS returns the mean duration of the holds, rounded up, or 0 if none has ended.
func (r BlockingRoute) MeanHoldMS() int64 {
	holds := int64(r.Holds)
	if holds == 0 {
		return 0
	}
	return (r.HeldMS + holds - 1) / holds
}

// BlockedRoute is a route that waited for a BlockingRoute.
type BlockedRoute struct {
	Route    string `json:"route"`
	WaitedMS int64  `json:"waited_ms"`
	Waits    int    `json:"waits"`
}

// Suggestion is a line of PHP that stops a route from holding its session lock.
type Suggestion struct {
	Action string `json:"action"` // a sentence that introduces Code
	Code   string `json:"code"`
}
