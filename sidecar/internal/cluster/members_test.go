package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// passWithOneLeader advances the time, and fails if two hosts may decide on one group.
func (w *world) passWithOneLeader(ms int64) {
	w.t.Helper()
	for range ms / 20 {
		w.pass(20)
		for n := range Groups {
			var leaders []int
			for _, h := range w.hosts {
				if h.engine == nil {
					continue
				}
				l := h.engine.groups[n].lead.Load()
				if l != nil && !l.closed.Load() && h.clock() < l.until.Load() {
					leaders = append(leaders, h.index)
				}
			}
			if len(leaders) > 1 {
				w.t.Fatalf("hosts %v decide on group %d\n%s", leaders, n, w.tail())
			}
		}
	}
}

const probeKeys = 200

// wantsKeys tries SET NX on keys of all groups, and checks how many are free and how many taken.
func (h *simHost) wantsKeys(prefix string, free, taken int) {
	h.w.t.Helper()
	got := make(map[bool]int)
	for n := range probeKeys {
		c := &command.Set{Header: command.ForKey(simSpace, fmt.Append(nil, prefix, n)), If: command.IfAbsent}
		h.persist(c, 10, func(r command.Result, err error) {
			if err == nil {
				got[r.Applied]++
			}
		})
	}
	if h.w.pass(1000); got[true] != free || got[false] != taken {
		h.w.t.Fatalf("host %d: %d keys are free and %d taken, want %d and %d\n%s",
			h.index, got[true], got[false], free, taken, h.w.tail())
	}
}

// wantsMembers checks how many members each running host lists.
func (w *world) wantsMembers(n int) {
	w.t.Helper()
	for _, h := range w.hosts {
		if h.engine != nil && len(h.engine.Status().Hosts) != n {
			w.t.Fatalf("host %d lists %+v, want %d members", h.index, h.engine.Status().Hosts, n)
		}
	}
}

// decider returns the host that leads all groups.
func (w *world) decider() *simHost {
	w.t.Helper()
	i := slices.Index(w.leads(), Groups)
	if i < 0 {
		w.t.Fatalf("no host leads all groups: %v", w.leads())
	}
	return w.hosts[i]
}

// withKeys returns a settled world in which the keys with the prefix "old" are taken.
func withKeys(t *testing.T, seed uint64, hosts int) *world {
	w := newWorld(t, seed, hosts)
	w.settle()
	w.pass(2000)
	w.hosts[0].wantsKeys("old", probeKeys, 0)
	return w
}

func TestAForgottenHostStaysOutAfterRestarts(t *testing.T) {
	for _, size := range []int{3, 5} {
		w := withKeys(t, 1, size)
		w.hosts[0].kill()
		w.pass(5000)
		w.wantsMembers(size)
		w.hosts[1].engine.Forget(w.hosts[0].id, false)
		w.pass(5000)
		w.wantsMembers(size - 1)
		for _, h := range w.hosts[1:] {
			h.kill()
			h.start()
		}
		w.pass(20_000)
		w.wantsMembers(size - 1)
		if size == 3 {
			w.decider()
		}
		w.hosts[0].start() // it was not gone after all
		w.passWithOneLeader(15_000)
		w.settle()
		w.wantsMembers(size)
		w.hosts[0].wantsKeys("old", 0, probeKeys)
	}
}

func TestAHostWithoutItsDiskReplacesItselfSoon(t *testing.T) {
	w := withKeys(t, 1, 3)
	h := w.hosts[0]
	h.kill()
	h.renew()
	h.start()
	began := w.now
	w.settle()
	if took := w.now - began; took >= steadyTicks*Tick.Milliseconds() {
		t.Errorf("it took %d ms", took)
	}
	w.pass(1000)
	w.wantsMembers(3)
}

func TestOnlyASpareHostReplacesASilentVoter(t *testing.T) {
	for _, size := range []int{3, 4} {
		w := withKeys(t, 1, size)
		w.hosts[0].kill()
		w.pass(15_000)
		w.wantsMembers(size)
		for _, h := range w.hosts[1:] {
			h.engine.peer(w.hosts[0].id).seen -= spareTicks
		}
		w.pass(10_000)
		w.wantsMembers(3)
	}
}

func TestForceGivesEachGroupOneLeader(t *testing.T) {
	for _, c := range []struct{ hosts, dead int }{{3, 1}, {3, 2}, {5, 2}, {5, 3}} {
		for seed := range uint64(2) {
			t.Run(fmt.Sprint(c, seed), func(t *testing.T) {
				w := withKeys(t, seed, c.hosts)
				left, kept := w.hosts[c.dead:], 0
				for n := range probeKeys {
					n := groupOf(command.ShardOfKey(fmt.Append(nil, "old", n)))
					if slices.ContainsFunc(left, func(h *simHost) bool { return h.engine.groups[n].hasPart() }) {
						kept++
					}
				}
				for i, h := range w.hosts {
					if i < c.dead {
						h.kill()
					} else if seed%2 == 1 { // it knows only its own replicas afterwards
						h.kill()
						h.start()
					}
				}
				for i, h := range w.hosts[:c.dead] {
					w.passWithOneLeader(4000)
					left[i%len(left)].engine.Forget(h.id, true)
				}
				w.passWithOneLeader(20_000)
				w.wantsMembers(len(left))
				left[0].wantsKeys("old", probeKeys-kept, kept)
				if differ := w.compare(); differ != "" {
					t.Error(differ)
				}
			})
		}
	}
}

func TestForceWaitsForASilentMember(t *testing.T) {
	w := withKeys(t, 1, 5)
	for i := range 4 {
		w.cut[[2]int{i, 4}], w.cut[[2]int{4, i}] = true, true
	}
	w.hosts[0].kill()
	w.hosts[1].kill()
	w.pass(3000)
	for _, h := range w.hosts[2:] {
		h.engine.Forget(w.hosts[0].id, true)
		h.engine.Forget(w.hosts[1].id, true)
	}
	w.passWithOneLeader(10_000)
	if n := w.leads()[4]; n > 0 {
		t.Errorf("the host that is cut off leads %d groups", n)
	}
	clear(w.cut)
	w.passWithOneLeader(20_000)
	w.hosts[4].wantsKeys("old", 0, probeKeys)
}

func TestOfTwoHostsOneDecides(t *testing.T) {
	w := withKeys(t, 1, 2)
	decider := w.decider()
	follower := w.hosts[1-decider.index]
	replica := follower.engine.groups[0].id
	follower.kill()
	decider.wantsKeys("alone", probeKeys, 0)
	w.pass(15_000)
	w.wantsMembers(2)
	follower.start()
	w.settle()
	if follower.engine.groups[0].id != replica {
		t.Error("the follower lost its copy by a restart")
	}
	decider.kill()
	w.pass(15_000)
	follower.wantsKeys("alone", 0, 0)
	decider.start()
	w.pass(3000)
	follower.wantsKeys("alone", 0, probeKeys)
	for _, id := range []uint64{decider.id - 256, decider.id + 256} {
		follower.kill()
		follower.renew()
		follower.id = id
		follower.start()
		if w.pass(15_000); w.decider() != decider {
			t.Fatal("a new follower decides")
		}
	}
	e := decider.engine
	e.post(func() { e.retired, e.leaving = true, true })
	w.passWithOneLeader(10_000)
	if err := e.left(); err != nil {
		t.Fatal(err)
	}
	e.Return()
	if w.passWithOneLeader(15_000); w.decider() != follower {
		t.Error("a leave and a join do not change the decider")
	}
	decider.wantsKeys("old", 0, probeKeys)
}

func TestTheFollowerTakesOverByForce(t *testing.T) {
	w := withKeys(t, 1, 2)
	decider := w.decider()
	follower := w.hosts[1-decider.index]
	follower.engine.groups[0].old = true // a copy that can't end must not prevent the takeover
	decider.kill()
	w.pass(1000)
	follower.engine.Forget(decider.id, false)
	w.pass(5000)
	follower.wantsKeys("old", 0, 0)
	follower.engine.Forget(decider.id, true)
	w.pass(4000)
	follower.wantsKeys("old", 0, probeKeys)
	follower.wantsKeys("new", probeKeys, 0)
	follower.kill()
	follower.start()
	w.pass(3000)
	follower.wantsKeys("old", 0, probeKeys)
	decider.start() // with its old disk, against the advice of the manual
	w.pass(2000)
	w.passWithOneLeader(15_000)
	w.settle()
	decider.wantsKeys("new", 0, probeKeys)
	if differ := w.compare(); differ != "" || w.decider() != follower {
		t.Errorf("the hosts lead %v groups; %s", w.leads(), differ)
	}
}

func TestTwoHostsNeverHaveTwoHolders(t *testing.T) {
	names := []string{"kill", "pause", "cut a link", "cut a link one way", "isolate", "lose packets"}
	trouble := slices.DeleteFunc(slices.Clone(simFaults), func(f fault) bool {
		return !slices.Contains(names, f.name)
	})
	for seed := *firstSeed; seed < *firstSeed+uint64(*seeds); seed++ {
		w := withKeys(t, seed, 2)
		decider := w.decider()
		if wrong := w.history(30_000, trouble); len(wrong) > 0 || w.decider() != decider {
			t.Errorf("seed %d: the hosts lead %v groups; %.500s", seed, w.leads(), fmt.Sprint(wrong))
		}
	}
}

// TestForceWorksBesideNewHosts: the replacements are started first, and have never heard of the
// dead hosts.
func TestForceWorksBesideNewHosts(t *testing.T) {
	w := withKeys(t, 1, 3)
	last := w.hosts[0]
	for _, h := range w.hosts[1:] {
		h.kill()
	}
	w.pass(3000)
	for _, h := range w.hosts[1:] {
		last.engine.Forget(h.id, true)
		h.renew()
		h.former = nil
		h.start()
	}
	w.settle()
	w.hosts[1].wantsKeys("old", 0, probeKeys)
}

// TestTwoClustersNeverMix: new hosts begin a second cluster while the first one is down.
func TestTwoClustersNeverMix(t *testing.T) {
	w := withKeys(t, 1, 3)
	first := w.hosts
	for i, h := range first {
		h.kill()
		w.add(3 + i)
	}
	w.pass(5000)
	w.hosts[3].wantsKeys("new", probeKeys, 0)
	for _, h := range first {
		h.start()
	}
	w.pass(30_000)
	w.wantsMembers(3)
	w.hosts[0].wantsKeys("old", 0, probeKeys)
	w.hosts[3].wantsKeys("new", 0, probeKeys)
	if !strings.Contains(w.log.String(), "belongs to another cluster") {
		t.Errorf("the log does not say so:\n%s", w.tail())
	}
}

// TestANewClusterDropsNoData: two hosts have data from the time when they were alone.
func TestANewClusterDropsNoData(t *testing.T) {
	w := newWorld(t, 1, 3)
	for _, h := range w.hosts[:2] {
		h.store.Apply(setnx([]byte("k"), 1))
	}
	if w.pass(5000); slices.Max(w.leads()) > 0 || !strings.Contains(w.log.String(), "several hosts have data") {
		t.Fatalf("the hosts lead %v groups:\n%s", w.leads(), w.tail())
	}
	w.hosts[0].kill()
	w.hosts[0].start() // without its data
	w.mustBeEqual()
	if w.do(w.hosts[0], setnx([]byte("k"), 1)).Applied {
		t.Error("the data of the other host is lost")
	}
}

// TestAFollowerNoticesThatItsLeaderLostEntries: the decider of two hosts loses its power, and with
// it entries that the follower has applied.
func TestAFollowerNoticesThatItsLeaderLostEntries(t *testing.T) {
	w := withKeys(t, 1, 2)
	h := w.decider()
	synced := len(h.disk.records)
	h.wantsKeys("lost", probeKeys, 0)
	h.kill()
	h.disk.cut(synced)
	h.doubtful = true
	h.start()
	w.pass(20_000)
	h.wantsKeys("new", probeKeys, 0)
	w.mustBeEqual()
}

func TestTheJournalOfAnotherHostIsRefused(t *testing.T) {
	w := withKeys(t, 1, 3)
	e := New(Config{ID: w.hosts[0].id, Store: store.New(store.Limits{})})
	if !slices.ContainsFunc(w.hosts[1].disk.records, func(record []byte) bool { return e.Restore(record) != nil }) {
		t.Error("the host takes the replicas for its own")
	}
}

// TestALeaveKeepsAMajority: a host is told to leave while two others are down. It must keep the
// votes without which a group would stop.
func TestALeaveKeepsAMajority(t *testing.T) {
	w := withKeys(t, 1, 4)
	w.hosts[2].kill()
	w.hosts[3].kill()
	w.pass(5000)
	before := w.leads()
	e := w.hosts[0].engine
	e.post(func() { e.retired, e.leaving = true, true })
	w.pass(20_000)
	if after := w.leads(); after[0]+after[1] != before[0]+before[1] {
		t.Errorf("the hosts led %v groups, and now lead %v", before, after)
	}
}
