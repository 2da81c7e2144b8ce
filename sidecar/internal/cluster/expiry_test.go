package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// Keys of world.struck that count events other than faults.
const (
	eventEviction   = "(sweeps after an eviction)"
	eventRenewal    = "(renewals)"
	eventComparison = "(replica comparisons)"
)

const housekeepingInterval = 500 * time.Millisecond

// repeat calls f at an interval until *stopped is true.
func (w *world) repeat(interval time.Duration, stopped *bool, f func()) {
	w.at(interval.Milliseconds(), func() {
		if !*stopped {
			f()
			w.repeat(interval, stopped, f)
		}
	})
}

// sweep sweeps all shards as the daemon does.
func (h *simHost) sweep() {
	executor := NewExecutor(Routing{Engine: h.engine})
	if _, err := command.SweepAll(h.w.t.Context(), executor, 1000); err != nil {
		h.w.t.Fatalf("node %d: sweep: %v", h.index, err)
	}
}

// runHousekeeping does what a daemon does with its own store, whether it leads or not: it sweeps,
// and reads the store by its local clock for the status page.
func (h *simHost) runHousekeeping() {
	h.w.sweep(h)
	ops := []command.Op{command.OpListOldestLocks, command.OpListHeldLocks, command.OpListKeyspaces}
	for _, op := range ops {
		h.store.Apply(commandtest.New(op, commandtest.Args{"Now": h.clock(), "Limit": 1000}))
	}
	if commandtest.Run(h.store.Apply, &command.GetStats{Header: command.Header{Now: h.clock()}}).Response.Evicted > 0 {
		h.w.struck[eventEviction]++
	}
}

// startExpiryWorkloads starts housekeeping, random operations, renewing clients and the replica
// checker. They run until *stopped is true. The returned function reports their violations.
func (w *world) startExpiryWorkloads(stopped *bool) (violations func() []string) {
	checker := &replicaChecker{seen: make(map[groupIndex]replicaDump)}
	w.repeat(housekeepingInterval, stopped, func() {
		for _, h := range w.hosts {
			if h.engine == nil {
				continue
			}
			h.after(0, func() { // a paused node does it when it resumes
				h.runHousekeeping()
				for group := range Groups {
					checker.checkReplica(h, group)
				}
			})
		}
	})
	operations := newOpWorkload(w)
	w.repeat(10*time.Millisecond, stopped, operations.sendRandomOperation)
	w.repeat(Tick/2, stopped, func() {
		for _, h := range w.hosts {
			checker.checkReplica(h, operations.group)
		}
	})
	renewals := &renewalWorkload{w: w, stopped: stopped}
	for _, kind := range slices.Repeat(renewableKinds, 8) {
		renewals.create(kind)
	}
	return func() []string { return slices.Concat(renewals.violations, checker.violations) }
}

// checkReclamation advances all clocks past every deadline, including those of tombstones, and
// verifies that the leaders' sweeps leave no expired entry on any replica.
func (w *world) checkReclamation() (violations []string) {
	running := slices.DeleteFunc(slices.Clone(w.hosts), func(h *simHost) bool {
		return h.engine == nil
	})
	for _, h := range running {
		h.skew += (24 * time.Hour).Milliseconds()
	}
	for range 6 { // leaders first have to renew their leases
		w.pass(housekeepingInterval.Milliseconds())
		for _, h := range running {
			h.sweep()
		}
	}
	w.settle()
	if diff := w.compare(); diff != "" {
		violations = append(violations, diff)
	}
	for _, h := range running {
		for shard := range command.Shards {
			c := &command.Sweep{Header: command.Header{Now: h.clock()}, Shard: shard, Limit: 1}
			if h.engine.groups[groupOf(shard)].hasPart() && commandtest.Run(h.store.Apply, c).Response.Count > 0 {
				violations = append(violations,
					fmt.Sprintf("node %d retains expired entries in shard %d", h.index, shard))
			}
		}
	}
	return violations
}

// renewable is a kind of entry that a client creates once and then keeps alive.
type renewable struct {
	name                string
	create, renew, read command.Command
}

var renewableKinds = []renewable{
	{
		name:   "setnx",
		create: &command.Set{If: command.IfAbsent},
		renew:  &command.Expire{If: command.IfEqual, Expected: []byte("owner")},
		read:   &command.Get{},
	},
	{
		name:   "lock",
		create: &command.LockAcquire{Claim: command.Claim{Token: []byte("owner")}},
		renew:  &command.LockRenew{Token: []byte("owner")},
		read:   &command.LockInspect{},
	},
	{
		name:   "session",
		create: &command.SessionCommit{},
		renew:  &command.SessionCommit{Touch: true},
		read:   &command.SessionExists{},
	},
}

// forKey completes a command of a renewable. The entry lives for simLease.
func forKey(c command.Command, key []byte) command.Command {
	return commandtest.Set(command.Clone(c), commandtest.Args{
		"Keyspace": simSpace, "Key": key, "Value": "owner", "TTLMillis": simLease, "Lease": simLease * time.Millisecond,
	})
}

// renewalWorkload verifies that no entry disappears before its acknowledged deadline.
type renewalWorkload struct {
	w          *world
	stopped    *bool
	created    int
	violations []string
}

const violationExpiredEarly = "expired early"

// create creates an entry and renews it until it is gone. Renewals do not wait for each other, so
// one that is stuck on a paused node does not cost the lease.
func (l *renewalWorkload) create(kind renewable) {
	w := l.w
	l.created++
	key := fmt.Append(nil, kind.name, l.created)
	var deadline int64 // acknowledged, ms
	gone := false
	send := func(c command.Command) {
		sent, promised := w.now, deadline
		w.any().ask(forKey(c, key), func(r command.Result, err error) {
			switch {
			case err != nil || gone:
			case r.Applied:
				w.struck[eventRenewal]++
				// The margin allows for the slewing of the group's clock.
				deadline = max(deadline, sent+simLease-simLease/20)
			default:
				if w.now < promised {
					l.violations = append(l.violations, fmt.Sprintf("%d: %s %s by %d ms",
						w.now, key, violationExpiredEarly, promised-w.now))
				}
				gone = true
				l.create(kind)
			}
		})
	}
	send(kind.create)
	w.repeat(simLease*time.Millisecond/10, &gone, func() {
		if !*l.stopped {
			send(kind.renew)
		}
	})
}

// sweepWithoutLog is a planted bug: each node drops expired entries on its own, a minute late if it
// knows that it is a follower.
func (h *simHost) sweepWithoutLog() {
	e := h.engine
	h.store.OnCopy(nil, e.mayEvict)
	defer h.store.OnCopy(e.record, e.mayEvict)
	for shard := range command.Shards {
		g := &e.groups[groupOf(shard)]
		now := g.clock.now(h.clock())
		if g.lead.Load() == nil {
			now -= time.Minute.Milliseconds()
		}
		c := &command.Sweep{Header: command.Header{Now: now}, Shard: shard, Limit: 1000}
		h.store.Apply(c)
	}
}

// pauseEachNode pauses the nodes in turn for longer than a lease, and returns the violations.
func (w *world) pauseEachNode() string {
	w.settle()
	violations := w.startExpiryWorkloads(new(false))
	w.pass(simLease)
	for _, h := range w.hosts {
		h.paused = w.now + 2*simLease
		w.pass(4 * simLease) // leadership returns to the node
	}
	return strings.Join(violations(), "\n")
}

func TestExpiry_PausedNodesKeepRenewedEntries(t *testing.T) {
	if violations := newWorld(t, 1, 3).pauseEachNode(); violations != "" {
		t.Errorf("%.2000s", violations)
	}
}

// Both the replica checker and the clients must notice the planted bug.
func TestSimulation_DetectsUnloggedExpiry(t *testing.T) {
	w := newWorld(t, 1, 3, func(w *world) { w.sweep = (*simHost).sweepWithoutLog })
	violations := w.pauseEachNode()
	for _, want := range []string{violationDiverged, violationExpiredEarly} {
		count := strings.Count(violations, want)
		t.Logf("%s: %d times", want, count)
		if count == 0 {
			t.Errorf("the simulation did not report %q", want)
		}
	}
}

func TestExpiry_SeenByReadSurvivesFailover(t *testing.T) {
	for _, kind := range renewableKinds {
		w := newWorld(t, 1, 3)
		w.settle()
		key := keysOf(0, 1)[0]
		w.do(w.hosts[0], forKey(kind.create, key))
		w.pass(simLease + 100)
		leader, others := w.leaderOf(0)
		if w.do(leader, forKey(kind.read, key)).Found {
			t.Fatalf("%s did not expire", kind.name)
		}
		leader.kill()
		for _, h := range others {
			h.kill()
			h.skew -= time.Minute.Milliseconds()
			h.start()
		}
		w.pass(5000)
		if w.do(others[0], forKey(kind.renew, key)).Applied {
			t.Errorf("%s was renewed after a client saw it expire", kind.name)
		}
	}
}

func TestExpiry_NodeWithoutQuorumRemovesNothing(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.settle()
	for _, kind := range renewableKinds {
		w.do(w.hosts[0], forKey(kind.create, keysOf(0, 1)[0]))
	}
	w.settle()
	for _, h := range w.hosts { // as after a long pause: the leader has not stepped down yet
		h.skew += time.Hour.Milliseconds()
		h.runHousekeeping()
		if got := h.dumpGroup(0); len(got) != len(renewableKinds) {
			t.Errorf("node %d has only %q", h.index, got)
		}
	}
}

// No log expires the entries of a group that the node does not replicate.
func TestExpiry_DataWithoutReplicaIsCleared(t *testing.T) {
	w := newWorld(t, 1, 4)
	w.settle()
	standalone := store.New(store.Limits{})
	h := w.add(len(w.hosts))
	h.kill()
	standalone.OnChange(h.disk.Take)
	for group := range Groups {
		standalone.Apply(setnx(keysOf(group, 1)[0], 1))
	}
	h.start()
	w.pass(30_000)
	w.settle()
	if size := h.store.Size(); size != 0 {
		t.Errorf("the node retains %d bytes from before it joined", size)
	}
}

// Groups that one node leads have different clocks if their previous leaders had.
func TestExpiry_CommandAcrossGroupsUsesEachGroupsClock(t *testing.T) {
	w := newWorld(t, 1, 1)
	w.settle()
	h := w.hosts[0]
	h.engine.groups[1].clock.offset.Store(time.Hour.Milliseconds())
	key, otherKey := keysOf(0, 1)[0], keysOf(1, 1)[0]
	for _, kind := range renewableKinds {
		w.do(h, forKey(kind.create, key))
	}
	ops := []command.Op{command.OpScan, command.OpListLocks, command.OpListSessions, command.OpRandomKey}
	for _, op := range ops {
		c := commandtest.New(op, commandtest.Args{"Keyspace": simSpace, "Limit": 10})
		w.do(h, c)
		if commandtest.Listed(c) != 1 {
			t.Errorf("operation %d misses a live entry", op)
		}
	}
	for _, kind := range renewableKinds {
		// The write makes the store estimate the response first, which also reads the key.
		batch := []command.Command{setnx(otherKey, 1), forKey(kind.read, key)}
		c := &command.Batch{Header: command.Header{Keyspace: simSpace}, Commands: batch}
		w.do(h, c)
		if !c.Response.Results[1].Found {
			t.Errorf("a batch expired a live %s", kind.name)
		}
	}
}

func TestExpiry_DelayedRenewalDoesNotShortenLease(t *testing.T) {
	for _, kind := range renewableKinds {
		w := newWorld(t, 1, 1)
		w.settle()
		h, key := w.hosts[0], []byte("k")
		w.do(h, forKey(kind.create, key))
		h.engine.cfg.faults.stall = func() { // a retry overtakes the stalled renewal
			h.engine.cfg.faults.stall = nil
			w.pass(simLease * 2 / 3)
			w.do(h, forKey(kind.renew, key))
		}
		if _, _, err := h.engine.decide(forKey(kind.renew, key), h.id); err != nil {
			t.Fatal(err)
		}
		w.pass(simLease * 2 / 3)
		if !w.do(h, forKey(kind.read, key)).Found {
			t.Errorf("%s expired before its acknowledged deadline", kind.name)
		}
	}
}
