package replica

import (
	"container/heap"
	crand "crypto/rand"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// simulation runs a cluster in virtual time on one goroutine, deterministically for a given seed.
// Nodes can be killed, paused and partitioned; disks can be wiped, slow or full.
type simulation struct {
	t                       testing.TB
	random                  *rand.Rand
	now                     int64 // ms
	queue                   eventQueue
	lastEventSeq            uint64
	nodes                   []*simNode
	blockedLinks            map[[2]int]bool // from, to
	lossRate                float64         // fraction of packets dropped
	maxDelay                int64           // network latency, ms
	maxResponseDelay        int64           // additional latency of responses, ms
	expect                  int
	log                     *strings.Builder
	failpoints              failpoints
	packets, bytes, flushes int
	receipts                int
	limits                  store.Limits
	stalls                  bool           // see runWithRandomStall
	eventCounts             map[string]int // faults and other events, by name

	effective map[command.Op]int // requests of the opWorkload that took effect
	sweep     func(*simNode)     // replaced to inject a bug
}

type simNode struct {
	sim         *simulation
	index       int
	id          uint64
	engine      *Engine // nil while the node is down
	store       *store.Store
	disk        *simDisk
	incarnation int   // incremented on every start
	pausedUntil int64 // ms
	skew        int64 // clock offset, ms
	removed     bool  // no longer a member

	traffic   int      // bytes sent and received
	formerIDs []uint64 // see replaceDisk

	unclean bool // recovering from a power failure

	logEndAtStart [Groups]uint64 // its snapshot may contain writes up to these indexes
}

type simEvent struct {
	at  int64
	seq uint64
	run func()
}

type eventQueue []simEvent

func (q eventQueue) Len() int { return len(q) }
func (q eventQueue) Less(i, j int) bool {
	return q[i].at < q[j].at || q[i].at == q[j].at && q[i].seq < q[j].seq
}
func (q eventQueue) Swap(i, j int)   { q[i], q[j] = q[j], q[i] }
func (q *eventQueue) Push(event any) { *q = append(*q, event.(simEvent)) }
func (q *eventQueue) Pop() any {
	last := (*q)[len(*q)-1]
	*q = (*q)[:len(*q)-1]
	return last
}

// seededReader replaces crypto/rand, from which Raft draws its election timeouts.
type seededReader struct{ *rand.Rand }

func (s seededReader) Read(b []byte) (int, error) {
	for i := 0; i < len(b); i += 8 {
		var n [8]byte
		binary.LittleEndian.PutUint64(n[:], s.Uint64())
		copy(b[i:], n[:])
	}
	return len(b), nil
}

var _ io.Reader = seededReader{}

// newSimulation applies the options and starts the given number of nodes.
func newSimulation(t testing.TB, seed uint64, nodes int, options ...func(*simulation)) *simulation {
	sim := &simulation{
		t: t, random: rand.New(rand.NewPCG(seed, 1)), now: 1_000_000, blockedLinks: make(map[[2]int]bool),
		maxDelay: 2, maxResponseDelay: 1,
		expect: nodes, log: new(strings.Builder), eventCounts: make(map[string]int),
		effective: make(map[command.Op]int), sweep: (*simNode).sweep,
		limits: store.Limits{Tenants: map[string]int64{opKeyspace.Tenant: opMemoryLimit}},
	}
	for _, option := range options {
		option(sim)
	}
	prev := crand.Reader
	crand.Reader = seededReader{rand.New(rand.NewPCG(seed, 2))}
	t.Cleanup(func() { crand.Reader = prev })
	for i := range nodes {
		sim.addNode(i)
	}
	return sim
}

func (sim *simulation) addNode(i int) *simNode {
	node := &simNode{sim: sim, index: i, disk: &simDisk{}}
	node.disk.node = node
	node.skew = sim.random.Int64N(1201) - 600 // up to 0.6 s either way
	sim.nodes = append(sim.nodes, node)
	node.replaceDisk()
	node.start()
	return node
}

// replaceDisk gives the node an empty disk and thus a new ID.
func (node *simNode) replaceDisk() {
	if node.id != 0 {
		node.formerIDs = append(node.formerIDs, node.id)
	}
	node.id = node.sim.random.Uint64() &^ 0xff
	node.disk.truncate(0)
}

func (sim *simulation) schedule(delay int64, do func()) {
	sim.lastEventSeq++
	heap.Push(&sim.queue, simEvent{sim.now + delay, sim.lastEventSeq, do})
}

// advance runs the events of the next ms milliseconds.
func (sim *simulation) advance(ms int64) {
	until := sim.now + ms
	maxPackets := sim.packets + int(ms+200)*8*len(sim.nodes)
	for len(sim.queue) > 0 && sim.queue[0].at <= until {
		event := heap.Pop(&sim.queue).(simEvent)
		sim.now = max(sim.now, event.at)
		if sim.packets > maxPackets {
			sim.t.Fatalf("packet storm: %s\n%s", sim.pendingConvergence(), sim.logTail())
		}
		event.run()
	}
	sim.now = until
}

func (node *simNode) clock() int64 { return node.sim.now + node.skew }

func (node *simNode) start() {
	node.incarnation++
	node.store = store.New(node.sim.limits)
	node.engine = New(Config{
		ID: node.id, Store: node.store, UncleanShutdown: node.unclean, Disk: node.disk, Clock: node.clock,
		BootstrapExpect: node.sim.expect, failpoints: node.sim.failpoints,
		After: node.after, Send: node.send, Nodes: node.sim.members,
		Log: slog.New(slog.NewTextHandler(simLog{node}, nil)),
	})
	for _, record := range node.disk.records {
		restore := node.store.Restore
		if journal.IsClusterRecord(record) {
			restore = node.engine.Restore
		}
		if err := restore(record); err != nil {
			node.sim.t.Fatalf("node %d: restore: %v", node.index, err)
		}
	}
	for n, replica := range node.engine.persisted {
		node.logEndAtStart[n] = replica.base.index + uint64(len(replica.entries))
	}
	node.engine.Start()
	node.disk.synced = node.disk.flushed
	node.scheduleTick(node.incarnation)
}

// simLog collects a node's log lines with virtual timestamps.
type simLog struct{ node *simNode }

func (l simLog) Write(b []byte) (int, error) {
	_, text, _ := strings.Cut(string(b), " ")
	fmt.Fprintf(l.node.sim.log, "%d node %d: %s", l.node.sim.now, l.node.index, text)
	return len(b), nil
}

func (node *simNode) scheduleTick(incarnation int) {
	node.sim.schedule(Tick.Milliseconds(), func() {
		if node.engine == nil || node.incarnation != incarnation {
			return
		}
		node.runUnlessPaused(func() { node.engine.Tick() })
		if node.sim.random.IntN(10) == 0 && !node.disk.full { // about once a second
			node.disk.synced = node.disk.flushed
		}
		node.unclean = node.unclean && node.engine.HasUncleanReplicas()
		node.scheduleTick(incarnation)
	})
}

// after runs f after d, or when the node's current pause ends if that is later.
func (node *simNode) after(d time.Duration, f func()) {
	e := node.engine
	node.sim.schedule(max(d.Milliseconds(), node.pausedUntil-node.sim.now), func() {
		if node.engine == e {
			f()
		}
	})
}

// runUnlessPaused skips f on a paused node, just as a ticker drops missed ticks.
func (node *simNode) runUnlessPaused(f func()) {
	if node.sim.now >= node.pausedUntil {
		f()
	}
}

// kill crashes the node. A random prefix of its unflushed records survives.
func (node *simNode) kill() {
	d := node.disk
	node.engine = nil
	d.truncate(d.flushed + node.sim.random.IntN(len(d.records)-d.flushed+1))
}

// restartAll crashes and restarts all running nodes at the same instant.
func (sim *simulation) restartAll() {
	for _, node := range sim.nodes {
		if node.engine != nil {
			node.kill()
			node.start()
		}
	}
}

// members returns the address book shared by all nodes.
func (sim *simulation) members() (all []Node) {
	for _, node := range sim.nodes {
		all = append(all, Node{ID: node.id, Connected: node.engine != nil, Replaced: node.removed})
		for _, id := range node.formerIDs {
			all = append(all, Node{ID: id, Replaced: node.engine != nil})
		}
	}
	return all
}

func (sim *simulation) nodeByID(id uint64) *simNode {
	for _, node := range sim.nodes {
		if node.id == membership.ServerOf(id) {
			return node
		}
	}
	return nil
}

func (node *simNode) send(to uint64, packet []byte) {
	sim := node.sim
	sim.packets++
	sim.bytes += len(packet)
	other := sim.nodeByID(to)
	if other == nil || sim.random.Float64() < sim.lossRate {
		return
	}
	node.traffic += len(packet)
	other.traffic += len(packet)
	from := node.id
	incarnation := other.incarnation
	packet = slices.Clone(packet)
	sim.schedule(1+sim.random.Int64N(sim.maxDelay), func() { other.deliver(node.index, incarnation, from, packet) })
}

func (node *simNode) deliver(index, incarnation int, from uint64, packet []byte) {
	if node.engine == nil || node.incarnation != incarnation || node.sim.blockedLinks[[2]int{index, node.index}] {
		return
	}
	if node.sim.now < node.pausedUntil {
		node.sim.schedule(node.pausedUntil-node.sim.now, func() { node.deliver(index, incarnation, from, packet) })
		return
	}
	node.engine.Receive(from, packet)
}

// simDisk is an in-memory Disk.
type simDisk struct {
	node                *simNode
	records             [][]byte
	flushed             int // records that survive a process crash
	synced              int // records that survive a power failure
	latency             int64
	full                bool
	snapshotIncarnation int // incarnation that is writing a snapshot, or 0
	compacted           int // net number of records removed by snapshots
}

func (d *simDisk) truncate(n int) {
	d.records = d.records[:n]
	d.flushed = n
	d.synced = min(n, d.synced)
}

func (d *simDisk) Append(record []byte) { d.records = append(d.records, slices.Clone(record)) }

func (d *simDisk) Flush(done func()) bool {
	d.node.sim.flushes++
	if d.latency == 0 && !d.full {
		d.flushed = len(d.records)
		return true
	}
	appended := d.compacted + len(d.records)
	d.scheduleFlush(func() {
		d.flushed = max(d.flushed, appended-d.compacted)
		done()
	}, d.node.incarnation)
	return false
}

func (d *simDisk) scheduleFlush(done func(), incarnation int) {
	d.node.sim.schedule(max(d.latency, 50), func() {
		switch {
		case d.node.incarnation != incarnation || d.node.engine == nil:
		case d.full:
			d.scheduleFlush(done, incarnation)
		default:
			done()
		}
	})
}

// snapshot compacts the records as the journal does. It takes a few seconds, during which the node
// keeps running.
func (d *simDisk) snapshot() {
	node := d.node
	e := d.node.engine
	if e == nil || d.full || d.snapshotIncarnation == node.incarnation {
		return
	}
	d.snapshotIncarnation = node.incarnation
	before := d.flushed
	complete := e.Snapshot()
	var all [][]byte
	collect := func(record []byte) { all = append(all, slices.Clone(record)) }
	var snapshotFrom func(shard int)
	snapshotFrom = func(shard int) {
		switch {
		case node.engine != e:
		case shard < command.Shards:
			node.store.Snapshot(shard, collect)
			node.sim.schedule(node.sim.random.Int64N(30), func() { snapshotFrom(shard + 1) })
		default:
			complete(collect)
			d.records = append(all, d.records[before:]...)
			d.compacted += before - len(all)
			d.flushed = len(d.records)
			d.synced = len(all)
			d.snapshotIncarnation = 0
		}
	}
	snapshotFrom(0)
}

// canTolerateDataLoss reports whether all nodes are up and every group is fully replicated. Only
// then is one node's data loss guaranteed to be recoverable.
func (sim *simulation) canTolerateDataLoss() bool {
	for n := range Groups {
		hasLeader := false
		for _, node := range sim.nodes {
			if node.removed {
				continue
			}
			if node.engine == nil || node.unclean {
				return false
			}
			g := &node.engine.groups[n]
			if g.leadership.Load() == nil {
				continue
			}
			hasLeader = true
			for _, id := range g.log.conf.GetVoters() {
				voter := sim.nodeByID(id)
				if voter == nil || voter.engine == nil {
					return false
				}
				replica := &voter.engine.groups[n]
				if replica.raft == nil || replica.replicaID != id ||
					len(g.log.conf.GetVoters()) < replicationFactor || replica.log.conf.Equivalent(g.log.conf) != nil ||
					len(replica.log.conf.GetVotersOutgoing())+len(replica.log.conf.GetLearners()) > 0 {
					return false
				}
			}
		}
		if !hasLeader {
			return false
		}
	}
	return true
}

// pendingConvergence describes why the cluster has not converged. It returns "" if every group has
// a leader and all replicas are caught up.
func (sim *simulation) pendingConvergence() string {
	for n := range Groups {
		var leader *group
		for _, node := range sim.nodes {
			if node.engine == nil {
				continue
			}
			if g := &node.engine.groups[n]; g.leadership.Load() != nil && (leader == nil || g.term > leader.term) {
				leader = g
			}
		}
		if leader == nil {
			details := ""
			for _, node := range sim.nodes {
				if node.engine == nil || node.removed {
					continue
				}
				if g := &node.engine.groups[n]; g.raft != nil {
					details += fmt.Sprintf("; node %d: %x %v, unclean %v, diverged %v, receiving snapshot %v, %v",
						node.index, g.replicaID, g.state, g.unclean, g.isDiverged(), g.incoming != nil, g.raft.Status())
				} else {
					details += fmt.Sprintf("; node %d: %x closed", node.index, g.replicaID)
				}
			}
			return fmt.Sprintf("group %d has no leader%s", n, details)
		}
		last, _ := leader.log.LastIndex()
		c := leader.log.conf
		up := 0
		for _, node := range sim.nodes {
			if !node.removed {
				up++
			}
		}
		if want := min(3, up); want != 2 && len(c.GetVoters()) != want || len(c.GetVotersOutgoing()) > 0 {
			return fmt.Sprintf("group %d has the configuration %v", n, c)
		}
		for _, id := range slices.Concat(c.GetVoters(), c.GetLearners()) {
			node := sim.nodeByID(id)
			if node == nil || node.engine == nil {
				return fmt.Sprintf("group %d has a replica on a dead node", n)
			}
			g := &node.engine.groups[n]
			if g.raft == nil {
				return fmt.Sprintf("node %d has no replica of group %d yet", node.index, n)
			}
			if g.replicaID != id || g.isDiverged() || g.incoming != nil || g.log.applied != last ||
				leader.log.applied != last {
				return fmt.Sprintf("group %d on node %d: ID %x (want %x), diverged %v, receiving snapshot %v, applied %d of %d; leader %d: %v",
					n, node.index, g.replicaID, id, g.isDiverged(), g.incoming != nil, g.log.applied, last,
					sim.nodeByID(leader.replicaID).index, leader.raft.Status())
			}
		}
	}
	return ""
}

func (sim *simulation) awaitConvergence() {
	sim.t.Helper()
	reason := ""
	for range 1200 {
		if reason = sim.pendingConvergence(); reason == "" {
			return
		}
		sim.advance(100)
	}
	sim.t.Fatalf("no convergence after 2 minutes without faults: %s\n%s", reason, sim.logTail())
}

func (sim *simulation) logTail() string {
	lines := strings.Split(sim.log.String(), "\n")
	return strings.Join(lines[max(0, len(lines)-60):], "\n")
}

// isConfigured reports whether a local replica is running and in the group's configuration.
func (g *group) isConfigured() bool {
	return g.raft != nil && slices.Contains(slices.Concat(g.log.conf.GetVoters(), g.log.conf.GetLearners()),
		g.replicaID)
}
