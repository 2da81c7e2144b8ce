//go:build soak

package soak

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

const (
	kib = 1 << 10
	mib = 1 << 20

	sampleInterval = 2 * time.Second
	// liveVisits is the number of visits whose data has not expired, at the full pace.
	liveVisits = float64(ttl / visitInterval)
)

// resource is a quantity that must level off: its level in the last third of the run may exceed
// that in the middle third by at most the tolerance. The first third is the warm-up.
//
// A third of an hour has 1,600 visits, with about 24,000 requests and 530 killed workers. The
// tolerance for the heap thus amounts to 22 bytes for each request.
type resource struct {
	name      string
	unit      float64 // in which it is printed
	tolerance float64
}

var (
	rss = resource{name: "RSS KiB", unit: kib, tolerance: 4 * mib}
	// The collector's goal is the live heap plus a headroom, without the garbage's sawtooth.
	heapGoal    = resource{name: "heap goal KiB", unit: kib, tolerance: 512 * kib}
	descriptors = resource{name: "descriptors", unit: 1, tolerance: 16}
	goroutines  = resource{name: "goroutines", unit: 1, tolerance: 32}
	diskUse     = resource{name: "disk KiB", unit: kib, tolerance: 512 * kib}
	// The contents of the store follow the pace, which a busy machine may reduce in the middle
	// third. These tolerances are what the full pace stores; awaitDrained finds any smaller leak.
	storeSize = resource{name: "store KiB", unit: kib, tolerance: 8 * kib * liveVisits}
	sessions  = resource{name: "sessions", unit: 1, tolerance: 2 * liveVisits}
	values    = resource{name: "values", unit: 1, tolerance: 3 * liveVisits}
	locks     = resource{name: "locks", unit: 1, tolerance: liveVisits}

	privateMemory = resource{name: "private KiB", unit: kib, tolerance: 512 * kib}
)

// series is the samples of one resource of a process, for each third of the run.
type series struct {
	process  string
	resource resource
	thirds   [3][]float64
}

// level returns the lower quartile of a third. A leak raises it as much as the peak, whereas the
// requests that pile up during a stall of the machine do not.
func (s *series) level(third int) float64 {
	sorted := slices.Sorted(slices.Values(s.thirds[third]))
	return sorted[len(sorted)/4]
}

type history struct {
	series []*series
}

func (h *history) record(third int, process string, r resource, value float64) {
	i := slices.IndexFunc(h.series, func(s *series) bool { return s.process == process && s.resource == r })
	if i < 0 {
		i = len(h.series)
		h.series = append(h.series, &series{process: process, resource: r})
	}
	h.series[i].thirds[third] = append(h.series[i].thirds[third], value)
}

// observe samples the nodes and the workers of a pool for the duration, or until the test fails.
func observe(t *testing.T, duration time.Duration, nodes []node, p *pool) *history {
	h := new(history)
	start := time.Now()
	for range time.Tick(sampleInterval) {
		third := int(3 * time.Since(start) / duration)
		if third >= 3 || t.Failed() {
			break
		}
		for _, n := range nodes {
			h.sampleNode(t, third, n)
		}
		h.sampleWorkers(t, third, p)
	}
	return h
}

func (h *history) sampleNode(t *testing.T, third int, n node) {
	metrics := n.TryMetrics()
	recordMetric := func(r resource, name string) {
		value, found := metrics[name]
		if !found {
			t.Fatalf("%s does not report %s", n.name, name)
		}
		h.record(third, n.name, r, value)
	}
	recordMetric(rss, "process_resident_memory_bytes")
	recordMetric(heapGoal, "go_memstats_next_gc_bytes")
	recordMetric(descriptors, "process_open_fds")
	recordMetric(goroutines, "go_goroutines")
	h.record(third, n.name, diskUse, measureDirectory(t, n.Path("data")))
	if n.storesData {
		recordMetric(storeSize, "coatcheck_memory_bytes")
		recordMetric(sessions, "coatcheck_sessions")
		recordMetric(values, "coatcheck_values")
		recordMetric(locks, "coatcheck_locks")
	}
}

// sampleWorkers records the sums over all workers.
func (h *history) sampleWorkers(t *testing.T, third int, p *pool) {
	var privateBytes, open int
	for _, pid := range p.Children(t) {
		statm, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
		harness.Must(t, err)
		var totalPages, residentPages, sharedPages int
		_, err = fmt.Sscan(string(statm), &totalPages, &residentPages, &sharedPages)
		harness.Must(t, err)
		privateBytes += (residentPages - sharedPages) * os.Getpagesize()

		entries, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
		harness.Must(t, err)
		open += len(entries)
	}
	h.record(third, "PHP workers", privateMemory, float64(privateBytes))
	h.record(third, "PHP workers", descriptors, float64(open))
}

func measureDirectory(t *testing.T, dir string) (bytes float64) {
	harness.Must(t, filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if errors.Is(err, fs.ErrNotExist) { // a compaction has just removed it
			return nil
		}
		if err != nil {
			return err
		}
		bytes += float64(info.Size())
		return nil
	}))
	return bytes
}

func (h *history) checkLevelsOff(t *testing.T) {
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(table, "process\tresource\tfirst\tmiddle\tlast\tgrowth\ttolerance\tpeak\t")
	for _, s := range h.series {
		r := s.resource
		growth := s.level(2) - s.level(1)
		peak := slices.Max(slices.Concat(s.thirds[:]...))
		fmt.Fprintf(table, "%s\t%s\t%.0f\t%.0f\t%.0f\t%+.0f\t%.0f\t%.0f\t\n", s.process, r.name,
			s.level(0)/r.unit, s.level(1)/r.unit, s.level(2)/r.unit, growth/r.unit, r.tolerance/r.unit, peak/r.unit)
		if growth > r.tolerance {
			t.Errorf("%s: %s has grown by %.0f from the middle third to the last, want at most %.0f",
				s.process, r.name, growth/r.unit, r.tolerance/r.unit)
		}
	}
	harness.Must(t, table.Flush())
	t.Logf("lower quartiles of the thirds of the run:\n%s", &text)
}
