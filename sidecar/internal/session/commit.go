package session

import (
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// Metrics holds the Prometheus collectors for session writes.
type Metrics struct {
	rejectedWrites    *prometheus.CounterVec
	merges            prometheus.Counter
	sessionOverwrites prometheus.Counter
	keyOverwrites     prometheus.Counter
}

// NewMetrics creates the metrics and registers them with r.
func NewMetrics(r prometheus.Registerer) *Metrics {
	overwrites := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "coatcheck_session_overwrites_total", Help: "Session writes that discarded a concurrent change, by scope (session or merge_key).",
	}, []string{"scope"})
	m := &Metrics{
		rejectedWrites: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "coatcheck_session_writes_rejected_total", Help: "Rejected session writes, by reason.",
		}, []string{"reason"}),
		merges: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "coatcheck_session_merges_total", Help: "Session writes that were merged with a concurrent write.",
		}),
		sessionOverwrites: overwrites.WithLabelValues("session"),
		keyOverwrites:     overwrites.WithLabelValues("merge_key"),
	}
	r.MustRegister(m.rejectedWrites, m.merges, overwrites)
	return m
}

// ReportCommit logs and counts the changes that an executed commit lost, merged or discarded.
func ReportCommit(log *slog.Logger, metrics *Metrics, client *command.ClientInfo, cmd *command.SessionCommit, r command.Result) {
	if r.Status == command.Refused {
		lostChanges := !cmd.Touch || r.Reason == command.Full
		if lostChanges {
			metrics.rejectedWrites.WithLabelValues(r.Reason.String()).Inc()
			log.Warn("session write rejected", logAttrs(client, cmd, "fencing_token", cmd.FencingToken, "reason", r.Reason.String())...)
		}
		return
	}
	switch cmd.Response.Outcome {
	case command.CommitMerged:
		metrics.merges.Inc()
	case command.CommitOverwrote:
		metrics.sessionOverwrites.Inc()
		log.Warn("lock holder overwrote a concurrent session write", logAttrs(client, cmd)...)
	}
	if keys := cmd.Response.OverwrittenKeys; len(keys) > 0 {
		metrics.keyOverwrites.Inc()
		log.Info("merge overwrote a concurrent change", logAttrs(client, cmd, "keys", keys)...)
	}
}

func logAttrs(client *command.ClientInfo, cmd *command.SessionCommit, more ...any) []any {
	attrs := []any{"session", command.HandleOf(cmd.Key), "tenant", cmd.Keyspace.Tenant, "pid", client.PID, "route", client.Route}
	return append(attrs, more...)
}
