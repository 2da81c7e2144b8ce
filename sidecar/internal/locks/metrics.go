package locks

import (
	"context"
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// Metrics holds the Prometheus collectors of a Locker.
type Metrics struct {
	Waits     *prometheus.HistogramVec // by outcome
	Hold      prometheus.Histogram
	Abandoned prometheus.Counter
	Lost      prometheus.Counter
}

// NewMetrics creates the metrics and registers them with r.
func NewMetrics(r prometheus.Registerer) *Metrics {
	buckets := []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60, 300, 600}
	m := &Metrics{
		Waits: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "coatcheck_lock_wait_seconds", Buckets: buckets,
			Help: "Time spent waiting for contended locks, by outcome (granted, busy, dropped, failed).",
		}, []string{"outcome"}),
		Hold: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "coatcheck_lock_hold_seconds", Buckets: buckets,
			Help: "Time that connection-bound locks were held.",
		}),
		Abandoned: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "coatcheck_locks_abandoned_total", Help: "Locks released automatically because their request finished or their client disconnected.",
		}),
		Lost: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "coatcheck_locks_lost_total", Help: "Connection-bound locks that expired while their client was still connected.",
		}),
	}
	r.MustRegister(m.Waits, m.Hold, m.Abandoned, m.Lost)
	return m
}

// DurationTotals is the sum and count of observed durations.
type DurationTotals struct {
	Seconds float64
	Count   uint64
}

// AverageSince returns the mean, in milliseconds, of the durations observed since an earlier
// snapshot, or 0 if there are none.
func (t DurationTotals) AverageSince(earlier DurationTotals) float64 {
	if t.Count == earlier.Count {
		return 0
	}
	return 1000 * (t.Seconds - earlier.Seconds) / float64(t.Count-earlier.Count)
}

// waitOutcomes lists the values of the outcome label of Metrics.Waits.
var waitOutcomes = []string{"granted", "busy", "dropped", "failed"}

// Totals returns the cumulative wait time for contended locks and hold time of bound locks.
func (m *Metrics) Totals() (waits, holds DurationTotals) {
	for _, outcome := range waitOutcomes {
		waits.add(m.Waits.WithLabelValues(outcome).(prometheus.Metric))
	}
	holds.add(m.Hold)
	return waits, holds
}

func (t *DurationTotals) add(histogram prometheus.Metric) {
	var m dto.Metric
	if err := histogram.Write(&m); err == nil {
		t.Seconds += m.GetHistogram().GetSampleSum()
		t.Count += m.GetHistogram().GetSampleCount()
	}
}

func (m *Metrics) observeWait(d time.Duration, r command.Result, err error) {
	m.Waits.WithLabelValues(WaitOutcome(r, err)).Observe(d.Seconds())
}

// WaitOutcome describes how a wait ended, for logs and metrics.
func WaitOutcome(r command.Result, err error) string {
	switch {
	case errors.Is(err, ErrClosed), errors.Is(err, ErrStopping), errors.Is(err, context.Canceled):
		return "dropped"
	case err != nil:
		return "failed"
	case r.Status == command.Busy:
		return "busy"
	}
	return "granted"
}
