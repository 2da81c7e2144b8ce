package replica

import (
	"fmt"
	"math"
	"testing"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/readlease"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

const eventCacheHit = "(near cache hits)"

var cachedKeyspace = command.Keyspace{Tenant: "cached"}

// simCache models a node's near cache. It outlives its daemon, as PHP's mapping does, and so relies
// on the leases alone.
type simCache struct {
	holder   *readlease.Holder
	entries  map[string]simCacheEntry
	keys     map[uint64]int // invalidation counters, by hash
	flushes  int
	groups   [Groups]int
	expiries [Groups]int64 // on the simulation's clock
	skew     int64
}

type simCacheEntry struct {
	value     string
	sum       int
	expiresAt int64
}

func (c *simCache) Invalidate(_ int, stale command.Invalidation) {
	if stale.Scope == command.ScopeKey {
		c.keys[stale.Hash]++
	} else {
		c.flushes++
	}
}

func (c *simCache) InvalidateGroup(group int) { c.groups[group]++ }

func (c *simCache) SetLeaseExpiry(group int, expiresAt int64) { c.expiries[group] = expiresAt - c.skew }

func (c *simCache) sum(key []byte) int {
	return c.keys[command.KeyHash("", key)] + c.flushes + c.groups[membership.GroupOfKey(key)]
}

func (node *simNode) startCache() {
	node.cache = &simCache{entries: make(map[string]simCacheEntry), keys: make(map[uint64]int), skew: node.skew}
	node.cache.holder = readlease.NewHolder(readlease.HolderConfig{
		ID: node.id + uint64(node.incarnation), Cache: node.cache, Clock: node.clock, Send: node.sendLeaseRequest,
	})
}

func (node *simNode) serverIDs() (ids []uint64) {
	for _, server := range node.sim.nodes {
		ids = append(ids, server.id)
	}
	return ids
}

func (node *simNode) sendLeaseRequest(to uint64, request *readlease.Request) {
	server, from := node.sim.nodeByID(to), node.id
	node.transmit(server, len(appendMessage(nil, request)), func() { server.engine.ReadLeases().Handle(from, request) })
}

func (node *simNode) sendLeaseResponse(to uint64, response *readlease.Response) {
	for _, other := range node.sim.allNodes() {
		if other.id == to {
			node.transmit(other, len(appendMessage(nil, response)), func() { other.cache.holder.Handle(node.id, response) })
		}
	}
}

// stopGracefully returns the node's read leases and stops it.
func (node *simNode) stopGracefully() {
	release := node.cache.holder.Stop()
	for _, server := range node.serverIDs() {
		node.sendLeaseRequest(server, release)
	}
	node.kill()
}

// lookUp returns a key's value if the near cache may serve it.
func (node *simNode) lookUp(key []byte) (value string, hit bool) {
	c := node.cache
	entry := c.entries[string(key)]
	hit = entry.sum == c.sum(key) && node.sim.now < min(entry.expiresAt, c.expiries[membership.GroupOfKey(key)])
	return entry.value, hit
}

// readCached reads a key through the near cache.
func (node *simNode) readCached(key []byte, done func(value string, err error)) {
	sim, c := node.sim, node.cache
	if value, hit := node.lookUp(key); hit {
		sim.eventCounts[eventCacheHit]++
		done(value, nil)
		return
	}
	sentAt, sum := sim.now, c.sum(key)
	fill := &command.Fill{Header: command.ForKey(cachedKeyspace, key), Lease: c.holder.LeaseOf(membership.GroupOfKey(key))}
	node.sendRequest(fill, func(_ command.Result, err error) {
		value := commandtest.Value(fill)
		if err == nil && fill.Response.ValidMillis > 0 {
			c.entries[string(key)] = simCacheEntry{value, sum, sentAt + fill.Response.ValidMillis}
		}
		done(value, err)
	})
}

// cacheWorkload reads registers through near caches, and writes them rarely enough to be cached.
// The last two keys are in one group and are always written in one transaction, so together they
// form a single register.
type cacheWorkload struct {
	registerWorkload
	keys [][]byte
}

const cachedRegisters = 3

func (sim *simulation) startCacheWorkload(clients []*simNode) *cacheWorkload {
	w := &cacheWorkload{registerWorkload: registerWorkload{sim: sim}}
	groups := sim.random.Perm(Groups) // a flush of one register's shards must not affect the others
	for i := range cachedRegisters - 1 {
		w.keys = append(w.keys, keysInGroup(groups[i], 1)...)
	}
	w.keys = append(w.keys, keysInGroup(groups[cachedRegisters-1], 2)...)
	for _, node := range clients {
		w.runReader(node)
	}
	for register := range cachedRegisters {
		w.runWriter(clients, register)
	}
	return w
}

// begin records a call, and returns the function that records its completion.
func (w *cacheWorkload) begin(call registerCall) (end func(registerReply)) {
	w.events++
	called := w.events
	return func(reply registerReply) {
		w.events++
		returned := w.events
		if reply.unknown {
			returned = math.MaxInt64
		}
		w.history = append(w.history, porcupine.Operation{Input: call, Call: called, Output: reply, Return: returned})
	}
}

func (w *cacheWorkload) runReader(node *simNode) {
	if w.stopped {
		return
	}
	i := w.sim.random.IntN(len(w.keys))
	if i == cachedRegisters && node.index%2 == 0 {
		i-- // some nodes do not cache all keys of the transaction
	}
	end := w.begin(registerCall{op: "get", key: fmt.Sprint(min(i, cachedRegisters-1))})
	node.readCached(w.keys[i], func(value string, err error) {
		if err == nil {
			end(registerReply{value: value})
		}
	})
	w.sim.schedule(1+w.sim.random.Int64N(70+10*w.sim.pace), func() { w.runReader(node) })
}

func (w *cacheWorkload) runWriter(clients []*simNode, register int) {
	sim := w.sim
	if w.stopped {
		return
	}
	call := registerCall{op: "set", key: fmt.Sprint(register), token: fmt.Sprint("v", w.events)}
	keys := w.keys[register : register+1]
	if register == cachedRegisters-1 {
		keys = w.keys[register:]
	}
	var expiry command.Expiry
	var cmd command.Command
	switch choice := sim.random.IntN(6); {
	case choice == 0:
		call.token = ""
		cmd = &command.Flush{Header: command.Header{Keyspace: cachedKeyspace, ShardFilter: new(command.ShardSet)}}
		for _, key := range keys {
			cmd.Head().ShardFilter.Add(command.ShardOfKey(key))
		}
	case choice == 1 && len(keys) == 1:
		expiry.TTLMillis = 1500
		w.begin(registerCall{op: "del_if_eq", key: call.key, token: call.token})(registerReply{unknown: true})
		fallthrough
	default:
		batch := &command.Batch{Header: command.Header{Keyspace: cachedKeyspace}, Atomic: true}
		for _, key := range keys {
			batch.Commands = append(batch.Commands,
				&command.Set{Header: command.ForKey(cachedKeyspace, key), Expiry: expiry, Value: []byte(call.token)})
		}
		cmd = batch
	}
	end := w.begin(call)
	clients[sim.random.IntN(len(clients))].sendRequest(cmd, func(_ command.Result, err error) {
		if err == nil || !command.IsTransient(err) {
			end(registerReply{unknown: err != nil})
		}
		sim.schedule(1000+sim.random.Int64N(1500), func() { w.runWriter(clients, register) })
	})
}

// checkReadLeases verifies that no node holds a lease from an earlier leader when node becomes one.
func (c *invariantChecker) checkReadLeases(node *simNode) {
	for _, g := range node.engine.allGroups() {
		if l := g.leadership.Load(); l == nil || g.activatedTick != node.engine.ticks {
			continue
		}
		for _, other := range node.sim.nodes {
			if other != node && other.engine != nil && other.engine.members.UUID == node.engine.members.UUID &&
				other.engine.readLeases.HasLeases(g.index) && other.engine.groups[g.index].term <= g.term {
				c.failf(node, "leads group %d while node %d has granted read leases on it", g.index, other.index)
			}
		}
	}
}

// cacheFixture is a converged cluster whose agents have cached one key.
type cacheFixture struct {
	*simulation
	key    []byte
	leader *simNode
}

func newCacheFixture(t *testing.T, agents int, options ...func(*simulation)) *cacheFixture {
	f := &cacheFixture{simulation: newSimulation(t, 1, 3, options...), key: []byte("key")}
	for range agents {
		f.addAgent()
	}
	f.awaitConvergence()
	f.advance(3000)
	f.leader, _ = f.leaderOf(membership.GroupOfKey(f.key))
	f.write("old")
	f.warmUp()
	return f
}

// write returns how long the write took, in ms.
func (f *cacheFixture) write(value string) int64 {
	start := f.now
	f.mustExecute(f.leader, &command.Set{Header: command.ForKey(cachedKeyspace, f.key), Value: []byte(value)})
	return f.now - start
}

func (f *cacheFixture) warmUp() {
	f.t.Helper()
	for range 3 {
		for _, agent := range f.agents {
			agent.readCached(f.key, func(string, error) {})
		}
		f.advance(600)
	}
	if n := f.countHits(); n != len(f.agents) {
		f.t.Fatalf("%d of %d agents have cached the key", n, len(f.agents))
	}
}

func (f *cacheFixture) countHits() (n int) {
	for _, agent := range f.agents {
		if _, hit := agent.lookUp(f.key); hit {
			n++
		}
	}
	return n
}

// maxQuorumDelay is the longest round trip from the leader to a follower, for which every write waits.
func (f *cacheFixture) maxQuorumDelay() int64 { return 2 * f.maxDelay }

func TestReadLeases_WriteInvalidatesManyAgentsInOneRoundTrip(t *testing.T) {
	f := newCacheFixture(t, 100)
	if elapsed := f.write("new"); elapsed > 3*f.maxDelay || f.countHits() != 0 {
		t.Errorf("the write took %d ms and left %d cached copies", elapsed, f.countHits())
	}
	if elapsed := f.write("newer"); elapsed > f.maxQuorumDelay() {
		t.Errorf("the write of an uncached key took %d ms", elapsed)
	}
}

func TestReadLeases_FailedAgentDelaysWriteByAtMostOneLease(t *testing.T) {
	maxDelay := (readlease.Duration + Tick).Milliseconds()
	for name, tc := range map[string]struct {
		fail     func(f *cacheFixture)
		maxDelay int64
	}{
		"killed":   {func(f *cacheFixture) { f.agents[0].kill() }, maxDelay},
		"paused":   {func(f *cacheFixture) { f.agents[0].pausedUntil = f.now + 10_000 }, maxDelay},
		"cut link": {func(f *cacheFixture) { f.blockedLinks[[2]int{f.leader.index, f.agents[0].index}] = true }, maxDelay},
		"stopped":  {func(f *cacheFixture) { f.agents[0].stopGracefully() }, 10},
	} {
		t.Run(name, func(t *testing.T) {
			f := newCacheFixture(t, 2)
			tc.fail(f)
			if elapsed := f.write("new"); elapsed > tc.maxDelay || f.countHits() != 0 {
				t.Errorf("the write took %d ms and left %d cached copies", elapsed, f.countHits())
			}
			if elapsed := f.write("newer"); elapsed > f.maxQuorumDelay() {
				t.Errorf("the next write took %d ms", elapsed)
			}
		})
	}
}

// The agent is paused every 2 s, just before a write, and reads the key again whenever it runs.
func TestReadLeases_StutteringAgentSpendsItsDelayBudget(t *testing.T) {
	for name, tc := range map[string]struct {
		pauseMillis            int64
		pauses                 int
		minDelayed, maxDelayed int
		wantProbation          bool
	}{
		"short pauses":         {pauseMillis: 220, pauses: 30, minDelayed: 30, maxDelayed: 30},
		"one very long pause":  {pauseMillis: 10_000, pauses: 1, minDelayed: 1, maxDelayed: 1},
		"repeated long pauses": {pauseMillis: 400, pauses: 12, minDelayed: 2, maxDelayed: 4, wantProbation: true},
	} {
		t.Run(name, func(t *testing.T) {
			f := newCacheFixture(t, 2, func(sim *simulation) { sim.probation = testProbation })
			stuttering, delayed := f.agents[0], 0
			for range tc.pauses {
				stuttering.pausedUntil = f.now + tc.pauseMillis
				if f.write("value") > 100 {
					delayed++
				}
				f.advance(max(0, stuttering.pausedUntil-f.now))
				for range 4 {
					f.advance(400)
					for _, agent := range f.agents {
						agent.readCached(f.key, func(string, error) {})
					}
				}
				f.advance(30)
			}
			if delayed < tc.minDelayed || delayed > tc.maxDelayed {
				t.Errorf("%d writes were delayed, want %d to %d", delayed, tc.minDelayed, tc.maxDelayed)
			}
			if _, hit := stuttering.lookUp(f.key); hit == tc.wantProbation {
				t.Errorf("the agent uses its near cache: %v, want %v", hit, !tc.wantProbation)
			}
			if _, hit := f.agents[1].lookUp(f.key); !hit {
				t.Error("the healthy agent does not use its near cache")
			}
			f.advance(testProbation.Milliseconds())
			f.warmUp()
		})
	}
}

func TestReadLeases_SessionsDoNotWaitForInvalidations(t *testing.T) {
	f := newCacheFixture(t, 1)
	f.agents[0].kill()
	f.leader.sendRequest(&command.Delete{Header: command.ForKey(cachedKeyspace, f.key)}, func(command.Result, error) {})
	f.advance(10)
	start := f.now
	f.mustExecute(f.leader, &command.SessionCommit{Header: command.ForKey(cachedKeyspace, f.key), TTLMillis: 1000})
	if elapsed := f.now - start; elapsed > 10 {
		t.Errorf("a session write took %d ms", elapsed)
	}
}

func TestReadLeases_FrequentlyWrittenKeyIsNotCached(t *testing.T) {
	f := newCacheFixture(t, 1)
	f.write("new")
	f.agents[0].readCached(f.key, func(string, error) {})
	f.advance(100)
	if f.countHits() != 0 {
		t.Error("a key was cached 100 ms after it was written")
	}
}

// A leader that steps down must not help a partitioned follower win before the leases expire.
func TestReadLeases_FormerLeaderDelaysItsVote(t *testing.T) {
	for _, bug := range []bool{false, true} {
		f := newCacheFixture(t, 1, func(sim *simulation) { sim.failpoints.voteWithReadLeases = bug })
		group := membership.GroupOfKey(f.key)
		challenger := f.nodes[(f.leader.index+1)%3]
		f.isolate(challenger.index)
		f.advance(3000)
		clear(f.blockedLinks)
		old, next := &f.leader.engine.groups[group], &challenger.engine.groups[group]
		f.leader.engine.post(func() {
			old.step(challenger.id, envelope{Message: newRaftMessage(pb.MsgAppResp, next, old, old.term+1)})
		})
		challenger.engine.post(func() {
			next.fail(next.raft.Campaign())
			challenger.engine.scheduleGroup(next)
		})
		elected := false
		for until := f.now + 100; f.now < until && !elected; f.advance(1) {
			elected = next.role == raft.StateLeader
		}
		if elected != bug || f.countHits() != 1 {
			t.Errorf("with bug = %v: elected = %v while %d agents have a lease", bug, elected, f.countHits())
		}
	}
}
