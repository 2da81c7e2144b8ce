package replica

import (
	"fmt"
	"maps"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
)

// A replica pulls a snapshot from the leader if it has diverged or needs entries that were
// compacted. It requests one chunk at a time, so that neither event loop blocks for long, and
// applies no entries during the transfer. The leader keeps accepting writes, so the snapshot
// becomes consistent only after the entries that follow it are applied.

const (
	snapshotChunkBytes           = 256 << 10
	maxIncomingSnapshots         = 2     // concurrent transfers per server
	chunkRetryMillis             = 300   // until an unanswered request is resent
	snapshotReceiveTimeoutMillis = 3_000 // without progress, until the transfer restarts
	snapshotSendTimeoutMillis    = 5_000 // without a request, until the leader frees its state
)

// incomingSnapshot is the receiver's state of a snapshot transfer.
type incomingSnapshot struct {
	id              uint64        // start time in ms; filters out chunks of other transfers
	term            uint64        // the sender's term
	shard           uint64        // shard being received; shardsPerGroup for the metadata
	data            []byte        // bytes of that shard received so far
	lastRequest     int64         // ms
	lastProgress    int64         // ms
	deferredApplies []*pb.Message // applied when the transfer ends
}

// outgoingSnapshot is the leader's state of a snapshot transfer.
type outgoingSnapshot struct {
	id          uint64  // matches incomingSnapshot.id
	base        logBase // applied position when the transfer started
	nextShard   uint64  // data holds the preceding shard
	data        []byte
	lastRequest int64           // ms
	answered    snapshotRequest // the latest, without Applied
}

// lacksCompactedEntries reports whether the leader has offered a snapshot in place of entries that
// this replica still lacks. They may have been on their way when it did.
func (g *group) lacksCompactedEntries() bool {
	return g.offered.Index > g.log.hardState.GetCommit() && g.log.positionAt(g.offered.Index) != g.offered
}

// needsSnapshot reports whether the replica should install its leader's snapshot. A leader that is
// not active yet may itself have diverged.
func (g *group) needsSnapshot() bool {
	return g.lacksCompactedEntries() || g.isDiverged() && g.notice.Term == g.term
}

// tickIncomingSnapshot starts, retries or aborts a snapshot transfer as needed.
func (g *group) tickIncomingSnapshot() {
	now := g.engine.cfg.Clock()
	// Learners have no election timeout, so g.leader may be on a dead server.
	hasLeader := g.leader != raft.None && g.leader != g.replicaID && g.engine.isReachable(membership.ServerOf(g.leader))
	switch in := g.incoming; {
	case g.raft == nil:
	case in == nil:
		if hasLeader && g.needsSnapshot() && !g.engine.isDiskStalled() &&
			g.engine.countGroups(func(g *group) bool { return g.incoming != nil }) < maxIncomingSnapshots {
			g.incoming = &incomingSnapshot{id: uint64(now), term: g.term, lastProgress: now}
			g.requestSnapshotChunk()
		}
	case in.term != g.term || !hasLeader || now-in.lastProgress > snapshotReceiveTimeoutMillis:
		g.closeIncomingSnapshot()
	case now-in.lastRequest >= chunkRetryMillis:
		g.requestSnapshotChunk()
	}
}

// closeIncomingSnapshot ends the transfer, complete or not, and applies the deferred entries.
func (g *group) closeIncomingSnapshot() {
	if in := g.incoming; in != nil {
		g.incoming = nil
		for _, m := range in.deferredApplies {
			g.applyEntries(m)
		}
	}
}

func (g *group) requestSnapshotChunk() {
	in := g.incoming
	in.lastRequest = g.engine.cfg.Clock()
	g.engine.receivingUntilTick = g.engine.ticks + maintenanceTicks
	g.engine.enqueue(membership.ServerOf(g.leader), &item{Group: g.index, SnapshotRequest: &snapshotRequest{
		TransferID: in.id, Term: in.term, Applied: g.log.applied, Shard: in.shard, Offset: uint64(len(in.data)),
	}})
}

// handleSnapshotRequest sends the requested chunk. It ignores a requester that has applied more
// entries than this replica; the requester retries.
func (g *group) handleSnapshotRequest(to uint64, req *snapshotRequest) {
	id := req.TransferID
	shard := req.Shard
	offset := req.Offset
	var status storeStatus
	var responses []byte
	if shard == shardsPerGroup {
		responses = g.responses.snapshot() // first, so that the status covers it
		status = g.flushProposals()
	}
	isLeading := g.raft != nil && g.role == raft.StateLeader && g.termStartIndex != 0
	if !isLeading || g.isDivergedLeader() || req.Term != g.term || req.Applied > g.log.applied {
		return
	}
	out := g.outgoing[to]
	if id > out.id && shard == 0 && offset == 0 {
		out = outgoingSnapshot{id: id, base: g.log.base()}
	}
	switch {
	case id != out.id:
		return
	case shard != out.nextShard: // reuse the encoded shard, so that retries get identical bytes
	case shard < shardsPerGroup:
		out.nextShard = shard + 1
		out.data = g.engine.cfg.Store.AppendSnapshot(nil, g.storeShard(int(shard)))
	default:
		out.nextShard = shard + 1
		metadata := newSnapshotMetadata(out.base, status)
		metadata.Membership = &g.engine.members
		metadata.Responses = responses
		out.data = appendMessage(nil, &metadata)
	}
	out.lastRequest = g.engine.cfg.Clock()
	chunk := snapshotRequest{TransferID: id, Shard: shard, Offset: offset}
	mayBeQueued := chunk == out.answered && g.engine.cfg.IsCongested(to)
	out.answered = chunk
	g.outgoing[to] = out
	if size := uint64(len(out.data)); shard+1 == out.nextShard && offset < size && !mayBeQueued {
		g.engine.enqueueChunk(to, &item{Group: g.index, SnapshotChunk: &snapshotChunk{
			TransferID: id, Shard: shard, Offset: offset, ShardSize: size,
			Data: out.data[offset:min(offset+snapshotChunkBytes>>g.engine.cfg.failpoints.sizeShift, size)],
		}})
	}
}

// handleSnapshotChunk buffers a chunk, installs the shard once it is complete, and requests the
// next chunk. It ignores stale and duplicate chunks.
func (g *group) handleSnapshotChunk(from uint64, chunk *snapshotChunk) {
	shard := chunk.Shard
	in := g.incoming
	now := g.engine.cfg.Clock()
	if in == nil || membership.ServerOf(g.leader) != from || in.term != g.term ||
		now-in.lastProgress > snapshotReceiveTimeoutMillis ||
		in.id != chunk.TransferID || in.shard != shard || uint64(len(in.data)) != chunk.Offset {
		return
	}
	in.lastProgress = now
	in.data = append(in.data, chunk.Data...)
	switch {
	case shard == 0 && !g.needsSnapshot(): // the quorum may be counting on the store as it is
		g.closeIncomingSnapshot()
		return
	case uint64(len(in.data)) < chunk.ShardSize:
	case shard < shardsPerGroup:
		if shard == 0 { // the store is inconsistent with the log until the transfer completes
			g.invalidateStore()
			g.engine.appendToWAL(encodeStoreStatus(g.index, g.replicaID, g.store))
		}
		if err := g.engine.cfg.Store.Restore(in.data); err != nil {
			g.fail(fmt.Errorf("install shard %d: %w", g.storeShard(int(shard)), err))
			return
		}
		g.engine.appendToWAL(in.data)
		in.shard = shard + 1
		in.data = in.data[:0]
	default:
		g.fail(g.finishSnapshotInstall(in.data))
		return
	}
	g.requestSnapshotChunk()
}

// finishSnapshotInstall adopts the installed shards, given their encoded snapshotMetadata.
func (g *group) finishSnapshotInstall(encoded []byte) error {
	var metadata snapshotMetadata
	if _, err := decodeMessage(encoded, &metadata); err != nil {
		return fmt.Errorf("snapshot metadata: %w", err)
	}
	if err := g.responses.restore(metadata.Responses); err != nil {
		return fmt.Errorf("snapshot metadata: %w", err)
	}
	g.engine.appendToWAL(encodeResponses(g.index, metadata.Responses))
	if metadata.Membership != nil {
		g.engine.adoptMembership(*metadata.Membership)
	}
	g.store = metadata.Store
	g.snapshotIndex = metadata.Base.Index
	// Persist first: the snapshot on disk needs the entries that are about to be applied.
	g.persistReplica()
	g.closeIncomingSnapshot()
	g.engine.metrics.snapshotsInstalled.Inc()
	if g.lacksCompactedEntries() {
		g.offered = position{}
		err := g.raft.Step(&pb.Message{
			Type: pb.MsgSnap.Enum(), From: new(g.leader), To: new(g.replicaID), Term: new(g.term),
			Snapshot: metadata.toBase().snapshot(),
		})
		if err != nil {
			return fmt.Errorf("restore snapshot in Raft: %w", err)
		}
	}
	g.engine.scheduleGroup(g)
	for _, next := range g.engine.allGroups() {
		next.run(next.tickIncomingSnapshot)
	}
	return nil
}

// expireSnapshotSends discards idle transfers and reports them to Raft as failed, so that followers
// that still need a snapshot start over.
func (g *group) expireSnapshotSends() {
	now := g.engine.cfg.Clock()
	maps.DeleteFunc(g.outgoing, func(_ uint64, out outgoingSnapshot) bool {
		return now-out.lastRequest >= snapshotSendTimeoutMillis
	})
	for _, id := range replicasOf(g.log.conf) {
		if _, sending := g.outgoing[membership.ServerOf(id)]; !sending && g.progress(id).State == tracker.StateSnapshot {
			g.raft.ReportSnapshot(id, raft.SnapshotFailure)
		}
	}
}
