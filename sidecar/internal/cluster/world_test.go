package cluster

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

// world runs several hosts with their Engines in fake time and in one goroutine. The same seed
// gives the same history. Hosts can be killed, paused and cut off. Disks can be lost, slow and
// full.
type world struct {
	t                       testing.TB
	random                  *rand.Rand
	now                     int64 // ms
	queue                   queue
	number                  uint64 // of the last event
	hosts                   []*simHost
	cut                     map[[2]int]bool // from, to
	loss                    float64         // of packets
	delay                   int64           // ms, at most
	late                    int64           // ms by which answers are later than packets, at most
	expect                  int
	log                     *strings.Builder
	faults                  faults
	packets, bytes, flushes int
	receipts                int
	limits                  store.Limits
	stalls                  bool           // some commands pause in the middle
	struck                  map[string]int // number of faults, by name

	effective map[command.Op]int // requests of the opWorkload that took effect
	sweep     func(*simHost)     // replaced to plant a bug
}

// simHost is a host of a world.
type simHost struct {
	w      *world
	index  int
	id     uint64
	engine *Engine // nil: it does not run
	store  *store.Store
	disk   *simDisk
	run    int   // counts its starts
	paused int64 // end of its pause, ms
	skew   int64 // of its clock, ms
	gone   bool  // it is not a member

	traffic int      // bytes that it sent and received
	former  []uint64 // its ids before it lost its disk

	doubtful bool // it lost its power and starts with what was on the disk

	logEndAtStart [Groups]uint64 // its snapshot may contain writes up to these indexes
}

type simEvent struct {
	at     int64
	number uint64
	do     func()
}

type queue []simEvent

func (q queue) Len() int { return len(q) }
func (q queue) Less(i, j int) bool {
	return q[i].at < q[j].at || q[i].at == q[j].at && q[i].number < q[j].number
}
func (q queue) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *queue) Push(x any)   { *q = append(*q, x.(simEvent)) }
func (q *queue) Pop() any {
	last := (*q)[len(*q)-1]
	*q = (*q)[:len(*q)-1]
	return last
}

// seeded is the source of randomness for the elections of the raft core.
type seeded struct{ *rand.Rand }

func (s seeded) Read(b []byte) (int, error) {
	for i := 0; i < len(b); i += 8 {
		var n [8]byte
		binary.LittleEndian.PutUint64(n[:], s.Uint64())
		copy(b[i:], n[:])
	}
	return len(b), nil
}

var _ io.Reader = seeded{}

// newWorld starts hosts. The options can change the world before that.
func newWorld(t testing.TB, seed uint64, hosts int, options ...func(*world)) *world {
	w := &world{
		t: t, random: rand.New(rand.NewPCG(seed, 1)), now: 1_000_000, cut: make(map[[2]int]bool), delay: 2, late: 1,
		expect: hosts, log: new(strings.Builder), struck: make(map[string]int),
		effective: make(map[command.Op]int), sweep: (*simHost).sweep,
		limits: store.Limits{Tenants: map[string]int64{opSpace.Tenant: opMemoryLimit}},
	}
	for _, option := range options {
		option(w)
	}
	was := crand.Reader
	crand.Reader = seeded{rand.New(rand.NewPCG(seed, 2))}
	t.Cleanup(func() { crand.Reader = was })
	for i := range hosts {
		w.add(i)
	}
	return w
}

// add adds and starts a host.
func (w *world) add(i int) *simHost {
	h := &simHost{w: w, index: i, disk: &simDisk{}}
	h.disk.h = h
	h.skew = w.random.Int64N(1201) - 600 // clocks are off by 0.6 s at most
	w.hosts = append(w.hosts, h)
	h.renew()
	h.start()
	return h
}

// renew gives the host a new id and an empty disk.
func (h *simHost) renew() {
	if h.id != 0 {
		h.former = append(h.former, h.id)
	}
	h.id = h.w.random.Uint64() &^ 0xff
	h.disk.cut(0)
}

func (w *world) at(delay int64, do func()) {
	w.number++
	heap.Push(&w.queue, simEvent{w.now + delay, w.number, do})
}

// pass advances the time.
func (w *world) pass(ms int64) {
	until, most := w.now+ms, w.packets+int(ms+200)*8*len(w.hosts)
	for len(w.queue) > 0 && w.queue[0].at <= until {
		x := heap.Pop(&w.queue).(simEvent)
		w.now = max(w.now, x.at)
		if w.packets > most {
			w.t.Fatalf("hosts talk without an end: %s\n%s", w.settled(), w.tail())
		}
		x.do()
	}
	w.now = until
}

func (h *simHost) clock() int64 { return h.w.now + h.skew }

func (h *simHost) start() {
	h.run++
	h.store = store.New(h.w.limits)
	h.engine = New(Config{
		ID: h.id, Store: h.store, Doubtful: h.doubtful, Disk: h.disk, Clock: h.clock, Expect: h.w.expect, faults: h.w.faults,
		After: h.after, Send: h.send, Hosts: h.w.members, Log: slog.New(slog.NewTextHandler(simLog{h}, nil)),
	})
	for _, record := range h.disk.records {
		restore := h.store.Restore
		if journal.IsClusterRecord(record) {
			restore = h.engine.Restore
		}
		if err := restore(record); err != nil {
			h.w.t.Fatalf("host %d: restore: %v", h.index, err)
		}
	}
	for n, x := range h.engine.kept {
		h.logEndAtStart[n] = x.base.index + uint64(len(x.entries))
	}
	h.engine.Start()
	h.disk.synced = h.disk.flushed
	h.tickFrom(h.run)
}

// simLog records the log lines of a host with the fake time.
type simLog struct{ h *simHost }

func (l simLog) Write(b []byte) (int, error) {
	_, text, _ := strings.Cut(string(b), " ")
	fmt.Fprintf(l.h.w.log, "%d host %d: %s", l.h.w.now, l.h.index, text)
	return len(b), nil
}

func (h *simHost) tickFrom(run int) {
	h.w.at(Tick.Milliseconds(), func() {
		if h.engine == nil || h.run != run {
			return
		}
		h.awake(func() { h.engine.Tick() })
		if h.w.random.IntN(10) == 0 && !h.disk.full { // about once a second
			h.disk.synced = h.disk.flushed
		}
		h.doubtful = h.doubtful && h.engine.Doubtful()
		h.tickFrom(run)
	})
}

// after runs f after a time, or at the end of the host's pause.
func (h *simHost) after(d time.Duration, f func()) {
	e := h.engine
	h.w.at(max(d.Milliseconds(), h.paused-h.w.now), func() {
		if h.engine == e {
			f()
		}
	})
}

// awake runs f now, or at the end of the host's pause. A missed tick is not repeated.
func (h *simHost) awake(f func()) {
	if h.w.now >= h.paused {
		f()
	}
}

// kill ends the host. Only some of the records that were not flushed are written.
func (h *simHost) kill() {
	d := h.disk
	h.engine = nil
	d.cut(d.flushed + h.w.random.IntN(len(d.records)-d.flushed+1))
}

// restartAll kills all hosts at once, and starts them again.
func (w *world) restartAll() {
	for _, h := range w.hosts {
		if h.engine != nil {
			h.kill()
			h.start()
		}
	}
}

// members returns the address book of the hosts.
func (w *world) members() (all []Host) {
	for _, h := range w.hosts {
		all = append(all, Host{ID: h.id, Connected: h.engine != nil, Replaced: h.gone})
		for _, id := range h.former {
			all = append(all, Host{ID: id, Replaced: h.engine != nil})
		}
	}
	return all
}

func (w *world) host(id uint64) *simHost {
	for _, h := range w.hosts {
		if h.id == hostOf(id) {
			return h
		}
	}
	return nil
}

// send sends a packet to another host.
func (h *simHost) send(to uint64, packet []byte) {
	w := h.w
	w.packets, w.bytes = w.packets+1, w.bytes+len(packet)
	other := w.host(to)
	if other == nil || w.random.Float64() < w.loss {
		return
	}
	h.traffic, other.traffic = h.traffic+len(packet), other.traffic+len(packet)
	from, run, packet := h.id, other.run, slices.Clone(packet)
	w.at(1+w.random.Int64N(w.delay), func() { other.deliver(h.index, run, from, packet) })
}

func (h *simHost) deliver(index, run int, from uint64, packet []byte) {
	if h.engine == nil || h.run != run || h.w.cut[[2]int{index, h.index}] {
		return
	}
	if h.w.now < h.paused {
		h.w.at(h.paused-h.w.now, func() { h.deliver(index, run, from, packet) })
		return
	}
	h.engine.Receive(from, packet)
}

// simDisk is a disk. Flushed records survive a kill.
type simDisk struct {
	h       *simHost
	records [][]byte
	flushed int // number of records that survive a kill
	synced  int // number of records that survive a loss of power
	slow    int64
	full    bool
	copying int // the run of the host in which a snapshot is being written
	dropped int // number of records that snapshots have saved
}

// cut keeps only the first n records.
func (d *simDisk) cut(n int) { d.records, d.flushed, d.synced = d.records[:n], n, min(n, d.synced) }

func (d *simDisk) Take(record []byte) { d.records = append(d.records, slices.Clone(record)) }

func (d *simDisk) Flush(then func()) bool {
	d.h.w.flushes++
	if d.slow == 0 && !d.full {
		d.flushed = len(d.records)
		return true
	}
	taken := d.dropped + len(d.records)
	d.wait(func() {
		d.flushed = max(d.flushed, taken-d.dropped)
		then()
	}, d.h.run)
	return false
}

func (d *simDisk) wait(then func(), run int) {
	d.h.w.at(max(d.slow, 50), func() {
		switch {
		case d.h.run != run || d.h.engine == nil:
		case d.full:
			d.wait(then, run)
		default:
			then()
		}
	})
}

// snapshot replaces the records by a copy of the whole state, as a journal does. It takes some
// seconds, in which the host goes on.
func (d *simDisk) snapshot() {
	h, e := d.h, d.h.engine
	if e == nil || d.full || d.copying == h.run {
		return
	}
	d.copying = h.run
	before, complete := d.flushed, e.Snapshot()
	var all [][]byte
	keep := func(record []byte) { all = append(all, slices.Clone(record)) }
	var from func(shard int)
	from = func(shard int) {
		switch {
		case h.engine != e:
		case shard < command.Shards:
			h.store.Snapshot(shard, keep)
			h.w.at(h.w.random.Int64N(30), func() { from(shard + 1) })
		default:
			complete(keep)
			d.records = append(all, d.records[before:]...)
			d.dropped += before - len(all)
			d.flushed, d.synced, d.copying = len(d.records), len(all), 0
		}
	}
	from(0)
}

// canSpare reports whether a host may lose data: all other hosts run, and the voters of each group
// are complete. Changes that two hosts lose together are lost.
func (w *world) canSpare() bool {
	for n := range Groups {
		led := false
		for _, h := range w.hosts {
			if h.gone {
				continue
			}
			if h.engine == nil || h.doubtful {
				return false
			}
			g := &h.engine.groups[n]
			if g.lead.Load() == nil {
				continue
			}
			led = true
			for _, id := range g.log.conf.GetVoters() {
				at := w.host(id)
				if at == nil || at.engine == nil {
					return false
				}
				x := &at.engine.groups[n]
				if x.node == nil || x.id != id || len(g.log.conf.GetVoters()) < most || x.log.conf.Equivalent(g.log.conf) != nil ||
					len(x.log.conf.GetVotersOutgoing())+len(x.log.conf.GetLearners()) > 0 {
					return false
				}
			}
		}
		if !led {
			return false
		}
	}
	return true
}

// settled returns "" if all groups have leaders and all replicas are complete, else what is
// missing.
func (w *world) settled() string {
	for n := range Groups {
		var leader *group
		for _, h := range w.hosts {
			if h.engine == nil {
				continue
			}
			if g := &h.engine.groups[n]; g.lead.Load() != nil && (leader == nil || g.term > leader.term) {
				leader = g
			}
		}
		if leader == nil {
			said := ""
			for _, h := range w.hosts {
				if h.engine == nil || h.gone {
					continue
				}
				if g := &h.engine.groups[n]; g.node != nil {
					said += fmt.Sprintf("; host %d: %x %v, doubtful %v, spoiled %v, copying %v, %v", h.index, g.id, g.state, g.doubtful, g.spoiled(), g.pull != nil, g.node.Status())
				} else {
					said += fmt.Sprintf("; host %d: %x closed", h.index, g.id)
				}
			}
			return fmt.Sprintf("group %d has no leader%s", n, said)
		}
		last, _ := leader.log.LastIndex()
		c := leader.log.conf
		up := 0
		for _, h := range w.hosts {
			if !h.gone {
				up++
			}
		}
		if want := min(3, up); want != 2 && len(c.GetVoters()) != want || len(c.GetVotersOutgoing()) > 0 {
			return fmt.Sprintf("group %d has the configuration %v", n, c)
		}
		for _, id := range slices.Concat(c.GetVoters(), c.GetLearners()) {
			h := w.host(id)
			if h == nil || h.engine == nil {
				return fmt.Sprintf("group %d has a replica on a host that is gone", n)
			}
			g := &h.engine.groups[n]
			if g.node == nil {
				return fmt.Sprintf("host %d has no replica of group %d yet", h.index, n)
			}
			if g.id != id || g.spoiled() || g.pull != nil || g.log.applied != last || leader.log.applied != last {
				return fmt.Sprintf("group %d on host %d: id %x of %x, spoiled %v, copying %v, applied %d of %d; its leader %d: %v",
					n, h.index, g.id, id, g.spoiled(), g.pull != nil, g.log.applied, last, w.host(leader.id).index, leader.node.Status())
			}
		}
	}
	return ""
}

// settle advances the time until the cluster has settled.
func (w *world) settle() {
	w.t.Helper()
	why := ""
	for range 1200 {
		if why = w.settled(); why == "" {
			return
		}
		w.pass(100)
	}
	w.t.Fatalf("after 2 minutes without faults: %s\n%s", why, w.tail())
}

func (w *world) tail() string {
	lines := strings.Split(w.log.String(), "\n")
	return strings.Join(lines[max(0, len(lines)-60):], "\n")
}

// hasPart reports whether the replica is in its group's configuration.
func (g *group) hasPart() bool {
	return g.node != nil && slices.Contains(slices.Concat(g.log.conf.GetVoters(), g.log.conf.GetLearners()), g.id)
}
