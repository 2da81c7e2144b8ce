package replica

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// corrupt deletes a key from the node's store without logging it.
func (node *simNode) corrupt(key []byte) {
	node.store.OnShardChange(nil, node.engine.mayEvict)
	defer node.store.OnShardChange(node.engine.bufferRecord, node.engine.mayEvict)
	node.store.Apply(&command.Delete{Header: command.ForKey(simKeyspace, key)})
}

// verifyGroup models "coatcheck cluster verify" for one group.
func (sim *simulation) verifyGroup(group int) Verification {
	sim.t.Helper()
	token := sim.random.Uint64()
	leader, _ := sim.leaderOf(group)
	for range 300 {
		for _, result := range leader.engine.Verify(token, nil) {
			if result.Group == group {
				return result
			}
		}
		sim.advance(100)
	}
	sim.t.Fatalf("verification did not finish:\n%s", sim.logTail())
	return Verification{}
}

func (sim *simulation) requireVerdict(verdict Verdict, nodes ...*simNode) {
	sim.t.Helper()
	want := Verification{Verdict: verdict}
	for _, node := range sim.nodes {
		for _, listed := range nodes {
			if node == listed {
				want.Servers = append(want.Servers, node.name)
			}
		}
	}
	if got := sim.verifyGroup(0); !reflect.DeepEqual(got, want) {
		sim.t.Fatalf("verification = %+v, want %+v", got, want)
	}
}

func TestVerify_RepairsMinorityFromMajority(t *testing.T) {
	for _, corruptLeader := range []bool{false, true} {
		sim := newPopulatedSimulation(t, 1, 3)
		key := keysInGroup(0, 1)[0]
		leader, others := sim.leaderOf(0)
		sim.mustExecute(leader, setnx(key, 1))
		sim.requireVerdict(VerdictEqual)
		corrupted := others[0]
		if corruptLeader {
			corrupted = leader
		}
		corrupted.corrupt(key)
		sim.requireVerdict(VerdictRepaired, corrupted)
		sim.advance(10_000)
		sim.assertReplicasEqual()
		sim.requireVerdict(VerdictEqual)
		if sim.mustExecute(corrupted, setnx(key, 1)).Applied {
			t.Errorf("corrupt leader %v: the repair lost the key", corruptLeader)
		}
	}
}

func TestVerify_RepairsNothingWithoutMajority(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	key := keysInGroup(0, 1)[0]
	leader, others := sim.leaderOf(0)
	sim.mustExecute(leader, setnx(key, 1))
	others[1].kill()
	sim.advance(3000)
	sim.requireVerdict(VerdictIncomplete, others[1])
	leader.corrupt(key)
	sim.requireVerdict(VerdictUnresolved, leader, others[0])
	sim.advance(5000)
	if !others[0].store.Apply(&command.Get{Header: command.ForKey(simKeyspace, key)}).Found {
		t.Error("the intact replica was overwritten")
	}
}

func TestVerify_RunsPeriodically(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	sim.setVerifyInterval(10 * time.Second)
	key := keysInGroup(Groups-1, 1)[0]
	sim.mustExecute(sim.nodes[0], setnx(key, 1))
	sim.advance(1000)
	sim.nodes[1].corrupt(key)
	sim.advance(20_000)
	sim.setVerifyInterval(0)
	sim.assertReplicasEqual()
	if n := strings.Count(sim.log.String(), "replica checksums differ"); n != 1 {
		t.Errorf("the mismatch was logged %d times, want 1", n)
	}
}

// verifyAllGroups models "coatcheck cluster verify", and returns the number of ticks that it took.
func (sim *simulation) verifyAllGroups(want Verdict) (ticks int) {
	sim.t.Helper()
	token := sim.random.Uint64()
	for finished := make(map[int]bool); len(finished) < Groups; ticks++ {
		if ticks == 600 {
			sim.t.Fatalf("only %d groups were verified:\n%s", len(finished), sim.logTail())
		}
		sim.advance(Tick.Milliseconds())
		for _, node := range sim.nodes {
			if node.engine == nil {
				continue
			}
			for _, result := range node.engine.Verify(token, nil) {
				if result.Verdict != want {
					sim.t.Fatalf("verification = %+v, want %v", result, want)
				}
				finished[result.Group] = true
			}
		}
	}
	return ticks
}

// fillShards stores a value of the given size in every shard.
func (sim *simulation) fillShards(size int) {
	filled := make(map[int]bool)
	for i := 0; len(filled) < command.Shards; i++ {
		key := fmt.Append(nil, "filler", i)
		if shard := command.ShardOfKey(key); !filled[shard] {
			filled[shard] = true
			sim.mustExecute(sim.nodes[0], setnx(key, size))
		}
	}
}

func TestVerify_BoundsChecksumsPerTick(t *testing.T) {
	const sizeShift = 10
	// The shortest interval starts rounds faster than they finish, which must not starve any group.
	for name, interval := range map[string]time.Duration{"operator": 0, "operator and periodic": time.Second} {
		t.Run(name, func(t *testing.T) {
			sim := newPopulatedSimulation(t, 1, 3, func(sim *simulation) { sim.failpoints.sizeShift = sizeShift })
			sim.fillShards(checksumBudget >> sizeShift)
			peak := 0
			for _, node := range sim.nodes {
				byTick := make(map[int]int)
				node.engine.cfg.failpoints.onChecksum = func() {
					byTick[node.engine.ticks]++
					peak = max(peak, byTick[node.engine.ticks])
				}
			}
			sim.setVerifyInterval(interval)
			sim.advance(2000)
			sim.verifyAllGroups(VerdictEqual)
			if peak != len(sim.nodes) {
				t.Errorf("a server hashed up to %d shards per tick, want one for each of the %d leaders", peak, len(sim.nodes))
			}
		})
	}
}

func TestVerify_ConcurrentCallersCompareEachGroupOnce(t *testing.T) {
	const sizeShift, callers = 10, 3
	sim := newPopulatedSimulation(t, 1, 1, func(sim *simulation) { sim.failpoints.sizeShift = sizeShift })
	sim.fillShards(checksumBudget >> sizeShift)
	engine := sim.nodes[0].engine
	hashed := 0
	engine.cfg.failpoints.onChecksum = func() { hashed++ }
	var finished [callers][]int
	for tick := range 2 * callers * command.Shards {
		sim.advance(Tick.Milliseconds())
		caller := tick % callers
		for _, result := range engine.Verify(uint64(caller+1), finished[caller]) {
			if !slices.Contains(finished[caller], result.Group) {
				finished[caller] = append(finished[caller], result.Group)
			}
		}
	}
	if results := len(slices.Concat(finished[:]...)); results != callers*Groups || hashed != callers*command.Shards {
		t.Errorf("%d results from %d checksums, want %d from %d", results, hashed, callers*Groups, callers*command.Shards)
	}
}

func TestVerify_ComparesSmallGroupsConcurrently(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	if ticks := sim.verifyAllGroups(VerdictEqual); ticks > 3*shardsPerGroup {
		t.Errorf("the verification took %d ticks, want at most %d", ticks, 3*shardsPerGroup)
	}
}

// The leader has the only complete log, so the group would wait for an operator if it diverged.
func TestVerify_LeaderSurvivesLossOfQuorum(t *testing.T) {
	sim := newSimulation(t, 1, 3, func(sim *simulation) { sim.failpoints.compactEagerly = true })
	sim.awaitConvergence()
	sim.advance(3000)
	leader, others := sim.leaderOf(0)
	lagging, crashed := others[0], others[1]
	key := keysInGroup(0, 1)[0]
	sim.isolate(lagging.index)
	sim.mustExecute(leader, setnx(key, 1))
	sim.advance(3000)

	sim.setVerifyInterval(Tick)
	crashed.kill()
	sim.advance(3000)
	sim.setVerifyInterval(0)
	clear(sim.blockedLinks)
	sim.advance(10_000)
	if sim.mustExecute(lagging, setnx(key, 1)).Applied {
		t.Error("the key was lost")
	}
}

func TestVerify_ReturningFollowerSkipsMissedRequests(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	follower := sim.nodes[2]
	follower.kill()
	sim.advance(5000)
	sim.verifyAllGroups(VerdictIncomplete)
	follower.start()
	hashed := 0
	follower.engine.cfg.failpoints.onChecksum = func() { hashed++ }
	sim.awaitConvergence()
	sim.assertReplicasEqual()
	if hashed > 0 {
		t.Errorf("the follower hashed %d shards while it caught up, want none", hashed)
	}
	sim.verifyAllGroups(VerdictEqual)
}

// A leader becomes active with the responses of a quorum, which can be before the other voters respond.
func TestVerify_NewLeaderComparesSlowFollower(t *testing.T) {
	sim := newPopulatedSimulation(t, 1, 3)
	former, successor, slow := sim.nodes[0], sim.nodes[1], sim.nodes[2]
	slow.linkDelay = Tick.Milliseconds()
	former.engine.post(func() { former.engine.draining = true })
	const token = 1
	var results []Verification
	sim.advanceUntil("the successor has verified all groups", func() bool {
		results = successor.engine.Verify(token, nil)
		return len(results) == Groups
	})
	for _, result := range results {
		if result.Verdict != VerdictEqual {
			t.Errorf("verification = %+v, want %v", result, VerdictEqual)
		}
	}
}
