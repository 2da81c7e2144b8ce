package cluster

import "github.com/prometheus/client_golang/prometheus"

// Metrics are the metrics of an Engine and its Executor.
type Metrics struct {
	elected, dropped, spoiled, copied, broken, doubted prometheus.Counter

	decided, notDecided, unknown prometheus.Counter // questions to other hosts, by outcome
	again                        prometheus.Counter
	wakesSent, wakesDropped      prometheus.Counter

	commit prometheus.Histogram
}

// NewMetrics makes the metrics and registers them with r.
func NewMetrics(r prometheus.Registerer) *Metrics {
	counter := func(name, help string) prometheus.Counter {
		c := prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
		r.MustRegister(c)
		return c
	}
	outcomes := func(name, help string) func(outcome string) prometheus.Counter {
		c := prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{"outcome"})
		r.MustRegister(c)
		return func(outcome string) prometheus.Counter { return c.WithLabelValues(outcome) }
	}
	asked := outcomes("coatcheck_cluster_asked_total", "Commands that another host was asked to decide, by outcome "+
		"(decided, not_decided: it did nothing, unknown: it did not answer).")
	wakes := outcomes("coatcheck_cluster_wakes_total", "Messages that wake waiting clients on other hosts, by outcome "+
		"(sent, dropped: too many were being sent).")
	m := &Metrics{
		elected: counter("coatcheck_cluster_elections_total", "Times that this host became the leader of a group."),
		dropped: counter("coatcheck_cluster_proposals_delayed_total",
			"Entries that were proposed again, because the group's leader was changing."),
		spoiled: counter("coatcheck_cluster_replicas_spoiled_total",
			"Replicas that were copied again from their leaders, because they had changes that no majority has."),
		copied: counter("coatcheck_cluster_replicas_copied_total", "Replicas that were copied to this host."),
		broken: counter("coatcheck_cluster_replicas_broken_total",
			"Replicas that were stopped after an error. The log has the error."),
		doubted: counter("coatcheck_cluster_replicas_doubted_total",
			"Replicas that continue although they may lack changes of the last second, because too many hosts lost their power at once."),
		decided: asked("decided"), notDecided: asked("not_decided"), unknown: asked("unknown"),
		again: counter("coatcheck_cluster_asked_again_total",
			"Commands that were sent again, because no host had decided them or because a repetition is harmless."),
		wakesSent: wakes("sent"), wakesDropped: wakes("dropped"),
		commit: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "coatcheck_cluster_commit_seconds",
			Help:    "How long answers waited until a majority had the changes that they depend on.",
			Buckets: prometheus.ExponentialBuckets(0.0001, 3, 11), // to 6 s
		}),
	}
	r.MustRegister(m.commit)
	return m
}
