package replica

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// The faults in this file take several steps, or strike at a moment that chance would rarely hit.

// stallLink holds back what two nodes send each other, for less than the transport's keepalive.
func (sim *simulation) stallLink() (end func()) {
	a, b := sim.randomNode(), sim.randomServer()
	until := sim.now + sim.random.Int64N(5000)
	sim.link(a, b).stalledUntil = until
	if sim.random.IntN(3) > 0 {
		sim.link(b, a).stalledUntil = until
	}
	return func() {}
}

var bulkKeyspace = command.Keyspace{Tenant: "bulk"}

// sendInTurn sends commands one after the other, whatever their outcomes.
func (node *simNode) sendInTurn(commands []command.Command) {
	if len(commands) > 0 {
		node.sendWithRetry(commands[0], 1000, func(command.Result, error) { node.sendInTurn(commands[1:]) })
	}
}

// writeLargeValues writes values around the size limit of an entry, through several nodes at once.
func (sim *simulation) writeLargeValues() (end func()) {
	for _, key := range keysInGroup(sim.random.IntN(Groups), 6) {
		header := command.ForKey(bulkKeyspace, key)
		value := randomBytes(simMaxEntryBytes/2 + sim.random.IntN(simMaxEntryBytes/2))
		sim.randomNode().sendInTurn([]command.Command{
			&command.Set{Header: header, Value: value}, &command.Get{Header: header}, &command.Delete{Header: header},
		})
	}
	return func() {}
}

// renameLargeHash renames a hash that may exceed the frame limit, although each of its fields fits.
func (sim *simulation) renameLargeHash() (end func()) {
	const fieldBytes = simMaxEntryBytes / 2
	keys := keysInGroup(sim.random.IntN(Groups), 2)
	header := command.ForKey(bulkKeyspace, keys[0])
	var commands []command.Command
	for i := range 1 + sim.random.IntN(3*simMaxFrame/2/fieldBytes) {
		commands = append(commands, &command.HashSet{Header: header, Pairs: [][]byte{fmt.Append(nil, i), randomBytes(fieldBytes)}})
	}
	sim.randomNode().sendInTurn(append(commands, &command.Rename{Header: header, NewKey: keys[1]},
		&command.Delete{Header: header}, &command.Delete{Header: command.ForKey(bulkKeyspace, keys[1])}))
	return func() {}
}

// advanceUpTo runs the simulation until done returns true, and reports whether it did within ms.
func (sim *simulation) advanceUpTo(ms int64, done func() bool) bool {
	for until := sim.now + ms; !done(); sim.advance(1) {
		if sim.now >= until {
			return false
		}
	}
	return true
}

// shuffledServers returns the running servers in random order.
func (sim *simulation) shuffledServers() []*simNode {
	servers := slices.DeleteFunc(slices.Clone(sim.nodes), func(node *simNode) bool { return node.engine == nil })
	sim.random.Shuffle(len(servers), func(i, j int) { servers[i], servers[j] = servers[j], servers[i] })
	return servers
}

// pauseDuringTransfer pauses a server just as it may have been asked to take over. When it resumes,
// the former leader does not hear from it.
func (sim *simulation) pauseDuringTransfer() (end func()) {
	servers := sim.shuffledServers()
	if len(servers) < 2 {
		return nil
	}
	leader, target := servers[0], servers[1]
	e := leader.engine
	countOpen := func() int { return e.countGroups(func(g *group) bool { return g.servesReads(leader) }) }
	open := countOpen()
	e.post(func() { e.draining = true })
	sim.advanceUpTo(2000, func() bool { return countOpen() < open })
	e.draining = false
	target.pausedUntil = sim.now + sim.random.Int64N(3000)
	sim.link(target, leader).stalledUntil = target.pausedUntil + sim.random.Int64N(2000)
	return func() {}
}

// provokeDivergence partitions a server for ms, while the agents send it writes that it cannot commit.
func (sim *simulation) provokeDivergence(server *simNode, ms int64) {
	sim.isolate(server.index)
	for _, agent := range sim.agents {
		sim.blockedLinks[[2]int{agent.index, server.index}] = false
	}
	sim.advance(ms)
	clear(sim.blockedLinks)
}

// crashDuringResync lets a partitioned leader return with uncommitted writes. One of its successors
// then reaches only that server, and crashes before it has rebuilt its replicas.
func (sim *simulation) crashDuringResync() (end func()) {
	servers := sim.shuffledServers()
	diverged, successor := servers[0], servers[1]
	if diverged.hasLastConsistentReplica() {
		return nil // see TestDivergence_OfEveryLeaderInTurnNeedsOperator
	}
	sim.provokeDivergence(diverged, 2000+sim.random.Int64N(4000))
	sim.reachOnly(successor, diverged)
	sim.advance(200 + sim.random.Int64N(400))
	return sim.crashAndAwaitElections(successor)
}

// hasLastConsistentReplica reports whether the server leads a group whose other voters all need a
// snapshot. All servers must be running.
func (node *simNode) hasLastConsistentReplica() bool {
	return node.engine.countGroups(func(g *group) bool {
		isConsistentFollower := func(id uint64) bool {
			return id != g.replicaID && !node.sim.nodeByID(id).engine.groups[g.index].awaitsSnapshot()
		}
		return g.leadership.Load() != nil && !slices.ContainsFunc(g.log.conf.GetVoters(), isConsistentFollower)
	}) > 0
}

// crashAtEndOfMove crashes a leader that has just removed a voter, and has told only one server.
func (sim *simulation) crashAtEndOfMove() (end func()) {
	if len(sim.nodes) > 6 {
		return nil
	}
	sim.injectChange(membership.Change{Add: sim.addNode(len(sim.nodes)).name}, nil)
	var moving *group
	isJoint := func(g *group) bool { return g.leadership.Load() != nil && len(g.log.conf.GetVotersOutgoing()) > 0 }
	hasEnded := sim.advanceUpTo(5000, func() bool {
		for _, node := range sim.nodes {
			for n := 0; n < Groups && moving == nil && node.engine != nil; n++ {
				if g := &node.engine.groups[n]; isJoint(g) {
					moving = g
				}
			}
		}
		return moving != nil && !isJoint(moving)
	})
	if !hasEnded {
		return func() {}
	}
	leader := sim.nodeByID(moving.engine.id)
	sim.reachOnly(leader, sim.randomServer())
	sim.advance(sim.random.Int64N(400))
	return sim.crashAndAwaitElections(leader)
}

func (sim *simulation) reachOnly(from, to *simNode) {
	for _, other := range sim.nodes {
		sim.blockedLinks[[2]int{from.index, other.index}] = other != to && other != from
	}
}

// crashAndAwaitElections verifies that every group elects a leader without one server.
func (sim *simulation) crashAndAwaitElections(crashed *simNode) (end func()) {
	crashed.kill()
	sim.advance(2 * sim.maxDelay)
	clear(sim.blockedLinks)
	for n := range Groups {
		isElected := func(node *simNode) bool { return node.engine != nil && node.engine.groups[n].role == raft.StateLeader }
		if !sim.advanceUpTo(20_000, func() bool { return slices.ContainsFunc(sim.nodes, isElected) }) {
			sim.invariants.failf(crashed, "is the only server that is down, but group %d elects no leader", n)
		}
	}
	return crashed.start
}

// simTransfer is a snapshot transfer in progress.
type simTransfer struct {
	sim              *simulation
	sender, receiver *simNode
	from, to         *group // their replicas
}

// awaitTransfer runs the simulation until a server is waiting for the given shard of a snapshot. It
// returns nil if that does not happen soon.
func (sim *simulation) awaitTransfer(receiver *simNode, shard uint64) (transfer *simTransfer) {
	sim.advanceUpTo(2000, func() bool {
		for n, g := range receiver.engine.allGroups() {
			if g.incoming == nil || g.incoming.shard != shard {
				continue
			}
			if sender := sim.nodeByID(g.leader); sender != nil && sender.engine != nil {
				transfer = &simTransfer{sim: sim, sender: sender, receiver: receiver, from: &sender.engine.groups[n], to: g}
			}
		}
		return transfer != nil
	})
	return transfer
}

// duringSnapshot makes a server need snapshots, and interrupts one of them at a random shard. It
// waits for all resynchronizations before and afterwards. Together with other faults, it could
// otherwise make every replica of a group diverge, which takes an operator.
func duringSnapshot(interrupt func(*simTransfer)) func(*simulation) func() {
	return alone(func(sim *simulation) func() {
		if !sim.advanceUpTo(3000, sim.areAllReplicasResynced) {
			return nil
		}
		receiver := sim.randomServer()
		sim.provokeDivergence(receiver, 1500)
		transfer := sim.awaitTransfer(receiver, sim.random.Uint64N(shardsPerGroup+1))
		if transfer == nil {
			return nil
		}
		interrupt(transfer)
		sim.advanceUpTo(10_000, sim.areAllReplicasResynced)
		return func() {}
	})
}

// areAllReplicasResynced reports whether no running replica is waiting for a snapshot.
func (sim *simulation) areAllReplicasResynced() bool {
	return !slices.ContainsFunc(sim.nodes, func(node *simNode) bool {
		return node.engine != nil && node.engine.countGroups((*group).awaitsSnapshot) > 0
	})
}

func (g *group) awaitsSnapshot() bool {
	return g.raft != nil && (g.isDiverged() || g.lacksCompactedEntries())
}

func (t *simTransfer) chunkStream() *simStream {
	return t.sim.link(t.sender, t.receiver).stream(Groups + t.to.index)
}

func (t *simTransfer) requestStream() *simStream {
	return t.sim.link(t.receiver, t.sender).stream(controlStream)
}

// holdUntil holds back the messages of a stream until done returns true, for at most 4 s.
func (sim *simulation) holdUntil(stream *simStream, done func() bool) {
	sim.advanceUpTo(4000, func() bool {
		stream.stalledUntil = sim.now + 2 // beyond the next step
		return done()
	})
}

// changeLeader makes the sender transfer its leadership. Either a chunk of the old term arrives
// under the successor, or a request arrives when the sender leads again.
func (t *simTransfer) changeLeader() {
	e := t.sender.engine
	term := t.from.term
	stream := t.chunkStream()
	isDue := func() bool { return t.to.term > term && t.to.incoming != nil }
	if t.sim.random.IntN(2) == 0 {
		stream = t.requestStream()
		isDue = func() bool { return t.from.role == raft.StateLeader }
	}
	e.post(func() { e.draining = true })
	t.sim.holdUntil(stream, func() bool { return t.from.term > term })
	e.draining = false
	t.sim.holdUntil(stream, isDue)
}

// restartOneSide crashes the sender or the receiver, or only its replica. A server is back before
// the other side gives up on the transfer.
func (t *simTransfer) restartOneSide() {
	node := []*simNode{t.sender, t.receiver}[t.sim.random.IntN(2)]
	if t.sim.random.IntN(3) == 0 {
		node.panicInGroup(t.to.index)
		return
	}
	node.kill()
	node.start()
}

// stall stops the transfer until one side times out, and then delivers what was on its way.
func (t *simTransfer) stall() {
	sim := t.sim
	resumeAt := sim.now + sim.random.Int64N(2000)
	switch sim.random.IntN(3) {
	case 0:
		t.chunkStream().stalledUntil = resumeAt + snapshotReceiveTimeoutMillis
	case 1:
		t.receiver.pausedUntil = resumeAt + snapshotReceiveTimeoutMillis
	default:
		t.requestStream().stalledUntil = resumeAt + snapshotSendTimeoutMillis
	}
}
