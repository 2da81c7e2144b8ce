package cluster

import (
	"maps"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// A replica copies the group's shards from its leader when its log is too old, or when its store
// has changes that are in no log. It asks for one part after another, so that neither host is
// blocked for long. Meanwhile it applies no entries. The entries that it applies afterwards
// complete the copy.

const (
	partSize    = 256 << 10 // bytes of a part
	mostCopies  = 2         // groups that a host copies at the same time
	askAgain    = 300       // ms without an answer, after which the part is requested again
	giveUpAfter = 3_000     // ms without an answer, after which the copy starts again
	copyEnds    = 5_000     // ms without a request, after which the leader considers the copy ended
)

// pull is a copy that this host makes.
type pull struct {
	id    uint64        // the time of its start, ms. Parts of other copies must not be mixed in
	term  uint64        // of the leader that it is copied from
	shard uint64        // current shard; shardsPerGroup: all are copied
	data  []byte        // part of the current shard received so far
	asked int64         // time of the last request, ms
	moved int64         // time of the last answer, ms
	held  []*pb.Message // entries to apply after the copy
}

// given is a copy that another host makes from this one.
type given struct {
	id    uint64 // of the pull
	base  base   // start of the log when the copy began
	next  uint64 // the shard after the one in data
	data  []byte
	asked int64 // time of the last request, ms
}

// fetch starts or continues a copy from the leader, if one is needed. It is called every Tick.
func (g *group) fetch() {
	now := g.e.cfg.Clock()
	// A learner does not notice that its leader has died.
	led := g.leader != raft.None && g.leader != g.id && g.e.canLead(hostOf(g.leader))
	switch p := g.pull; {
	case g.node == nil:
	case p == nil:
		// A leader that does not decide yet may be spoiled too.
		if led && (g.old || g.spoiled() && g.decides == g.term) &&
			g.e.count(func(g *group) bool { return g.pull != nil }) < mostCopies {
			g.pull = &pull{id: uint64(now), term: g.term, moved: now}
			g.ask()
		}
	case p.term != g.term || !led || now-p.moved > giveUpAfter:
		g.endPull()
	case now-p.asked >= askAgain:
		g.ask()
	}
}

// endPull ends a running copy, complete or not.
func (g *group) endPull() {
	if p := g.pull; p != nil {
		g.pull = nil
		for _, m := range p.held {
			g.apply(m)
		}
	}
}

// ask requests the next part from the leader.
func (g *group) ask() {
	p := g.pull
	p.asked, g.e.copying = g.e.cfg.Clock(), g.e.ticks+chores
	g.e.enqueue(hostOf(g.leader), &item{Group: g.n, SnapshotRequest: &snapshotRequest{
		TransferID: p.id, Term: p.term, Applied: g.log.applied, Shard: p.shard, Offset: uint64(len(p.data)),
	}})
}

// give answers a host that copies this group. If this store lacks entries that the other host has
// applied, it does not answer, and the host asks again.
func (g *group) give(to uint64, req *snapshotRequest) {
	id, shard, offset := req.TransferID, req.Shard, req.Offset
	var ahead position
	if shard == shardsPerGroup {
		ahead = g.logAll()
	}
	if g.node == nil || g.state != raft.StateLeader || req.Term != g.term || req.Applied > g.log.applied {
		return
	}
	x := g.copies[to]
	if id > x.id && shard == 0 && offset == 0 {
		x = given{id: id, base: g.log.base()}
	}
	switch {
	case id != x.id:
		return
	case shard != x.next: // the host may ask twice for a part, and must get the same one
	case shard < shardsPerGroup:
		x.next, x.data = shard+1, g.e.cfg.Store.Copy(x.data[:0], g.n*shardsPerGroup+int(shard))
	default:
		x.next, x.data = shard+1, appendMessage(nil, newSnapshotMetadata(x.base, ahead))
	}
	x.asked = g.e.cfg.Clock()
	g.copies[to] = x
	if size := uint64(len(x.data)); shard+1 == x.next && offset < size {
		g.e.enqueue(to, &item{Group: g.n, SnapshotChunk: &snapshotChunk{
			TransferID: id, Shard: shard, Offset: offset, ShardSize: size,
			Data: x.data[offset:min(offset+partSize, size)],
		}})
	}
}

// got handles a part that the leader sent.
func (g *group) got(from uint64, chunk *snapshotChunk) {
	shard := chunk.Shard
	p, now := g.pull, g.e.cfg.Clock()
	if p == nil || hostOf(g.leader) != from || p.term != g.term || now-p.moved > giveUpAfter ||
		p.id != chunk.TransferID || p.shard != shard || uint64(len(p.data)) != chunk.Offset {
		return
	}
	p.moved, p.data = now, append(p.data, chunk.Data...)
	switch {
	case uint64(len(p.data)) < chunk.ShardSize:
	case shard < shardsPerGroup:
		if shard == 0 { // the store does not match the log until the copy is complete
			g.disown()
			g.e.take(encodeAhead(g.n, g.id, spoiled))
		}
		g.restore(p.data)
		g.e.take(p.data)
		p.shard, p.data = shard+1, p.data[:0]
	default:
		var metadata snapshotMetadata
		if _, err := decodeMessage(p.data, &metadata); err != nil {
			panic(err) // guard stops the replica
		}
		g.copied(metadata.toBase(), metadata.Ahead.toPosition())
		return
	}
	g.ask()
}

// copied finishes a complete copy. It has all changes up to b, and some up to ahead.
func (g *group) copied(b base, ahead position) {
	g.ahead, g.inCopy = ahead, b.index
	g.keep() // first, because the copy on the disk needs the entries that are applied next
	g.endPull()
	g.e.m.copied.Inc()
	if g.old {
		g.old = false
		_ = g.node.Step(&pb.Message{
			Type: pb.MsgSnap.Enum(), From: new(g.leader), To: new(g.id), Term: new(g.term), Snapshot: b.snapshot(),
		})
	}
	g.e.touch(g)
	for _, next := range g.e.all() {
		next.guard(next.fetch)
	}
}

// remind forgets copies that have ended, and makes followers start again if they still need one.
func (g *group) remind() {
	now := g.e.cfg.Clock()
	maps.DeleteFunc(g.copies, func(_ uint64, x given) bool { return now-x.asked >= copyEnds })
	for _, id := range slices.Concat(g.log.conf.GetVoters(), g.log.conf.GetLearners()) {
		if _, copies := g.copies[hostOf(id)]; !copies && g.progress(id).State == tracker.StateSnapshot {
			g.node.ReportSnapshot(id, raft.SnapshotFailure)
		}
	}
}
