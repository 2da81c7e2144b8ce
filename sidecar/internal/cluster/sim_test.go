package cluster

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// TestClustersOfAllSizesBeginSoon: a cluster serves within a second after its hosts have met.
func TestClustersOfAllSizesBeginSoon(t *testing.T) {
	for _, size := range []int{1, 2, 3, 5} {
		w := newWorld(t, 1, size)
		began := w.now
		w.settle()
		if took := w.now - began; took > 1000 {
			t.Errorf("%d hosts needed %d ms", size, took)
		}
	}
}

// fault makes something fail in a world. It returns the function that ends the failure, or nil if
// the failure is not possible now.
type fault struct {
	name  string
	begin func(w *world) (end func())
}

func (w *world) any() *simHost {
	for {
		if h := w.hosts[w.random.IntN(len(w.hosts))]; !h.gone {
			return h
		}
	}
}

var simFaults = []fault{
	{"kill", func(w *world) func() {
		h := w.any()
		if h.engine == nil {
			return nil
		}
		h.kill()
		return h.start
	}},
	{"kill all", func(w *world) func() {
		w.restartAll()
		return func() {}
	}},
	{"pause", func(w *world) func() {
		w.any().paused = w.now + w.random.Int64N(2*simLease)
		return func() {}
	}},
	{"cut a link", func(w *world) func() {
		a, b := w.any().index, w.any().index
		w.cut[[2]int{a, b}], w.cut[[2]int{b, a}] = true, true
		return func() { delete(w.cut, [2]int{a, b}); delete(w.cut, [2]int{b, a}) }
	}},
	{"cut a link one way", func(w *world) func() {
		a, b := w.any().index, w.any().index
		w.cut[[2]int{a, b}] = true
		return func() { delete(w.cut, [2]int{a, b}) }
	}},
	{"isolate", func(w *world) func() {
		w.isolate(w.any().index)
		return func() { clear(w.cut) }
	}},
	{"lose packets", func(w *world) func() {
		w.loss = w.random.Float64() / 5
		return func() { w.loss = 0 }
	}},
	{"slow disk", func(w *world) func() {
		d := w.any().disk
		d.slow = 1 + w.random.Int64N(3000)
		return func() { d.slow = 0 }
	}},
	{"full disk", func(w *world) func() {
		d := w.any().disk
		d.full = true
		return func() { d.full = false }
	}},
	{"join", func(w *world) func() {
		if len(w.hosts) > 5 {
			return nil
		}
		w.add(len(w.hosts))
		return func() {}
	}},
	{"leave", func(w *world) func() {
		h, others := w.any(), 0
		for _, o := range w.hosts {
			if !o.gone && o != h {
				others++
			}
		}
		if h.engine == nil || others < 3 {
			return nil
		}
		e := h.engine
		e.post(func() { e.retired, e.leaving = true, true })
		return func() {
			if e != h.engine {
				return
			}
			if e.left() == nil {
				h.kill()
				h.gone = true
			} else {
				e.Return()
			}
		}
	}},
	{"lose power", losing(func(h *simHost) {
		h.disk.cut(h.disk.synced)
		h.doubtful = true
	})},
	{"lose a disk", losing((*simHost).renew)},
	{"lose the journal", losing(func(h *simHost) { h.disk.cut(0) })},
	{"panic", func(w *world) func() {
		if !w.canSpare() {
			return nil
		}
		e := w.any().engine
		for range Groups / 4 {
			e.post(func() { e.groups[w.random.IntN(Groups)].guard(func() { panic("this is a test") }) })
		}
		return func() {}
	}},
}

// losing returns a fault that kills a host and lets it lose data.
func losing(lose func(*simHost)) func(*world) func() {
	return func(w *world) func() {
		if !w.canSpare() {
			return nil
		}
		h := w.any()
		h.kill()
		lose(h)
		return h.start
	}
}

// history runs clients while faults begin and end. It returns the errors in what the clients saw.
func (w *world) history(ms int64, faults []fault) (wrong []string) {
	w.t.Helper()
	var keys []*simKey
	ends := false
	for i := range 12 {
		k := &simKey{name: fmt.Sprintf("key%d", i), nx: i%3 == 2}
		keys = append(keys, k)
		for _, h := range w.hosts {
			(&simVisitor{h: h, key: k, ends: &ends}).come()
		}
	}
	r := &registers{w: w}
	for i, h := range w.hosts {
		r.use(h, i, "")
	}
	pairs := &simPairs{keys: keysOf(w.random.IntN(Groups), 2), ends: &ends}
	w.do(w.any(), &command.Set{Header: command.ForKey(renamedSpace, pairs.keys[0]), If: command.IfAbsent})
	ledger := &simLedger{kept: make(map[string]bool), ends: &ends}
	for _, h := range w.hosts {
		pairs.use(h)
		ledger.use(h)
	}
	expiryViolations := w.startExpiryWorkloads(&ends)
	w.delay = []int64{2, 10, 40}[w.random.IntN(3)]
	w.stalls = w.random.IntN(2) == 0
	var undo []func()
	for until := w.now + ms; w.now < until; {
		w.pass(100 + w.random.Int64N(2500))
		if w.random.IntN(3) == 0 {
			w.any().disk.snapshot()
		}
		if n := len(undo); n > 0 && (n > 1 || w.random.IntN(2) == 0) {
			undo[0]()
			undo = undo[1:]
			continue
		}
		f := faults[w.random.IntN(len(faults))]
		if end := f.begin(w); end != nil {
			fmt.Fprintf(w.log, "%d FAULT %s\n", w.now, f.name)
			w.struck[f.name]++
			undo = append(undo, end)
		}
	}
	for _, end := range undo {
		end()
	}
	w.pass(3000)
	ends, r.ends, w.stalls = true, true, false
	w.pass(10_000)
	for _, then := range []func(){w.restartAll, func() {}} { // in memory, and on the disks
		w.settle()
		wrong = append(wrong, ledger.judge(w)...)
		if differ := w.compare(); differ != "" {
			wrong = append(wrong, differ)
		}
		then()
	}
	wrong = slices.Concat(wrong, r.judge(), pairs.wrong, expiryViolations())
	final := make([]int, len(keys))
	for i, k := range keys {
		open := &command.SessionOpen{Header: command.ForKey(simSpace, []byte(k.name))}
		w.any().persist(open, 50,
			func(r command.Result, err error) {
				if err != nil {
					wrong = append(wrong, fmt.Sprintf("%s cannot be read: %v", k.name, err))
				}
				final[i], _ = strconv.Atoi(string(open.Response.Value))
			})
	}
	w.pass(5000)
	visits := 0
	for i, k := range keys {
		visits += len(k.visits)
		wrong = append(wrong, k.judge(final[i])...)
	}
	w.struck["(operations)"] += visits + len(ledger.kept) + len(r.history)
	if visits < 100 {
		wrong = append(wrong, fmt.Sprintf("only %d visits", visits))
	}
	return append(wrong, w.checkReclamation()...)
}

var (
	seeds     = flag.Int("seeds", 5, "how many histories the simulation makes")
	firstSeed = flag.Uint64("seed", 1, "the first of their seeds")
)

func TestNothingAcknowledgedIsLost(t *testing.T) {
	struck := make(map[string]int)
	defer func() { t.Log(struck) }()
	for seed := *firstSeed; seed < *firstSeed+uint64(*seeds); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := newWorld(t, seed, 3+int(seed%3), func(w *world) { w.struck, w.faults.shortLog = struck, seed%2 == 0 })
			w.settle()
			if wrong := w.history(30_000, simFaults); len(wrong) > 0 {
				t.Errorf("%s\n%s", strings.Join(wrong[:min(5, len(wrong))], "\n"), w.tail())
				if path := os.Getenv("SIM_LOG"); path != "" {
					os.WriteFile(path, []byte(w.log.String()), 0o644)
				}
			}
		})
	}
}

// TestTheSimulationFindsFaults switches on faults in the code. If the simulation did not find them,
// it would prove nothing.
func TestTheSimulationFindsFaults(t *testing.T) {
	for name, on := range map[string]faults{
		"answers do not wait for the majority":        {noWait: true},
		"a deposed leader keeps what nobody else has": {noRepair: true},
		"leases are too long":                         {longLease: 5000},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(50) {
				w := newWorld(t, seed, 3, func(w *world) { w.faults = on })
				w.settle()
				trouble := simFaults
				if on.longLease > 0 { // only a leader that is cut off uses the end of its lease
					trouble = slices.DeleteFunc(slices.Clone(trouble), func(f fault) bool { return f.name != "isolate" })
				}
				if wrong := w.history(30_000, trouble); len(wrong) > 0 {
					t.Logf("seed %d: %.300s", seed, wrong[0])
					return
				}
			}
			t.Error("nothing wrong was seen in 50 histories")
		})
	}
}

// do runs a command for a client of a host, and fails the test if it gets no result.
func (w *world) do(h *simHost, c command.Command) command.Result {
	w.t.Helper()
	var result *command.Result
	h.persist(c, 200, func(r command.Result, err error) {
		if result = &r; err != nil {
			w.t.Fatalf("command %d on %s: %v\n%s", c.Op(), c.Head().Key, err, w.tail())
		}
	})
	for result == nil {
		w.pass(1)
	}
	return *result
}

// leads returns how many groups each host leads.
func (w *world) leads() (all []int) {
	for _, h := range w.hosts {
		n := 0
		for i := range Groups {
			if h.engine != nil && h.engine.groups[i].lead.Load() != nil {
				n++
			}
		}
		all = append(all, n)
	}
	return all
}

func TestLeadersSpreadAndMoveBeforeAStop(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.settle()
	w.pass(3000)
	for i, h := range w.hosts {
		h.engine.post(func() { h.engine.retired = true })
		w.pass(1500)
		if n := w.leads()[i]; n > 0 {
			t.Errorf("host %d still leads %d groups: %v", i, n, w.leads())
		}
		h.kill()
		w.pass(2000)
		h.start()
		w.settle()
		if w.pass(5000); slices.Min(w.leads()) < Groups/3 {
			t.Errorf("5 s after the return of host %d, the hosts lead %v groups", i, w.leads())
		}
	}
}

// TestAMovedLeadLeavesNoDoubt: leaders hand over their groups again and again. The outcome of each
// change is known, even if its answer arrives when there is already another leader.
func TestAMovedLeadLeavesNoDoubt(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.settle()
	w.late = 300
	done, until := 0, w.now+12_000
	var change func(h *simHost, n int)
	change = func(h *simHost, n int) {
		h.persist(&command.Set{Header: command.ForKey(simSpace, fmt.Append(nil, h.index, n)), If: command.IfAbsent}, 500,
			func(_ command.Result, err error) {
				if err != nil {
					t.Errorf("%d: change %d of host %d: %v", w.now, n, h.index, err)
				}
				if done++; w.now < until {
					change(h, n+1)
				}
			})
	}
	for _, h := range w.hosts {
		for n := range 10 {
			change(h, 1_000_000*n)
		}
	}
	for i := 0; w.now < until; i++ {
		e := w.hosts[i%3].engine
		e.post(func() { e.retired = true })
		w.pass(2000)
		e.Return()
	}
	w.pass(5000)
	if done < 500 {
		t.Errorf("only %d changes were made", done)
	}
}

// TestASlowDiskStopsOnlyItself: a flush of one host takes 3 s, and another host is restarted. The
// two healthy hosts then serve all keys.
func TestASlowDiskStopsOnlyItself(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.settle()
	w.hosts[2].disk.slow = 3000
	w.pass(3000)
	w.hosts[1].kill()
	w.pass(1000)
	w.hosts[1].start()
	w.pass(10_000)
	if n := w.leads()[2]; n > 0 {
		t.Errorf("the slow host leads %d groups: %v", n, w.leads())
	}
	served := 0
	for n := range 200 {
		w.hosts[n%2].persist(&command.Set{Header: command.ForKey(simSpace, fmt.Append(nil, n)), If: command.IfAbsent}, 50, func(r command.Result, err error) {
			if err == nil && r.Applied {
				served++
			}
		})
	}
	if w.pass(1000); served != 200 {
		t.Errorf("%d of 200 keys were served within a second", served)
	}
}

// TestASpoiledMajorityIsRepaired: two of three replicas have to be copied from the leader, and the
// leader was restarted, so it has yet to learn what is committed. It needs their votes for that.
func TestASpoiledMajorityIsRepaired(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.settle()
	leader := w.hosts[0]
	for n := range 1000 {
		leader.persist(&command.Set{Header: command.ForKey(simSpace, fmt.Append(nil, n))}, 0,
			func(command.Result, error) {})
	}
	w.pass(1000)
	for n := range Groups {
		if leader.engine.groups[n].lead.Load() != nil {
			for _, h := range w.hosts[1:] {
				h.engine.post(func() { h.engine.groups[n].spoil("this is a test") })
			}
		}
	}
	leader.kill()
	leader.start()
	began := w.now
	w.settle()
	if took := w.now - began; took > 10_000 {
		t.Errorf("the replicas were copied after %d ms", took)
	}
	w.mustBeEqual()
}

// TestSpoiledReplicasRecoverAlone: both replicas that are left are spoiled, one needs a copy,
// and packets are lost.
func TestSpoiledReplicasRecoverAlone(t *testing.T) {
	for seed := range uint64(5) {
		w := newWorld(t, seed, 3, func(w *world) { w.faults.shortLog = true })
		w.settle()
		w.isolate(2)
		w.pass(5000)
		w.hosts[0].wantsKeys("k", probeKeys, 0)
		w.pass(2000)
		w.hosts[0].kill()
		w.pass(3000)
		for _, h := range w.hosts[1:] {
			for _, g := range h.engine.all() {
				g.spoil("this is a test")
			}
		}
		clear(w.cut)
		w.loss = 0.1
		w.pass(30_000)
		w.loss = 0
		w.pass(20_000)
		w.hosts[2].wantsKeys("k", 0, probeKeys)
	}
}

// TestAChangeCostsOnePacketEachWay: a change costs one packet to one other host and one back, and a
// write on the two disks. The third host gets several changes at a time.
func TestAChangeCostsOnePacketEachWay(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.settle()
	w.pass(3000)
	packets, flushes := w.packets, w.flushes
	w.pass(3000)
	idlePackets, idleFlushes := float64(w.packets-packets)/3000, float64(w.flushes-flushes)/3000
	const changes = 1000
	n, began := 0, w.now
	packets, flushes = w.packets, w.flushes
	var next func(command.Result, error)
	next = func(_ command.Result, err error) {
		if err != nil {
			t.Fatal(err)
		}
		if n++; n <= changes {
			w.hosts[0].persist(&command.Set{Header: command.ForKey(simSpace, fmt.Append(nil, n)), If: command.IfAbsent}, 0, next)
		}
	}
	for next(command.Result{}, nil); n <= changes; {
		w.pass(1)
	}
	took := float64(w.now - began)
	each := (float64(w.packets-packets) - idlePackets*took) / changes
	written := (float64(w.flushes-flushes) - idleFlushes*took) / changes
	t.Logf("%.1f packets, %.1f flushes", each, written)
	if each > 3 || written > 2.8 {
		t.Errorf("a change costs %.1f packets, and %.1f flushes", each, written)
	}
	if w.receipts < changes/2 { // two thirds of the groups are led by other hosts
		t.Errorf("only %d answers took one round trip", w.receipts)
	}
}

// TestAFollowerThatHangsDelaysLittle: the other follower makes the majority, long before the next
// tick.
func TestAFollowerThatHangsDelaysLittle(t *testing.T) {
	for i := range 2 { // one of them gets new entries at once
		w := newWorld(t, 1, 3)
		w.settle()
		w.pass(3000)
		leader, others := w.leaderOf(0)
		others[i].paused = w.now + 900
		for _, key := range keysOf(0, 20) {
			began := w.now
			if w.do(leader, setnx(key, 1)); w.now-began > 3*lazyTime.Milliseconds() {
				t.Errorf("a change took %d ms", w.now-began)
			}
		}
	}
}

// TestAReadyHostHasItsVotes: a host comes back without its disk. As soon as it is ready, any other
// host may fail. The other hosts stay ready meanwhile.
func TestAReadyHostHasItsVotes(t *testing.T) {
	for seed := range uint64(6) {
		w := newWorld(t, seed, 3+2*int(seed%2))
		w.settle()
		h := w.hosts[0]
		h.engine.retired = true
		w.pass(3000)
		h.kill()
		h.renew()
		h.start()
		for began := w.now; h.engine.Ready() != nil; w.pass(10) {
			if w.now-began > 60_000 {
				t.Fatal(h.engine.Ready())
			}
			for _, other := range w.hosts[1:] {
				if err := other.engine.Ready(); err != nil {
					t.Fatalf("seed %d, host %d: %v", seed, other.index, err)
				}
			}
		}
		w.hosts[1].kill()
		w.pass(5000)
		for n := range Groups {
			if leader, _ := w.leaderOf(n); leader == nil {
				t.Errorf("seed %d: group %d has no leader", seed, n)
			}
		}
	}
}

// TestAMovedLeadDelaysLittle: a new leader answers at once, and not after its first heartbeat.
func TestAMovedLeadDelaysLittle(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.settle()
	w.pass(3000)
	old, others := w.leaderOf(0)
	old.engine.retired = true
	for _, key := range keysOf(0, 200) {
		began := w.now
		if w.do(others[0], setnx(key, 1)); w.now-began > Tick.Milliseconds()/2 {
			t.Errorf("a change took %d ms", w.now-began)
		}
	}
	if leader, _ := w.leaderOf(0); leader == old {
		t.Error("the lead has not moved")
	}
}
