package reporting

import (
	"context"
	"sync"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
)

// history holds the last hour of samples for the status page. The zero value is ready to use.
type history struct {
	mu   sync.Mutex
	ring []status.Sample // oldest first; guarded by mu

	// Accessed only by the housekeeping goroutine.
	last     time.Time
	previous totals
	sessions int
}

// totals holds cumulative counters since startup.
type totals struct {
	requests     int64
	waits, holds locks.DurationTotals
}

// samples returns a copy of the samples.
func (h *history) samples() []status.Sample {
	h.mu.Lock()
	defer h.mu.Unlock()
	return append([]status.Sample{}, h.ring...)
}

// add records the change since the previous call. The first call only sets the baseline.
func (h *history) add(now time.Time, sessions int, t totals) {
	s := status.Sample{
		Sessions: sessions, Requests: float64(t.requests-h.previous.requests) / now.Sub(h.last).Seconds(),
		WaitedMS: t.waits.AverageSince(h.previous.waits), HeldMS: t.holds.AverageSince(h.previous.holds),
	}
	first := h.last.IsZero()
	h.last = now
	h.previous = t
	if first {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.ring) == status.HistorySize {
		h.ring = h.ring[:copy(h.ring, h.ring[1:])]
	}
	h.ring = append(h.ring, s)
}

// RecordSample adds at most one sample per status.HistoryInterval.
func (r *Reporter) RecordSample(ctx context.Context, now time.Time) {
	if now.Sub(r.history.last) < status.HistoryInterval {
		return
	}
	var t totals
	for _, x := range r.daemon.Tenants.All() {
		t.requests += x.Requests()
	}
	t.waits, t.holds = r.daemon.LockMetrics.Totals()
	// During an outage, the chart keeps the last known number rather than suggest a loss.
	stats := &command.GetStats{}
	if _, err := r.read(ctx, stats); err == nil {
		r.history.sessions = stats.Response.Sessions
	}
	r.history.add(now, r.history.sessions, t)
}
