package replica

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

// Keys of simulation.eventCounts other than fault names.
const (
	eventEviction         = "(sweeps after an eviction)"
	eventAbandonedAttempt = "(attempts without a response)"
	eventMembershipChange = "(membership changes)"
	eventRenewal          = "(renewals)"
	eventComparison       = "(replica comparisons)"
)

const housekeepingInterval = 500 * time.Millisecond

// repeat calls f at an interval until *stopped is true.
func (sim *simulation) repeat(interval time.Duration, stopped *bool, f func()) {
	sim.schedule(interval.Milliseconds(), func() {
		if !*stopped {
			f()
			sim.repeat(interval, stopped, f)
		}
	})
}

// sweep sweeps all shards as the daemon does.
func (node *simNode) sweep() {
	for shard := range command.Shards {
		if _, err := node.engine.Sweep(&command.Sweep{Shard: shard, Limit: 1000}); err != nil {
			node.sim.t.Fatalf("node %d: sweep: %v", node.index, err)
		}
	}
}

// runHousekeeping does what a daemon does with its own store, whether it leads or not: it sweeps,
// and reads the store by its local clock for the status page.
func (node *simNode) runHousekeeping() {
	node.sim.sweep(node)
	if node.sim.random.Int64N(node.sim.pace) != 0 {
		return
	}
	ops := []command.Op{command.OpListOldestLocks, command.OpListHeldLocks, command.OpListKeyspaces}
	for _, op := range ops {
		node.store.Apply(commandtest.New(op, commandtest.Args{"Now": node.clock(), "Limit": 1000}))
	}
	if commandtest.Run(node.store.Apply,
		&command.GetStats{Header: command.Header{Now: node.clock()}}).Response.Evicted > 0 {
		node.sim.eventCounts[eventEviction]++
	}
}

// startExpiryWorkloads starts housekeeping, random operations, renewing clients and the replica
// checker. They run until *stopped is true. The returned function reports their violations.
func (sim *simulation) startExpiryWorkloads(stopped *bool) (violations func() []string) {
	checker := &replicaChecker{seen: make(map[groupIndex]replicaDump)}
	sim.repeat(housekeepingInterval, stopped, func() {
		for _, node := range sim.nodes {
			if node.engine == nil {
				continue
			}
			node.after(0, func() { // a paused node does it when it resumes
				node.runHousekeeping()
				for group := sim.random.IntN(int(sim.pace)); group < Groups; group += int(sim.pace) {
					checker.checkReplica(node, group)
				}
			})
		}
	})
	operations := newOpWorkload(sim)
	sim.repeat(time.Duration(sim.pace)*10*time.Millisecond, stopped, operations.sendRandomOperation)
	sim.repeat(time.Duration(sim.pace)*Tick/2, stopped, func() {
		for _, node := range sim.nodes {
			checker.checkReplica(node, operations.group)
		}
	})
	renewals := &renewalWorkload{sim: sim, stopped: stopped}
	for _, kind := range slices.Repeat(renewableKinds, max(1, 8/int(sim.pace))) {
		renewals.create(kind)
	}
	return func() []string { return slices.Concat(renewals.violations, checker.violations) }
}

// checkReclamation advances all clocks past every deadline, including those of tombstones, and
// verifies that the leaders' sweeps leave no expired entry on any replica.
func (sim *simulation) checkReclamation() (violations []string) {
	running := slices.DeleteFunc(slices.Clone(sim.nodes), func(node *simNode) bool {
		return node.engine == nil
	})
	for _, node := range running {
		node.skew += (24 * time.Hour).Milliseconds()
	}
	for range 6 { // leaders first have to renew their leases
		sim.advance(housekeepingInterval.Milliseconds())
		for _, node := range running {
			node.sweep()
		}
	}
	sim.awaitConvergence()
	if diff := sim.diffReplicas(); diff != "" {
		violations = append(violations, diff)
	}
	for _, node := range running {
		for shard := range command.Shards {
			c := &command.Sweep{Header: command.Header{Now: node.engine.shardClock(shard)}, Shard: shard, Limit: 1}
			if node.engine.groups[membership.GroupOf(shard)].isConfigured() &&
				commandtest.Run(node.store.Apply, c).Response.Count > 0 {
				violations = append(violations,
					fmt.Sprintf("node %d retains expired entries in shard %d", node.index, shard))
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

// forKey clones a command template for the given key, with a TTL of simLease.
func forKey(c command.Command, key []byte) command.Command {
	return commandtest.Set(command.Clone(c), commandtest.Args{
		"Keyspace": simKeyspace, "Key": key, "Value": "owner", "TTLMillis": simLease,
		"Lease": simLease * time.Millisecond,
	})
}

// renewalWorkload verifies that no entry disappears before its acknowledged deadline.
type renewalWorkload struct {
	sim        *simulation
	stopped    *bool
	created    int
	violations []string
}

const violationExpiredEarly = "expired early"

// create creates an entry and renews it until it is gone. Renewals do not wait for each other, so
// one that is stuck on a paused node does not let the lease expire.
func (l *renewalWorkload) create(kind renewable) {
	sim := l.sim
	l.created++
	key := fmt.Append(nil, kind.name, l.created)
	var deadline int64 // acknowledged, ms
	gone := false
	send := func(c command.Command) {
		sent := sim.now
		promised := deadline
		sim.randomNode().sendRequest(forKey(c, key), func(r command.Result, err error) {
			switch {
			case err != nil || gone:
			case r.Applied:
				sim.eventCounts[eventRenewal]++
				// The margin allows for the slewing of the group's clock.
				deadline = max(deadline, sent+simLease-simLease/20)
			default:
				if sim.now < promised {
					l.violations = append(l.violations, fmt.Sprintf("%d: %s %s by %d ms",
						sim.now, key, violationExpiredEarly, promised-sim.now))
				}
				gone = true
				l.create(kind)
			}
		})
	}
	send(kind.create)
	sim.repeat(simLease*time.Millisecond/10, &gone, func() {
		if !*l.stopped {
			send(kind.renew)
		}
	})
}

// sweepWithoutLog is an injected bug: each node drops expired entries locally, a minute late if it
// knows that it is a follower.
func (node *simNode) sweepWithoutLog() {
	e := node.engine
	node.store.OnShardChange(nil, e.mayEvict)
	defer node.store.OnShardChange(e.bufferRecord, e.mayEvict)
	for shard := range command.Shards {
		g := &e.groups[membership.GroupOf(shard)]
		now := g.clock.now(node.clock())
		if g.leadership.Load() == nil {
			now -= time.Minute.Milliseconds()
		}
		c := &command.Sweep{Header: command.Header{Now: now}, Shard: shard, Limit: 1000}
		node.store.Apply(c)
	}
}

// pauseEachNode pauses the nodes in turn for longer than a lease, and returns the violations.
func (sim *simulation) pauseEachNode() string {
	sim.awaitConvergence()
	violations := sim.startExpiryWorkloads(new(false))
	sim.advance(simLease)
	for _, node := range sim.nodes {
		node.pausedUntil = sim.now + 2*simLease
		sim.advance(4 * simLease) // leadership returns to the node
	}
	return strings.Join(violations(), "\n")
}

func TestExpiry_PausedNodesKeepRenewedEntries(t *testing.T) {
	if violations := newSimulation(t, 1, 3).pauseEachNode(); violations != "" {
		t.Errorf("%.2000s", violations)
	}
}

// Both the replica checker and the clients must detect the injected bug.
func TestSimulation_DetectsUnloggedExpiry(t *testing.T) {
	sim := newSimulation(t, 1, 3, func(sim *simulation) { sim.sweep = (*simNode).sweepWithoutLog })
	violations := sim.pauseEachNode()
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
		sim := newSimulation(t, 1, 3)
		sim.awaitConvergence()
		key := keysInGroup(0, 1)[0]
		sim.mustExecute(sim.nodes[0], forKey(kind.create, key))
		sim.advance(simLease + 100)
		leader, others := sim.leaderOf(0)
		if sim.mustExecute(leader, forKey(kind.read, key)).Found {
			t.Fatalf("%s did not expire", kind.name)
		}
		leader.kill()
		for _, node := range others {
			node.kill()
			node.skew -= time.Minute.Milliseconds()
			node.start()
		}
		sim.advance(5000)
		if sim.mustExecute(others[0], forKey(kind.renew, key)).Applied {
			t.Errorf("%s was renewed after a client saw it expire", kind.name)
		}
	}
}

func TestExpiry_NodeWithoutQuorumRemovesNothing(t *testing.T) {
	sim := newSimulation(t, 1, 3)
	sim.awaitConvergence()
	for _, kind := range renewableKinds {
		sim.mustExecute(sim.nodes[0], forKey(kind.create, keysInGroup(0, 1)[0]))
	}
	sim.awaitConvergence()
	for _, node := range sim.nodes { // as after a long pause: the leader has not stepped down yet
		node.skew += time.Hour.Milliseconds()
		node.runHousekeeping()
		if got := node.dumpGroup(0); len(got) != len(renewableKinds) {
			t.Errorf("node %d has only %q", node.index, got)
		}
	}
}

// The leader restarts with a stepped wall clock, and is elected again before it has seen a heartbeat.
func TestExpiry_ClockStepDuringRestartKeepsLeases(t *testing.T) {
	for _, step := range []time.Duration{2 * time.Hour, -2 * time.Hour} {
		for _, restartAll := range []bool{false, true} {
			sim := newSimulation(t, 1, 3)
			sim.awaitConvergence()
			sim.advance(3000)
			leader, others := sim.leaderOf(0)
			sim.isolate(others[1].index)
			lock := setnx(keysInGroup(0, 1)[0], 1)
			lock.TTLMillis = 20_000
			sim.mustExecute(leader, lock)
			others[0].engine.groups[0].markDiverged("injected by test") // so that it does not campaign
			leader.skew += step.Milliseconds()
			leader.kill()
			leader.start()
			if restartAll {
				sim.restartAll()
			}
			clear(sim.blockedLinks)
			sim.advance(10_000)
			if sim.mustExecute(others[0], lock).Applied {
				t.Errorf("step %v, restart all %v: the lease ended early", step, restartAll)
			}
			sim.advance(15_000)
			if !sim.mustExecute(others[0], lock).Applied {
				t.Errorf("step %v, restart all %v: the lease was extended", step, restartAll)
			}
		}
	}
}

// Groups led by the same node can have different clocks, inherited from their previous leaders.
func TestExpiry_CommandAcrossGroupsUsesEachGroupsClock(t *testing.T) {
	sim := newSimulation(t, 1, 1)
	sim.awaitConvergence()
	node := sim.nodes[0]
	node.engine.groups[1].clock.offset.Store(time.Hour.Milliseconds())
	key := keysInGroup(0, 1)[0]
	otherKey := keysInGroup(1, 1)[0]
	for _, kind := range renewableKinds {
		sim.mustExecute(node, forKey(kind.create, key))
	}
	ops := []command.Op{command.OpScan, command.OpListLocks, command.OpListSessions, command.OpRandomKey}
	for _, op := range ops {
		c := commandtest.New(op, commandtest.Args{"Keyspace": simKeyspace, "Limit": 10})
		sim.mustExecute(node, c)
		if commandtest.CountListed(c) != 1 {
			t.Errorf("operation %d misses a live entry", op)
		}
	}
	for _, kind := range renewableKinds {
		// The write makes the store estimate the response first, which also reads the key.
		batch := []command.Command{setnx(otherKey, 1), forKey(kind.read, key)}
		c := &command.Batch{Header: command.Header{Keyspace: simKeyspace}, Commands: batch}
		sim.mustExecute(node, c)
		if !c.Response.Results[1].Found {
			t.Errorf("a batch expired a live %s", kind.name)
		}
	}
}

func TestExpiry_DelayedRenewalDoesNotShortenLease(t *testing.T) {
	for _, kind := range renewableKinds {
		sim := newSimulation(t, 1, 1)
		sim.awaitConvergence()
		node := sim.nodes[0]
		key := []byte("k")
		sim.mustExecute(node, forKey(kind.create, key))
		node.engine.cfg.failpoints.stall = func() { // a retry overtakes the stalled renewal
			node.engine.cfg.failpoints.stall = nil
			sim.advance(simLease * 2 / 3)
			sim.mustExecute(node, forKey(kind.renew, key))
		}
		if _, _, err := node.engine.Execute(forKey(kind.renew, key)); err != nil {
			t.Fatal(err)
		}
		sim.advance(simLease * 2 / 3)
		if !sim.mustExecute(node, forKey(kind.read, key)).Found {
			t.Errorf("%s expired before its acknowledged deadline", kind.name)
		}
	}
}
