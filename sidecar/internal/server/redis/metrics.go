package redis

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
)

// Metrics has the metrics of the Redis endpoint.
type Metrics struct {
	commands   *prometheus.CounterVec        // by name and outcome
	served     map[string]prometheus.Counter // the counters with outcome ok, by name
	malformed  prometheus.Counter
	turnedAway prometheus.Counter

	unsupported *unsupportedTracker
}

// NewMetrics creates the metrics and registers them with r.
func NewMetrics(r prometheus.Registerer) *Metrics {
	commands := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "coatcheck_resp_commands_total", Help: "Redis commands, by name and outcome (ok or the error prefix).",
	}, []string{"command", "outcome"})
	m := &Metrics{
		commands: commands,
		served:   make(map[string]prometheus.Counter),
		malformed: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "coatcheck_resp_connections_malformed_total", Help: "Redis connections closed because of a malformed or oversized command.",
		}),
		turnedAway: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "coatcheck_resp_connections_rejected_total", Help: "Connections rejected because redis.connections was reached.",
		}),
		unsupported: newUnsupportedTracker(r),
	}
	for name := range newTable() {
		m.served[name] = commands.WithLabelValues(name, "ok")
	}
	r.MustRegister(commands, m.malformed, m.turnedAway)
	return m
}

// count counts one answered command. cmd is nil if the command does not exist. class is the first
// word of the error, or empty.
func (m *Metrics) count(cmd *commandSpec, class string) {
	switch {
	case class == "":
		cmd.served.Inc()
	case cmd == nil:
		m.commands.WithLabelValues("unknown", strings.ToLower(class)).Inc()
	default:
		m.commands.WithLabelValues(cmd.name, strings.ToLower(class)).Inc()
	}
}
