package contention

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/status"
)

// Framework determines how a route can avoid holding its session lock.
type Framework uint8

// The frameworks. Their numbers are sent between nodes.
const (
	PlainPHP Framework = iota
	Laravel
	Symfony
)

// ParseFramework returns the framework with the given name in the client protocol, or PlainPHP.
func ParseFramework(name []byte) Framework {
	switch string(name) {
	case "laravel":
		return Laravel
	case "symfony":
		return Symfony
	}
	return PlainPHP
}

// suggestion returns a line that leaves the route able to write. The report covers only one Period,
// so it can miss a rare flash message or logout, which a read-only session would silently discard.
func (f Framework) suggestion() *status.Suggestion {
	switch f {
	case Laravel:
		return &status.Suggestion{
			Action: "Add this to the route (its writes are then rejected and logged if they overlap another write)",
			Code:   "->mergeSession()",
		}
	case Symfony:
		return &status.Suggestion{Action: "Close the session right after its last read", Code: "$request->getSession()->save();"}
	default:
		return &status.Suggestion{
			Action: "Call this before the slow part (later changes need another session_start())",
			Code:   "session_write_close();",
		}
	}
}

// Sample is the response of one or more nodes to a Query.
type Sample struct {
	Blocking map[Pair]Blocking `cbor:"1,keyasint,omitzero"`
	Usage    map[Route]Usage   `cbor:"2,keyasint,omitzero"`
	// Missing names the nodes that did not respond.
	Missing []string `cbor:"3,keyasint,omitzero"`
}

// Merge adds the events of other nodes to s.
func (s *Sample) Merge(other Sample) {
	for pair, blocking := range other.Blocking {
		s.addBlocking(pair, blocking)
	}
	for route, usage := range other.Usage {
		s.addUsage(route, usage)
	}
	s.Missing = append(s.Missing, other.Missing...)
}

func (s *Sample) addBlocking(pair Pair, blocking Blocking) {
	if s.Blocking == nil {
		s.Blocking = make(map[Pair]Blocking)
	}
	blocking.add(s.Blocking[pair])
	s.Blocking[pair] = blocking
}

func (s *Sample) addUsage(route Route, usage Usage) {
	if s.Usage == nil {
		s.Usage = make(map[Route]Usage)
	}
	usage.add(s.Usage[route])
	s.Usage[route] = usage
}

// BuildReport ranks the routes that q covers by the waiting time that they caused, and then by the
// number of waits, because denials take no time. It calls collect once for the waits and, if session
// locks are among them, once for the usage of the listed routes.
func BuildReport(q Query, collect func(Query) Sample) *status.Contention {
	waits := collect(q)
	totals := make(map[Route]Blocking)
	waiters := make(map[Route][]status.BlockedRoute)
	for pair, blocking := range waits.Blocking {
		waiter := status.BlockedRoute{Route: pair.Waiter, WaitedMS: roundUp(blocking.Waited), Waits: blocking.Waits}
		waiters[pair.Holder] = append(waiters[pair.Holder], waiter)
		blocking.add(totals[pair.Holder])
		totals[pair.Holder] = blocking
	}
	holders := slices.SortedFunc(maps.Keys(totals), func(a, b Route) int {
		return cmp.Or(cmp.Compare(totals[b].Waited, totals[a].Waited), cmp.Compare(totals[b].Waits, totals[a].Waits), compareRoutes(a, b))
	})
	holders = holders[:min(len(holders), status.MaxBlockingRoutes)]

	var usage Sample
	q.UsageOf = slices.DeleteFunc(slices.Clone(holders), func(r Route) bool { return !r.Session || r.Name == Other })
	if len(q.UsageOf) > 0 {
		usage = collect(q)
	}
	missing := slices.Concat(waits.Missing, usage.Missing)
	slices.Sort(missing)
	report := &status.Contention{
		Routes:       make([]status.BlockingRoute, len(holders)),
		MoreRoutes:   len(totals) - len(holders),
		MissingNodes: slices.Compact(missing),
	}
	for i, holder := range holders {
		used := usage.Usage[holder]
		row := describeRoute(holder, totals[holder], used, waiters[holder])
		// A missing node may have seen a change, and clients without a route are unrelated.
		isReadOnly := used.Holds > 0 && used.Unchanged == used.Holds && used.Changes == 0
		if isReadOnly && len(missing) == 0 && holder.Name != "" {
			row.Suggestion = used.Framework.suggestion()
		}
		report.Routes[i] = row
	}
	return report
}

func describeRoute(holder Route, total Blocking, usage Usage, waiters []status.BlockedRoute) status.BlockingRoute {
	slices.SortFunc(waiters, func(a, b status.BlockedRoute) int {
		return cmp.Or(cmp.Compare(b.WaitedMS, a.WaitedMS), cmp.Compare(b.Waits, a.Waits), cmp.Compare(a.Route, b.Route))
	})
	listed := waiters[:min(len(waiters), status.MaxBlockedRoutes)]
	return status.BlockingRoute{
		Route:       holder.Name,
		Kind:        holder.kind(),
		Tenant:      holder.Tenant,
		User:        holder.User,
		WaitedMS:    roundUp(total.Waited),
		Waits:       total.Waits,
		FailedWaits: total.Failed,
		MaxBlocked:  total.MaxBlocked,
		Holds:       usage.Holds,
		HeldMS:      roundUp(usage.Held),
		Unchanged:   usage.Unchanged,
		Waiters:     listed,
		MoreWaiters: len(waiters) - len(listed),
	}
}

func (r Route) kind() string {
	if r.Session {
		return "session"
	}
	return "lock"
}

func compareRoutes(a, b Route) int {
	return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Tenant, b.Tenant), cmp.Compare(a.kind(), b.kind()), cmp.Compare(a.User, b.User))
}

// roundUp returns d in milliseconds.
func roundUp(d time.Duration) int64 { return (d + time.Millisecond - 1).Milliseconds() }
