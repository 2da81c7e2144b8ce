package cluster

import (
	"cmp"
	"fmt"
	"log"
	"math"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"
)

// Special values of group.ahead.
var (
	spoiled = position{math.MaxUint64, 0} // the store has changes that are in no log
	dropped = position{math.MaxUint64, 1} // the replica was removed, and its shards cleared
)

// group is what this host knows of a group. node is nil when this host has no replica of it.
type group struct {
	e *Engine
	n int

	lead    atomic.Pointer[lead] // nil: this host does not decide commands of the group
	inside  atomic.Int32         // number of commands that are being decided
	asker   atomic.Uint64        // host whose client sent the last command
	clock   groupClock
	pending pending
	waiting waiting

	// Guarded by Engine.mu.

	node    *raft.RawNode // nil: there is no replica
	id      uint64        // of the replica; 0: there was none. See hostOf
	log     *storage
	touched bool
	state   raft.StateType
	term    uint64
	leader  uint64 // the replica that leads, as raft reports it
	turned  int64  // when the leader or this replica's role last changed, ms
	decides uint64 // the newest term whose leader has said that it decides commands
	// first is the first entry of this host's term as leader; 0: it is not in the log yet.
	first uint64
	// proposed has the last record of each proposal whose place in the log is not known yet.
	proposed []uint64
	marks    []mark // the last record of each proposal whose place is known
	// own is the last entry that was decided here. The store has all such entries already.
	own    position
	ahead  position // the store may have changes up to here that are not applied from the log
	inCopy uint64   // last entry whose changes the store has from a copy
	whole  bool     // the leader says that this replica is complete
	// doubted says that this replica was doubtful, so others should lead if they can.
	doubted      bool
	doubtful     bool     // the disk may lack entries that this replica has acknowledged
	since        int64    // when it began to leave the lead to others, ms
	probing      bool     // heartbeats were answered in this round
	echo         int64    // time of the last heartbeat, by the leader's clock
	reconfigured int      // tick of the last change of the configuration
	begun        int      // tick in which this host began to lead
	restored     bool     // the replica is from before the last start of this host
	replicas     []remote // the other replicas, as the leader sees them
	prompt       uint64   // the voter that gets new entries at once, if the client is on this host
	target       uint64   // the voter that gets the newest entries at once: see isPrompt
	stable       uint64   // last entry that this host, as the leader, has on its disk
	acked        position // last entry that this replica has acknowledged to a leader
	held         []held   // answers that wait for acked
	due          uint64   // the last entry of the log at the last Tick
	moving       moving
	pull         *pull            // copy from the leader; nil: none is running
	old          bool             // the log is too old to continue from
	copies       map[uint64]given // copies that other hosts make from this one
}

// lead is a period in which this host decides the commands of a group.
type lead struct {
	term   uint64
	until  atomic.Int64 // end of the lease, ms
	closed atomic.Bool  // no more commands are accepted
	moved  atomic.Bool  // another replica was asked to take over, so there is no lease
}

// mark is the number of the last record in a log entry.
type mark struct{ index, last uint64 }

// remote is a replica on another host, as the leader sees it.
type remote struct {
	id    uint64
	heard int64 // time of its last message, ms
	asked int64 // time of the last heartbeat that it answered in this term, ms
}

// open starts a replica.
func (g *group) open(id uint64, log *storage, ahead position) {
	g.close()
	g.id, g.log, g.ahead, g.copies = id, log, ahead, make(map[uint64]given)
	g.since = g.e.cfg.Clock()
	g.own, g.first, g.state, g.term, g.leader = position{}, 0, raft.StateFollower, log.hard.GetTerm(), 0
	g.acked = position{}
	node, err := raft.NewRawNode(&raft.Config{
		ID: id, ElectionTick: electionTicks, HeartbeatTick: 1, Storage: log, Applied: log.applied,
		AsyncStorageWrites: true, MaxSizePerMsg: packetSize, MaxInflightMsgs: 256,
		MaxCommittedSizePerReady: 16 << 20, CheckQuorum: true, PreVote: true,
		DisableProposalForwarding: true, StepDownOnRemoval: true, Logger: g.e.coreLogger(g.n),
	})
	if err != nil {
		panic("cluster: open a replica: " + err.Error()) // only for a wrong configuration
	}
	g.node, g.doubtful, g.doubted, g.whole, g.old, g.restored = node, false, false, false, false, false
}

// coreLogger returns a logger for the raft core of a group. It drops most lines, because they help
// only the core's authors. The Engine logs what operators need.
func (e *Engine) coreLogger(group int) raft.Logger {
	return &raft.DefaultLogger{Logger: log.New(writer(func(line string) {
		if text, is := strings.CutPrefix(line, "ERROR: "); is {
			e.cfg.Log.Warn("the raft core reports an error", "group", group, "error", strings.TrimSpace(text))
		}
	}), "", 0)}
}

type writer func(string)

func (w writer) Write(b []byte) (int, error) {
	w(string(b))
	return len(b), nil
}

// keep writes the replica to disk, without the entries that it has applied. So the disk must have a
// copy of the store with their changes.
func (g *group) keep() {
	x := g.image()
	x.emit(g.n, g.ahead, g.e.take)
}

// close stops the replica. Its id is not used again.
func (g *group) close() {
	if g.node == nil {
		return
	}
	g.depose()
	g.disown()
	g.node, g.pull, g.replicas, g.whole = nil, nil, nil, false
}

// drop stops the replica for good, and frees its memory.
func (g *group) drop() {
	g.close()
	g.ahead = dropped
	g.e.take(encodeAhead(g.n, g.id, dropped))
	for shard := range shardsPerGroup {
		g.e.cfg.Store.Clear(g.n*shardsPerGroup + shard)
	}
}

// guard runs f. The raft core panics when one of its assumptions is broken. Such a panic stops only
// this replica. The leader then notices that the replica is silent and invites this host to make a
// new one.
func (g *group) guard(f func()) {
	defer func() {
		if r := recover(); r != nil {
			g.e.cfg.Log.Error("a replica is broken and will be copied from another host",
				"group", g.n, "error", fmt.Sprint(r), "stack", string(debug.Stack()))
			g.e.m.broken.Inc()
			g.close()
		}
	}()
	f()
}

// tick does the work of every Tick.
func (g *group) tick() {
	if g.doubtful {
		g.resolve()
		return
	}
	g.node.Tick()
	g.fetch()
	// After a change, the next step of it may be due soon.
	turn := g.e.ticks%chores == g.n%chores || g.e.ticks-max(g.begun, g.reconfigured) < chores
	if g.state == raft.StateLeader {
		g.begin()
		g.confirm()
		g.choosePrompt()
		if turn { // the regular work that is not needed at each tick
			g.clock.slew(g.e.cfg.Clock())
			g.remind()
			g.place()
			g.tell(false)
		}
		if turn || !g.e.fit() {
			g.move()
		}
	}
	if turn && len(g.copies) == 0 { // a host that copies the group needs the next entries
		// If the log is longer than the data, a copy costs a follower less.
		keep := min(keptLog, lazySize+g.e.cfg.Store.Size()/Groups)
		if g.e.cfg.faults.shortLog {
			keep = 0
		}
		g.log.compact(int(keep))
	}
	g.e.touch(g)
}

// How long a group must have no leader before a doubtful replica continues with what it has, in ms.
// If the others could elect a leader without it, they would do so, and this host would get a new
// replica.
const (
	doubtTime      = 10_000 // when the hosts of all voters are alive
	doubtTimeAlone = 60_000 // when some are not
)

// resolve ends the doubt if no other replica can lead.
func (g *group) resolve() {
	e := g.e
	now := e.cfg.Clock()
	all := !slices.ContainsFunc(g.log.conf.GetVoters(), func(id uint64) bool { return !e.alive(hostOf(id)) })
	if now-g.since < doubtTimeAlone && (!all || now-g.since < doubtTime) {
		return
	}
	g.doubtful, g.doubted, g.since = false, true, now
	e.m.doubted.Inc()
	e.cfg.Log.Warn("too many hosts lost their power at once: changes of the last second may be lost", "group", g.n)
}

// advance proposes new records and does the work that the raft core has ready.
func (g *group) advance() {
	if g.node == nil {
		return
	}
	if !g.defers() {
		g.propose()
	}
	if l := g.lead.Load(); l != nil && g.moving.to != 0 {
		g.handOver(l)
	}
	g.ready()
	g.probing = false
}

// logAll puts all changes of the store into the log now. It returns the position up to which a copy
// of the store may be ahead of the applied entries, or spoiled if changes are in no log.
func (g *group) logAll() position {
	if g.node == nil {
		return spoiled
	}
	g.ready() // it may depose this host
	if !g.propose() {
		return spoiled
	}
	g.ready()
	return g.ahead
}

// ready handles the output of the raft core.
func (g *group) ready() {
	if !g.node.HasReady() {
		return
	}
	g.e.touch(g) // there may be more output afterwards
	ready := g.node.Ready()
	if s := ready.SoftState; s != nil {
		g.turn(s, ready.HardState)
	}
	for _, m := range ready.Messages {
		switch m.GetTo() {
		case raft.LocalAppendThread:
			g.store(m)
		case raft.LocalApplyThread:
			if g.pull != nil {
				g.pull.held = append(g.pull.held, m)
			} else {
				g.apply(m)
			}
		default:
			g.send(envelope{Message: m})
		}
	}
}

// turn handles a change of the leader or of this replica's role.
func (g *group) turn(s *raft.SoftState, hard *pb.HardState) {
	if g.state == raft.StateLeader {
		g.depose()
	}
	g.state, g.turned = s.RaftState, g.e.cfg.Clock()
	if hard != nil {
		g.term = hard.GetTerm()
	}
	if s.Lead != g.leader {
		g.leader = s.Lead
		if s.Lead != raft.None {
			g.e.learn(g.n, hostOf(s.Lead), g.term)
		}
	}
	if g.state == raft.StateLeader {
		g.first, g.replicas, g.moving, g.stable = 0, nil, moving{}, 0
		g.e.m.elected.Inc()
	}
}

// depose ends this host's lead of the group.
func (g *group) depose() {
	if g.lead.Swap(nil) != nil {
		g.whole = !g.spoiled()
		g.e.wake()
	}
	clear(g.copies)
	g.waiting.fail(errDeposed, func(x wait) bool { return x.asked != 0 })
}

// defers chooses the voter that gets new records at once, and reports whether they must wait for an
// answer of that voter.
func (g *group) defers() bool {
	// The host whose client waits gets the entry at once: see receipt.
	g.target = g.prompt
	if asker := g.asker.Load(); g.e.isQuick(asker) {
		g.target = cmp.Or(on(asker, g.log.conf.GetVoters()), g.prompt)
	}
	if g.target == 0 || g.moving.to != 0 || g.lead.Load() == nil {
		return false
	}
	p := g.e.peer(hostOf(g.target))
	if p.unanswered < mostUnanswered {
		return false
	}
	p.deferred |= 1 << g.n
	return true
}

// propose passes the records of decided commands to the raft core, and reports whether the core has
// taken all.
func (g *group) propose() bool {
	chunks := g.pending.take()
	if len(chunks) == 0 {
		return true
	}
	if g.lead.Load() == nil {
		g.spoil("it lost the lead while it decided commands")
		return false
	}
	for i, c := range chunks {
		if err := g.node.Propose(c.data); err != nil {
			g.pending.putBack(chunks[i:]) // the core drops proposals while it transfers the lead
			g.e.m.dropped.Inc()
			return false
		}
		g.proposed = append(g.proposed, c.last)
		g.pending.reuse(c.data) // the core has copied it
	}
	return true
}

// store stores what the raft core wants to be on disk.
func (g *group) store(m *pb.Message) {
	if s := m.GetSnapshot(); !raft.IsEmptySnap(s) {
		at := s.GetMetadata()
		g.log.reset(base{position{at.GetIndex(), at.GetTerm()}, at.GetConfState()})
		x := replay{id: g.id, base: g.log.base()}
		g.e.take(x.start(g.n, g.ahead))
	}
	if m.Vote != nil {
		g.term = m.GetTerm()
	}
	if len(m.GetEntries()) > 0 {
		g.extend(m.GetEntries())
	}
	if m.Vote != nil { // the core sets term, vote and commit together
		was := g.log.hard
		g.log.hard = &pb.HardState{Term: m.Term, Vote: m.Vote, Commit: m.Commit}
		reconfigures := g.log.reconfigures(was.GetCommit(), m.GetCommit())
		if was.GetTerm() != m.GetTerm() || was.GetVote() != m.GetVote() || reconfigures {
			g.e.take(encodeState(g.n, g.log.hard))
		}
		// If a host forgot a change of the voters, it could win an election with the votes of
		// removed voters, or with its own vote alone. So no packet is sent before the change is on
		// the disk.
		g.e.holding = g.e.holding || reconfigures
		g.commit(m.GetCommit())
	}
	for _, then := range m.GetResponses() {
		g.e.after = append(g.e.after, delivery{g, g.id, envelope{Message: then}})
	}
}

// extend adds entries to the log. They replace entries with the same or later indexes.
func (g *group) extend(entries []*pb.Entry) {
	g.keepClock()
	g.log.append(entries)
	for _, e := range entries {
		if !g.spoiled() && e.GetIndex() <= g.ahead.index && e.GetTerm() > g.ahead.term {
			g.spoil("its last changes are in no log")
		}
		if g.e.cfg.Disk != nil {
			g.e.scratch = appendWALEntry(g.e.scratch[:0], g.n, e)
			g.e.take(g.e.scratch)
		}
		if g.state != raft.StateLeader || e.GetTerm() != g.term {
			continue
		}
		if g.first == 0 {
			g.first = e.GetIndex()
		}
		if e.GetType() == pb.EntryNormal && len(e.GetData()) > 0 && len(g.proposed) > 0 {
			g.marks = append(g.marks, mark{e.GetIndex(), g.proposed[0]})
			g.proposed = g.proposed[1:]
			g.own = position{e.GetIndex(), e.GetTerm()}
			g.ahead = g.own
		}
	}
}

// commit releases the answers that wait for entries up to index, which a majority now has.
func (g *group) commit(index uint64) {
	g.settle()
	last := uint64(0)
	for len(g.marks) > 0 && g.marks[0].index <= index {
		last = g.marks[0].last
		g.marks = g.marks[1:]
	}
	if last > 0 {
		g.waiting.release(last, g.heard())
	}
}

// apply applies committed entries to the store and answers the core.
func (g *group) apply(m *pb.Message) {
	for _, e := range m.GetEntries() {
		switch {
		case e.GetType() != pb.EntryNormal:
			g.reconfigure(e)
		case len(e.GetData()) == 0:
		case e.GetIndex() <= g.inCopy:
			// It could undo later changes, whose entries this replica never gets.
		case e.GetTerm() == g.own.term && e.GetIndex() <= g.own.index:
			// It was decided here, so the store has it.
		default:
			if err := forEachEntryRecord(e.GetData(), g.restore); err != nil {
				panic(err) // guard stops the replica
			}
		}
		g.log.applied = e.GetIndex()
	}
	for _, then := range m.GetResponses() {
		_ = g.node.Step(then) // the core's answer to itself
	}
	g.begin()
}

// restore replays a record of the store. It panics if it can't read the record: see guard.
func (g *group) restore(record []byte) {
	if err := g.e.cfg.Store.Restore(record); err != nil {
		panic(err)
	}
}

// reconfigure applies an entry that changes which hosts have replicas.
func (g *group) reconfigure(e *pb.Entry) {
	var change pb.ConfChangeI = &pb.ConfChangeV2{}
	if e.GetType() == pb.EntryConfChange {
		change = &pb.ConfChange{}
	}
	if err := proto.Unmarshal(e.GetData(), change.(proto.Message)); err != nil {
		panic(err)
	}
	g.log.conf = g.node.ApplyConfChange(change)
	g.reconfigured = g.e.ticks
}

// begin makes a new leader decide commands, when all entries that were committed before are in the
// store. A spoiled leader first offers the lead to a voter that has these entries too.
func (g *group) begin() {
	if g.state != raft.StateLeader || g.first == 0 || g.log.applied < g.first || g.lead.Load() != nil {
		return
	}
	g.propose() // records from an earlier lead spoil the replica
	switch now := g.e.cfg.Clock(); {
	case !g.spoiled():
		g.waiting.release(g.pending.count.Load(), 0)
	case g.moving.since == 0:
		g.moving.since = now
		for _, id := range g.log.conf.GetVoters() {
			if id != g.id && g.progress(id).Match >= g.first {
				g.node.TransferLeader(id)
				break
			}
		}
		return
	case now-g.moving.since <= moveTime+transferTime:
		return
	default:
		// No other replica could lead. So this store becomes the state of the group, for all hosts.
		g.ahead = position{}
		for shard := range shardsPerGroup {
			g.pending.add(shard, g.e.cfg.Store.Copy(nil, g.n*shardsPerGroup+shard))
		}
	}
	g.lead.Store(&lead{term: g.term})
	g.begun = g.e.ticks
	g.confirm()
	g.tell(true)
	g.place()
	g.e.wake()
	g.e.touch(g)
}

// spoiled reports whether the store may have changes that are in no log.
func (g *group) spoiled() bool { return g.ahead == spoiled }

// spoil marks the store as having changes that are in no log. A running copy starts again, because
// such a change may be in a shard that it has replaced already.
func (g *group) spoil(why string) {
	if g.e.cfg.faults.noRepair {
		g.pending.take()
		return
	}
	if !g.spoiled() {
		g.e.cfg.Log.Info("a replica is copied again from its leader", "group", g.n, "because", why)
		g.e.m.spoiled.Inc()
	}
	g.disown()
	g.endPull()
}

// disown spoils the replica, and forgets which entries were decided here. Waiting commands end with
// an unknown outcome.
func (g *group) disown() {
	if !g.spoiled() {
		g.since = g.e.cfg.Clock()
	}
	g.ahead, g.own, g.inCopy, g.proposed, g.marks = spoiled, position{}, 0, nil, nil
	g.waiting.fail(errDeposed, func(wait) bool { return true })
}

// deliver delivers a message that has waited for the disk.
func (g *group) deliver(m envelope) {
	if m.GetTo() == g.id {
		if m.GetType() == pb.MsgStorageAppendResp {
			g.stable = max(g.stable, m.GetIndex())
		}
		_ = g.node.Step(m.Message) // the core's answer to itself
		g.e.touch(g)
		return
	}
	g.send(m)
}

// electionDelay is how long a spoiled or doubted replica leaves the lead to others, in ms.
const electionDelay = 5_000

// beginTime is how long a new leader may need until it decides commands, in ms. If it takes longer,
// the leader lacks a majority without this spoiled replica. It can't be copied before it has one.
const beginTime = 2_000

// send sends a message of the raft core. It drops some that must not or need not be sent.
func (g *group) send(m envelope) {
	now := g.e.cfg.Clock()
	to := g.e.peer(hostOf(m.GetTo()))
	urgent, asks := true, false
	switch m.GetType() {
	case pb.MsgHeartbeat:
		m.sent, m.offset = now, g.clock.offset.Load()
	case pb.MsgHeartbeatResp:
		m.sent = g.echo
	case pb.MsgTimeoutNow:
		m.sent = g.clock.now(now)
	case pb.MsgApp:
		if len(m.GetEntries()) == 0 && !g.probing && g.progress(m.GetTo()).State == tracker.StateReplicate {
			return // it has only the commit index, which the next heartbeat has too
		}
		urgent = to.urgent || g.isPrompt(m.GetTo())
		asks = m.GetTo() == g.target && len(m.GetEntries()) > 0
	case pb.MsgAppResp:
		if g.spoiled() && !m.GetReject() && (g.decides == g.term || now-g.turned < beginTime) {
			return // replicas that could lead should be the majority
		}
		if at := (position{m.GetIndex(), m.GetTerm()}); !m.GetReject() && (at.term > g.acked.term || at.index > g.acked.index) {
			g.acked = at
			g.settle()
		}
	case pb.MsgPreVote, pb.MsgVote:
		m.sent = g.clock.now(now)
		if (g.spoiled() || g.doubted) && now-g.since < electionDelay {
			return
		}
	}
	g.e.enqueue(to.id, &item{Group: g.n, Raft: newRaftMessage(m)})
	to.urgent = urgent
	to.asks = to.asks || asks
}

// isPrompt reports whether a replica must get new entries at once. Of three voters, the leader and
// one other are a majority, so the third may get them a little later, together with others. That
// saves packets and writes on all hosts.
func (g *group) isPrompt(id uint64) bool {
	c := g.log.conf
	return id == g.target || g.target == 0 || g.moving.to != 0 || len(c.GetVoters()) != 3 ||
		len(c.GetVotersOutgoing()) > 0 || !slices.Contains(c.GetVoters(), id)
}

// lateTicks is how long a host that acknowledged too late is the prompt voter of no group, if there
// is another.
const lateTicks = 100

// choosePrompt keeps the prompt voter as long as it acknowledges within a Tick. Otherwise the voter
// with the longest log replaces it. All leaders of a host begin with the same one.
func (g *group) choosePrompt() {
	e := g.e
	late := func(id uint64) int { // 1: it is
		if !e.isQuick(hostOf(id)) {
			return 1
		}
		return 0
	}
	voters := slices.DeleteFunc(slices.Clone(g.log.conf.GetVoters()), func(id uint64) bool {
		return id == g.id || !e.alive(hostOf(id))
	})
	is := slices.Contains(voters, g.prompt)
	if is && g.progress(g.prompt).Match < g.due {
		e.peer(hostOf(g.prompt)).late = e.ticks + lateTicks
	}
	g.due = g.log.end().index
	switch {
	case is && late(g.prompt) == 0:
	case len(voters) == 0:
		g.prompt = 0
	default:
		g.prompt = slices.MinFunc(voters, func(a, b uint64) int {
			return cmp.Or(late(a)-late(b), cmp.Compare(g.progress(b).Match, g.progress(a).Match),
				cmp.Compare(a-g.id, b-g.id))
		})
	}
}

// progress returns how much of the log another replica has. Only the leader knows.
func (g *group) progress(id uint64) (of tracker.Progress) {
	g.node.WithProgress(func(x uint64, _ raft.ProgressType, p tracker.Progress) {
		if x == id {
			of = p
		}
	})
	return of
}

// receive handles an item of a packet.
func (g *group) receive(from uint64, m *item) {
	switch {
	case m.Raft != nil:
		g.step(from, m.Raft.toEnvelope())
	case m.Leadership != nil:
		g.told(from, m.Leadership.Term, m.Leadership.ReplicaStatus, m.Leadership.Config.toRaft())
	case m.Removal != nil:
		g.e.toldForgotten(m.Removal.Node, m.Removal.Force)
	case m.Claim != nil:
		g.claimed(from, m.Claim.toPosition())
	case m.Route != nil:
		g.e.learn(g.n, m.Route.Leader, m.Route.Term)
	case m.Invite != nil:
		g.invited(from, m.Invite.Term, m.Invite.LastReplicaID)
	case m.Accept != nil:
		if hostOf(m.Accept.ReplicaID) == from {
			g.accepted(m.Accept.ReplicaID)
		}
	case m.Evict != nil:
		g.evict(m.Evict.Tenant, m.Evict.Bytes)
	case m.SnapshotRequest != nil:
		g.give(from, m.SnapshotRequest)
	case m.SnapshotChunk != nil:
		g.got(from, m.SnapshotChunk)
	case m.Bootstrap != nil:
		g.start(m.Bootstrap.toRaft())
	}
}

// step passes a message of another replica to the raft core.
func (g *group) step(from uint64, m envelope) {
	if g.node == nil || m.GetTo() != g.id || hostOf(m.GetFrom()) != from || g.doubtful {
		return
	}
	switch m.GetType() {
	case pb.MsgHeartbeat:
		if m.GetTerm() >= g.term {
			g.echo = m.sent
			g.clock.follow(m.GetFrom(), m.sent+m.offset, g.e.cfg.Clock())
		}
	case pb.MsgHeartbeatResp:
		g.answered(&m)
		// The core now asks a follower that is behind whether it missed something.
		g.probing = true
	case pb.MsgApp:
		if m.GetTerm() >= g.term && g.log.contradicts(m.Message) {
			panic("the leader has lost committed entries, as after a loss of power")
		}
	case pb.MsgAppResp:
		g.remote(m.GetFrom()).heard = g.e.cfg.Clock()
	case pb.MsgVote, pb.MsgPreVote:
		if g.restored && g.e.ticks <= electionTicks+1 || len(m.Context) > 0 && g.isLate(&m) {
			// Before its restart, this host may have promised a leader not to vote.
			return
		}
	case pb.MsgTimeoutNow:
		if g.isLate(&m) || g.spoiled() {
			return
		}
	case pb.MsgSnap: // the leader no longer has the entries that this replica needs
		g.old = true
		g.fetch()
		return
	case pb.MsgProp, pb.MsgReadIndex, pb.MsgReadIndexResp, pb.MsgTransferLeader, pb.MsgForgetLeader:
		return // no host sends these
	}
	_ = g.node.Step(m.Message) // it refuses messages of removed replicas
	g.e.touch(g)
}

// isLate reports whether a message about a change of the leader is too old.
func (g *group) isLate(m *envelope) bool {
	return g.clock.now(g.e.cfg.Clock())-m.sent > transferTime
}

// remote returns the state of another replica. It makes a missing one.
func (g *group) remote(id uint64) *remote {
	i := slices.IndexFunc(g.replicas, func(r remote) bool { return r.id == id })
	if i < 0 {
		i = len(g.replicas)
		g.replicas = append(g.replicas, remote{id: id})
	}
	return &g.replicas[i]
}
