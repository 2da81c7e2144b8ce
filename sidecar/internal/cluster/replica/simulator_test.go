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

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/routing"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// simulation runs a cluster in virtual time on one goroutine, deterministically for a given seed.
// Nodes can be killed, paused and partitioned; disks can be wiped, slow or full.
type simulation struct {
	t                       testing.TB
	random                  *rand.Rand
	now                     int64 // ms
	queue                   eventQueue
	lastEventSeq            uint64
	nodes                   []*simNode // the servers
	agents                  []*simNode
	replicas                int
	zones                   int // servers are assigned to zones in turn
	verifyInterval          time.Duration
	probation               time.Duration
	maxFlushDelay           int64           // of a healthy disk, ms; 0 makes flushes synchronous
	pace                    int64           // multiplies the pauses of the workloads
	manualBootstrap         bool            // newSimulation does not bootstrap the cluster
	blockedLinks            map[[2]int]bool // from, to
	lossRate                float64         // fraction of packets dropped
	maxDelay                int64           // network latency, ms
	maxResponseDelay        int64           // additional latency of responses, ms
	log                     *strings.Builder
	failpoints              failpoints
	packets, bytes, flushes int
	invariants              invariantChecker
	skipsSync               bool // an injected bug: disks sync once a second
	limits                  store.Limits
	stalls                  bool           // see maybeStall
	eventCounts             map[string]int // faults and other events, by name

	links         map[[2]int]*simLink // from, to
	maxFrame      int                 // bytes; 0 means no limit
	maxEntryBytes int

	heals []func() // of the active faults, oldest first

	tasks, idleTasks []*simTask
	runningTask      *simTask

	effective map[command.Op]int // requests of the opWorkload that took effect
	sweep     func(*simNode)     // replaced to inject a bug
}

type simNode struct {
	sim         *simulation
	index       int
	name        string
	id          uint64
	process     *SimProcess
	bandwidth   float64        // of each of its links, bytes per ms
	routes      *routing.Table // nil while the node is down
	engine      *Engine        // nil while the node is down, and on an agent
	store       *store.Store
	disk        *simDisk
	cache       *simCache
	incarnation int   // incremented on every start
	pausedUntil int64 // ms
	skew        int64 // clock offset, ms
	linkDelay   int64 // added to the latency of all its messages, ms
	removed     bool  // removed from the cluster and stopped

	traffic int // bytes sent and received

	wipes int // calls of replaceDisk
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

// newSimulation applies the options, starts the given number of servers, and bootstraps them.
func newSimulation(t testing.TB, seed uint64, nodes int, options ...func(*simulation)) *simulation {
	sim := &simulation{
		t: t, random: rand.New(rand.NewPCG(seed, 1)), now: 1_000_000_000, blockedLinks: make(map[[2]int]bool),
		links: make(map[[2]int]*simLink), maxDelay: 2, maxResponseDelay: 1,
		probation: time.Second, replicas: 3, zones: 1, pace: 1, log: new(strings.Builder), eventCounts: make(map[string]int),
		effective: make(map[command.Op]int), sweep: (*simNode).sweep,
		limits: store.Limits{Tenants: map[string]int64{opKeyspace.Tenant: opMemoryLimit}, Eviction: store.AllKeysLRU},
	}
	if nodes < sim.replicas {
		sim.replicas = 1
	}
	sim.failpoints.stall = sim.maybeStall
	for _, option := range options {
		option(sim)
	}
	prev := crand.Reader
	crand.Reader = seededReader{rand.New(rand.NewPCG(seed, 2))}
	t.Cleanup(func() { crand.Reader = prev })
	t.Cleanup(sim.stopTasks)
	for i := range nodes {
		sim.addNode(i)
	}
	if !sim.manualBootstrap {
		sim.advance(2 * Tick.Milliseconds())
		check.Must(t, sim.bootstrap(sim.nodes...))
	}
	return sim
}

// bootstrap founds a cluster of the given servers, as the operator's command does.
func (sim *simulation) bootstrap(nodes ...*simNode) error {
	var names []string
	for _, node := range nodes {
		names = append(names, node.name)
	}
	next, err := nodes[0].engine.Bootstrap(names)
	for deadline := sim.now + RequestTimeout.Milliseconds(); err == nil && next != 0; sim.advance(10) {
		if sim.now > deadline {
			return command.ErrOutcomeUnknown
		}
		next, err = sim.nodeByID(next).engine.Bootstrap(names)
	}
	return err
}

// addNode starts a server. It is not a member yet.
func (sim *simulation) addNode(i int) *simNode {
	name := fmt.Sprint("server", i)
	node := &simNode{sim: sim, index: i, name: name, id: membership.ServerID(name), disk: &simDisk{}, bandwidth: simBandwidth}
	node.disk.node = node
	node.skew = sim.random.Int64N(1201) - 600 // up to 0.6 s either way
	sim.nodes = append(sim.nodes, node)
	node.start()
	return node
}

// simBandwidth is that of a healthy link, in bytes per ms.
const simBandwidth = 125_000

// firstAgentIndex separates the indexes of agents from those of servers.
const firstAgentIndex = 1000

func (sim *simulation) addAgent() *simNode {
	agent := &simNode{sim: sim, index: firstAgentIndex + len(sim.agents), bandwidth: simBandwidth}
	sim.agents = append(sim.agents, agent)
	agent.start()
	return agent
}

func (node *simNode) isAgent() bool { return node.index >= firstAgentIndex }

// allNodes returns the servers and the agents.
func (sim *simulation) allNodes() []*simNode { return slices.Concat(sim.nodes, sim.agents) }

func (node *simNode) replaceDisk() {
	node.wipes++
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
	for {
		for len(sim.queue) > 0 && sim.queue[0].at <= sim.now {
			if sim.packets > maxPackets {
				sim.t.Fatalf("packet storm: %s\n%s", sim.pendingConvergence(), sim.logTail())
			}
			heap.Pop(&sim.queue).(simEvent).run()
		}
		if sim.runTasks() {
			continue
		}
		if sim.now >= until {
			return
		}
		sim.now++
	}
}

func (node *simNode) clock() int64 { return node.sim.now + node.skew }

func (node *simNode) start() {
	node.incarnation++
	if node.isAgent() {
		node.id = membership.AgentID(node.sim.random.Uint64())
	} else {
		node.startEngine()
	}
	node.process = &SimProcess{node: node}
	node.process.executor = NewSimExecutor(node.id, uint64(node.index), node.engine, node.process)
	node.routes = node.process.executor.Routes()
	node.startCache()
	node.scheduleTick(node.incarnation, 1)
}

func (node *simNode) startEngine() {
	sim := node.sim
	var seed [32]byte
	binary.LittleEndian.PutUint64(seed[:], sim.random.Uint64())
	node.store = store.New(sim.limits)
	node.engine = New(Config{
		Name: node.name, Zone: fmt.Sprint("zone", node.index%sim.zones), Replicas: sim.replicas,
		VerifyInterval: sim.verifyInterval, Store: node.store, Probation: sim.probation, Disk: node.disk,
		MaxEntryBytes: sim.maxEntryBytes, Clock: node.clock, Random: rand.NewChaCha8(seed), failpoints: sim.failpoints,
		Send: node.send, SendLeases: node.sendLeaseResponse, ConnectedServers: node.connectedServers,
		NameOfNode:  func(id uint64) string { return fmt.Sprintf("%016x", id) },
		SendData:    node.sendData,
		IsCongested: node.isCongested,
		OnLeadership: func() {
			sim.invariants.checkReadLeases(node)
			node.after(0, sim.checkServers)
			node.after(0, node.broadcastView)
		},
		Exit: func() {
			node.after(0, func() {
				node.kill()
				node.start()
			})
		},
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
	node.engine.Start()
}

// simLog collects a node's log lines with virtual timestamps.
type simLog struct{ node *simNode }

func (l simLog) Write(b []byte) (int, error) {
	_, text, _ := strings.Cut(string(b), " ")
	fmt.Fprintf(l.node.sim.log, "%d node %d: %s", l.node.sim.now, l.node.index, text)
	return len(b), nil
}

func (node *simNode) scheduleTick(incarnation, ticks int) {
	node.sim.schedule(Tick.Milliseconds(), func() {
		if node.routes == nil || node.incarnation != incarnation {
			return
		}
		node.runUnlessPaused(node.routes.Tick)
		node.runUnlessPaused(node.process.executor.Reroute)
		node.runUnlessPaused(func() { node.cache.holder.Tick(node.serverIDs()) })
		if !node.isAgent() {
			node.tickServer(ticks)
		}
		node.scheduleTick(incarnation, ticks+1)
	})
}

func (node *simNode) tickServer(ticks int) {
	node.runUnlessPaused(node.engine.Tick)
	if ticks%routing.HeartbeatTicks == 0 {
		node.runUnlessPaused(node.broadcastView)
	}
	node.sim.invariants.checkServer(node)
}

func (sim *simulation) checkServers() {
	for _, node := range sim.nodes {
		if node.engine != nil {
			sim.invariants.checkServer(node)
		}
	}
}

func (node *simNode) broadcastView() {
	view := node.routes.UpdateLocal(node.engine.LocalState())
	node.process.executor.Reroute()
	size := len(appendMessage(nil, &view))
	for _, other := range node.sim.allNodes() {
		if other != node {
			node.transmit(other, size, func() {
				other.routes.Update(node.id, view)
				other.process.executor.Reroute()
			})
		}
	}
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
	node.routes = nil
	node.process.killed = true
	if node.isAgent() {
		return
	}
	d := node.disk
	node.engine = nil
	d.truncate(d.flushed + node.sim.random.IntN(len(d.records)-d.flushed+1))
}

// losePower is like kill, but none of the unflushed records survive.
func (node *simNode) losePower() {
	node.disk.truncate(node.disk.flushed)
	node.kill()
}

// advanceUntil runs the simulation until done returns true, for at most a minute.
func (sim *simulation) advanceUntil(what string, done func() bool) {
	sim.t.Helper()
	for deadline := sim.now + 60_000; !done(); sim.advance(1) {
		if sim.now > deadline {
			sim.t.Fatalf("timed out waiting until %s\n%s", what, sim.logTail())
		}
	}
}

// restartAll crashes and restarts all running servers at the same instant.
func (sim *simulation) restartAll() {
	for _, node := range sim.nodes {
		if node.engine != nil {
			node.kill()
			node.start()
		}
	}
}

func (node *simNode) connectedServers() (ids []uint64) {
	for _, other := range node.sim.nodes {
		if other != node && other.engine != nil {
			ids = append(ids, other.id)
		}
	}
	return ids
}

func (sim *simulation) nodeByID(id uint64) *simNode {
	for _, node := range sim.nodes {
		if node.id == membership.ServerOf(id) {
			return node
		}
	}
	return nil
}

// newRaftMessage returns a message between two replicas, for tests that inject it with group.step.
func newRaftMessage(kind pb.MessageType, from, to *group, term uint64) *pb.Message {
	return &pb.Message{Type: kind.Enum(), From: new(from.replicaID), To: new(to.replicaID), Term: new(term)}
}

// simDisk is an in-memory Disk.
type simDisk struct {
	node                *simNode
	records             [][]byte
	flushed             int // records that survive a power failure
	latency             int64
	syncedAt            int64
	full                bool
	snapshotIncarnation int // incarnation that is writing a snapshot, or 0
	compacted           int // net number of records removed by snapshots
}

func (d *simDisk) truncate(n int) {
	d.records = d.records[:n]
	d.flushed = n
}

func (d *simDisk) Append(parts ...[]byte) { d.records = append(d.records, slices.Concat(parts...)) }

func (d *simDisk) Flush(done func()) bool {
	d.node.sim.flushes++
	if d.node.sim.skipsSync && d.node.sim.now < d.syncedAt+1000 {
		return true
	}
	d.syncedAt = d.node.sim.now
	if d.latency == 0 && d.node.sim.maxFlushDelay == 0 && !d.full {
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
	delay := d.latency + d.node.sim.random.Int64N(d.node.sim.maxFlushDelay+1)
	if d.full {
		delay = Tick.Milliseconds()
	}
	d.node.sim.schedule(delay, func() {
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
			d.snapshotIncarnation = 0
		}
	}
	snapshotFrom(0)
}

// canTolerateDataLoss reports whether all servers are up and every group is fully replicated. Only
// then is one node's data loss guaranteed to be recoverable.
func (sim *simulation) canTolerateDataLoss() bool {
	for n := range Groups {
		hasLeader := false
		for _, node := range sim.nodes {
			if node.removed {
				continue
			}
			if node.engine == nil {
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
					len(g.log.conf.GetVoters()) < 3 || replica.log.conf.Equivalent(g.log.conf) != nil ||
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
					details += fmt.Sprintf("; node %d: %x %v, diverged %v, receiving snapshot %v, %v",
						node.index, g.replicaID, g.role, g.isDiverged(), g.incoming != nil, g.raft.Status())
				} else {
					details += fmt.Sprintf("; node %d: %x closed", node.index, g.replicaID)
				}
			}
			return fmt.Sprintf("group %d has no leader%s", n, details)
		}
		last, _ := leader.log.LastIndex()
		c := leader.log.conf
		if leader.isRebalancing() || leader.engine.members.Version < sim.invariants.latestVersion ||
			c.Equivalent(leader.notice.Config.toRaft()) != nil {
			return fmt.Sprintf("group %d has the configuration %v, but belongs on %x", n, c, leader.placedServers())
		}
		for _, node := range sim.nodes { // a crash can undo a removal that was not flushed
			if node.engine != nil && node.engine.groups[n].isConfigured() && replicaOnServer(node.id, replicasOf(c)) == 0 {
				return fmt.Sprintf("node %d has not discarded its replica of group %d yet", node.index, n)
			}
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
				leader.log.applied != last || g.lacksCompactedEntries() {
				return fmt.Sprintf("group %d on node %d: ID %x (want %x), diverged %v, receiving snapshot %v, applied %d of %d; leader %d: %v",
					n, node.index, g.replicaID, id, g.isDiverged(), g.incoming != nil, g.log.applied, last,
					sim.nodeByID(leader.replicaID).index, leader.raft.Status())
			}
		}
	}
	for _, node := range sim.allNodes() {
		if node.routes != nil && node.routes.CountUnavailable() > 0 {
			return fmt.Sprintf("node %d lacks routes", node.index)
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

// setVerifyInterval changes the setting on all servers. Verification adds log entries, so a cluster
// converges only without it.
func (sim *simulation) setVerifyInterval(interval time.Duration) {
	sim.verifyInterval = interval
	for _, node := range sim.nodes {
		if node.engine != nil {
			node.engine.cfg.VerifyInterval = interval
		}
	}
}

// thinkTime returns a client's random pause between requests, below limit ms at the normal pace.
func (sim *simulation) thinkTime(limit int64) int64 { return sim.random.Int64N(limit * sim.pace) }
