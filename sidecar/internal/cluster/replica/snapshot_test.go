package replica

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// leaderOf returns the node that leads a group, and the other nodes.
func (sim *simulation) leaderOf(group int) (leader *simNode, others []*simNode) {
	for _, node := range sim.nodes {
		if node.engine != nil && node.engine.groups[group].leadership.Load() != nil {
			leader = node
		} else {
			others = append(others, node)
		}
	}
	return leader, others
}

// isolate partitions a node from all others.
func (sim *simulation) isolate(a int) {
	for _, other := range sim.allNodes() {
		sim.blockedLinks[[2]int{a, other.index}] = a != other.index
		sim.blockedLinks[[2]int{other.index, a}] = a != other.index
	}
}

// assertReplicasEqual waits for convergence and fails the test if any replicas differ.
func (sim *simulation) assertReplicasEqual() {
	sim.t.Helper()
	sim.awaitConvergence()
	if diff := sim.diffReplicas(); diff != "" {
		sim.t.Errorf("%.1000s", diff)
	}
}

func (s *storage) compactAll() { s.compact(0, s.applied) }

// setnx returns a SET NX command with an incompressible value of the given size.
func setnx(key []byte, size int) *command.Set {
	value := make([]byte, size)
	rand.NewChaCha8([32]byte{}).Read(value)
	return &command.Set{
		Header: command.ForKey(simKeyspace, key), Value: value, If: command.IfAbsent,
	}
}

// A leader is partitioned with an uncommitted write. When it returns, the new leader has compacted
// its log, so a snapshot overwrites the write.
func TestSnapshot_FailsOverwrittenWrites(t *testing.T) {
	sim := newSimulation(t, 1, 3)
	sim.awaitConvergence()
	old, others := sim.leaderOf(0)
	keys := keysInGroup(0, 2)
	sim.isolate(old.index)
	_, future, _ := old.engine.Execute(setnx(keys[0], 1))
	sim.mustExecute(others[0], setnx(keys[1], 1))
	for _, node := range others {
		node.engine.groups[0].log.compactAll()
	}
	clear(sim.blockedLinks)
	sim.assertReplicasEqual()
	<-future.done
	if future.result() == nil {
		t.Error("write was acknowledged, but no node has it")
	}
}

// The leader dies and only a diverged replica has the latest entry. That replica wins the election,
// but its uncommitted write must still be rolled back.
func TestDivergence_LeaderTransfersLeadership(t *testing.T) {
	sim := newSimulation(t, 1, 3)
	sim.awaitConvergence()
	leader, others := sim.leaderOf(0)
	keys := keysInGroup(0, 2)
	sim.isolate(others[1].index)
	sim.mustExecute(leader, setnx(keys[0], 1))
	leader.kill()
	others[0].store.Apply(setnx(keys[1], 1)) // simulates a write left over from its leadership
	sim.advance(100)
	clear(sim.blockedLinks)
	sim.advance(10_000)
	for i, key := range keys {
		if found := !sim.mustExecute(others[1], setnx(key, 1)).Applied; found != (i == 0) {
			t.Errorf("key %d: found = %v", i, found)
		}
	}
}

// The WAL must hold both the snapshot and the entries that make it consistent.
func TestSnapshot_ConcurrentWritesSurviveRestart(t *testing.T) {
	sim := newSimulation(t, 1, 3)
	sim.awaitConvergence()
	sim.maxDelay = 100
	leader, others := sim.leaderOf(0)
	e := others[0].engine
	e.post(func() { e.groups[0].markDiverged("injected by test") })
	for _, key := range keysInGroup(0, 30) {
		sim.mustExecute(leader, setnx(key, 1))
	}
	sim.awaitConvergence()
	sim.restartAll()
	sim.assertReplicasEqual()
}

// During a transfer, a follower learns that the tail of its log is committed. The snapshot is newer
// than those entries, and the entries in between never arrive.
func TestSnapshot_SkipsOlderEntries(t *testing.T) {
	sim := newSimulation(t, 1, 3)
	sim.awaitBalance(5 * time.Second)
	leader, others := sim.leaderOf(0)
	key := keysInGroup(0, 1)[0]
	node := others[0]
	sim.mustExecute(node, setnx(key, 1))
	sim.advance(50)
	node.kill()
	sim.mustExecute(leader, &command.Delete{Header: command.ForKey(simKeyspace, key)})
	sim.advance(200) // drops the packets in flight to the node
	leader.engine.groups[0].log.compactAll()
	node.start()
	g := &node.engine.groups[0]
	g.leader = leader.engine.groups[0].replicaID
	g.offered = leader.engine.groups[0].log.base().position
	sim.maxDelay = 50
	node.engine.peer(leader.id).lastContact = node.clock()
	node.engine.post(g.tickIncomingSnapshot) // before the first heartbeat
	for g.incoming != nil {
		sim.advance(1)
	}
	if node.store.Apply(&command.Get{Header: command.ForKey(simKeyspace, key)}).Found {
		t.Error("deleted key reappeared")
	}
	sim.assertReplicasEqual()
}

// The leader offers a snapshot while the entries that the replica lacked are still on their way.
// Installing it would make the replica diverge while the quorum counts on it.
func TestSnapshot_IsNotInstalledByAReplicaThatHasCaughtUp(t *testing.T) {
	sim := newSimulation(t, 1, 3)
	sim.awaitConvergence()
	leader, others := sim.leaderOf(0)
	from, g := &leader.engine.groups[0], &others[0].engine.groups[0]
	offer := newRaftMessage(pb.MsgSnap, from, g, from.term)
	offer.Snapshot = from.log.base().snapshot()
	g.engine.post(func() { g.step(leader.id, envelope{Message: offer}) })
	if sim.advanceUpTo(2000, g.isDiverged) {
		t.Error("the replica has begun to install the snapshot")
	}
}

// The leader is not told that a transfer has ended, and keeps its state until that times out.
func TestSnapshot_DoesNotPinEntriesThatTheReceiverHas(t *testing.T) {
	sim := newSimulation(t, 1, 3)
	sim.awaitBalance(5 * time.Second)
	leader, others := sim.leaderOf(0)
	g, receiver := &leader.engine.groups[0], &others[0].engine.groups[0]
	receiver.engine.post(func() { receiver.markDiverged("injected by test") })
	sim.advanceUntil("the snapshot is installed", func() bool { return !receiver.isDiverged() })
	for _, key := range keysInGroup(0, 3) {
		sim.mustExecute(leader, setnx(key, minRetainedLogBytes))
	}
	sim.advance(2 * maintenanceTicks * Tick.Milliseconds())
	if len(g.outgoing) == 0 {
		t.Fatal("the transfer's state has already timed out")
	}
	if g.log.bytes > 2*minRetainedLogBytes {
		t.Errorf("the leader retains %d bytes of entries that every replica has", g.log.bytes)
	}
}

// The replica has acknowledged the entries, but has not heard yet that they are committed.
func TestSnapshot_IsNotInstalledByAReplicaThatHasTheOfferedEntry(t *testing.T) {
	sim := newBalancedSimulation(t, 1)
	leader, others := sim.leaderOf(0)
	from, g := &leader.engine.groups[0], &others[0].engine.groups[0]
	sim.isolate(others[1].index)
	sim.mustExecute(leader, setnx(keysInGroup(0, 1)[0], 1))
	if g.log.hardState.GetCommit() >= from.log.applied {
		t.Fatal("the replica already knows the commit index")
	}
	offer := newRaftMessage(pb.MsgSnap, from, g, from.term)
	offer.Snapshot = from.log.base().snapshot()
	g.engine.post(func() { g.step(leader.id, envelope{Message: offer}) })
	if g.incoming != nil || sim.advanceUpTo(2000, g.isDiverged) {
		t.Error("the replica has begun to install the snapshot")
	}
}

// Latency is high enough for chunk requests to be retried.
func TestSnapshot_ToleratesDuplicateChunks(t *testing.T) {
	sim := newSimulation(t, 1, 3)
	sim.awaitConvergence()
	leader, others := sim.leaderOf(0)
	for _, key := range keysInGroup(0, 800) {
		sim.mustExecute(leader, setnx(key, snapshotChunkBytes/32))
	}
	sim.maxDelay = chunkRetryMillis
	for range 5 {
		e := others[0].engine
		e.post(func() { e.groups[0].markDiverged("injected by test") })
		sim.assertReplicasEqual()
	}
	if strings.Contains(sim.log.String(), "replica failed") {
		t.Errorf("%.1000s", sim.log)
	}
}

// A failed replica is logged and rebuilt without affecting the node's other replicas.
func TestReplica_RebuiltAfterFailure(t *testing.T) {
	for name, injectFailure := range map[string]func(node *simNode){
		"raft panic": func(node *simNode) {
			g := &node.engine.groups[0]
			g.log.reset(logBase{position{1, 1}, g.log.conf}) // removes entries that Raft expects
		},
		"gap in WAL": func(node *simNode) {
			node.kill()
			node.disk.records = slices.DeleteFunc(node.disk.records, func(record []byte) bool {
				return bytes.Contains(record, keysInGroup(0, 1)[0]) && len(record) > 100
			})
			node.disk.truncate(len(node.disk.records))
			node.start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			sim := newSimulation(t, 1, 3)
			sim.awaitConvergence()
			node, others := sim.leaderOf(0)
			keys := keysInGroup(0, 4)
			for _, key := range keys[:3] {
				sim.mustExecute(node, setnx(key, 100))
			}
			var before [Groups]uint64
			for n := range before {
				before[n] = node.engine.groups[n].replicaID
			}
			injectFailure(node)
			node.sendRequest(setnx(keys[3], 1), func(command.Result, error) {})
			sim.advance(100)
			sim.assertReplicasEqual()
			if sim.mustExecute(others[0], setnx(keys[0], 1)).Applied {
				t.Error("key was lost")
			}
			if n := strings.Count(sim.log.String(),
				`replica failed and will be restarted or rebuilt" group=0`); n != 1 {
				t.Errorf("failure was logged %d times, want 1:\n%s", n, sim.logTail())
			}
			for n, g := range node.engine.allGroups() {
				if isNew := g.replicaID != before[n]; isNew != (n == 0) {
					t.Errorf("group %d: unexpected replica ID %x", n, g.replicaID)
				}
			}
		})
	}
}

// The test writes several times the memory limit. With five nodes, memory usage differs by node.
func TestEviction_KeepsReplicasEqual(t *testing.T) {
	check.Slow(t)
	const limit = 1 << 20
	for _, limits := range []store.Limits{{Total: limit}, {Tenants: map[string]int64{simKeyspace.Tenant: limit}}} {
		limits.Eviction = store.AllKeysLRU
		for _, size := range []int{3, 5} {
			sim := newSimulation(t, 1, size, func(sim *simulation) { sim.limits = limits })
			sim.awaitConvergence()
			rejected := 0
			peakSize := int64(0)
			for n := range 5000 {
				if !sim.mustExecute(sim.randomNode(), setnx(fmt.Append(nil, n), 1000)).Applied {
					rejected++
				}
				peakSize = max(peakSize, sim.randomNode().store.Size())
			}
			sim.advance(1000)
			sim.assertReplicasEqual()
			if diverged := strings.Count(sim.log.String(), "replica diverged"); diverged+rejected > 0 ||
				peakSize > limit+limit/10 {
				t.Errorf("%d nodes: %d diverged replicas, %d rejected writes, peak size %d bytes",
					size, diverged, rejected, peakSize)
			}
		}
	}
}

// Raft drops proposals during a leadership transfer, so a store snapshot taken then contains writes
// that may never be logged.
func TestSnapshot_DivergedAfterDroppedProposal(t *testing.T) {
	sim := newSimulation(t, 1, 3)
	sim.awaitConvergence()
	leader, others := sim.leaderOf(0)
	e := leader.engine
	e.groups[0].raft.TransferLeader(others[0].engine.groups[0].replicaID)
	leader.store.Apply(setnx(keysInGroup(0, 1)[0], 1))
	if status := e.persistStoreStatus(0, e.groups[0].replicaID); status.State != storeDiverged {
		t.Errorf("status = %+v, want storeDiverged", status)
	}
}
