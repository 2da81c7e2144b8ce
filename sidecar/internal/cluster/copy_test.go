package cluster

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// leaderOf returns the host that leads a group, and the other hosts.
func (w *world) leaderOf(group int) (leader *simHost, others []*simHost) {
	for _, h := range w.hosts {
		if h.engine != nil && h.engine.groups[group].lead.Load() != nil {
			leader = h
		} else {
			others = append(others, h)
		}
	}
	return leader, others
}

// isolate cuts all links of a host.
func (w *world) isolate(a int) {
	for b := range w.hosts {
		w.cut[[2]int{a, b}], w.cut[[2]int{b, a}] = a != b, a != b
	}
}

// mustBeEqual fails the test if the replicas differ when the cluster has settled.
func (w *world) mustBeEqual() {
	w.t.Helper()
	w.settle()
	if differ := w.compare(); differ != "" {
		w.t.Errorf("%.1000s", differ)
	}
}

// setnx returns a command that sets a new key to size bytes that can't be compressed.
func setnx(key []byte, size int) *command.Set {
	value := make([]byte, size)
	rand.NewChaCha8([32]byte{}).Read(value)
	return &command.Set{Header: command.ForKey(simSpace, key), Value: value, If: command.IfAbsent}
}

// TestACopyConfirmsNoChangeThatItReplaces: a leader is cut off while a change waits for a majority.
// When it is back, the new leader's log is too short for it, so it copies the group.
func TestACopyConfirmsNoChangeThatItReplaces(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.settle()
	old, others := w.leaderOf(0)
	keys := keysOf(0, 2)
	w.isolate(old.index)
	_, waits, _ := old.engine.decide(setnx(keys[0], 1), old.id)
	w.do(others[0], setnx(keys[1], 1))
	for _, h := range others {
		h.engine.groups[0].log.compact(0)
	}
	clear(w.cut)
	w.mustBeEqual()
	if <-waits.done; waits.result() == nil {
		t.Error("the change is acknowledged, and no host has it")
	}
}

// TestASpoiledReplicaLeavesTheLeadToAnother: the leader dies, and only a spoiled replica has the
// newest entry. It wins the election, but its change that was never committed is still taken back.
func TestASpoiledReplicaLeavesTheLeadToAnother(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.settle()
	leader, others := w.leaderOf(0)
	keys := keysOf(0, 2)
	w.isolate(others[1].index)
	w.do(leader, setnx(keys[0], 1))
	leader.kill()
	others[0].store.Apply(setnx(keys[1], 1)) // as a command from its time as the leader
	w.pass(100)
	clear(w.cut)
	w.pass(10_000)
	for i, key := range keys {
		if found := !w.do(others[1], setnx(key, 1)).Applied; found != (i == 0) {
			t.Errorf("key %d is there: %v", i, found)
		}
	}
}

// TestChangesDuringACopySurviveARestart: the disk has the copied shards, and also the entries that
// complete them.
func TestChangesDuringACopySurviveARestart(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.settle()
	w.delay = 100
	leader, others := w.leaderOf(0)
	e := others[0].engine
	e.post(func() { e.groups[0].spoil("this is a test") })
	for _, key := range keysOf(0, 30) {
		w.do(leader, setnx(key, 1))
	}
	w.settle()
	w.restartAll()
	w.mustBeEqual()
}

// TestOldEntriesDoNotUndoACopy: a follower learns during a copy that the end of its short log is
// committed. The copy is newer than these entries, and the entries after them never arrive.
func TestOldEntriesDoNotUndoACopy(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.settle()
	leader, others := w.leaderOf(0)
	key, h := keysOf(0, 1)[0], others[0]
	w.do(h, setnx(key, 1))
	w.pass(50)
	h.kill()
	w.do(leader, &command.Delete{Header: command.ForKey(simSpace, key)})
	w.pass(200) // the packets for the host are lost
	leader.engine.groups[0].log.compact(0)
	h.start()
	g := &h.engine.groups[0]
	g.leader, g.old, w.delay = leader.engine.groups[0].id, true, 50
	h.engine.peer(leader.id).heard = h.clock()
	h.engine.post(g.fetch) // before the first heartbeat
	for g.pull != nil {
		w.pass(1)
	}
	if h.store.Apply(&command.Get{Header: command.ForKey(simSpace, key)}).Found {
		t.Error("the deleted key is back")
	}
	w.mustBeEqual()
}

// TestASlowCopyMixesNoParts: answers take so long that a host asks twice for parts of a shard.
func TestASlowCopyMixesNoParts(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.settle()
	leader, others := w.leaderOf(0)
	for _, key := range keysOf(0, 800) {
		w.do(leader, setnx(key, partSize/32))
	}
	w.delay = askAgain
	for range 5 {
		e := others[0].engine
		e.post(func() { e.groups[0].spoil("this is a test") })
		w.mustBeEqual()
	}
	if strings.Contains(w.log.String(), "broken") {
		t.Errorf("%.1000s", w.log)
	}
}

// TestABrokenReplicaHealsAlone breaks one replica. The host logs that, its other replicas stay as
// they are, and it copies the group.
func TestABrokenReplicaHealsAlone(t *testing.T) {
	for name, breaks := range map[string]func(h *simHost){
		"the core panics": func(h *simHost) {
			g := &h.engine.groups[0]
			g.log.reset(base{position{1, 1}, g.log.conf}) // the core misses its entries
		},
		"the log has a gap": func(h *simHost) {
			h.kill()
			h.disk.records = slices.DeleteFunc(h.disk.records, func(record []byte) bool {
				return bytes.Contains(record, keysOf(0, 1)[0]) && len(record) > 100
			})
			h.disk.cut(len(h.disk.records))
			h.start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 1, 3)
			w.settle()
			h, others := w.leaderOf(0)
			keys := keysOf(0, 4)
			for _, key := range keys[:3] {
				w.do(h, setnx(key, 100))
			}
			breaks(h)
			h.ask(setnx(keys[3], 1), func(command.Result, error) {})
			w.pass(100)
			w.mustBeEqual()
			if w.do(others[0], setnx(keys[0], 1)).Applied {
				t.Error("a key is lost")
			}
			if n := strings.Count(w.log.String(), `broken and will be copied from another host" group=0`); n != 1 {
				t.Errorf("%d lines of the log say so:\n%s", n, w.tail())
			}
			for n, g := range h.engine.all() {
				if isNew := g.id != h.id+1; isNew != (n == 0) {
					t.Errorf("the replica of group %d has the id %x", n, g.id)
				}
			}
		})
	}
}

// TestAFullCacheEvictsTheSameEverywhere writes several times as many values as fit. Five hosts
// have different amounts of data.
func TestAFullCacheEvictsTheSameEverywhere(t *testing.T) {
	const limit = 1 << 20
	for _, limits := range []store.Limits{{Total: limit}, {Tenant: limit}} {
		for _, size := range []int{3, 5} {
			w := newWorld(t, 1, size, func(w *world) { w.limits = limits })
			w.settle()
			refused, most := 0, int64(0)
			for n := range 5000 {
				if !w.do(w.any(), setnx(fmt.Append(nil, n), 1000)).Applied {
					refused++
				}
				most = max(most, w.any().store.Size())
			}
			w.pass(1000)
			w.mustBeEqual()
			if copies := strings.Count(w.log.String(), "copied again"); copies+refused > 0 || most > limit+limit/10 {
				t.Errorf("%d hosts: %d copies of a group, %d writes refused, up to %d bytes", size, copies, refused, most)
			}
		}
	}
}

// TestASnapshotKnowsOfChangesThatTheCoreDrops: the core takes no entries during a transfer.
// A copy of the store then has changes that may never get into a log.
func TestASnapshotKnowsOfChangesThatTheCoreDrops(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.settle()
	leader, others := w.leaderOf(0)
	e := leader.engine
	e.groups[0].node.TransferLeader(others[0].engine.groups[0].id)
	leader.store.Apply(setnx(keysOf(0, 1)[0], 1))
	if ahead := e.reach(0, e.groups[0].id); ahead != spoiled {
		t.Errorf("the copy counts as complete at %v", ahead)
	}
}
