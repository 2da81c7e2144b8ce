package redis

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
)

// Metrics holds the Prometheus collectors of the Redis endpoint.
type Metrics struct {
	commands  *prometheus.CounterVec        // by name and outcome
	successes map[string]prometheus.Counter // the counters with outcome ok, by name
	malformed prometheus.Counter
	rejected  prometheus.Counter

	unsupported *unsupportedTracker
}

// NewMetrics creates the metrics and registers them with r.
func NewMetrics(r prometheus.Registerer) *Metrics {
	commands := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "coatcheck_resp_commands_total", Help: "Redis commands, by name and outcome (ok or the error prefix).",
	}, []string{"command", "outcome"})
	m := &Metrics{
		commands:  commands,
		successes: make(map[string]prometheus.Counter),
		malformed: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "coatcheck_resp_connections_malformed_total", Help: "Redis connections closed because of a malformed or oversized command.",
		}),
		rejected: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "coatcheck_resp_connections_rejected_total", Help: "Connections rejected because limits.connections was reached.",
		}),
		unsupported: newUnsupportedTracker(r),
	}
	for name := range newTable() {
		m.successes[name] = commands.WithLabelValues(name, "ok")
	}
	r.MustRegister(commands, m.malformed, m.rejected)
	return m
}

// count records a completed command. cmd is nil for an unknown command, and class is the error
// prefix, or empty on success.
func (m *Metrics) count(cmd *commandSpec, class string) {
	switch {
	case class == "":
		cmd.successes.Inc()
	case cmd == nil:
		m.commands.WithLabelValues("unknown", strings.ToLower(class)).Inc()
	default:
		m.commands.WithLabelValues(cmd.name, strings.ToLower(class)).Inc()
	}
}
