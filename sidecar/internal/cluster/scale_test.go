package cluster

import (
	"flag"
	"fmt"
	"runtime"
	"slices"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

var scaleAll = flag.Bool("scale", false, "simulate up to 100 hosts")

// TestScale measures the figures of docs/internals/scale.md. Leaders and copies must spread evenly, and more
// hosts must mean less work for the busiest one.
func TestScale(t *testing.T) {
	sizes := []int{3, 10}
	if *scaleAll {
		sizes = append(sizes, 30, 100)
	}
	busiestOfThree := 0
	for _, n := range sizes {
		empty := heapSize()
		w := newWorld(t, 1, n)
		w.settle()
		w.pass(5000)
		packets, bytes := w.packets, w.bytes
		w.pass(5000)
		t.Logf("%d hosts, each when idle: %d packets and %d KiB a second, %d KiB of memory",
			n, (w.packets-packets)/5/n, (w.bytes-bytes)/5/n>>10, (heapSize()-empty)/n>>10)

		leads, copies := w.leads(), w.copies()
		t.Logf("  a host leads %d to %d groups, and has %d to %d copies",
			slices.Min(leads), slices.Max(leads), slices.Min(copies), slices.Max(copies))
		if slices.Max(leads)-slices.Min(leads) > 1 || slices.Max(copies)-slices.Min(copies) > 2 {
			t.Errorf("leaders %v, copies %v", leads, copies)
		}

		busiest := w.busiest()
		busiestOfThree = max(busiestOfThree, busiest)
		growth := float64(busiestOfThree) / float64(busiest)
		t.Logf("  until the busiest host has the same traffic: %.1f times the writes of three hosts", growth)
		if n > 3 && growth < 2 {
			t.Error("the hosts do not share the work")
		}

		lost := slices.Index(leads, slices.Max(leads))
		t.Logf("  a host with %d copies is lost: %d copies are made", copies[lost], w.lose(w.hosts[lost]))
	}
}

func heapSize() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// busiest lets clients of all hosts write. It returns the most bytes that a host sent and received.
func (w *world) busiest() (bytes int) {
	for _, h := range w.hosts {
		h.traffic = 0
	}
	left := 6000
	for n := range left {
		w.hosts[n%len(w.hosts)].ask(setnx(fmt.Append(nil, n), 4<<10), func(r command.Result, _ error) {
			if r.Applied {
				left--
			}
		})
		w.pass(int64(n % 10 / 9))
	}
	if w.pass(200); left > 0 {
		w.t.Errorf("%d writes failed", left)
	}
	for _, h := range w.hosts {
		bytes = max(bytes, h.traffic)
	}
	return bytes
}

// lose kills and forgets a host. It returns how many new replicas the other hosts get.
func (w *world) lose(lost *simHost) (made int) {
	var before [Groups][]uint64
	for n := range before {
		before[n] = replicasOf(lost.engine.confs[n])
	}
	lost.kill()
	lost.gone = true
	w.pass(20_000)
	w.settle()
	for n := range before {
		for _, id := range replicasOf(w.any().engine.confs[n]) {
			if !slices.Contains(before[n], id) {
				made++
			}
		}
	}
	return made
}

// copies returns how many replicas each host has.
func (w *world) copies() (all []int) {
	for _, h := range w.hosts {
		all = append(all, h.engine.count((*group).hasPart))
	}
	return all
}
