package contention

import (
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
)

// fixture is a recorder whose clock is also that of the store.
type fixture struct {
	*Recorder
	nowMS int64
}

func newFixture() *fixture {
	f := new(fixture)
	f.Recorder = NewRecorder(func() time.Duration { return time.Duration(f.nowMS) * time.Millisecond })
	return f
}

func route(name string) Route { return Route{Tenant: "shop", Session: true, User: "www", Name: name} }

func sessionLock(id string) Lock {
	return LockOf(&command.SessionOpen{Header: command.ForKey(command.Keyspace{Tenant: "shop"}, []byte(id))})
}

func holder(name string, since int64) command.Holder {
	return command.Holder{Since: since, FencingToken: uint64(since), Client: command.ClientInfo{Route: name}}
}

func (f *fixture) observe(id, name string, since int64) {
	f.ObserveHolder(sessionLock(id), holder(name, since), f.nowMS)
}

// block records one wait of the given duration.
func (f *fixture) block(holder string, waiter Route, ms int64) {
	w := f.BeginWait(sessionLock("a"), waiter)
	f.observe("a", holder, f.nowMS)
	f.nowMS += ms
	w.End(true)
}

func (f *fixture) report() *status.Contention { return BuildReport(Query{}, f.Sample) }

func (f *fixture) assertRanking(t *testing.T, want string) {
	t.Helper()
	got := ""
	for _, r := range f.report().Routes {
		got += fmt.Sprintf("[%s %d ms, %d waits, %d failed, %d at once]", r.Route, r.WaitedMS, r.Waits, r.FailedWaits, r.MaxBlocked)
	}
	if got != want {
		t.Errorf("ranking:\n got %s\nwant %s", got, want)
	}
}

func TestWait_IsSplitAmongSuccessiveHolders(t *testing.T) {
	f := newFixture()
	first := f.BeginWait(sessionLock("a"), route("cart"))
	f.observe("a", "login", 0)
	f.nowMS = 50
	second := f.BeginWait(sessionLock("a"), route("search"))
	f.nowMS = 130
	f.observe("a", "export", 100) // seen late
	f.nowMS = 900
	if got := first.End(true); got != "export" {
		t.Errorf("blocked by %q, want export", got)
	}
	f.observe("a", "cart", 900)
	f.nowMS = 920
	second.End(false)

	f.assertRanking(t, "[export 1600 ms, 2 waits, 1 failed, 2 at once][login 150 ms, 2 waits, 1 failed, 2 at once][cart 20 ms, 1 waits, 1 failed, 1 at once]")
	want := []status.BlockedRoute{{Route: "cart", WaitedMS: 100, Waits: 1}, {Route: "search", WaitedMS: 50, Waits: 1}}
	if got := f.report().Routes[1].Waiters; !reflect.DeepEqual(got, want) {
		t.Errorf("waiters = %v, want %v", got, want)
	}
	if len(f.queues)+len(f.blocked) != 0 {
		t.Errorf("state remains after the last wait: %v, %v", f.queues, f.blocked)
	}
}

func TestWait_IgnoresOvertakenObservation(t *testing.T) {
	f := newFixture()
	f.nowMS = 100
	w := f.BeginWait(sessionLock("a"), route("cart"))
	f.observe("a", "export", 100)
	f.ObserveHolder(sessionLock("a"), holder("login", 10), 99)
	f.ObserveHolder(sessionLock("a"), holder("login", 10), 100)
	f.nowMS = 200
	w.End(true)
	f.assertRanking(t, "[export 100 ms, 1 waits, 0 failed, 1 at once]")
}

func TestWait_DoesNotChargeOlderSharedHolderTwice(t *testing.T) {
	f := newFixture()
	f.nowMS = 100
	w := f.BeginWait(sessionLock("a"), route("writer"))
	f.observe("a", "first", 2)
	f.nowMS = 400
	f.observe("a", "first", 2)
	f.nowMS = 410
	f.observe("a", "second", 1)
	f.nowMS = 500
	w.End(true)
	f.assertRanking(t, "[first 300 ms, 1 waits, 0 failed, 1 at once][second 100 ms, 1 waits, 0 failed, 1 at once]")
}

func TestWait_WithoutHolderBlamesNobody(t *testing.T) {
	f := newFixture()
	w := f.BeginWait(sessionLock("a"), route("cart")) // as during a leader election
	f.nowMS = 500
	if got := w.End(true); got != "" {
		t.Errorf("blocked by %q", got)
	}
	f.assertRanking(t, "")
}

func TestMaxBlocked_SpansSessions(t *testing.T) {
	f := newFixture()
	var waits []*Wait
	for _, id := range []string{"a", "b", "c"} {
		waits = append(waits, f.BeginWait(sessionLock(id), route("cart")))
		f.observe(id, "export", 0)
	}
	f.nowMS = 10
	for _, w := range waits {
		w.End(true)
	}
	f.block("export", route("cart"), 10)
	f.assertRanking(t, "[export 40 ms, 4 waits, 0 failed, 3 at once]")
}

func TestLockOf_FollowsSessionToItsCopy(t *testing.T) {
	keyspace := command.Keyspace{Tenant: "shop"}.ForCopies(7)
	if LockOf(&command.SessionOpen{Header: command.ForKey(keyspace, []byte("a"))}) != sessionLock("a") {
		t.Error("the copy has another lock")
	}
}

func TestEvents_ExpireAfterPeriod(t *testing.T) {
	f := newFixture()
	f.nowMS = interval.Milliseconds() - 20
	f.block("export", route("cart"), 10)
	f.nowMS += Period.Milliseconds()
	f.assertRanking(t, "[export 10 ms, 1 waits, 0 failed, 1 at once]")
	f.nowMS += 10
	f.assertRanking(t, "")
	f.block("login", route("cart"), 5) // reuses the bucket
	f.assertRanking(t, "[login 5 ms, 1 waits, 0 failed, 1 at once]")
}

func TestBuildReport_RanksDenialsByTheirNumberOnAllNodes(t *testing.T) {
	nodes := []*fixture{newFixture(), newFixture()}
	for n, f := range nodes {
		// On each node alone, these routes would displace the widget.
		for i := range 10 * status.MaxBlockingRoutes {
			f.RecordDenial(route("cart"), fmt.Sprint("page", n, i%status.MaxBlockingRoutes))
		}
		for i := range status.MaxBlockedRoutes {
			f.RecordDenial(route(fmt.Sprint("page", n, i)), "widget")
		}
		f.RecordDenial(route("poll"), "widget")
		f.RecordHold(route("widget"), PlainPHP, time.Duration(n+1)*time.Second, false)
	}
	report := BuildReport(Query{}, func(q Query) Sample {
		sample := nodes[0].Sample(q)
		sample.Merge(nodes[1].Sample(q))
		return sample
	})
	first := report.Routes[0]
	got := fmt.Sprintf("%s: %d failed, mostly %s, held for %d ms", first.Route, first.FailedWaits, first.Waiters[0].Route, first.MeanHoldMS())
	if want := "widget: 12 failed, mostly poll, held for 1500 ms"; got != want {
		t.Errorf("the first route is %q, want %q", got, want)
	}
}

func TestSuggestion_RequiresThatRouteNeverChangedSession(t *testing.T) {
	for name, code := range map[string]string{
		"":        "session_write_close();",
		"laravel": "->mergeSession()",
		"symfony": "$request->getSession()->save();",
	} {
		f := newFixture()
		suggestion := func() *status.Suggestion { return f.report().Routes[0].Suggestion }
		f.block("export", route("cart"), 10)
		if s := suggestion(); s != nil {
			t.Errorf("%q: %v before any hold has ended", name, s)
		}
		f.RecordHold(route("export"), ParseFramework([]byte(name)), 0, false)
		f.RecordChange(route("cart"))
		if s := suggestion(); s == nil || s.Code != code {
			t.Errorf("%q: suggestion = %v, want %s", name, s, code)
		}
		f.nowMS += (Period / 2).Milliseconds()
		f.RecordChange(route("export"))
		if s := suggestion(); s != nil {
			t.Errorf("%q: %v after a change", name, s)
		}
	}
}

func TestSuggestion_IsWithheldIfChangeMayBeUnknown(t *testing.T) {
	f := newFixture()
	f.block("export", route("cart"), 10)
	f.RecordHold(route("export"), Laravel, 0, false)
	incomplete := BuildReport(Query{}, func(q Query) Sample {
		sample := f.Sample(q)
		sample.Missing = []string{"web2"}
		return sample
	})
	if incomplete.Routes[0].Suggestion != nil || !reflect.DeepEqual(incomplete.MissingNodes, []string{"web2"}) {
		t.Errorf("with a missing node: %+v", incomplete)
	}

	f.nowMS += interval.Milliseconds()
	for i := range maxUserEntries {
		f.RecordHold(route(fmt.Sprint(i)), Laravel, 0, false)
	}
	f.RecordChange(route("export"))
	if s := f.report().Routes[0].Suggestion; s != nil {
		t.Errorf("%v after a change in a full interval", s)
	}
}

func TestRecorder_BoundsRoutesPerTenantAndUser(t *testing.T) {
	f := newFixture()
	const routes = 3 * maxUserEntries
	for i := range routes {
		f.block(fmt.Sprint("holder", i), route(fmt.Sprint("waiter", i)), 1)
		f.RecordHold(route(fmt.Sprint("holder", i)), PlainPHP, 0, false)
	}
	if b := f.currentBucket("shop"); len(b.blocking.entries) != maxUserEntries+1 || len(b.usage.entries) != maxUserEntries+1 {
		t.Errorf("%d pairs and %d routes, want %d and the overflow", len(b.blocking.entries), len(b.usage.entries), maxUserEntries)
	}
	report := f.report()
	if top := report.Routes[0]; top.Route != Other || top.WaitedMS != routes-maxUserEntries || len(report.Routes) != status.MaxBlockingRoutes {
		t.Errorf("%d routes, starting with %+v", len(report.Routes), top)
	}
	f.block("export", Route{Tenant: "blog", Name: "cart"}, 1)
	if got := BuildReport(Query{Tenant: "blog"}, f.Sample).Routes; len(got) != 1 || got[0].Route != "export" {
		t.Errorf("another tenant's report: %+v", got)
	}
	f.block("export", Route{Tenant: "shop", Session: true, User: "eve", Name: "cart"}, 1)
	if got := BuildReport(Query{Tenant: "shop", User: "eve"}, f.Sample).Routes; len(got) != 1 || got[0].Route != "export" {
		t.Errorf("another user's report: %+v", got)
	}
}

func routeOfUser(user, name string) Route {
	return Route{Tenant: "shop", Session: true, User: user, Name: name}
}

func TestRecorder_BoundsUsersPerTenant(t *testing.T) {
	f := newFixture()
	const users = 3 * maxTenantEntries
	for i := range users {
		f.block("export", routeOfUser(fmt.Sprint(i), "cart"), 1)
	}
	pairs := f.Sample(Query{}).Blocking
	waits := 0
	for _, blocking := range pairs {
		waits += blocking.Waits
	}
	if len(pairs) != maxTenantEntries+1 || waits != users {
		t.Errorf("%d pairs with %d waits, want %d and the overflow with %d", len(pairs), waits, maxTenantEntries, users)
	}
	if top := f.report().Routes[0]; top.Route != Other || top.User != Other {
		t.Errorf("the report starts with %+v", top)
	}
	if got := BuildReport(Query{Tenant: "shop", User: "0"}, f.Sample).Routes; len(got) != 1 || got[0].Route != "export" {
		t.Errorf("the first user's report: %+v", got)
	}
	f.block("export", Route{Tenant: "blog", Name: "cart"}, 1)
	if got := BuildReport(Query{Tenant: "blog"}, f.Sample).Routes; len(got) != 1 || got[0].Route != "export" {
		t.Errorf("another tenant's report: %+v", got)
	}
}

func TestRecorder_FloodingUsersLeaveRoomForOthers(t *testing.T) {
	f := newFixture()
	for user := range 2 * maxTenantEntries / maxUserEntries {
		for i := range 2 * maxUserEntries {
			f.block(fmt.Sprint(i), routeOfUser(fmt.Sprint(user), "cart"), 1)
		}
	}
	f.block("export", route("cart"), 1)
	if got := BuildReport(Query{Tenant: "shop", User: "www"}, f.Sample).Routes; len(got) != 1 || got[0].Route != "export" {
		t.Errorf("another user's report: %+v", got)
	}
}

func TestSuggestion_IsWithheldIfTenantHadNoRoomForChange(t *testing.T) {
	f := newFixture()
	f.block("export", route("cart"), 10)
	f.RecordHold(route("export"), Laravel, 0, false)
	f.nowMS += interval.Milliseconds()
	for i := range maxTenantEntries {
		f.RecordHold(routeOfUser(fmt.Sprint(i), "cart"), Laravel, 0, false)
	}
	f.RecordChange(route("export"))
	if s := f.report().Routes[0].Suggestion; s != nil {
		t.Errorf("%v after a change in a full interval", s)
	}
}

func TestWait_BoundsItsHolders(t *testing.T) {
	f := newFixture()
	w := f.BeginWait(sessionLock("a"), route("cart"))
	for i := range 10 * maxShares {
		f.observe("a", fmt.Sprint(i), f.nowMS)
		f.nowMS++
	}
	if len(w.shares) != maxShares+1 || w.End(true) != Other {
		t.Errorf("%d shares", len(w.shares))
	}
}

func TestQuery_HidesSessionsOfOtherUsers(t *testing.T) {
	f := newFixture()
	f.block("own", route("cart"), 3)
	f.block("named", Route{Tenant: "shop", Name: "cart"}, 2)
	f.block("foreign", Route{Tenant: "shop", Session: true, User: "eve", Name: "cart"}, 1)
	got := BuildReport(Query{Tenant: "shop", User: "www"}, f.Sample).Routes
	if len(got) != 2 || got[0].Route != "own" || got[1].Route != "named" {
		t.Errorf("routes = %+v", got)
	}
}

// An uncontended cycle that writes the session records this much.
func BenchmarkRecordCycle(b *testing.B) {
	started := time.Now()
	r := NewRecorder(func() time.Duration { return time.Since(started) })
	cart := route("/srv/www/shop/public/cart.php")
	b.ReportAllocs()
	for b.Loop() {
		r.RecordChange(cart)
		r.RecordHold(cart, PlainPHP, 0, true)
	}
}
