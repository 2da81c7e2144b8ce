package readlease

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

const (
	server = 1
	node   = 2

	tickInterval = 100 * time.Millisecond
	probation    = 30 * time.Second
)

// fixture connects a holder and the leader of group 0. The test delivers their messages.
type fixture struct {
	t           *testing.T
	now         int64
	leaderUntil int64
	holder      *Holder
	grantor     *Grantor
	requests    []*Request
	responses   []*Response

	// The grantor's reports.
	delays, probations []string

	// The holder's cache.
	invalidated []uint64
	resets      int
	expiry      int64
}

func (f *fixture) Invalidate(_ int, stale command.Invalidation) {
	f.invalidated = append(f.invalidated, stale.Hash)
}

func (f *fixture) InvalidateGroup(int) { f.resets++ }

func (f *fixture) SetLeaseExpiry(_ int, expiresAt int64) { f.expiry = expiresAt }

// newFixture returns a fixture whose holder has a lease.
func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, now: 1_000_000, leaderUntil: 1 << 60}
	now := func() int64 { return f.now }
	f.holder = NewHolder(HolderConfig{
		ID: 7, Cache: f, Clock: now, Send: func(_ uint64, r *Request) { f.requests = append(f.requests, r) },
	})
	f.grantor = NewGrantor(GrantorConfig{
		Clock: now, OnSettled: func(int, uint64) {}, Send: func(_ uint64, r *Response) { f.responses = append(f.responses, r) },
		TickInterval: tickInterval, Probation: probation, NameOf: func(id uint64) string { return fmt.Sprint("node", id) },
		OnDelay:     func(name string, delay time.Duration) { f.delays = append(f.delays, fmt.Sprint(name, " ", delay)) },
		OnProbation: func(name string) { f.probations = append(f.probations, name) },
		LeaderUntil: func(group int) int64 {
			if group != 0 {
				return 0
			}
			return f.leaderUntil
		},
	})
	f.holder.LeaseOf(0)
	f.tick(0)
	return f
}

func (f *fixture) deliverRequests() {
	for _, request := range f.requests {
		f.grantor.Handle(node, request)
	}
	f.requests = nil
}

func (f *fixture) deliver() {
	for len(f.requests)+len(f.responses) > 0 {
		f.deliverRequests()
		for _, response := range f.responses {
			f.holder.Handle(server, response)
		}
		f.responses = nil
	}
}

// tickWithoutResponses advances the time and lets the holder's renewal arrive.
func (f *fixture) tickWithoutResponses(ms int64) {
	f.now += ms
	f.grantor.Tick()
	f.holder.Tick([]uint64{server})
	f.deliverRequests()
}

func (f *fixture) tick(ms int64) {
	f.tickWithoutResponses(ms)
	f.deliver()
}

func (f *fixture) fill(key string) bool {
	fill := &command.Fill{Header: command.Header{Key: []byte(key)}, Lease: f.holder.LeaseOf(0)}
	return f.grantor.TrackFill(0, fill, time.Minute)
}

func hashOf(key string) uint64 { return command.KeyHash("", []byte(key)) }

// write reports whether the response has to wait.
func (f *fixture) write(key string) bool {
	f.grantor.Invalidate(0, command.Invalidation{Scope: command.ScopeKey, Hash: hashOf(key)})
	return f.isBlocked()
}

func (f *fixture) isBlocked() bool {
	_, pending := f.grantor.Barrier(0)
	return pending
}

func (f *fixture) require(condition bool, what string) {
	f.t.Helper()
	if !condition {
		f.t.Fatalf("want %s", what)
	}
}

func TestLease_EndsFirstAtTheHolder(t *testing.T) {
	f := newFixture(t)
	sentAt := f.now
	f.holder.Tick([]uint64{server})
	f.now += 200 // the request is delayed
	f.deliver()
	f.require(f.expiry > f.now && f.expiry < sentAt+Duration.Milliseconds(), "a lease that is measured from the request, less a margin")
}

func TestLease_EndsWithinTheLeaderLease(t *testing.T) {
	f := newFixture(t)
	f.leaderUntil = f.now + 600
	f.tick(300)
	f.require(f.expiry > f.now+200 && f.expiry < f.leaderUntil, "an extension up to the leader lease")
}

func TestLease_RenewalAfterExpiryResetsTheCache(t *testing.T) {
	f := newFixture(t)
	f.fill("a")
	old := f.holder.LeaseOf(0)
	f.holder.Tick([]uint64{server})
	f.now += Duration.Milliseconds()
	f.require(!f.write("a"), "no wait for an expired lease")
	f.deliverRequests() // the delayed request must not revive the lease
	f.require(f.responses[0].Updates[0].Lease != old, "a new lease ID")
	f.tick(0)
	f.require(f.resets == 2 && f.expiry > f.now, "a reset before the next lease")
	f.require(!f.grantor.TrackFill(0, &command.Fill{Lease: old}, time.Minute), "no caching under the old lease")
}

func TestHolder_IgnoresDelayedAndForeignGrants(t *testing.T) {
	f := newFixture(t)
	current := f.holder.LeaseOf(0)
	update := []Update{{Lease: 99, Millis: 500}}
	f.holder.Handle(server, &Response{Holder: 7, SentAt: f.now - 500, Updates: update})
	f.holder.Handle(server, &Response{Holder: 8, SentAt: f.now, Updates: update})
	f.require(f.holder.LeaseOf(0) == current, "the current lease to remain")
}

func TestInvalidation_LostMessageIsRepeatedWithTheRenewal(t *testing.T) {
	f := newFixture(t)
	f.fill("a")
	f.fill("b")
	f.write("a")
	f.responses = nil
	f.write("b")
	f.deliver()
	f.require(f.isBlocked(), "no acknowledgment after a gap")
	f.tick(100)
	f.require(!f.isBlocked() && slices.Equal(f.invalidated, []uint64{hashOf("a"), hashOf("b")}), "both invalidations")
}

func TestInvalidation_WaitsOnlyForTheLeaseThatPrecededIt(t *testing.T) {
	f := newFixture(t)
	f.fill("a")
	f.write("a")
	for range 5 { // the holder keeps renewing, but receives nothing
		f.require(f.isBlocked(), "a wait while the lease lasts")
		f.tickWithoutResponses(100)
		f.responses = nil
	}
	f.require(!f.isBlocked() && f.expiry < f.now, "the wait to end with the holder's lease")
}

// pauseDuringWrite writes a cached key while the holder is paused, and lets the holder recover.
func (f *fixture) pauseDuringWrite(pause, recovery time.Duration) {
	f.fill("a")
	f.write("a")
	for range pause / tickInterval {
		f.now += tickInterval.Milliseconds()
		f.grantor.Tick()
	}
	f.deliver()
	for range recovery / tickInterval {
		f.tick(tickInterval.Milliseconds())
	}
}

func TestProbation_BeginsWhenTheDelayBudgetIsExhausted(t *testing.T) {
	for name, tc := range map[string]struct {
		pause, recovery time.Duration
		pauses          int
		wantLease       bool
	}{
		"many short pauses":    {pause: 200 * time.Millisecond, recovery: time.Second, pauses: 50, wantLease: true},
		"one very long pause":  {pause: time.Minute, recovery: time.Second, pauses: 1, wantLease: true},
		"rare long pauses":     {pause: time.Second, recovery: probation, pauses: 10, wantLease: true},
		"repeated long pauses": {pause: 400 * time.Millisecond, recovery: time.Second, pauses: 2, wantLease: false},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			for range tc.pauses {
				f.require(f.fill("a"), "a lease before each pause")
				f.pauseDuringWrite(tc.pause, tc.recovery)
			}
			if hasLease := f.fill("a"); hasLease != tc.wantLease {
				t.Errorf("the node has a lease: %v, want %v", hasLease, tc.wantLease)
			}
		})
	}
}

// Each write comes late in a pause of 400 ms, so it waits for less than the tolerated delay.
func TestProbation_ChargesSilentNodeForShortWaits(t *testing.T) {
	f := newFixture(t)
	pauses := 0
	for ; f.fill("a") && pauses < 100; pauses++ {
		for tick := range 4 {
			if tick == 2 {
				f.write("a")
			}
			f.now += tickInterval.Milliseconds()
			f.grantor.Tick()
		}
		f.deliver()
		f.tick(tickInterval.Milliseconds())
	}
	if pauses != 2 {
		t.Errorf("the probation began after %d pauses, want 2", pauses)
	}
}

// As in a traffic spike, the node keeps renewing its lease, and acknowledges each invalidation late.
func TestProbation_ChargesBusyNodeOnlyBeyondToleratedDelay(t *testing.T) {
	for delay, wantWrites := range map[time.Duration]int{200 * time.Millisecond: 100, 300 * time.Millisecond: 6} {
		f := newFixture(t)
		writes := 0
		for ; f.fill("a") && writes < 100 && len(f.probations) == 0; writes++ {
			f.write("a")
			for range delay / tickInterval {
				f.tickWithoutResponses(tickInterval.Milliseconds())
			}
			f.deliver()
		}
		if writes != wantWrites {
			t.Errorf("with a delay of %v, the node kept its lease for %d writes, want %d", delay, writes, wantWrites)
		}
	}
}

// The waits of the two nodes overlap, so the first one's delivery stays queued behind the other's.
func TestProbation_SparesNodeWhoseLeaseHasExpired(t *testing.T) {
	const otherNode, otherHolder = 3, 8
	f := newFixture(t)
	f.fill("a")
	f.now += 300
	f.grantor.Handle(otherNode, &Request{Holder: otherHolder, SentAt: f.now})
	otherLease := f.responses[0].Updates[0].Lease
	f.grantor.TrackFill(0, &command.Fill{Header: command.Header{Key: []byte("b")}, Lease: otherLease}, time.Minute)
	f.write("b")
	f.write("a")
	for f.isBlocked() {
		f.now += tickInterval.Milliseconds()
		f.grantor.Tick()
	}
	f.require(f.grantor.health.nodes[node].delays.IsFull(f.now), "no charge for the other node's delay")
	f.require(!f.grantor.health.nodes[otherNode].delays.IsFull(f.now), "a charge for the other node")
}

func TestTick_ReportsDelaysAndTheStartOfProbation(t *testing.T) {
	f := newFixture(t)
	f.pauseDuringWrite(200*time.Millisecond, time.Second)
	f.require(slices.Equal(f.delays, []string{"node2 100ms", "node2 200ms"}), "a report at each tick of the wait")
	for range 10 {
		f.pauseDuringWrite(400*time.Millisecond, time.Second)
	}
	f.require(slices.Equal(f.probations, []string{"node2"}), "one report of the probation")
	f.tick(time.Hour.Milliseconds())
	f.require(len(f.grantor.health.nodes) == 0, "no state for a node that has recovered")
}

func TestProbation_PausedServerBlamesNobody(t *testing.T) {
	f := newFixture(t)
	for range 10 {
		f.require(f.fill("a"), "a lease")
		f.write("a")
		f.tick(400) // the acknowledgment is read after the first tick
	}
}

func TestInvalidation_ReachesReadersForTheirMaximumAge(t *testing.T) {
	f := newFixture(t)
	for range retentionMillis/100 - 1 { // the read is tracked just before a period ends
		f.holder.LeaseOf(0)
		f.tick(100)
	}
	f.fill("a")
	for range command.MaxCacheAge / (100 * time.Millisecond) {
		f.tick(100)
	}
	f.require(!f.write("b") && f.write("a"), "a wait for the cached key only")
}

func TestInvalidation_FlushReachesOnlyTheTenantsReaders(t *testing.T) {
	f := newFixture(t)
	f.fill("a")
	f.grantor.Invalidate(0, command.Invalidation{Tenant: "other"})
	f.require(!f.isBlocked(), "no wait for another tenant's flush")
	f.grantor.Invalidate(0, command.Invalidation{Scope: command.ScopeBucket})
	f.require(f.isBlocked(), "a wait for the flush")
}

func TestTrackFill_IsBounded(t *testing.T) {
	f := newFixture(t)
	for i := range maxTrackedKeys {
		f.require(f.fill(fmt.Sprint(i)), "the read to be tracked")
	}
	f.require(!f.fill("another") && f.fill("0"), "only tracked keys to be cacheable")
}

func TestHolder_StopEndsHitsBeforeItReleases(t *testing.T) {
	f := newFixture(t)
	f.fill("a")
	f.write("a")
	f.tickWithoutResponses(100)
	release := f.holder.Stop()
	f.deliver() // a renewal that was in flight
	f.require(f.expiry == 0, "no hits")
	f.grantor.Handle(node, release)
	f.require(!f.isBlocked() && !f.grantor.HasLeases(0), "no wait for a returned lease")
}

func TestHolder_IdleNodeSendsNothing(t *testing.T) {
	f := newFixture(t)
	f.now += retentionMillis
	f.holder.Tick([]uint64{server})
	f.require(len(f.requests) == 0, "no renewal")
}
