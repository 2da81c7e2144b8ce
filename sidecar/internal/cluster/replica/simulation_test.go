package replica

import (
	"flag"
	"fmt"
	"math"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestBootstrap_ReplicatesWithinOneSecond(t *testing.T) {
	for _, size := range []int{1, 2, 3, 5} {
		sim := newSimulation(t, 1, size)
		start := sim.now
		for sim.nodes[0].engine.Status().UnderReplicated > 0 && sim.now-start <= 1000 {
			sim.advance(10)
		}
		if elapsed := sim.now - start; elapsed > 1000 {
			t.Errorf("bootstrapping %d nodes took %d ms", size, elapsed)
		}
	}
}

// fault is an injectable failure. inject returns a function that heals it, or nil if the fault does
// not apply in the current state.
type fault struct {
	name   string
	inject func(sim *simulation) (end func())
}

// randomNode returns a server or an agent.
func (sim *simulation) randomNode() *simNode {
	if i := sim.random.IntN(len(sim.nodes) + len(sim.agents)); i < len(sim.agents) {
		return sim.agents[i]
	}
	return sim.randomServer()
}

func (sim *simulation) randomServer() *simNode {
	for {
		if node := sim.nodes[sim.random.IntN(len(sim.nodes))]; !node.removed {
			return node
		}
	}
}

var simFaults = []fault{
	{"kill", func(sim *simulation) func() {
		node := sim.randomNode()
		if node.routes == nil {
			return nil
		}
		node.kill()
		return node.start
	}},
	{"kill all", func(sim *simulation) func() {
		sim.restartAll()
		return func() {}
	}},
	{"pause", func(sim *simulation) func() {
		sim.randomServer().pausedUntil = sim.now + sim.random.Int64N(2*simLease)
		return func() {}
	}},
	{"pause any node", func(sim *simulation) func() {
		sim.randomNode().pausedUntil = sim.now + sim.random.Int64N(2*simLease)
		return func() {}
	}},
	{"graceful restart", func(sim *simulation) func() {
		node := sim.randomNode()
		if node.routes == nil {
			return nil
		}
		node.stopGracefully()
		return node.start
	}},
	{"leadership transfer", func(sim *simulation) func() {
		e := sim.randomServer().engine
		if e == nil {
			return nil
		}
		e.post(func() { e.draining = true })
		return func() { e.draining = false }
	}},
	{"link failure", func(sim *simulation) func() {
		a := sim.randomNode().index
		b := sim.randomServer().index
		sim.blockedLinks[[2]int{a, b}] = true
		sim.blockedLinks[[2]int{b, a}] = true
		return func() {
			delete(sim.blockedLinks, [2]int{a, b})
			delete(sim.blockedLinks, [2]int{b, a})
		}
	}},
	{"one-way link failure", func(sim *simulation) func() {
		a := sim.randomNode().index
		b := sim.randomNode().index
		sim.blockedLinks[[2]int{a, b}] = true
		return func() { delete(sim.blockedLinks, [2]int{a, b}) }
	}},
	{"isolate", func(sim *simulation) func() {
		sim.isolate(sim.randomServer().index)
		return func() { clear(sim.blockedLinks) }
	}},
	{"link stall", (*simulation).stallLink},
	{"slow link", func(sim *simulation) func() {
		node := sim.randomNode()
		node.bandwidth = 20 + 400*sim.random.Float64()
		return func() { node.bandwidth = simBandwidth }
	}},
	{"large values", (*simulation).writeLargeValues},
	{"large rename", (*simulation).renameLargeHash},
	{"pause during transfer", (*simulation).pauseDuringTransfer},
	{"crash during resync", alone((*simulation).crashDuringResync)},
	{"crash at end of move", alone((*simulation).crashAtEndOfMove)},
	{"leader change during snapshot", duringSnapshot((*simTransfer).changeLeader)},
	{"restart during snapshot", duringSnapshot((*simTransfer).restartOneSide)},
	{"stall during snapshot", duringSnapshot((*simTransfer).stall)},
	{"packet loss", func(sim *simulation) func() {
		sim.lossRate = sim.random.Float64() / 5
		return func() { sim.lossRate = 0 }
	}},
	{"slow disk", func(sim *simulation) func() {
		d := sim.randomServer().disk
		d.latency = 1 + sim.random.Int64N(3000)
		return func() { d.latency = 0 }
	}},
	{"full disk", func(sim *simulation) func() {
		d := sim.randomServer().disk
		d.full = true
		return func() { d.full = false }
	}},
	{"add server", func(sim *simulation) func() {
		if len(sim.nodes) > 6 {
			return nil
		}
		return sim.injectChange(membership.Change{Add: sim.addNode(len(sim.nodes)).name}, nil)
	}},
	{"remove server", func(sim *simulation) func() {
		old := sim.randomServer()
		return sim.injectChange(membership.Change{Remove: old.name}, old)
	}},
	{"replace server", func(sim *simulation) func() {
		if len(sim.nodes) > 6 {
			return nil
		}
		old := sim.randomServer()
		return sim.injectChange(membership.Change{Add: sim.addNode(len(sim.nodes)).name, Remove: old.name}, old)
	}},
	{"set replicas", func(sim *simulation) func() {
		return sim.injectChange(membership.Change{Replicas: 3 + 2*sim.random.IntN(2)}, nil)
	}},
	// The daemon's clock is monotonic, so a step of the wall clock takes effect at the next start.
	{"clock step", func(sim *simulation) func() {
		node := sim.randomServer()
		if !sim.canTolerateClockStep() {
			return nil
		}
		node.kill()
		node.skew += (sim.random.Int64N(4)-2)*time.Hour.Milliseconds() + sim.random.Int64N(time.Hour.Milliseconds())
		node.start()
		return func() {}
	}},
	{"power failure", func(sim *simulation) func() { // of any number of servers, usually a majority
		var failed []*simNode
		for _, node := range sim.nodes {
			if node.engine != nil && sim.random.IntN(4) != 0 {
				node.losePower()
				failed = append(failed, node)
			}
		}
		return func() {
			for _, node := range failed {
				node.start()
			}
		}
	}},
	{"disk loss", func(sim *simulation) func() {
		node := sim.randomServer()
		if !sim.canTolerateDataLoss() || !sim.advanceUpTo(500, sim.areAllReplicasCurrent) || !sim.canTolerateDataLoss() {
			return nil
		}
		node.kill()
		node.replaceDisk()
		return node.start
	}},
	{"panic", func(sim *simulation) func() { // a deterministic bug hits several replicas of a group
		for range Groups / 4 {
			group := sim.random.IntN(Groups)
			for _, node := range sim.nodes {
				if node.engine != nil && sim.random.IntN(2) == 0 {
					node.panicInGroup(group)
				}
			}
		}
		return func() {}
	}},
}

// alone injects a fault only into a healthy cluster, so that it can verify the cluster's availability.
func alone(inject func(*simulation) func()) func(*simulation) func() {
	return func(sim *simulation) func() {
		sim.healAll()
		isHealthy := func() bool {
			isPaused := func(node *simNode) bool { return sim.now < node.pausedUntil }
			return sim.now%Tick.Milliseconds() == 0 && !slices.ContainsFunc(sim.nodes, isPaused) && sim.canTolerateDataLoss()
		}
		if !sim.advanceUpTo(3000, isHealthy) {
			return nil
		}
		return inject(sim)
	}
}

func (sim *simulation) healAll() {
	for _, heal := range sim.heals {
		heal()
	}
	sim.heals = nil
}

// injectChange requests a membership change, which may be rejected. The returned function stops the
// server old, which may be nil, if "coatcheck cluster remove" would have reported success by then.
func (sim *simulation) injectChange(change membership.Change, old *simNode) (end func()) {
	sim.schedule(3*Tick.Milliseconds(), func() { // a new server has to connect first
		sim.requestChange(change, func(err error) {
			if err == nil {
				sim.eventCounts[eventMembershipChange]++
			}
		})
	})
	return func() {
		observer := sim.randomServer().engine
		if old == nil || old.engine == nil || observer == nil || observer.members.Version < sim.invariants.latestVersion {
			return
		}
		status := observer.Status()
		if server, _ := status.Server(old.name); server.State == ServerNonMember && status.Rebalancing == 0 {
			old.kill()
			old.removed = true
		}
	}
}

// areAllReplicasCurrent reports whether every replica is consistent and has the committed entries.
// Otherwise a lost disk may leave them only in a store that diverges, which takes an operator.
func (sim *simulation) areAllReplicasCurrent() bool {
	for n := range Groups {
		var committed uint64
		shortest := uint64(math.MaxUint64)
		for _, node := range sim.nodes {
			if node.engine == nil || !node.engine.groups[n].isConfigured() {
				continue
			}
			g := &node.engine.groups[n]
			if g.isDiverged() {
				return false
			}
			committed = max(committed, g.log.hardState.GetCommit())
			shortest = min(shortest, g.log.lastPosition().Index)
		}
		if shortest < committed {
			return false
		}
	}
	return true
}

// canTolerateClockStep reports whether every replica has the group's time, in memory and on disk.
// If the clocks of a quorum are wrong at once, no replica can know how long it was down.
func (sim *simulation) canTolerateClockStep() bool {
	for _, node := range sim.nodes {
		if node.removed {
			continue
		}
		if node.engine == nil || node.disk.full || node.disk.latency > 0 ||
			node.engine.countGroups(func(g *group) bool { return g.raft != nil && !g.clock.synchronized }) > 0 {
			return false
		}
	}
	return true
}

func (node *simNode) panicInGroup(group int) {
	e := node.engine
	e.post(func() { e.groups[group].run(func() { panic("injected by test") }) })
}

// awaitRequests runs the simulation until no request has been in progress for a while. Stopped
// workloads may still follow up on their last one.
func (sim *simulation) awaitRequests() {
	busyAt := sim.now
	sim.advanceUntil("all requests have ended", func() bool {
		if len(sim.tasks) > 0 {
			busyAt = sim.now
		}
		return sim.now-busyAt > 500
	})
}

// maxClientNodes limits the nodes that run workloads. Agents are preferred.
const maxClientNodes = 4

// runHistory runs all workloads under random faults and returns the consistency violations.
func (sim *simulation) runHistory(ms int64, faults []fault) (violations []string) {
	sim.t.Helper()
	sim.invariants.keepsQuorums = true
	var keys []*lockHistory
	stopped := false
	clients := sim.allNodes()
	clients = clients[max(0, len(clients)-maxClientNodes):]
	for i := range 12 {
		k := &lockHistory{name: fmt.Sprintf("key%d", i), nx: i%3 == 2}
		keys = append(keys, k)
		for _, node := range clients {
			(&lockClient{node: node, key: k, stopped: &stopped}).scheduleAttempt()
		}
	}
	r := &registerWorkload{sim: sim}
	for i, node := range clients {
		r.runClient(node, i, "")
	}
	caches := sim.startCacheWorkload(clients)
	atomicity := &atomicityWorkload{keys: keysInGroup(sim.random.IntN(Groups), 2), stopped: &stopped}
	sim.mustExecute(sim.randomNode(), &command.Set{
		Header: command.ForKey(renamedKeyspace, atomicity.keys[0]), If: command.IfAbsent,
	})
	durability := &durabilityWorkload{wantExists: make(map[string]bool), stopped: &stopped}
	counters := &counterWorkload{stopped: &stopped}
	order := &orderWorkload{stopped: &stopped}
	pages := &pageWorkload{stopped: &stopped}
	for _, node := range clients {
		pages.startVisitor(node)
		counters.startClient(node, 1)
		counters.startClient(node, 3)
		for i := range 3 {
			order.runClient(node, fmt.Append(nil, "order", node.index, i), lockFree)
		}
		atomicity.runClient(node)
		durability.runClient(node)
	}
	expiryViolations := sim.startExpiryWorkloads(&stopped)
	sim.maxDelay = []int64{2, 10, 40}[sim.random.IntN(3)]
	sim.stalls = sim.random.IntN(2) == 0
	sim.maxFlushDelay = []int64{1, 5, 20}[sim.random.IntN(3)]
	sim.setVerifyInterval(20 * time.Second)
	for until := sim.now + ms; sim.now < until; {
		sim.advance(100 + sim.random.Int64N(2500))
		if sim.random.IntN(3) == 0 {
			sim.randomServer().disk.snapshot()
		}
		if n := len(sim.heals); n > 0 && (n > 1 || sim.random.IntN(2) == 0) {
			sim.heals[0]()
			sim.heals = sim.heals[1:]
			continue
		}
		f := faults[sim.random.IntN(len(faults))]
		if heal := f.inject(sim); heal != nil {
			fmt.Fprintf(sim.log, "%d FAULT %s\n", sim.now, f.name)
			sim.eventCounts[f.name]++
			sim.heals = append(sim.heals, heal)
		}
	}
	sim.healAll()
	sim.advance(3000)
	stopped = true
	r.stopped = true
	caches.stopped = true
	sim.stalls = false
	sim.setVerifyInterval(0)
	sim.awaitRequests()
	for _, next := range []func(){sim.restartAll, func() {}} {
		// Check before and after recovery from disk.
		sim.awaitConvergence()
		violations = append(violations, durability.verify(sim)...)
		if diff := sim.diffReplicas(); diff != "" {
			violations = append(violations, diff)
		}
		next()
	}
	violations = slices.Concat(violations, r.verify(), caches.verify(), atomicity.violations, counters.violations,
		order.violations, pages.violations, expiryViolations())
	final := make([]int, len(keys))
	for i, k := range keys {
		open := &command.SessionOpen{Header: command.ForKey(simKeyspace, []byte(k.name))}
		sim.randomNode().sendWithRetry(open, 1500,
			func(_ command.Result, err error) {
				if err != nil {
					violations = append(violations, fmt.Sprintf("%s cannot be read: %v", k.name, err))
				}
				final[i], _ = strconv.Atoi(string(open.Response.Value))
			})
	}
	sim.awaitRequests()
	attempts := 0
	for i, k := range keys {
		attempts += len(k.attempts)
		violations = append(violations, k.verify(final[i])...)
	}
	sim.eventCounts["(operations)"] += attempts + len(durability.wantExists) + len(r.history)
	if int64(attempts)*sim.pace < 100 {
		violations = append(violations, fmt.Sprintf("only %d successful lock attempts", attempts))
	}
	violations = append(violations, sim.checkReclamation()...)
	for _, message := range []string{"replica checksums differ", "may be lost"} {
		if strings.Contains(sim.log.String(), message) {
			violations = append(violations, "a server logged: "+message)
		}
	}
	return violations
}

var (
	seeds     = flag.Int("seeds", 5, "number of histories to simulate")
	pace      = flag.Int64("pace", 1, "slow the workloads by this factor, to simulate more faults per CPU second")
	allFaults = flag.Bool("all-faults", false, "look for each injected bug with all faults, not only the most suitable")
	firstSeed = flag.Uint64("seed", 1, "seed of the first history")
)

// Histories scale the size limits down, so that their large values stay cheap.
const (
	simSizeShift     = 5
	simMaxEntryBytes = 32 << 10
	simMaxFrame      = 3*simMaxEntryBytes + 4<<20>>simSizeShift // as the daemon derives it
)

// newHistory returns a converged cluster with two agents, whose shape depends on the seed.
func newHistory(t testing.TB, seed uint64, servers int, option func(*simulation)) *simulation {
	sim := newSimulation(t, seed, servers, func(sim *simulation) {
		sim.failpoints.compactEagerly = seed%2 == 0
		sim.failpoints.sizeShift = simSizeShift
		sim.maxEntryBytes = simMaxEntryBytes
		sim.maxFrame = simMaxFrame
		sim.zones = 1 + int(seed/3%3)
		if servers == 5 && seed%4 == 3 {
			sim.replicas = 5
		}
	}, option)
	sim.addAgent()
	sim.addAgent()
	sim.awaitConvergence()
	return sim
}

func TestSimulation_PreservesAcknowledgedWrites(t *testing.T) {
	counts := make(map[string]int)
	defer func() { t.Log(counts) }()
	defer debug.SetGCPercent(debug.SetGCPercent(400))
	faults := slices.DeleteFunc(slices.Clone(simFaults), func(f fault) bool {
		return testing.Short() && strings.HasSuffix(f.name, "during snapshot") // they can prolong a history
	})
	for seed := *firstSeed; seed < *firstSeed+uint64(*seeds); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if seed > *firstSeed {
				check.Slow(t)
			}
			sim := newHistory(t, seed, 3+int(seed%3), func(sim *simulation) {
				sim.eventCounts = counts
				sim.pace = *pace
			})
			if path := os.Getenv("SIM_LOG"); path != "" {
				defer func() { check.Must(t, os.WriteFile(path, []byte(sim.log.String()), 0o644)) }()
			}
			if violations := sim.runHistory(30_000, faults); len(violations) > 0 {
				t.Errorf("%s\n%s", strings.Join(violations[:min(5, len(violations))], "\n"), sim.logTail())
			}
		})
	}
}

func TestSimulation_IsDeterministic(t *testing.T) {
	check.Slow(t)
	var traces [2]string
	for i := range traces {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			sim := newHistory(t, *firstSeed, 3, func(sim *simulation) { sim.pace = 10 })
			sim.runHistory(20_000, simFaults)
			traces[i] = fmt.Sprint(sim.now, sim.lastEventSeq, sim.packets, sim.random.Uint64(), sim.eventCounts)
		})
	}
	if traces[0] != traces[1] {
		t.Errorf("two runs of one seed differ:\n%s\n%s", traces[0], traces[1])
	}
}

// expectedFailure turns the fatal error of a history into a panic with its message.
type expectedFailure struct{ testing.TB }

type failureMessage string

func (expectedFailure) Fatalf(format string, args ...any) {
	panic(failureMessage(fmt.Sprintf(format, args...)))
}

// findViolation returns the first violation in a history, or "". A server's warning about data loss
// does not count: the damage itself must be found.
func findViolation(t *testing.T, seed uint64, inject func(*simulation), faults []fault) (violation string) {
	defer func() {
		r := recover()
		if message, ok := r.(failureMessage); ok {
			violation = string(message)
		} else if r != nil {
			panic(r)
		}
	}()
	sim := newHistory(expectedFailure{t}, seed, 3, func(sim *simulation) {
		sim.pace = 4
		inject(sim)
	})
	for _, violation := range sim.runHistory(30_000, faults) {
		if !strings.HasSuffix(violation, "may be lost") {
			return violation
		}
	}
	return ""
}

// A passing simulation means something only if it fails for known bugs.
func TestSimulation_DetectsInjectedBugs(t *testing.T) {
	check.Exhaustive(t)
	for name, bug := range map[string]struct {
		inject func(*simulation)
		fault  string // the one that exposes the bug most often; empty for all
	}{
		"response before commit":                  {func(sim *simulation) { sim.failpoints.skipQuorumWait = true }, ""},
		"uncommitted writes kept after step-down": {func(sim *simulation) { sim.failpoints.ignoreDivergence = true }, "isolate"},
		"lease too long":                          {func(sim *simulation) { sim.failpoints.extraLeaseMillis = 5000 }, "isolate"},
		"retry executed twice":                    {func(sim *simulation) { sim.failpoints.ignoreRequestIDs = true }, "one-way link failure"},
		"response before invalidation":            {func(sim *simulation) { sim.failpoints.skipInvalidationWait = true }, "link failure"},
		"transfer with read leases":               {func(sim *simulation) { sim.failpoints.transferWithReadLeases = true }, "leadership transfer"},
		"wall clock trusted after restart":        {func(sim *simulation) { sim.failpoints.trustWallClock = true }, "clock step"},
		"unordered attempts":                      {func(sim *simulation) { sim.failpoints.unorderedAttempts = true }, "link stall"},
		"unbounded entries":                       {func(sim *simulation) { sim.failpoints.unboundedEntries = true }, "large rename"},
		"acknowledgment before sync":              {func(sim *simulation) { sim.skipsSync = true }, "power failure"},
		"diverged replica leads":                  {func(sim *simulation) { sim.failpoints.leadWhenDiverged = true }, "crash during resync"},
		"lease resumed after transfer":            {func(sim *simulation) { sim.failpoints.resumeAfterTransfer = true }, "pause during transfer"},
		"failed replica discarded":                {func(sim *simulation) { sim.failpoints.discardEarly = true }, "panic"},
		"removed replica discarded early":         {func(sim *simulation) { sim.failpoints.discardEarly = true }, "crash at end of move"},
	} {
		t.Run(name, func(t *testing.T) {
			faults := slices.DeleteFunc(slices.Clone(simFaults), func(f fault) bool {
				return !*allFaults && bug.fault != "" && f.name != bug.fault
			})
			for seed := *firstSeed; seed < *firstSeed+uint64(max(50, *seeds)); seed++ {
				violation := findViolation(t, seed, bug.inject, faults)
				if violation == "" {
					continue
				}
				t.Logf("seed %d: %.200s", seed, violation)
				if violation := findViolation(t, seed, func(*simulation) {}, faults); violation != "" {
					t.Errorf("the seed also fails without the bug: %s", violation)
				}
				return
			}
			t.Error("no history detected the bug")
		})
	}
}

// The requests are sent to a leader that has just fallen silent.
func TestFailover_StallsRequestsBriefly(t *testing.T) {
	for name, fail := range map[string]func(*simNode){
		"paused": func(node *simNode) { node.pausedUntil = node.sim.now + 10_000 },
		"cut off": func(node *simNode) {
			for _, other := range node.sim.allNodes() {
				node.sim.link(node, other).stalledUntil = node.sim.now + 10_000
				node.sim.link(other, node).stalledUntil = node.sim.now + 10_000
			}
		},
	} {
		for seed := range uint64(5) {
			sim := newSimulation(t, seed, 3)
			agent := sim.addAgent()
			sim.awaitConvergence()
			sim.advance(3000 + sim.random.Int64N(Tick.Milliseconds()))
			fail(sim.randomServer())
			served := 0
			for group := range Groups {
				agent.sendRequest(setnx(keysInGroup(group, 1)[0], 1), func(r command.Result, _ error) {
					if r.Applied {
						served++
					}
				})
			}
			sim.advance(1500)
			if served != Groups {
				t.Errorf("%s, seed %d: %d of %d groups responded within 1.5 s", name, seed, served, Groups)
			}
		}
	}
}

// mustExecute executes a command through a node and fails the test on error.
func (sim *simulation) mustExecute(node *simNode, c command.Command) command.Result {
	sim.t.Helper()
	var result *command.Result
	node.sendWithRetry(c, 6000, func(r command.Result, err error) {
		result = &r
		if err != nil {
			sim.t.Fatalf("command %d on %s: %v\n%s", c.Op(), c.Head().Key, err, sim.logTail())
		}
	})
	for result == nil {
		sim.advance(1)
	}
	return *result
}

// leaderCounts returns the number of groups that each node leads.
func (sim *simulation) leaderCounts() (all []int) {
	for _, node := range sim.nodes {
		n := 0
		for i := range Groups {
			if node.engine != nil && node.engine.groups[i].leadership.Load() != nil {
				n++
			}
		}
		all = append(all, n)
	}
	return all
}

func TestDrain_TransfersAndRebalancesLeadership(t *testing.T) {
	sim := newSimulation(t, 1, 3)
	sim.awaitConvergence()
	sim.advance(3000)
	for i, node := range sim.nodes {
		node.engine.post(func() { node.engine.draining = true })
		sim.advance(1500)
		if n := sim.leaderCounts()[i]; n > 0 {
			t.Errorf("node %d still leads %d groups: %v", i, n, sim.leaderCounts())
		}
		node.kill()
		sim.advance(2000)
		node.start()
		sim.awaitConvergence()
		sim.advance(5000)
		if slices.Min(sim.leaderCounts()) < Groups/3 {
			t.Errorf("5 s after node %d restarted: unbalanced leader counts %v", i, sim.leaderCounts())
		}
	}
}

// Under repeated transfers, every write has a known outcome, even if its response arrives after the
// leader has changed.
func TestLeadershipTransfer_NoUnknownOutcomes(t *testing.T) {
	sim := newSimulation(t, 1, 3)
	sim.awaitConvergence()
	sim.maxResponseDelay = 300
	done := 0
	until := sim.now + 12_000
	var write func(node *simNode, n int)
	write = func(node *simNode, n int) {
		node.sendWithRetry(&command.Set{
			Header: command.ForKey(simKeyspace, fmt.Append(nil, node.index, n)),
			If:     command.IfAbsent,
		}, 10_000,
			func(_ command.Result, err error) {
				if err != nil {
					t.Errorf("%d: write %d through node %d: %v", sim.now, n, node.index, err)
				}
				done++
				if sim.now < until {
					write(node, n+1)
				}
			})
	}
	for _, node := range sim.nodes {
		for n := range 10 {
			write(node, 1_000_000*n)
		}
	}
	for i := 0; sim.now < until; i++ {
		e := sim.nodes[i%3].engine
		e.post(func() { e.draining = true })
		sim.advance(2000)
		e.post(func() { e.draining = false })
	}
	sim.advance(5000)
	if done < 500 {
		t.Errorf("only %d writes completed", done)
	}
}

// Flushes take 3 s on one node while another restarts. The two healthy nodes must serve all keys.
func TestSlowDisk_DoesNotBlockHealthyNodes(t *testing.T) {
	sim := newSimulation(t, 1, 3, func(sim *simulation) { sim.probation = testProbation })
	sim.awaitConvergence()
	sim.nodes[2].disk.latency = 3000
	sim.advance(3000)
	sim.nodes[1].kill()
	sim.advance(1000)
	sim.nodes[1].start()
	sim.advance(10_000)
	if n := sim.leaderCounts()[2]; n > 0 {
		t.Errorf("the slow node leads %d groups: %v", n, sim.leaderCounts())
	}
	served := 0
	for n := range 200 {
		sim.nodes[n%2].sendWithRetry(&command.Set{
			Header: command.ForKey(simKeyspace, fmt.Append(nil, n)), If: command.IfAbsent,
		}, 1500, func(r command.Result, err error) {
			if err == nil && r.Applied {
				served++
			}
		})
	}
	sim.advance(1000)
	if served != 200 {
		t.Errorf("%d of 200 keys were served within a second", served)
	}
}

// Two of three replicas have diverged and the leader has restarted. It needs their acknowledgments
// to establish the commit index before it can send snapshots.
func TestDivergence_QuorumIsRebuilt(t *testing.T) {
	sim := newSimulation(t, 1, 3)
	sim.awaitConvergence()
	leader := sim.nodes[0]
	for n := range 1000 {
		leader.sendWithRetry(&command.Set{
			Header: command.ForKey(simKeyspace, fmt.Append(nil, n)),
		}, 0,
			func(command.Result, error) {})
	}
	sim.advance(1000)
	for n := range Groups {
		if leader.engine.groups[n].leadership.Load() != nil {
			for _, node := range sim.nodes[1:] {
				node.engine.post(func() { node.engine.groups[n].markDiverged("injected by test") })
			}
		}
	}
	leader.kill()
	leader.start()
	start := sim.now
	sim.awaitConvergence()
	if elapsed := sim.now - start; elapsed > 10_000 {
		t.Errorf("rebuilding the replicas took %d ms", elapsed)
	}
	sim.assertReplicasEqual()
}

// Both surviving replicas have diverged, one needs a snapshot, and the network drops packets.
func TestDivergence_WaitsForOperatorWithoutConsistentReplica(t *testing.T) {
	for seed := range uint64(3) {
		sim := newSimulation(t, seed, 3, func(sim *simulation) { sim.failpoints.compactEagerly = true })
		sim.awaitConvergence()
		sim.isolate(2)
		sim.advance(5000)
		sim.nodes[0].requireKeyCounts("k", probeKeys, 0)
		sim.advance(2000)
		sim.nodes[0].kill()
		sim.advance(3000)
		for _, node := range sim.nodes[1:] {
			node.postToReplicas(func(g *group) { g.markDiverged("injected by test") })
		}
		clear(sim.blockedLinks)
		sim.advance(30_000)
		sim.nodes[2].requireKeyCounts("k", 0, 0)
		server, _ := sim.nodes[2].engine.Status().Server(sim.nodes[1].name)
		if !server.AwaitsOperator || !strings.Contains(sim.log.String(), "without an operator") {
			t.Errorf("status = %+v, want a request for the operator there and in the log", server)
		}

		if resumed := sim.nodes[1].engine.AcceptDataLoss() + sim.nodes[2].engine.AcceptDataLoss(); resumed != Groups {
			t.Errorf("%d groups resumed, want %d", resumed, Groups)
		}
		sim.lossRate = 0.1
		sim.advance(30_000)
		sim.lossRate = 0
		sim.advance(20_000)
		sim.nodes[2].requireKeyCounts("k", 0, probeKeys)
	}
}

// The only consistent replica lacks acknowledged writes, which are no longer in any log.
func TestDivergence_WaitsForOperatorIfConsistentReplicaNeedsSnapshot(t *testing.T) {
	sim := newSimulation(t, 1, 3, func(sim *simulation) { sim.failpoints.compactEagerly = true })
	sim.awaitConvergence()
	lagging := sim.nodes[2]
	sim.isolate(lagging.index)
	sim.advance(5000)
	sim.nodes[0].requireKeyCounts("k", probeKeys, 0)
	sim.advance(2000)
	sim.isolate(0)
	sim.advance(3000)
	for _, node := range sim.nodes[:2] {
		node.postToReplicas(func(g *group) { g.markDiverged("injected by test") })
	}
	clear(sim.blockedLinks)
	sim.advance(30_000)
	lagging.requireKeyCounts("k", 0, 0)

	for _, node := range sim.nodes {
		if server, _ := lagging.engine.Status().Server(node.name); server.AwaitsOperator {
			node.engine.AcceptDataLoss()
		}
	}
	sim.assertReplicasEqual()
	lagging.requireKeyCounts("k", 0, probeKeys)
}

// Each leader is partitioned with an uncommitted write before it has rebuilt its predecessors.
func TestDivergence_OfEveryLeaderInTurnNeedsOperator(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	for _, key := range keysInGroup(0, len(sim.nodes)) {
		sim.advanceUntil("the group has a leader with a lease", func() bool {
			leader, _ := sim.leaderOf(0)
			return leader != nil && leader.engine.groups[0].leadership.Load().leaseExpiry.Load() > leader.clock()
		})
		leader, _ := sim.leaderOf(0)
		sim.isolate(leader.index)
		_, _, err := leader.engine.Execute(setnx(key, 1))
		check.Must(t, err)
		sim.advanceUntil("another replica is elected", func() bool {
			return slices.ContainsFunc(sim.nodes, func(node *simNode) bool {
				return node != leader && node.engine.groups[0].role == raft.StateLeader
			})
		})
		clear(sim.blockedLinks)
		sim.advanceUntil("the former leader has diverged", leader.engine.groups[0].isDiverged)
	}

	sim.advance(30_000)
	if leader, _ := sim.leaderOf(0); leader != nil {
		t.Fatalf("node %d serves the group, although all replicas have diverged", leader.index)
	}
	named := slices.IndexFunc(sim.nodes, func(node *simNode) bool {
		server, _ := sim.nodes[0].engine.Status().Server(node.name)
		return server.AwaitsOperator
	})
	if named < 0 {
		t.Fatal("the status names no server that awaits an operator")
	}

	sim.nodes[named].engine.AcceptDataLoss()
	sim.awaitConvergence()
	sim.nodes[0].requireKeyCounts("old", 0, probeKeys)
	sim.assertReplicasEqual()
}

// A write costs one round trip to each follower, and one flush on each server.
func TestReplication_OneRoundTripPerWrite(t *testing.T) {
	sim := newSimulation(t, 1, 3)
	sim.awaitConvergence()
	sim.advance(3000)
	packets := sim.packets
	flushes := sim.flushes
	sim.advance(3000)
	idlePackets := float64(sim.packets-packets) / 3000
	idleFlushes := float64(sim.flushes-flushes) / 3000
	const writes = 1000
	n := 0
	start := sim.now
	packets = sim.packets
	flushes = sim.flushes
	var next func(command.Result, error)
	next = func(_ command.Result, err error) {
		if err != nil {
			t.Fatal(err)
		}
		n++
		if n <= writes {
			sim.nodes[0].sendWithRetry(&command.Set{
				Header: command.ForKey(simKeyspace, fmt.Append(nil, n)), If: command.IfAbsent,
			}, 0, next)
		}
	}
	next(command.Result{}, nil)
	for n <= writes {
		sim.advance(1)
	}
	elapsed := float64(sim.now - start)
	packetsPerWrite := (float64(sim.packets-packets) - idlePackets*elapsed) / writes
	flushesPerWrite := (float64(sim.flushes-flushes) - idleFlushes*elapsed) / writes
	t.Logf("%.1f packets, %.1f flushes", packetsPerWrite, flushesPerWrite)
	if packetsPerWrite > 4.3 || flushesPerWrite > 3.1 {
		t.Errorf("a write costs %.1f packets and %.1f flushes", packetsPerWrite, flushesPerWrite)
	}
}

// The other follower completes the quorum well before the next tick.
func TestReplication_BoundedLatencyWithPausedFollower(t *testing.T) {
	for i := range 2 {
		sim := newSimulation(t, 1, 3)
		sim.awaitConvergence()
		sim.advance(3000)
		leader, others := sim.leaderOf(0)
		others[i].pausedUntil = sim.now + 900
		for _, key := range keysInGroup(0, 20) {
			start := sim.now
			sim.mustExecute(leader, setnx(key, 1))
			if sim.now-start > Tick.Milliseconds()/5 {
				t.Errorf("write took %d ms", sim.now-start)
			}
		}
	}
}

func (node *simNode) isReady() bool {
	return node.routes.CountUnavailable() == 0 && node.engine.CheckCaughtUp(node.routes.IsAvailable) == nil
}

// A node returns with an empty disk. Once it reports ready, the cluster must tolerate the failure
// of another node. The other nodes stay ready throughout.
func TestReady_WaitsForPromotion(t *testing.T) {
	for seed := range uint64(6) {
		sim := newSimulation(t, seed, 3+2*int(seed%2))
		sim.awaitConvergence()
		sim.advance(3000)
		node := sim.nodes[0]
		node.engine.draining = true
		sim.advance(3000)
		node.kill()
		node.replaceDisk()
		node.start()
		for start := sim.now; !node.isReady(); sim.advance(10) {
			if sim.now-start > 60_000 {
				t.Fatal("the server did not become ready")
			}
			for _, other := range sim.nodes[1:] {
				if !other.isReady() {
					t.Fatalf("seed %d: node %d is not ready", seed, other.index)
				}
			}
		}
		sim.nodes[1].kill()
		sim.advance(5000)
		for n := range Groups {
			if leader, _ := sim.leaderOf(n); leader == nil {
				t.Errorf("seed %d: group %d has no leader", seed, n)
			}
		}
	}
}

// A new leader serves requests without waiting for its first heartbeat.
func TestLeadershipTransfer_BoundedLatency(t *testing.T) {
	sim := newSimulation(t, 1, 3)
	sim.awaitConvergence()
	sim.advance(3000)
	old, others := sim.leaderOf(0)
	old.engine.draining = true
	for _, key := range keysInGroup(0, 200) {
		start := sim.now
		sim.mustExecute(others[0], setnx(key, 1))
		if sim.now-start > Tick.Milliseconds()/2 {
			t.Errorf("write took %d ms", sim.now-start)
		}
	}
	if leader, _ := sim.leaderOf(0); leader == old {
		t.Error("leadership was not transferred")
	}
}

// A write proves leadership only of the groups that it changes.
func TestExecute_ConfirmsLeadershipOfGroupsThatBatchOnlyReads(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	leader, _ := sim.leaderOf(0)
	terms := leader.engine.LocalState().Terms
	other := 1 + slices.IndexFunc(terms[1:], func(term uint64) bool { return term != 0 })
	read := &leader.engine.groups[other]
	leader.engine.cfg.failpoints.stall = func() { read.leadership.Load().leaseExpiry.Store(0) }
	_, future, err := leader.engine.Execute(&command.Batch{Commands: []command.Command{
		setnx(keysInGroup(0, 1)[0], 1),
		&command.Get{Header: command.ForKey(simKeyspace, keysInGroup(other, 1)[0])},
	}})
	if err != nil {
		t.Fatal(err)
	}
	if !slices.ContainsFunc(read.waiters.waiters, func(w waiter) bool { return w.future == future && w.minAckTime != 0 }) {
		t.Error("the response does not wait for a heartbeat in the group without a lease")
	}
}
