package app

import (
	"context"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/reporting"
)

// housekeeper performs the daemon's periodic maintenance.
type housekeeper struct {
	*environment
	backend  *backend
	frontend *frontend
	reporter *reporting.Reporter

	evictionLogs map[string]evictionLog // by tenant
}

// evictionLog is what has been logged about a tenant's evicted sessions.
type evictionLog struct {
	protected, labeled int64
	loggedAt           time.Time
}

// start starts periodic maintenance. It stops just before the sockets close, so that
// writes committed during shutdown are still synced.
func (h *housekeeper) start() error {
	if h.backend.journal != nil {
		stopTicks := startBackground(h.tickJournal)
		h.onStop("journal ticks", func() error {
			stopTicks()
			return h.backend.journal.PrepareClose()
		})
	}
	h.runUntilStop("housekeeping", h.run)
	return nil
}

// tickJournal is apart from run, so that a stalled disk does not trip the watchdog. A restart would not
// cure the disk, and would end the reads that still succeed.
func (h *housekeeper) tickJournal(ctx context.Context) {
	tick := time.NewTicker(housekeepingInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		// A snapshot would omit the replicas of a server that has not started them yet.
		if h.loaded.Load() && h.serving.Load() {
			h.backend.journal.Tick()
		}
	}
}

const (
	housekeepingInterval = 500 * time.Millisecond
	sweepLimit           = 1_000 // expired entries removed per shard and interval
	evictionLogInterval  = time.Minute
)

// run performs periodic maintenance until ctx is canceled.
func (h *housekeeper) run(ctx context.Context) {
	tick := time.NewTicker(housekeepingInterval)
	defer tick.Stop()
	h.evictionLogs = make(map[string]evictionLog)
	pingWatchdog := newWatchdog(h.log)
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			h.backend.clock.Adjust()
			for _, s := range h.frontend.sockets {
				s.TouchSocket()
			}
			if !h.loaded.Load() {
				pingWatchdog()
				continue
			}
			h.sweepExpired(ctx)
			h.logEvictedSessions(time.Now())
			h.reporter.RecordSample(ctx, time.Now())
			pingWatchdog() // last, so that a hang above trips the watchdog
		}
	}
}

func (h *housekeeper) sweepExpired(ctx context.Context) {
	if h.cfg.Cluster.IsAgent() {
		return
	}
	if _, err := command.SweepAll(ctx, h.backend.executor, sweepLimit); err != nil {
		h.log.Warn("failed to remove expired entries; will retry", "error", err)
	}
}

// logEvictedSessions reports the evictions that may have logged a user out, since the previous report.
func (h *housekeeper) logEvictedSessions(now time.Time) {
	for _, t := range h.backend.tenants.All() {
		previous := h.evictionLogs[t.Name]
		current := evictionLog{
			protected: h.backend.store.CountEvictions(t.Name, command.ProtectedSessions),
			labeled:   h.backend.store.CountEvictions(t.Name, command.LabeledSessions),
			loggedAt:  now,
		}
		hasEvicted := current.protected > previous.protected || current.labeled > previous.labeled
		if !hasEvicted || now.Sub(previous.loggedAt) < evictionLogInterval {
			continue
		}
		h.evictionLogs[t.Name] = current
		h.log.Warn("evicting sessions of returning visitors; set coatcheck.label_key to tell users from bots, and raise the memory limit if users are evicted",
			"tenant", t.Name, "unlabeled", current.protected-previous.protected, "labeled", current.labeled-previous.labeled)
	}
}
