package replica

import (
	"strings"
	"testing"

	"go.etcd.io/raft/v3"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// Random histories reach some guards of the snapshot transfer rarely or never. These tests violate
// one condition at a time.

// newTransfer returns a transfer whose receiver has just requested the given shard.
func newTransfer(t *testing.T, shard uint64) *simTransfer {
	sim := newBalancedSimulation(t, 1)
	sim.advance(3000) // until the last leadership transfer has ended
	leader, others := sim.leaderOf(0)
	sim.mustExecute(leader, setnx(keysInGroup(0, 1)[0], 1))
	e := others[0].engine
	e.post(func() { e.groups[0].markDiverged("injected by test") })
	transfer := sim.awaitTransfer(others[0], shard)
	if transfer == nil {
		t.Fatalf("the replica has not requested shard %d\n%s", shard, sim.logTail())
	}
	return transfer
}

// nextChunk returns the chunk that the receiver is waiting for, with a whole shard of the given data.
func (t *simTransfer) nextChunk(data []byte) *snapshotChunk {
	in := t.to.incoming
	return &snapshotChunk{TransferID: in.id, Shard: in.shard, ShardSize: uint64(len(data)), Data: data}
}

func TestSnapshot_SenderIgnoresInvalidRequests(t *testing.T) {
	check.Slow(t)
	for name, alter := range map[string]func(*group, *snapshotRequest){
		"valid":            func(*group, *snapshotRequest) {},
		"failed sender":    func(g *group, _ *snapshotRequest) { g.stopRaft() },
		"deposed sender":   func(g *group, _ *snapshotRequest) { g.role = raft.StateFollower },
		"term not started": func(g *group, _ *snapshotRequest) { g.termStartIndex = 0 },
		"diverged sender":  func(g *group, _ *snapshotRequest) { g.markDiverged("injected by test") },
		"earlier term":     func(_ *group, r *snapshotRequest) { r.Term-- },
		"receiver ahead":   func(_ *group, r *snapshotRequest) { r.Applied++ },
		"earlier transfer": func(_ *group, r *snapshotRequest) { r.TransferID-- },
		"expired transfer": func(g *group, _ *snapshotRequest) { clear(g.outgoing) },
		"earlier shard":    func(_ *group, r *snapshotRequest) { r.Shard = 0 },
		"beyond the shard": func(_ *group, r *snapshotRequest) { r.Offset = snapshotChunkBytes },
	} {
		t.Run(name, func(t *testing.T) {
			transfer := newTransfer(t, 2)
			g, in := transfer.from, transfer.to.incoming
			request := &snapshotRequest{TransferID: in.id, Term: in.term, Applied: g.log.applied, Shard: in.shard}
			alter(g, request)
			receiver := g.engine.peer(transfer.receiver.id)
			queued := len(receiver.data)
			g.handleSnapshotRequest(receiver.id, request)
			if responded, want := len(receiver.data) > queued, name == "valid"; responded != want {
				t.Errorf("responded = %v, want %v", responded, want)
			}
		})
	}
}

func TestSnapshot_ReceiverIgnoresStaleChunks(t *testing.T) {
	check.Slow(t)
	for name, alter := range map[string]func(*group, *snapshotChunk){
		"valid":            func(*group, *snapshotChunk) {},
		"aborted transfer": func(g *group, _ *snapshotChunk) { g.closeIncomingSnapshot() },
		"former leader":    func(g *group, _ *snapshotChunk) { g.leader = raft.None },
		"reelected leader": func(g *group, _ *snapshotChunk) { g.term++ },
		"timed out":        func(g *group, _ *snapshotChunk) { g.incoming.lastProgress -= snapshotReceiveTimeoutMillis + 1 },
		"earlier transfer": func(_ *group, c *snapshotChunk) { c.TransferID-- },
		"earlier shard":    func(_ *group, c *snapshotChunk) { c.Shard-- },
		"wrong offset":     func(_ *group, c *snapshotChunk) { c.Offset++ },
	} {
		t.Run(name, func(t *testing.T) {
			transfer := newTransfer(t, 2)
			g, in := transfer.to, transfer.to.incoming
			chunk := transfer.nextChunk([]byte("first part"))
			chunk.ShardSize *= 2
			alter(g, chunk)
			g.handleSnapshotChunk(transfer.sender.id, chunk)
			if buffered, want := len(in.data) > 0, name == "valid"; buffered != want {
				t.Errorf("buffered = %v, want %v", buffered, want)
			}
		})
	}
}

// The entries that the replica lacked arrive between its first request and the first chunk.
func TestSnapshot_IsAbandonedByAReplicaThatCatchesUp(t *testing.T) {
	check.Slow(t)
	sim := newBalancedSimulation(t, 1)
	sim.advance(3000) // until the last leadership transfer has ended
	leader, others := sim.leaderOf(0)
	g := &others[0].engine.groups[0]
	g.offered = position{Term: g.term, Index: g.log.lastPosition().Index + 1}
	transfer := sim.awaitTransfer(others[0], 0)
	if transfer == nil {
		t.Fatal("the replica has not requested the snapshot")
	}
	transfer.chunkStream().stalledUntil = sim.now + 1000
	sim.mustExecute(leader, setnx(keysInGroup(0, 1)[0], 1))
	if sim.advanceUpTo(2000, g.isDiverged) {
		t.Error("the replica has begun to install the snapshot")
	}
	sim.assertReplicasEqual()
}

func TestSnapshot_ReplicaIsRebuiltAfterMalformedData(t *testing.T) {
	check.Slow(t)
	malformed := []byte{0xff}
	for name, tc := range map[string]struct {
		shard     uint64
		data      []byte
		wantError string
	}{
		"shard":    {shard: 1, data: malformed, wantError: "install shard 1"},
		"metadata": {shard: shardsPerGroup, data: malformed, wantError: "snapshot metadata"},
		"responses": {
			shard: shardsPerGroup, data: appendMessage(nil, &snapshotMetadata{Responses: malformed}), wantError: "snapshot metadata",
		},
	} {
		t.Run(name, func(t *testing.T) {
			transfer := newTransfer(t, tc.shard)
			sim, e := transfer.sim, transfer.receiver.engine
			chunk := &item{Group: transfer.to.index, SnapshotChunk: transfer.nextChunk(tc.data)}
			e.post(func() { e.handleItem(transfer.sender.id, chunk) })
			if !strings.Contains(sim.log.String(), tc.wantError) {
				t.Errorf("the log lacks %q:\n%s", tc.wantError, sim.logTail())
			}
			sim.assertReplicasEqual()
		})
	}
}
