package replica

import (
	"maps"
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica/replicapb"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// To verify a shard, the leader computes its checksum and buffers a checksumRequest while the shard
// is locked. The request thereby follows exactly the records that the checksum covers. Followers
// compute their checksums when they apply it. The majority decides, because the leader's replica is
// as likely to be corrupt as any other.

// Verdict is the outcome of comparing the replicas of a group. Higher values are more severe. The
// values are sent between nodes.
type Verdict uint8

const (
	// VerdictEqual means that all voters have the same contents.
	VerdictEqual Verdict = iota + 1
	// VerdictIncomplete means that no difference was found, but not all voters could be compared.
	VerdictIncomplete
	// VerdictRepaired means that a minority differed and is being rebuilt from the majority.
	VerdictRepaired
	// VerdictUnresolved means that voters differ and no majority agrees.
	VerdictUnresolved
)

func (v Verdict) String() string {
	switch v {
	case VerdictEqual:
		return "equal"
	case VerdictRepaired:
		return "repaired"
	case VerdictUnresolved:
		return "unresolved"
	}
	return "incomplete"
}

// Verification is the result of comparing the replicas of a group.
type Verification struct {
	Group   int      `cbor:"1,keyasint,omitempty"`
	Verdict Verdict  `cbor:"2,keyasint,omitempty"`
	Servers []string `cbor:"3,keyasint,omitempty"` // that differ or could not be compared
}

// checksumTimeoutTicks is how long the leader waits for the checksums of a shard.
const checksumTimeoutTicks = 20

// checksumBudget limits the bytes that a leader hashes per tick, because checksums block the event
// loop. The last shard may exceed it. A follower hashes at most as much for each of its leaders.
const checksumBudget = 1 << 20

// verifyRound is the leader's state while it compares a group's shards, at most one per tick.
type verifyRound struct {
	result      Verification
	token       uint64          // see Verify; 0 in a periodic round
	seq         uint64          // orders the rounds of this server; see mustQueue
	tickBytes   int64           // size of the largest shard
	request     checksumRequest // of the current shard
	requestTick int
	checksums   map[uint64]uint64 // by replica
}

// Verify starts to compare the replicas of the groups that this server leads, and to repair those in
// the minority. It returns the results that are available so far, so call it repeatedly
// with the same nonzero token. A group retains only its last result, so the caller lists the groups that it
// has seen finish. Concurrent callers would otherwise keep restarting them.
func (e *Engine) Verify(token uint64, finished []int) (results []Verification) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, g := range e.allGroups() {
		if g.verified.token == token {
			results = append(results, g.verified.result)
		} else if g.leadership.Load() != nil && !slices.Contains(finished, g.index) {
			g.startRound(token)
		}
	}
	return results
}

// startRound starts a round unless one is running or queued.
func (g *group) startRound(token uint64) {
	if g.verifying != nil {
		return
	}
	e := g.engine
	e.lastRoundSeq++
	round := &verifyRound{token: token, seq: e.lastRoundSeq, result: Verification{Group: g.index, Verdict: VerdictEqual}}
	for shard := range shardsPerGroup {
		round.tickBytes = max(round.tickBytes, e.cfg.Store.ShardSize(g.storeShard(shard)))
	}
	g.verifying = round
}

// mustQueue reports whether earlier rounds use up the checksumBudget. Large groups are thus compared
// one at a time in FIFO order, and small ones concurrently.
func (e *Engine) mustQueue(round *verifyRound) bool {
	var bytesAhead int64
	for i := range e.groups {
		if other := e.groups[i].verifying; other != nil && other.seq < round.seq {
			bytesAhead += other.tickBytes
		}
	}
	return bytesAhead >= checksumBudget>>e.cfg.failpoints.sizeShift
}

// tickVerification starts and advances rounds on the leader. It may remove the local replica.
func (g *group) tickVerification() {
	e := g.engine
	if g.leadership.Load().checkActive(e.cfg.Clock()) != nil { // a checksum request is a record too
		return
	}
	if period := int(e.cfg.VerifyInterval / Tick); period > 0 && e.ticks%period == g.index*period/Groups {
		g.startRound(0)
	}
	// A new leader would mistake the voters that have yet to respond for unresponsive ones.
	isNewLeader := e.ticks-g.activatedTick < electionTicks
	switch round := g.verifying; {
	case round == nil:
	case isNewLeader:
	case e.mustQueue(round):
	case round.checksums == nil:
		g.requestChecksums(round, 0)
	case g.awaitsChecksums(round):
	default:
		g.compareChecksums(round)
		if next := round.request.Shard + 1; next < shardsPerGroup && round.result.Verdict < VerdictRepaired {
			g.requestChecksums(round, next)
			return
		}
		g.verified = *round
		g.verifying = nil
		e.metrics.verifications.WithLabelValues(round.result.Verdict.String()).Inc()
	}
}

func (g *group) requestChecksums(round *verifyRound, shard int) {
	e := g.engine
	round.request = checksumRequest{ID: e.cfg.Random.Uint64(), Shard: shard, Version: store.ChecksumVersion}
	round.request.Excluded = slices.DeleteFunc(slices.Clone(g.log.conf.GetVoters()), g.isResponsive)
	round.requestTick = e.ticks
	g.computeChecksum(shard, func(checksum uint64) {
		round.checksums = map[uint64]uint64{g.replicaID: checksum}
		g.pending.addChange(&replicapb.Change{ChecksumRequest: appendMessage(nil, &round.request)})
	})
}

func (g *group) computeChecksum(shard int, report func(checksum uint64)) {
	if onChecksum := g.engine.cfg.failpoints.onChecksum; onChecksum != nil {
		onChecksum()
	}
	g.engine.cfg.Store.Checksum(g.storeShard(shard), report)
}

func (g *group) awaitsChecksums(round *verifyRound) bool {
	return g.engine.ticks-round.requestTick < checksumTimeoutTicks &&
		slices.ContainsFunc(g.log.conf.GetVoters(), func(id uint64) bool {
			_, reported := round.checksums[id]
			return !reported && g.isResponsive(id) && !slices.Contains(round.request.Excluded, id)
		})
}

// applyChecksumRequest reports a shard's checksum to the leader, if the shard reflects exactly the
// records that precede the request in the entry at index.
func (g *group) applyChecksumRequest(index uint64, encoded []byte) error {
	var request checksumRequest
	if _, err := decodeMessage(encoded, &request); err != nil {
		return err
	}
	if request.Version != store.ChecksumVersion || !g.isExactAt(index-1) || g.leader == 0 || g.leader == g.replicaID {
		return nil
	}
	if slices.Contains(request.Excluded, g.replicaID) {
		return nil
	}
	report := checksumReport{ID: request.ID, ReplicaID: g.replicaID}
	g.computeChecksum(request.Shard, func(checksum uint64) { report.Checksum = checksum })
	g.engine.enqueue(membership.ServerOf(g.leader), &item{Group: g.index, Checksum: &report})
	return nil
}

// isExactAt reports whether the shards hold no write beyond index once it has been applied.
// Snapshots are taken while writes continue, so the shards can be ahead after loading one.
func (g *group) isExactAt(index uint64) bool {
	return g.store.State == storeConsistent && index >= max(g.store.Ahead.Index, g.snapshotIndex, g.restoredIndex)
}

func (g *group) handleChecksumReport(report *checksumReport) {
	if round := g.verifying; round != nil && round.checksums != nil && round.request.ID == report.ID {
		round.checksums[report.ReplicaID] = report.Checksum
	}
}

// compareChecksums adds the current shard's outcome to the round, and repairs a minority.
func (g *group) compareChecksums(round *verifyRound) {
	voters := g.log.conf.GetVoters()
	byChecksum := make(map[uint64][]uint64)
	var silent []uint64
	for _, id := range voters {
		if checksum, reported := round.checksums[id]; reported {
			byChecksum[checksum] = append(byChecksum[checksum], id)
		} else {
			silent = append(silent, id)
		}
	}
	if len(byChecksum) <= 1 {
		if len(silent) > 0 {
			round.result.Verdict = VerdictIncomplete
			round.result.Servers = g.serverNames(silent)
		}
		return
	}
	round.result.Verdict = VerdictUnresolved
	var outliers []uint64
	for _, checksum := range slices.Sorted(maps.Keys(byChecksum)) {
		agreeing := byChecksum[checksum]
		// The group must keep its quorum without the outliers.
		if isQuorum(voters, func(id uint64) bool { return slices.Contains(agreeing, id) && g.isHealthy(id) }) &&
			len(g.log.conf.GetVotersOutgoing()) == 0 {
			round.result.Verdict = VerdictRepaired
		} else {
			outliers = append(outliers, agreeing...)
		}
	}
	round.result.Servers = g.serverNames(outliers)
	g.engine.cfg.Log.Error("replica checksums differ", "group", g.index, "shard", g.storeShard(round.request.Shard),
		"servers", round.result.Servers, "outcome", round.result.Verdict.String())
	if round.result.Verdict == VerdictRepaired {
		g.rebuildReplicas(outliers)
	}
}

func (g *group) serverNames(replicas []uint64) (names []string) {
	for _, id := range replicas {
		names = append(names, g.engine.nameOf(membership.ServerOf(id)))
	}
	slices.Sort(names)
	return names
}

// rebuildReplicas makes corrupt replicas replace their stores with a snapshot.
func (g *group) rebuildReplicas(ids []uint64) {
	for _, id := range ids {
		if id != g.replicaID {
			g.engine.enqueue(membership.ServerOf(id), &item{Group: g.index, Rebuild: &rebuildRequest{Term: g.term, ReplicaID: id}})
		}
	}
	if slices.Contains(ids, g.replicaID) {
		g.endTerm()
		g.markCorrupt()
	}
}

func (g *group) handleRebuildRequest(request *rebuildRequest) {
	if g.raft != nil && request.ReplicaID == g.replicaID && request.Term == g.term {
		g.markCorrupt()
	}
}

// markCorrupt marks the store as diverged, also on disk: the journal may hold the corruption too.
func (g *group) markCorrupt() {
	g.engine.cfg.Log.Error("replica differs from the majority and will be rebuilt from a snapshot", "group", g.index)
	g.invalidateStore()
	g.closeIncomingSnapshot()
	g.engine.appendToWAL(encodeStoreStatus(g.index, g.replicaID, g.store))
}
