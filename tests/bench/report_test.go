package bench

import (
	"fmt"
	"math"
	"os"
	"regexp"
	"slices"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// sample is the result of one backend in one round.
type sample struct {
	value     float64 // the benchmark's metric
	latencies []time.Duration
	done      int // successful operations
	failed    int // operations that returned an error
	lost      int // updates that were acknowledged but not stored
}

// add accumulates the latencies and counters of other.
func (s *sample) add(other sample) {
	s.latencies = append(s.latencies, other.latencies...)
	s.done += other.done
	s.failed += other.failed
	s.lost += other.lost
}

// benchmark describes a measurement that is compared across backends.
type benchmark struct {
	name        string
	description string
	metric      string // name and unit of sample.value
	baseline    string // the backend that ratios are relative to
	measure     func(backend, time.Duration) (sample, error)
}

const maxWarmUp = 300 * time.Millisecond

// isSelected reports whether -only matches a benchmark's name.
func isSelected(t *testing.T, name string) bool {
	selected, err := regexp.MatchString(*only, name)
	harness.Must(t, err)
	return selected
}

func (e *environment) runBenchmark(bench benchmark, backends []backend) {
	if isSelected(e.t, bench.name) {
		compareBackends(e.t, bench, backends)
	}
}

// compareBackends warms up the backends, measures them in interleaved rounds and prints the results. It
// returns the samples by backend.
func compareBackends(t *testing.T, bench benchmark, backends []backend) map[string][]sample {
	for _, b := range backends {
		_, err := bench.measure(b, min(*roundDuration, maxWarmUp))
		harness.Must(t, err)
	}
	samples := make(map[string][]sample)
	for range *rounds {
		for _, b := range backends {
			s, err := bench.measure(b, *roundDuration)
			harness.Must(t, err)
			samples[b.name] = append(samples[b.name], s)
		}
	}
	harness.Must(t, printReport(bench, backends, samples))
	return samples
}

func medianValue(samples []sample) float64 {
	var values []float64
	for _, s := range samples {
		values = append(values, s.value)
	}
	return quantile(values, 0.5)
}

func printReport(bench benchmark, backends []backend, samples map[string][]sample) error {
	fmt.Printf("\n%s: %s\n", bench.name, bench.description)
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 3, ' ', tabwriter.AlignRight)
	fmt.Fprintf(w, "\t%s\tratio to %s\tp50 ms\tp99 ms\tdone\tfailed\tlost\t\n", bench.metric, bench.baseline)
	for _, b := range backends {
		var total sample
		for _, s := range samples[b.name] {
			total.add(s)
		}
		fmt.Fprintf(w, "%s\t%.1f\t%.2f\t%.3f\t%.3f\t%d\t%d\t%d\t\n",
			b.name, medianValue(samples[b.name]), pairedRatio(samples[b.name], samples[bench.baseline]),
			quantile(total.latencies, 0.5).Seconds()*1e3, quantile(total.latencies, 0.99).Seconds()*1e3,
			total.done, total.failed, total.lost)
	}
	return w.Flush()
}

// quantile returns the q-quantile of values, using linear interpolation, or 0 if values is empty.
func quantile[N ~int64 | ~float64](values []N, q float64) N {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	rank := q * float64(len(sorted)-1)
	low := int(rank)
	high := min(low+1, len(sorted)-1)
	return sorted[low] + N(float64(sorted[high]-sorted[low])*(rank-float64(low)))
}

// pairedRatio returns the median of the per-round ratios a/b. Unlike a ratio of medians, it cancels
// out load that varies between rounds.
func pairedRatio(a, b []sample) float64 {
	var ratios []float64
	for i := range a {
		if b[i].value > 0 {
			ratios = append(ratios, a[i].value/b[i].value)
		}
	}
	return quantile(ratios, 0.5)
}

func TestQuantile(t *testing.T) {
	for q, want := range map[float64]time.Duration{0: 10, 0.5: 25, 0.9: 37, 1: 40} {
		if got := quantile([]time.Duration{40, 10, 30, 20}, q); got != want {
			t.Errorf("quantile(%v) = %d, want %d", q, got, want)
		}
	}
}

func TestPairedRatio(t *testing.T) {
	newSamples := func(values ...float64) (samples []sample) {
		for _, v := range values {
			samples = append(samples, sample{value: v})
		}
		return samples
	}
	// Neither a slow round nor a round with a zero baseline may affect the ratio.
	for _, ratio := range []float64{
		pairedRatio(newSamples(50, 500, 5), newSamples(100, 1000, 10)),
		pairedRatio(newSamples(50, 70), newSamples(100, 0)),
	} {
		if math.Abs(ratio-0.5) > 1e-9 {
			t.Errorf("pairedRatio() = %v, want 0.5", ratio)
		}
	}
}
