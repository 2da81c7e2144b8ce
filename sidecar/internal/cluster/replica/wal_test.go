package replica

import (
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// requestVote delivers a vote request for group 0 from a candidate whose log ends at last.
func requestVote(candidate, voter *simNode, term uint64, last position) {
	g := &voter.engine.groups[0]
	message := newRaftMessage(pb.MsgVote, &candidate.engine.groups[0], g, term)
	message.Index = new(last.Index)
	message.LogTerm = new(last.Term)
	voter.engine.post(func() { g.step(candidate.id, envelope{Message: message}) })
}

// The voter learns of the term first, so its vote is the only change of its hard state.
func TestVote_SurvivesPowerFailure(t *testing.T) {
	sim := newSimulation(t, 1, 3)
	sim.awaitConvergence()
	_, others := sim.leaderOf(0)
	voter, candidate := others[0], others[1]
	sim.isolate(voter.index)
	sim.advance(3 * electionTicks * Tick.Milliseconds())
	g := &voter.engine.groups[0]
	term := g.term + 1
	requestVote(candidate, voter, term, position{}) // rejected
	requestVote(candidate, voter, term, g.log.lastPosition())
	voter.losePower()
	voter.start()
	want := candidate.engine.groups[0].replicaID
	if state := voter.engine.groups[0].log.hardState; state.GetTerm() != term || state.GetVote() != want {
		t.Errorf("hard state is %v; want term %d and a vote for %d", state, term, want)
	}
}

// A snapshot from the leader restarts the log, and need not be followed by a hard state.
func TestVote_SurvivesSnapshot(t *testing.T) {
	const term, vote uint64 = 5, 7
	e := &Engine{id: membership.ServerID("a")}
	replica := persistedReplica{id: membership.ReplicaID(e.id, 1)}
	check.Must(t, e.Restore(replica.encodeBase(0)))
	check.Must(t, e.Restore(encodeHardState(0, &pb.HardState{Term: new(term), Vote: new(vote)})))
	replica.base.position = position{Index: 100, Term: term - 1}
	check.Must(t, e.Restore(replica.encodeBase(0)))
	if state := e.persisted[0].toStorage().hardState; state.GetTerm() != term || state.GetVote() != vote {
		t.Errorf("hard state is %v; want term %d and a vote for %d", state, term, vote)
	}
}

func TestUnappliedSize_CoversRestoredLogUntilItIsApplied(t *testing.T) {
	sim := newSimulation(t, 1, 3)
	sim.awaitConvergence()
	leader, followers := sim.leaderOf(0)
	for _, key := range keysInGroup(0, 20) {
		sim.mustExecute(leader, setnx(key, 1))
	}
	sim.awaitConvergence()
	node := followers[0]
	node.losePower()
	node.start()

	var entryBytes int64
	estimate := node.engine.EstimateUnappliedSize()
	node.engine.Snapshot()(func(record []byte) {
		if record[0] == recEntry {
			entryBytes += int64(len(record))
		}
	})
	if entryBytes == 0 || estimate < entryBytes {
		t.Errorf("the estimate is %d bytes, and a snapshot has %d bytes of entries", estimate, entryBytes)
	}
	sim.advanceUntil("the log is applied", func() bool { return node.engine.EstimateUnappliedSize() == 0 })
}

func TestUnappliedSize_IsKnownBeforeStart(t *testing.T) {
	const payloadBytes = 1000
	e := &Engine{}
	check.Must(t, e.Restore(encodeWALEntry(0, &pb.Entry{Index: new(uint64(1)), Data: make([]byte, payloadBytes)})))
	if size := e.EstimateUnappliedSize(); size < payloadBytes {
		t.Errorf("the estimate is %d bytes, want at least %d", size, payloadBytes)
	}
}

// A flush covers only the records that were appended before it started.
func TestFlush_DoesNotAcknowledgeLaterEntries(t *testing.T) {
	sim := newSimulation(t, 1, 1)
	sim.awaitConvergence()
	node := sim.nodes[0]
	node.disk.latency = 50
	keys := keysInGroup(0, 2)
	_, _, err := node.engine.Execute(setnx(keys[0], 1))
	check.Must(t, err)
	_, later, err := node.engine.Execute(setnx(keys[1], 1))
	check.Must(t, err)
	sim.advanceUntil("the later write commits", func() bool { return isClosed(later.done) })
	check.Must(t, later.result())
	node.losePower()
	node.start()
	sim.awaitConvergence()
	if sim.mustExecute(node, setnx(keys[1], 1)).Applied {
		t.Error("an acknowledged write was lost")
	}
}

func TestFlush_DoesNotUnblockSendsForLaterRecords(t *testing.T) {
	sim := newSimulation(t, 1, 1)
	sim.awaitConvergence()
	e, disk := sim.nodes[0].engine, sim.nodes[0].disk
	disk.latency = 50
	for range 2 { // the first starts a flush
		e.post(func() {
			e.appendToWAL(encodeHardState(0, e.groups[0].log.hardState))
			e.blockSends()
		})
	}
	appended := len(disk.records)
	sim.advanceUntil("sends resume", func() bool { return !e.sendsBlocked })
	if disk.flushed < appended {
		t.Errorf("sends resumed when %d of %d records were durable", disk.flushed, appended)
	}
}
