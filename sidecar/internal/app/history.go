package app

import (
	"sync"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/admin"
)

// history has the samples of the last hour for the status page. The zero history is empty.
type history struct {
	mu   sync.Mutex
	ring []admin.Sample // guarded by mu; the oldest first

	last   time.Time // these belong to the maintenance
	before totals
}

// totals are counters since the start of the daemon.
type totals struct {
	requests     int64
	waits, holds locks.Times
}

// samples returns a copy of the samples.
func (h *history) samples() []admin.Sample {
	h.mu.Lock()
	defer h.mu.Unlock()
	return append([]admin.Sample{}, h.ring...)
}

// add makes a sample from the counters. The first call only remembers them.
func (h *history) add(now time.Time, sessions int, t totals) {
	s := admin.Sample{
		Sessions: sessions, Requests: float64(t.requests-h.before.requests) / now.Sub(h.last).Seconds(),
		WaitedMS: t.waits.AverageSince(h.before.waits), HeldMS: t.holds.AverageSince(h.before.holds),
	}
	first := h.last.IsZero()
	if h.last, h.before = now, t; first {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.ring) == admin.HistorySize {
		h.ring = h.ring[:copy(h.ring, h.ring[1:])]
	}
	h.ring = append(h.ring, s)
}

// sample adds a sample to the history when it is time for one.
func (a *App) sample(now time.Time) {
	if now.Sub(a.history.last) < admin.HistoryInterval {
		return
	}
	var t totals
	for _, x := range a.tenants.All() {
		t.requests += x.Requests()
	}
	t.waits, t.holds = a.lockTimes.Totals()
	a.history.add(now, a.stats().Sessions, t)
}
