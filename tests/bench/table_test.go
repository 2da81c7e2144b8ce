package bench

import (
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/coatcheck/coatcheck/tests/harness"
)

// sample is the result of one contender in one round.
type sample struct {
	figure float64         // the compared quantity
	times  []time.Duration // of each cycle, hand-over or request
	done   int             // successful operations
	failed int             // operations that reported an error
	lost   int             // changes that were reported as done and are missing
}

// table is a measurement.
type table struct {
	name     string
	what     string
	figure   string // the compared quantity, with its unit
	baseline string // the contender that ratios refer to
	take     func(c contender, each time.Duration) (sample, error)
}

// measure runs the contenders in turns, and prints a row for each. The first round is short and
// does not count.
func (m *machine) measure(x table, among []contender) {
	if !strings.Contains(x.name, *only) {
		return
	}
	all := make([][]sample, len(among))
	baseline := 0
	for round := range *rounds + 1 {
		for i, c := range among {
			long := *each
			if round == 0 {
				long = min(long, 300*time.Millisecond)
			}
			s, err := x.take(c, long)
			harness.Must(m.t, err)
			if round > 0 {
				all[i] = append(all[i], s)
			}
			if c.name == x.baseline {
				baseline = i
			}
		}
	}
	fmt.Printf("\n%s: %s\n", x.name, x.what)
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 3, ' ', tabwriter.AlignRight)
	fmt.Fprintf(w, "\t%s\tratio to %s\tp50 ms\tp99 ms\tdone\tfailed\tlost\t\n", x.figure,
		x.baseline)
	for i, c := range among {
		var sum sample
		var figures []float64
		for _, s := range all[i] {
			figures = append(figures, s.figure)
			sum.times = append(sum.times, s.times...)
			sum.done, sum.failed, sum.lost = sum.done+s.done, sum.failed+s.failed, sum.lost+s.lost
		}
		fmt.Fprintf(w, "%s\t%.1f\t%.2f\t%.3f\t%.3f\t%d\t%d\t%d\t\n", c.name, quantile(figures, 0.5),
			pairedRatio(all[i], all[baseline]),
			quantile(sum.times, 0.5).Seconds()*1e3, quantile(sum.times, 0.99).Seconds()*1e3,
			sum.done, sum.failed, sum.lost)
	}
	w.Flush()
}

// quantile returns the value below which the given share of the values lies, or 0 if there are
// none.
func quantile[N ~int64 | ~float64](values []N, share float64) N {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	at := share * float64(len(sorted)-1)
	low := int(at)
	high := min(low+1, len(sorted)-1)
	return sorted[low] + N(float64(sorted[high]-sorted[low])*(at-float64(low)))
}

// pairedRatio divides a's figure by b's figure in each round, and returns the median of these
// ratios. If the machine is slow for a while, both are slow in the same round. A ratio of the
// medians would not take that into account.
func pairedRatio(a, b []sample) float64 {
	var ratios []float64
	for i := range a {
		if b[i].figure > 0 {
			ratios = append(ratios, a[i].figure/b[i].figure)
		}
	}
	return quantile(ratios, 0.5)
}

func TestQuantilesAndRatios(t *testing.T) {
	for share, want := range map[float64]time.Duration{0: 10, 0.5: 25, 0.9: 37, 1: 40} {
		if got := quantile([]time.Duration{40, 10, 30, 20}, share); got != want {
			t.Errorf("the quantile %v is %d, want %d", share, got, want)
		}
	}
	of := func(figures ...float64) (all []sample) {
		for _, f := range figures {
			all = append(all, sample{figure: f})
		}
		return all
	}
	// The machine is ten times slower in one round, or the baseline did nothing.
	for _, ratio := range []float64{
		pairedRatio(of(50, 500, 5), of(100, 1000, 10)),
		pairedRatio(of(50, 70), of(100, 0)),
	} {
		if math.Abs(ratio-0.5) > 1e-9 {
			t.Errorf("the ratio is %v, want 0.5", ratio)
		}
	}
}
